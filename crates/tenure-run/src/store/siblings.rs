//! Observes the elections beside this instance's own: a semaphore's slots, and the partition count.

use std::sync::Once;

use tenure::{Elector, internal::ElectorExt};
use tenure_core::{CandidateId, ElectionName, partitions::count_name};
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

/// Warns if the service also runs in the other form: without partitions if this process has them,
/// and vice versa. Only the first call reads the store, in the background. Call it after a grant, so
/// that of two forms that start together, at least one sees the other.
pub(crate) fn warn_if_both_forms_run(elector: &Elector, name: &ElectionName, has_partitions: bool) {
    static CHECKED: Once = Once::new();
    let other_form = if has_partitions { Ok(name.clone()) } else { count_name(name.as_str()) };
    let Ok(other_form) = other_form else { return };
    let (elector, election) = (elector.clone(), name.clone());
    let check = async move {
        if let Some(other) = read_leader(&elector, other_form).await {
            tracing::warn!(%election, %other, "running both with and without --partitions, so the work is done twice; stop one form, see docs/partitions.md");
        }
    };
    CHECKED.call_once(|| drop(tokio::spawn(check)));
}

/// One read. [`Elector::leader`] would cost an external store a connection or a watch.
async fn read_leader(elector: &Elector, election: ElectionName) -> Option<CandidateId> {
    if let Some(client) = elector.client() {
        return Some(
            client.brief(&election).await.ok()??.line.observation.view.leader()?.id.clone(),
        );
    }
    let read = elector.with_backend(|backend| async move { backend.look(vec![election]).await });
    Some(read.await.ok()?.pop()?.holder?.1.id)
}

/// Whether a partition that was just won may work: its count must be the published one. After an
/// outage another count may have taken over, or be about to. True without `--partitions`.
pub(super) async fn is_count_published(elector: &Elector, settings: &Settings) -> bool {
    let Some((_, count)) = settings.partition else { return true };
    let read = async {
        let (family, _) = settings.election.as_str().rsplit_once('/')?;
        let observation = elector.leader(count_name(family).ok()?.as_str()).await.ok()?;
        observation.view.leader()?.value.as_str().parse().ok()
    };
    tokio::time::timeout(settings.request_timeout, read).await == Ok(Some(count))
}
