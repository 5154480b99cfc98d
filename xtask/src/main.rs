//! Drives the workspace: `cargo xtask test`, `cargo xtask tidy`, `cargo xtask bench failover`. It
//! builds and runs the other packages.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod bench;
mod dist;
mod released;
mod sim;
mod test;
mod tidy;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use xtask::install;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Tests and benches of the Tenure workspace")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Formatting, lints, docs, tidiness, unit, property and end-to-end tests
    Test(test::TestArgs),
    /// Install the servers and tools that the tests need, without running any test
    Setup,
    /// The rules of the repository alone
    Tidy(tidy::TidyArgs),
    /// Upgrade an earlier release and go back, while it works
    Released(released::ReleasedArgs),
    /// Simulated clusters, many seeds or one
    Sim(sim::SimArgs),
    /// What is shipped: packages, an image for containers, files for Kubernetes
    Dist(dist::DistArgs),
    /// Measurements
    Bench(bench::BenchArgs),
}

fn main() -> ExitCode {
    let outcome = match Args::parse().task {
        Task::Test(args) => test::run(&args),
        Task::Setup => install::nextest().and_then(|()| install::servers()),
        Task::Tidy(args) => tidy::run(&args),
        Task::Released(args) => released::run(&args),
        Task::Sim(args) => sim::run(&args),
        Task::Dist(args) => dist::run(&args),
        Task::Bench(args) => bench::run(&args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::FAILURE
        }
    }
}
