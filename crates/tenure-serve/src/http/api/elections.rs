//! `/v1/elections` and `/v1/events`: who leads, who has led, and streams of changes.

use std::sync::Arc;

use hyper::{HeaderMap, Response};
use serde_json::{Value, json};
use tenure_quorum::{
    clock,
    wire::{ClientRequest, Reply},
};

use super::state::ServerState;
use crate::{
    health::{self, Assessment},
    http::{
        candidate::try_reserve_connection,
        events::{EventFilter, EventStream},
        store::StoreClient,
        wire::{Body, Problem, RequestTarget, parse, render, streaming_response},
    },
    json,
};

/// Maximum number of elections in one response. A response is built in memory, and each leader's
/// value can have 4 KB.
const MAX_PAGE_SIZE: usize = 1000;

pub(super) async fn list(state: &ServerState, target: &RequestTarget) -> Result<Value, Problem> {
    target.allow_only(&["prefix", "after", "limit", "from"])?;
    let prefix = target.text("prefix").unwrap_or_default();
    let limit =
        target.non_empty_value::<usize>("limit")?.unwrap_or(MAX_PAGE_SIZE).clamp(1, MAX_PAGE_SIZE);
    let after = target.non_empty_value("after")?;
    let (mut summaries, has_more) = if reads_from_leader(target)? {
        let (page, has_more) =
            state.store.quorum_leader.page(state.store.reader.quorum()?, prefix, after).await?;
        let is_complete = false;
        (health::assess(page, is_complete, clock::wall_time()), has_more)
    } else {
        state.store.reader.assess_page(prefix, after, Some(limit)).await?
    };
    // The entry that sums up a service's partitions is no election.
    summaries.retain(|entry| entry.is_listed);
    let has_more = has_more || summaries.len() > limit;
    summaries.truncate(limit);
    let next_cursor = summaries.last().filter(|_| has_more).map(Assessment::name);
    let entries: Vec<_> = summaries.iter().map(render::summary).collect();
    Ok(json!({ "elections": entries, "after": next_cursor }))
}

pub(super) async fn get(
    state: &ServerState,
    name: &str,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    let election = parse("election", name)?;
    target.allow_only(&["confirm", "from"])?;
    let (needs_confirmation, needs_leader) = (target.flag("confirm")?, reads_from_leader(target)?);
    let last_leaders = &state.events.last_leaders;
    let client = match state.store.reader.client()? {
        StoreClient::Quorum(client) if needs_leader => {
            state.store.quorum_leader.connect(client).await?
        }
        StoreClient::Quorum(client) => client.clone(),
        StoreClient::External(..) => {
            let (entry, detail) = state.store.reader.assess(election).await?;
            let detail = detail.as_ref().map_or_else(|| json!({}), render::detail);
            let detail = json::with(detail, last_leaders.to_json(entry.name(), None));
            return Ok(json::with(detail, render::summary(&entry)));
        }
    };
    // A node reads its own ledger, which may lag. With `confirm`, it first catches up with the quorum.
    if needs_confirmation {
        match client.ask(ClientRequest::Confirm).await? {
            Reply::Confirmed => {}
            other => return Err(Problem::unexpected(&other)),
        }
    }
    let detail = client.detail(&election).await?.ok_or_else(|| Problem::no_election(&election))?;
    let confirmed_at = clock::wall_time().before(detail.line.observation.age);
    let last_leader = last_leaders.to_json(&election, Some(confirmed_at));
    Ok(json::with(render::detail(&detail), last_leader))
}

/// Whether to read from the quorum leader, the only node that knows each lease's remaining time.
fn reads_from_leader(target: &RequestTarget) -> Result<bool, Problem> {
    match target.text("from") {
        None => Ok(false),
        Some("leader") => Ok(true),
        Some(other) => {
            let title = format!("invalid value {other:?} for from");
            let reason = "a node responds from its own state, or forwards the request to the quorum \
                 leader";
            Err(Problem::bad_request(title, reason, "from=leader, or omit it"))
        }
    }
}

pub(super) async fn history(
    state: &ServerState,
    name: &str,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&[])?;
    let detail = state.store.reader.with_history(&parse("election", name)?).await?;
    let history: Vec<_> = json::history(&detail).collect();
    Ok(json!({ "election": detail.line.election, "history": history }))
}

/// Streams the events of the named election, or of all.
pub(super) fn events(
    state: &ServerState,
    name: Option<&str>,
    target: &RequestTarget,
    headers: &HeaderMap,
) -> Result<Response<Body>, Problem> {
    target.allow_only(&["past"])?;
    let last_event_id = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let filter = EventFilter {
        election: name.map(|name| parse("election", name)).transpose()?,
        last_event_id: last_event_id.map(str::to_owned),
        replay: target.flag("past")?,
    };
    // Once the stream has started, it could no longer report that the store is not connected.
    state.store.reader.client()?;
    let permit = try_reserve_connection(&state.stream_permits)
        .ok_or_else(|| Problem::out_of_connections("event subscribers"))?;
    let (sender, response) = streaming_response("text/event-stream");
    let stream = EventStream::run(Arc::clone(&state.events), filter, sender);
    tokio::spawn(async move {
        stream.await;
        drop(permit);
    });
    Ok(response)
}
