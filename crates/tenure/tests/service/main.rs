//! What a service needs around its elections: logs, errors, handovers, and test helpers.
#![allow(clippy::unwrap_used)] // tests may panic

mod blocking_work;
mod events;
mod interrupted;
mod jobs;
mod locks;
mod log;
mod operate;
mod queries;
mod scheduled;
mod simulation;
mod stopping;
mod tasks;
mod threads;

use core::time::Duration;

use tenure::{Campaign, Elector, Events, Leadership};
use tenure_test_support::with_timeout;

const HOUR: Duration = Duration::from_secs(3600);

/// An elector whose lease is too long to expire on a busy host.
async fn elector(store: &str) -> Elector {
    Elector::builder().ttl(HOUR).connect(&format!("mem://{store}")).await.unwrap()
}

async fn become_leader(elector: &Elector, id: &str) -> (Campaign, Leadership) {
    let mut campaign = elector.candidate("e", id).start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    (campaign, leadership)
}

/// Returns the kinds of all events up to and including the first of this kind.
async fn events_until(events: &mut Events, last_kind: &str) -> Vec<&'static str> {
    let mut kinds = Vec::new();
    while kinds.last() != Some(&last_kind) {
        kinds.push(with_timeout(events.next()).await.unwrap().kind.as_str());
    }
    kinds
}
