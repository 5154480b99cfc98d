//! Unpacks a release and runs commands on it, with one error message for all failures.

use std::{fs, path::Path, process::Command};

use xtask::{
    failure::{Failure, Outcome},
    install,
};

/// Replaces `dir` with the files of a commit.
pub(super) fn unpack(commit: &str, dir: &Path) -> Outcome {
    if dir.exists() {
        fs::remove_dir_all(dir).map_err(|error| failure(&error))?;
    }
    fs::create_dir_all(dir).map_err(|error| failure(&error))?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", "git archive \"$0\" | tar -x -C \"$1\"", commit]);
    run_checked(unpack.arg(dir).current_dir(install::workspace()))
}

pub(super) fn run_checked(command: &mut Command) -> Outcome {
    status(command).map_err(|why| failure(&why))
}

pub(super) fn status(command: &mut Command) -> Result<(), String> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?} exited with {status}")),
        Err(error) => Err(format!("{command:?}: {error}")),
    }
}

pub(super) fn failure(why: &dyn std::fmt::Display) -> Failure {
    Failure::new(
        "the comparison with the release failed",
        why,
        "see above; a copy of the repository without its history needs --only upgrade and --program",
    )
}
