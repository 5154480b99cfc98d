//! While a server accepts logins but answers no statement, this process dials it one attempt at a time.
//!
//! That is PgBouncer in front of a hung database. It keeps each waiting client even after we have closed
//! the connection, and counts it towards `max_client_conn`.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

static HUNG_SERVERS: Mutex<BTreeMap<String, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// Waits until no other attempt is under way, or the hang is over. Hold the result while dialling.
pub(super) async fn wait_for_turn(server: &str) -> Option<OwnedSemaphorePermit> {
    let turns = HUNG_SERVERS.lock().get(server).cloned()?;
    turns.acquire_owned().await.ok()
}

/// Records how an attempt has ended.
pub(super) fn record(server: &str, is_hung: bool) {
    let mut servers = HUNG_SERVERS.lock();
    if is_hung {
        servers.entry(server.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(1)));
    } else if let Some(turns) = servers.remove(server) {
        turns.close();
    }
}
