//! The binary behind `cargo xtask sim`: runs many seeds, or one seed with its trace.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod args;
mod scale_command;
mod sweep;

use std::{
    io::{self, Write},
    process::ExitCode,
};

use args::{Args, USAGE};
use tenure_sim::{RunOutcome, run, run_family, run_jobs, run_store, run_survivor};

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some("scale") {
        return scale_command::run(std::env::args().skip(2));
    }
    let args = match Args::parse(std::env::args().skip(1)) {
        Ok(args) => args,
        Err(error) => {
            eprintln!("error: {error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let passed = match args.seed {
        Some(seed) if args.single_survivor => run_survivor_seed(seed, !args.quiet),
        Some(seed) => run_single_seed(seed, &args),
        None if args.check_mutants => sweep::check_mutants(&args),
        None => sweep::run_sweep(&args),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs one seed and prints the outcome.
fn run_single_seed(seed: u64, args: &Args) -> bool {
    let keep_trace = !args.quiet && !args.json;
    let outcome = match args.store {
        Some(store) => run_store(store, seed, args.store_mutant, keep_trace),
        None if args.partitions => run_family(seed, args.family_mutant, keep_trace),
        None if args.jobs => run_jobs(seed, args.job_mutant, keep_trace),
        None => run(seed, args.mutant, keep_trace),
    };
    if args.json {
        println!("{}", outcome.to_json());
    } else {
        print_outcome(&outcome);
    }
    outcome.violation.is_none()
}

/// Runs one seed in which all nodes but one are lost, and prints the outcome.
fn run_survivor_seed(seed: u64, keep_trace: bool) -> bool {
    let (result, trace) = run_survivor(seed, keep_trace);
    let summary = match &result {
        Ok(_) => String::from("all invariants held"),
        Err(violation) => format!("BROKEN: {violation}"),
    };
    // Ignore a closed stdout, e.g. when piped into `head`.
    let _ = writeln!(io::stdout(), "{trace}seed {seed}: {summary}");
    result.is_ok()
}

fn print_outcome(outcome: &RunOutcome) {
    let RunOutcome { seed, events, hash, trace, .. } = outcome;
    let summary = match &outcome.violation {
        Some(violation) => format!("BROKEN: {violation}"),
        None => String::from("all invariants held"),
    };
    let replay = outcome.replay_command();
    // Ignore a closed stdout, e.g. when piped into `head`.
    let _ = write!(
        io::stdout(),
        "{trace}seed {seed}: {events} events, hash {hash:016x}\n{summary}\nreplay: {replay}\n"
    );
}
