//! `tenure top`: a live view of elections and nodes.

use clap::Args;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::Output,
};

use crate::top;

/// Show elections and nodes live in the terminal
///
/// Shows who leads what and since when, who waits, and how many voters the cluster can still lose.
/// Elections in trouble come first, idle ones last. Keys: arrows, Enter for details, / to filter, t
/// to hand over, p to pause, ? for help, q to quit.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure top", "all elections"),
        ("tenure top eu/", "elections whose name begins with eu/"),
        ("tenure top --once", "one frame as text, for a mail or a report"),
    ],
    &client_exits(&[(Exit::Success, "you quit"), (Exit::Interrupted, "interrupted")]),
))]
pub(crate) struct TopArgs {
    /// Show only elections whose name starts with this
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Print one frame and exit, as it does without a terminal
    #[arg(long)]
    once: bool,
}

/// Runs the command.
pub(crate) async fn run(args: TopArgs, global: &GlobalArgs, output: Output) -> CliResult {
    if output.json {
        return Err(Failure::usage(
            "--json cannot be used with this command",
            "tenure top is an interactive display",
            "tenure ls --json, tenure cluster status --json, tenure watch --json",
        ));
    }
    top::run(args.prefix, args.once, global, output).await
}
