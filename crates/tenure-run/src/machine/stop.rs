//! The steps of a stop: signal the main processes, then the workers, and then kill everything.
//!
//! **Invariant:** only the first reason to stop sends a signal, and no signal postpones the kill.

use std::time::Duration;

use tenure_core::Moment;

use super::{Effect, Phase, SIGHUP, SIGNAL_DEBOUNCE, STOP_SIGNALS, StateMachine, StopCause};
use crate::machine::recipients::Recipients;

/// The workers get the stop signal for the last 1/N of the time to stop.
const WORKERS_SHARE_DIVISOR: u32 = 5;

/// The progress of one stop. It is reset when no process is left.
#[derive(Debug, Clone, Default)]
pub(super) struct Stop {
    /// When to signal the workers, the processes other than the main ones. `None` once they are signalled.
    pub(super) workers_at: Option<Moment>,
    pub(super) last_kill_at: Option<Moment>,
    pub(super) kill_count: u32,
}

impl StateMachine {
    /// Ends the tenure, or the wait for it.
    pub(super) fn stop(&mut self, cause: StopCause, now: Moment) {
        // After a loss, there is no time for the main process to stop its workers, so signal them all.
        let to = if cause.is_loss() { Recipients::All } else { self.main_processes() };
        self.stop_with(Some(Effect::SoftStop { to, signal: self.config.stop_signal }), cause, now);
    }

    /// Like [`Self::stop`]. Emits `soft_stop` if there are processes, and they are not stopping yet.
    fn stop_with(&mut self, soft_stop: Option<Effect>, cause: StopCause, now: Moment) {
        match self.phase {
            Phase::Releasing | Phase::Done => return,
            Phase::Stopping { .. } | Phase::Demoting { .. } => {
                // A loss overrides the earlier cause.
                if cause == StopCause::Lost {
                    self.tenure.cause = Some(cause);
                    self.stop.workers_at = self.stop.workers_at.map(|_| now);
                }
                return;
            }
            Phase::Running => self.record_run_time(now),
            _ => {}
        }
        self.tenure.cause = Some(cause);
        if !self.has_processes {
            return self.on_work_stopped(now);
        }
        let budget = &self.config.budget;
        let timeout = if cause.is_orderly() { budget.drain_timeout } else { budget.stop_timeout };
        self.phase = Phase::Stopping { until: now + timeout };
        self.stop.workers_at =
            (!cause.is_loss()).then(|| now + workers_delay(timeout, budget.stop_timeout));
        self.effects.extend(soft_stop);
    }

    fn main_processes(&self) -> Recipients {
        Recipients::Main(self.config.signal_scope)
    }

    /// Whether the processes have been asked to stop, and are not being killed yet.
    pub(super) fn is_stopping_softly(&self) -> bool {
        matches!(self.phase, Phase::Stopping { .. }) && !self.is_killing()
    }

    /// When to signal the workers: shortly before the kill, or as soon as the lease is at risk.
    pub(super) fn stop_workers_at(&self) -> Option<Moment> {
        let planned_at = self.stop.workers_at.filter(|_| self.is_stopping_softly())?;
        let at_risk_at = self.work_deadline().map(|at| self.config.budget.soft_stop_at(at));
        Some(at_risk_at.map_or(planned_at, |at| at.min(planned_at)))
    }

    pub(super) fn kill(&mut self, now: Moment) {
        self.stop.last_kill_at = Some(now);
        self.stop.kill_count = self.stop.kill_count.saturating_add(1);
        self.was_killed |=
            matches!(self.phase, Phase::Stopping { .. }) && self.tenure.exit_status.is_none();
        self.emit(Effect::HardKill);
    }

    /// Handles a signal. `is_delivered` means that the command has already received it.
    pub(super) fn on_signal(&mut self, signal: i32, is_delivered: bool, now: Moment) {
        let is_stop_signal = STOP_SIGNALS.contains(&signal)
            || (signal == SIGHUP && self.config.sighup_ends_wait && self.service_state().is_none());
        let has_command = matches!(self.phase, Phase::Running | Phase::Stopping { .. });
        let is_forwarded = has_command && self.config.forwarded_signals.contains(&signal);
        if !is_stop_signal {
            return self.effects.extend(is_forwarded.then_some(Effect::Forward(signal)));
        }
        let is_repeat = self.exit_request.is_some();
        let first_signal_at = *self.first_signal_at.get_or_insert(now);
        if is_repeat && (self.config.is_partition || now.since(first_signal_at) < SIGNAL_DEBOUNCE) {
            return;
        }
        if is_repeat && self.has_processes {
            return self.force_stop(signal, now);
        }
        let cause = StopCause::Signal(signal);
        self.exit_request = Some(cause);
        if has_command && is_delivered {
            self.stop_with(
                Some(Effect::SoftStop { to: Recipients::Delivered, signal }),
                cause,
                now,
            );
        } else if is_forwarded {
            self.stop_with(
                Some(Effect::SoftStop { to: self.main_processes(), signal }),
                cause,
                now,
            );
        } else {
            self.stop(cause, now);
        }
    }

    /// Kills immediately, after a second stop request.
    pub(super) fn force_stop(&mut self, signal: i32, now: Moment) {
        self.exit_request = Some(StopCause::Signal(signal));
        self.stop_with(None, StopCause::Signal(signal), now);
        self.kill(now);
    }

    pub(super) fn on_front_gone(&mut self, now: Moment) {
        self.exit_request = Some(StopCause::FrontGone);
        self.stop_with(None, StopCause::FrontGone, now);
        if self.is_stopping_softly() {
            self.kill(now);
        }
    }
}

/// From the first signal to that for the workers, in a stop that ends with a kill after `timeout`.
pub(crate) fn workers_delay(timeout: Duration, stop_timeout: Duration) -> Duration {
    timeout - (timeout / WORKERS_SHARE_DIVISOR).min(stop_timeout)
}
