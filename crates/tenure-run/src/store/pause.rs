//! Detects that a waiting candidate is not elected because the election is paused.

use std::time::Duration;

use tenure::{Elector, internal::ElectorExt};
use tenure_core::{Backoff, ElectionName, View};
use tenure_quorum::wire::{ClientRequest, Reply};
use tokio::{sync::watch::Receiver, time::timeout};

use super::channel::{EventSender, SLOW_STORE_THRESHOLD, StoreEvent};

const QUERY_BACKOFF: Backoff = Backoff::new(SLOW_STORE_THRESHOLD, Duration::from_secs(15));
/// The process is about to exit, and the response only improves its error message.
const LAST_QUERY_TIMEOUT: Duration = Duration::from_millis(250);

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
            if is_paused(&elector, &election).await {
                events.send(StoreEvent::Paused);
                wait_for_vacancy(&mut vacancy, false).await;
                break;
            }
        }
    }
}

/// Checks for a pause once more before the process gives up. A short wait can end before `report_pauses` has
/// sent its first query, and the error would then wrongly blame a grace period.
pub(super) async fn report_pause_at_end(
    elector: &Elector,
    election: &ElectionName,
    events: &EventSender,
) {
    if timeout(LAST_QUERY_TIMEOUT, is_paused(elector, election)).await == Ok(true) {
        events.send(StoreEvent::Paused);
    }
}

/// Waits until the election's vacancy flag equals `expected`. Returns false if the sender is gone.
async fn wait_for_vacancy(vacancy: &mut Receiver<bool>, expected: bool) -> bool {
    vacancy.has_changed().is_ok()
        && vacancy.wait_for(|is_vacant| *is_vacant == expected).await.is_ok()
}

pub(super) async fn is_paused(elector: &Elector, election: &ElectionName) -> bool {
    let Some(client) = elector.client() else {
        let marks = elector.marks(vec![election.clone()]).await.unwrap_or_default();
        return marks.iter().any(|marks| marks.is_paused && marks.holder.is_none());
    };
    // Omit the list of waiting candidates.
    let request = ClientRequest::Detail { election: election.clone(), after: u32::MAX };
    let Ok(Reply::Detail(Some(detail))) = client.ask(request).await else { return false };
    detail.line.paused && detail.line.observation.view == View::Vacant
}
