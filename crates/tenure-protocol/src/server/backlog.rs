//! Updates that have not been pushed to watchers yet.
//!
//! A watcher of a hundred thousand elections cannot be sent all of them at once: they would
//! overflow the send queue, and the node must keep responding to heartbeats. The backlog stores
//! only names, and releases them in small batches with a delay after each.

use std::collections::{BTreeMap, VecDeque};

use core::time::Duration;
use tenure_core::{ByName, ElectionName, Moment, ledger::MAX_ELECTIONS};

use crate::wire::Reply;

const MAX_PUSHES_PER_BATCH: usize = 256;
/// Limits a batch that pushes little, because the client watches only a few of the scanned elections.
const MAX_SCANNED_PER_BATCH: usize = 32 * MAX_PUSHES_PER_BATCH;
/// The delay after a batch is this multiple of its duration, so watchers get at most a quarter of
/// the node's thread, however slow the host is.
const DELAY_FACTOR: u32 = 3;
/// The delay doubles, up to the maximum, while no client is reading.
const MIN_DELAY: Duration = Duration::from_millis(2);
const MAX_DELAY: Duration = Duration::from_millis(500);
/// Limit per client.
const MAX_DEFERRED_RESPONSES: usize = 1024;

/// The next item to send to a client.
#[derive(Debug, PartialEq)]
pub(super) enum BacklogEntry {
    Election(ElectionName),
    /// An election by its index in the list of all elections.
    ElectionAt(usize),
    Response(u64, Reply),
}

/// The backlog of one client.
#[derive(Debug, Clone, Default)]
struct ClientQueue {
    elections: VecDeque<ElectionName>,
    /// `elections` as a set, for deduplication.
    queued_set: ByName<()>,
    /// Queues a scan of all elections without storing their names: those below this index are still to be
    /// sent. The scan runs downwards so that it misses none, because removing an election moves the last
    /// one into its position.
    scan_remaining: usize,
    /// Number of elections dequeued so far.
    dequeued: usize,
    /// For each response: the value that `dequeued` must reach first, the request number and the
    /// reply.
    responses: VecDeque<(usize, u64, Reply)>,
}

impl ClientQueue {
    fn take(&mut self) -> Option<BacklogEntry> {
        if self
            .responses
            .front()
            .is_some_and(|(required_dequeued, ..)| *required_dequeued <= self.dequeued)
        {
            return self
                .responses
                .pop_front()
                .map(|(_, number, reply)| BacklogEntry::Response(number, reply));
        }
        if let Some(index) = self.scan_remaining.checked_sub(1) {
            (self.scan_remaining, self.dequeued) = (index, self.dequeued + 1);
            return Some(BacklogEntry::ElectionAt(index));
        }
        let election = self.elections.pop_front()?;
        let removed = self.queued_set.remove(&election);
        debug_assert!(removed.is_some(), "the set mirrors the queue");
        self.dequeued += 1;
        Some(BacklogEntry::Election(election))
    }

    /// The value of `dequeued` once all currently queued elections are dequeued.
    fn dequeued_when_drained(&self) -> usize {
        self.dequeued + self.scan_remaining + self.elections.len()
    }

    fn is_empty(&self) -> bool {
        self.dequeued_when_drained() == self.dequeued && self.responses.is_empty()
    }
}

/// The work done so far in one batch.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pushes: usize,
    scanned: usize,
}

impl Batch {
    pub(super) fn has_room(&self) -> bool {
        self.pushes < MAX_PUSHES_PER_BATCH && self.scanned < MAX_SCANNED_PER_BATCH
    }

    pub(super) fn record_scan(&mut self, is_pushed: bool) {
        self.scanned += 1;
        self.pushes += usize::from(is_pushed);
    }
}

/// The backlogs of all clients.
#[derive(Debug, Clone, Default)]
pub(super) struct Backlog {
    queues: BTreeMap<u64, ClientQueue>,
    /// The client that was served last.
    last_served: u64,
    delay: Duration,
    next_batch_at: Moment,
    /// When the last batch started, until its frames have been written.
    batch_started_at: Option<Moment>,
}

impl Backlog {
    fn queue(&mut self, client: u64) -> &mut ClientQueue {
        if !self.queues.contains_key(&client) {
            // Reset the backoff: a stalled client must not delay this one.
            self.next_batch_at = self.next_batch_at - self.delay.saturating_sub(MIN_DELAY);
            self.delay = MIN_DELAY;
        }
        self.queues.entry(client).or_default()
    }

    /// Whether a client's queue can take more names. Elections come and go, so without a limit a
    /// stalled prefix watcher would accumulate names forever.
    pub(super) fn has_room(&self, client: u64) -> bool {
        self.queues.get(&client).is_none_or(|queue| queue.elections.len() < MAX_ELECTIONS)
    }

    /// Whether this election is queued for any client.
    pub(super) fn contains(&self, election: &ElectionName) -> bool {
        self.queues.values().any(|queue| queue.queued_set.contains(election))
    }

    /// Queues an election. The client receives its state as of the time of sending.
    pub(super) fn add(&mut self, client: u64, election: &ElectionName) {
        let queue = self.queue(client);
        if queue.queued_set.insert(election.clone(), ()).is_none() {
            queue.elections.push_back(election.clone());
        }
    }

    /// Queues all elections, given their count.
    pub(super) fn add_all(&mut self, client: u64, elections: usize) {
        let queue = self.queue(client);
        queue.scan_remaining = elections;
        // The scan is sent before the elections queued by name, so deferred responses must wait for it too.
        let end = queue.dequeued_when_drained();
        queue.responses.iter_mut().for_each(|(required_dequeued, ..)| *required_dequeued = end);
    }

    /// Defers a response until the client's current backlog is sent. Returns the reply to send
    /// immediately, if any.
    pub(super) fn defer_response(
        &mut self,
        client: u64,
        number: u64,
        reply: Reply,
    ) -> Option<Reply> {
        let Some(queue) = self.queues.get_mut(&client) else { return Some(reply) };
        if queue.responses.len() >= MAX_DEFERRED_RESPONSES {
            let reason = String::from("this client has too many unread updates");
            return Some(Reply::Unavailable { why: reason });
        }
        queue.responses.push_back((queue.dequeued_when_drained(), number, reply));
        None
    }

    pub(super) fn remove_client(&mut self, client: u64) {
        self.queues.remove(&client);
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        (!self.queues.is_empty()).then_some(self.next_batch_at)
    }

    pub(super) fn begin_batch(&self, now: Moment) -> Option<Batch> {
        self.next_deadline().filter(|due| *due <= now).map(|_| Batch::default())
    }

    /// The clients with a backlog, starting after the one served last.
    pub(super) fn round_robin(&self) -> Vec<u64> {
        let later_clients = self.queues.range(self.last_served + 1..);
        later_clients
            .chain(self.queues.range(..=self.last_served))
            .map(|(client, _)| *client)
            .collect()
    }

    pub(super) fn take(&mut self, client: u64) -> Option<BacklogEntry> {
        let queue = self.queues.get_mut(&client)?;
        let entry = queue.take();
        if queue.is_empty() {
            self.queues.remove(&client);
        }
        self.last_served = client;
        entry
    }

    pub(super) fn end_batch(&mut self, batch: &Batch, now: Moment) {
        self.delay = if batch.scanned > 0 { MIN_DELAY } else { (self.delay * 2).min(MAX_DELAY) };
        (self.next_batch_at, self.batch_started_at) = (now + self.delay, Some(now));
    }

    /// Reports that the frames of the last batch have been written.
    pub(super) fn on_flushed(&mut self, now: Moment) {
        if let Some(batch_started_at) = self.batch_started_at.take() {
            self.next_batch_at =
                now + self.delay.max((now.since(batch_started_at) * DELAY_FACTOR).min(MAX_DELAY));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_waits_for_full_scan_even_if_scan_restarts() {
        let mut backlog = Backlog::default();
        let name = |text: &str| ElectionName::new(text).unwrap();
        backlog.add(1, &name("a"));
        backlog.add_all(1, 2);
        assert_eq!(backlog.defer_response(1, 7, Reply::Confirmed), None);
        assert_eq!(backlog.take(1), Some(BacklogEntry::ElectionAt(1)));
        backlog.add_all(1, 2);
        // Election b changed after the request arrived.
        backlog.add(1, &name("b"));
        let expected = [
            BacklogEntry::ElectionAt(1),
            BacklogEntry::ElectionAt(0),
            BacklogEntry::Election(name("a")),
            BacklogEntry::Response(7, Reply::Confirmed),
            BacklogEntry::Election(name("b")),
        ];
        assert_eq!(std::iter::from_fn(|| backlog.take(1)).collect::<Vec<_>>(), expected);
        assert_eq!(backlog.next_deadline(), None);
    }

    /// Regression: on a busy host a batch took longer than the delay, so batches ran back to back.
    #[test]
    fn delay_starts_after_flush_and_scales_with_batch_duration() {
        let mut backlog = Backlog::default();
        let batch_started_at = Moment::from_nanos(1 << 40);
        backlog.add_all(1, 9);
        let mut batch = backlog.begin_batch(batch_started_at).unwrap();
        let elapsed = MIN_DELAY * 5;
        batch.record_scan(true);
        backlog.end_batch(&batch, batch_started_at);
        backlog.on_flushed(batch_started_at + elapsed);
        backlog.on_flushed(batch_started_at + elapsed * 2);
        assert_eq!(backlog.next_deadline(), Some(batch_started_at + elapsed * 4));
    }

    #[test]
    fn stalled_client_backs_off_without_delaying_others() {
        let mut backlog = Backlog::default();
        let mut now = Moment::from_nanos(1 << 40);
        backlog.add_all(1, 9);
        for _ in 0..10 {
            let batch = backlog.begin_batch(now).unwrap();
            backlog.end_batch(&batch, now);
            assert!(backlog.begin_batch(now).is_none());
            now = backlog.next_deadline().unwrap();
        }
        backlog.end_batch(&Batch::default(), now);
        assert_eq!(backlog.next_deadline(), Some(now + MAX_DELAY));
        backlog.add_all(2, 9);
        assert_eq!(backlog.next_deadline(), Some(now + MIN_DELAY));
    }
}
