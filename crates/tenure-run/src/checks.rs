//! Schedules health checks and counts their failures.
//!
//! `--ready-check` must pass before a campaign, and `--check` (the *leader's check*) runs while leading. Once
//! `--check` has reached the failure limit, a job or an instance without a command repeats it while `Preparing`,
//! until it passes. A service calls `clear_failures` instead, because its check needs the running command.

use std::{io, time::Duration};

use tenure_core::Moment;

use crate::{
    children::ChildKind,
    machine::{End, Phase},
    settings::Settings,
};

/// A handover leaves a partition without a leader for less than this. A longer wait is taken for a pause or a
/// grace period, which stores do not announce.
const MAX_HANDOVER_GAP: Duration = Duration::from_secs(1);

/// The exit status of a check, and the output of a probe.
pub(crate) type CheckExit = io::Result<(End, String)>;

/// How a check has failed, if it has. A check is killed at its deadline.
pub(crate) fn check_error(result: CheckExit, is_overdue: bool) -> Option<String> {
    Some(match result {
        Ok((End::Code(0), _)) => return None,
        Ok((End::Signal(_), _)) if is_overdue => "timed out (--check-interval)".into(),
        Ok((status, output)) if output.is_empty() => format!("failed with {status}"),
        Ok((_, output)) => format!("failed: {output}"),
        Err(error) => format!("could not be started: {error}"),
    })
}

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

/// Whether the ready check that allowed a partition's campaign still counts. After a long pause of the
/// election, that result is too old, so the check is repeated before the grant is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadyAnswer {
    Current,
    /// The store has elected nobody since this time.
    Blocked(Moment),
    /// It was blocked for at least `MAX_HANDOVER_GAP`.
    Outdated,
    /// A grant waits for a new answer.
    Requested,
}

/// The state of the checks.
#[derive(Debug)]
pub(crate) struct Health {
    has_leader_check: bool,
    has_ready_check: bool,
    /// `None` unless this is a partition with a ready check.
    ready_answer: Option<ReadyAnswer>,
    interval: Duration,
    max_failures: u32,
    failures: u32,
    /// The failing ready check has been reported.
    not_ready_reported: bool,
    pub(crate) next_check_at: Moment,
    is_running: bool,
    /// This instance is waiting for the link of an `--address` device.
    pub(crate) link_down: bool,
    start_period: Duration,
    /// Failures are ignored until this time (`--check-start-period`). The first success clears it.
    starting_until: Option<Moment>,
}

impl Health {
    pub(crate) fn new(settings: &Settings) -> Self {
        let health = &settings.options.health;
        Self {
            has_leader_check: settings.hooks.check.is_some(),
            has_ready_check: settings.hooks.ready_check.is_some(),
            ready_answer: settings.repeats_ready_check().then_some(ReadyAnswer::Current),
            interval: health.check_interval,
            max_failures: health.check_fail,
            failures: 0,
            not_ready_reported: false,
            next_check_at: Moment::default(),
            is_running: false,
            link_down: false,
            start_period: health.check_start_period,
            starting_until: None,
        }
    }

    fn applies(&self, phase: Phase) -> bool {
        match phase {
            Phase::Running | Phase::Holding => self.has_leader_check,
            Phase::Preparing => self.has_ready_check || self.has_failed(),
            Phase::Campaigning => self.ready_answer == Some(ReadyAnswer::Requested),
            _ => false,
        }
    }

    pub(crate) fn on_campaign(&mut self) {
        self.ready_answer = self.ready_answer.and(Some(ReadyAnswer::Current));
    }

    /// Records whether this instance is queued for an election without a leader. If that lasts for
    /// `MAX_HANDOVER_GAP`, the ready check's answer is outdated, even once the election goes on.
    pub(crate) fn set_blocked(&mut self, is_blocked: bool, now: Moment) {
        use ReadyAnswer::{Blocked, Current, Outdated};
        self.ready_answer = self.ready_answer.map(|answer| match answer {
            Current if is_blocked => Blocked(now),
            Blocked(since) if now.since(since) >= MAX_HANDOVER_GAP => Outdated,
            Blocked(_) if !is_blocked => Current,
            unchanged => unchanged,
        });
    }

    /// At a grant: makes the ready check due if its answer is outdated, and returns whether it is.
    pub(crate) fn repeat_if_outdated(&mut self, now: Moment) -> bool {
        self.set_blocked(false, now);
        let is_outdated = self.ready_answer == Some(ReadyAnswer::Outdated);
        if is_outdated {
            (self.ready_answer, self.next_check_at) = (Some(ReadyAnswer::Requested), now);
        }
        is_outdated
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
        if phase == Phase::Campaigning || (phase == Phase::Preparing && !self.has_failed()) {
            ChildKind::ReadyCheck
        } else {
            ChildKind::Check
        }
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
            self.ready_answer = self.ready_answer.and(Some(ReadyAnswer::Current));
            let should_report = self.record_readiness(succeeded);
            return if succeeded {
                Some(CheckOutcome::Ready)
            } else {
                should_report.then_some(CheckOutcome::NotReady)
            };
        }
        self.starting_until.take_if(|until| succeeded || now >= *until);
        if self.starting_until.is_some() {
            self.cancel();
            return None;
        }
        if succeeded && self.failures > 0 {
            tracing::info!("health check passed again");
        }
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
        self.starting_until = Some(now + self.start_period);
    }

    /// Lets this instance campaign without passing the leader's check first.
    pub(crate) fn clear_failures(&mut self) {
        self.failures = 0;
    }

    /// Records a result, and returns the number of consecutive failures.
    fn record_result(&mut self, succeeded: bool) -> u32 {
        self.is_running = false;
        self.failures = if succeeded { 0 } else { self.failures.saturating_add(1) };
        self.failures
    }

    /// Discards the result of a check.
    fn cancel(&mut self) {
        self.is_running = false;
    }

    /// Records a ready check. Returns true for the first failure in a row.
    fn record_readiness(&mut self, succeeded: bool) -> bool {
        self.is_running = false;
        let was_reported = std::mem::replace(&mut self.not_ready_reported, !succeeded);
        if succeeded && was_reported {
            tracing::info!("--ready-check passed");
        }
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
            ready_answer: None,
            interval,
            max_failures: 2,
            failures,
            not_ready_reported,
            next_check_at,
            is_running: false,
            link_down: false,
            start_period: Duration::from_millis(100),
            starting_until: None,
        }
    }

    #[test]
    fn start_period_ignores_failures_until_it_ends_or_a_check_succeeds() {
        let mut health = health(false);
        for (started_at, first_succeeds, second_after) in [(0, false, 100), (200, true, 30)] {
            health.command_started(at(started_at));
            let mut check = |succeeded, millis: u64| {
                health.on_result(
                    ChildKind::Check,
                    Phase::Running,
                    succeeded,
                    at(started_at + millis),
                )
            };
            assert_eq!(check(false, 10), None);
            assert_eq!(check(first_succeeds, 20), None);
            assert_eq!(check(false, second_after), Some(CheckOutcome::Failures(1)));
        }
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
    fn partition_repeats_its_ready_check_only_after_a_long_wait_without_a_leader() {
        for (situation, observations, is_repeated) in [
            ("a grant at once", &[][..], false),
            ("a slow handover", &[(false, 0), (true, 8500), (false, 8600)], false),
            ("two short vacancies", &[(true, 0), (false, 900), (true, 8100)], false),
            ("a pause", &[(true, 0), (true, 8500)], true),
            ("the grant is observed first", &[(true, 0), (false, 8999)], true),
            ("another instance leads in between", &[(true, 0), (false, 2000), (true, 8999)], true),
        ] {
            let mut health = Health { ready_answer: Some(ReadyAnswer::Current), ..health(true) };
            for (is_blocked, millis) in observations {
                health.set_blocked(*is_blocked, at(*millis));
            }
            assert_eq!(health.repeat_if_outdated(at(9000)), is_repeated, "{situation}");
            let deadline = health.start_if_due(Phase::Campaigning, at(9000));
            assert_eq!(deadline.is_some(), is_repeated, "{situation}");
        }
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
