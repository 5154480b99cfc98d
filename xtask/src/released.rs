//! `cargo xtask released`: upgrades an earlier release to the present program and back, while it
//! works.
//!
//! The old program is built from the history of this repository, which takes as long as the present
//! one; so this is no part of `cargo xtask test`, which says that these tests were not done.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use clap::Args;
use xtask::{
    failure::{Failure, Outcome},
    install,
};

/// The latest commit that counts as released.
const LATEST: &str = "a18e530f";
/// What upgrades it.
const TESTS: &str = "package(tenure-cli) and test(/^compat::rolling::/)";

/// Options of `cargo xtask released`.
#[derive(Args)]
pub(crate) struct ReleasedArgs {
    /// Take this program, built with all stores, instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Build the program of this commit [default: the last one used, or the latest release]
    #[arg(long, conflicts_with = "program")]
    commit: Option<String>,
    /// Compile with this many jobs at a time
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// Runs the command.
pub(crate) fn run(args: &ReleasedArgs) -> Outcome {
    // The tests look for it there.
    let dir = install::target().join("released");
    let jobs = format!("-j{}", args.jobs);
    let place = dir.join("tenure");
    fs::create_dir_all(&dir).map_err(|error| cannot(&error))?;
    if let Some(program) = &args.program {
        let draft = dir.join("draft");
        let copied = fs::copy(program, &draft).and_then(|_| fs::rename(&draft, &place));
        copied.map_err(|error| cannot(&error))?;
    } else if args.commit.is_some() || !place.is_file() {
        build(args.commit.as_deref().unwrap_or(LATEST), &dir, &place, &jobs)?;
    }
    install::nextest()?;
    install::servers()?;
    println!("==> the tests that upgrade it");
    // With the whole workspace: what `cargo xtask test` has built serves here, too.
    let mut tests = install::cargo();
    tests.args(["nextest", "run", "--workspace", "-E", TESTS, &jobs]);
    ran(tests.current_dir(install::workspace()))
}

fn build(commit: &str, dir: &Path, place: &Path, jobs: &str) -> Outcome {
    println!("==> the program of commit {commit} (this takes a while, once)");
    let source = dir.join("source");
    fs::create_dir_all(&source).map_err(|error| cannot(&error))?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", "git archive \"$0\" | tar -x -C \"$1\"", commit]);
    ran(unpack.arg(&source).current_dir(install::workspace()))?;
    let target = dir.join("target");
    let mut cargo = install::cargo();
    cargo.args(["build", "--locked", "--package", "tenure-cli", "--features", "stores", jobs]);
    ran(cargo.arg("--target-dir").arg(&target).current_dir(&source))?;
    fs::rename(target.join("debug/tenure"), place).map_err(|error| cannot(&error))?;
    for built in [source, target] {
        fs::remove_dir_all(built).map_err(|error| cannot(&error))?;
    }
    Ok(())
}

fn ran(command: &mut Command) -> Outcome {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(cannot(&format!("{command:?} ended with {status}"))),
        Err(error) => Err(cannot(&format!("{command:?}: {error}"))),
    }
}

fn cannot(why: &dyn std::fmt::Display) -> Failure {
    Failure::new(
        "the earlier release cannot be upgraded",
        why,
        "see above; a copy of the repository without its history needs --program",
    )
}
