//! The JSON shared by the HTTP API and `tenure ... --json`. Each adds its own keys using [`with`].

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use serde_json::{Value, json};
use tenure_core::{
    ElectionName, Leader, Observation, Token, View, WallTime,
    ledger::{Event, EventKind},
    work::EndCause,
};
use tenure_quorum::wire::{ClusterView, ElectionDetail, MemberView, Push};

use crate::history::{Ending, downtime_before, endings};

/// Merges two JSON objects.
pub fn with(mut base: Value, other: Value) -> Value {
    if let (Some(base), Value::Object(other)) = (base.as_object_mut(), other) {
        base.extend(other);
    }
    base
}

/// RFC 3339 in UTC with milliseconds.
pub fn rfc3339(at: WallTime) -> String {
    let micros = i64::try_from(at.as_micros()).unwrap_or(i64::MAX);
    let stamp = Timestamp::from_microsecond(micros).unwrap_or(Timestamp::MAX);
    stamp.strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string()
}

/// Whole milliseconds.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// All fields of a leader.
pub fn leader(leader: &Leader) -> Value {
    json!({
        "id": leader.id,
        "value": leader.value,
        "token": leader.token,
        "ttl_ms": millis(leader.ttl.get()),
        "since": rfc3339(leader.since),
    })
}

/// The name of a view.
pub fn view(view: &View) -> &'static str {
    match view {
        View::Led(_) => "led",
        View::Vacant => "vacant",
        View::Unknown => "unknown",
    }
}

/// Who leads after the event with this index in a push (an election update from the node). A push
/// may hold several changes of leader, and its `observation` (the election's view, with revision and
/// age) is the state after the last change. Tokens never decrease from one event to the next.
///
/// `previous_view` is the view before the push. Without it, events before the first change show
/// that change's result.
pub fn view_after(push: &Push, index: usize, previous_view: Option<&View>) -> View {
    let is_change =
        |event: &&Event| matches!(event.kind, EventKind::Elected { .. } | EventKind::Ended { .. });
    let (past, future) = push.events.split_at(index + 1);
    let mut later_changes = future.iter().filter(is_change);
    let change = match (past.iter().rfind(is_change), previous_view) {
        (None, Some(previous_view))
            if *previous_view != View::Unknown && later_changes.clone().next().is_some() =>
        {
            return previous_view.clone();
        }
        (change, _) => change.or_else(|| later_changes.next()),
    };
    // `change` decides the view. If it is the last change in the push, that is the push's own view.
    let Some((change, next)) = change.zip(later_changes.next()) else {
        return push.observation.view.clone();
    };
    match (&change.kind, &next.kind) {
        (EventKind::Elected { leader, .. }, _) => View::Led(leader.clone()),
        // A successor that was ready is elected in the same step.
        (_, EventKind::Elected { leader, .. }) if next.at == change.at => View::Led(leader.clone()),
        _ => View::Vacant,
    }
}

/// Milliseconds since a quorum last confirmed this view. `None` if the node has never reached one.
pub fn age(observation: &Observation) -> Option<u64> {
    (observation.age != Duration::MAX).then(|| millis(observation.age))
}

/// The fields of an election that every store provides.
pub fn election(election: &ElectionName, observation: &Observation) -> Value {
    json!({
        "election": election,
        "view": view(&observation.view),
        "leader": observation.view.leader().map(leader),
        "revision": observation.revision.get(),
        "reason": observation.reason,
    })
}

/// The fields that not every store provides: waiting and banned candidates, and pending requests to
/// the leader.
pub fn succession(detail: &ElectionDetail) -> Value {
    let waiting = detail.waiting.iter().map(|candidate| {
        json!({
            "id": candidate.id,
            "value": candidate.value,
            "eligible": candidate.eligible,
            "priority": candidate.priority,
            "rank": candidate.rank,
        })
    });
    let bans = detail.bans.iter().map(|ban| {
        let since = ban.since.map(rfc3339);
        json!({ "id": ban.candidate, "length_ms": millis(ban.length), "since": since })
    });
    let token = detail.line.observation.view.leader().map(|leader| leader.token);
    json!({
        "handover": detail.handover.as_ref().map(|to| json!({ "to": to })),
        "revoked": detail.revoked,
        "waiting": waiting.collect::<Vec<_>>(),
        "banned": detail.banned,
        "bans": bans.collect::<Vec<_>>(),
        "gap_ms": detail.gap.map(millis),
        "gap_cause": token.and_then(|token| gap_cause(detail, token)),
        "idle_ms": token.and_then(|token| detail.idle_before(token)).map(millis),
    })
}

fn gap_cause(detail: &ElectionDetail, token: Token) -> Option<EndCause> {
    downtime_before(detail, token).map(|(cause, _)| cause)
}

/// Past tenures, oldest first.
pub fn history(detail: &ElectionDetail) -> impl Iterator<Item = Value> {
    endings(detail).into_iter().map(|Ending { tenure, led_until, unknown, cause, .. }| {
        json!({
            "led_until": rfc3339(led_until),
            "unknown_ms": unknown.map(millis),
            "id": tenure.candidate,
            "token": tenure.token,
            "started": rfc3339(tenure.started),
            "ended": (!tenure.has_unknown_end()).then(|| rfc3339(tenure.ended)),
            "reason": tenure.reason.as_str(),
            "cause": cause,
            "gap_ms": tenure.gap.map(millis),
            "gap_cause": gap_cause(detail, tenure.token),
            "idle_ms": detail.idle_before(tenure.token).map(millis),
        })
    })
}

/// The cluster as one node sees it. `extra_fields` adds keys to each member.
pub fn cluster(view: &ClusterView, extra_fields: impl Fn(&MemberView) -> Value) -> Value {
    let status = &view.status;
    let leader = view.members.iter().find(|member| Some(member.id) == status.leader);
    let members = view.members.iter().map(|member| {
        let peer = status.peers.iter().find(|peer| peer.id == member.id);
        let common = json!({
            "id": member.id,
            "node": member.name,
            "addr": member.address,
            "role": member.role,
            "zone": member.zone,
            "retiring": member.retiring,
            "reachable": member.id == status.id || peer.is_some_and(|peer| peer.reachable),
            "matched": peer.and_then(|peer| peer.matched),
        });
        with(common, extra_fields(member))
    });
    json!({
        "cluster": view.cluster.to_string(),
        "founding": view.founding.map(|id| id.to_string()),
        "node": view.node,
        "pid": view.pid,
        "software": view.software,
        "role": status.role,
        "term": status.term,
        "quorum_leader": leader.map(|member| &member.name),
        "committed": status.committed,
        "applied": status.applied,
        "last_index": status.last_index,
        "contact_age_ms": status.contact_age.map(millis),
        "election_timeout_ms": status.election_timeout.map(millis),
        "heartbeat_ms": status.heartbeat.map(millis),
        "revision": view.revision.get(),
        "sessions": view.sessions,
        "elections": view.elections,
        "at": rfc3339(view.at),
        "members": members.collect::<Vec<_>>(),
        "faults": view.health().faults(),
        "certificate_until": view.certificate.map(|certificate| rfc3339(certificate.until)),
        "refused": view.refused.iter().cloned().collect::<BTreeMap<_, _>>(),
    })
}
