//! The JSON of HTTP responses. They have the fields that commands print with `--json`, which come
//! from [`json`](mod@json), and some more for the dashboard.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_core::{
    NodeId, NodeName, WallTime,
    ledger::{EventKind, Role},
};
use tenure_quorum::{
    clock,
    wire::{ClusterView, ElectionDetail, FailoverTiming, MemberView, Push, QuorumHealth},
};
use tenure_replica::RaftRole;

use crate::{
    health::{Assessment, UNKNOWN_CANDIDATES},
    json::{self, age, leader, millis, rfc3339, with},
    own_tenure::OwnTenure,
};

/// A leader in this process, described only from its local lease.
pub(crate) fn held(held: &OwnTenure) -> Value {
    json!({
        "id": held.candidate,
        "value": null,
        "token": held.token,
        "ttl_ms": millis(held.ttl),
        "since": null,
    })
}

/// An election in a list.
pub(crate) fn summary(entry: &Assessment) -> Value {
    let summary = &entry.summary;
    // A summary without a count comes from a lease alone, which does not show a pause either.
    let candidates = known_candidate_count(summary.candidates);
    let extra = json!({
        "age_ms": age(&summary.observation),
        "candidates": candidates,
        "paused": candidates.map(|_| summary.paused),
        "lease_ms": summary.left.map(millis),
    });
    let extra = with(extra, entry.fields(clock::wall_time()));
    with(json::election(&summary.election, &summary.observation), extra)
}

/// `None` if the store has not reported a count.
pub(crate) fn known_candidate_count(candidates: u32) -> Option<u32> {
    (candidates != UNKNOWN_CANDIDATES).then_some(candidates)
}

/// An election with its waiting candidates and its history.
pub(crate) fn detail(detail: &ElectionDetail) -> Value {
    let extra = json!({
        "history": json::history(detail).collect::<Vec<_>>(),
        "timings": detail.timings().iter().map(timing).collect::<Vec<_>>(),
    });
    let entry = Assessment::new(detail.line.clone(), None, clock::wall_time());
    with(with(summary(&entry), json::succession(detail)), extra)
}

/// The phases of a leader change, as this node measured them. [`FailoverTiming`] defines each one.
fn timing(timing: &FailoverTiming) -> Value {
    let to_fractional_ms = |length: Duration| length.as_secs_f64() * 1e3;
    json!({
        "token": timing.token,
        "gap_ms": to_fractional_ms(timing.gap),
        "noticed_ms": timing.noticed.map(to_fractional_ms),
        "quorum_led_ms": timing.quorum_led.map(to_fractional_ms),
        "granted_ms": to_fractional_ms(timing.granted),
        "told_ms": timing.told.map(to_fractional_ms),
    })
}

pub(crate) fn cluster(view: &ClusterView) -> Value {
    let extra = json!({
        "voters": voter_count(view),
        "voters_heard": health(view).map(|health| health.heard()),
        "may_fail": failure_tolerance(view),
    });
    let hears = |member: &MemberView| json!({ "hears": voters_reachable_from(view, member.id) });
    with(json::cluster(view, hears), extra)
}

/// The names of the other voters that a node can reach. `None` if it has not reported that recently.
fn voters_reachable_from(view: &ClusterView, id: NodeId) -> Option<Vec<&NodeName>> {
    let others: Vec<_> = voting_members(view).filter(|voter| voter.id != id).collect();
    if others.is_empty() {
        return Some(Vec::new());
    }
    let peers = &view.status.peers;
    let reachable: Vec<NodeId> = match peers.iter().find(|peer| peer.id == id) {
        // Each peer reports whom it can reach.
        Some(peer) => peer.hears.clone()?,
        // The responding node is normally not among its own peers, and knows at first hand.
        None if id == view.status.id => {
            peers.iter().filter(|peer| peer.reachable).map(|peer| peer.id).collect()
        }
        None => return None,
    };
    let others = others.into_iter().filter(|voter| reachable.contains(&voter.id));
    Some(others.map(|voter| &voter.name).collect())
}

fn voting_members(view: &ClusterView) -> impl Iterator<Item = &MemberView> {
    view.members.iter().filter(|member| member.role == Role::Voter)
}

pub(crate) fn voter_count(view: &ClusterView) -> usize {
    voting_members(view).count()
}

/// `None` for a non-voter, which is in contact with only one voter regardless of the others.
fn health(view: &ClusterView) -> Option<QuorumHealth<'_>> {
    let has_vote = !matches!(view.status.role, RaftRole::Learner | RaftRole::Relay);
    has_vote.then(|| view.health())
}

/// How many more voters can fail before the quorum is lost, from this node's point of view.
pub(crate) fn failure_tolerance(view: &ClusterView) -> Option<i64> {
    Some(health(view)?.failure_tolerance())
}

/// An election's state, formatted as an event.
pub(crate) fn snapshot(push: &Push, event: &str, at: WallTime) -> Value {
    let extra = json!({
        "v": 1,
        "event": event,
        "at": rfc3339(at),
        "previous": null,
        "gap_ms": null,
        "candidates": known_candidate_count(push.candidates),
    });
    with(json::election(&push.election, &push.observation), extra)
}

/// The JSON of the event with this index in a push (an election update from the node).
pub(crate) fn event_json(push: &Push, index: usize) -> Value {
    let event = &push.events[index];
    let view = json::view_after(push, index, None);
    let kind = serde_json::to_value(&event.kind).unwrap_or_default();
    let name = kind.get("event").and_then(Value::as_str).unwrap_or_default();
    let base = with(
        snapshot(push, name, event.at),
        json!({
            "revision": event.revision.get(),
            "reason": null,
            "view": json::view(&view),
            "leader": view.leader().map(leader),
        }),
    );
    let extra = match &event.kind {
        EventKind::Elected { leader: elected, previous, reason, gap, candidates, .. } => json!({
            "view": "led",
            "leader": leader(elected),
            "previous": previous.as_ref().map(|id| json!({ "id": id })),
            "reason": reason.map(|reason| reason.as_str()),
            "gap_ms": gap.map(millis),
            "candidates": candidates,
        }),
        EventKind::Ended { candidate, token, reason, .. } => json!({
            "previous": { "id": candidate, "token": token },
            "reason": reason.as_str(),
        }),
        EventKind::Revoked { candidate, token, .. } => {
            json!({ "candidate": candidate, "token": token })
        }
        EventKind::CandidateJoined { candidate, .. }
        | EventKind::CandidateLeft { candidate, .. }
        | EventKind::Requeued { candidate, .. }
        | EventKind::BanLifted { candidate, .. } => json!({ "candidate": candidate }),
        EventKind::HandoverAsked { token, to, .. } => json!({ "token": token, "to": to }),
        EventKind::HandoverCancelled { token, .. } => json!({ "token": token }),
        EventKind::Proclaimed { token, value, .. } => json!({ "token": token, "value": value }),
        _ => json!({}),
    };
    with(base, extra)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_report_reachable_voters() {
        let counts = |role: &str, own_id: u64, reachable_ids: &[u64]| {
            let voter = |id: u64| json!({ "id": id, "name": "n", "address": "", "role": "voter" });
            let peer = |id: u64| json!({ "id": id, "reachable": id == own_id || reachable_ids.contains(&id) });
            let view = json!({
                "cluster": 1, "node": "n", "pid": 1, "software": "", "revision": 0, "sessions": 0,
                "elections": 0, "at": 0, "refused": [], "members": [voter(1), voter(2), voter(3)],
                "status": {
                    "id": own_id, "role": role, "term": 1, "leader": 1, "committed": 0, "applied": 0,
                    "last_index": 0, "contact_age": null, "peers": [peer(1), peer(2), peer(3)],
                },
            });
            let rendered = cluster(&serde_json::from_value(view).unwrap());
            (rendered["voters_heard"].clone(), rendered["may_fail"].clone())
        };
        assert_eq!(counts("follower", 2, &[1, 3]), (json!(3), json!(1)));
        assert_eq!(counts("candidate", 2, &[]), (json!(1), json!(-1)));
        assert_eq!(counts("learner", 4, &[1]), (Value::Null, Value::Null));
        assert_eq!(counts("member", 4, &[2, 3]), (Value::Null, Value::Null));
    }
}
