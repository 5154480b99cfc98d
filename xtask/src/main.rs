//! The workspace's task runner: `cargo xtask test`, `cargo xtask tidy`, `cargo xtask bench`.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod basic;
mod bench;
mod book;
mod dist;
mod explore;
mod faults;
mod fuzz;
mod mutants;
mod picture;
mod released;
mod repository;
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
    /// Run one tier of checks, or all that this machine supports
    Test(test::TestArgs),
    /// Install the servers and tools that the tests need, without running any test
    Setup,
    /// Check the repository's rules
    Tidy(tidy::TidyArgs),
    /// Check that the latest release's programs still work, and test the upgrade from it
    Released(released::ReleasedArgs),
    /// Run the simulator, with many seeds or one
    Sim(sim::SimArgs),
    /// Run work through random, combined faults of PostgreSQL and Redis
    Faults(faults::FaultsArgs),
    /// Explore the state machines exhaustively, with more faults than the tests do
    Explore(explore::ExploreArgs),
    /// Check with cargo-mutants that the tests notice changes to the safety rules
    Mutants(mutants::MutantsArgs),
    /// Fuzz the parsers with libFuzzer
    Fuzz(fuzz::FuzzArgs),
    /// Build the packages, the container image and the Kubernetes manifests
    Dist(dist::DistArgs),
    /// Build the manual as a searchable site in target/book, and check its links
    Book,
    /// Record the README's picture from a real failover
    Picture(picture::PictureArgs),
    /// Run a benchmark
    Bench(bench::BenchArgs),
}

fn main() -> ExitCode {
    let outcome = match Args::parse().task {
        Task::Test(args) => test::run(&args),
        Task::Setup => install::nextest().and_then(|()| install::servers()),
        Task::Tidy(args) => tidy::run(&args),
        Task::Released(args) => released::run(&args),
        Task::Sim(args) => sim::run(&args),
        Task::Faults(args) => faults::run(&args),
        Task::Explore(args) => explore::run(&args),
        Task::Mutants(args) => mutants::run(&args),
        Task::Fuzz(args) => fuzz::run(&args),
        Task::Dist(args) => dist::run(&args),
        Task::Book => book::run(),
        Task::Picture(args) => picture::run(&args),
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
