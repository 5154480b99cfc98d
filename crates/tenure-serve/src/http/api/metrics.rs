//! `/metrics`: reads what a scrape needs into a [`ScrapeSnapshot`], which [`crate::metrics`] renders.
//!
//! What is read depends on the port. An agent covers its whole store, a node the elections that most need
//! attention, and `tenure run` or `cron` on an external store only its own. A query can name others.
//!
//! A service or job that is missing from a scrape raises no alert. So if there are too many to list, or the
//! list of an agent's store or of the jobs fails, the snapshot says so in `omits_elections` or `omits_jobs`.

use std::time::Duration;

use hyper::{Response, StatusCode, header::HeaderMap};
use tenure::Elector;
use tenure_core::{
    ElectionName, View,
    partitions::count_name,
    work::{ServiceState, ServiceStatus},
};
use tenure_quorum::{client::Client, clock, wire::JobQuery};
use tokio::time::timeout;

use super::{jobs, state::ServerState};
use crate::{
    health::{self, Assessment, Condition, Kind},
    http::{
        store::{StoreClient, StoreReader},
        wire::{Body, Problem, RequestTarget, full_response, parse, render},
    },
    metrics::{MAX_LABELED_ELECTIONS, ScrapeSnapshot, negotiate_format},
};

/// Time limit for reading elections. Prometheus gives up after ten seconds, and should get the
/// other metrics before that.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of jobs with their own series, in addition to the elections. Every series costs
/// Prometheus memory, and clients choose the names.
const MAX_JOBS: u32 = 1000;
/// Failed and overdue jobs may exceed [`MAX_JOBS`] by this factor, so that some cannot hide others.
const MAX_JOB_PAGES: usize = 10;

/// Renders all metrics. A limited number of elections get their own series: those that most need a
/// leader, or those named in the query (`?election=A&election=B`). The rest appear only in totals.
pub(super) async fn handle(
    state: &ServerState,
    target: &RequestTarget,
    headers: &HeaderMap,
) -> Result<Response<Body>, Problem> {
    target.allow_only(&["election"])?;
    let requested = target.all_values("election").map(|name| parse("election", name));
    let requested =
        requested.take(MAX_LABELED_ELECTIONS).collect::<Result<Vec<ElectionName>, _>>()?;
    // The counters of events need the hub, which may not have started yet.
    state.events.start().await;
    let candidates = state.own_candidates.iter().cloned().chain(state.candidates.registry.names());
    let mut snapshot = ScrapeSnapshot {
        exports_node_metrics: state.exports_node_metrics,
        view_counts: state.events.view_counts(),
        own_candidates: candidates.take(MAX_LABELED_ELECTIONS).collect(),
        held_tenures: state.held_tenures(),
        is_crontab_valid: state.leads.is_crontab_valid(),
        delegated: state.leads.delegated(),
        own_failures: state.leads.failures(),
        renewals: state.leads.renewal_latencies(),
        now: clock::wall_time(),
        ..ScrapeSnapshot::default()
    };
    let whole_store = store_of_agent(state).filter(|_| requested.is_empty());
    // Local metrics are reported even if the store does not respond.
    let read = async {
        if let Some(elector) = whole_store {
            return read_store(state, elector, &mut snapshot).await;
        }
        let reader = &state.store.reader;
        match reader.client().ok()? {
            StoreClient::Quorum(client) => {
                read_quorum(reader, client, &requested, &mut snapshot).await?;
            }
            StoreClient::External(_, own) => {
                let names = if requested.is_empty() { own } else { &requested };
                read_external(reader, names, &mut snapshot).await?;
            }
        }
        read_jobs(state, &requested, &mut snapshot).await;
        for name in &requested {
            read_partitions(reader, name, &mut snapshot).await;
        }
        Some(())
    };
    let (read, can_commit) = tokio::join!(
        timeout(SCRAPE_TIMEOUT, read),
        timeout(SCRAPE_TIMEOUT, can_commit(state, &requested)),
    );
    // A quorum whose majority has slow disks still responds, but cannot commit in time.
    let has_slow_majority = snapshot.failure_tolerance.is_some_and(i64::is_negative)
        && snapshot.cluster.as_ref().is_some_and(|view| !view.health().slow_disks.is_empty());
    snapshot.is_store_up = matches!(can_commit, Ok(Ok(true))) && !has_slow_majority;
    // An outage has its own alert, so what is missing during one does not count as omitted.
    if whole_store.is_some() && !matches!(read, Ok(Some(()))) {
        (snapshot.omits_elections, snapshot.omits_jobs) = (snapshot.is_store_up, true);
    }
    snapshot.omits_jobs &= snapshot.is_store_up;
    // On an external store the event hub may not follow the elections that were just read, and so count
    // too few leaders.
    let [led, ..] = count_views(&snapshot.elections);
    snapshot.view_counts[0] = snapshot.view_counts[0].max(led);
    snapshot.own_service = own_service(state, &snapshot);
    snapshot.is_external_store =
        matches!(state.store.reader.client(), Ok(StoreClient::External(..)));
    let (content_type, text) = negotiate_format(headers, state.metrics.render(&snapshot));
    Ok(full_response(StatusCode::OK, content_type, text))
}

/// Whether the store could grant a lease. A response alone does not show that: a node without a quorum
/// still responds, and so does a store that rejects all writes.
async fn can_commit(state: &ServerState, requested: &[ElectionName]) -> Result<bool, Problem> {
    // The view of any election will do, but a user may be allowed to read only its own.
    let own_election = state.own_candidates.first().map(|(election, _)| election);
    let election = own_election.or(requested.first()).cloned();
    let election = election.map_or_else(|| parse("election", "any"), Ok)?;
    let is_known = state.store.reader.view(&election).await?.view != View::Unknown;
    match state.store.reader.client()? {
        StoreClient::External(elector, _) if is_known => {
            let probe = elector.with_backend(|store| async move { store.accepts_writes().await });
            probe.await.map_err(Problem::no_quorum)
        }
        _ => Ok(is_known),
    }
}

/// The external store of a process that has no work of its own.
fn store_of_agent(state: &ServerState) -> Option<&Elector> {
    let StoreClient::External(elector, own) = state.store.reader.client().ok()? else {
        return None;
    };
    (own.is_empty() && state.leads.jobs().is_none()).then_some(elector)
}

/// Adds all services and jobs of an external store. Returns `None` if it does not respond.
async fn read_store(
    state: &ServerState,
    elector: &Elector,
    snapshot: &mut ScrapeSnapshot,
) -> Option<()> {
    let (work, idle_names) = state.store.reader.list_work(elector).await.ok()?;
    let [led, vacant, unknown] = count_views(&work);
    snapshot.view_counts = [led, vacant + idle_names, unknown];
    let is_service = |entry: &&Assessment| match entry.kind {
        Kind::Service => true,
        Kind::Partitioned(_) => entry.condition != Condition::Idle,
        // A service's leader may be too old to report its state.
        Kind::Election => {
            entry.summary.work.is_some() || entry.service.is_some() && entry.is_problem()
        }
        Kind::Job | Kind::Lock | Kind::Internal => false,
    };
    snapshot.elections = work.iter().filter(is_service).cloned().collect();
    snapshot.elections.sort_by_key(|entry| !entry.is_problem());
    snapshot.omits_elections = snapshot.elections.len() > MAX_LABELED_ELECTIONS;
    snapshot.elections.truncate(MAX_LABELED_ELECTIONS);
    for entry in snapshot.elections.iter().filter(|entry| entry.is_listed) {
        state.events.infer_leader_change(entry.name(), &entry.summary.sighting);
    }
    let query = job_query(snapshot);
    snapshot.jobs = work;
    snapshot.omits_jobs = jobs::select(&mut snapshot.jobs, &query, MAX_JOB_PAGES);
    Some(())
}

/// The numbers of led, vacant and unknown elections.
fn count_views(list: &[Assessment]) -> [usize; 3] {
    let mut counts = [0; 3];
    for entry in list.iter().filter(|entry| entry.is_listed) {
        match entry.view() {
            View::Led(_) => counts[0] += 1,
            View::Vacant => counts[1] += 1,
            View::Unknown => counts[2] += 1,
        }
    }
    counts
}

/// If a requested name has partitions, replaces its entry by the verdict on all, and adds them.
async fn read_partitions(
    reader: &StoreReader,
    name: &ElectionName,
    snapshot: &mut ScrapeSnapshot,
) -> Option<()> {
    let elections = &mut snapshot.elections;
    let own = elections.iter().find(|entry| entry.name() == name && entry.kind != Kind::Job)?;
    // Finding the partitions takes a list, which may scan the whole store. So do that only if the name is
    // vacant, or if the election that holds its partition count has a leader. Each `?` means "no partitions".
    if *own.view() != View::Vacant {
        reader.view(&count_name(name.as_str()).ok()?).await.ok()?.view.leader()?;
    }
    let (mut list, _) = reader.assess_page(name.as_str(), None).await.ok()?;
    list.first().filter(|entry| entry.name() == name)?.kind.coverage()?;
    // The list has every name with this prefix. Keep the service first, and then its partitions.
    list.retain(|it| it.service.as_ref().unwrap_or(it.name()) == name && it.kind != Kind::Internal);
    list.sort_by_key(|entry| (entry.name() != name, !entry.is_problem()));
    list.truncate(1 + MAX_LABELED_ELECTIONS.saturating_sub(elections.len()));
    elections.retain(|known| list.iter().all(|entry| entry.name() != known.name()));
    elections.extend(list);
    Some(())
}

fn job_query(snapshot: &ScrapeSnapshot) -> JobQuery {
    JobQuery { limit: Some(MAX_JOBS), now: snapshot.now, ..JobQuery::default() }
}

/// Limits the counts of led, vacant and unknown elections to the cluster's total. The cluster sends
/// no event when it forgets an election, so the event log would keep counting it.
fn clamp_view_counts([led, vacant, unknown]: [usize; 3], total: u64) -> [usize; 3] {
    let not_led = usize::try_from(total).unwrap_or(usize::MAX).saturating_sub(led);
    let vacant = vacant.min(not_led);
    [led, vacant, unknown.min(not_led - vacant)]
}

/// The service of this process, if this process leads, or if it has resigned before a restart and
/// the election is vacant.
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

/// Adds the requested jobs, or else a crontab's, or else all jobs. Listing all jobs scans an external
/// store, so there a process with its own elections reads only those.
async fn read_jobs(state: &ServerState, requested: &[ElectionName], snapshot: &mut ScrapeSnapshot) {
    let Ok(client) = state.store.reader.client() else { return };
    let own_jobs = state.leads.jobs().filter(|_| requested.is_empty());
    let requested = own_jobs.as_deref().unwrap_or(requested);
    let names = match client {
        StoreClient::External(_, own_elections) if requested.is_empty() => own_elections,
        _ => requested,
    };
    // This stays set if a read fails or times out, so that jobs never vanish unnoticed.
    snapshot.omits_jobs = true;
    if names.is_empty() && own_jobs.is_none() {
        if let Ok(found) =
            jobs::find(&state.store.reader, &job_query(snapshot), MAX_JOB_PAGES).await
        {
            (snapshot.jobs, snapshot.omits_jobs) = found;
        }
        return;
    }
    for name in names {
        let Ok(job) = jobs::read(client, name).await else { return };
        // The user of a service may have no right to read run records.
        let is_shown = |job: &Assessment| job.record_error.is_none() || requested.contains(name);
        snapshot.jobs.extend(job.filter(is_shown));
    }
    snapshot.omits_jobs = false;
}

/// Adds the cluster, and the requested elections or else those that most need attention. Returns `None` if
/// the node does not respond.
async fn read_quorum(
    reader: &StoreReader,
    client: &Client,
    requested: &[ElectionName],
    snapshot: &mut ScrapeSnapshot,
) -> Option<()> {
    let cluster = client.cluster().await.ok()?;
    let lists_all = cluster.elections > 0 && requested.is_empty();
    snapshot.view_counts = clamp_view_counts(snapshot.view_counts, cluster.elections);
    snapshot.voters = render::voter_count(&cluster);
    snapshot.failure_tolerance = render::failure_tolerance(&cluster);
    snapshot.cluster = Some(cluster);
    if lists_all {
        let limit = u32::try_from(MAX_LABELED_ELECTIONS).unwrap_or(u32::MAX);
        let (mut summaries, has_more) = client.watched(limit).await.ok()?;
        // An older node ignores the limit.
        summaries.truncate(MAX_LABELED_ELECTIONS);
        snapshot.elections = health::assess(summaries, !has_more, snapshot.now);
        snapshot.omits_elections = has_more;
    }
    for name in requested {
        let entry = match client.brief(name).await {
            Ok(Some(detail)) => Assessment::new(detail.line, None, snapshot.now),
            // An election that never had a candidate must raise the no-leader alert. But a node that is cut
            // off may only have missed it, so the view has to confirm that.
            Ok(None) if reader.view(name).await.is_ok_and(|it| it.view == View::Vacant) => {
                Assessment { condition: Condition::NeverRun, ..Assessment::vacant(name.clone()) }
            }
            Ok(None) | Err(_) => continue,
        };
        snapshot.elections.push(entry);
    }
    Some(())
}

/// Adds these elections of an external store. Returns `None` if it does not respond.
async fn read_external(
    reader: &StoreReader,
    names: &[ElectionName],
    snapshot: &mut ScrapeSnapshot,
) -> Option<()> {
    for name in names {
        snapshot.elections.push(reader.assess(name.clone()).await.ok()?.0);
    }
    let is_up = if names.is_empty() {
        // A crontab has no election of its own. A read of any name shows whether the store is up.
        reader.view(&ElectionName::new("any").ok()?).await.ok()?.view != View::Unknown
    } else {
        snapshot.elections.iter().any(|entry| *entry.view() != View::Unknown)
    };
    is_up.then_some(())
}

#[cfg(test)]
mod tests {
    use super::clamp_view_counts;

    #[test]
    fn forgotten_elections_are_not_counted() {
        assert_eq!(clamp_view_counts([3, 2, 0], 5), [3, 2, 0]);
        assert_eq!(clamp_view_counts([3, 2, 0], 4), [3, 1, 0]);
        assert_eq!(clamp_view_counts([0, 0, 5], 4), [0, 0, 4]);
    }
}
