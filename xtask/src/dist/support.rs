//! What the steps of a release share: commands, files and the version.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use xtask::{
    failure::{Failure, Outcome},
    install,
};

/// The environment file of the node service.
pub(super) const SETTINGS: &str = "etc/default/tenure-node";

/// An empty directory for intermediate files. They stay until the next run, for debugging.
pub(super) fn scratch_dir(name: &str) -> Outcome<PathBuf> {
    let dir = install::target().join("release-scratch").join(name);
    let _ = fs::remove_dir_all(&dir);
    with_path(&dir, fs::create_dir_all(&dir))?;
    Ok(dir)
}

/// Runs a program that must succeed; returns its stdout.
pub(super) fn output(command: &mut Command) -> Outcome<Vec<u8>> {
    let shown = format!("{command:?}");
    let failed = |reason: String| Failure::new(format!("{shown} failed"), reason, "see above");
    let result = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let result = result.map_err(|error| failed(error.to_string()))?;
    if result.status.success() {
        Ok(result.stdout)
    } else {
        let stdout = String::from_utf8_lossy(&result.stdout);
        Err(failed(format!("it exited with {}\n{stdout}", result.status)))
    }
}

/// Runs a program that must succeed; returns its stdout without the final newline.
pub(super) fn output_text(command: &mut Command) -> Outcome<String> {
    Ok(String::from_utf8_lossy(&output(command)?).trim_end().to_owned())
}

pub(super) fn run_checked(command: &mut Command) -> Outcome {
    output(command).map(|_| ())
}

/// Runs a script of the repository, which prints its own progress.
pub(super) fn run_script(script: &str, args: &[&Path]) -> Outcome {
    let mut command = Command::new(install::workspace().join(script));
    run_checked(command.args(args).env_remove("TENURE_URL").stdout(Stdio::inherit()))
}

/// Adds the path to an I/O error.
pub(super) fn with_path<T>(path: &Path, result: std::io::Result<T>) -> Outcome<T> {
    result.map_err(|error| {
        let next = "check the path, its permissions and the free space";
        Failure::new(format!("cannot access {}", path.display()), error, next)
    })
}

pub(super) fn read(path: &Path) -> Outcome<Vec<u8>> {
    with_path(path, fs::read(path))
}

pub(super) fn write(path: &Path, text: impl AsRef<[u8]>) -> Outcome {
    if let Some(dir) = path.parent() {
        with_path(dir, fs::create_dir_all(dir))?;
    }
    with_path(path, fs::write(path, text))
}

pub(super) fn version() -> &'static str {
    env!("CARGO_PKG_VERSION")
}
