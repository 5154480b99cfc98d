//! Detects that a waiting candidate is not elected because the election is paused.

use std::time::Duration;

use tenure::{
    Elector,
    internal::{ElectorExt, PAUSE_QUERY_TIMEOUT},
};
use tenure_core::{Backoff, ElectionName};
use tokio::{sync::watch::Receiver, time::timeout};

use super::channel::{EventSender, SLOW_STORE_THRESHOLD, StoreEvent};

const QUERY_BACKOFF: Backoff = Backoff::new(SLOW_STORE_THRESHOLD, Duration::from_secs(15));

/// Reports a paused election, which an operator may have forgotten. Queries the store only after
/// the election has been vacant for a while, because normally it elects at once.
pub(super) async fn report_pauses(
    elector: Elector,
    election: ElectionName,
    events: EventSender,
    mut vacancy: Receiver<bool>,
) {
    if elector.client().is_none() && !elector.has_controls() {
        return;
    }
    while wait_for_vacancy(&mut vacancy, true).await {
        // Keep asking: a query can fail, and the pause can begin later. Behind a pooler, even a
        // whole tenure can pass between two polls.
        let mut backoff = QUERY_BACKOFF;
        while timeout(backoff.next_delay(), wait_for_vacancy(&mut vacancy, false)).await.is_err() {
            if elector.is_paused(&election).await {
                events.send(StoreEvent::Paused);
                wait_for_vacancy(&mut vacancy, false).await;
                break;
            }
        }
    }
}

/// Checks for a pause once more before the process gives up. A short wait can end before `report_pauses` has
/// sent its first query, and the error would then not name the pause.
pub(super) async fn report_pause_at_end(
    elector: &Elector,
    election: &ElectionName,
    events: &EventSender,
) {
    if timeout(PAUSE_QUERY_TIMEOUT, elector.is_paused(election)).await == Ok(true) {
        events.send(StoreEvent::Paused);
    }
}

/// Waits until the election's vacancy flag equals `expected`. Returns false if the sender is gone.
async fn wait_for_vacancy(vacancy: &mut Receiver<bool>, expected: bool) -> bool {
    vacancy.has_changed().is_ok()
        && vacancy.wait_for(|is_vacant| *is_vacant == expected).await.is_ok()
}
