//! What programs are told over HTTP: the words of [`json`](mod@json), and some more.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_core::{NodeId, NodeName, WallTime, ledger::EventKind};
use tenure_quorum::wire::{ClusterView, ElectionDetail, ElectionLine, Push, Timing};
use tenure_replica::RaftRole;

use super::OwnTenure;
use crate::{
    json::{self, age, leader, millis, rfc3339, with},
    work::{self, WorkView},
};

/// So many contend when the store does not say how many: more than there can be.
pub(crate) const NOT_TOLD: u32 = u32::MAX;

/// A leader, as far as the lease of a leader in this process says it.
pub(super) fn held(held: &OwnTenure) -> Value {
    json!({
        "id": held.candidate,
        "value": null,
        "token": held.token,
        "ttl_ms": millis(held.ttl),
        "since": null,
    })
}

pub(super) fn line(line: &ElectionLine) -> Value {
    let more = json!({
        "age_ms": age(&line.sighting),
        "candidates": told(line.candidates),
        "paused": told(line.candidates).map(|_| line.paused),
        "lease_ms": line.left.map(millis),
    });
    let now = tenure_quorum::clock::wall();
    let more = with(more, work::field(WorkView::of(line, now), now));
    with(json::election(&line.election, &line.sighting), more)
}

/// How many contend, when that is known.
pub(super) fn told(candidates: u32) -> Option<u32> {
    (candidates != NOT_TOLD).then_some(candidates)
}

pub(super) fn detail(detail: &ElectionDetail) -> Value {
    let more = json!({
        "history": json::history(detail).collect::<Vec<_>>(),
        "timings": detail.timings().iter().map(timing).collect::<Vec<_>>(),
    });
    with(with(line(&detail.line), json::succession(detail)), more)
}

/// Where the time of a change went, as this node saw it.
fn timing(timing: &Timing) -> Value {
    let precise = |length: Duration| length.as_secs_f64() * 1e3;
    json!({
        "token": timing.token,
        "gap_ms": precise(timing.gap),
        "noticed_ms": timing.noticed.map(precise),
        "quorum_led_ms": timing.quorum_led.map(precise),
        "granted_ms": precise(timing.granted),
        "told_ms": timing.told.map(precise),
    })
}

pub(super) fn cluster(view: &ClusterView) -> Value {
    let more = json!({
        "voters": voters(view),
        "voters_heard": voters_heard(view),
        "may_fail": may_fail(view),
    });
    with(json::cluster(view, |member| json!({ "hears": heard_by(view, member.id) })), more)
}

/// The names of the voters that a node hears; none when it did not say lately.
fn heard_by(view: &ClusterView, id: NodeId) -> Option<Vec<&NodeName>> {
    let peers = &view.status.peers;
    let hears = |other: NodeId| match view.status.id == id {
        true => Some(peers.iter().any(|peer| peer.id == other && peer.reachable)),
        false => Some(peers.iter().find(|peer| peer.id == id)?.hears.as_ref()?.contains(&other)),
    };
    let others = votes(view).filter(|member| member.id != id);
    let heard = others.map(|member| Some((&member.name, hears(member.id)?)));
    let heard: Vec<_> = heard.collect::<Option<_>>()?;
    Some(heard.into_iter().filter(|(_, is)| *is).map(|(name, _)| name).collect())
}

fn votes(view: &ClusterView) -> impl Iterator<Item = &tenure_quorum::wire::MemberView> {
    view.members.iter().filter(|member| member.role == tenure_core::ledger::Role::Voter)
}

pub(super) fn voters(view: &ClusterView) -> usize {
    votes(view).count()
}

/// How many voters the node that answers hears, itself included. None when it has no vote: it hears
/// one of them, whatever the others do.
fn voters_heard(view: &ClusterView) -> Option<usize> {
    let heard = |id| view.status.peers.iter().any(|peer| peer.id == id && peer.reachable);
    let heard = votes(view).filter(|member| member.id == view.status.id || heard(member.id));
    let has_vote = !matches!(view.status.role, RaftRole::Learner | RaftRole::Relay);
    has_vote.then(|| heard.count())
}

/// How many more voters may fail before the quorum is lost, as far as this node hears them.
pub(super) fn may_fail(view: &ClusterView) -> Option<i64> {
    let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let quorum = voters(view) / 2 + 1;
    Some(signed(voters_heard(view)?) - signed(quorum))
}

/// How an election stands, without anything that happened.
pub(super) fn stands(push: &Push, event: &str, at: WallTime) -> Value {
    let more = json!({
        "v": 1,
        "event": event,
        "at": rfc3339(at),
        "previous": null,
        "gap_ms": null,
        "candidates": told(push.candidates),
    });
    with(json::election(&push.election, &push.sighting), more)
}

/// Something that happened to an election.
pub(super) fn happened(push: &Push, nth: usize) -> Value {
    let event = &push.events[nth];
    let view = json::view_after(push, nth, None);
    let kind = serde_json::to_value(&event.kind).unwrap_or_default();
    let name = kind.get("event").and_then(Value::as_str).unwrap_or_default();
    let base = with(
        stands(push, name, event.at),
        json!({
            "revision": event.revision.get(),
            "reason": null,
            "view": json::view(&view),
            "leader": view.leader().map(leader),
        }),
    );
    let more = match &event.kind {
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
        | EventKind::Stood { candidate, .. }
        | EventKind::BanLifted { candidate, .. } => json!({ "candidate": candidate }),
        EventKind::HandoverAsked { token, to, .. } => json!({ "token": token, "to": to }),
        EventKind::HandoverCancelled { token, .. } => json!({ "token": token }),
        EventKind::Proclaimed { token, value, .. } => json!({ "token": token, "value": value }),
        _ => json!({}),
    };
    with(base, more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_a_vote_says_how_many_voters_are_heard() {
        let told = |role: &str, own: u64, hears: &[u64]| {
            let voter = |id: u64| json!({ "id": id, "name": "n", "address": "", "role": "voter" });
            let peer = |id: u64| json!({ "id": id, "reachable": hears.contains(&id) });
            let view = json!({
                "cluster": 1, "node": "n", "pid": 1, "software": "", "revision": 0, "sessions": 0,
                "elections": 0, "at": 0, "refused": [], "members": [voter(1), voter(2), voter(3)],
                "status": {
                    "id": own, "role": role, "term": 1, "leader": 1, "committed": 0, "applied": 0,
                    "last_index": 0, "contact_age": null, "peers": [peer(1), peer(2), peer(3)],
                },
            });
            let told = cluster(&serde_json::from_value(view).unwrap());
            (told["voters_heard"].clone(), told["may_fail"].clone())
        };
        assert_eq!(told("follower", 2, &[1, 3]), (json!(3), json!(1)));
        assert_eq!(told("candidate", 2, &[]), (json!(1), json!(-1)));
        assert_eq!(told("learner", 4, &[1]), (Value::Null, Value::Null));
        assert_eq!(told("member", 4, &[2, 3]), (Value::Null, Value::Null));
    }
}
