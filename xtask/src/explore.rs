//! `cargo xtask explore`: runs the gate's exhaustive explorations with more faults.

use clap::Args;

use xtask::failure::{Failure, Outcome};
use xtask::install;

/// Each package with explorations, and the cargo arguments that select them. The exploration of
/// `tenure run` is a unit test. With `--workspace` it shares the build of the other tests; optimising
/// all of that crate's dependencies would take longer than it saves.
const PACKAGES: [(&str, &[&str]); 2] = [
    ("tenure-explore", &["--package", "tenure-explore", "--profile", "sim", "--tests"]),
    ("tenure-run", &["--workspace", "--lib"]),
];

/// How deep to explore; see `--help`.
#[derive(Args)]
pub(crate) struct ExploreArgs {
    /// The number of faults in one run. Each further fault multiplies time and memory by 20 to 50
    #[arg(long, default_value_t = 3)]
    faults: u8,
}

/// Runs the explorations one at a time, which limits memory and keeps their progress readable.
pub(crate) fn run(args: &ExploreArgs) -> Outcome {
    for (package, cargo_args) in PACKAGES {
        let mut cargo = install::cargo();
        cargo.arg("test").args(cargo_args);
        cargo.args(["--", "exhaustive", "--skip", "planted", "--include-ignored"]);
        cargo.args(["--nocapture", "--test-threads=1"]);
        cargo.env("TENURE_EXPLORE_FAULTS", args.faults.to_string());
        let status = cargo.current_dir(install::workspace()).status().map_err(|error| {
            Failure::new("the exploration did not run", error, "check that cargo is installed")
        })?;
        if !status.success() {
            return Err(Failure::new(
                format!("an exploration in {package} failed"),
                format!("cargo exited with {status}"),
                "see the steps to the violation above; if memory ran out, use fewer --faults",
            ));
        }
    }
    Ok(())
}
