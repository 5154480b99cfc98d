//! Schedules health checks and counts their failures.

use std::time::Duration;

use tenure_core::Moment;

use crate::{children::ChildKind, machine::Phase, options::Options, settings::Settings};

/// The message for an instance that is not ready to campaign.
pub(crate) const NOT_READY: &str = "--ready-check fails; tenure keeps trying";

/// The outcome of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckOutcome {
    /// This instance may campaign.
    Ready,
    /// This instance is not ready, and that has not been reported yet.
    NotReady,
    /// The leader's check has failed this many times in a row.
    Failures(u32),
}

/// The state of the checks.
#[derive(Debug)]
pub(crate) struct Health {
    has_leader_check: bool,
    has_ready_check: bool,
    interval: Duration,
    max_failures: u32,
    failures: u32,
    /// The failing ready check has been reported.
    not_ready_reported: bool,
    next_check_at: Moment,
    is_running: bool,
    /// This instance is waiting for the link of an `--address` device.
    pub(crate) link_down: bool,
    /// The election is known to have no leader.
    pub(crate) is_vacant: bool,
    /// A check may probe the command itself, and then cannot succeed while the command is stopped.
    /// So if the election is vacant, a service campaigns again this long after its check last
    /// failed as the leader.
    retry_delay: Option<Duration>,
    failed_at: Moment,
}

impl Health {
    pub(crate) fn new(settings: &Settings) -> Self {
        let health = &settings.options.health;
        let Options { restart, command, child, .. } = &settings.options;
        let has_command = !command.is_empty() || child.shell.is_some();
        Self {
            has_leader_check: settings.hooks.check.is_some(),
            has_ready_check: settings.hooks.ready_check.is_some(),
            interval: health.check_interval,
            max_failures: health.check_fail,
            failures: 0,
            not_ready_reported: false,
            next_check_at: Moment::default(),
            is_running: false,
            link_down: false,
            is_vacant: false,
            retry_delay: (restart.forever && has_command).then_some(restart.backoff.1),
            failed_at: Moment::default(),
        }
    }

    fn applies(&self, phase: Phase) -> bool {
        match phase {
            Phase::Running | Phase::Holding => self.has_leader_check,
            // An instance that failed as the leader must pass its check before it campaigns again.
            Phase::Preparing => self.has_ready_check || self.has_failed(),
            _ => false,
        }
    }

    /// Whether the leader's check has reached the failure limit.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures >= self.max_failures
    }

    /// When the next check is due.
    pub(crate) fn next_deadline(&self, phase: Phase) -> Option<Moment> {
        (!self.is_running && self.applies(phase)).then_some(self.next_check_at)
    }

    /// If a check is due, marks it as running and returns its deadline.
    pub(crate) fn start_if_due(&mut self, phase: Phase, now: Moment) -> Option<Moment> {
        self.next_deadline(phase).filter(|next_check_at| *next_check_at <= now)?;
        self.is_running = true;
        self.next_check_at = now + self.interval;
        Some(now + self.interval)
    }

    /// The check to run in this phase.
    pub(crate) fn kind(&self, phase: Phase) -> ChildKind {
        if phase == Phase::Preparing && !self.has_failed() {
            ChildKind::ReadyCheck
        } else {
            ChildKind::Check
        }
    }

    /// Whether a failure of this check would be reported as [`CheckOutcome::NotReady`].
    pub(crate) fn would_report(&self, kind: ChildKind) -> bool {
        kind == ChildKind::ReadyCheck && !self.not_ready_reported
    }

    /// Handles the result of a check that finished in this phase.
    pub(crate) fn on_result(
        &mut self,
        kind: ChildKind,
        phase: Phase,
        succeeded: bool,
        now: Moment,
    ) -> Option<CheckOutcome> {
        if matches!(phase, Phase::Stopping { .. } | Phase::Demoting { .. }) {
            // The check got the stop signal too, so its result is meaningless.
            self.cancel();
            return None;
        }
        if kind == ChildKind::ReadyCheck {
            self.link_down &= succeeded;
            let should_report = self.record_readiness(succeeded);
            return if succeeded {
                Some(CheckOutcome::Ready)
            } else {
                should_report.then_some(CheckOutcome::NotReady)
            };
        }
        if phase != Phase::Preparing {
            self.failed_at = now;
        }
        let is_retry_due = self.retry_delay.is_some_and(|delay| now >= self.failed_at + delay);
        let succeeded = succeeded || (phase == Phase::Preparing && self.is_vacant && is_retry_due);
        let failures = self.record_result(succeeded);
        match phase {
            // A recovered instance may still have to pass the ready check.
            Phase::Preparing => (succeeded && !self.has_ready_check).then_some(CheckOutcome::Ready),
            _ => (failures > 0).then_some(CheckOutcome::Failures(failures)),
        }
    }

    /// Gives a newly started command one interval to become healthy.
    pub(crate) fn command_started(&mut self, now: Moment) {
        (self.failures, self.next_check_at) = (0, now + self.interval);
    }

    /// Records a result, and returns the number of consecutive failures.
    fn record_result(&mut self, succeeded: bool) -> u32 {
        self.is_running = false;
        self.failures = if succeeded { 0 } else { self.failures.saturating_add(1) };
        self.failures
    }

    /// Discards the result of an interrupted check.
    fn cancel(&mut self) {
        self.is_running = false;
    }

    /// Records a ready check. Returns true for the first failure in a row.
    fn record_readiness(&mut self, succeeded: bool) -> bool {
        self.is_running = false;
        let was_reported = std::mem::replace(&mut self.not_ready_reported, !succeeded);
        !succeeded && !was_reported
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_nanos(millis * 1_000_000)
    }

    fn health(has_ready_check: bool) -> Health {
        let interval = Duration::from_millis(10);
        let failures = 0;
        let not_ready_reported = false;
        let next_check_at = at(0);
        let has_leader_check = true;
        Health {
            has_leader_check,
            has_ready_check,
            interval,
            max_failures: 2,
            failures,
            not_ready_reported,
            next_check_at,
            is_running: false,
            link_down: false,
            is_vacant: false,
            retry_delay: Some(Duration::from_millis(100)),
            failed_at: at(0),
        }
    }

    #[test]
    fn service_with_failing_check_retries_only_while_election_is_vacant() {
        let mut health = health(false);
        for _ in 0..2 {
            health.on_result(ChildKind::Check, Phase::Running, false, at(50));
        }
        let mut check = |is_vacant, millis| {
            health.is_vacant = is_vacant;
            health.on_result(ChildKind::Check, Phase::Preparing, false, at(millis))
        };
        assert_eq!(check(true, 149), None);
        assert_eq!(check(false, 150), None);
        assert_eq!(check(true, 150), Some(CheckOutcome::Ready));
    }

    #[test]
    fn fails_after_max_consecutive_failures() {
        let mut health = health(false);
        health.command_started(at(0));
        assert_eq!(health.start_if_due(Phase::Running, at(9)), None);
        assert_eq!(health.start_if_due(Phase::Running, at(10)), Some(at(20)));
        assert_eq!(health.start_if_due(Phase::Running, at(30)), None, "one at a time");
        assert_eq!((health.record_result(false), health.has_failed()), (1, false));
        assert!(health.start_if_due(Phase::Running, at(30)).is_some());
        assert_eq!((health.record_result(true), health.has_failed()), (0, false));
        for failures in 1..=2 {
            assert!(health.start_if_due(Phase::Running, at(30 + failures * 10)).is_some());
            assert_eq!(u64::from(health.record_result(false)), failures);
        }
        assert!(health.has_failed());
        // The instance must pass its check before it campaigns again.
        assert!(health.next_deadline(Phase::Preparing).is_some());
        assert_eq!(health.next_deadline(Phase::Campaigning), None);
        health.record_result(true);
        assert_eq!(health.next_deadline(Phase::Preparing), None);
    }

    #[test]
    fn cancelled_check_is_not_a_failure() {
        let mut health = health(false);
        health.command_started(at(0));
        assert!(health.start_if_due(Phase::Running, at(10)).is_some());
        assert_eq!(health.record_result(false), 1);
        assert!(health.start_if_due(Phase::Running, at(20)).is_some());
        health.cancel();
        assert!(!health.has_failed() && health.start_if_due(Phase::Running, at(30)).is_some());
    }

    #[test]
    fn candidate_is_checked_only_with_ready_check() {
        assert_eq!(health(false).next_deadline(Phase::Preparing), None);
        assert_eq!(health(true).next_deadline(Phase::Preparing), Some(at(0)));
    }

    /// Regression: the ready check stopped running once it reached the leader's failure limit.
    #[test]
    fn failed_ready_checks_do_not_count_as_health_failures() {
        let mut health = health(true);
        for round in 0..5 {
            assert!(health.start_if_due(Phase::Preparing, at(round * 10)).is_some());
            assert_eq!(health.record_readiness(false), round == 0, "reported once");
            assert!(!health.has_failed());
        }
        assert!(!health.record_readiness(true) && health.record_readiness(false));
    }
}
