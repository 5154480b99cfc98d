//! `cargo xtask released`: checks that what the latest release documents still works with today's
//! code. `internals/compatibility.md` describes the parts.
//!
//! Building the old binary from git history doubles the build time, so `cargo xtask test` does it
//! only with `--full`.

mod history;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use clap::{Args, ValueEnum};
use xtask::{
    failure::{Failure, Outcome},
    install, violations,
};

pub(crate) use self::history::{optimised_program_of, program_of};

/// The latest commit that counts as released.
pub(crate) const LATEST: &str = "fdf6d6df";
/// The tests that need the program of a release.
pub(crate) const UPGRADE_TESTS: &str = "test(/^compat::rolling::/)";
/// Runs the parts that are written in Python.
pub(crate) const CHECK_SCRIPT: &str = "tests/released/check";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// No check: build the release's program, and print its path
    Program,
    /// The release's `--help` and OpenAPI description
    Interface,
    /// Its Rust examples, and the programs in its rustdoc and manual
    Rust,
    /// The programs of its READMEs for Python, Node, Go and Java
    Readmes,
    /// The shell scripts among its examples
    Scripts,
    /// Its client libraries with today's agent
    OldClients,
    /// Today's client libraries with its agent
    OldAgent,
    /// The rolling upgrade and the rollback, on every store
    Upgrade,
}

/// Options of `cargo xtask released`.
#[derive(Args)]
pub(crate) struct ReleasedArgs {
    /// Run only this part; may be repeated
    #[arg(long, value_name = "PART")]
    only: Vec<Part>,
    /// Use this binary of the release, built with all stores, instead of building one
    #[arg(long, value_name = "FILE", value_parser = |path: &str| fs::canonicalize(path))]
    program: Option<PathBuf>,
    /// Compare with this commit instead of the latest release
    #[arg(long, default_value = LATEST)]
    commit: String,
    /// Number of parallel build jobs
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// Runs the command. A part that fails does not stop the others.
pub(crate) fn run(args: &ReleasedArgs) -> Outcome {
    let released = match &args.program {
        Some(program) => program.clone(),
        None => program_of(&args.commit, &format!("-j{}", args.jobs))?,
    };
    if args.only == [Part::Program] {
        println!("{}", released.display());
        return Ok(());
    }
    install::servers()?;
    let parts = if args.only.is_empty() { Part::value_variants() } else { &args.only };
    let mut failed = Vec::new();
    for part in parts.iter().filter(|part| **part != Part::Program) {
        let value = part.to_possible_value().expect("no part is hidden");
        let (name, started) = (value.get_name(), Instant::now());
        println!("==> {name}");
        let outcome = run_part(*part, args, &released);
        let result = if outcome.is_ok() { "passed" } else { "failed" };
        println!("==> {name} {result} in {} s", started.elapsed().as_secs());
        if let Err(failure) = outcome {
            eprintln!("error: {failure}");
            failed.push(format!("--only {name}"));
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        format!("the comparison with commit {} failed", args.commit),
        "see the output of the failed parts above",
        format!("run them alone: cargo xtask released {}", failed.join(" ")),
    ))
}

fn run_part(part: Part, args: &ReleasedArgs, released: &Path) -> Outcome {
    let workspace = install::workspace();
    let pytest = |tests: &str| {
        let mut check = install::command(workspace.join(CHECK_SCRIPT));
        check.env("TENURE_PROGRAM", current_program(args.jobs)?);
        check.env("TENURE_RELEASED_PROGRAM", released);
        check.env("TENURE_RELEASED_SOURCE", history::files_of(&args.commit)?);
        run_checked(check.env("CARGO_BUILD_JOBS", args.jobs.to_string()).arg(tests))
    };
    // The suite tests the libraries of the tree that it is in.
    let conformance = |tree: &Path, program: &Path| {
        let mut check = install::command(tree.join("clients/conformance/check"));
        run_checked(check.env("TENURE_PROGRAM", program).arg("--test"))
    };
    match part {
        Part::Program => Ok(()),
        Part::Interface => pytest("test_interface.py"),
        Part::Rust => pytest("test_rust.py"),
        Part::Readmes => pytest("test_readmes.py"),
        Part::Scripts => pytest("test_scripts.py"),
        Part::OldClients => {
            pytest("test_single_files.py::test_released_files_with_current_node")?;
            conformance(&history::files_of(&args.commit)?, &current_program(args.jobs)?)
        }
        Part::OldAgent => {
            pytest("test_single_files.py::test_current_files_with_released_node")?;
            conformance(&workspace, released)
        }
        Part::Upgrade => {
            let mut cargo = install::cargo();
            cargo.env("TENURE_RELEASED_PROGRAM", released);
            run_tests(cargo, "upgrade", UPGRADE_TESTS, args.jobs)
        }
    }
}

/// Builds today's program. The arguments are the gate's, so that both use the same build.
fn current_program(jobs: u16) -> Outcome<PathBuf> {
    let mut cargo = install::cargo();
    cargo.args(["build", "--workspace", "--bin=tenure", "--example=own_store"]);
    run_checked(cargo.arg(format!("-j{jobs}")).current_dir(install::workspace()))?;
    Ok(install::target().join("debug/tenure"))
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

fn run_checked(command: &mut Command) -> Outcome {
    status(command).map_err(|why| Failure::new("a command failed", why, "see its output above"))
}

fn status(command: &mut Command) -> Result<(), String> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?} exited with {status}")),
        Err(error) => Err(format!("{command:?}: {error}")),
    }
}
