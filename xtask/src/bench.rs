//! `cargo xtask bench`: builds a benchmark and passes its arguments on.

use std::{ffi::OsString, path::PathBuf, process::Command};

use clap::Args;
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::released::{self, LATEST};

/// Cargo bench targets that reuse the tests' helpers. They mostly wait, so they share the tests'
/// build instead of being optimised.
const TEST_BENCHES: [&str; 6] =
    ["check", "outage", "hosts", "postgres-load", "kubernetes", "client-go"];

/// What to measure; see `--help`.
#[derive(Args)]
#[command(disable_help_flag = true)]
pub(crate) struct BenchArgs {
    /// The bench and its options
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

/// Runs the benches.
pub(crate) fn run(args: &BenchArgs) -> Outcome {
    if let Some((name, options)) = args.args.split_first()
        && name == "contention"
    {
        return contention(options);
    }
    if let Some((name, scenarios)) = args.args.split_first()
        && TEST_BENCHES.iter().any(|bench| name == bench)
    {
        let target = ["--profile", "test", "--quiet", "--workspace", "-j2", "--bench"];
        run_cargo(
            install::cargo().args(["build", "--bin", "testkit-candidate"]).args(target).arg(name),
        )?;
        let mut bench = install::cargo();
        // This one compares the program's speed with that of optimised peers.
        if name == "postgres-load" && std::env::var_os("TENURE_PROGRAM").is_none() {
            bench.env("TENURE_PROGRAM", build_release()?);
        }
        return run_cargo(bench.arg("test").args(target).arg(name).arg("--").args(scenarios));
    }
    let mut cargo = install::cargo();
    // Whole-program optimisation is for memory; here it would only take minutes.
    cargo.args(["run", "--quiet", "--release", "--config", "profile.release.lto=\"thin\"", "-j2"]);
    run_cargo(cargo.args(["--package", "tenure-bench", "--"]).args(&args.args))
}

/// Starts the Python program in `bench/contention`, and builds the binaries that `options` lack.
fn contention(options: &[OsString]) -> Outcome {
    let has = |flag: &str| {
        options.iter().any(|option| option.to_string_lossy().split('=').next() == Some(flag))
    };
    let mut bench = Command::new(install::workspace().join("bench/contention/run"));
    if !has("--help") && !has("-h") {
        if !has("--tenure") {
            bench.arg("--tenure").arg(build_release()?);
        }
        if !has("--baseline") && !has("--no-baseline") {
            bench.arg("--baseline").arg(released::optimised_program_of(LATEST, "-j2")?);
            bench.args(["--baseline-client", LATEST]);
        }
    }
    run_checked(bench.args(options))
}

/// Builds the optimised program with all stores, and returns its path.
fn build_release() -> Outcome<PathBuf> {
    let build =
        ["build", "--quiet", "--release", "-j2", "--package=tenure-cli", "--features=stores"];
    run_cargo(install::cargo().args(build))?;
    Ok(install::target().join("release/tenure"))
}

fn run_cargo(cargo: &mut Command) -> Outcome {
    run_checked(cargo.current_dir(install::workspace()))
}

fn run_checked(command: &mut Command) -> Outcome {
    let why = match command.status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("it exited with {status}"),
        Err(error) => error.to_string(),
    };
    Err(Failure::new("the bench failed", why, "see its output above"))
}
