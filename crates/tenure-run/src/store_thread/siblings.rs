//! Observes the elections beside this instance's own: a semaphore's slots, and the partition count.

use tenure::Elector;
use tenure_core::{ElectionName, partitions::count_name};
use tokio::task::JoinSet;

use super::channel::{EventSender, StoreEvent};
use crate::settings::Settings;

/// With `--slots` and `--no-wait`, reports the leader of each slot until the result is dropped.
pub(super) fn observe_slots(
    elector: &Elector,
    settings: &Settings,
    events: &EventSender,
) -> JoinSet<()> {
    let observe = |(slot, election): (usize, ElectionName)| {
        let elector = elector.clone();
        let events = events.clone();
        async move {
            let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
            while let Some(sighting) = observer.changed().await {
                let leader = sighting.view.leader().map(|leader| leader.id.clone());
                events.send(StoreEvent::SlotLeader(slot, leader));
            }
        }
    };
    settings
        .elections()
        .into_iter()
        .take(observed_slot_count(settings))
        .enumerate()
        .map(observe)
        .collect()
}

/// The number of slots whose leaders decide whether this instance gives up.
pub(crate) fn observed_slot_count(settings: &Settings) -> usize {
    let slots = usize::from(settings.options.candidate.slots);
    if slots > 1 && settings.options.timing.no_wait { slots } else { 0 }
}

/// Whether a partition that was just won may work: its count must be the published one. After an
/// outage another count may have taken over, or be about to. True without `--partitions`.
pub(super) async fn is_count_published(elector: &Elector, settings: &Settings) -> bool {
    let Some((_, count)) = settings.partition else { return true };
    let read = async {
        let (family, _) = settings.election.as_str().rsplit_once('/')?;
        let sighting = elector.leader(count_name(family).ok()?.as_str()).await.ok()?;
        sighting.view.leader()?.value.as_str().parse().ok()
    };
    tokio::time::timeout(settings.request_timeout, read).await == Ok(Some(count))
}
