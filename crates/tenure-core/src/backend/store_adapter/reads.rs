//! Reads of elections. Reads that are due at the same time, or are queued together, share one operation.

use alloc::{collections::VecDeque, vec::Vec};
use core::num::NonZeroUsize;

use super::{
    super::{DEFAULT_READ_BATCH, StoreError},
    StoreAdapter, StoreOperation, StoreResponse,
    operations::PendingOperation,
};
use crate::{ElectionName, Moment};

/// A thousand separate reads can take longer than a lease, so that each state is outdated on arrival.
/// Beyond this many operations, elections therefore wait and then share one.
const MAX_CONCURRENT_READS: usize = 32;

#[derive(Debug)]
pub(super) struct ReadQueue {
    waiting: VecDeque<ElectionName>,
    /// The number of operations in flight.
    in_flight: usize,
    max_batch: NonZeroUsize,
}

impl ReadQueue {
    pub(super) fn new() -> Self {
        Self { waiting: VecDeque::new(), in_flight: 0, max_batch: DEFAULT_READ_BATCH }
    }

    pub(super) fn push(&mut self, election: ElectionName) {
        self.waiting.push_back(election);
    }
}

impl StoreAdapter {
    /// Reads at most this many elections in one operation.
    #[must_use]
    pub fn with_max_read_batch(mut self, max: NonZeroUsize) -> Self {
        self.reads.max_batch = max;
        self
    }

    /// Reads the waiting elections while there is capacity.
    pub(super) fn start_reads(&mut self) {
        while self.reads.in_flight < MAX_CONCURRENT_READS && !self.reads.waiting.is_empty() {
            let count = self.reads.waiting.len().min(self.reads.max_batch.get());
            let batch = Vec::from_iter(self.reads.waiting.drain(..count));
            // Computing a lock waiter's position makes a read more expensive. So read those elections in one
            // operation, and all others in another.
            let (in_turn, others): (Vec<_>, Vec<_>) =
                batch.into_iter().partition(|it| self.has_place(it));
            for elections in [in_turn, others].into_iter().filter(|it| !it.is_empty()) {
                self.reads.in_flight += 1;
                self.start_operation(
                    StoreOperation::Look(elections.clone()),
                    PendingOperation::Read(elections),
                );
            }
        }
    }

    pub(super) fn on_read_result(
        &mut self,
        elections: Vec<ElectionName>,
        result: Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        self.reads.in_flight -= 1;
        self.start_reads();
        let (mut states, error) = match result {
            Ok(StoreResponse::States(states)) => (states.into_iter(), None),
            other => (Vec::new().into_iter(), other.err()),
        };
        for election in elections {
            let state = states.next();
            debug_assert!(
                self.entries.get(&election).is_some_and(|entry| entry.is_in_flight),
                "an entry is kept while its operation is in flight"
            );
            let Some(entry) = self.entries.get_mut(&election) else { continue };
            entry.is_in_flight = false;
            if let Some(result) = state.as_ref().map(Ok).or(error.as_ref().map(Err))
                && entry.is_waiting()
            {
                let obstacle = entry.waiter.on_read(result);
                self.emit_obstacle(&election, obstacle);
            }
            match state {
                Some(state) => self.on_election_state(&election, state, now),
                None => self.retry_later(&election, now),
            }
        }
    }
}
