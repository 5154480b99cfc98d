//! Limits the number of connections, and chooses which one to close when a new one arrives at the limit.
//!
//! A leader that cannot send a check loses its tenure, and a process that fails a probe is killed. So a
//! full port does not refuse a new connection, but closes another. It prefers that of a *reader*, which is
//! any client but a candidate, such as a dashboard. It never closes one with a candidate's request in
//! progress, and refuses the new one if it has only those.
//!
//! The process may run out of file descriptors first. A new connection then gets a *reserved* descriptor,
//! one of those that are kept for the node's own needs. Only a few connections may hold one, so they have a
//! limit of their own.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of connections on reserved descriptors. That is enough for probes, and leaves the node
/// nearly all of its reserve.
const MAX_RESERVED: usize = 4;
/// A new connection is idle until its request is read, so a full port prefers to close an active reader
/// while idle readers take less than a twelfth of it. That share must be less than the sixth that candidates
/// leave to others (`api/capacity.rs`).
const SPARE_DIVISOR: usize = 12;
/// Even the smallest port must leave a few new connections the time to send their requests.
const MIN_SPARE: usize = 4;

/// Hands out the connection permits of a port.
#[derive(Debug)]
pub(super) struct ConnectionLimiter {
    capacity: usize,
    table: Mutex<ConnectionTable>,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    by_id: BTreeMap<u64, ConnectionEntry>,
    /// A logical clock, also the source of connection ids.
    tick: u64,
}

#[derive(Debug)]
struct ConnectionEntry {
    /// The number of requests in progress.
    active_requests: usize,
    /// The tick at which the connection last became active or idle.
    since_tick: u64,
    /// Its latest request is a candidate's, and has not been refused.
    is_candidate: bool,
    has_requested: bool,
    /// Its file descriptor is a reserved one.
    is_reserved: bool,
    evict_notify: Arc<Notify>,
}

impl ConnectionTable {
    fn next_tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    /// Makes room for a new connection on an ordinary descriptor. Returns false if there is none.
    fn make_room(&mut self, capacity: usize) -> bool {
        self.by_id.len() < capacity || self.close_one(capacity, |_| true)
    }

    /// The same for one on a reserved descriptor.
    fn make_reserved_room(&mut self, capacity: usize) -> bool {
        // This frees an ordinary descriptor, so that the next client needs no reserved one.
        self.close_reader(capacity, |entry| !entry.is_reserved);
        let reserved = self.by_id.values().filter(|entry| entry.is_reserved).count();
        reserved < MAX_RESERVED || self.close_one(capacity, |entry| entry.is_reserved)
    }

    /// Closes one of the connections that `may_close` allows: a reader, or else the one that has been idle longest.
    fn close_one(&mut self, capacity: usize, may_close: fn(&ConnectionEntry) -> bool) -> bool {
        self.close_reader(capacity, may_close)
            || self.close_oldest(|entry| may_close(entry) && entry.is_idle())
    }

    /// Closes the reader that has been idle longest. But a leader's new connection looks like an idle reader.
    /// So while only a few are idle, this closes the reader that has been active longest instead.
    fn close_reader(&mut self, capacity: usize, may_close: fn(&ConnectionEntry) -> bool) -> bool {
        let is_reader = |entry: &ConnectionEntry| may_close(entry) && !entry.is_candidate;
        let idle = self.by_id.values().filter(|entry| is_reader(entry) && entry.is_idle());
        let closes_idle = idle.count() >= (capacity / SPARE_DIVISOR).max(MIN_SPARE);
        self.close_oldest(|entry| is_reader(entry) && entry.is_idle() == closes_idle)
    }

    /// Returns false if no connection matches.
    fn close_oldest(&mut self, matches: impl Fn(&ConnectionEntry) -> bool) -> bool {
        let entries = self.by_id.iter().filter(|(_, entry)| matches(entry));
        let Some((&id, entry)) = entries.min_by_key(|(_, entry)| entry.since_tick) else {
            return false;
        };
        entry.evict_notify.notify_one();
        self.by_id.remove(&id);
        true
    }
}

impl ConnectionEntry {
    fn is_idle(&self) -> bool {
        self.active_requests == 0
    }
}

impl ConnectionLimiter {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, table: Mutex::default() })
    }

    pub(super) fn is_full(&self) -> bool {
        self.table.lock().by_id.len() >= self.capacity
    }

    /// Clients keep their connections after a candidate has left. Each present candidate needs only one
    /// idle connection, for its checks, so older ones beyond their number count as those of readers.
    /// If that hits a present candidate, its next check gets a new connection.
    pub(super) fn forget_former_candidates(&self, candidates: usize) {
        let mut table = self.table.lock();
        let entries = table.by_id.values_mut();
        let mut idle = Vec::from_iter(entries.filter(|it| it.is_candidate && it.is_idle()));
        idle.sort_unstable_by_key(|entry| entry.since_tick);
        idle.into_iter().rev().skip(candidates).for_each(|entry| entry.is_candidate = false);
    }

    /// The permit for a new connection, whose descriptor may be a reserved one. `None` if the port is full,
    /// and no connection may be closed.
    pub(super) fn acquire(self: &Arc<Self>, is_reserved: bool) -> Option<ConnectionPermit> {
        let mut table = self.table.lock();
        let has_room = if is_reserved {
            table.make_reserved_room(self.capacity)
        } else {
            table.make_room(self.capacity)
        };
        if !has_room {
            return None;
        }
        let id = table.next_tick();
        let evict_notify = Arc::new(Notify::new());
        let entry = ConnectionEntry {
            active_requests: 0,
            since_tick: id,
            is_candidate: false,
            has_requested: false,
            is_reserved,
            evict_notify: Arc::clone(&evict_notify),
        };
        table.by_id.insert(id, entry);
        Some(ConnectionPermit { limiter: Arc::clone(self), id, evict_notify })
    }
}

/// The permit of one connection, released on drop.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
    evict_notify: Arc<Notify>,
}

impl ConnectionPermit {
    /// Marks the connection as active until the returned guard is dropped.
    pub(super) fn begin_request(&self, is_candidate: bool) -> ActiveRequest {
        let mut table = self.limiter.table.lock();
        let tick = table.next_tick();
        if let Some(entry) = table.by_id.get_mut(&self.id) {
            entry.active_requests += 1;
            (entry.has_requested, entry.is_candidate, entry.since_tick) =
                (true, is_candidate, tick);
        }
        ActiveRequest { limiter: Arc::clone(&self.limiter), id: self.id }
    }

    /// Whether the connection has sent any request.
    pub(super) fn has_requested(&self) -> bool {
        self.limiter.table.lock().by_id.get(&self.id).is_some_and(|entry| entry.has_requested)
    }

    /// Waits until the connection is evicted.
    pub(super) async fn evicted(&self) {
        self.evict_notify.notified().await;
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.table.lock().by_id.remove(&self.id);
    }
}

/// A guard for a request in progress.
#[derive(Debug)]
pub(super) struct ActiveRequest {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
}

impl ActiveRequest {
    /// Anybody can send a candidate's request, so a refused one does not protect its connection.
    pub(super) fn mark_refused(&self) {
        if let Some(entry) = self.limiter.table.lock().by_id.get_mut(&self.id) {
            entry.is_candidate = false;
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut table = self.limiter.table.lock();
        let tick = table.next_tick();
        if let Some(entry) = table.by_id.get_mut(&self.id) {
            (entry.active_requests, entry.since_tick) = (entry.active_requests - 1, tick);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::api::capacity::{connections_for, max_candidates, max_streams};

    #[test]
    fn longest_idle_connection_is_evicted_and_active_candidates_never() {
        let limiter = ConnectionLimiter::new(3);
        let mut permits: Vec<_> = (0..3).map(|_| limiter.acquire(false).unwrap()).collect();
        let first = permits[0].begin_request(true);
        drop(permits[1].begin_request(true));
        // The second connection was active after the third was opened.
        let fourth = limiter.acquire(false).unwrap();
        let is_evicted =
            |permit: &ConnectionPermit| !limiter.table.lock().by_id.contains_key(&permit.id);
        assert_eq!(permits.iter().map(is_evicted).collect::<Vec<_>>(), [false, false, true]);
        let active = [permits[1].begin_request(true), fourth.begin_request(true)];
        assert!(limiter.acquire(false).is_none());
        // Dropping an evicted permit does not free a second slot.
        permits.pop();
        assert!(limiter.acquire(false).is_none());
        drop((first, active));
        assert!(limiter.acquire(false).is_some());
    }

    fn is_open(permit: &ConnectionPermit) -> bool {
        permit.limiter.table.lock().by_id.contains_key(&permit.id)
    }

    /// Regression: event streams took the connections that leaders needed for their checks.
    #[test]
    fn readers_leave_candidates_their_connections_at_any_file_limit() {
        for (files, shares_electors, candidates, streams) in [
            (128, false, 21, 48),
            (256, true, 26, 48),
            (1024, false, 85, 192),
            (1024, true, 106, 192),
            (2048, true, 213, 384),
            (4096, true, 426, 768),
            (10_500, true, 1093, 1536),
            (24_576, false, 2048, 1536),
            (u64::MAX, true, 2560, 1536),
        ] {
            let capacity = connections_for(files);
            assert_eq!(max_candidates(capacity, shares_electors), candidates, "{files}");
            assert_eq!(max_streams(capacity), streams, "{files}");
            assert!(2 * candidates + 2 * (capacity / 12) <= capacity, "{files}");
            // An eviction scans the whole table, so the larger ones take too long.
            if files > 4096 {
                continue;
            }
            for reader in ["active", "idle", "silent", "refused"] {
                let limiter = ConnectionLimiter::new(capacity);
                let connect = || limiter.acquire(false).expect(reader);
                let read = |_| {
                    let permit = connect();
                    let request =
                        (reader != "silent").then(|| permit.begin_request(reader == "refused"));
                    request
                        .iter()
                        .filter(|_| reader == "refused")
                        .for_each(ActiveRequest::mark_refused);
                    (permit, request.filter(|_| reader == "active"))
                };
                let mut readers: Vec<_> = (0..capacity).map(read).collect();
                let mut leaders = Vec::new();
                for _ in 0..candidates {
                    let (campaign, checks) = (connect(), connect());
                    // Others arrive before these requests are read.
                    readers.extend((0..2).map(read));
                    drop(checks.begin_request(true));
                    leaders.push((campaign.begin_request(true), campaign, checks));
                }
                readers.extend((0..capacity).map(read));
                let is_kept = leaders
                    .iter()
                    .all(|(_, campaign, checks)| is_open(campaign) && is_open(checks));
                assert!(is_kept, "{files} files, {reader} readers");
            }
        }
    }

    /// Regression: the idle connections of workers that had released their locks displaced observers.
    #[test]
    fn only_the_newest_idle_connections_of_candidates_are_protected() {
        let limiter = ConnectionLimiter::new(64);
        let observer = limiter.acquire(false).unwrap();
        let _stream = observer.begin_request(false);
        let worker = || {
            limiter.forget_former_candidates(1);
            let permit = limiter.acquire(false).unwrap();
            drop(permit.begin_request(true));
            permit
        };
        let former: Vec<_> = (0..200).map(|_| worker()).collect();
        let leader = worker();
        limiter.forget_former_candidates(1);
        let _silent: Vec<_> = (0..200).map(|_| limiter.acquire(false).unwrap()).collect();
        assert!(is_open(&observer) && is_open(&leader) && !former.iter().any(is_open));
    }

    #[test]
    fn readers_give_way_when_descriptors_run_out() {
        let limiter = ConnectionLimiter::new(64);
        let read = |is_reserved| {
            let permit = limiter.acquire(is_reserved).unwrap();
            (permit.begin_request(false), permit)
        };
        let (_stream, ordinary) = read(false);
        let reserved: Vec<_> = (0..MAX_RESERVED).map(|_| read(true)).collect();
        assert!(!is_open(&ordinary));
        assert!(limiter.acquire(true).is_some() && !is_open(&reserved[0].1));
    }
}
