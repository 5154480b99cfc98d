//! The safeguards kill the command when the supervisor cannot: the deadman thread, the kill timer,
//! the front process and the backstop. This module tells them what to kill, and by when.

use std::{
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    time::Duration,
};

use tenure_command::error::{CliResult, Failure};
use tenure_core::{Moment, Token};

use super::front::FrontHandle;
use crate::{
    budget::Budget,
    ipc::{Message, shared_deadline::SharedDeadline},
    machine::StateMachine,
    process::cgroup::Cgroup,
    settings::Settings,
    store::SharedLease,
    watchdog::{
        backstop::BackstopPipe,
        deadman::{Deadman, KillTimer},
    },
};

/// The safeguards and their current deadline.
pub(super) struct Safeguards {
    budget: Budget,
    /// The deadline before which everything must be dead, while anything may run.
    armed_deadline: Option<Moment>,
    deadman: Deadman,
    kill_timer: KillTimer,
    /// The front process reads this if the supervisor stops sending messages.
    pub(super) shm: SharedDeadline,
    /// The front process has received its copy of the file lock.
    lock_is_shared: bool,
    backstop: BackstopPipe,
    cgroup: Option<Cgroup>,
    reported_delay: Duration,
}

impl Safeguards {
    pub(super) fn start(
        settings: &Settings,
        lease: &SharedLease,
        shm: SharedDeadline,
        backstop: BackstopPipe,
    ) -> CliResult<Self> {
        let budget = settings.budget;
        let cgroup = settings.options.child.cgroup.then(Cgroup::create).transpose()?;
        let path = cgroup.as_ref().map(|cgroup| cgroup.path().to_owned());
        let thread_shm = shm
            .try_clone()
            .map_err(|error| Failure::out_of_resources("cannot start a thread", error))?;
        let deadman = Deadman::start(lease.clone(), thread_shm, budget, path, settings.realtime)?;
        let kill_timer = KillTimer::new()
            .map_err(|error| Failure::out_of_resources("cannot create a timer", error))?;
        let armed_deadline = None;
        let lock_is_shared = false;
        Ok(Self {
            budget,
            armed_deadline,
            deadman,
            kill_timer,
            shm,
            lock_is_shared,
            backstop,
            cgroup,
            reported_delay: Duration::ZERO,
        })
    }

    /// The control group in which everything runs, when there is one.
    pub(super) fn cgroup(&self) -> Option<PathBuf> {
        self.cgroup.as_ref().map(|cgroup| cgroup.path().to_owned())
    }

    /// Sets the process group to kill, or none.
    pub(super) fn set_group(&mut self, group: Option<u32>) {
        self.shm.set_group(group);
        self.backstop.set_group(group);
    }

    /// Call after the command has exited: once its group is empty, the id may be reused.
    pub(super) fn clear_group_if_empty(&mut self) {
        if self.backstop.clear_if_empty() {
            self.shm.set_group(None);
        }
    }

    /// Warns of a wakeup that was too late for a timely kill, and again whenever the delay doubles.
    pub(super) fn record_delay(&mut self, delay: Duration) {
        let margin = self.budget.kill_margin;
        if self.is_armed() && delay > margin.max(self.reported_delay * 2) {
            self.reported_delay = delay;
            tracing::warn!(
                "tenure was scheduled {delay:.1?} late, which exceeds --kill-margin {margin:?}: the \
                 command could outlive its lease; raise the margin, or provide more CPU"
            );
        }
    }

    pub(super) fn is_armed(&self) -> bool {
        self.armed_deadline.is_some()
    }

    /// Passes the state machine's deadline to the safeguards, with the tenure's token and lock.
    pub(super) fn arm(
        &mut self,
        machine: &StateMachine,
        front: &FrontHandle,
        token: Option<Token>,
        lock: Option<&OwnedFd>,
    ) {
        let armed_deadline = machine.armed_deadline();
        // A supervisor that is killing is responsive, and must survive to report the outcome. The
        // timer is rearmed after the kill, even if the deadline has not changed.
        let timer_deadline = armed_deadline.filter(|_| !machine.is_killing());
        self.kill_timer.set(timer_deadline.map(|deadline| self.budget.kill_timer_at(deadline)));
        if armed_deadline == self.armed_deadline {
            return;
        }
        if armed_deadline.is_some() != self.armed_deadline.is_some() {
            self.deadman.arm(armed_deadline.is_some());
        }
        self.armed_deadline = armed_deadline;
        let kill_at = armed_deadline.map(|deadline| self.budget.front_kill_at(deadline));
        if let Err(error) = self.shm.write(kill_at) {
            // The front process still gets the deadline by message.
            tracing::error!(%error, "cannot write to shared memory");
        }
        let Some(kill_at) = kill_at else {
            self.lock_is_shared = false;
            self.set_group(None);
            return front.send(&Message::Disarmed);
        };
        debug_assert!(token.is_some(), "work runs only during a tenure");
        let token = token.unwrap_or_default();
        let message = Message::Armed { kill_at, token, cgroup: self.cgroup() };
        let lock = lock.filter(|_| !self.lock_is_shared);
        self.lock_is_shared |= front.send_with_fd(&message, lock.map(AsFd::as_fd));
    }

    /// Disarms the kill timer, because a hard kill can take a long time.
    pub(super) fn disarm_kill_timer(&mut self) {
        self.kill_timer.set(None);
    }
}
