//! The state machine's timers.

use std::time::Duration;

use tenure_core::Moment;

use super::{Effect, Phase, StateMachine, StopCause};

/// A hard kill is repeated, because a fork may have escaped it. Later survivors belong to another
/// user or are blocked on disk I/O, so the interval backs off.
const MIN_KILL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_KILL_INTERVAL: Duration = Duration::from_secs(1);

impl StateMachine {
    /// The latest time for the next [`Input::Tick`].
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        let soft_stop_at =
            self.deadline.filter(|_| self.is_leading() && self.phase != Phase::Elected);
        let soft_stop_at = soft_stop_at.map(|at| self.config.budget.soft_stop_at(at));
        let phase_deadline = match self.phase {
            Phase::RestartPending { .. } if self.awaits_check => None,
            Phase::Promoting { until }
            | Phase::Delaying { until }
            | Phase::RestartPending { until }
            | Phase::BackingOff { until } => Some(until),
            Phase::Running => self.time_limit_at(),
            Phase::Preparing | Phase::Ineligible | Phase::Campaigning => self.give_up_at(),
            Phase::Stopping { .. } | Phase::Demoting { .. } => Some(self.next_kill_at()),
            _ => None,
        };
        let is_stopping = matches!(self.phase, Phase::Stopping { .. } | Phase::Demoting { .. });
        let alarm_at = self
            .work_deadline()
            .filter(|_| is_stopping && self.has_processes && !self.alarm_raised);
        soft_stop_at
            .into_iter()
            .chain(phase_deadline)
            .chain(alarm_at)
            .chain(self.stop_workers_at())
            .min()
    }

    /// The lease deadline, while a process or an address depends on it.
    pub(crate) fn armed_deadline(&self) -> Option<Moment> {
        self.work_deadline().filter(|_| self.has_processes || self.config.holds_address)
    }

    /// The lease deadline, once work has started under it. Before that, a check or a background hook may be
    /// running, but it is harmless if those outlive the lease.
    pub(super) fn work_deadline(&self) -> Option<Moment> {
        self.deadline.filter(|_| self.tenure.work_started)
    }

    /// When the wait for leadership ends.
    pub(crate) fn wait_ends_at(&self) -> Option<Moment> {
        self.config.wait_timeout.map(|wait| self.wait_started_at + wait)
    }

    fn give_up_at(&self) -> Option<Moment> {
        let awaits_store = self.phase == Phase::Campaigning && !self.has_store_answered;
        Some(
            self.wait_ends_at()?
                + if awaits_store { self.config.answer_margin } else { Duration::ZERO },
        )
    }

    fn time_limit_at(&self) -> Option<Moment> {
        self.config.time_limit.map(|limit| self.tenure.started_at + limit)
    }

    pub(super) fn next_kill_at(&self) -> Moment {
        let interval = MIN_KILL_INTERVAL * 2u32.pow(self.stop.kill_count.saturating_sub(1).min(7));
        self.stop
            .last_kill_at
            .map_or_else(|| self.kill_at(), |at| at + interval.min(MAX_KILL_INTERVAL))
    }

    pub(super) fn kill_at(&self) -> Moment {
        let stop_deadline = match self.phase {
            Phase::Stopping { until } | Phase::Demoting { until } => Some(until),
            _ => None,
        };
        let lease_kill_at = self.work_deadline().map(|at| self.config.budget.kill_at(at));
        debug_assert!(stop_deadline.is_some(), "a kill is scheduled only while stopping");
        stop_deadline.into_iter().chain(lease_kill_at).min().unwrap_or_default()
    }

    /// Whether the soft stop is due: any later, and the work could not be stopped within the lease.
    pub(super) fn is_at_risk(&self, now: Moment) -> bool {
        self.deadline.is_some_and(|at| now >= self.config.budget.soft_stop_at(at))
    }

    /// Whether this process holds a lease within which new work could still be stopped.
    pub(super) fn has_time_to_stop(&self, now: Moment) -> bool {
        self.deadline.is_some() && !self.is_at_risk(now)
    }

    /// Fires the timers that are due.
    ///
    /// Only a tick raises the safety alarm (a process outlived the lease), because with any other
    /// input a process exit may still be waiting to be delivered.
    pub(super) fn advance(&mut self, now: Moment, is_tick: bool) {
        let at_risk = self.is_at_risk(now);
        if self.phase != Phase::Elected && self.is_leading() && at_risk {
            return self.stop(StopCause::AtRisk, now);
        }
        match self.phase {
            Phase::Elected if self.may_start_work(now) => self.start_work(now),
            Phase::Preparing | Phase::Ineligible | Phase::Campaigning
                if self.give_up_at().is_some_and(|at| now >= at) =>
            {
                self.give_up(now);
            }
            Phase::Promoting { until } if now >= until => self.stop(StopCause::PromoteFailed, now),
            Phase::Delaying { until } if now >= until => self.start(now),
            // A pending signal or loss must be able to prevent an immediate restart.
            Phase::RestartPending { until } if is_tick && now >= until => {
                self.restart_if_eligible(now);
            }
            Phase::Running if self.time_limit_at().is_some_and(|limit| now >= limit) => {
                self.stop(StopCause::TimeLimit, now);
            }
            Phase::BackingOff { until } if now >= until => {
                self.wait_started_at = now;
                self.prepare();
            }
            Phase::Stopping { .. } | Phase::Demoting { .. } if self.has_processes => {
                if now >= self.next_kill_at() {
                    self.kill(now);
                } else if self.stop_workers_at().is_some_and(|at| now >= at) {
                    self.stop.workers_at = None;
                    self.emit(Effect::StopWorkers);
                }
                if is_tick && !self.alarm_raised && self.work_deadline().is_some_and(|at| now >= at)
                {
                    self.alarm_raised = true;
                    self.emit(Effect::Alarm);
                }
            }
            _ => {}
        }
    }
}
