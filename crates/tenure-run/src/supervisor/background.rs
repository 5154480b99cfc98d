//! Lets a job or a lock last until its background processes have ended.
//!
//! A script may start its uploads with `&`, and exit. Stopping them would lose that work, and releasing the lease
//! would let it run unprotected. So the command's exit is reported only when they have ended.
//!
//! A *daemon*, such as `gpg-agent`, has a session of its own, and may never end. It holds nothing up, and is
//! stopped with the tenure's other leftovers.

use std::time::Duration;

use tenure_core::{Backoff, Moment};
use tenure_quorum::clock;

use super::Supervisor;
use crate::{
    children::ChildKind,
    machine::{End, Phase, StopCause},
    process::{signals::SIGINT, tree},
    settings::WorkKind,
};

/// Nothing reports that a process has become a daemon, so the processes are listed at these intervals.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// A shorter wait is not logged. It is usual for a process substitution, or for a daemon that detaches.
const QUIET_WAIT: Duration = Duration::from_millis(500);

/// The exit of a command whose background processes may still run.
pub(super) struct DeferredExit {
    status: End,
    poll_at: Moment,
    backoff: Backoff,
    /// `None` once the wait has been logged.
    log_at: Option<Moment>,
}

impl Supervisor {
    /// A plain command is no service if it runs under the name of a job.
    pub(super) fn is_service(&self) -> bool {
        self.settings.work_kind() == WorkKind::Service && self.tenure.run.is_none()
    }

    /// Returns false if the command's exit is to be reported at once.
    pub(super) fn defer_exit(&mut self, status: End) -> bool {
        let flags = &self.settings.options.job;
        // Background processes ignore Ctrl-C, which must end them too.
        let is_interrupted =
            i32::from(status.code()) == 128 + SIGINT && self.workload.children.has_terminal();
        let waits = (flags.wait_children || !(flags.stop_children || self.is_service()))
            && !is_interrupted
            && self.machine.phase() == Phase::Running;
        if waits {
            self.workload.children.reclaim_terminal();
            let now = clock::moment();
            let (backoff, log_at) = (POLL_BACKOFF, Some(now + QUIET_WAIT));
            self.deferred_exit = Some(DeferredExit { status, poll_at: now, backoff, log_at });
        }
        waits
    }

    /// When to call [`Self::poll_background`]. During a stop, the exit waits for all processes.
    pub(super) fn next_background_poll_at(&self) -> Option<Moment> {
        let deferred = self.deferred_exit.as_ref();
        deferred.filter(|_| self.machine.phase() == Phase::Running).map(|it| it.poll_at)
    }

    /// Reports the command's exit if only daemons are left. `has_exits` says that a child has just exited.
    pub(super) fn poll_background(&mut self, has_exits: bool) {
        let now = clock::moment();
        let is_due = self.next_background_poll_at().is_some_and(|at| has_exits || at <= now);
        let Some(deferred) = self.deferred_exit.as_mut().filter(|_| is_due) else { return };
        deferred.poll_at = now + deferred.backoff.next_delay();
        let Some(mut processes) = self.workload.children.background_processes() else { return };
        let (waits_for_all, session) =
            (self.settings.options.job.wait_children, tree::own_session());
        processes
            .retain(|process| waits_for_all || session.is_none_or(|own| process.session == own));
        if processes.is_empty() {
            // With `--wait-children`, only the kernel's report that no child is left ends the wait.
            if !waits_for_all {
                self.report_deferred_exit();
            }
        } else if deferred.log_at.take_if(|at| *at <= now).is_some() {
            let advice = if waits_for_all {
                "--wait-children, or an entry that ends in &, waits for daemons too"
            } else {
                "--stop-children stops them instead"
            };
            tracing::info!(
                processes = tree::describe(&processes).join(", "),
                "command exited, waiting for its background processes; {advice}"
            );
        }
    }

    pub(super) fn report_deferred_exit(&mut self) {
        let Some(DeferredExit { status, .. }) = self.deferred_exit.take() else { return };
        // Background processes have no result, but work that was stopped is no success. For a job, the
        // state machine knows that.
        let is_lock = self.settings.work_kind() == WorkKind::Lock;
        let status = match self.machine.effective_cause() {
            _ if self.workload.safeguards.shm.was_killed() => End::Signal(9),
            Some(StopCause::Signal(signal)) if is_lock && status == End::Code(0) => {
                u8::try_from(signal).map_or(status, End::Signal)
            }
            _ => status,
        };
        self.on_exit_of(ChildKind::Command, status, String::new());
    }
}
