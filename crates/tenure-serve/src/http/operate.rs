//! Operators' words.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::{Bytes, Incoming};
use serde::Deserialize;
use serde_json::{Value, json};
use tenure_core::{
    CandidateId, ElectionName, NodeName, Token,
    ledger::{Command, Outcome},
};
use tenure_quorum::wire::{Question, Reply};

use super::{body::PATIENCE, problem::Problem, state::State};

/// Longest request, in bytes.
const LONGEST: usize = 16 << 10;

/// What operators may say about an election.
pub(super) const WORDS: [&str; 7] =
    ["transfer", "keep", "evict", "pause", "resume", "forget", "unban"];

/// What may come with an operator's word; each word takes its own.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Arguments {
    to: Option<CandidateId>,
    if_token: Option<u64>,
    ban_ms: Option<u64>,
    candidate: Option<CandidateId>,
}

/// Which node is to lead the quorum.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Node {
    to: Option<NodeName>,
}

const ONE_OBJECT: &str = "send one JSON object, {} at least";

/// Reads the body of a request. One that is left unread costs its connection.
pub(super) async fn body(body: Incoming) -> Result<Bytes, Problem> {
    match tokio::time::timeout(PATIENCE, Limited::new(body, LONGEST).collect()).await {
        Ok(Ok(all)) => Ok(all.to_bytes()),
        Ok(Err(error)) => Err(Problem::bad("the request cannot be read", error, ONE_OBJECT)),
        Err(_) => Err(Problem::bad("the request is not complete", "it took too long", ONE_OBJECT)),
    }
}

/// Understands the body of a request.
pub(super) fn read<T: Default + for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<T, Problem> {
    let next = ONE_OBJECT;
    if bytes.trim_ascii().is_empty() {
        return Ok(T::default());
    }
    // The library would take a list for the fields in their order.
    if !bytes.trim_ascii().starts_with(b"{") {
        return Err(Problem::bad("the request cannot be understood", "it is no JSON object", next));
    }
    let read = serde_json::from_slice(bytes);
    read.map_err(|error| Problem::bad("the request cannot be understood", error, next))
}

/// What the word asks of the ledger.
fn command(word: &str, election: ElectionName, told: Arguments) -> Result<Command, Problem> {
    let Arguments { to, if_token, ban_ms, candidate } = told;
    let given = [
        ("to", to.is_some(), ["transfer", "", ""]),
        ("if_token", if_token.is_some(), ["transfer", "evict", ""]),
        ("ban_ms", ban_ms.is_some(), ["evict", "", ""]),
        ("candidate", candidate.is_some(), ["unban", "", ""]),
    ];
    if let Some((field, ..)) = given.iter().find(|(_, is, of)| *is && !of.contains(&word)) {
        let what = format!("{word} takes no {field}");
        return Err(Problem::bad(
            what,
            "nothing was changed",
            "GET /openapi.json says what it takes",
        ));
    }
    let if_token = if_token.map(Token::new);
    Ok(match word {
        "transfer" => Command::Reserve { election, to, if_token },
        "keep" => Command::CancelReserve { election },
        "evict" => Command::Evict { election, if_token, ban: ban_ms.map(Duration::from_millis) },
        "pause" => Command::Pause { election },
        "resume" => Command::Resume { election },
        "forget" => Command::Forget { election },
        "unban" => {
            let whom = candidate.ok_or_else(|| {
                Problem::bad(
                    "the request names no candidate",
                    "nothing was changed",
                    r#"{"candidate":"ID"}"#,
                )
            })?;
            Command::LiftBan { election, candidate: whom }
        }
        _ => return Err(Problem::no_page()),
    })
}

/// Carries out an operator's word about an election.
pub(super) async fn election(
    state: &State,
    election: ElectionName,
    word: &str,
    told: Arguments,
) -> Result<Value, Problem> {
    let command = command(word, election.clone(), told)?;
    if word == "transfer" && is_paused(state, &election).await? {
        return Err(Problem::new(
            hyper::StatusCode::CONFLICT,
            "paused",
            "nothing was changed",
            format!("{election} is paused: its leader would stop without a successor"),
            "resume it first",
        ));
    }
    tracing::info!(%election, word, "an operator's word over HTTP");
    match state.way.quorum()?.command(command).await? {
        Outcome::Refused(refusal) => Err(Problem::refused(&refusal)),
        // What becomes of it, its events tell.
        Outcome::Asked { token } => {
            Ok(json!({ "election": election, "done": false, "asked": token }))
        }
        _ => Ok(json!({ "election": election, "done": true })),
    }
}

async fn is_paused(state: &State, election: &ElectionName) -> Result<bool, Problem> {
    let detail = state.way.quorum()?.brief(election).await?;
    Ok(detail.is_some_and(|detail| detail.line.paused))
}

/// Hands the leadership of the quorum to another node.
pub(super) async fn quorum(state: &State, node: Node) -> Result<Value, Problem> {
    match state.way.quorum()?.ask(Question::TransferQuorum { to: node.to }).await? {
        Reply::Accepted => Ok(json!({ "done": false })),
        other => Err(Problem::unexpected(&other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_takes_its_own_and_nothing_else() {
        let e = || ElectionName::new("e").unwrap();
        let told = |text: &str| serde_json::from_str::<Arguments>(text).unwrap();
        let evict = command("evict", e(), told(r#"{"if_token":7,"ban_ms":50}"#)).unwrap();
        let ban = Some(Duration::from_millis(50));
        assert_eq!(evict, Command::Evict { election: e(), if_token: Some(Token::new(7)), ban });
        assert!(command("pause", e(), told(r#"{"if_token":7}"#)).is_err());
        assert!(command("unban", e(), Arguments::default()).is_err());
        assert_eq!(command("explode", e(), Arguments::default()).unwrap_err().code, "no_page");
        for word in WORDS {
            let refused = command(word, e(), Arguments::default()).err();
            assert!(refused.is_none_or(|problem| problem.code != "no_page"), "{word}");
        }
        assert!(serde_json::from_str::<Arguments>(r#"{"iftoken":7}"#).is_err());
    }
}
