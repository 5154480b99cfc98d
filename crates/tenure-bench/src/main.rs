//! Measurements: `cargo xtask bench` runs this program. The servers are real processes on this
//! machine; ours and the others take turns in one run.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod case;
mod etcd;
mod failover;
mod nodes;
mod ours;
mod peers;
mod port;
mod process;
mod report;
mod scale;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use xtask::failure::Outcome;

#[derive(Parser)]
#[command(name = "cargo xtask bench", about = "Measures ours beside others")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

/// The benches.
#[derive(Subcommand)]
enum Task {
    /// A leader is killed, resigns or hands over, until the next one holds a committed grant and
    /// every node shows it: ours, etcd and the floor
    Failover(failover::FailoverArgs),
    /// Clusters of 3 to 1000 processes: time to form, cost at rest, kills
    Scale(scale::ScaleArgs),
    /// Identical clients of etcd at our nodes and at etcd: what a put, a transaction, a renewal and
    /// a watch cost, memory, and the first write after the quorum leader was killed
    Port(port::PortArgs),
    /// Ours beside etcd, ZooKeeper and Redis: until the last of many watchers is told of a new
    /// leader, processor time of a grant and of a renewal
    Peers(peers::PeersArgs),
    /// A process that `failover` starts (not for people)
    #[command(hide = true)]
    FloorNode(failover::floor_node::NodeArgs),
    /// A process that `failover` starts (not for people)
    #[command(hide = true)]
    EtcdCandidate(failover::candidate::CandidateArgs),
}

fn main() -> ExitCode {
    match run(&Arguments::parse().task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: &Task) -> Outcome {
    match task {
        Task::Failover(args) => failover::run(args),
        Task::Scale(args) => scale::run(args),
        Task::Port(args) => port::run(args),
        Task::Peers(args) => peers::run(args),
        Task::FloorNode(args) => failover::floor_node::run(args),
        Task::EtcdCandidate(args) => failover::candidate::run(args),
    }
}
