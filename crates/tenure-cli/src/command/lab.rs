//! `tenure lab`: simulates well-known election algorithms, to watch and compare them.

use clap::{Args, Subcommand};
use tenure_command::{
    error::{CliResult, Exit},
    help::epilogue,
    output::Output,
};

use crate::lab::{self, compare::CompareArgs, play::PlayArgs};

/// See elections at work: kill, pause and cut off machines, and compare algorithms
///
/// Opens a page that runs Bully, ring, Raft, leases and fences on simulated machines, with lessons
/// of a minute each. The page runs Tenure's real code in simulated time. It needs no cluster, and
/// nothing leaves this machine.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = epilogue(
    &[
        ("tenure lab", "a page with lessons, in the browser"),
        ("tenure lab --port 8080 --no-browser", "only print the URL"),
        ("tenure lab compare", "run the same faults against every approach"),
        ("tenure lab play --way bully --do cut.leader@3000", "one run, in this terminal"),
    ],
    &[
        (Exit::Success, "shown"),
        (Exit::Usage, "invalid command line"),
        (Exit::Conflict, "the port is in use"),
        (Exit::Interrupted, "interrupted"),
    ],
))]
pub(crate) struct LabArgs {
    /// Port of the page on this machine [default: a free one]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub(crate) port: u16,
    /// Do not open the browser
    #[arg(long)]
    pub(crate) no_browser: bool,
    #[command(subcommand)]
    command: Option<LabCommand>,
}

#[derive(Debug, Subcommand)]
enum LabCommand {
    Compare(CompareArgs),
    Play(PlayArgs),
}

pub(crate) fn run(args: LabArgs, output: Output) -> CliResult {
    match args.command {
        None => lab::page::open(args.port, !args.no_browser, output),
        Some(LabCommand::Compare(args)) => lab::compare::run(&args, output),
        Some(LabCommand::Play(args)) => lab::play::run(args, output),
    }
}
