//! `tenure evict` revokes the current tenure. `tenure unban` lets its holder contend again.

use std::{
    io::{self, BufRead, IsTerminal, Write},
    time::Duration,
};

use clap::Args;
use serde_json::json;
use tenure_command::{
    args,
    cluster_client::refusal_failure,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{Output, human, json},
    targets,
};
use tenure_core::{
    CandidateId, ElectionName, Token,
    ledger::{Command, Refusal},
};

use super::succession::SuccessionRequest;
use crate::reader::{Reader, operator::HAND_OVER_ADVICE};

/// Remove an unresponsive leader
///
/// The leader is told to stop at once. The successor is elected once the leader has stopped or
/// died, or its lease has expired, so an eviction never results in two leaders.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure evict billing", "asks first"),
        ("tenure evict billing --ban 60s --yes", "it may not contend again for a minute"),
        ("tenure evict billing --if-token 42 --yes", "only that tenure"),
    ],
    &client_exits(&[
        (Exit::Success, "the tenure has ended"),
        (Exit::Negative, "the election has no leader, or you did not confirm"),
        (Exit::Conflict, "--if-token is stale"),
        (Exit::NotFound, "no such election"),
    ]),
))]
pub(crate) struct EvictArgs {
    /// Name of the election
    pub(super) election: ElectionName,
    /// Ban the evicted candidate for this long, on Tenure's nodes; tenure unban lifts the ban
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration)]
    ban: Option<Duration>,
    /// Act only if this is still the leader's token
    #[arg(long, value_name = "N")]
    if_token: Option<u64>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Lift a ban made with `evict --ban`
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[("tenure unban billing b", "b may lead again; tenure status billing shows who is banned")],
    &client_exits(&[
        (Exit::Success, "not banned any more, or never was"),
        (Exit::NotFound, "no such election"),
    ]),
))]
pub(crate) struct UnbanArgs {
    /// Name of the election
    election: ElectionName,
    /// The banned candidate
    candidate: CandidateId,
}

/// Runs `tenure unban`.
pub(crate) async fn unban(args: UnbanArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let UnbanArgs { election, candidate } = args;
    let client = targets::connect(global).await?;
    client.confirm_with_quorum().await?;
    let was_banned = client.detail(&election).await?.banned.contains(&candidate);
    let command = Command::LiftBan { election: election.clone(), candidate: candidate.clone() };
    client.command(command).await?;
    if output.json {
        let line =
            json!({ "election": election, "candidate": candidate, "was_banned": was_banned });
        output.data(&json::text(&line))?;
    } else if was_banned {
        output.info(&format!("unbanned {candidate} from {election}"));
    } else {
        output.info(&format!("{candidate} was not banned from {election}"));
    }
    Ok(Exit::Success)
}

pub(crate) async fn run(args: &EvictArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let election = args.election.clone();
    let mut if_token = args.if_token.map(Token::new);
    let reader = Reader::open_to_operate(HAND_OVER_ADVICE, global).await?;
    if !args.yes {
        let view = reader.view(&election).await?;
        let Some(leader) = view.leader() else {
            // Stop here: the user has not confirmed evicting a leader that is elected later.
            reader.find(&election).await?;
            return Err(refusal_failure(&Refusal::Vacant { election }));
        };
        let name = human::leader_name(leader);
        if !prompt_confirm(&format!("Evict {name}, the leader of {election}?"), output).await? {
            return Ok(Exit::Negative);
        }
        // The user confirmed evicting this tenure, not the next one.
        if_token = if_token.or(Some(leader.token));
    }
    let command = Command::Evict { election: election.clone(), if_token, ban: args.ban };
    let request = SuccessionRequest { election, command, is_eviction: true };
    request.execute(&reader, global).await?.show(output)?;
    Ok(Exit::Success)
}

/// Prompts for confirmation, or fails if there is no terminal. Ctrl-C interrupts the prompt.
pub(super) async fn prompt_confirm(prompt: &str, output: Output) -> CliResult<bool> {
    if output.json || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(Failure::usage(
            "confirmation required",
            "no terminal is available",
            "add --yes if you are sure",
        ));
    }
    let io_failure =
        |error| Failure::io("cannot read the confirmation", &error, "add --yes if you are sure");
    let mut stderr = io::stderr();
    write!(stderr, "{prompt} [y/N] ").and_then(|()| stderr.flush()).map_err(io_failure)?;
    // Reading stdin blocks, so use a thread. The thread ends with the process.
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let reader = std::thread::Builder::new().spawn(move || {
        let mut line = String::new();
        let read = io::stdin().lock().read_line(&mut line);
        let _ = sender.send(read.map(|_| line));
    });
    reader.map_err(io_failure)?;
    let answer = receiver.await.unwrap_or_else(|_| Ok(String::new())).map_err(io_failure)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
