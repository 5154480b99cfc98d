//! `cargo xtask bench`: builds the benches with optimisation and passes its arguments on.

use std::ffi::OsString;

use clap::Args;
use xtask::failure::{Failure, Outcome};
use xtask::install;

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
    let mut cargo = install::cargo();
    // Whole-program optimisation is for memory; here it would only take minutes.
    cargo.args(["run", "--quiet", "--release", "--config", "profile.release.lto=\"thin\"", "-j2"]);
    cargo.args(["--package", "tenure-bench", "--"]).args(&args.args);
    let status = cargo.current_dir(install::workspace()).status();
    let why = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("it exited with {status}"),
        Err(error) => error.to_string(),
    };
    Err(Failure::new("the bench failed", why, "see its output above"))
}
