//! Output for stores that report only the leader: Redis, etcd, files and others.

use serde_json::json;
use tenure::Sighting;
use tenure_command::{
    error::Failure,
    global::GlobalArgs,
    output::{
        human::{self, Styler},
        json, time,
    },
    store,
};
use tenure_core::{ElectionName, WallTime, backend::StoreUrl};
use tenure_quorum::clock;
use tenure_serve::work as shared;

use crate::work::Records;

/// One election as JSON, with the same keys as for a quorum. Unknown values are null.
pub(super) fn to_json(
    election: &ElectionName,
    sighting: &Sighting,
    record: Option<&Records>,
) -> serde_json::Value {
    let now = clock::wall_time();
    let work = record.and_then(|record| record.view(&sighting.view, now));
    let extra = json!({ "candidates": null, "paused": false });
    let extra = json::with(extra, shared::field(work, now));
    json::with(json::election(election, sighting), extra)
}

/// Like [`to_json`], with the additional keys of `tenure status`.
pub(super) fn status_json(
    election: &ElectionName,
    sighting: &Sighting,
    record: Option<&Records>,
) -> serde_json::Value {
    let mut line = to_json(election, sighting, record);
    for key in
        ["handover", "waiting", "banned", "bans", "gap_ms", "gap_cause", "idle_ms", "history"]
    {
        line[key] = serde_json::Value::Null;
    }
    line["revoked"] = json!(false);
    line
}

/// The leading cells of every election table.
pub(super) fn row(election: &ElectionName, sighting: &Sighting, now: WallTime) -> Vec<String> {
    let dash = || String::from("-");
    let leader = sighting.view.leader();
    vec![
        election.to_string(),
        leader
            .map_or_else(|| format!("({})", json::view(&sighting.view)), human::short_leader_name),
        leader.map_or_else(dash, |leader| leader.token.to_string()),
        leader.map_or_else(dash, |leader| time::span(now.since(leader.since))),
    ]
}

/// Builds the error for `tenure history` on an external store. The error names the current leader,
/// if known.
pub(super) async fn no_history(
    url: &StoreUrl,
    election: &ElectionName,
    global: &GlobalArgs,
) -> Failure {
    let current = match store::read_election(url, election, None, global).await {
        Ok(sighting) => {
            let sighting = human::sighting(&sighting, clock::wall_time(), Styler::default());
            format!("; now {election} is {sighting}")
        }
        Err(_) => String::new(),
    };
    Failure::usage(
        "this store keeps no history",
        format!("it reports only the current leader{current}"),
        format!(
            "tenure watch {election} --json prints each change from now on; a quorum of Tenure nodes \
             remembers the last 32"
        ),
    )
}
