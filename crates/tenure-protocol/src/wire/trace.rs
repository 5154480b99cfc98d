//! The timeline of a failover, as one node saw it.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::{Token, WallTime};

use super::ElectionDetail;

/// The steps of a leader change, timed by one node's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverTrace {
    /// The tenure that began.
    pub token: Token,
    /// When the node saw the process of the former leader die.
    pub noticed: Option<WallTime>,
    /// When the node heard of a new quorum leader, if that changed in between.
    pub quorum_led: Option<WallTime>,
    /// When the node learned of the grant.
    pub granted: WallTime,
    /// When the node notified the new leader, if that is one of its clients.
    pub told: Option<WallTime>,
}

/// The steps of a [`FailoverTrace`], counted from the former leader's last sign of life; after an idle time
/// ([`ElectionDetail::idle_before`]), from when a candidate was ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailoverTiming {
    /// The tenure that began.
    pub token: Token,
    /// How long there was no leader, by the quorum leader's clock.
    pub gap: Duration,
    /// See [`FailoverTrace::noticed`].
    pub noticed: Option<Duration>,
    /// See [`FailoverTrace::quorum_led`].
    pub quorum_led: Option<Duration>,
    /// See [`FailoverTrace::granted`].
    pub granted: Duration,
    /// See [`FailoverTrace::told`].
    pub told: Option<Duration>,
}

impl ElectionDetail {
    /// How long no candidate was ready to lead before this tenure: none contended, none was
    /// eligible, or the election was paused. Zero after a failover; `None` if the previous tenure
    /// is no longer in the history.
    ///
    /// If any candidate is eligible, the ledger grants the election in the same step that ends a
    /// tenure. So all time between an end and the next grant is idle time, not quorum latency.
    #[must_use]
    pub fn idle_before(&self, token: Token) -> Option<Duration> {
        let current = self.line.sighting.view.leader().map(|leader| (leader.token, leader.since));
        let later = self.history.iter().skip(1).map(|past| (past.token, past.started));
        let mut pairs = self.history.iter().zip(later.chain(current));
        let (previous, (_, started)) = pairs.find(|(_, (next, _))| *next == token)?;
        Some(started.since(previous.ended))
    }

    /// The step timings of recent leader changes, as the responding node saw them, oldest first.
    #[must_use]
    pub fn timings(&self) -> Vec<FailoverTiming> {
        let current = self.line.sighting.view.leader();
        let current = current.map(|leader| (leader.token, leader.since, self.gap));
        let past = self.history.iter().map(|past| (past.token, past.started, past.gap));
        let all: Vec<_> = past.chain(current).collect();
        let timing = |trace: &FailoverTrace| {
            let (token, started, gap) = all.iter().find(|(token, ..)| *token == trace.token)?;
            let token = *token;
            let gap = (*gap)?;
            let is_failover = self.idle_before(token).is_none_or(|idle| idle.is_zero());
            let from = if is_failover { started.before(gap) } else { *started };
            let offset = |at: WallTime| at.since(from);
            Some(FailoverTiming {
                token,
                gap,
                noticed: trace.noticed.filter(|_| is_failover).map(offset),
                quorum_led: trace.quorum_led.filter(|_| is_failover).map(offset),
                granted: offset(trace.granted),
                told: trace.told.map(offset),
            })
        };
        self.traces.iter().filter_map(timing).collect()
    }
}
