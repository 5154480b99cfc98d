//! Ends the wait of a job's start that a later one has overtaken. Otherwise each start by the
//! system's cron would add a process and a connection, for as long as a pause or a hung run lasts.
//!
//! A start with `--wait` waits for that long instead. An outage does not count: its starts have no
//! connection, and run in order afterwards.

use tenure::{Elector, internal::ElectorExt};
use tenure_core::{View, job::Mode};
use tokio::{sync::watch::Receiver, time::timeout};

use super::channel::{EventSender, StoreEvent};
use crate::settings::{Settings, slots::OncePer};

/// Reports a pause or a tenure that has blocked this start for the length of its slot.
pub(super) async fn report_overtaken(
    elector: Elector,
    settings: Settings,
    events: EventSender,
    mut views: Receiver<View>,
) {
    // Only starts by the system's cron pile up: `tenure cron` cancels its own, and a manual one is not
    // repeated.
    let is_repeated = settings.options.tick.is_none() && settings.job.mode == Mode::Scheduled;
    let Some(slot) = settings.job.slot.as_ref().filter(|_| is_repeated) else { return };
    let has_wait = settings.options.timing.wait.is_some();
    // A tick expires at the next one.
    let is_tick = matches!(settings.options.candidate.once_per, Some(OncePer::Schedule(_)));
    while views.has_changed().is_ok() {
        let view = views.borrow().clone();
        let limit = match &view {
            View::Vacant if !has_wait || is_tick => slot.max_blocked_time(None),
            View::Led(run) if !has_wait => slot.max_blocked_time(Some(run.since)),
            _ => None,
        };
        let changed = views.wait_for(|latest| *latest != view);
        if timeout(limit.unwrap_or(core::time::Duration::MAX), changed).await.is_ok() {
            continue;
        }
        if view != View::Vacant || elector.is_paused(&settings.election).await {
            events.send(StoreEvent::Overtaken(view.leader().map(|leader| leader.id.clone())));
        }
    }
}
