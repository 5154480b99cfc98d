//! A node's disk. Each batch is written atomically.

use std::collections::VecDeque;

use tenure_replica::{Persist, Restored};

/// A disk with a writer thread that groups waiting writes into one fsync.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    pub(crate) durable: Restored,
    waiting: VecDeque<Persist>,
    writing: Vec<Persist>,
    pub(crate) slow: bool,
    /// Minimum duration of an fsync, in nanoseconds.
    pub(crate) min_latency: u64,
}

impl Disk {
    pub(crate) fn is_idle(&self) -> bool {
        self.writing.is_empty()
    }

    /// Queues a write. Returns true if the disk is idle, so the caller must start it.
    pub(crate) fn write(&mut self, batch: Persist) -> bool {
        self.waiting.push_back(batch);
        self.writing.is_empty()
    }

    /// Starts the waiting writes and returns whether they need an fsync. Returns `None` if the disk
    /// is busy or nothing is waiting.
    pub(crate) fn begin(&mut self) -> Option<bool> {
        if !self.writing.is_empty() || self.waiting.is_empty() {
            return None;
        }
        self.writing.extend(self.waiting.drain(..));
        Some(self.writing.iter().any(|batch| batch.must_sync))
    }

    /// Completes the in-flight writes and returns the number of the last one.
    pub(crate) fn finish(&mut self) -> Option<u64> {
        let last = self.writing.last()?.number;
        for batch in std::mem::take(&mut self.writing) {
            self.durable.apply(batch);
        }
        Some(last)
    }

    /// Simulates a crash. The in-flight batch survives if `kept`; waiting writes are lost. Returns
    /// whether a batch was in flight.
    pub(crate) fn crash(&mut self, kept: bool) -> bool {
        self.waiting.clear();
        let was_writing = !self.writing.is_empty();
        if kept {
            _ = self.finish();
        } else {
            self.writing.clear();
        }
        was_writing
    }
}
