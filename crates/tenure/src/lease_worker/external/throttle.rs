//! Limits the operations in flight. A store that processes requests serially, for example because of
//! its disk, must not have many queued ahead of a renewal. Otherwise a thousand simultaneous campaigns
//! would make the first winners lose their leases.

use std::collections::{BTreeSet, VecDeque};

use tenure_core::backend::StoreOperation;

/// A queue of numbered operations.
#[derive(Debug)]
pub(super) struct Throttle {
    limit: usize,
    queued: VecDeque<(u64, StoreOperation)>,
    in_flight: BTreeSet<u64>,
}

impl Throttle {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, queued: VecDeque::new(), in_flight: BTreeSet::new() }
    }

    pub(super) fn push(&mut self, number: u64, operation: StoreOperation) {
        self.queued.push_back((number, operation));
    }

    /// The next operation, if it may start now.
    pub(super) fn start_next(&mut self) -> Option<(u64, StoreOperation)> {
        if self.in_flight.len() >= self.limit {
            return None;
        }
        self.queued.pop_front().inspect(|(number, _)| _ = self.in_flight.insert(*number))
    }

    pub(super) fn on_done(&mut self, number: u64) {
        self.in_flight.remove(&number);
    }
}
