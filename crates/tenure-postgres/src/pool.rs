//! Connections that the electors of one process share. Each elector keeps its own session.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tenure_core::backend::{Connect, ConnectError};
use tokio::runtime::{Builder, Handle};

use crate::store::StoreState;

/// Main connections for each URL. A connection commits one statement at a time.
const POOL_SIZE: usize = 4;

/// Locked while connecting. The connection closes with its last elector.
type Entry = Arc<tokio::sync::Mutex<Weak<StoreState>>>;

static POOLS: Mutex<BTreeMap<String, [Entry; POOL_SIZE]>> = Mutex::new(BTreeMap::new());
static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);

/// Returns the pool's connections in turn, connecting if necessary.
pub(crate) async fn get(connect: Connect) -> Result<Arc<StoreState>, ConnectError> {
    let unavailable = |why| ConnectError::Unavailable { store: String::from("postgres"), why };
    let entry = {
        let mut pools = POOLS.lock();
        let pool = pools.entry(connect.url.expose().to_owned()).or_default();
        pool.rotate_left(1);
        Arc::clone(&pool[0])
    };
    let mut entry = entry.lock_owned().await;
    if let Some(state) = entry.upgrade() {
        drop(entry);
        // Connecting must fail during an outage, so that a client can try another agent.
        state.sample_clock().await?;
        return Ok(state);
    }
    let task = runtime().map_err(|error| unavailable(error.to_string()))?.spawn(async move {
        crate::open(&connect, crate::Mode::Shared)
            .await
            .inspect(|state| *entry = Arc::downgrade(state))
    });
    task.await.map_err(|error| unavailable(error.to_string()))?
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
    thread.spawn(|| runtime.block_on(core::future::pending::<()>()))?;
    Ok(handle.insert(runtime.handle().clone()).clone())
}
