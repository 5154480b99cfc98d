//! `cargo xtask released`: tests a rolling upgrade from an earlier release and the rollback, and
//! compares the API of the library crates with that release.
//!
//! Building the old binary from git history doubles the build time, so `cargo xtask test` does not
//! do it, and lists these tests as skipped.

mod semver;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use clap::{Args, ValueEnum};
use xtask::{
    failure::{Failure, Outcome},
    install,
};

/// The latest commit that counts as released.
const LATEST: &str = "ee268e5a";
/// The upgrade tests.
const TESTS: &str = "package(tenure-cli) and test(/^compat::rolling::/)";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Check {
    /// The rolling upgrade and the rollback
    Upgrade,
    /// The API of the library crates
    Api,
}

/// Options of `cargo xtask released`.
#[derive(Args)]
pub(crate) struct ReleasedArgs {
    /// Run only this check
    #[arg(long)]
    only: Option<Check>,
    /// Use this binary, built with all stores, instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Compare with this commit [default: the latest release; the upgrade reuses its last program]
    #[arg(long, conflicts_with = "program")]
    commit: Option<String>,
    /// Number of parallel build jobs
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// Runs the command.
pub(crate) fn run(args: &ReleasedArgs) -> Outcome {
    let jobs = format!("-j{}", args.jobs);
    if args.only != Some(Check::Api) {
        test_upgrade(args, &jobs)?;
    }
    if args.only != Some(Check::Upgrade) {
        semver::check(args.commit.as_deref().unwrap_or(LATEST), &jobs)?;
    }
    Ok(())
}

fn test_upgrade(args: &ReleasedArgs, jobs: &str) -> Outcome {
    // The tests look for it there.
    let dir = install::target().join("released");
    let binary = dir.join("tenure");
    fs::create_dir_all(&dir).map_err(|error| failure(&error))?;
    if let Some(program) = &args.program {
        let temp = dir.join("draft");
        let copied = fs::copy(program, &temp).and_then(|_| fs::rename(&temp, &binary));
        copied.map_err(|error| failure(&error))?;
    } else if args.commit.is_some() || !binary.is_file() {
        build(args.commit.as_deref().unwrap_or(LATEST), &dir, &binary, jobs)?;
    }
    install::nextest()?;
    install::servers()?;
    println!("==> upgrade tests");
    // Select the whole workspace, to reuse the build of `cargo xtask test`.
    let mut tests = install::cargo();
    tests.args(["nextest", "run", "--workspace", "--test=e2e", "-E", TESTS, jobs]);
    run_checked(tests.current_dir(install::workspace()))
}

fn build(commit: &str, dir: &Path, binary: &Path, jobs: &str) -> Outcome {
    println!("==> building commit {commit} (this takes a while, once)");
    let source = dir.join("source");
    unpack(commit, &source)?;
    let target = dir.join("target");
    let mut cargo = install::cargo();
    cargo.args(["build", "--locked", "--package", "tenure-cli", "--features", "stores", jobs]);
    run_checked(cargo.arg("--target-dir").arg(&target).current_dir(&source))?;
    fs::rename(target.join("debug/tenure"), binary).map_err(|error| failure(&error))?;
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
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(failure(&format!("{command:?} exited with {status}"))),
        Err(error) => Err(failure(&format!("{command:?}: {error}"))),
    }
}

fn failure(why: &dyn std::fmt::Display) -> Failure {
    Failure::new(
        "the comparison with the release failed",
        why,
        "see above; a copy of the repository without its history needs --only upgrade and --program",
    )
}
