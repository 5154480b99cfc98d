//! Connections that the electors of one process share. Each elector keeps its own session.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tenure_core::backend::{Connect, ConnectError, ConnectMode};
use tokio::runtime::{Builder, Handle};

use crate::{reconnect::ReconnectingClient, store::StoreState};

/// Main connections for each URL. A connection commits one statement at a time.
const POOL_SIZE: usize = 4;

/// A connection without electors is closed once it has not been handed out for this long.
const MAX_IDLE_TIME: Duration = Duration::from_secs(60);

/// Each elector holds a reference to its entry, which counts as load.
pub(crate) type Entry = Arc<PooledConnection>;

#[derive(Debug, Default)]
pub(crate) struct PooledConnection {
    /// The connection, and when it was last handed out.
    state: Mutex<Option<(Arc<StoreState>, Instant)>>,
    connecting: Arc<tokio::sync::Mutex<()>>,
}

/// The connections to one URL.
#[derive(Default)]
struct Pool {
    entries: [Entry; POOL_SIZE],
    spare: Weak<ReconnectingClient>,
}

/// All pools of this process.
struct Pools {
    by_url: BTreeMap<String, Pool>,
    runtime: Option<Handle>,
    /// The last attempt to add a connection has failed, which is logged once.
    is_server_full: bool,
}

static POOLS: Mutex<Pools> =
    Mutex::new(Pools { by_url: BTreeMap::new(), runtime: None, is_server_full: false });

impl Pools {
    fn pool(&mut self, connect: &Connect) -> &mut Pool {
        self.by_url.entry(connect.url.expose().to_owned()).or_default()
    }
}

/// Returns the first of the connections with the fewest electors, connecting if necessary. If that
/// fails, as on a full server, it returns one that is open.
pub(crate) async fn get(connect: Connect) -> Result<(Arc<StoreState>, Entry), ConnectError> {
    let entry = least_used(&connect, |_| true).unwrap_or_default();
    let must_connect = !is_open(&entry);
    let result = check_out(entry, connect.clone()).await;
    match &result {
        Ok(_) if must_connect => POOLS.lock().is_server_full = false,
        Err(error) if must_connect => {
            if let Some(entry) = least_used(&connect, is_open)
                && let Ok(shared) = check_out(entry, connect).await
            {
                if !std::mem::replace(&mut POOLS.lock().is_server_full, true) {
                    tracing::warn!(%error, "cannot open another connection, sharing an open one");
                }
                return Ok(shared);
            }
        }
        _ => {}
    }
    result
}

/// Returns the pool's spare connection, which is `client` if it has none yet.
pub(crate) fn share_spare(
    connect: &Connect,
    client: Arc<ReconnectingClient>,
) -> Arc<ReconnectingClient> {
    let mut pools = POOLS.lock();
    let spare = &mut pools.pool(connect).spare;
    let client = spare.upgrade().unwrap_or(client);
    *spare = Arc::downgrade(&client);
    client
}

fn least_used(connect: &Connect, accept: impl Fn(&Entry) -> bool) -> Option<Entry> {
    let mut pools = POOLS.lock();
    let entries = pools.pool(connect).entries.iter();
    entries.filter(|entry| accept(entry)).min_by_key(|entry| Arc::strong_count(entry)).cloned()
}

fn is_open(entry: &Entry) -> bool {
    entry.state.lock().as_ref().is_some_and(|(state, _)| state.client.is_connected())
}

/// Returns the entry's connection, after checking that the server responds, or opens it if the entry has
/// none.
async fn check_out(
    entry: Entry,
    connect: Connect,
) -> Result<(Arc<StoreState>, Entry), ConnectError> {
    let unavailable = |why| ConnectError::Unavailable { store: String::from("postgres"), why };
    let guard = Arc::clone(&entry.connecting).lock_owned().await;
    let known = entry.state.lock().as_mut().map(|(state, used_at)| {
        *used_at = Instant::now();
        Arc::clone(state)
    });
    if let Some(state) = known {
        drop(guard);
        // Connecting must fail during an outage, so that a client can try another agent.
        if !state.client.has_just_responded() {
            // A statement would retry for seconds. If another connection works, fail fast instead, so
            // that the caller can share that one.
            if least_used(&connect, is_open).is_some() {
                state.client.connection().await?;
            }
            state.sample_clock().await?;
        }
        return Ok((state, entry));
    }
    let task = runtime().map_err(|error| unavailable(error.to_string()))?.spawn(async move {
        let state = crate::open(&connect, ConnectMode::Shared).await?;
        *entry.state.lock() = Some((Arc::clone(&state), Instant::now()));
        drop(guard);
        Ok((state, entry))
    });
    task.await.map_err(|error| unavailable(error.to_string()))?
}

async fn close_idle_connections() {
    loop {
        tokio::time::sleep(MAX_IDLE_TIME / 4).await;
        let pools = POOLS.lock();
        let entries = pools.by_url.values().flat_map(|pool| &pool.entries);
        for entry in entries.filter(|entry| Arc::strong_count(entry) == 1) {
            entry.state.lock().take_if(|(_, used_at)| used_at.elapsed() >= MAX_IDLE_TIME);
        }
    }
}

/// The runtime that drives the shared connections, on a thread of its own. An elector's thread would end
/// with that elector, and the application's may block.
fn runtime() -> io::Result<Handle> {
    let mut pools = POOLS.lock();
    if let Some(handle) = &pools.runtime {
        return Ok(handle.clone());
    }
    // Leaked, because dropping it in this async context would panic if the thread cannot start.
    let runtime = &*Box::leak(Box::new(Builder::new_current_thread().enable_all().build()?));
    let thread = std::thread::Builder::new().name(String::from("tenure-postgres"));
    thread.spawn(|| runtime.block_on(close_idle_connections()))?;
    Ok(pools.runtime.insert(runtime.handle().clone()).clone())
}
