//! Distinguishes the `Lead` handles of the work itself from those of other code. Only the work's own calls
//! show whether it is alive, and whether it was told to stop.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering},
};

use tokio::task::futures::TaskLocalFuture;

use super::Lead;
use crate::{Elector, Lost, tenure::Tenure};

tokio::task_local! {
    /// The handles of the work that is running on this thread: several if it has taken a lock.
    static CURRENT_WORK: Vec<Lead>;
}

/// Who uses a [`Lead`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A service or a job. If it returns after it has seen a reason to stop, it counts as interrupted.
    Supervised,
    /// Any other work, such as a lock's. Its caller gets the result even after a failed check.
    Locked,
    /// The code that holds the `Leadership`.
    Holder,
    /// Code outside the work, such as a request handler.
    Bystander,
}

impl Role {
    /// The role of a caller that looks this tenure up by name.
    pub(crate) fn of_caller(tenure: &Arc<Tenure>) -> Self {
        let role = CURRENT_WORK.try_with(|handles| {
            handles.iter().find(|it| Arc::ptr_eq(&it.tenure, tenure)).map(|it| it.role)
        });
        role.ok().flatten().unwrap_or(Self::Bystander)
    }
}

impl Lead {
    pub(crate) fn with_role(&self, role: Role) -> Self {
        Self { role, ..self.clone() }
    }

    /// Whether the caller runs inside work that holds this election through this elector.
    pub(crate) fn is_held_by_caller(elector: &Elector, election: &str) -> bool {
        let is_held = |it: &Self| {
            Arc::ptr_eq(&it.shared, elector.shared()) && it.election().as_str() == election
        };
        CURRENT_WORK.try_with(|handles| handles.iter().any(is_held)).unwrap_or(false)
    }

    /// Runs the work to which this handle belongs: see [`Role::of_caller`].
    pub(crate) fn scope<W: Future>(
        self,
        work: impl FnOnce(Self) -> W,
    ) -> TaskLocalFuture<Vec<Self>, Pin<Box<W>>> {
        // Each enclosing future would otherwise copy the work, and a large one overflow the stack.
        let future = self.sync_scope(|| Box::pin(work(self.clone())));
        CURRENT_WORK.scope(self.with_outer_work(), future)
    }

    /// [`Lead::scope`] for blocking work.
    pub(crate) fn sync_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        self.tenure.mark_work_known();
        CURRENT_WORK.sync_scope(self.with_outer_work(), work)
    }

    fn with_outer_work(&self) -> Vec<Self> {
        let mut handles = CURRENT_WORK.try_with(Vec::clone).unwrap_or_default();
        handles.push(self.clone());
        handles
    }

    pub(crate) fn on_stop_seen(&self) {
        match self.role {
            Role::Supervised => self.tenure.mark_stop_observed(),
            Role::Locked => self.tenure.is_stop_seen_by_lock.store(true, Ordering::Relaxed),
            Role::Holder | Role::Bystander => {}
        }
    }

    /// Passes on the value of work that has just returned, unless that has outlasted its lock without seeing
    /// the loss. Another process may then have held the lock meanwhile, and only an error can tell the caller.
    pub(crate) fn unless_lost_unseen<T>(&self, value: T) -> Result<T, Lost> {
        let is_seen = self.tenure.is_stop_seen_by_lock.load(Ordering::Relaxed)
            || self.tenure.is_stop_observed();
        match self.validate() {
            Err(lost) if self.role == Role::Locked && !is_seen => Err(lost),
            _ => Ok(value),
        }
    }
}
