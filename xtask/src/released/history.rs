//! Takes the files of a commit from git, and builds its program. Both are kept in `target/released`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use xtask::{
    failure::{Failure, Outcome},
    install,
};

use super::status;

/// Builds the program of a commit, once. It is kept by the commit's hash, since a name such as
/// `HEAD` moves on.
pub(crate) fn program_of(commit: &str, jobs: &str) -> Outcome<PathBuf> {
    cached_program(commit, Profile::Debug, jobs)
}

/// Like [`program_of`], for benchmarks.
pub(crate) fn optimised_program_of(commit: &str, jobs: &str) -> Outcome<PathBuf> {
    cached_program(commit, Profile::Release, jobs)
}

#[derive(Clone, Copy)]
enum Profile {
    Debug,
    Release,
}

/// Unpacks the files of a commit, once, so that what is built among them lasts too.
pub(super) fn files_of(commit: &str) -> Outcome<PathBuf> {
    let dir = install::target().join("released").join(hash_of(commit)?).join("files");
    if !dir.is_dir() {
        let partial = dir.with_extension("partial");
        unpack(commit, &partial)?;
        fs::rename(partial, &dir).map_err(|error| failure(&error))?;
    }
    Ok(dir)
}

fn hash_of(commit: &str) -> Outcome<String> {
    let mut git = Command::new("git");
    git.args(["rev-parse", "--verify", "--short=8", &format!("{commit}^{{commit}}")]);
    let hash = crate::repository::output(git.current_dir(install::workspace()))
        .map_err(|why| failure(&format!("cannot find the commit {commit}: {why}")))?;
    Ok(hash.trim().to_owned())
}

fn cached_program(commit: &str, profile: Profile, jobs: &str) -> Outcome<PathBuf> {
    let hash = hash_of(commit)?;
    let dir = install::target().join("released").join(match profile {
        Profile::Debug => hash.clone(),
        Profile::Release => format!("{hash}-optimised"),
    });
    let binary = dir.join("tenure");
    if !binary.is_file() {
        build(&hash, profile, &dir, &binary, jobs)?;
    }
    Ok(binary)
}

fn build(commit: &str, profile: Profile, dir: &Path, binary: &Path, jobs: &str) -> Outcome {
    eprintln!("==> building commit {commit} (this takes a while, once)");
    let source = dir.join("source");
    unpack(commit, &source)?;
    let target = dir.join("target");
    let mut cargo = install::cargo();
    cargo.args(["build", "--locked", "--package", "tenure-cli", "--features", "stores", jobs]);
    let (flag, output) = match profile {
        Profile::Debug => ("--profile=dev", "debug/tenure"),
        Profile::Release => ("--profile=release", "release/tenure"),
    };
    run_checked(cargo.arg(flag).arg("--target-dir").arg(&target).current_dir(&source))?;
    fs::rename(target.join(output), binary).map_err(|error| failure(&error))?;
    for built in [source, target] {
        fs::remove_dir_all(built).map_err(|error| failure(&error))?;
    }
    Ok(())
}

/// Replaces `dir` with the files of a commit.
fn unpack(commit: &str, dir: &Path) -> Outcome {
    if dir.exists() {
        fs::remove_dir_all(dir).map_err(|error| failure(&error))?;
    }
    fs::create_dir_all(dir).map_err(|error| failure(&error))?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", "git archive \"$0\" | tar -x -C \"$1\"", commit]);
    run_checked(unpack.arg(dir).current_dir(install::workspace()))
}

fn run_checked(command: &mut Command) -> Outcome {
    status(command).map_err(|why| failure(&why))
}

fn failure(why: &dyn std::fmt::Display) -> Failure {
    Failure::new(
        "cannot get the release from git",
        why,
        "see above; a copy of the repository without its history needs --only upgrade and --program",
    )
}
