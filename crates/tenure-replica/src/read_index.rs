//! Read-index rounds, in which a quorum confirms that the leader is still the leader.
//!
//! A renewal is acknowledged, and a read is linearizable, only if the quorum leader heard from a
//! quorum *after* it received the request. One round serves all requests that arrived before it
//! started. Source: D. Ongaro, "Consensus: Bridging Theory and Practice", section 6.4.

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{Backoff, Moment, NodeId, SessionId, hash::mix64};

/// A read-index request from one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReadRequest {
    pub(crate) from: NodeId,
    pub(crate) number: u64,
    pub(crate) sessions: Vec<SessionId>,
}

/// The quorum leader's read-index state.
#[derive(Debug, Default)]
pub(crate) struct ReadIndex {
    last_round: u64,
    waiting: Vec<ReadRequest>,
    /// A waiting request cannot wait for the next heartbeat.
    is_urgent: bool,
    in_flight: BTreeMap<u64, (Moment, Vec<ReadRequest>)>,
}

impl ReadIndex {
    /// Queues a request. If `is_urgent` is set, a round starts without waiting for a heartbeat.
    pub(crate) fn enqueue(&mut self, request: ReadRequest, is_urgent: bool) {
        self.is_urgent |= is_urgent;
        self.waiting.push(request);
    }

    /// Returns the number of a round to start now, if one is needed. While a round is in flight the
    /// next one waits, so that requests are batched. After `timeout` the round is considered lost.
    ///
    /// Renewals can wait for the next heartbeat, since holders count from when they sent them. The
    /// round then shares that heartbeat and costs no extra message. Reads do not wait, nor do
    /// leases that last only a few heartbeats. With `is_measuring`, every heartbeat starts a round,
    /// even without requests.
    pub(crate) fn next_round(
        &mut self,
        now: Moment,
        timeout: Duration,
        heartbeat_is_due: bool,
        is_measuring: bool,
    ) -> Option<u64> {
        let is_blocked =
            self.in_flight.values().next_back().is_some_and(|(at, _)| now.since(*at) < timeout);
        let is_needed = if heartbeat_is_due {
            is_measuring || !self.waiting.is_empty()
        } else {
            self.is_urgent
        };
        if !is_needed || is_blocked {
            return None;
        }
        self.last_round += 1;
        Some(self.last_round)
    }

    /// Assigns all waiting requests to the round that just started.
    pub(crate) fn on_round_started(&mut self, round: u64, now: Moment) {
        debug_assert!(
            self.in_flight.last_key_value().is_none_or(|(last_round, _)| *last_round < round),
            "a request joins only a round that starts after it arrived"
        );
        self.is_urgent = false;
        self.in_flight.insert(round, (now, std::mem::take(&mut self.waiting)));
    }

    pub(crate) fn started_at(&self, round: u64) -> Option<Moment> {
        self.in_flight.get(&round).map(|(at, _)| *at)
    }

    /// Returns the requests that a confirmed round completes.
    pub(crate) fn on_round_confirmed(&mut self, round: u64) -> Vec<ReadRequest> {
        // A newer round also confirms older ones that were lost.
        let later_rounds = self.in_flight.split_off(&(round + 1));
        let completed = std::mem::replace(&mut self.in_flight, later_rounds);
        completed.into_values().flat_map(|(_, reads)| reads).collect()
    }
}

/// Identifies a client request that is waiting at this node: the client's connection and its
/// request number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Waiter {
    pub(crate) client: u64,
    pub(crate) number: u64,
}

/// Arrival time, waiter, and the sessions to renew. A plain read has no sessions.
type PendingRead = (Moment, Waiter, Vec<SessionId>);

#[derive(Debug)]
struct Batch {
    sent_at: Moment,
    /// When to resend the batch if it is unconfirmed.
    retry_at: Moment,
    backoff: Backoff,
    waiters: Vec<PendingRead>,
    /// Set once confirmed: the read index, and the sessions that are closed.
    confirmed: Option<(u64, Vec<SessionId>)>,
}

/// The requesting side: batches the reads and renewals of this node's clients while one batch is in
/// flight.
///
/// **Invariant:** request numbers are never reused across restarts. A response can be in flight for
/// longer than a restart takes. If it were matched to a later request, it would acknowledge
/// renewals that no quorum has seen.
#[derive(Debug)]
pub(crate) struct PendingReads {
    last_number: u64,
    /// Unsent requests. The queues are separate because thousands of renewals may be waiting, and
    /// the replica checks for reads after every input.
    reads: Vec<PendingRead>,
    renewals: Vec<PendingRead>,
    in_flight: BTreeMap<u64, Batch>,
    /// A lower bound on the arrival time of all pending requests.
    oldest_requested_at: Option<Moment>,
}

/// The response for one client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Confirmation {
    pub(crate) waiter: Waiter,
    pub(crate) closed_sessions: Vec<SessionId>,
}

impl PendingReads {
    /// `seed` should differ on every start. If it does not, `now` still does.
    pub(crate) fn new(seed: u64, now: Moment) -> Self {
        // Similar seeds must give distant numbers.
        let number = mix64(seed ^ now.as_nanos().rotate_left(32));
        // Leave headroom, so that the counter cannot overflow.
        Self::starting_after(number >> 1)
    }

    fn starting_after(last_number: u64) -> Self {
        let reads = Vec::new();
        let renewals = Vec::new();
        Self { last_number, reads, renewals, in_flight: BTreeMap::new(), oldest_requested_at: None }
    }

    fn queue(&mut self, is_renewal: bool) -> &mut Vec<PendingRead> {
        if is_renewal { &mut self.renewals } else { &mut self.reads }
    }

    pub(crate) fn enqueue(&mut self, waiter: Waiter, sessions: Vec<SessionId>, now: Moment) {
        self.oldest_requested_at.get_or_insert(now);
        self.queue(!sessions.is_empty()).push((now, waiter, sessions));
    }

    /// Returns the next batch to send: reads first, then renewals, each unless a batch of the same
    /// kind has been in flight for less than `timeout`. The two kinds are independent, because the
    /// quorum leader delays renewals until a heartbeat.
    ///
    /// An older batch may be lost, and is resent with backoff under its original number, so that a
    /// response that is merely slow still counts. Whichever copy the leader responds to, it
    /// received that copy after the clients' requests arrived.
    pub(crate) fn next(&mut self, now: Moment, timeout: Duration) -> Option<(u64, Vec<SessionId>)> {
        [false, true].into_iter().find_map(|is_renewal| self.next_batch(is_renewal, now, timeout))
    }

    fn next_batch(
        &mut self,
        is_renewal: bool,
        now: Moment,
        timeout: Duration,
    ) -> Option<(u64, Vec<SessionId>)> {
        let mut waiting =
            self.in_flight.iter_mut().filter(|(_, batch)| batch.is_pending(is_renewal));
        if let Some((&number, batch)) = waiting.find(|(_, batch)| batch.retry_at <= now) {
            batch.retry_at = now + batch.backoff.next_delay();
            return Some((number, batch.sessions()));
        }
        if self.newest_sent_at(is_renewal).is_some_and(|sent_at| now.since(sent_at) < timeout) {
            return None;
        }
        let waiters = std::mem::take(self.queue(is_renewal));
        if waiters.is_empty() {
            return None;
        }
        self.last_number += 1;
        let mut backoff = Backoff::new(timeout, Duration::MAX);
        let retry_at = now + backoff.next_delay();
        let batch = Batch { sent_at: now, retry_at, backoff, waiters, confirmed: None };
        let sessions = batch.sessions();
        self.in_flight.insert(self.last_number, batch);
        Some((self.last_number, sessions))
    }

    /// When the newest unconfirmed batch of this kind was first sent.
    fn newest_sent_at(&self, is_renewal: bool) -> Option<Moment> {
        let waiting = self.in_flight.values().filter(|batch| batch.is_pending(is_renewal));
        waiting.map(|batch| batch.sent_at).max()
    }

    /// When [`PendingReads::next`] will next have a batch to send.
    pub(crate) fn next_deadline(&self, timeout: Duration) -> Option<Moment> {
        let unconfirmed = self.in_flight.values().filter(|batch| batch.confirmed.is_none());
        let next_retry = unconfirmed.map(|batch| batch.retry_at).min();
        let queued_deadline = |is_renewal: bool, queue: &[PendingRead]| {
            self.newest_sent_at(is_renewal)
                .filter(|_| !queue.is_empty())
                .map(|sent_at| sent_at + timeout)
        };
        let deadlines = [
            next_retry,
            queued_deadline(false, &self.reads),
            queued_deadline(true, &self.renewals),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Records the quorum leader's response.
    pub(crate) fn on_response(&mut self, number: u64, index: u64, closed_sessions: Vec<SessionId>) {
        if let Some(batch) = self.in_flight.get_mut(&number) {
            batch.confirmed = Some((index, closed_sessions));
        }
    }

    /// Removes and returns the confirmations whose read index is applied.
    pub(crate) fn take_ready(&mut self, applied: u64) -> Vec<Confirmation> {
        let mut ready = Vec::new();
        self.in_flight.retain(|_, batch| {
            let Some((index, closed_sessions)) = &batch.confirmed else { return true };
            if *index > applied {
                return true;
            }
            for (_, waiter, sessions) in &batch.waiters {
                let closed_sessions =
                    sessions.iter().filter(|id| closed_sessions.contains(id)).copied().collect();
                ready.push(Confirmation { waiter: *waiter, closed_sessions });
            }
            false
        });
        ready
    }

    /// Drops requests older than `timeout` and returns their waiters.
    pub(crate) fn expire(&mut self, now: Moment, timeout: Duration) -> Vec<Waiter> {
        // Fast path: this runs after every input, and thousands of renewals may be waiting.
        if self.oldest_requested_at.is_none_or(|oldest| now.since(oldest) < timeout) {
            return Vec::new();
        }
        let mut expired = Vec::new();
        let mut oldest = None;
        let mut keep = |(requested_at, waiter, _): &PendingRead| {
            let keep = now.since(*requested_at) < timeout;
            if keep {
                oldest =
                    Some(oldest.map_or(*requested_at, |oldest: Moment| oldest.min(*requested_at)));
            } else {
                expired.push(*waiter);
            }
            keep
        };
        self.reads.retain(&mut keep);
        self.renewals.retain(&mut keep);
        for batch in self.in_flight.values_mut() {
            batch.waiters.retain(&mut keep);
        }
        self.in_flight.retain(|_, batch| !batch.waiters.is_empty());
        self.oldest_requested_at = oldest;
        expired
    }

    /// Requeues unconfirmed batches for a new quorum leader.
    pub(crate) fn requeue_in_flight(&mut self) {
        for (number, batch) in core::mem::take(&mut self.in_flight) {
            if batch.confirmed.is_some() {
                self.in_flight.insert(number, batch);
                continue;
            }
            let queue = if batch.is_renewal() { &mut self.renewals } else { &mut self.reads };
            queue.extend(batch.waiters);
        }
    }
}

impl Batch {
    /// Whether the batch is unconfirmed and of the given kind.
    fn is_pending(&self, is_renewal: bool) -> bool {
        self.confirmed.is_none() && self.is_renewal() == is_renewal
    }

    /// All requests in a batch are of the same kind.
    fn is_renewal(&self) -> bool {
        self.waiters.first().is_some_and(|(_, _, sessions)| !sessions.is_empty())
    }

    /// The sessions to renew, deduplicated.
    fn sessions(&self) -> Vec<SessionId> {
        let mut sessions: Vec<_> =
            self.waiters.iter().flat_map(|(_, _, sessions)| sessions.iter().copied()).collect();
        sessions.sort_unstable();
        sessions.dedup();
        sessions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::Incarnation;

    const TIMEOUT: Duration = Duration::from_millis(10);

    fn read_request(sessions: u32) -> ReadRequest {
        let process = Incarnation::from_random(1);
        let sessions = (1..=sessions).map(|number| SessionId { process, number }).collect();
        ReadRequest { from: NodeId::new(1).unwrap(), number: 7, sessions }
    }

    #[test]
    fn renewals_wait_for_a_heartbeat_but_reads_do_not() {
        let mut read_index = ReadIndex::default();
        let now = Moment::from_nanos(1);
        read_index.enqueue(read_request(1), false);
        assert_eq!(read_index.next_round(now, TIMEOUT, false, false), None);
        assert_eq!(read_index.next_round(now, TIMEOUT, true, false), Some(1));
        read_index.on_round_started(1, now);
        read_index.enqueue(read_request(0), true);
        // The first round is in flight, and times out later.
        assert_eq!(read_index.next_round(now, TIMEOUT, false, false), None);
        let now = now + TIMEOUT;
        assert_eq!(read_index.next_round(now, TIMEOUT, false, false), Some(2));
        read_index.on_round_started(2, now);
        assert_eq!(read_index.on_round_confirmed(2).len(), 2);
    }

    /// The first request gets number 1.
    fn pending_reads() -> PendingReads {
        PendingReads::starting_after(0)
    }

    #[test]
    fn response_from_before_a_restart_is_ignored() {
        let now = Moment::from_nanos(1);
        let waiter = Waiter { client: 1, number: 1 };
        let send_request = |seed: u64, at: Moment| {
            let mut reads = PendingReads::new(seed, at);
            reads.enqueue(waiter, read_request(1).sessions, at);
            let (number, _) = reads.next(at, TIMEOUT).expect("a batch is due");
            (reads, number)
        };
        let (_, previous) = send_request(7, now);
        // A different seed or, on a host without randomness, a different time.
        for (seed, at) in [(8, now), (7, now + TIMEOUT)] {
            let (mut reads, number) = send_request(seed, at);
            assert!(number.abs_diff(previous) > 1_000_000, "{number} is near {previous}");
            reads.on_response(previous, 5, Vec::new());
            assert_eq!(reads.take_ready(5), []);
            reads.on_response(number, 5, Vec::new());
            assert_eq!(reads.take_ready(5), [Confirmation { waiter, closed_sessions: Vec::new() }]);
        }
    }

    #[test]
    fn requests_expire_after_the_timeout() {
        let mut reads = pending_reads();
        let now = Moment::from_nanos(1);
        let waiter = |number| Waiter { client: 1, number };
        reads.enqueue(waiter(1), read_request(1).sessions, now);
        assert!(reads.next(now, TIMEOUT).is_some());
        reads.enqueue(waiter(2), Vec::new(), now + TIMEOUT / 2);
        assert_eq!(reads.expire(now + TIMEOUT / 2, TIMEOUT), []);
        assert_eq!(reads.expire(now + TIMEOUT, TIMEOUT), [waiter(1)]);
        assert_eq!(reads.expire(now + TIMEOUT, TIMEOUT), []);
        assert_eq!(reads.expire(now + TIMEOUT * 3 / 2, TIMEOUT), [waiter(2)]);
        reads.enqueue(waiter(3), Vec::new(), now + TIMEOUT * 2);
        assert_eq!(reads.expire(now + TIMEOUT * 3, TIMEOUT), [waiter(3)]);
    }

    #[test]
    fn read_does_not_queue_behind_renewals() {
        let mut reads = pending_reads();
        let now = Moment::from_nanos(1);
        let waiter = |number| Waiter { client: 1, number };
        let renewed = read_request(2).sessions;
        reads.enqueue(waiter(1), renewed.clone(), now);
        assert_eq!(reads.next(now, TIMEOUT), Some((1, renewed.clone())));
        reads.enqueue(waiter(2), Vec::new(), now);
        reads.enqueue(waiter(3), renewed.clone(), now);
        // Sent separately, so that the quorum leader treats it as urgent.
        assert_eq!(reads.next(now, TIMEOUT), Some((2, Vec::new())));
        assert_eq!(reads.next(now, TIMEOUT), None);
        // Both may be lost: each is resent under its number, and the queued renewal is sent too.
        let now = now + TIMEOUT;
        assert_eq!(reads.next(now, TIMEOUT), Some((2, Vec::new())));
        assert_eq!(reads.next(now, TIMEOUT), Some((1, renewed.clone())));
        assert_eq!(reads.next(now, TIMEOUT), Some((3, renewed)));
        assert_eq!(reads.next(now, TIMEOUT), None);
    }

    #[test]
    fn response_after_retries_is_accepted() {
        let mut reads = pending_reads();
        let mut now = Moment::from_nanos(1);
        let waiter = Waiter { client: 1, number: 1 };
        reads.enqueue(waiter, read_request(1).sessions, now);
        let (number, sessions) = reads.next(now, TIMEOUT).expect("a batch is due");
        // It is resent with backoff until a response arrives.
        for backoff in [1, 2, 4] {
            let due = now + TIMEOUT * backoff;
            assert_eq!(reads.next_deadline(TIMEOUT), Some(due));
            assert_eq!(reads.next(due, TIMEOUT), Some((number, sessions.clone())));
            assert_eq!(reads.next(due, TIMEOUT), None);
            now = due;
        }
        reads.on_response(number, 5, Vec::new());
        assert_eq!(reads.take_ready(4), []);
        assert_eq!(reads.take_ready(5), [Confirmation { waiter, closed_sessions: Vec::new() }]);
        // Responses to the duplicates are ignored.
        reads.on_response(number, 6, Vec::new());
        assert_eq!(reads.take_ready(6), []);
    }
}
