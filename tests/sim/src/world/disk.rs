//! A node's disk. Each batch is written atomically.

use std::collections::VecDeque;

use tenure_replica::{Persist, Restored};

/// A disk with a writer thread that groups waiting writes into one fsync.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    pub(crate) durable: Restored,
    queued: VecDeque<Persist>,
    in_flight: Vec<Persist>,
    pub(crate) is_slow: bool,
    /// No write completes while this is set.
    pub(crate) is_hung: bool,
    /// Minimum duration of an fsync, in nanoseconds.
    pub(crate) min_latency: u64,
    /// When the latest write completes, unless the disk hangs.
    pub(crate) busy_until: u64,
}

impl Disk {
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Queues a write. Returns true if the disk is idle, so the caller must start the write.
    pub(crate) fn write(&mut self, batch: Persist) -> bool {
        self.queued.push_back(batch);
        self.in_flight.is_empty()
    }

    /// Starts the waiting writes and returns whether they need an fsync. Returns `None` if the disk
    /// is busy or nothing is waiting.
    pub(crate) fn begin_write(&mut self) -> Option<bool> {
        if !self.in_flight.is_empty() || self.queued.is_empty() {
            return None;
        }
        self.in_flight.extend(self.queued.drain(..));
        Some(self.in_flight.iter().any(|batch| batch.must_sync))
    }

    /// Completes the in-flight writes and returns the number of the last one.
    pub(crate) fn finish_write(&mut self) -> Option<u64> {
        let last = self.in_flight.last()?.number;
        for batch in std::mem::take(&mut self.in_flight) {
            self.durable.apply(batch);
        }
        Some(last)
    }

    /// Simulates a crash. The in-flight batch survives if `write_survives`; waiting writes are lost. Returns
    /// whether a batch was in flight.
    pub(crate) fn crash(&mut self, write_survives: bool) -> bool {
        self.queued.clear();
        let was_writing = !self.in_flight.is_empty();
        if write_survives {
            _ = self.finish_write();
        } else {
            self.in_flight.clear();
        }
        was_writing
    }
}
