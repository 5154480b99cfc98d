//! `cargo xtask faults`: runs work through random, combined faults of PostgreSQL and Redis.

use std::{
    hash::{BuildHasher, RandomState},
    path::PathBuf,
};

use clap::Args;
use xtask::{failure::Outcome, install};

use crate::released::{self, LATEST};

/// Each of these tests is one set-up.
pub(crate) const FAULT_TESTS: &str = "test(/^stores::random_faults::/)";

/// Options of `cargo xtask faults`.
#[derive(Args)]
pub(crate) struct FaultsArgs {
    /// The set-ups, which run side by side [default: all]
    #[arg(value_parser = ["postgres", "pgbouncer", "statement_pool", "sentinel", "cluster"])]
    setups: Vec<String>,
    /// How long to inject faults
    #[arg(long, default_value_t = 5)]
    minutes: u32,
    /// The leaders of one replica's agent. With 200, two cores can run two set-ups
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    tenants: u32,
    /// Repeat the faults of an earlier run [default: a fresh seed]
    #[arg(long)]
    seed: Option<u32>,
    /// Run one of the three replicas on the latest release
    #[arg(long)]
    mixed: bool,
    /// Test this binary, built with all stores, instead of the current code
    #[arg(long, value_name = "FILE", value_parser = |path: &str| std::fs::canonicalize(path))]
    program: Option<PathBuf>,
    /// Number of parallel build jobs
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// Runs the command.
pub(crate) fn run(args: &FaultsArgs) -> Outcome {
    let seed = args.seed.map_or_else(|| RandomState::new().hash_one(0) >> 32, u64::from);
    let mut cargo = install::cargo();
    cargo.env("TENURE_FAULT_SEED", seed.to_string());
    cargo.env("TENURE_FAULT_MINUTES", args.minutes.to_string());
    cargo.env("TENURE_FAULT_TENANTS", args.tenants.to_string());
    cargo.envs(args.program.as_ref().map(|program| ("TENURE_FAULT_PROGRAM", program)));
    if args.mixed {
        let program = released::program_of(LATEST, &format!("-j{}", args.jobs))?;
        cargo.env("TENURE_RELEASED_PROGRAM", program);
    }
    let filter = format!("{FAULT_TESTS} and test(/({})$/)", args.setups.join("|"));
    released::run_tests(cargo, "fault", &filter, args.jobs)
}
