//! Runs blocking work on a thread that shares the tenure with the `Leadership`.
//!
//! A thread cannot be dropped like a future. So when the `Leadership` is dropped, the thread's checks
//! fail, and the tenure is released only at its end. That also holds while the runtime shuts down.

use core::{pin::pin, time::Duration};
use tokio::sync::mpsc::UnboundedSender;

use super::Lead;
use crate::{lease_worker::WorkerCommand, tenure::Ownership};

/// A thread that takes longer to end is logged.
const QUIET_WAIT_TIME: Duration = Duration::from_secs(1);

struct ThreadGuard {
    lead: Lead,
    /// Keeps the lease worker running, and so the lease renewed.
    _commands: UnboundedSender<WorkerCommand>,
}

impl Drop for ThreadGuard {
    fn drop(&mut self) {
        let Lead { tenure, shared, .. } = &self.lead;
        if !tenure.change_ownership(Ownership::Both, Ownership::Leadership) {
            shared.release(tenure, None);
        }
    }
}

impl Lead {
    /// Returns `None` if the tenure or the runtime has ended before the work could start.
    pub(crate) async fn run_on_thread<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let thread = tokio::task::spawn_blocking(move || {
            let commands = self.shared.command_sender()?;
            self.tenure.change_ownership(Ownership::Leadership, Ownership::Both).then_some(())?;
            let guard = ThreadGuard { lead: self, _commands: commands };
            guard.lead.validate().is_ok().then(|| guard.lead.sync_scope(work))
        });
        thread.await.ok()?
    }

    /// Waits for the work's thread, if it has one. The `Leadership` must have been dropped.
    pub(crate) async fn join_thread(&self) {
        let ended = self.tenure.wait_for(|state| state.ownership == Ownership::Released);
        self.wait_for_thread(ended).await;
    }

    /// Warns if the thread, whose checks are failing, takes long to end.
    pub(crate) async fn wait_for_thread<T>(&self, ended: impl Future<Output = T>) -> T {
        let mut ended = pin!(ended);
        if let Some(output) = self.shared.timers.timeout(QUIET_WAIT_TIME, &mut ended).await {
            return output;
        }
        tracing::warn!(election = %self.election(), "waiting for blocking work to return");
        ended.await
    }
}
