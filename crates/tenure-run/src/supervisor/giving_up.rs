//! Lets a lock that has given up its wait exit in time, and still hold nothing.
//!
//! A slow store may grant the lock after that exit, and it would then stay taken for a lease. So only the
//! front process exits. The supervisor stays until it has left the queue, for about another second at most.

use std::{fs::File, time::Duration};

use rustix::stdio::{dup2_stderr, dup2_stdout};
use tenure_command::output::queue;
use tenure_core::Moment;

use super::Supervisor;
use crate::{
    ipc::Message,
    machine::{Phase, StopCause},
    store::StoreEvent,
};

/// A lock exits within a second of the end of its `--wait`.
const MAX_OVERRUN: Duration = Duration::from_millis(950);

impl Supervisor {
    /// When to exit although the store has not confirmed the withdrawal. A job waits for that, because it may
    /// have taken its slot, and so does a node, whose ports the next start needs.
    pub(super) fn leave_deadline(&self) -> Option<Moment> {
        let has_given_up = self.machine.phase() == Phase::Releasing
            && matches!(self.machine.cause(), Some(StopCause::TimedOut | StopCause::LeaderUnknown));
        let settings = &self.settings;
        let has_limit = settings.options.timing.wait.is_some()
            && settings.job.slot.is_none()
            && settings.store.voter_count().is_none();
        Some(self.machine.wait_ends_at().filter(|_| has_given_up && has_limit)? + MAX_OVERRUN)
    }

    /// Lets the front process exit, and waits for the store thread.
    pub(super) fn leave_in_background(&mut self, code: u8) {
        queue::flush();
        // The other processes of a pipeline wait until nobody has their pipes open.
        if let Ok(null) = File::options().write(true).open("/dev/null") {
            let _ = (dup2_stdout(&null), dup2_stderr(&null));
            self.workload.children.replace_stdin(null.into());
        }
        self.workload.front.send(&Message::GaveUp(code));
        self.candidacy.wait_for(|event| matches!(event, StoreEvent::Released));
    }
}
