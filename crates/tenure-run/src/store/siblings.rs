//! Observes the elections beside this instance's own: a semaphore's slots, and the partition count.

use tenure::{Elector, internal::read_leaders};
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
            while let Some(observation) = observer.changed().await {
                let leader = observation.view.leader().map(|leader| leader.id.clone());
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

/// Whether a partition that was just won may work: its count must be the published one, and the service must not
/// run without partitions. After an outage either may have taken over, or be about to. True without `--partitions`.
pub(super) async fn may_partition_work(elector: &Elector, settings: &Settings) -> bool {
    let Some((_, count)) = settings.partition else { return true };
    let read = async {
        let (family, _) = settings.election.as_str().rsplit_once('/')?;
        let observation = elector.leader(count_name(family).ok()?.as_str()).await.ok()?;
        let published = observation.view.leader()?.value.as_str().parse::<u32>().ok()?;
        let has_service = match read_leaders(elector, vec![family.parse().ok()?]).await {
            Ok(leaders) => leaders.iter().any(Option::is_some),
            Err(error) => error.is_retryable(),
        };
        Some(published == count && !has_service)
    };
    tokio::time::timeout(settings.request_timeout, read).await == Ok(Some(true))
}
