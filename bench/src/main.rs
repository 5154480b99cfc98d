//! The benchmarks behind `cargo xtask bench`. All servers are real local processes. Tenure and the
//! other systems are interleaved within one run.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod case;
mod cron;
mod etcd;
mod failover;
mod lock;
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
#[command(name = "cargo xtask bench", about = "Benchmarks Tenure against other systems")]
#[command(after_help = "Also hosts, kubernetes and client-go: see internals/benchmarks.md")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

/// The benchmarks.
#[derive(Subcommand)]
enum Task {
    /// Time from a leader's kill, resignation or handover until its successor holds a committed
    /// grant and every node shows it: Tenure, etcd and the floor (a minimal mock)
    Failover(failover::FailoverArgs),
    /// Time to take and release an uncontended lock: the command, the Rust library and ShedLock,
    /// each beside its peer
    Lock(lock::LockArgs),
    /// `tenure cron`: the delay from a tick to its command, 200 jobs with one tick, and the idle cost of
    /// 1000 entries
    Cron(cron::CronArgs),
    /// Clusters of 3 to 1000 processes: time to form, idle cost, failover time
    Scale(scale::ScaleArgs),
    /// The same etcd clients against Tenure and etcd: cost of a put, a transaction, a renewal and a
    /// watch, memory, and time to the first write after killing the quorum leader
    Port(port::PortArgs),
    /// Tenure against etcd, ZooKeeper and Redis: time to notify the last of many watchers of a new
    /// leader, and CPU time per grant and renewal
    Peers(peers::PeersArgs),
    /// Internal: a child process of `failover`
    #[command(hide = true)]
    FloorNode(failover::floor_node::NodeArgs),
    /// Internal: a child process of `failover`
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
        Task::Lock(args) => lock::run(args),
        Task::Cron(args) => cron::run(args),
        Task::Scale(args) => scale::run(args),
        Task::Port(args) => port::run(args),
        Task::Peers(args) => peers::run(args),
        Task::FloorNode(args) => failover::floor_node::run(args),
        Task::EtcdCandidate(args) => failover::candidate::run(args),
    }
}
