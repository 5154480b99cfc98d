//! Write requests from this node's clients that are waiting for their outcome.
//!
//! A request is forwarded to the quorum leader, and retried after a timeout or a leader change.
//! This node learns the outcome by *applying* the entry, so the client's next read here sees its
//! write. **Invariant:** a request without an outcome is reported as unknown, never as rejected.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{Backoff, Moment, RequestId, WallTime};

use crate::{ForwardedWrite, WriteRequest, read_index::Waiter};

#[derive(Debug)]
struct PendingWrite {
    waiters: Vec<Waiter>,
    wall_time: WallTime,
    write: WriteRequest,
    received_at: Moment,
    /// When to resend the request. `None` if it was not sent yet.
    retry_at: Option<Moment>,
    backoff: Backoff,
}

/// Pending writes by request ID. Ten thousand may be pending and the replica polls after every
/// input, so polling only visits the requests that it returns.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites {
    pending: BTreeMap<RequestId, PendingWrite>,
    /// Requests that wait for an in-flight slot, by arrival time.
    unsent: BTreeSet<(Moment, RequestId)>,
    /// Requests that were sent, by retry time.
    in_flight: BTreeSet<(Moment, RequestId)>,
    /// All requests in arrival order, including some that have completed.
    by_age: VecDeque<(Moment, RequestId)>,
    /// Bytes sent in the current interval, and when that interval ends.
    burst: (usize, Moment),
}

/// Maximum number of pending writes per node. Further ones are rejected.
const MAX_PENDING: usize = 65_536;
/// Maximum number of writes in flight to the quorum leader. With a hundred thousand in flight, all
/// would be retried before the leader reached the last, and the leader would never catch up.
const MAX_IN_FLIGHT: usize = 1024;
/// The delay grows, so that retries do not add to an overload.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));
/// Bytes to send per interval. Forty large writes would overflow the peer's send queue and displace
/// all other frames to the quorum leader.
const MAX_BURST_BYTES: usize = 8 << 20;

impl PendingWrites {
    /// Adds a write request. Returns `false` if too many are pending.
    pub(crate) fn add(
        &mut self,
        request: RequestId,
        waiter: Waiter,
        at: WallTime,
        write: WriteRequest,
        now: Moment,
    ) -> bool {
        if let Some(pending) = self.pending.get_mut(&request) {
            pending.waiters.push(waiter);
            return true;
        }
        if self.pending.len() >= MAX_PENDING {
            return false;
        }
        let pending = PendingWrite {
            waiters: vec![waiter],
            wall_time: at,
            write,
            received_at: now,
            retry_at: None,
            backoff: RETRY_BACKOFF,
        };
        self.pending.insert(request, pending);
        self.unsent.insert((now, request));
        self.by_age.push_back((now, request));
        true
    }

    /// Returns the next request to send to the quorum leader now. At most `MAX_BURST_BYTES` bytes
    /// are sent per `interval`.
    pub(crate) fn next_due(&mut self, now: Moment, interval: Duration) -> Option<ForwardedWrite> {
        let next @ (_, request) = self.peek_next().filter(|(at, _)| *at <= now)?;
        if self.burst.1 <= now {
            self.burst = (0, now + interval);
        }
        if self.burst.0 >= MAX_BURST_BYTES {
            return None;
        }
        // The request is in one of the two sets.
        self.unsent.remove(&next);
        self.in_flight.remove(&next);
        debug_assert!(self.pending.contains_key(&request), "both sets index only pending writes");
        let pending = self.pending.get_mut(&request)?;
        self.burst.0 += pending.write.approx_size();
        let retry_at = now + pending.backoff.next_delay();
        pending.retry_at = Some(retry_at);
        self.in_flight.insert((retry_at, request));
        Some(ForwardedWrite { request, at: pending.wall_time, write: pending.write.clone() })
    }

    /// The next request to send, and when.
    fn peek_next(&self) -> Option<(Moment, RequestId)> {
        let first_unsent = self.unsent.first().filter(|_| self.in_flight.len() < MAX_IN_FLIGHT);
        first_unsent.into_iter().chain(self.in_flight.first()).min().copied()
    }

    /// Requeues all requests after a leader change.
    pub(crate) fn resend_all(&mut self) {
        self.in_flight.clear();
        for (request, pending) in &mut self.pending {
            (pending.retry_at, pending.backoff) = (None, RETRY_BACKOFF);
            self.unsent.insert((pending.received_at, *request));
        }
    }

    /// Removes a completed request and returns its waiters.
    pub(crate) fn take(&mut self, request: RequestId) -> Vec<Waiter> {
        let Some(pending) = self.pending.remove(&request) else { return Vec::new() };
        match pending.retry_at {
            Some(retry_at) => self.in_flight.remove(&(retry_at, request)),
            None => self.unsent.remove(&(pending.received_at, request)),
        };
        debug_assert!(
            self.pending.len() == self.unsent.len() + self.in_flight.len(),
            "every pending write is in exactly one of the two sets"
        );
        pending.waiters
    }

    /// Drops requests older than `timeout` and returns their waiters. Their outcome is unknown.
    pub(crate) fn expire(&mut self, now: Moment, timeout: Duration) -> Vec<Waiter> {
        let mut expired = Vec::new();
        while let Some((received_at, request)) = self.by_age.front().copied() {
            // The same request ID may have been added again since.
            let is_pending =
                self.pending.get(&request).is_some_and(|entry| entry.received_at == received_at);
            if is_pending && now.since(received_at) < timeout {
                break;
            }
            self.by_age.pop_front();
            if is_pending {
                expired.append(&mut self.take(request));
            }
        }
        expired
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        let (sent_bytes, burst_ends_at) = self.burst;
        let next = self.peek_next().map(|(at, _)| at);
        next.map(|at| if sent_bytes >= MAX_BURST_BYTES { at.max(burst_ends_at) } else { at })
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        ElectionName, Incarnation,
        ledger::{
            Command,
            records::{Operation, Put, SessionBinding, Transaction},
        },
    };

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(50);

    fn request(number: u64) -> RequestId {
        RequestId { process: Incarnation::from_random(1), number }
    }

    fn sent_numbers(requests: &mut PendingWrites, now: Moment) -> Vec<u64> {
        let due = std::iter::from_fn(|| requests.next_due(now, INTERVAL));
        due.map(|write| write.request.number).collect()
    }

    /// Regression: all requests were sent, and all were retried before the leader reached the last.
    #[test]
    fn in_flight_writes_are_limited_and_each_outcome_frees_a_slot() {
        let mut requests = PendingWrites::default();
        let now = Moment::from_nanos(1);
        let limit = MAX_IN_FLIGHT as u64;
        for number in 0..10 * limit {
            let election = ElectionName::new("e").expect("a name");
            let write = WriteRequest::Command(Command::Pause { election });
            let waiter = Waiter { client: 1, number };
            assert!(requests.add(request(number), waiter, WallTime::default(), write, now));
        }
        assert_eq!(sent_numbers(&mut requests, now), (0..limit).collect::<Vec<_>>());
        assert!(requests.next_deadline() > Some(now));
        for number in 0..100 {
            assert_eq!(requests.take(request(number)), [Waiter { client: 1, number }]);
            assert_eq!(sent_numbers(&mut requests, now), [limit + number]);
        }
        // A new leader gets the oldest first.
        requests.resend_all();
        assert_eq!(sent_numbers(&mut requests, now), (100..100 + limit).collect::<Vec<_>>());
    }

    /// Regression: all were sent at once, and most were dropped, along with other frames.
    #[test]
    fn large_writes_are_sent_in_bursts() {
        let value = Some(vec![0_u8; 1 << 20].into());
        let put = Put { key: "a".into(), value, session: SessionBinding::Nothing, prev_kv: false };
        let then = vec![Operation::Put(put)];
        let write = WriteRequest::Command(Command::Transact(Transaction {
            then,
            ..Transaction::default()
        }));
        let mut requests = PendingWrites::default();
        let mut now = Moment::from_nanos(1);
        for number in 0..20 {
            let waiter = Waiter { client: 1, number };
            assert!(requests.add(request(number), waiter, WallTime::default(), write.clone(), now));
        }
        for count in [8, 8, 4] {
            assert_eq!(requests.next_deadline(), Some(now));
            assert_eq!(sent_numbers(&mut requests, now).len(), count);
            now = now + INTERVAL;
        }
    }
}
