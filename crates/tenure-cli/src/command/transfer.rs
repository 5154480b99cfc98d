//! `tenure transfer`: the leader hands over to a named candidate.

use std::time::Duration;

use clap::Args;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::Output,
};
use tenure_core::{CandidateId, ElectionName, Token, View};
use tenure_quorum::wire::ElectionDetail;
use tokio::time::{sleep, timeout};

use super::succession::{Succession, SuccessionRequest};
use crate::reader::{Reader, operator::HAND_OVER_ADVICE};

/// How long to wait for the new leader to start its service. Longer than the default time limit of
/// `--eligible-check`.
const START_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ask the leader to hand over to a candidate of your choice
///
/// The leader stops its work first. If it has not done so within --timeout (10s), this command
/// withdraws the request. After ctrl-C the request stays in force.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure transfer billing --to c", "billing: b (token 42) -> c (token 47), after 12 ms"),
        ("tenure transfer billing --to c --if-token 42 --timeout 30s", ""),
    ],
    &client_exits(&[
        (Exit::Success, "that candidate leads now"),
        (Exit::Negative, "the election has no leader"),
        (Exit::Conflict, "--if-token is stale, or another candidate won meanwhile"),
        (Exit::NotFound, "no such election or candidate"),
    ]),
))]
pub(crate) struct TransferArgs {
    /// Name of the election
    pub(super) election: ElectionName,
    /// The next leader
    #[arg(long, value_name = "CANDIDATE")]
    to: CandidateId,
    /// Act only if this is still the leader's token
    #[arg(long, value_name = "N")]
    if_token: Option<u64>,
}

pub(crate) async fn run(args: &TransferArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let TransferArgs { election, to, if_token } = args;
    let reader = Reader::open_to_operate(HAND_OVER_ADVICE, global).await?;
    let view = reader.view(election).await?;
    let if_token = if_token.map(Token::new);
    // With a stale token, send the request anyway: it is refused.
    if let Some(leader) = view.leader()
        && leader.id == *to
        && if_token.is_none_or(|token| token == leader.token)
    {
        output.info(&format!("{to} is already the leader of {election}"));
        if output.json {
            Succession::unchanged(election.clone(), leader.clone()).show(output)?;
        }
        return Ok(Exit::Success);
    }
    // Read now what the result is judged by: whether a service should start, and the queue's priorities.
    let before = reader.summary(election).await.ok();
    let runs_service = before.as_ref().is_some_and(|detail| service_token(detail).is_some());
    let waiting = before.map(|detail| detail.waiting).unwrap_or_default();
    let request = SuccessionRequest::hand_over(election.clone(), Some(to.clone()), if_token);
    let succession = match request.execute(&reader, global).await {
        Ok(succession) => succession,
        Err(failure) => return Err(with_suggestion(failure, &reader, args).await),
    };
    succession.show(output)?;
    match &succession.new_leader {
        Some(leader)
            if leader.id == *to
                && runs_service
                && has_declined(&reader, election, leader.token).await =>
        {
            Err(Failure::new(
                Exit::Conflict,
                format!("{to} was elected, but did not start"),
                "its --eligible-check failed, or it stopped; its log says which",
                format!("tenure status {election}"),
            ))
        }
        Some(leader) if leader.id == *to => {
            let chosen = waiting.iter().find(|candidate| candidate.id == *to);
            if let Some((first, chosen)) = waiting.first().zip(chosen)
                && first.priority > chosen.priority
            {
                output.info(&format!(
                    "{} has a higher priority than {to}: if it runs with --preempt, it takes over \
                     at once. To prevent that, stop it first",
                    first.id
                ));
            }
            Ok(Exit::Success)
        }
        _ => Err(Failure::new(
            Exit::Conflict,
            format!("a candidate other than {to} was elected"),
            format!("{to} left the election or died during the handover"),
            format!("tenure status {}", args.election),
        )),
    }
}

/// The current token, if its holder has reported on a service.
fn service_token(detail: &ElectionDetail) -> Option<Token> {
    let token = detail.line.work.as_ref()?.service.as_ref()?.token;
    (detail.line.observation.view.leader()?.token == token).then_some(token)
}

/// Whether this tenure ends before its service starts. A leader that never reports, such as a
/// program that uses the library, is assumed to have started.
async fn has_declined(reader: &Reader, election: &ElectionName, token: Token) -> bool {
    let outcome = async {
        while let Ok(detail) = reader.summary(election).await {
            if service_token(&detail) == Some(token) {
                break;
            }
            let view = &detail.line.observation.view;
            if *view == View::Vacant || view.leader().is_some_and(|leader| leader.token > token) {
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    };
    timeout(START_TIMEOUT, outcome).await.unwrap_or(false)
}

/// Suggests candidates whose id starts with `--to`: default ids are HOST-PID-RANDOM, and users
/// often type only the host.
async fn with_suggestion(failure: Failure, reader: &Reader, args: &TransferArgs) -> Failure {
    if failure.exit != Exit::NotFound {
        return failure;
    }
    let Ok(detail) = reader.summary(&args.election).await else { return failure };
    let to = args.to.as_str();
    let ids = detail.waiting.iter().map(|candidate| candidate.id.as_str());
    let similar_ids: Vec<_> = ids.filter(|id| id.starts_with(to)).collect();
    if similar_ids.is_empty() || similar_ids.contains(&to) {
        return failure;
    }
    let reason = format!("no candidate is named {to}; did you mean {}?", similar_ids.join(" or "));
    Failure::new(failure.exit, failure.message, reason, failure.advice)
}
