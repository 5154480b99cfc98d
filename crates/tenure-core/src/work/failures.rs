//! The latest failures of a service. Unlike its status, they outlast the tenure that reports them.

use alloc::vec::Vec;
use core::time::Duration;
use serde::{Deserialize, Serialize};

use super::{ExitStatus, job::truncate_text};
use crate::{Token, Value, WallTime};

/// Why a service failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FailureReason {
    /// The command exited with an error, or was killed.
    Crashed,
    /// The health check failed.
    CheckFailed,
    /// The promote hook failed.
    PromoteFailed,
    /// The leader disappeared while the store worked: it was killed, or its host was lost or cut off.
    Vanished = 4,
    /// A reason from a later version.
    #[serde(other)]
    Unknown = 3,
}

/// One failure of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceFailure {
    /// The tenure in which the service failed.
    pub token: Token,
    /// Orders the failures of one tenure.
    pub sequence: u32,
    /// The leader's id.
    pub id: Value,
    /// When the service failed, by the leader's clock.
    pub at: WallTime,
    /// Why it failed.
    pub reason: FailureReason,
    /// How the command exited, if it crashed.
    pub exit: Option<ExitStatus>,
    /// Set while a deploy may explain why this leader vanished, so that it does not count as a failure yet.
    /// It says when the first of these leaders vanished: as a revision in the ledger, and in microseconds of
    /// wall time on an external store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) series_start: Option<u64>,
}

impl ServiceFailure {
    /// A failure without an exit status. The id is cut to [`Run::MAX_TEXT_LEN`](super::Run::MAX_TEXT_LEN).
    #[must_use]
    pub fn new(token: Token, sequence: u32, id: &str, at: WallTime, reason: FailureReason) -> Self {
        Self { token, sequence, id: truncate_text(id), at, reason, exit: None, series_start: None }
    }

    /// The last failure of a tenure, which its own leader cannot report.
    #[doc(hidden)]
    #[must_use]
    pub fn vanished(token: Token, id: &str, at: WallTime) -> Self {
        Self::new(token, u32::MAX, id, at, FailureReason::Vanished)
    }

    fn is_counted(&self) -> bool {
        self.series_start.is_none()
    }
}

/// The latest failures of a service, on any instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FailureHistory(Vec<ServiceFailure>);

impl FailureHistory {
    /// A service has recovered after this long without a failure.
    pub const RECOVERED_AFTER: Duration = Duration::from_secs(600);
    const MAX_LEN: usize = 3;

    /// Adds a failure, unless it is already known.
    pub fn record(&mut self, failure: ServiceFailure) {
        let key = |failure: &ServiceFailure| (failure.token, failure.sequence);
        if let Err(index) = self.0.binary_search_by_key(&key(&failure), key) {
            self.0.insert(index, failure);
            // Keep the latest failures. Those that a deploy may explain must not push out those that count.
            let (mut later, mut later_counted) = (self.0.len(), self.counted().count());
            self.0.retain(|failure| {
                later -= 1;
                later_counted -= usize::from(failure.is_counted());
                Self::MAX_LEN > if failure.is_counted() { later_counted } else { later }
            });
        }
    }

    /// Adds a leader that vanished. A deploy kills only old processes, while a crash loop also kills their
    /// replacements. So vanished leaders count as failures only once a *replacement* has vanished too: a
    /// candidate that joined after the first of them had ended.
    ///
    /// `joined` is when this leader became a candidate, and `ended` when its tenure ended, in the same unit.
    /// A leader without `joined` counts as a replacement.
    pub(crate) fn record_vanished(
        &mut self,
        mut failure: ServiceFailure,
        joined: Option<u64>,
        ended: u64,
    ) {
        let previous = self.0.iter().rfind(|known| {
            known.reason == FailureReason::Vanished
                && known.token < failure.token
                && failure.at.since(known.at) < Self::RECOVERED_AFTER
        });
        // This leader starts a series, or continues the previous one's. If it joined after the series began,
        // it is a replacement: clear `series_start` throughout the series, so that all of it counts.
        let start = previous.map_or(Some(ended), |previous| previous.series_start);
        failure.series_start = start.filter(|start| joined.is_some_and(|it| it <= *start));
        for known in self.0.iter_mut().filter(|known| known.series_start == start) {
            known.series_start = failure.series_start;
        }
        self.record(failure);
    }

    fn counted(&self) -> impl Iterator<Item = &ServiceFailure> {
        self.0.iter().filter(|failure| failure.is_counted())
    }

    /// The failures, oldest first.
    #[must_use]
    pub fn as_slice(&self) -> &[ServiceFailure] {
        &self.0
    }

    /// Whether the service has failed three times without recovering in between, or since. Leaders
    /// that vanished count only once one of their replacements has vanished too.
    #[must_use]
    pub fn is_failing(&self, now: WallTime) -> bool {
        let times = || self.counted().map(|failure| failure.at).chain([now]);
        self.counted().count() >= Self::MAX_LEN
            && times().zip(times().skip(1)).all(|(at, next)| next.since(at) < Self::RECOVERED_AFTER)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each minute: an `o`ld process vanishes, a `r`eplacement does, one of `u`nknown
    /// age does, the body `c`rashes, or nothing happens.
    fn is_failing_after(minutes: &str) -> bool {
        let (mut history, mut now) = (FailureHistory::default(), WallTime::default());
        for (minute, letter) in (1..).zip(minutes.chars()) {
            now = WallTime::from_micros(minute * 60_000_000);
            let failure = ServiceFailure::vanished(Token::new(minute), "a", now);
            match letter {
                'o' => history.record_vanished(failure, Some(0), minute),
                'r' => history.record_vanished(failure, Some(minute), minute),
                'u' => history.record_vanished(failure, None, minute),
                'c' => history.record(ServiceFailure { reason: FailureReason::Crashed, ..failure }),
                _ => {}
            }
            assert!(history.as_slice().len() <= 2 * FailureHistory::MAX_LEN);
        }
        history.is_failing(now)
    }

    #[test]
    fn vanished_leaders_count_once_a_replacement_has_vanished() {
        for (situation, minutes, is_failing) in [
            ("a deploy or scale-in", "oooooooooooooooo", false),
            ("a later deploy", "ooo..........roo", false),
            ("a deploy after two crashes", "ccooo", false),
            ("two kills", "or", false),
            ("a kill loop of one instance", "orr", true),
            ("of many", "oooooooooooooooor", true),
            ("in which old processes lead again", "oroooo", true),
            ("of 0.1.9", "uuu", true),
            ("that has ended", "orr..........", false),
            ("a body that raises", "ccc", true),
            ("also during a deploy", "coocoocooo", true),
        ] {
            assert_eq!(is_failing_after(minutes), is_failing, "{situation}");
        }
    }
}
