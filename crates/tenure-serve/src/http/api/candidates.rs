//! The routes with which a client contends and checks its lease. `release.rs` has the one that ends it.

use std::sync::Arc;

use hyper::Response;
use serde_json::{Value, json};
use tenure_quorum::clock;

use super::state::ServerState;
use crate::http::{
    access::Caller,
    candidate::{self, CandidateKey, CandidateRequest, port_id},
    wire::{Body, Problem, RequestTarget},
};

/// `GET /v1`: lists the supported features. A client sends only listed parameters, since others are
/// refused.
pub(super) fn capabilities(state: &ServerState) -> Value {
    let mut features = Vec::new();
    if state.store.ensure_candidates_supported().is_ok() {
        features.extend(["candidates", "pid", "hang_ms", "wait_ms", "slot"]);
        features.extend(["grant", "port", "timeout_ms", "result", "slot_since", "jobs", "service"]);
        features.push("crashed");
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
) -> Result<Response<Body>, Problem> {
    state.store.ensure_candidates_supported()?;
    let key = CandidateKey::parse(election, id)?;
    let request =
        CandidateRequest::parse(key, target, state.store.is_quorum(), clock::wall_time())?;
    Ok(candidate::contend(Arc::clone(&state.candidates), request, caller).await?)
}

/// `POST .../check`: shows that the client is alive, and tells it how long it may act.
pub(super) fn check(
    state: &ServerState,
    (election, id): (&str, &str),
    target: &RequestTarget,
) -> Result<Value, Problem> {
    port_id::ensure_addressed_here(target)?;
    let (key, has_crashed) = (CandidateKey::parse(election, id)?, target.flag("crashed")?);
    let registration = state.candidates.registry.find(&key)?;
    if has_crashed {
        registration.mark_crashed();
    }
    Ok(registration.check(state.store.drift))
}
