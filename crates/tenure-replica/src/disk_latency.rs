//! Measures a node's disk, including writes that have not finished: a hung disk finishes none.

use std::collections::VecDeque;

use core::time::Duration;
use tenure_core::Moment;

/// The writes in flight, and how long the last finished one took.
#[derive(Debug, Default)]
pub(crate) struct DiskLatency {
    /// The number and start of each log write in flight, oldest first.
    writes: VecDeque<(u64, Moment)>,
    probe_started_at: Option<Moment>,
    last_latency: Duration,
}

impl DiskLatency {
    pub(crate) fn on_write_started(&mut self, number: u64, now: Moment) {
        self.writes.push_back((number, now));
    }

    /// All writes up to `number` are durable.
    pub(crate) fn on_persisted(&mut self, number: u64, now: Moment) {
        let count = self.writes.partition_point(|(write, _)| *write <= number);
        if let Some((_, started_at)) = self.writes.drain(..count).next() {
            self.last_latency = now.since(started_at);
        }
    }

    pub(crate) fn set_probing(&mut self, is_probing: bool, now: Moment) {
        if let Some(started_at) = self.probe_started_at {
            self.last_latency = now.since(started_at);
        }
        self.probe_started_at = is_probing.then_some(now);
    }

    /// The latency of the last write, or the age of an unfinished one if that is more.
    pub(crate) fn get(&self, now: Moment) -> Duration {
        let oldest_write = self.writes.front().map(|(_, started_at)| *started_at);
        let unfinished = oldest_write.into_iter().chain(self.probe_started_at);
        unfinished.map(|started_at| now.since(started_at)).fold(self.last_latency, Duration::max)
    }
}
