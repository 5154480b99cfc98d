//! A service's latest tenures, for a store that keeps no history of its own.
//!
//! Each leader records its start and its end. An entry without an end belongs to the current leader,
//! or to one that vanished.

use alloc::vec::Vec;
use core::time::Duration;
use serde::{Deserialize, Serialize};

use super::{EndCause, FailureHistory, FailureReason, ServiceFailure, Work, WorkReport};
use crate::{
    CandidateId, Leader, Token, WallTime,
    history::{EndReason, PastTenure},
    timing::Ttl,
};

/// The number of past tenures that a record keeps.
const MAX_PAST_TENURES: usize = 8;
/// A waiting candidate takes over within a lease. After a longer vacancy, none was ready.
const MAX_HANDOVER_GAP: Duration = Ttl::DEFAULT.get();
/// A leader records its end just after its release, so its successor may write first.
const MAX_END_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TenureRecord {
    token: Token,
    id: CandidateId,
    started: WallTime,
    ended: Option<WallTime>,
    reason: Option<EndReason>,
    /// The failure that explains the end, if the leader resigns now. Only a failure of its work is a cause:
    /// the loss of an address's link, or of the front process, is not.
    cause: Option<EndCause>,
    /// When a successor that saw no outage took over. Unless an end is recorded, the leader has vanished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaced_at: Option<WallTime>,
    /// When the leader became a candidate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    joined_at: Option<WallTime>,
}

impl TenureRecord {
    fn record_if_vanished(&self, failures: &mut FailureHistory) {
        let Some(at) = self.replaced_at.filter(|_| self.reason.is_none()) else { return };
        // The leader vanished up to a lease before its successor took over. Assume a whole default lease, so
        // that a process that was restarted during that wait counts as its replacement.
        let ended = at.before(MAX_HANDOVER_GAP).max(self.started);
        let failure = ServiceFailure::vanished(self.token, self.id.as_str(), at);
        failures.record_vanished(
            failure,
            self.joined_at.map(WallTime::as_micros),
            ended.as_micros(),
        );
    }
}

#[doc(hidden)]
impl Work {
    /// Records the tenure that sent this report. Call it after [`Work::apply`].
    pub fn record_tenure(&mut self, id: &CandidateId, report: &WorkReport) {
        let (token, started, service) = match report {
            WorkReport::Service(status) => (status.token, status.since, Some(status.clone())),
            WorkReport::ServiceFailure(failure) => (failure.token, failure.at, None),
            _ => return,
        };
        let index = self.tenures.partition_point(|known| known.token < token);
        if self.tenures.get(index).is_none_or(|known| known.token != token) {
            let (id, ended, reason, cause) = (id.clone(), None, None, None);
            self.tenures.insert(
                index,
                TenureRecord {
                    token,
                    id,
                    started,
                    ended,
                    reason,
                    cause,
                    replaced_at: None,
                    joined_at: None,
                },
            );
        }
        // Derive the cause from this report's status, because a successor's may have replaced it in `self`. A
        // report of a failure has no status, so it falls back to the cause that was derived earlier.
        let own = Self { service, failures: self.failures.clone(), ..Self::default() };
        let known = &mut self.tenures[index];
        let vanished = own.has_vanished(token).then_some(EndCause::Vanished);
        let earlier = known.cause.filter(|_| own.service.is_none());
        known.cause = own.failure_at_end(token).or(earlier).or(vanished);
        // Before an old entry is dropped, record its failure: a series of vanished leaders can be longer than
        // this list.
        for dropped in self.tenures.drain(..self.tenures.len().saturating_sub(MAX_PAST_TENURES + 1))
        {
            dropped.record_if_vanished(&mut self.failures);
        }
    }

    /// Records when this tenure's leader became a candidate. Call it after [`Work::record_tenure`].
    pub fn record_joined(&mut self, token: Token, at: WallTime) {
        if let Some(known) = self.tenures.iter_mut().find(|known| known.token == token) {
            known.joined_at.get_or_insert(at);
        }
    }

    /// Like [`Work::apply`], for the report of a service's leader that became a candidate at `joined_at`.
    pub fn apply_from(&mut self, report: WorkReport, joined_at: WallTime) {
        match report {
            WorkReport::ServiceFailure(failure) if failure.reason == FailureReason::Vanished => {
                let ended = failure.at.as_micros();
                self.failures.record_vanished(failure, Some(joined_at.as_micros()), ended);
            }
            report => self.apply(report, 0),
        }
    }

    /// Records that this tenure ended while the store worked. Call it before its successor's first report is applied.
    pub fn record_takeover(&mut self, token: Token, at: WallTime) {
        if self.was_serving(token)
            && let Some(known) = self.tenures.iter_mut().find(|known| known.token == token)
        {
            known.replaced_at = Some(at);
        }
    }

    /// Adds the leaders that vanished to the failures. This is not stored, because an end may still be recorded.
    #[must_use]
    pub fn with_vanished_leaders(mut self, now: WallTime) -> Self {
        let is_settled = |at| now.since(at) >= MAX_END_DELAY;
        for tenure in self.tenures.iter().filter(|it| it.replaced_at.is_some_and(is_settled)) {
            tenure.record_if_vanished(&mut self.failures);
        }
        self
    }

    /// Records why a tenure ends, and when, if that is known. An eviction outranks other reasons.
    pub fn record_end(&mut self, token: Token, reason: EndReason, at: Option<WallTime>) {
        if let Some(known) = self.tenures.iter_mut().find(|known| known.token == token) {
            known.ended = known.ended.or(at);
            known.reason = known.reason.filter(|it| *it == EndReason::Evicted).or(Some(reason));
        }
    }

    /// Converts the entries to a quorum's form: the past tenures, their causes in
    /// [`Work::downtime`], and the gap before the current leader.
    pub fn take_history(&mut self, leader: Option<&Leader>) -> (Vec<PastTenure>, Option<Duration>) {
        let mut records = core::mem::take(&mut self.tenures);
        records.retain(|record| leader.is_none_or(|leader| record.token < leader.token));
        let starts = records.iter().skip(1).map(|next| next.started);
        let mut next_starts = starts.chain(leader.map(|leader| leader.since));
        let (mut history, mut gap) = (Vec::new(), None);
        for TenureRecord { token, id, started, ended, reason, cause, .. } in records.iter().cloned()
        {
            let reason = reason.unwrap_or(EndReason::Expired);
            if let Some(cause) = cause.filter(|_| reason == EndReason::Resigned) {
                self.downtime.record_end(token, cause);
            }
            let next_gap = ended.zip(next_starts.next()).map(|(ended, next)| next.since(ended));
            // A quorum ends a tenure in the same step in which it elects a waiting successor. To match that,
            // move the end up to the successor's start if the gap is short.
            let handover_gap = next_gap.filter(|gap| *gap <= MAX_HANDOVER_GAP).unwrap_or_default();
            let ended = ended.map_or(started, |ended| ended.after(handover_gap));
            history.push(PastTenure { candidate: id, token, started, ended, reason, gap });
            gap = next_gap;
        }
        history.drain(..history.len().saturating_sub(MAX_PAST_TENURES));
        (history, gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::{ServiceState, ServiceStatus};

    fn second(count: u64) -> WallTime {
        WallTime::from_micros(count * 1_000_000)
    }

    /// The tenure with token N starts at second 10 N.
    fn report(work: &mut Work, token: u64, sequence: u32, state: ServiceState) {
        let (token, since) = (Token::new(token), second(10 * token));
        let status = ServiceStatus {
            token,
            sequence,
            state,
            since,
            restarts: 0,
            failures: 0,
            last_exit: None,
        };
        let report = WorkReport::Service(status);
        work.apply(report.clone(), 0);
        work.record_tenure(&CandidateId::new("a").expect("a name"), &report);
    }

    #[test]
    fn history_has_reasons_causes_and_unknown_ends() {
        let mut work = Work::default();
        (1..=4).for_each(|token| report(&mut work, token, 1, ServiceState::Running));
        // All of these arrive after the successor's report.
        report(&mut work, 1, 2, ServiceState::Restarting);
        work.record_end(Token::new(1), EndReason::Resigned, Some(second(19)));
        work.record_end(Token::new(3), EndReason::Evicted, None);
        work.record_end(Token::new(3), EndReason::Transferred, Some(second(31)));

        let (history, gap) = work.take_history(None);
        let ends: Vec<_> =
            history.iter().map(|it| (it.reason.as_str(), it.has_unknown_end())).collect();
        assert_eq!(
            ends,
            [("resigned", false), ("expired", true), ("evicted", false), ("expired", true)]
        );
        let gaps: Vec<_> = history.iter().map(|it| it.gap.map(|gap| gap.as_secs())).collect();
        assert_eq!((&gaps[..], gap), (&[None, Some(1), None, Some(9)][..], None));
        assert_eq!((history[0].ended, history[2].ended), (second(20), second(31)));
        assert_eq!(work.downtime.cause_of(Token::new(1)), Some(EndCause::CrashLoop));
    }

    #[test]
    fn leader_has_vanished_unless_it_was_stopping_or_its_end_is_entered() {
        use ServiceState::{Running, Stopping};
        for (state, end, count) in [
            (Running, None, 1),
            (Stopping, None, 0),
            (Running, Some(EndReason::Evicted), 0),
            (Running, Some(EndReason::Resigned), 0),
        ] {
            let failures = |work: &Work, at| {
                work.clone().with_vanished_leaders(second(at)).failures.as_slice().len()
            };
            let mut work = Work::default();
            report(&mut work, 1, 1, state);
            work.record_takeover(Token::new(1), second(20));
            report(&mut work, 2, 1, Running);
            assert_eq!(failures(&work, 21), 0);
            if let Some(reason) = end {
                work.record_end(Token::new(1), reason, None);
            }
            assert_eq!(failures(&work, 22), count, "{state:?} {end:?}");
        }
    }

    #[test]
    fn series_of_vanished_leaders_outlasts_the_list_of_tenures() {
        // The first leader vanishes before second 20, and the last one joined at this second.
        for (joined, is_failing) in [(1, false), (18, true)] {
            let mut work = Work::default();
            for token in 1..=30 {
                report(&mut work, token, 1, ServiceState::Running);
                work.record_joined(Token::new(token), second(if token == 30 { joined } else { 1 }));
                work.record_takeover(Token::new(token), second(10 * token + 10));
            }
            let now = second(320);
            assert_eq!(work.with_vanished_leaders(now).failures.is_failing(now), is_failing);
        }
    }

    #[test]
    fn record_keeps_only_the_latest_tenures() {
        let mut work = Work::default();
        (1..=20).chain([3]).for_each(|token| report(&mut work, token, 1, ServiceState::Running));
        assert_eq!(work.tenures.len(), MAX_PAST_TENURES + 1);
        assert!(work.take_history(None).0.iter().map(|it| it.token.get()).eq(13..=20));
    }
}
