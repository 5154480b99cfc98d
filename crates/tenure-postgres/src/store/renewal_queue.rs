//! Sends one renewal at a time, and of those that wait only the latest.
//!
//! Under a long timeout, a slow pool serves renewals less often than they are requested. In a plain
//! queue, each would be about to time out when its turn came.

use std::sync::atomic::{AtomicU64, Ordering};

use tenure_core::backend::StoreError;
use tokio::sync::{Mutex, MutexGuard};

#[derive(Debug, Default)]
pub(crate) struct RenewalQueue {
    turn: Mutex<()>,
    arrivals: AtomicU64,
}

impl RenewalQueue {
    /// Waits until no renewal is in flight. Fails if a later one has arrived meanwhile.
    pub(super) async fn wait_for_turn(&self) -> Result<MutexGuard<'_, ()>, StoreError> {
        let number = self.arrivals.fetch_add(1, Ordering::Relaxed) + 1;
        let turn = self.turn.lock().await;
        if self.arrivals.load(Ordering::Relaxed) > number {
            let why = String::from("a renewal took longer than the interval between renewals");
            return Err(StoreError::Unavailable { why });
        }
        Ok(turn)
    }
}
