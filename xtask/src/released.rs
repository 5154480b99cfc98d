//! `cargo xtask released`: tests a rolling upgrade from an earlier release and the rollback, and
//! compares the API of the library crates with that release.
//!
//! Building the old binary from git history doubles the build time, so `cargo xtask test` does it
//! only with `--full`.

mod commands;
mod semver;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use clap::{Args, ValueEnum};
use xtask::{
    failure::{Failure, Outcome},
    install, violations,
};

use self::commands::{failure, run_checked, status, unpack};

/// The latest commit that counts as released.
pub(crate) const LATEST: &str = "fdf6d6df";
/// The tests that need the program of a release.
pub(crate) const UPGRADE_TESTS: &str = "test(/^compat::rolling::/)";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Check {
    /// No check: build the release's program, and print its path
    Program,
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
    /// Compare with this commit instead of the latest release
    #[arg(long, conflicts_with = "program", default_value = LATEST)]
    commit: String,
    /// Number of parallel build jobs
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// Runs the command.
pub(crate) fn run(args: &ReleasedArgs) -> Outcome {
    let jobs = format!("-j{}", args.jobs);
    let includes = |check| args.only.is_none_or(|only| only == check);
    if args.only != Some(Check::Api) {
        let program = match &args.program {
            Some(program) => fs::canonicalize(program)
                .map_err(|error| failure(&format!("{}: {error}", program.display())))?,
            None => program_of(&args.commit, &jobs)?,
        };
        println!("{}", program.display());
        if includes(Check::Upgrade) {
            let mut cargo = install::cargo();
            cargo.env("TENURE_RELEASED_PROGRAM", program);
            run_tests(cargo, "upgrade", UPGRADE_TESTS, args.jobs)?;
        }
    }
    if includes(Check::Api) {
        semver::check(&args.commit, &jobs)?;
    }
    Ok(())
}

/// Runs end-to-end tests that the gate leaves out, under their own nextest `profile`.
pub(crate) fn run_tests(mut cargo: Command, profile: &str, filter: &str, jobs: u16) -> Outcome {
    install::nextest()?;
    install::servers()?;
    println!("==> {profile} tests");
    // Select the whole workspace, to reuse the build of `cargo xtask test`.
    cargo.args(["nextest", "run", "-P", profile, "--workspace", "--test=e2e", "-E", filter]);
    cargo.args(["--run-ignored=all", &format!("--build-jobs={jobs}")]);
    let workspace = install::workspace();
    violations::guard(&workspace, profile, || status(cargo.current_dir(&workspace))).map_err(
        |why| Failure::new(format!("the {profile} tests failed"), why, "see their output above"),
    )
}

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

fn cached_program(commit: &str, profile: Profile, jobs: &str) -> Outcome<PathBuf> {
    let mut git = Command::new("git");
    git.args(["rev-parse", "--verify", "--short=8", &format!("{commit}^{{commit}}")]);
    let hash = crate::repository::output(git.current_dir(install::workspace()))
        .map_err(|why| failure(&format!("cannot find the commit {commit}: {why}")))?;
    let dir = install::target().join("released").join(match profile {
        Profile::Debug => hash.trim().to_owned(),
        Profile::Release => format!("{}-optimised", hash.trim()),
    });
    let binary = dir.join("tenure");
    if !binary.is_file() {
        build(hash.trim(), profile, &dir, &binary, jobs)?;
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
