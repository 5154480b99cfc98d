//! The latest changes of leaders, step by step, as this node saw them: where the milliseconds of a
//! failover went.
//!
//! Kept in memory and nowhere else: it is for people who look, and nothing follows from it.

use std::collections::VecDeque;

use tenure_core::{
    ElectionName, Incarnation, Revision, WallTime,
    ledger::{EndReason, Event, EventKind},
};

use crate::wire::Trace;

/// Changes of leaders that are kept, over all elections.
const KEPT: usize = 512;
/// Deaths of processes that are kept until the log says what followed from them.
const DEATHS: usize = 64;

/// The latest changes of leaders.
#[derive(Debug, Default)]
pub(super) struct Traces {
    /// How far the ledger was when this node first knew that it misses nothing: all of that it has
    /// only read in the log. Not by the clock, since the others have clocks of their own.
    read: Option<Revision>,
    kept: VecDeque<(ElectionName, Trace)>,
    deaths: VecDeque<(Incarnation, WallTime)>,
    /// When this node last heard of another quorum leader.
    quorum_led: Option<WallTime>,
    /// When this node saw the death of the process whose session was closed last.
    noticed: Option<WallTime>,
}

impl Traces {
    /// This node knows of everything up to this change, and of no other.
    pub(super) fn up_to_date(&mut self, revision: Revision) {
        self.read.get_or_insert(revision);
    }

    /// This node saw a process die.
    pub(super) fn died(&mut self, process: Incarnation, at: WallTime) {
        keep(&mut self.deaths, DEATHS, (process, at));
    }

    /// This node heard who leads the quorum from now on.
    pub(super) fn quorum_led(&mut self, at: WallTime) {
        self.quorum_led = Some(at);
    }

    /// The log has said this, and this node has just seen it.
    pub(super) fn applied(&mut self, events: &[Event], now: WallTime) {
        for event in events {
            match &event.kind {
                EventKind::SessionClosed { session, .. } => {
                    let mut deaths = self.deaths.iter().rev();
                    let death = deaths.find(|(process, _)| *process == session.process);
                    self.noticed = death.map(|(_, at)| *at);
                }
                EventKind::Elected { election, leader, reason, gap, .. }
                    if self.read.is_some_and(|read| event.revision > read) =>
                {
                    // What was before the last sign of life belongs to another story. The clock of
                    // the quorum leader may be ahead of this node's.
                    let from = event.at.min(now).before(gap.unwrap_or_default());
                    let trace = Trace {
                        token: leader.token,
                        noticed: self.noticed.filter(|_| *reason == Some(EndReason::Died)),
                        quorum_led: self.quorum_led.filter(|at| *at >= from && *at <= now),
                        granted: now,
                        told: None,
                    };
                    keep(&mut self.kept, KEPT, (election.clone(), trace));
                }
                _ => {}
            }
        }
    }

    /// This node has told the new leader of an election.
    pub(super) fn told(&mut self, election: &ElectionName, now: WallTime) {
        let latest = self.kept.iter_mut().rev().find(|(name, _)| name == election);
        if let Some((_, trace)) = latest.filter(|(_, trace)| trace.told.is_none()) {
            trace.told = Some(now);
        }
    }

    /// What is kept of an election, oldest first.
    pub(super) fn of(&self, election: &ElectionName) -> Vec<Trace> {
        let own = self.kept.iter().filter(|(name, _)| name == election);
        own.map(|(_, trace)| trace.clone()).collect()
    }
}

fn keep<T>(all: &mut VecDeque<T>, most: usize, one: T) {
    if all.len() == most {
        all.pop_front();
    }
    all.push_back(one);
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

    /// Whatever the clocks of the two nodes say.
    #[test]
    fn what_this_node_read_to_catch_up_is_no_story_of_its_own() {
        for now in [50, 211, 900] {
            let mut traces = Traces::default();
            traces.applied(&[event(90, elected(4, EndReason::Died, 1))], at(now));
            traces.up_to_date(Revision::new(100));
            traces.applied(&[event(100, elected(5, EndReason::Died, 1))], at(now));
            traces.up_to_date(Revision::new(300));
            traces.quorum_led(at(now));
            traces.applied(&[event(210, elected(9, EndReason::Died, 1))], at(now));
            let seen = traces.of(&ElectionName::new("e").unwrap());
            let [trace] = &seen[..] else { panic!("{seen:?}") };
            assert_eq!((trace.token, trace.quorum_led), (Token::new(9), Some(at(now))));
        }
    }

    #[test]
    fn each_change_has_its_own_story() {
        let mut traces = Traces::default();
        traces.up_to_date(Revision::default());
        let (election, process) = (ElectionName::new("e").unwrap(), Incarnation::from_random(7));
        let session = SessionId { process, number: 1 };
        traces.quorum_led(at(0));
        traces.died(process, at(100));
        let closed =
            EventKind::SessionClosed { session, reason: SessionEnd::Died { observed: at(100) } };
        let events = [event(101, closed), event(101, elected(5, EndReason::Died, 1))];
        traces.applied(&events, at(103));
        traces.told(&election, at(104));
        traces.quorum_led(at(300));
        traces.applied(&[event(310, elected(9, EndReason::Expired, 50))], at(311));
        let first = Trace {
            token: Token::new(5),
            noticed: Some(at(100)),
            quorum_led: None,
            granted: at(103),
            told: Some(at(104)),
        };
        let second = Trace {
            token: Token::new(9),
            noticed: None,
            quorum_led: Some(at(300)),
            granted: at(311),
            told: None,
        };
        assert_eq!(traces.of(&election), [first, second]);
        for token in 0..2 * KEPT as u64 {
            traces.applied(&[event(400, elected(token, EndReason::Resigned, 0))], at(400));
        }
        assert_eq!(traces.of(&election).len(), KEPT);
    }
}
