//! Sends one renewal at a time, and of those that wait only the latest.
//!
//! With a long `--timeout`, a slow pooler may answer renewals less often than we send them. In a plain
//! queue, each would wait longer than the one before, until all of them timed out.

use std::{
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
};

use tenure_core::backend::StoreError;
use tokio::{sync::Mutex, time::timeout};

use crate::{error::QueryError, reconnect::ReconnectingClient, timeouts::SLOW_RESPONSE};

#[derive(Debug, Default)]
pub(super) struct RenewalQueue {
    /// Whether the last renewal was slow. Locked while one is in flight.
    was_slow: Mutex<bool>,
    arrivals: AtomicU64,
}

impl RenewalQueue {
    /// Runs `renewal` once no other is in flight. Fails if a later one has arrived meanwhile.
    ///
    /// The first slow renewal replaces the connection of `client`, because the work may have to stop
    /// before a dead one times out. If the next ones are slow too, so is the server, and they wait.
    pub(super) async fn run<T>(
        &self,
        client: &ReconnectingClient,
        renewal: impl Future<Output = Result<T, QueryError>>,
    ) -> Result<T, QueryError> {
        let number = self.arrivals.fetch_add(1, Ordering::Relaxed) + 1;
        let mut was_slow = self.was_slow.lock().await;
        if self.arrivals.load(Ordering::Relaxed) > number {
            let why = String::from("a renewal took longer than the interval between renewals");
            return Err(StoreError::Unavailable { why }.into());
        }
        let mut renewal = pin!(renewal);
        if let Ok(result) = timeout(SLOW_RESPONSE, &mut renewal).await {
            *was_slow = false;
            return result;
        }
        if !std::mem::replace(&mut *was_slow, true) {
            client.disconnect_if_silent(SLOW_RESPONSE / 2);
        }
        renewal.await
    }
}
