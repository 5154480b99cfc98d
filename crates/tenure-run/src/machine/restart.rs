//! What follows when the work fails while the lease is healthy: restart the command, step aside
//! (leave the queue for a while, so that another instance can lead), or retry.
//!
//! **Invariant:** a service that has failed on this instance steps aside, backs off, and returns to
//! the queue without its priority.

use std::time::Duration;

use tenure_core::{
    Moment,
    job::RunEnd,
    work::{FailureReason, RunReason, RunResult, ServiceState, ServiceStatus},
};

use super::{End, OnExit, Phase, StateMachine, StopCause};

/// After this many failures without a recovery, an instance lets another one try.
const CRASH_LOOP_THRESHOLD: u32 = 3;
/// Minimum time out of the queue. On a store without a queue, a standby needs this time to win the
/// election.
const MIN_STEP_ASIDE_DELAY: Duration = Duration::from_secs(1);

/// The failures of this instance's work. They outlive a tenure.
///
/// The longer a run lasts, the more it resets: `delay` after the maximum backoff, `consecutive` after
/// `STABLE_AFTER` (a minute), and `recent` after `recovered_after` (ten minutes). So a command that crashes
/// every two minutes has no consecutive failures, but still steps aside after its third crash.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Failures {
    /// Consecutive starts that failed, or ended early. The service's status reports this count.
    pub(crate) consecutive: u32,
    /// Failures and short runs since the last recovery. This count decides on a crash loop.
    pub(crate) recent: u32,
    /// The service has stepped aside, and has not recovered since.
    pub(crate) has_stepped_aside: bool,
    /// The next restart gets `first_restart_delay`.
    pub(crate) skips_backoff: bool,
    /// The number and reason of the last failure. An exit with 0 is never reported as one.
    pub(crate) last: Option<(u32, FailureReason)>,
    /// Restarts over all tenures.
    pub(crate) restarts: u32,
    /// The current backoff.
    pub(crate) delay: Duration,
    /// How the command last exited.
    pub(crate) last_exit: Option<End>,
}

impl StateMachine {
    /// The command is about to stop, or has exited. A long run clears the earlier failures.
    pub(super) fn record_run_time(&mut self, now: Moment) {
        let run_time = now.since(self.tenure.started_at);
        self.tenure.ran_stably = run_time >= ServiceStatus::STABLE_AFTER;
        if self.tenure.ran_stably {
            self.failures.consecutive = 0;
        }
        if run_time > self.config.backoff.1 {
            self.failures.delay = Duration::ZERO;
        }
        if run_time >= self.config.recovered_after || self.has_exited_normally() {
            self.failures.recent = 0;
        }
        self.failures.skips_backoff =
            self.failures.delay.is_zero() && run_time >= self.config.backoff.0;
    }

    /// The service has run well on another instance, so the next start here does not count as a restart.
    /// The backoff stays, in case the fault is on this host.
    pub(crate) fn on_recovered_elsewhere(&mut self) {
        self.failures.consecutive = 0;
    }

    /// Whether the command exited only to be restarted, as a worker with a memory limit does.
    fn has_exited_normally(&self) -> bool {
        self.tenure.ran_stably && self.tenure.exit_status == Some(End::Code(0))
    }

    /// Nothing runs any more. Records a failure, if there was one, and returns the next phase if this instance
    /// keeps leading. `None` means that the tenure ends.
    pub(super) fn after_work(&mut self, now: Moment) -> Option<Phase> {
        if self.exit_request.is_some() || self.deadline.is_none() {
            return None;
        }
        debug_assert!(self.tenure.cause.is_some(), "every stop has a cause");
        match (self.tenure.cause?, self.config.on_exit) {
            (StopCause::Exited, OnExit::Hold) => Some(Phase::Holding),
            (StopCause::Exited, OnExit::Restart { max_restarts }) => {
                self.restart(max_restarts, now)
            }
            (StopCause::CheckFailed, _) if !self.is_job() => {
                // The command may have hung for most of its run, so that run was not stable. And its exit
                // status would only show our own stop signal.
                self.tenure.ran_stably = false;
                self.failures.last_exit = None;
                self.report_failure(FailureReason::CheckFailed);
                self.count_failure();
                self.failures.consecutive = self.failures.consecutive.max(self.failures.recent);
                None
            }
            (StopCause::PromoteFailed, _) if !self.is_job() || self.has_service_failed() => {
                self.report_failure(FailureReason::PromoteFailed);
                self.count_failure();
                None
            }
            // A lost run is retried at once.
            (cause, _) if cause.is_loss() && self.is_job() => {
                self.failures.delay = Duration::ZERO;
                None
            }
            _ if self.steps_aside() => {
                self.count_failure();
                None
            }
            _ => None,
        }
    }

    fn restart(&mut self, max_restarts: Option<u32>, now: Moment) -> Option<Phase> {
        if self.tenure.exit_status != Some(End::Code(0)) {
            self.report_failure(FailureReason::Crashed);
        }
        if max_restarts.is_some_and(|max| self.tenure.restarts >= max) {
            return None;
        }
        self.count_failure();
        let is_crash_loop = max_restarts.is_none() && self.failures.recent >= CRASH_LOOP_THRESHOLD;
        // If `--eligible-check` must allow this restart, it is counted later, when that check passes.
        let counts = is_crash_loop || !self.checks_before_restart();
        self.failures.restarts = self.failures.restarts.saturating_add(counts.into());
        if is_crash_loop {
            self.tenure.cause = Some(StopCause::CrashLoop);
            return None;
        }
        self.tenure.restarts += 1;
        Some(Phase::RestartPending { until: now + self.restart_delay() })
    }

    pub(super) fn restart_delay(&self) -> Duration {
        let first_delay = self.config.first_restart_delay.filter(|_| self.failures.skips_backoff);
        first_delay.unwrap_or(self.failures.delay)
    }

    /// Records the reason, for the supervisor to publish. This does not affect restarts.
    fn report_failure(&mut self, reason: FailureReason) {
        let count = self.failures.last.map_or(0, |(count, _)| count);
        self.failures.last = Some((count.saturating_add(1), reason));
    }

    /// Raises the backoff and the counters that decide on restarts. A short run counts even if it exits with 0.
    fn count_failure(&mut self) {
        let (min, max) = self.config.backoff;
        self.failures.delay = self.failures.delay.saturating_mul(2).clamp(min, max);
        if !self.has_exited_normally() {
            self.failures.recent = self.failures.recent.saturating_add(1);
        }
        if !self.tenure.ran_stably {
            self.failures.consecutive = self.failures.consecutive.saturating_add(1);
        }
    }

    /// Whether the tenure ends because the service failed here, and should be tried again.
    pub(crate) fn has_service_failed(&self) -> bool {
        match self.effective_cause() {
            Some(StopCause::CrashLoop) => true,
            Some(StopCause::PromoteFailed) => self.config.is_forever,
            Some(StopCause::CheckFailed) => {
                self.config.standby_after_loss && !self.waits_for_failed_check()
            }
            _ => false,
        }
    }

    /// Whether a failed health check must pass again before the next campaign. A service would wait
    /// for ever: its check tests the command, which runs only on the leader.
    pub(crate) fn waits_for_failed_check(&self) -> bool {
        !self.config.has_command || self.is_job()
    }

    /// Whether `--priority` and `--preempt` apply to the next campaign. With its priority, a broken
    /// instance would keep displacing a healthy leader, or overtaking a healthy standby.
    pub(crate) fn has_priority(&self) -> bool {
        !self.failures.has_stepped_aside
    }

    /// Call at a release. Returns whether [`Self::has_priority`] has changed.
    pub(super) fn update_priority(&mut self) -> bool {
        let had_priority = self.has_priority();
        self.failures.has_stepped_aside =
            self.has_service_failed() || (!had_priority && self.failures.recent > 0);
        self.has_priority() != had_priority
    }

    /// Whether this instance leaves the queue, backs off, and then contends again.
    pub(crate) fn steps_aside(&self) -> bool {
        match self.effective_cause() {
            _ if self.alarm_raised => false,
            // For a partition, the parent process backs off instead, and can move the partition to
            // another instance.
            _ if self.has_service_failed() => !self.config.is_partition,
            Some(StopCause::Exited) => {
                self.has_attempts_left() && self.tenure.exit_status != Some(End::Code(0))
            }
            Some(StopCause::TimeLimit | StopCause::Lost | StopCause::AtRisk) => {
                self.has_attempts_left() && self.tenure.work_started
            }
            _ => false,
        }
    }

    /// How long an instance that steps aside stays out of the queue.
    pub(crate) fn step_aside_delay(&self) -> Duration {
        self.failures.delay.max(MIN_STEP_ASIDE_DELAY)
    }

    pub(crate) fn failures(&self) -> Failures {
        self.failures
    }

    /// The state of the work, from the election until the release.
    pub(crate) fn service_state(&self) -> Option<ServiceState> {
        let restarts_on_exit = matches!(self.config.on_exit, OnExit::Restart { .. });
        let state_while_stopping = match self.effective_cause() {
            Some(StopCause::Exited) if !restarts_on_exit => ServiceState::Exited,
            Some(StopCause::Ineligible) => ServiceState::Exited,
            Some(StopCause::Exited | StopCause::CrashLoop) => ServiceState::Restarting,
            Some(StopCause::PromoteFailed) if self.config.is_forever => ServiceState::Restarting,
            Some(StopCause::CheckFailed) if self.config.standby_after_loss => {
                ServiceState::Restarting
            }
            _ => ServiceState::Stopping,
        };
        Some(match self.phase {
            Phase::Elected | Phase::Promoting { .. } | Phase::Delaying { .. } => {
                ServiceState::Starting
            }
            Phase::Running => ServiceState::Running,
            Phase::RestartPending { .. } => ServiceState::Restarting,
            Phase::Holding => ServiceState::Exited,
            Phase::Stopping { .. } | Phase::Demoting { .. } | Phase::Releasing => {
                state_while_stopping
            }
            Phase::Preparing
            | Phase::Ineligible
            | Phase::Campaigning
            | Phase::BackingOff { .. }
            | Phase::Done => return None,
        })
    }

    /// How this tenure's run ended, once nothing runs any more.
    pub(crate) fn run_end(&self) -> RunEnd {
        let failure = self.tenure.exit_status.filter(|status| *status != End::Code(0));
        // A command that exits with 0 when it is told to stop has not finished its work.
        let status = match self.tenure.cause {
            Some(StopCause::Exited) if failure.is_none() => return RunResult::Succeeded.into(),
            Some(StopCause::Exited) => return RunResult::Failed(failure).into(),
            Some(StopCause::TimeLimit) => return RunResult::TimedOut.into(),
            Some(cause) if cause.is_loss() => return RunResult::Lost.into(),
            Some(StopCause::Signal(signal)) => {
                failure.or(u8::try_from(signal).ok().map(End::Signal))
            }
            _ => failure,
        };
        RunEnd { result: RunResult::Failed(status), reason: Some(RunReason::Interrupted) }
    }
}
