//! The safeguards kill the command when the supervisor cannot: its deadman thread, the kernel's
//! timer, the front and the backstop. All of them learn here what to kill, and by when.

use std::{
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
};

use tenure_command::error::{Failure, Outcome};
use tenure_core::{Moment, Token};

use super::front::Front;
use crate::{
    backstop::Ward,
    budget::Budget,
    cgroup::Group,
    contest::Lease,
    deadman::{Deadman, Fuse},
    link::Message,
    machine::Machine,
    settings::Settings,
    slate::Slate,
};

/// What each of them was told last.
pub(super) struct Safeguards {
    budget: Budget,
    /// The deadline before which everything must be dead, while anything may run.
    armed: Option<Moment>,
    deadman: Deadman,
    fuse: Fuse,
    /// Memory that the front reads when the supervisor says nothing any more.
    pub(super) slate: Slate,
    /// The front has its copy of the lock.
    lock_is_shared: bool,
    pub(super) backstop: Ward,
    group: Option<Group>,
}

impl Safeguards {
    pub(super) fn start(
        settings: &Settings,
        lease: &Lease,
        slate: Slate,
        backstop: Ward,
    ) -> Outcome<Self> {
        let budget = settings.budget;
        let group = settings.options.child.cgroup.then(Group::create).transpose()?;
        let cgroup = group.as_ref().map(|group| group.path().to_owned());
        let deadman = Deadman::start(lease.clone(), budget, cgroup, settings.realtime)?;
        let fuse = Fuse::new().map_err(|error| Failure::lacking("cannot make a timer", error))?;
        let (armed, lock_is_shared) = (None, false);
        Ok(Self { budget, armed, deadman, fuse, slate, lock_is_shared, backstop, group })
    }

    /// The control group in which everything runs, when there is one.
    pub(super) fn cgroup(&self) -> Option<PathBuf> {
        self.group.as_ref().map(|group| group.path().to_owned())
    }

    pub(super) fn is_armed(&self) -> bool {
        self.armed.is_some()
    }

    /// Passes the deadline of the machine on, with the tenure's token and its lock.
    pub(super) fn arm(
        &mut self,
        machine: &Machine,
        front: &Front,
        token: Option<Token>,
        lock: Option<&OwnedFd>,
    ) {
        let armed = machine.armed();
        // A supervisor that kills is alive, and must live on to tell the rest. What comes after the
        // kill is watched again, also without a renewal in between.
        let burns = armed.filter(|_| !machine.kills());
        self.fuse.set(burns.map(|deadline| self.budget.fuse_at(deadline)));
        if armed == self.armed {
            return;
        }
        if armed.is_some() != self.armed.is_some() {
            self.deadman.arm(armed.is_some());
        }
        self.armed = armed;
        let until = armed.map(|deadline| self.budget.guard_at(deadline));
        if let Err(error) = self.slate.write(until) {
            // The front still has the messages.
            tracing::error!(%error, "cannot write to shared memory");
        }
        let Some(until) = until else {
            self.lock_is_shared = false;
            self.backstop.names(None);
            return front.say(&Message::Disarmed);
        };
        let token = token.unwrap_or_default();
        let message = Message::Armed { until, token, cgroup: self.cgroup() };
        let lock = lock.filter(|_| !self.lock_is_shared);
        self.lock_is_shared |= front.hand(&message, lock.map(AsFd::as_fd));
    }

    /// Puts the kernel's timer out: a supervisor that kills may be at it for long.
    pub(super) fn spare_the_supervisor(&mut self) {
        self.fuse.set(None);
    }
}
