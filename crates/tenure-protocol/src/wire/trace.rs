//! The timeline of a failover, as one node saw it.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::{Token, WallTime};

use super::ElectionDetail;

/// The steps of a leader change, timed by one node's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverTrace {
    /// The token of the new tenure.
    pub token: Token,
    /// When the node saw the process of the former leader die.
    pub noticed: Option<WallTime>,
    /// When the node learned of a new quorum leader, if the quorum leader changed during the
    /// failover.
    pub quorum_led: Option<WallTime>,
    /// When the node learned of the grant.
    pub granted: WallTime,
    /// When the node notified the new leader, if the new leader is one of its clients.
    pub told: Option<WallTime>,
}

/// The steps of a [`FailoverTrace`] as offsets from the former leader's last sign of life. If the
/// election was idle ([`ElectionDetail::idle_before`]), the offsets count from when a candidate was
/// ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailoverTiming {
    /// The token of the new tenure.
    pub token: Token,
    /// How long there was no leader, by the quorum leader's clock.
    pub gap: Duration,
    /// When the former leader's death was detected.
    pub noticed: Option<Duration>,
    /// When a new quorum leader became known.
    pub quorum_led: Option<Duration>,
    /// When the node learned of the grant.
    pub granted: Duration,
    /// When the node notified the new leader.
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
        let current =
            self.line.observation.view.leader().map(|leader| (leader.token, leader.since));
        let successors = self.history.iter().skip(1).map(|past| (past.token, past.started));
        let mut pairs = self.history.iter().zip(successors.chain(current));
        let (previous, (_, started)) = pairs.find(|(_, (next, _))| *next == token)?;
        (!previous.has_unknown_end()).then(|| started.since(previous.ended))
    }

    /// The step timings of recent leader changes, as the responding node saw them, oldest first.
    #[must_use]
    pub fn timings(&self) -> Vec<FailoverTiming> {
        let current = self.line.observation.view.leader();
        let current = current.map(|leader| (leader.token, leader.since, self.gap));
        let past = self.history.iter().map(|past| (past.token, past.started, past.gap));
        let tenures: Vec<_> = past.chain(current).collect();
        let timing = |trace: &FailoverTrace| {
            let (token, started, gap) = tenures.iter().find(|(token, ..)| *token == trace.token)?;
            let token = *token;
            let gap = (*gap)?;
            let is_failover = self.idle_before(token).is_none_or(|idle| idle.is_zero());
            let origin = if is_failover { started.before(gap) } else { *started };
            let offset = |at: WallTime| at.since(origin);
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
