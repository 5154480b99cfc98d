//! Where the time of a failover went, as one node saw it.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::{Token, WallTime};

use super::ElectionDetail;

/// The steps of a change of leaders, and when one node saw each, by its own clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// The tenure that began.
    pub token: Token,
    /// When the node saw the process of the former leader die.
    pub noticed: Option<WallTime>,
    /// When the node heard of a new quorum leader, if that changed in between.
    pub quorum_led: Option<WallTime>,
    /// When the node knew that the election is granted.
    pub granted: WallTime,
    /// When the node told the new leader, if that one is its client.
    pub told: Option<WallTime>,
}

/// The steps of a [`Trace`], counted from the former leader's last sign of life; after an idle time
/// ([`ElectionDetail::idle_before`]), from when a candidate was ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The tenure that began.
    pub token: Token,
    /// For how long nobody led, by the clock of the quorum leader.
    pub gap: Duration,
    /// See [`Trace::noticed`].
    pub noticed: Option<Duration>,
    /// See [`Trace::quorum_led`].
    pub quorum_led: Option<Duration>,
    /// See [`Trace::granted`].
    pub granted: Duration,
    /// See [`Trace::told`].
    pub told: Option<Duration>,
}

impl ElectionDetail {
    /// For how long no candidate was ready to lead before this tenure: none contended, none was eligible,
    /// or the election was paused. Zero after a failover; none when the former tenure is not kept.
    ///
    /// The ledger grants an election in the very step that ends a tenure if any candidate may have it.
    /// So all time between an end and the next grant is idle, and none of it is the quorum's.
    #[must_use]
    pub fn idle_before(&self, token: Token) -> Option<Duration> {
        let present = self.line.sighting.view.leader().map(|leader| (leader.token, leader.since));
        let later = self.history.iter().skip(1).map(|past| (past.token, past.started));
        let mut pairs = self.history.iter().zip(later.chain(present));
        let (former, (_, started)) = pairs.find(|(_, (next, _))| *next == token)?;
        Some(started.since(former.ended))
    }

    /// How long each step of the latest changes took, as the node that answers saw it; oldest
    /// first.
    #[must_use]
    pub fn timings(&self) -> Vec<Timing> {
        let present = self.line.sighting.view.leader();
        let present = present.map(|leader| (leader.token, leader.since, self.gap));
        let past = self.history.iter().map(|past| (past.token, past.started, past.gap));
        let all: Vec<_> = past.chain(present).collect();
        let timing = |trace: &Trace| {
            let (token, started, gap) = all.iter().find(|(token, ..)| *token == trace.token)?;
            let (token, gap) = (*token, (*gap)?);
            let is_failover = self.idle_before(token).is_none_or(|idle| idle.is_zero());
            let from = if is_failover { started.before(gap) } else { *started };
            let after = |at: WallTime| at.since(from);
            Some(Timing {
                token,
                gap,
                noticed: trace.noticed.filter(|_| is_failover).map(after),
                quorum_led: trace.quorum_led.filter(|_| is_failover).map(after),
                granted: after(trace.granted),
                told: trace.told.map(after),
            })
        };
        self.traces.iter().filter_map(timing).collect()
    }
}
