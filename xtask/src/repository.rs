//! What git and Cargo report about the repository.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use xtask::install;

/// Tracked files and new ones that are not ignored.
pub(crate) fn tracked(root: &Path) -> Result<Vec<PathBuf>, String> {
    let listed = output(
        Command::new("git")
            .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
            .current_dir(root),
    )?;
    Ok(listed.split('\0').filter(|name| !name.is_empty()).map(PathBuf::from).collect())
}

/// The workspace's own packages, without their dependencies.
pub(crate) fn metadata() -> Result<Value, String> {
    let text = output(
        install::cargo()
            .args(["metadata", "--format-version=1", "--no-deps"])
            .current_dir(install::workspace()),
    )?;
    serde_json::from_str(&text).map_err(|error| format!("cargo metadata: {error}"))
}

pub(crate) fn packages(metadata: &Value) -> impl Iterator<Item = &Value> {
    metadata["packages"].as_array().into_iter().flatten()
}

pub(crate) fn targets(package: &Value) -> impl Iterator<Item = &Value> {
    package["targets"].as_array().into_iter().flatten()
}

pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let result = command.output().map_err(|error| error.to_string()).and_then(|output| {
        if output.status.success() {
            String::from_utf8(output.stdout).map_err(|error| error.to_string())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
        }
    });
    result.map_err(|why| format!("{} failed: {why}", command.get_program().to_string_lossy()))
}
