//! `tenure pause` and `tenure resume`: stop and restart the election of new leaders.

mod prefix;

use clap::Args;
use serde_json::json;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{Output, json},
};
use tenure_core::{ElectionName, ledger::Command};

use crate::reader::Reader;

/// What to do on a store that cannot pause.
const ADVICE: &str = "to keep a job from running, comment out its entry in every crontab; for a \
    service, stop its standbys";

/// Stop electing new leaders, even if the current one fails
///
/// The current leader keeps its tenure. If it loses that, for example in an outage or a crash loop,
/// nobody leads until `tenure resume`, not even the same instance. `tenure check` then warns,
/// but a paused election raises no alert for being vacant or overdue.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure pause billing", "until tenure resume billing"),
        ("tenure pause --prefix shop/", "a whole application"),
    ],
    &client_exits(&[(Exit::Success, "paused, or was already"), (Exit::NotFound, "no such election")]),
))]
pub(crate) struct PauseArgs {
    /// Name of the election
    #[arg(required_unless_present = "prefix")]
    pub(super) election: Option<ElectionName>,
    /// Pause every job, service, partition and lock whose name starts with this, and list them
    #[arg(long, value_name = "PREFIX", conflicts_with = "election")]
    prefix: Option<String>,
}

/// Elect new leaders again after `tenure pause`
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[("tenure resume billing", "the next in line leads if the election is vacant")],
    &client_exits(&[(Exit::Success, "not paused any more"), (Exit::NotFound, "no such election")]),
))]
pub(crate) struct ResumeArgs {
    /// Name of the election
    #[arg(required_unless_present = "prefix")]
    pub(super) election: Option<ElectionName>,
    /// Resume every paused election whose name starts with this, and list them
    #[arg(long, value_name = "PREFIX", conflicts_with = "election")]
    prefix: Option<String>,
}

/// Runs `tenure pause`.
pub(crate) async fn pause(args: &PauseArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let Some(election) = &args.election else {
        return prefix::set_paused(args.prefix.as_deref().unwrap_or_default(), true, global).await;
    };
    let command = Command::Pause { election: election.clone() };
    let was_paused = execute(election, command, global).await?;
    let state_text = if was_paused { "was already paused" } else { "is paused" };
    let text = format!("{election} {state_text}: no new leader until tenure resume {election}");
    print_result(election, true, was_paused, &text, output)
}

/// Runs `tenure resume`.
pub(crate) async fn resume(args: &ResumeArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let Some(election) = &args.election else {
        return prefix::set_paused(args.prefix.as_deref().unwrap_or_default(), false, global).await;
    };
    let command = Command::Resume { election: election.clone() };
    let was_paused = execute(election, command, global).await?;
    let text = if was_paused {
        format!("resumed {election}")
    } else {
        format!("{election} was not paused: nothing to do (tenure leader {election})")
    };
    print_result(election, false, was_paused, &text, output)
}

/// Executes the command and returns whether the election was paused before.
async fn execute(
    election: &ElectionName,
    command: Command,
    global: &GlobalArgs,
) -> CliResult<bool> {
    let reader = Reader::open_to_operate(ADVICE, global).await?;
    let detail = reader.find(election).await.map_err(|failure| match failure.exit {
        // The user may have meant to pause a node of `tenure dev`.
        Exit::NotFound if reader.client().is_some() => Failure {
            advice: format!(
                "{}; to pause a node of a local cluster, use tenure dev pause",
                failure.advice
            ),
            ..failure
        },
        _ => failure,
    })?;
    reader.command(command).await?;
    Ok(detail.line.paused)
}

fn print_result(
    election: &ElectionName,
    paused: bool,
    was_paused: bool,
    text: &str,
    output: Output,
) -> CliResult {
    if output.json {
        let line = json!({ "election": election, "paused": paused, "was_paused": was_paused });
        output.data(&json::text(&line))?;
    } else {
        output.info(text);
    }
    Ok(Exit::Success)
}
