//! `/metrics`: reads what a scrape needs into a [`ScrapeSnapshot`], which [`crate::metrics`] renders.
//!
//! Clients choose the names of elections, and every series costs Prometheus memory. So only some elections
//! and jobs get series of their own:
//!
//! | the scrape | elections | jobs |
//! |---|---|---|
//! | names some (`?election=A&election=B`) | those, and their partitions | those |
//! | of a port on a quorum | those that most need attention | all, problems first |
//! | of an agent on an external store | all services, problems first | all, problems first |
//! | of `tenure run` on an external store | its own | its own |
//!
//! `tenure cron` is like `tenure run`, and on a quorum too reports only the jobs of its crontab.
//!
//! The reads write into the snapshot as they go, so that a timeout keeps what they have found.
//!
//! Work without a series can raise no alert. So the snapshot also says whether it *omits* any elections or
//! jobs, and there is an alert for that.

mod elections;
mod jobs;
mod partitions;

use std::time::Duration;

use hyper::{Response, StatusCode, header::HeaderMap};
use tenure::{Elector, internal::ElectorExt};
use tenure_core::{
    ElectionName, View,
    work::{ServiceState, ServiceStatus},
};
use tenure_quorum::clock;
use tokio::time::timeout;

use super::state::ServerState;
use crate::{
    http::{
        store::StoreClient,
        wire::{Body, Problem, RequestTarget, full_response, parse},
    },
    metrics::{MAX_LABELED_ELECTIONS, ScrapeSnapshot, negotiate_format},
};

/// Time limit for reading from the store. Prometheus gives up after ten seconds, and should get the
/// other metrics before that.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn handle(
    state: &ServerState,
    target: &RequestTarget,
    headers: &HeaderMap,
) -> Result<Response<Body>, Problem> {
    target.allow_lists(&["election"])?;
    let requested = target.all_values("election").map(|name| parse("election", name));
    let mut requested: Vec<_> = requested.collect::<Result<_, _>>()?;
    let has_too_many = requested.len() > MAX_LABELED_ELECTIONS;
    requested.truncate(MAX_LABELED_ELECTIONS);
    // The counters of events need the hub, which may not have started yet.
    state.events.start().await;
    let mut snapshot = local_snapshot(state);

    let agents_store = store_of_agent(state).filter(|_| requested.is_empty());
    let read = async {
        match agents_store {
            Some(elector) => read_whole_store(state, elector, &mut snapshot).await,
            None => read_selection(state, &requested, &mut snapshot).await,
        }
    };
    let (read, can_commit) = tokio::join!(
        timeout(SCRAPE_TIMEOUT, read),
        timeout(SCRAPE_TIMEOUT, can_commit(state, &requested)),
    );
    snapshot.is_store_up = matches!(can_commit, Ok(Ok(true))) && !has_slow_majority(&snapshot);
    snapshot.omits_elections |= has_too_many;

    if !snapshot.is_store_up {
        // An outage has an alert of its own, so the read that it made fail must not raise a second one.
        snapshot.omits_jobs = false;
    } else if agents_store.is_some() && !matches!(read, Ok(Ok(()))) {
        // The store is up, but its list has failed.
        (snapshot.omits_elections, snapshot.omits_jobs) = (true, true);
    }

    // The counts are those of led, vacant and unknown elections. They come from the event hub, which may not
    // know the leaders that this scrape has just read from an external store.
    let [led, _, _] = elections::count_views(&snapshot.elections);
    snapshot.view_counts[0] = snapshot.view_counts[0].max(led);
    snapshot.own_service = own_service(state, &snapshot);
    snapshot.is_external_store =
        matches!(state.store.reader.client(), Ok(StoreClient::External(..)));
    let (content_type, text) = negotiate_format(headers, state.metrics.render(&snapshot));
    Ok(full_response(StatusCode::OK, content_type, text))
}

/// What this process knows by itself, and reports even if the store does not respond.
fn local_snapshot(state: &ServerState) -> ScrapeSnapshot {
    let candidates = state.own_candidates.iter().cloned().chain(state.candidates.registry.names());
    ScrapeSnapshot {
        exports_node_metrics: state.exports_node_metrics,
        view_counts: state.events.view_counts(),
        own_candidates: candidates.take(MAX_LABELED_ELECTIONS).collect(),
        held_tenures: state.held_tenures(),
        is_crontab_valid: state.leads.is_crontab_valid(),
        is_crontab_waiting: state.leads.is_crontab_waiting(),
        delegated: state.leads.delegated(),
        own_failures: state.leads.failures(),
        renewals: state.leads.renewal_latencies(),
        now: clock::wall_time(),
        ..ScrapeSnapshot::default()
    }
}

/// The external store of a process that has no work of its own.
fn store_of_agent(state: &ServerState) -> Option<&Elector> {
    let StoreClient::External(elector, own) = state.store.reader.client().ok()? else {
        return None;
    };
    (own.is_empty() && state.leads.jobs().is_none()).then_some(elector)
}

/// Adds all services and jobs of an external store, from one list.
async fn read_whole_store(
    state: &ServerState,
    elector: &Elector,
    snapshot: &mut ScrapeSnapshot,
) -> Result<(), Problem> {
    let (work, idle_names) = state.store.reader.list_work(elector).await?;
    elections::add_services(&work, idle_names, snapshot);
    snapshot.omits_jobs = jobs::add_from_list(work, snapshot);
    // The hub follows an external store only for event streams, so a scrape has to show it the leaders.
    for entry in snapshot.elections.iter().filter(|entry| entry.is_listed) {
        state.events.record_observation(entry.name(), &entry.summary.observation);
    }
    Ok(())
}

/// Adds the elections and jobs for any scrape that does not list a whole external store.
async fn read_selection(
    state: &ServerState,
    requested: &[ElectionName],
    snapshot: &mut ScrapeSnapshot,
) -> Result<(), Problem> {
    let reader = &state.store.reader;
    match reader.client()? {
        StoreClient::Quorum(client) => {
            elections::read_quorum(reader, client, requested, snapshot).await?;
        }
        StoreClient::External(_, own) => {
            let names = if requested.is_empty() { own } else { requested };
            elections::read_external(reader, names, snapshot).await?;
        }
    }
    let crontab = state.leads.jobs();
    let job_names = if requested.is_empty() { crontab.as_deref() } else { Some(requested) };
    // A timeout cancels this function, so the jobs count as omitted until their read has succeeded.
    snapshot.omits_jobs = true;
    if let Ok(has_more) = jobs::read(reader, job_names, snapshot).await {
        snapshot.omits_jobs = has_more;
    }
    for name in requested {
        partitions::read(reader, name, snapshot).await;
    }
    Ok(())
}

/// Whether the store could grant a lease. A response alone does not show that: a node without a quorum
/// still responds, and so does a store that rejects all writes.
async fn can_commit(state: &ServerState, requested: &[ElectionName]) -> Result<bool, Problem> {
    let election = state.election_to_probe(requested.first())?;
    let is_known = state.store.reader.view(&election).await?.view != View::Unknown;
    match state.store.reader.client()? {
        StoreClient::External(elector, _) if is_known => {
            let probe = elector.with_backend(|store| async move { store.accepts_writes().await });
            probe.await.map_err(Problem::no_quorum)
        }
        _ => Ok(is_known),
    }
}

/// A quorum whose majority has slow disks still responds, but cannot commit in time.
fn has_slow_majority(snapshot: &ScrapeSnapshot) -> bool {
    snapshot.failure_tolerance.is_some_and(i64::is_negative)
        && snapshot.cluster.as_ref().is_some_and(|view| !view.health().slow_disks.is_empty())
}

/// The state of this process's command, but only while it describes the whole service. That is so while this
/// process leads, and while it waits for a restart and nobody has taken over.
fn own_service(
    state: &ServerState,
    snapshot: &ScrapeSnapshot,
) -> Option<(ElectionName, ServiceStatus)> {
    let status = state.leads.service()?;
    if let Some(held) = snapshot.held_tenures.iter().find(|held| held.token == status.token) {
        return Some((held.election.clone(), status));
    }
    let (name, _) = state.own_candidates.first()?;
    let entry = snapshot.elections.iter().find(|entry| entry.name() == name)?;
    let is_backing_off = status.state == ServiceState::Restarting;
    (is_backing_off && *entry.view() == View::Vacant).then(|| (name.clone(), status))
}
