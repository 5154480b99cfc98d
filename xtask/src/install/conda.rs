//! Installs programs from conda-forge, for versions that Debian lacks.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::host::find;
use crate::failure::{Failure, Outcome};

/// Creates the environment `prefix`, unless it was already created from the same `specs`: packages
/// given as `NAME=VERSION`, and options of `micromamba create`.
pub(super) fn install(prefix: &Path, specs: &[&str], purpose: &str) -> Outcome {
    let specs_text = specs.join(" ");
    let marker = prefix.join(".installed");
    if fs::read_to_string(&marker).is_ok_and(|installed| installed == specs_text) {
        return Ok(());
    }
    let summary = format!("cannot install {specs_text} ({purpose})");
    let Some(micromamba) = find("micromamba") else {
        let next = "install micromamba, the client for conda-forge, then try again";
        return Err(Failure::new(summary, "micromamba is not on the PATH", next));
    };
    println!("    installing {specs_text} in {}: {purpose}", prefix.display());
    // A failed attempt may have left files.
    let _ = fs::remove_dir_all(prefix);
    let mut create = Command::new(micromamba);
    create.args(["create", "--yes", "--quiet", "--override-channels", "-c", "conda-forge"]);
    // Other users, such as postgres, may not have access to the package cache that links lead to.
    create.arg("--always-copy").args(specs).arg("--prefix").arg(prefix).stdin(Stdio::null());
    if create.status().is_ok_and(|status| status.success()) && fs::write(marker, specs_text).is_ok()
    {
        return Ok(());
    }
    Err(Failure::new(summary, "micromamba failed; see above", format!("run {create:?}")))
}
