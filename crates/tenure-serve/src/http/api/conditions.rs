//! `/v1/conditions`: the verdict on every election, the worst first. The dashboard shows it.

use std::cmp::Reverse;

use serde_json::{Value, json};
use tenure_quorum::{clock, wire::JobQuery};

use crate::http::{
    store::overview::list_timed_out,
    store::reader::{ElectionSource, SharedSource},
    wire::problem::Problem,
};
use crate::{
    health::{self, Assessment, Kind},
    json::with,
};

/// Maximum number of elections in a response.
const MAX_ELECTIONS: u32 = 4096;

pub(crate) async fn list(source: &SharedSource) -> Result<Value, Problem> {
    let now = clock::wall_time();
    let (mut list, has_more) = match source.controls() {
        Some(elector) => match source.list_store(elector).await {
            Ok((list, omitted)) => (list, omitted > 0),
            Err(problem) if problem == list_timed_out() => return Err(problem),
            // A user who may not list everything still sees some elections.
            Err(_) => source.assess_page("", None).await?,
        },
        None => source.assess_page("", None).await?,
    };
    if has_more && let ElectionSource::Quorum(client) = source.source()? {
        // The first page by name may lack the problems.
        let query = JobQuery { limit: Some(MAX_ELECTIONS), now, ..JobQuery::default() };
        let (services, jobs) = tokio::try_join!(client.watched(MAX_ELECTIONS), client.jobs(query))?;
        list = health::assess([services.0, jobs.0].concat(), false, now);
    }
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
