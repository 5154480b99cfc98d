//! Tells the work's own handles from others, because only its calls say how the work is doing.

use std::sync::Arc;

use super::Lead;
use crate::tenure::Tenure;

tokio::task_local! {
    /// The handle of the work that is running on this thread.
    static CURRENT_WORK: Lead;
}

/// Who uses a [`Lead`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A service or a job. Once it has seen any reason to stop, it has not finished.
    Supervised,
    /// Any other holder, such as a lock's body. Its caller gets the result even after a failed check.
    Holder,
    /// Code outside the work, such as a request handler. Its checks are no progress.
    Bystander,
}

impl Role {
    /// The role of a caller that looks this tenure up by name.
    pub(crate) fn of_caller(tenure: &Arc<Tenure>) -> Self {
        let role =
            CURRENT_WORK.try_with(|work| Arc::ptr_eq(&work.tenure, tenure).then_some(work.role));
        role.ok().flatten().unwrap_or(Self::Bystander)
    }
}

impl Lead {
    pub(crate) fn with_role(&self, role: Role) -> Self {
        Self { role, ..self.clone() }
    }

    /// Runs the work to which this handle belongs: see [`Role::of_caller`].
    pub(crate) fn scope<W: Future>(self, work: W) -> impl Future<Output = W::Output> {
        CURRENT_WORK.scope(self, work)
    }

    /// [`Lead::scope`] for blocking work.
    pub(crate) fn sync_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT_WORK.sync_scope(self.clone(), work)
    }

    pub(crate) fn on_stop_seen(&self) {
        if self.role == Role::Supervised {
            self.tenure.mark_stop_observed();
        }
    }
}
