//! Limits the number of connections. At the limit, a new connection evicts an idle one, so idle
//! connections can never lock out a probe.

// A full port drops an idle connection, or else answers 503. It closes connections that idle for
// two minutes or read nothing for 30 s.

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

use super::body::Body;

/// Maximum number of connections, unless the file limit is lower.
const MAX_CONNECTIONS: usize = 6144;
/// Connections that may use reserved descriptors, so that probes work while clients hold all others.
const MAX_RESERVED: usize = 4;

/// The connection limit of a port. It leaves file descriptors for this process's nodes and clients.
pub(super) fn max_connections() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / 4).unwrap_or(MAX_CONNECTIONS).clamp(64, MAX_CONNECTIONS)
}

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

/// A connection.
#[derive(Debug)]
struct ConnectionEntry {
    /// The number of requests in progress.
    active_requests: usize,
    /// The tick at which the connection became idle.
    idle_since_tick: u64,
    has_requested: bool,
    is_reserved: bool,
    evict_notify: Arc<Notify>,
}

impl ConnectionTable {
    fn next_tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }
}

impl ConnectionLimiter {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, table: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock()
    }

    /// Takes a free permit, or evicts the connection that has been idle longest. `None` if all
    /// connections are active.
    pub(super) fn acquire(self: &Arc<Self>, is_reserved: bool) -> Option<ConnectionPermit> {
        let mut table = self.lock();
        let rivals = || table.by_id.iter().filter(|(_, entry)| entry.is_reserved || !is_reserved);
        let is_full = if is_reserved {
            rivals().count() >= MAX_RESERVED
        } else {
            table.by_id.len() >= self.capacity
        };
        if is_full {
            let idle = rivals().filter(|(_, entry)| entry.active_requests == 0);
            let oldest = idle.min_by_key(|(_, entry)| entry.idle_since_tick);
            let oldest = oldest.map(|(id, _)| *id)?;
            table.by_id.remove(&oldest)?.evict_notify.notify_one();
        }
        let id = table.next_tick();
        let evict_notify = Arc::new(Notify::new());
        let entry = ConnectionEntry {
            active_requests: 0,
            idle_since_tick: id,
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
    pub(super) fn begin_request(&self) -> ActiveRequest {
        if let Some(entry) = self.limiter.lock().by_id.get_mut(&self.id) {
            entry.active_requests += 1;
            entry.has_requested = true;
        }
        ActiveRequest { limiter: Arc::clone(&self.limiter), id: self.id }
    }

    /// Whether the connection has sent any request.
    pub(super) fn has_requested(&self) -> bool {
        self.limiter.lock().by_id.get(&self.id).is_some_and(|entry| entry.has_requested)
    }

    /// Waits until the connection is evicted.
    pub(super) async fn evicted(&self) {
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
pub(super) struct ActiveRequest {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut table = self.limiter.lock();
        let tick = table.next_tick();
        if let Some(entry) = table.by_id.get_mut(&self.id) {
            (entry.active_requests, entry.idle_since_tick) = (entry.active_requests - 1, tick);
        }
    }
}

/// A response body that keeps its request active for as long as it streams, which may be days.
#[derive(Debug)]
pub(super) struct TrackedBody {
    body: Body,
    _active: ActiveRequest,
}

impl TrackedBody {
    pub(super) fn new(body: Body, active: ActiveRequest) -> Self {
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
    fn longest_idle_connection_is_evicted_and_active_ones_never() {
        let limiter = ConnectionLimiter::new(3);
        let mut permits: Vec<_> = (0..3).map(|_| limiter.acquire(false).unwrap()).collect();
        let first = permits[0].begin_request();
        drop(permits[1].begin_request());
        // The second connection was active after the third was opened.
        let fourth = limiter.acquire(false).unwrap();
        let is_evicted = |permit: &ConnectionPermit| !limiter.lock().by_id.contains_key(&permit.id);
        assert_eq!(permits.iter().map(is_evicted).collect::<Vec<_>>(), [false, false, true]);
        let active = [permits[1].begin_request(), fourth.begin_request()];
        assert!(limiter.acquire(false).is_none());
        // Dropping an evicted permit does not free a second slot.
        permits.pop();
        assert!(limiter.acquire(false).is_none());
        drop((first, active));
        assert!(limiter.acquire(false).is_some());
    }
}
