//! A log of events, and the means to wake the streams that read it.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_quorum::{clock, transport::random_u64, wire::Push};
use tokio::sync::watch;

use super::log::EventLog;

#[derive(Debug)]
pub(super) struct Feed {
    /// Distinguishes this feed's event ids from those of other feeds and processes.
    pub(super) id_prefix: String,
    pub(super) log: Mutex<EventLog>,
    /// Wakes the streams when the log grows. Each stream has a receiver, so this also counts them.
    pub(super) log_end: watch::Sender<u64>,
}

impl Feed {
    /// `capacity` is the number of events that the log keeps.
    pub(super) fn new(capacity: usize) -> Self {
        let id_prefix = random_u64().unwrap_or_else(|_| clock::monotonic_nanos());
        Self {
            id_prefix: format!("{:08x}", id_prefix >> 32),
            log: Mutex::new(EventLog::new(capacity)),
            log_end: watch::Sender::new(0),
        }
    }

    pub(super) fn apply(&self, push: &Arc<Push>) {
        let mut log = self.log.lock();
        log.apply(push);
        let end = log.end();
        drop(log);
        self.log_end.send_if_modified(|known| std::mem::replace(known, end) != end);
    }
}
