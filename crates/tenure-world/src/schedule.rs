//! The event queue of a simulation.

use std::{cmp::Ordering, collections::BinaryHeap};

struct Entry<E> {
    at: u64,
    seq: u64,
    event: E,
}

impl<E> PartialEq for Entry<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}
impl<E> Eq for Entry<E> {}
impl<E> PartialOrd for Entry<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<E> Ord for Entry<E> {
    /// Reversed for the max-heap: the earliest event is the greatest, and ties go to the first one
    /// scheduled.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.seq).cmp(&(self.at, self.seq))
    }
}

/// A queue of events, ordered by true time.
pub struct Schedule<E> {
    heap: BinaryHeap<Entry<E>>,
    last_seq: u64,
}

impl<E> Default for Schedule<E> {
    fn default() -> Self {
        Self { heap: BinaryHeap::new(), last_seq: 0 }
    }
}

impl<E> Schedule<E> {
    /// Schedules an event. Events with the same time run in the order in which they were scheduled.
    pub fn plan(&mut self, at: u64, event: E) {
        self.last_seq += 1;
        self.heap.push(Entry { at, seq: self.last_seq, event });
    }

    /// Pops the next event and its time, unless it is later than `until`.
    pub fn next(&mut self, until: u64) -> Option<(u64, E)> {
        if self.heap.peek()?.at > until {
            return None;
        }
        self.heap.pop().map(|entry| (entry.at, entry.event))
    }
}
