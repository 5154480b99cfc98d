//! `tenure resign`: asks the leader to step down for the next candidate.

mod lease;

use clap::Args;
use tenure_command::{
    error::{CliResult, Exit},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::Output,
    store, targets,
};
use tenure_core::{ElectionName, Token};

use super::succession::SuccessionRequest;
use crate::reader::{Reader, operator::HAND_OVER_ADVICE};

/// Ask the leader to step down in favour of the next in line
///
/// The leader stops its work, hands over, and queues again. If it has not done so within --timeout,
/// this command withdraws the request; by default, it also waits for a service that is draining.
/// After ctrl-C the request stays in force. On a Kubernetes Lease, it is never withdrawn.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure resign billing", "billing: b (token 42) -> c (token 47), after 12 ms"),
        ("tenure resign billing --if-token 42", "only if token 42 is still current"),
    ],
    &client_exits(&[
        (Exit::Success, "another candidate leads now"),
        (Exit::Negative, "the election has no leader, or no successor"),
        (Exit::Conflict, "--if-token is stale"),
        (Exit::NotFound, "no such election"),
    ]),
))]
pub(crate) struct ResignArgs {
    /// Name of the election
    pub(super) election: ElectionName,
    /// Act only if this is still the leader's token
    #[arg(long, value_name = "N")]
    if_token: Option<u64>,
}

pub(crate) async fn run(args: &ResignArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let if_token = args.if_token.map(Token::new);
    if let Some(url) = targets::store_url(global).filter(|url| store::is_kubernetes(url)) {
        lease::resign(url, &args.election, if_token, global).await?.show(output)?;
        return Ok(Exit::Success);
    }
    let request = SuccessionRequest::hand_over(args.election.clone(), None, if_token);
    let reader = Reader::open_to_operate(HAND_OVER_ADVICE, global).await?;
    request.execute(&reader, global).await?.show(output)?;
    Ok(Exit::Success)
}
