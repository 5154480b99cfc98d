//! Which fault ended a tenure, and how long the election then had no leader.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{fmt, time::Duration};
use serde::{Deserialize, Serialize};

use super::{ExitStatus, FailureReason, ServiceState, ServiceStatus, Work};
use crate::{Token, WallTime, history::HISTORY_LENGTH};

/// A command that exits sooner after its restart has done no work.
const MIN_RUN: Duration = Duration::from_secs(2);

/// The fault behind the end of a tenure. Its [`EndReason`](crate::ledger::EndReason) says only how
/// the quorum learned of the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EndCause {
    /// The leader could not renew its lease, because the cluster had no quorum.
    QuorumOutage,
    /// The command kept exiting, and the leader stopped restarting it.
    CrashLoop,
    /// The command failed, and is not restarted.
    Crashed,
    /// The health check failed.
    CheckFailed,
    /// The promote hook failed.
    PromoteFailed,
    /// The leader of a service was lost, and no instance was ready to follow.
    NoStandby,
    /// The leader's program died or disconnected, and its agent resigned for it.
    Vanished = 7,
    /// A cause from a later version.
    #[serde(other)]
    Unknown = 6,
}

impl EndCause {
    /// All causes for which the ledger sums up downtime.
    pub const ALL: [Self; 6] = [
        Self::QuorumOutage,
        Self::CrashLoop,
        Self::Crashed,
        Self::CheckFailed,
        Self::PromoteFailed,
        Self::NoStandby,
    ];

    /// The cause as in JSON and in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::QuorumOutage => "quorum_outage",
            Self::CrashLoop => "crash_loop",
            Self::Crashed => "crashed",
            Self::CheckFailed => "check_failed",
            Self::PromoteFailed => "promote_failed",
            Self::NoStandby => "no_standby",
            Self::Vanished => "vanished",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for EndCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.as_str().replace('_', " "))
    }
}

/// Why an election had no leader. The ledger records this from cluster version 6 on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Downtime {
    /// The latest tenures that ended for a cause, oldest first.
    causes: Vec<(Token, EndCause)>,
    totals: BTreeMap<EndCause, Duration>,
    /// The latest tenure whose command has exited, and when that command last worked.
    #[serde(skip_serializing_if = "Option::is_none")]
    worked_until: Option<(Token, WallTime)>,
}

impl Downtime {
    /// Why the tenure with this token ended. `None` if no fault is known.
    #[must_use]
    pub fn cause_of(&self, token: Token) -> Option<EndCause> {
        self.causes.iter().find(|(known, _)| *known == token).map(|(_, cause)| *cause)
    }

    /// The total time without a leader that followed this cause.
    #[must_use]
    pub fn total(&self, cause: EndCause) -> Duration {
        self.totals.get(&cause).copied().unwrap_or_default()
    }

    pub(crate) fn worked_until(&self, token: Token) -> Option<WallTime> {
        self.worked_until.filter(|(known, _)| *known == token).map(|(_, at)| at)
    }

    pub(crate) fn record_end(&mut self, token: Token, cause: EndCause) {
        self.causes.push((token, cause));
        self.causes.drain(..self.causes.len().saturating_sub(HISTORY_LENGTH));
    }

    pub(crate) fn record_vacancy(&mut self, cause: EndCause, duration: Duration) {
        self.totals.insert(cause, self.total(cause).saturating_add(duration));
    }

    pub(super) fn summary(&self) -> Self {
        Self { totals: self.totals.clone(), ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Work {
    /// Notes when a crash loop begins: at the tenure's first restart, or at a restart after the command ran
    /// for `MIN_RUN`. Call it before the status is merged.
    pub(crate) fn track_restarts(&mut self, status: &ServiceStatus, now: WallTime) {
        let known = self.service.as_ref();
        let is_new = known.is_none_or(|known| status.is_newer_than(known));
        let has_worked = known.is_some_and(|known| {
            known.state == ServiceState::Running && status.since.since(known.since) >= MIN_RUN
        });
        let is_first = self.downtime.worked_until(status.token).is_none();
        if is_new && status.state == ServiceState::Restarting && (has_worked || is_first) {
            self.downtime.worked_until = Some((status.token, now));
        }
    }

    /// Whether the leader with this token is among the latest failures, as one that vanished.
    #[must_use]
    pub fn has_vanished(&self, token: Token) -> bool {
        let failures = self.failures.as_slice();
        failures.iter().any(|it| it.token == token && it.reason == FailureReason::Vanished)
    }

    /// The failure for which the leader with this token gives up its tenure. Valid only at the end
    /// of that tenure: later reports replace what it is derived from.
    pub(crate) fn failure_at_end(&self, token: Token) -> Option<EndCause> {
        let failure = self.failures.as_slice().iter().rfind(|failure| failure.token == token);
        let status = self.service.as_ref().filter(|status| status.token == token);
        // A command may have recovered from a crash, but the other failures always end the tenure.
        match (failure.map(|failure| failure.reason), status.map(|status| status.state)) {
            (Some(FailureReason::CheckFailed), _) => Some(EndCause::CheckFailed),
            (Some(FailureReason::PromoteFailed), _) => Some(EndCause::PromoteFailed),
            (_, Some(ServiceState::Restarting)) => Some(EndCause::CrashLoop),
            (_, Some(ServiceState::Exited)) => {
                (status?.last_exit? != ExitStatus::Code(0)).then_some(EndCause::Crashed)
            }
            _ => None,
        }
    }
}
