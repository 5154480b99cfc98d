//! `/v1/conditions`: the verdict on every election, the worst first. The dashboard shows it.

use std::cmp::Reverse;

use serde_json::{Value, json};
use tenure_core::WallTime;
use tenure_quorum::{clock, wire::JobQuery};

use crate::{
    health::{self, Assessment, Kind},
    http::{
        store::StoreReader,
        wire::{ErrorCode, Problem, RequestTarget},
    },
    json::with,
};

/// Maximum number of elections in a response. The worst come first, so the limit cuts off healthy ones.
const MAX_ELECTIONS: u32 = 4096;

pub(super) async fn list(reader: &StoreReader, target: &RequestTarget) -> Result<Value, Problem> {
    target.allow_only(&[])?;
    let now = clock::wall_time();
    let (mut list, has_more) = read(reader, now).await?;
    list.sort_by_key(|entry| Reverse(entry.condition));
    let has_more = has_more || list.len() > MAX_ELECTIONS as usize;
    let to_json = |entry: &Assessment| {
        let (candidates, paused) = (entry.candidates(), entry.summary.paused);
        let head = json!({ "election": entry.name(), "candidates": candidates, "paused": paused });
        match entry.kind {
            Kind::Service => with(head, entry.fields(now)),
            _ => with(head, json!({ "health": entry.to_json() })),
        }
    };
    let elections: Vec<_> = list.iter().take(MAX_ELECTIONS as usize).map(to_json).collect();
    Ok(json!({ "elections": elections, "more": has_more }))
}

/// Reads all elections, or at least those that may have a problem. Also returns whether there are more.
async fn read(reader: &StoreReader, now: WallTime) -> Result<(Vec<Assessment>, bool), Problem> {
    if let Some(elector) = reader.elector_with_controls() {
        match reader.list_work(elector).await {
            Ok((list, omitted)) => return Ok((list, omitted > 0)),
            Err(problem) if problem.code == ErrorCode::SlowList => return Err(problem),
            // Perhaps this user may not list everything. The plain list below may still work.
            Err(_) => {}
        }
    }
    let (first_page, has_more) = reader.assess_page("", None, None).await?;
    let Some(client) = reader.quorum().ok().filter(|_| has_more) else {
        return Ok((first_page, has_more));
    };
    // The first page by name may lack the problems, so ask the quorum for the worst services and jobs.
    let query = JobQuery { limit: Some(MAX_ELECTIONS), now, ..JobQuery::default() };
    let ((services, _), (jobs, _)) =
        tokio::try_join!(client.watched(MAX_ELECTIONS), client.jobs(query))?;
    let is_complete = false;
    Ok((health::assess([services, jobs].concat(), is_complete, now), true))
}
