//! Limits the number of connections. At the limit, a new connection evicts a reader's or an idle
//! one, so that neither can lock out a leader's check or a probe.

// A port that can evict nothing answers 503. It closes connections that idle for two minutes or
// read nothing for 30 s.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use hyper::body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

use crate::http::wire::body::Body;

/// Maximum number of connections, unless the file limit is lower.
const MAX_CONNECTIONS: usize = 6144;
/// Connections that may use reserved descriptors, so that probes work while clients hold all others.
const MAX_RESERVED: usize = 4;

/// The connection limit of a port. It leaves file descriptors for this process's nodes and clients.
pub(crate) fn max_connections() -> usize {
    connections_for(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

fn connections_for(files: u64) -> usize {
    usize::try_from(files / 4).unwrap_or(MAX_CONNECTIONS).clamp(64, MAX_CONNECTIONS)
}

/// Each candidate needs two connections. Its own elector adds threads and eight file descriptors.
pub(crate) fn max_candidates(connections: usize, shares_electors: bool) -> usize {
    connections * if shares_electors { 5 } else { 4 } / 12
}

/// Further event streams are refused, so that a port without candidates has room for other requests.
pub(crate) fn max_streams(connections: usize) -> usize {
    (connections * 3 / 4).min(MAX_CONNECTIONS / 4)
}

/// Hands out the connection permits of a port.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter {
    capacity: usize,
    table: Mutex<ConnectionTable>,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    by_id: BTreeMap<u64, ConnectionEntry>,
    /// A logical clock, also the source of connection ids.
    tick: u64,
}

/// A connection.
#[derive(Debug)]
struct ConnectionEntry {
    /// The number of requests in progress.
    active_requests: usize,
    /// The tick at which the connection last became active or idle.
    since_tick: u64,
    /// Its latest request is a candidate's, and has not been refused.
    is_candidate: bool,
    has_requested: bool,
    is_reserved: bool,
    evict_notify: Arc<Notify>,
}

impl ConnectionTable {
    fn next_tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    /// Chooses the connection of a reader or other non-candidate that has been idle longest. But a
    /// leader's new connection looks the same until its request is read. So while fewer than `spare`
    /// are idle, the reader that has been active longest goes instead.
    fn choose_reader(
        &self,
        spare: usize,
        is_rival: impl Fn(&ConnectionEntry) -> bool,
    ) -> Option<u64> {
        let is_reader = |entry: &ConnectionEntry| is_rival(entry) && !entry.is_candidate;
        let idle = self.by_id.values().filter(|entry| is_reader(entry) && entry.is_idle());
        let has_spare = idle.count() >= spare;
        self.oldest(|entry| is_reader(entry) && entry.is_idle() == has_spare)
    }

    fn oldest(&self, matches: impl Fn(&ConnectionEntry) -> bool) -> Option<u64> {
        let entries = self.by_id.iter().filter(|(_, entry)| matches(entry));
        entries.min_by_key(|(_, entry)| entry.since_tick).map(|(id, _)| *id)
    }

    fn evict(&mut self, id: u64) {
        self.by_id.remove(&id).inspect(|entry| entry.evict_notify.notify_one());
    }
}

impl ConnectionEntry {
    fn is_idle(&self) -> bool {
        self.active_requests == 0
    }
}

impl ConnectionLimiter {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, table: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.lock().by_id.len() >= self.capacity
    }

    /// Clients keep their connections after a candidate has left. Each present candidate needs only one
    /// idle connection, for its checks, so older ones beyond their number count as those of readers.
    /// If that hits a present candidate, its next check gets a new connection.
    pub(crate) fn forget_former_candidates(&self, candidates: usize) {
        let mut table = self.lock();
        let entries = table.by_id.values_mut();
        let mut idle = Vec::from_iter(entries.filter(|it| it.is_candidate && it.is_idle()));
        idle.sort_unstable_by_key(|entry| entry.since_tick);
        idle.into_iter().rev().skip(candidates).for_each(|entry| entry.is_candidate = false);
    }

    /// Takes a free permit, or evicts a reader, or else the connection that has been idle longest.
    /// `None` if all connections have a candidate's request in progress.
    pub(crate) fn acquire(self: &Arc<Self>, is_reserved: bool) -> Option<ConnectionPermit> {
        let mut table = self.lock();
        // Half of what the candidates' two connections each leave at least.
        let spare = (self.capacity / 12).max(MAX_RESERVED);
        let is_rival = |entry: &ConnectionEntry| entry.is_reserved || !is_reserved;
        let is_full = if is_reserved {
            // Descriptors have run out before connections, so a reader gives one back.
            if let Some(id) = table.choose_reader(spare, |entry| !entry.is_reserved) {
                table.evict(id);
            }
            table.by_id.values().filter(|entry| entry.is_reserved).count() >= MAX_RESERVED
        } else {
            table.by_id.len() >= self.capacity
        };
        if is_full {
            let idle = || table.oldest(|entry| is_rival(entry) && entry.is_idle());
            let id = table.choose_reader(spare, is_rival).or_else(idle)?;
            table.evict(id);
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
pub(crate) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
    evict_notify: Arc<Notify>,
}

impl ConnectionPermit {
    /// Marks the connection as active until the returned guard is dropped.
    pub(crate) fn begin_request(&self, is_candidate: bool) -> ActiveRequest {
        let mut table = self.limiter.lock();
        let tick = table.next_tick();
        if let Some(entry) = table.by_id.get_mut(&self.id) {
            entry.active_requests += 1;
            (entry.has_requested, entry.is_candidate, entry.since_tick) =
                (true, is_candidate, tick);
        }
        ActiveRequest { limiter: Arc::clone(&self.limiter), id: self.id }
    }

    /// Whether the connection has sent any request.
    pub(crate) fn has_requested(&self) -> bool {
        self.limiter.lock().by_id.get(&self.id).is_some_and(|entry| entry.has_requested)
    }

    /// Waits until the connection is evicted.
    pub(crate) async fn evicted(&self) {
        self.evict_notify.notified().await;
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.lock().by_id.remove(&self.id);
    }
}

/// A guard for a request in progress.
#[derive(Debug)]
pub(crate) struct ActiveRequest {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
}

impl ActiveRequest {
    /// Anybody can send a candidate's request, so a refused one does not protect its connection.
    pub(crate) fn mark_refused(&self) {
        if let Some(entry) = self.limiter.lock().by_id.get_mut(&self.id) {
            entry.is_candidate = false;
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut table = self.limiter.lock();
        let tick = table.next_tick();
        if let Some(entry) = table.by_id.get_mut(&self.id) {
            (entry.active_requests, entry.since_tick) = (entry.active_requests - 1, tick);
        }
    }
}

/// A response body that keeps its request active for as long as it streams, which may be days.
#[derive(Debug)]
pub(crate) struct TrackedBody {
    body: Body,
    _active: ActiveRequest,
}

impl TrackedBody {
    pub(crate) fn new(body: Body, active: ActiveRequest) -> Self {
        Self { body, _active: active }
    }
}

impl HttpBody for TrackedBody {
    type Data = <Body as HttpBody>::Data;
    type Error = <Body as HttpBody>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_idle_connection_is_evicted_and_active_candidates_never() {
        let limiter = ConnectionLimiter::new(3);
        let mut permits: Vec<_> = (0..3).map(|_| limiter.acquire(false).unwrap()).collect();
        let first = permits[0].begin_request(true);
        drop(permits[1].begin_request(true));
        // The second connection was active after the third was opened.
        let fourth = limiter.acquire(false).unwrap();
        let is_evicted = |permit: &ConnectionPermit| !limiter.lock().by_id.contains_key(&permit.id);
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
        permit.limiter.lock().by_id.contains_key(&permit.id)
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
