//! Timelines of recent failovers, as this node saw them.
//!
//! The timelines are kept only in memory, for diagnostics. No decision depends on them.

use std::collections::VecDeque;

use tenure_core::{
    ElectionName, Incarnation, Revision, WallTime,
    ledger::{EndReason, Event, EventKind},
};

use crate::wire::FailoverTrace;

/// Limit across all elections.
const MAX_TRACES: usize = 512;
/// Process deaths are kept until the log shows their consequences.
const MAX_DEATHS: usize = 64;

/// The most recent leader changes.
#[derive(Debug, Clone, Default)]
pub(super) struct FailoverTraces {
    /// The ledger revision when this node first caught up. Everything up to it was only replayed
    /// from the log. A timestamp would not work, since each node has its own clock.
    caught_up_revision: Option<Revision>,
    recent: VecDeque<(ElectionName, FailoverTrace)>,
    deaths: VecDeque<(Incarnation, WallTime)>,
    /// When this node last learned of a new quorum leader.
    quorum_leader_seen_at: Option<WallTime>,
    /// When this node saw the death of the process whose session was closed last.
    death_noticed_at: Option<WallTime>,
}

impl FailoverTraces {
    /// Records that this node has caught up, at this revision.
    pub(super) fn record_caught_up(&mut self, revision: Revision) {
        self.caught_up_revision.get_or_insert(revision);
    }

    pub(super) fn record_death(&mut self, process: Incarnation, at: WallTime) {
        push_bounded(&mut self.deaths, MAX_DEATHS, (process, at));
    }

    /// Records that this node learned of a new quorum leader.
    pub(super) fn record_quorum_leader(&mut self, at: WallTime) {
        self.quorum_leader_seen_at = Some(at);
    }

    /// Records events that this node has just applied.
    pub(super) fn record_applied(&mut self, events: &[Event], now: WallTime) {
        for event in events {
            match &event.kind {
                EventKind::SessionClosed { session, .. } => {
                    let mut deaths = self.deaths.iter().rev();
                    let death = deaths.find(|(process, _)| *process == session.process);
                    self.death_noticed_at = death.map(|(_, at)| *at);
                }
                EventKind::Elected { election, leader, reason, gap, .. }
                    if self
                        .caught_up_revision
                        .is_some_and(|caught_up_revision| event.revision > caught_up_revision) =>
                {
                    // Anything before the old leader's last sign of life is unrelated to this
                    // failover. The quorum leader's clock may be ahead of this node's.
                    let failover_start = event.at.min(now).before(gap.unwrap_or_default());
                    let trace = FailoverTrace {
                        token: leader.token,
                        noticed: self.death_noticed_at.filter(|_| *reason == Some(EndReason::Died)),
                        quorum_led: self
                            .quorum_leader_seen_at
                            .filter(|at| *at >= failover_start && *at <= now),
                        granted: now,
                        told: None,
                    };
                    push_bounded(&mut self.recent, MAX_TRACES, (election.clone(), trace));
                }
                _ => {}
            }
        }
    }

    /// Records that this node notified the new leader of an election.
    pub(super) fn record_notified(&mut self, election: &ElectionName, now: WallTime) {
        let latest = self.recent.iter_mut().rev().find(|(name, _)| name == election);
        if let Some((_, trace)) = latest.filter(|(_, trace)| trace.told.is_none()) {
            trace.told = Some(now);
        }
    }

    /// The traces of an election, oldest first.
    pub(super) fn for_election(&self, election: &ElectionName) -> Vec<FailoverTrace> {
        let matching = self.recent.iter().filter(|(name, _)| name == election);
        matching.map(|(_, trace)| trace.clone()).collect()
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, max: usize, item: T) {
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use core::time::Duration;
    use tenure_core::{
        CandidateId, Leader, SessionId, Token, Value, ledger::SessionEnd, timing::Ttl,
    };

    use super::*;

    fn at(ms: u64) -> WallTime {
        WallTime::from_micros(1_000_000 + ms * 1000)
    }

    fn event(ms: u64, kind: EventKind) -> Event {
        Event { revision: Revision::new(ms), at: at(ms), kind }
    }

    fn elected(token: u64, reason: EndReason, gap: u64) -> EventKind {
        let leader = Leader {
            id: CandidateId::new("b").unwrap(),
            value: Value::default(),
            token: Token::new(token),
            ttl: Ttl::new(Duration::from_secs(1)).unwrap(),
            since: WallTime::default(),
        };
        EventKind::Elected {
            election: ElectionName::new("e").unwrap(),
            leader,
            session: SessionId::lease(2),
            previous: None,
            reason: Some(reason),
            gap: Some(Duration::from_millis(gap)),
            candidates: 1,
        }
    }

    /// Replayed events are skipped regardless of clock skew between the two nodes.
    #[test]
    fn events_replayed_during_catch_up_are_not_traced() {
        for now in [50, 211, 900] {
            let mut traces = FailoverTraces::default();
            traces.record_applied(&[event(90, elected(4, EndReason::Died, 1))], at(now));
            traces.record_caught_up(Revision::new(100));
            traces.record_applied(&[event(100, elected(5, EndReason::Died, 1))], at(now));
            traces.record_caught_up(Revision::new(300));
            traces.record_quorum_leader(at(now));
            traces.record_applied(&[event(210, elected(9, EndReason::Died, 1))], at(now));
            let recorded = traces.for_election(&ElectionName::new("e").unwrap());
            let [trace] = &recorded[..] else { panic!("{recorded:?}") };
            assert_eq!((trace.token, trace.quorum_led), (Token::new(9), Some(at(now))));
        }
    }

    #[test]
    fn each_failover_gets_its_own_trace() {
        let mut traces = FailoverTraces::default();
        traces.record_caught_up(Revision::default());
        let election = ElectionName::new("e").unwrap();
        let process = Incarnation::from_random(7);
        let session = SessionId { process, number: 1 };
        traces.record_quorum_leader(at(0));
        traces.record_death(process, at(100));
        let closed =
            EventKind::SessionClosed { session, reason: SessionEnd::Died { observed: at(100) } };
        let events = [event(101, closed), event(101, elected(5, EndReason::Died, 1))];
        traces.record_applied(&events, at(103));
        traces.record_notified(&election, at(104));
        traces.record_quorum_leader(at(300));
        traces.record_applied(&[event(310, elected(9, EndReason::Expired, 50))], at(311));
        let first = FailoverTrace {
            token: Token::new(5),
            noticed: Some(at(100)),
            quorum_led: None,
            granted: at(103),
            told: Some(at(104)),
        };
        let second = FailoverTrace {
            token: Token::new(9),
            noticed: None,
            quorum_led: Some(at(300)),
            granted: at(311),
            told: None,
        };
        assert_eq!(traces.for_election(&election), [first, second]);
        for token in 0..2 * MAX_TRACES as u64 {
            traces.record_applied(&[event(400, elected(token, EndReason::Resigned, 0))], at(400));
        }
        assert_eq!(traces.for_election(&election).len(), MAX_TRACES);
    }
}
