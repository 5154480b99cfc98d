//! Connections that the electors of one process share. Each elector keeps its own session.

use std::{
    collections::BTreeMap,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tenure_core::backend::{Connect, ConnectError};
use tokio::runtime::{Builder, Handle};

use crate::store::StoreState;

/// Main connections for each URL. A connection commits one statement at a time.
const POOL_SIZE: usize = 4;

/// How long a connection is kept after its last elector has connected, if none is left.
const MAX_IDLE_TIME: Duration = Duration::from_secs(60);

/// A connection, and when it was last handed out. Locked while connecting. Each of its electors
/// holds a reference, which counts as load.
pub(crate) type Entry = Arc<tokio::sync::Mutex<Option<(Arc<StoreState>, Instant)>>>;

static POOLS: Mutex<BTreeMap<String, [Entry; POOL_SIZE]>> = Mutex::new(BTreeMap::new());
static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);

/// Returns the first of the connections with the fewest electors, connecting if necessary.
pub(crate) async fn get(connect: Connect) -> Result<(Arc<StoreState>, Entry), ConnectError> {
    let unavailable = |why| ConnectError::Unavailable { store: String::from("postgres"), why };
    let entry = {
        let mut pools = POOLS.lock();
        let pool = &*pools.entry(connect.url.expose().to_owned()).or_default();
        Arc::clone(pool.iter().min_by_key(|entry| Arc::strong_count(entry)).unwrap_or(&pool[0]))
    };
    let mut guard = Arc::clone(&entry).lock_owned().await;
    if let Some((state, used_at)) = &mut *guard {
        let state = Arc::clone(state);
        *used_at = Instant::now();
        drop(guard);
        // Connecting must fail during an outage, so that a client can try another agent.
        if !state.client.has_just_responded() {
            state.sample_clock().await?;
        }
        return Ok((state, entry));
    }
    let task = runtime().map_err(|error| unavailable(error.to_string()))?.spawn(async move {
        let state = crate::open(&connect, crate::Mode::Shared).await?;
        *guard = Some((Arc::clone(&state), Instant::now()));
        Ok((state, entry))
    });
    task.await.map_err(|error| unavailable(error.to_string()))?
}

async fn close_idle_connections() {
    loop {
        tokio::time::sleep(MAX_IDLE_TIME / 4).await;
        for entry in POOLS.lock().values().flatten().filter(|entry| Arc::strong_count(entry) == 1) {
            if let Ok(mut guard) = entry.try_lock() {
                guard.take_if(|(_, used_at)| used_at.elapsed() >= MAX_IDLE_TIME);
            }
        }
    }
}

/// The pool has its own thread: an elector's thread ends with it, and the application's may block.
fn runtime() -> io::Result<Handle> {
    let mut handle = RUNTIME.lock();
    if let Some(handle) = &*handle {
        return Ok(handle.clone());
    }
    // Leaked, because dropping it in this async context would panic if the thread cannot start.
    let runtime = &*Box::leak(Box::new(Builder::new_current_thread().enable_all().build()?));
    let thread = std::thread::Builder::new().name(String::from("tenure-postgres"));
    thread.spawn(|| runtime.block_on(close_idle_connections()))?;
    Ok(handle.insert(runtime.handle().clone()).clone())
}
