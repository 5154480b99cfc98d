//! The routes for operators: actions such as transfer, evict and pause, their log, and the cluster.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tenure::internal::ElectorExt;
use tenure_core::{
    CandidateId, ElectionName, NodeName, Token,
    backend::Marks,
    ledger::{Command, Outcome},
};
use tenure_quorum::{
    transport::OperatorAction,
    wire::{ClientRequest, Reply},
};

use super::state::ServerState;
use crate::http::{
    store::StoreReader,
    wire::{ErrorCode, Problem, RequestTarget, parse, parse_body, render},
};

/// The actions that an operator can apply to an election.
pub(super) const ACTIONS: [&str; 7] =
    ["transfer", "keep", "evict", "pause", "resume", "forget", "unban"];

/// The arguments of all actions. Each action accepts a subset.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Arguments {
    to: Option<CandidateId>,
    if_token: Option<u64>,
    ban_ms: Option<u64>,
    candidate: Option<CandidateId>,
}

/// The node that should lead the quorum.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TransferRequest {
    to: Option<NodeName>,
}

/// The ledger command for an action.
fn command_for_action(
    action: &str,
    election: ElectionName,
    args: Arguments,
) -> Result<Command, Problem> {
    let Arguments { to, if_token, ban_ms, candidate } = args;
    for (field, is_misplaced) in [
        ("to", to.is_some() && action != "transfer"),
        ("if_token", if_token.is_some() && !matches!(action, "transfer" | "evict")),
        ("ban_ms", ban_ms.is_some() && action != "evict"),
        ("candidate", candidate.is_some() && action != "unban"),
    ] {
        if is_misplaced {
            let (title, hint) =
                (format!("{action} takes no {field}"), "GET /openapi.json lists its fields");
            return Err(Problem::bad_request(title, "nothing was changed", hint));
        }
    }
    let if_token = if_token.map(Token::new);
    Ok(match action {
        "transfer" => Command::Reserve { election, to, if_token },
        "keep" => Command::CancelReserve { election },
        "evict" => Command::Evict { election, if_token, ban: ban_ms.map(Duration::from_millis) },
        "pause" => Command::Pause { election },
        "resume" => Command::Resume { election },
        "forget" => Command::Forget { election },
        "unban" => {
            let (title, hint) = ("the request names no candidate", r#"{"candidate":"ID"}"#);
            let candidate = candidate
                .ok_or_else(|| Problem::bad_request(title, "nothing was changed", hint))?;
            Command::LiftBan { election, candidate }
        }
        _ => return Err(Problem::not_found()),
    })
}

/// Applies an action to an election. `caller` goes into the log.
pub(super) async fn apply(
    reader: &StoreReader,
    name: &str,
    action_name: &str,
    body: &[u8],
    caller: &str,
) -> Result<Value, Problem> {
    let election: ElectionName = parse("election", name)?;
    let command = command_for_action(action_name, election.clone(), parse_body(body)?)?;
    // A paused election grants no new tenure, but the store would still make its leader stop.
    if action_name == "transfer" && reader.with_history(&election).await?.line.paused {
        return Err(Problem::new(
            ErrorCode::Paused,
            "transfer failed",
            format!("{election} is paused: its leader would stop without a successor"),
            "resume it first",
        ));
    }
    let is_supported_by_controls = Marks::election_of(&command).is_some();
    let begin = || OperatorAction::begin(action_name, election.as_str(), caller);
    let (action, outcome) = match reader.elector_with_controls() {
        Some(elector) if is_supported_by_controls => {
            let action = begin();
            let outcome = elector.operate(command).await.map_err(Problem::no_quorum)?;
            (action, outcome.ok_or_else(|| Problem::unsupported_by_store(action_name))?)
        }
        _ => {
            let quorum = reader.quorum()?;
            (begin(), quorum.command(command).await?)
        }
    };
    action.finish(&Reply::Outcome(outcome.clone()));
    match outcome {
        Outcome::Refused(refusal) => Err(Problem::refused(&refusal)),
        // The outcome is reported through the election's events.
        Outcome::Asked { token } => {
            Ok(json!({ "election": election, "done": false, "asked": token }))
        }
        _ => Ok(json!({ "election": election, "done": true })),
    }
}

/// Transfers the quorum leadership to another node.
pub(super) async fn transfer_quorum(
    reader: &StoreReader,
    body: &[u8],
    caller: &str,
) -> Result<Value, Problem> {
    let request: TransferRequest = parse_body(body)?;
    let quorum = reader.quorum()?;
    let subject = request.to.as_ref().map_or("", NodeName::as_str);
    let action = OperatorAction::begin("cluster transfer", subject, caller);
    let response = quorum.ask(ClientRequest::TransferQuorum { to: request.to }).await?;
    action.finish(&response);
    match response {
        Reply::Accepted => Ok(json!({ "done": false })),
        other => Err(Problem::unexpected(&other)),
    }
}

/// The actions that this port has seen. Only a quorum sends them as events.
pub(super) fn past_actions(state: &ServerState, target: &RequestTarget) -> Result<Value, Problem> {
    target.allow_only(&[])?;
    state.store.reader.quorum()?;
    Ok(state.events.operator_actions())
}

pub(super) async fn cluster(
    reader: &StoreReader,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&[])?;
    Ok(render::cluster(&reader.quorum()?.cluster().await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_accepts_only_its_own_arguments() {
        let election = || ElectionName::new("e").unwrap();
        let args = |text: &str| serde_json::from_str::<Arguments>(text).unwrap();
        let evict =
            command_for_action("evict", election(), args(r#"{"if_token":7,"ban_ms":50}"#)).unwrap();
        let ban = Some(Duration::from_millis(50));
        assert_eq!(
            evict,
            Command::Evict { election: election(), if_token: Some(Token::new(7)), ban }
        );
        assert!(command_for_action("pause", election(), args(r#"{"if_token":7}"#)).is_err());
        assert!(command_for_action("unban", election(), Arguments::default()).is_err());
        assert_eq!(
            command_for_action("explode", election(), Arguments::default()).unwrap_err().code,
            ErrorCode::NoPage
        );
        for action in ACTIONS {
            let refused = command_for_action(action, election(), Arguments::default()).err();
            assert!(refused.is_none_or(|problem| problem.code != ErrorCode::NoPage), "{action}");
        }
        assert!(serde_json::from_str::<Arguments>(r#"{"iftoken":7}"#).is_err());
    }
}
