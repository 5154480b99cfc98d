//! The routes with which a client contends, checks its lease, and releases it.

use std::sync::Arc;

use hyper::Response;
use serde_json::{Value, json};
use tenure::internal::Ticket;
use tenure_core::Token;
use tenure_quorum::clock;
use tokio::time::Instant;

use super::{runs::RUN_PARAMETERS, state::ServerState, ticket_release::TicketRelease};
use crate::http::{
    access::{Caller, ConnectionAccess},
    candidate::{
        self, CandidateKey, CandidateRequest, port_id,
        run_result::{JobOptions, read_result},
        with_store_deadline,
    },
    store::STORE_TIMEOUT,
    wire::{Body, Problem, RequestTarget},
};

/// `GET /v1`: names the features that this port supports. An older port refuses the parameters of a
/// newer feature, so a client asks first. `internals/client-protocol.md` maps features to parameters.
pub(super) fn capabilities(state: &ServerState) -> Value {
    let mut features = Vec::new();
    if state.store.ensure_candidates_supported().is_ok() {
        features.extend(["candidates", "pid", "hang_ms", "wait_ms", "slot"]);
        features.extend(["grant", "port", "timeout_ms", "result", "slot_since", "jobs", "service"]);
        features.extend(["crashed", "lock", "died"]);
    }
    if state.store.is_quorum() {
        features.extend(["resume", "late_result", "release"]);
    }
    json!({ "version": env!("CARGO_PKG_VERSION"), "store": state.store.kind(), "can": features })
}

/// `PUT`: contends for as long as the connection lives.
pub(super) async fn contend(
    state: &ServerState,
    (election, id): (&str, &str),
    target: &RequestTarget,
    caller: Caller,
    access: &Arc<ConnectionAccess>,
) -> Result<Response<Body>, Problem> {
    state.store.ensure_candidates_supported()?;
    let key = CandidateKey::parse(election, id)?;
    let request =
        CandidateRequest::parse(key, target, state.store.is_quorum(), clock::wall_time())?;
    Ok(candidate::contend(Arc::clone(&state.candidates), request, caller, Arc::clone(access))
        .await?)
}

/// `POST .../check`: shows that the client is alive, and tells it how long it may act.
pub(super) fn check(
    state: &ServerState,
    (election, id): (&str, &str),
    target: &RequestTarget,
    access: &ConnectionAccess,
) -> Result<Value, Problem> {
    port_id::ensure_addressed_here(target)?;
    let (key, has_crashed) = (CandidateKey::parse(election, id)?, target.flag("crashed")?);
    Ok(state.candidates.registry.find(&key)?.check(
        access.credential(),
        has_crashed,
        state.store.drift,
    ))
}

/// `DELETE`: the client reports that its work has stopped. Without a ticket, that only wakes the
/// candidate's task, which does the rest.
pub(super) async fn release(
    state: &ServerState,
    (election, id): (&str, &str),
    target: &RequestTarget,
) -> Result<Value, Problem> {
    port_id::ensure_addressed_here(target)?;
    let key = CandidateKey::parse(election, id)?;
    let own_parameters = ["token", "port", "resume", "create_job", "died"];
    target.allow_only(&[&own_parameters, &RUN_PARAMETERS[..]].concat())?;
    let token = target.value("token")?.map(Token::new);
    let (result, options) = (read_result(target, &key.election)?, JobOptions::parse(target)?);
    let is_dying = target.flag("died")?;
    if is_dying && (result.is_some() || target.text("resume").is_some()) {
        let reason = "a death has no result, and only the port that has the candidate records it";
        let hint = "send died=true without result and resume";
        return Err(Problem::bad_request("request refused", reason, hint));
    }
    match target.value::<Ticket>("resume")? {
        None if is_dying => state.candidates.registry.find(&key)?.release_dying(token)?,
        None => state.candidates.registry.find(&key)?.release(token, result)?,
        Some(ticket) if token != Some(ticket.token) => {
            let hint = "send the token and the key of one check";
            return Err(Problem::bad_request("request refused", "the key has another token", hint));
        }
        Some(ticket) => {
            let release = TicketRelease {
                key: &key,
                ticket,
                // A request that names another port was refused above.
                is_connected_here: target.text("port").is_some(),
                result,
                options,
                slot: target.text("slot").unwrap_or_default(),
                ended_at: clock::wall_time(),
            };
            with_store_deadline(Instant::now() + STORE_TIMEOUT, release.run(state)).await??;
        }
    }
    Ok(json!({ "election": key.election, "id": key.id, "left": true }))
}
