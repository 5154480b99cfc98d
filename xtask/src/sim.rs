//! `cargo xtask sim`: builds the simulator with optimisation and passes its arguments on.

use std::process::Command;

use clap::Args;

use xtask::failure::{Failure, Outcome};
use xtask::install;

/// What to run; see `--help`.
#[derive(Args)]
pub(crate) struct SimArgs {
    /// Run this many seeds
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Replay one seed with a readable trace
    #[arg(long, conflicts_with_all = ["seeds", "minutes"])]
    seed: Option<u64>,
    /// Run seeds for this many minutes
    #[arg(long)]
    minutes: Option<u64>,
    /// Inject each known bug and check that it is caught
    #[arg(long)]
    mutants: bool,
    /// Inject this bug
    #[arg(long)]
    mutant: Option<String>,
    /// Only over this modelled store (an unknown name lists them)
    #[arg(long)]
    store: Option<String>,
    /// Only the job series, whose seeds choose the quorum or a modelled store
    #[arg(long, conflicts_with_all = ["store", "sessions"])]
    jobs: bool,
    /// Only the series in which instances share partitions
    #[arg(long, conflicts_with_all = ["store", "sessions", "jobs"])]
    partitions: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Omit the trace in a replay
    #[arg(long)]
    quiet: bool,
    /// Measure how fault-free clusters scale with these numbers of sessions, for example
    /// 1000,10000,100000
    #[arg(long, conflicts_with_all = ["seeds", "minutes", "seed", "mutants"])]
    sessions: Option<String>,
    /// Numbers of elections for each number of sessions [default: half the sessions]
    #[arg(long, requires = "sessions")]
    elections: Option<String>,
    /// Number of worker threads
    #[arg(long, default_value_t = 2)]
    threads: u64,
}

/// Runs the simulator.
pub(crate) fn run(args: &SimArgs) -> Outcome {
    let mut cargo = install::cargo();
    let profile = if args.sessions.is_some() { "sim-scale" } else { "sim" };
    cargo.args(["run", "--quiet", "--profile", profile, "--package", "tenure-sim", "--"]);
    if let Some(sessions) = &args.sessions {
        cargo.args(["scale", "--sessions", sessions]);
        if let Some(elections) = &args.elections {
            cargo.args(["--elections", elections]);
        }
        cargo.args(args.json.then_some("--json"));
        return run_to_completion(&mut cargo);
    }
    let numbers = [
        ("--seeds", args.seeds),
        ("--from", Some(args.from)),
        ("--seed", args.seed),
        ("--minutes", args.minutes),
        ("--threads", Some(args.threads)),
    ];
    for (name, number) in numbers {
        if let Some(number) = number {
            cargo.arg(name).arg(number.to_string());
        }
    }
    let flags = [
        ("--mutants", args.mutants),
        ("--jobs", args.jobs),
        ("--partitions", args.partitions),
        ("--quiet", args.quiet),
        ("--json", args.json),
    ];
    for (name, wanted) in flags {
        if wanted {
            cargo.arg(name);
        }
    }
    for (name, value) in [("--store", &args.store), ("--mutant", &args.mutant)] {
        if let Some(value) = value {
            cargo.args([name, value]);
        }
    }
    run_to_completion(&mut cargo)
}

fn run_to_completion(cargo: &mut Command) -> Outcome {
    let status = cargo.current_dir(install::workspace()).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::new(
            "the simulation failed",
            format!("it exited with {status}"),
            "see its output above; to replay a failed seed, run: cargo xtask sim --seed N",
        )),
        Err(error) => Err(Failure::new("the simulation did not run", error, "see cargo's output")),
    }
}
