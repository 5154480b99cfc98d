//! Waiters get a lock in the order in which they reached the store, and dead ones stall it only
//! briefly. Source: internals/stores.md.
//!
//! This knows nothing of places. It sees only when the store first heard of each waiter, and when the
//! lock was free.

use std::collections::BTreeMap;

use tenure_core::ElectionName;

use super::FirstViolation;

const ORDER: &str = "lock_order";
const STALL: &str = "lock_stall";

const MS: u64 = 1_000_000;
/// A waiter's place follows its refusal by a round trip, so closer arrivals may swap.
const MAX_ROUND_TRIP: u64 = 21 * MS;
/// A few round trips, the interval of these checks, and the drift of a second.
const MARGIN: u64 = 200 * MS;
/// How long a free lock may wait for the next poll.
const MAX_POLL_INTERVAL: u64 = 1000 * MS;
/// How long dead waiters may stall a lock: four seconds, on a clock that is 5 % slow.
const MAX_STALL: u64 = 4200 * MS;

#[derive(Debug, Default)]
struct Waiter {
    /// When the store first refused or listed it.
    reached_at: Option<u64>,
    /// It may have lost its place, or kept it.
    was_frozen: bool,
}

#[derive(Debug, Default)]
struct Lock {
    waiters: BTreeMap<usize, Waiter>,
    free_since: Option<u64>,
    /// Until when a fault excuses that the lock stays free.
    excused_until: u64,
}

impl Lock {
    /// The waiter that has a right to be next, and when it reached the store.
    fn first_waiter(&self) -> Option<(u64, usize)> {
        let healthy = self.waiters.iter().filter(|(_, waiter)| !waiter.was_frozen);
        healthy.filter_map(|(process, waiter)| Some((waiter.reached_at?, *process))).min()
    }
}

#[derive(Debug, Default)]
pub(crate) struct LockQueue {
    pub(super) violation: FirstViolation,
    locks: BTreeMap<ElectionName, Lock>,
    /// How long the store takes to answer an announcement. A waiter can say that it has left only after that.
    pub(crate) announcement_delay: u64,
}

impl LockQueue {
    fn lock(&mut self, election: &ElectionName) -> &mut Lock {
        self.locks.entry(election.clone()).or_default()
    }

    /// Only a wait that was reported here is checked.
    pub(crate) fn on_wait_started(&mut self, process: usize, election: &ElectionName) {
        self.lock(election).waiters.insert(process, Waiter::default());
    }

    pub(crate) fn on_reached_store(&mut self, now: u64, process: usize, election: &ElectionName) {
        if let Some(waiter) = self.lock(election).waiters.get_mut(&process) {
            waiter.reached_at.get_or_insert(now);
        }
    }

    /// Nobody is notified of that, so the next waiter finds out by polling.
    pub(crate) fn on_gave_up(&mut self, now: u64, process: usize, election: &ElectionName) {
        self.lock(election).waiters.remove(&process);
        self.excuse_departure(now, election);
    }

    fn excuse_departure(&mut self, now: u64, election: &ElectionName) {
        let noticed_at = now + self.announcement_delay + MAX_POLL_INTERVAL;
        let lock = self.lock(election);
        lock.excused_until = lock.excused_until.max(noticed_at);
    }

    pub(crate) fn on_frozen_or_killed(&mut self, now: u64, process: usize) {
        for lock in self.locks.values_mut() {
            lock.waiters.entry(process).and_modify(|waiter| waiter.was_frozen = true);
            lock.excused_until = now + MAX_STALL;
        }
    }

    pub(crate) fn on_granted(&mut self, now: u64, process: usize, election: &ElectionName) {
        // A place may have to wait for an earlier announcement of its waiter.
        let tolerance = MAX_ROUND_TRIP + self.announcement_delay;
        if self.announcement_delay > 0 {
            self.excuse_departure(now, election);
        }
        let lock = self.lock(election);
        lock.free_since = None;
        let Some(winner) = lock.waiters.remove(&process) else { return };
        if let Some((reached_at, first)) = lock.first_waiter()
            && reached_at + tolerance < winner.reached_at.unwrap_or(now)
        {
            let waited = (now - reached_at) / MS;
            let message =
                format!("p{process} got {election} before p{first}, which waits for {waited} ms");
            self.violation.record(ORDER, now, message);
        }
    }

    /// Call this often while the lock is free.
    pub(crate) fn on_free(&mut self, now: u64, election: &ElectionName, is_notified: bool) {
        let lock = self.lock(election);
        let free_since = *lock.free_since.get_or_insert(now);
        let Some((reached_at, first)) = lock.first_waiter() else { return };
        let poll_interval = if is_notified { 0 } else { MAX_POLL_INTERVAL };
        let due_at = lock.excused_until.max(free_since.max(reached_at) + poll_interval);
        if now > due_at + MARGIN {
            let stall = (now - free_since) / MS;
            let message =
                format!("{election} has been free for {stall} ms, although p{first} waits");
            self.violation.record(STALL, now, message);
        }
    }

    /// Stops checking the current waits.
    pub(crate) fn reset(&mut self) {
        self.locks.clear();
    }
}
