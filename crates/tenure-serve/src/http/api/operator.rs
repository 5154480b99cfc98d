//! Operator actions: transfer, evict, pause and others.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::{
    body::{Bytes, Incoming},
    http::request::Parts,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tenure_core::{
    CandidateId, ElectionName, NodeName, Token,
    backend::Marks,
    ledger::{Command, Outcome},
};
use tenure_quorum::{
    transport::{OperatorAction, SocketOwner},
    wire::{ClientRequest, Reply},
};

use crate::http::{
    access::auth::Caller, api::state::ServerState, store::reader::store_error,
    wire::body::READ_TIMEOUT, wire::problem::Problem,
};

/// Maximum size of a request body, in bytes.
const MAX_BODY_SIZE: usize = 16 << 10;

/// The actions that an operator can apply to an election.
pub(crate) const ACTIONS: [&str; 7] =
    ["transfer", "keep", "evict", "pause", "resume", "forget", "unban"];

/// The arguments of all actions. Each action accepts a subset.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Arguments {
    to: Option<CandidateId>,
    if_token: Option<u64>,
    ban_ms: Option<u64>,
    candidate: Option<CandidateId>,
}

/// The node that should lead the quorum.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TransferRequest {
    to: Option<NodeName>,
}

/// A request extension: the name in the caller's certificate.
#[derive(Debug, Clone)]
pub(crate) struct CertificateName(pub(crate) String);

/// Describes the caller of an action for the log.
pub(crate) fn describe_caller(head: &Parts, caller: Caller) -> String {
    let Caller { peer, local, .. } = caller;
    match (head.extensions.get(), SocketOwner::of(peer, local)) {
        (Some(CertificateName(name)), _) => format!("{name} at {peer} over HTTP"),
        (None, Some(owner)) => format!("user {} at {peer} over HTTP", owner.user),
        (None, None) => format!("{peer} over HTTP"),
    }
}

const BODY_HINT: &str = "send one JSON object, even if it is only {}";

/// Reads a request body. An unread body would close the connection.
pub(crate) async fn body(body: Incoming) -> Result<Bytes, Problem> {
    match tokio::time::timeout(READ_TIMEOUT, Limited::new(body, MAX_BODY_SIZE).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) => Err(Problem::bad_request("cannot read the request", error, BODY_HINT)),
        Err(_) => Err(Problem::bad_request("incomplete request", "it took too long", BODY_HINT)),
    }
}

/// Parses a JSON request body.
pub(crate) fn parse_body<T: Default + for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<T, Problem> {
    let hint = BODY_HINT;
    if bytes.trim_ascii().is_empty() {
        return Ok(T::default());
    }
    // serde would also accept an array with the fields in order.
    if !bytes.trim_ascii().starts_with(b"{") {
        return Err(Problem::bad_request(
            "cannot parse the request",
            "it is not a JSON object",
            hint,
        ));
    }
    let parsed = serde_json::from_slice(bytes);
    parsed.map_err(|error| Problem::bad_request("cannot parse the request", error, hint))
}

/// The ledger command for an action.
fn command_for_action(
    action: &str,
    election: ElectionName,
    args: Arguments,
) -> Result<Command, Problem> {
    let Arguments { to, if_token, ban_ms, candidate } = args;
    let provided_fields = [
        ("to", to.is_some(), ["transfer", "", ""]),
        ("if_token", if_token.is_some(), ["transfer", "evict", ""]),
        ("ban_ms", ban_ms.is_some(), ["evict", "", ""]),
        ("candidate", candidate.is_some(), ["unban", "", ""]),
    ];
    if let Some((field, ..)) =
        provided_fields.iter().find(|(_, is_set, actions)| *is_set && !actions.contains(&action))
    {
        let title = format!("{action} takes no {field}");
        return Err(Problem::bad_request(
            title,
            "nothing was changed",
            "GET /openapi.json lists its fields",
        ));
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
            let banned_candidate = candidate.ok_or_else(|| {
                Problem::bad_request(
                    "the request names no candidate",
                    "nothing was changed",
                    r#"{"candidate":"ID"}"#,
                )
            })?;
            Command::LiftBan { election, candidate: banned_candidate }
        }
        _ => return Err(Problem::not_found()),
    })
}

/// Applies an operator action to an election.
pub(crate) async fn apply_action(
    state: &ServerState,
    election: ElectionName,
    word: &str,
    args: Arguments,
    caller: &str,
) -> Result<Value, Problem> {
    let command = command_for_action(word, election.clone(), args)?;
    if word == "transfer" && state.source.brief(&election).await?.line.paused {
        return Err(Problem::new(
            hyper::StatusCode::CONFLICT,
            "paused",
            "transfer failed",
            format!("{election} is paused: its leader would stop without a successor"),
            "resume it first",
        ));
    }
    let begin = || OperatorAction::begin(word, election.as_str(), caller);
    let (action, outcome) = match state.source.controls() {
        Some(elector) if Marks::election_of(&command).is_some() => {
            let action = begin();
            let outcome = elector.operate(command).await.map_err(|error| store_error(&error))?;
            (action, outcome.ok_or_else(|| Problem::unsupported_by_store(word))?)
        }
        _ => {
            let quorum = state.source.quorum()?;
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
pub(crate) async fn transfer_quorum(
    state: &ServerState,
    request: TransferRequest,
    caller: &str,
) -> Result<Value, Problem> {
    let quorum = state.source.quorum()?;
    let subject = request.to.as_ref().map_or("", NodeName::as_str);
    let action = OperatorAction::begin("cluster transfer", subject, caller);
    let response = quorum.ask(ClientRequest::TransferQuorum { to: request.to }).await?;
    action.finish(&response);
    match response {
        Reply::Accepted => Ok(json!({ "done": false })),
        other => Err(Problem::unexpected(&other)),
    }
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
            "no_page"
        );
        for action in ACTIONS {
            let refused = command_for_action(action, election(), Arguments::default()).err();
            assert!(refused.is_none_or(|problem| problem.code != "no_page"), "{action}");
        }
        assert!(serde_json::from_str::<Arguments>(r#"{"iftoken":7}"#).is_err());
    }
}
