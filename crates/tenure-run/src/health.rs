//! When a check is due, and when it has failed too often.

use std::time::Duration;

use tenure_core::Moment;

use crate::{children::Kind, machine::Phase, options::Options, settings::Settings};

/// What people are told of an instance that may not contend yet.
pub(crate) const NOT_READY: &str = "--ready-check fails; tenure keeps trying";

/// What follows from a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finding {
    /// This instance may contend.
    Ready,
    /// This instance may not contend, and people do not know yet.
    NotReady,
    /// The check of the leader has failed so often in a row.
    Failures(u32),
}

/// The state of the checks.
#[derive(Debug)]
pub(crate) struct Health {
    checks_leader: bool,
    checks_candidate: bool,
    interval: Duration,
    most: u32,
    failures: u32,
    /// This instance may not contend yet, and people know.
    waits: bool,
    next: Moment,
    running: bool,
    /// This instance waits until the leader's address could be reached on this host.
    pub(crate) lacks_link: bool,
    /// The election is known to have no leader.
    pub(crate) is_vacant: bool,
    /// A check may probe the command itself, and then cannot succeed while that is stopped. So if
    /// nobody leads, a service contends again this long after its check last failed as the leader.
    retry_delay: Option<Duration>,
    failed_at: Moment,
}

impl Health {
    pub(crate) fn new(settings: &Settings) -> Self {
        let health = &settings.options.health;
        let Options { after, command, child, .. } = &settings.options;
        let has_command = !command.is_empty() || child.shell.is_some();
        Self {
            checks_leader: settings.hooks.check.is_some(),
            checks_candidate: settings.hooks.ready_check.is_some(),
            interval: health.check_interval,
            most: health.check_fail,
            failures: 0,
            waits: false,
            next: Moment::default(),
            running: false,
            lacks_link: false,
            is_vacant: false,
            retry_delay: (after.forever && has_command).then_some(after.backoff.1),
            failed_at: Moment::default(),
        }
    }

    fn applies(&self, phase: Phase) -> bool {
        match phase {
            Phase::Running | Phase::Holding => self.checks_leader,
            // An instance that failed as a leader must be well before it contends again.
            Phase::Preparing => self.checks_candidate || self.has_failed(),
            _ => false,
        }
    }

    /// Whether the leader was found ill.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures >= self.most
    }

    /// When the next check is due.
    pub(crate) fn next_deadline(&self, phase: Phase) -> Option<Moment> {
        (!self.running && self.applies(phase)).then_some(self.next)
    }

    /// Whether a check is to start now; gives when it must have ended.
    pub(crate) fn due(&mut self, phase: Phase, now: Moment) -> Option<Moment> {
        self.next_deadline(phase).filter(|next| *next <= now)?;
        self.running = true;
        self.next = now + self.interval;
        Some(now + self.interval)
    }

    /// Which check is the one for this phase.
    pub(crate) fn kind(&self, phase: Phase) -> Kind {
        if phase == Phase::Preparing && !self.has_failed() { Kind::ReadyCheck } else { Kind::Check }
    }

    /// A check has ended in this phase.
    pub(crate) fn checked(
        &mut self,
        kind: Kind,
        phase: Phase,
        ok: bool,
        now: Moment,
    ) -> Option<Finding> {
        if matches!(phase, Phase::Stopping { .. } | Phase::Demoting { .. }) {
            // The check was asked to stop, too, and says nothing about this instance.
            self.cut_short();
            return None;
        }
        if kind == Kind::ReadyCheck {
            self.lacks_link &= ok;
            let is_news = self.saw_whether_ready(ok);
            return if ok { Some(Finding::Ready) } else { is_news.then_some(Finding::NotReady) };
        }
        if phase != Phase::Preparing {
            self.failed_at = now;
        }
        let is_due = self.retry_delay.is_some_and(|delay| now >= self.failed_at + delay);
        let ok = ok || (phase == Phase::Preparing && self.is_vacant && is_due);
        let failures = self.ended(ok);
        match phase {
            // An instance that is well again may have to be ready, too.
            Phase::Preparing => (ok && !self.checks_candidate).then_some(Finding::Ready),
            _ => (failures > 0).then_some(Finding::Failures(failures)),
        }
    }

    /// The command has begun: it has one interval to get ready.
    pub(crate) fn command_started(&mut self, now: Moment) {
        (self.failures, self.next) = (0, now + self.interval);
    }

    /// A check has ended; gives how often it has failed in a row.
    fn ended(&mut self, ok: bool) -> u32 {
        self.running = false;
        self.failures = if ok { 0 } else { self.failures.saturating_add(1) };
        self.failures
    }

    /// A check has ended that could not say what it found.
    fn cut_short(&mut self) {
        self.running = false;
    }

    /// Notes whether this candidate may contend; gives whether it is news that it may not.
    fn saw_whether_ready(&mut self, ok: bool) -> bool {
        self.running = false;
        let knew = std::mem::replace(&mut self.waits, !ok);
        !ok && !knew
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_nanos(millis * 1_000_000)
    }

    fn health(checks_candidate: bool) -> Health {
        let interval = Duration::from_millis(10);
        let (failures, waits, next) = (0, false, at(0));
        let checks_leader = true;
        Health {
            checks_leader,
            checks_candidate,
            interval,
            most: 2,
            failures,
            waits,
            next,
            running: false,
            lacks_link: false,
            is_vacant: false,
            retry_delay: Some(Duration::from_millis(100)),
            failed_at: at(0),
        }
    }

    #[test]
    fn service_whose_check_keeps_failing_retries_only_while_nobody_leads() {
        let mut health = health(false);
        for _ in 0..2 {
            health.checked(Kind::Check, Phase::Running, false, at(50));
        }
        let mut check = |is_vacant, millis| {
            health.is_vacant = is_vacant;
            health.checked(Kind::Check, Phase::Preparing, false, at(millis))
        };
        assert_eq!(check(true, 149), None);
        assert_eq!(check(false, 150), None);
        assert_eq!(check(true, 150), Some(Finding::Ready));
    }

    #[test]
    fn so_many_failures_in_a_row_are_one_too_many() {
        let mut health = health(false);
        health.command_started(at(0));
        assert_eq!(health.due(Phase::Running, at(9)), None);
        assert_eq!(health.due(Phase::Running, at(10)), Some(at(20)));
        assert_eq!(health.due(Phase::Running, at(30)), None, "one at a time");
        assert_eq!((health.ended(false), health.has_failed()), (1, false));
        assert!(health.due(Phase::Running, at(30)).is_some());
        assert_eq!((health.ended(true), health.has_failed()), (0, false));
        for failures in 1..=2 {
            assert!(health.due(Phase::Running, at(30 + failures * 10)).is_some());
            assert_eq!(u64::from(health.ended(false)), failures);
        }
        assert!(health.has_failed());
        // The instance must be well again before it contends.
        assert!(health.next_deadline(Phase::Preparing).is_some());
        assert_eq!(health.next_deadline(Phase::Contending), None);
        health.ended(true);
        assert_eq!(health.next_deadline(Phase::Preparing), None);
    }

    #[test]
    fn a_check_that_was_cut_short_has_not_failed() {
        let mut health = health(false);
        health.command_started(at(0));
        assert!(health.due(Phase::Running, at(10)).is_some());
        assert_eq!(health.ended(false), 1);
        assert!(health.due(Phase::Running, at(20)).is_some());
        health.cut_short();
        assert!(!health.has_failed() && health.due(Phase::Running, at(30)).is_some());
    }

    #[test]
    fn a_candidate_is_checked_only_if_asked_for() {
        assert_eq!(health(false).next_deadline(Phase::Preparing), None);
        assert_eq!(health(true).next_deadline(Phase::Preparing), Some(at(0)));
    }

    /// After as many failures as a leader may have it was never asked again.
    #[test]
    fn a_candidate_that_is_not_ready_is_not_ill() {
        let mut health = health(true);
        for round in 0..5 {
            assert!(health.due(Phase::Preparing, at(round * 10)).is_some());
            assert_eq!(health.saw_whether_ready(false), round == 0, "told once");
            assert!(!health.has_failed());
        }
        assert!(!health.saw_whether_ready(true) && health.saw_whether_ready(false));
    }
}
