//! Fetches the data for `tenure top` from the cluster and from the user's store.

use std::{sync::Arc, time::Duration};

use tenure::Elector;
use tenure_command::{
    cluster_client::ClusterClient,
    error::CliResult,
    global::GlobalArgs,
    store,
    targets::{self, Target},
};
use tenure_core::{ElectionName, Leader, Sighting, View, ledger::Command};
use tenure_quorum::{
    client::LeaderConnector,
    clock,
    wire::{ClusterView, ElectionDetail, ElectionSummary},
};
use tenure_serve::work::WorkView;

use super::action::Action;
use crate::{
    command::succession,
    work::{Records, WorkSummary},
};

/// With more elections than this, do not query the quorum leader every second.
const MAX_LEADER_QUERY_ELECTIONS: u64 = 500;

/// One election in the table.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Row {
    pub(super) election: ElectionName,
    pub(super) sighting: Sighting,
    /// `None` if the store does not report it.
    pub(super) candidates: Option<u32>,
    pub(super) paused: bool,
    /// Time until the leader's lease expires, if known.
    pub(super) lease_remaining: Option<Duration>,
    /// Whether operator actions are available for this election.
    pub(super) is_controllable: bool,
    pub(super) work: Option<WorkSummary>,
}

/// Identifies a row. The name alone is not enough, because a store and a cluster may both have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RowKey {
    pub(super) election: ElectionName,
    pub(super) is_controllable: bool,
}

/// The health of an election, in sort order: problems first, idle elections last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    /// Candidates wait, and none leads.
    Leaderless,
    /// A service is restarting or stopped, or a job has failed or is overdue.
    Failing,
    /// The leader has not renewed in time.
    RenewalLate,
    Paused,
    Unknown,
    Led,
    /// The store reports no candidates.
    Idle,
}

impl Row {
    pub(super) fn health(&self) -> Health {
        // Leaders renew before a third of the TTL has elapsed.
        let is_late = |leader: &Leader| {
            self.lease_remaining
                .is_some_and(|lease_remaining| lease_remaining < leader.ttl.get() / 3)
        };
        match &self.sighting.view {
            _ if self.work.as_ref().is_some_and(|work| work.is_problem) => Health::Failing,
            View::Led(leader) if is_late(leader) => Health::RenewalLate,
            View::Unknown if self.candidates == Some(0) => Health::Idle,
            View::Unknown => Health::Unknown,
            _ if self.paused => Health::Paused,
            View::Led(_) => Health::Led,
            View::Vacant if self.candidates.unwrap_or(0) > 0 => Health::Leaderless,
            View::Vacant => Health::Idle,
        }
    }

    pub(super) fn key(&self) -> RowKey {
        RowKey { election: self.election.clone(), is_controllable: self.is_controllable }
    }
}

/// The data from one refresh.
#[derive(Debug, Clone, Default)]
pub(super) struct Snapshot {
    pub(super) rows: Vec<Row>,
    /// There are more elections than are shown.
    pub(super) is_truncated: bool,
    pub(super) cluster: Option<Box<ClusterView>>,
    /// Descriptions of the queried stores and clusters.
    pub(super) targets: Vec<String>,
    /// The flags that a command in another terminal needs to reach the same cluster.
    pub(super) flags: String,
    pub(super) fetched_at: tenure_core::WallTime,
    /// Why the last refresh failed. If set, the data is stale.
    pub(super) error: Option<String>,
}

impl Snapshot {
    pub(super) fn member_count(&self) -> usize {
        self.cluster.as_ref().map_or(0, |cluster| cluster.members.len())
    }
}

/// The connections that `tenure top` reads from.
#[derive(Debug, Clone)]
pub(super) struct DataSource {
    prefix: String,
    global: GlobalArgs,
    targets: Vec<String>,
    client: Option<Arc<ClusterClient>>,
    leader_connector: Arc<LeaderConnector>,
    store: Option<Elector>,
}

impl DataSource {
    /// Connects to every store and cluster that the command line selects.
    pub(super) async fn open(prefix: String, global: &GlobalArgs) -> CliResult<Self> {
        let targets = targets::all(global)?;
        let mut source = Self {
            prefix,
            // Log lines would corrupt the full-screen view.
            global: GlobalArgs { quiet: true, ..global.clone() },
            targets: targets.iter().filter_map(|target| target.describe(global)).collect(),
            client: None,
            leader_connector: Arc::default(),
            store: None,
        };
        for target in targets {
            match target {
                Target::Store(url) => {
                    let elector =
                        store::elector_builder(global).only_looks(true).connect(url.expose()).await;
                    source.store = Some(elector.map_err(|error| store::to_failure(&error))?);
                }
                Target::Cluster(cluster) => {
                    let timeout = global.request_timeout();
                    let client = ClusterClient::connect(&cluster, timeout).await?;
                    source.leader_connector =
                        Arc::new(LeaderConnector::new(cluster.certificates.clone()));
                    source.client = Some(Arc::new(client));
                }
            }
        }
        Ok(source)
    }

    pub(super) async fn fetch(&self) -> CliResult<Snapshot> {
        let mut snapshot = Snapshot {
            targets: self.targets.clone(),
            fetched_at: clock::wall_time(),
            ..Snapshot::default()
        };
        snapshot.flags = match (&self.global.url, &self.global.dir) {
            (Some(url), _) => format!(" --url '{url}'"),
            (None, Some(dir)) => format!(" --dir '{}'", dir.display()),
            (None, None) => String::new(),
        };
        if let Some(store) = &self.store {
            let elections = store.elections(&self.prefix).await;
            let elections = elections.map_err(|error| store::to_failure(&error))?;
            let records = Records::list(store, &self.prefix).await?;
            snapshot.rows.extend(elections.into_iter().map(|(election, sighting)| {
                Row {
                    work: records
                        .get(&election)
                        .and_then(|record| record.summary(&sighting.view, snapshot.fetched_at)),
                    election,
                    sighting,
                    candidates: None,
                    paused: false,
                    lease_remaining: None,
                    is_controllable: false,
                }
            }));
        }
        if let Some(client) = &self.client {
            let cluster = client.cluster().await?;
            let (summaries, is_truncated) = match self.fetch_from_leader(client, &cluster).await {
                Some(page) => page,
                None => client.page(&self.prefix, None).await?,
            };
            snapshot.is_truncated = is_truncated;
            snapshot.rows.extend(summaries.into_iter().map(Row::from));
            snapshot.cluster = Some(Box::new(cluster));
        }
        snapshot.rows.sort_by_key(|row| (row.health(), row.election.clone()));
        Ok(snapshot)
    }

    /// Queries the quorum leader, which is the only node that knows the remaining lease times.
    async fn fetch_from_leader(
        &self,
        client: &ClusterClient,
        cluster: &ClusterView,
    ) -> Option<(Vec<ElectionSummary>, bool)> {
        if cluster.elections > MAX_LEADER_QUERY_ELECTIONS {
            return None;
        }
        let leader = self.leader_connector.leader_client(client.client()).await?;
        leader.page(&self.prefix, None).await.ok()
    }

    /// Fetches the details of one election from the cluster.
    pub(super) async fn detail(
        &self,
        election: Option<&ElectionName>,
    ) -> Option<Box<ElectionDetail>> {
        let client = self.client.as_ref()?;
        let election = election?;
        client.summary(election).await.ok().map(Box::new)
    }

    /// Executes an action, and returns a message for the status line.
    pub(super) async fn execute(&self, action: Action) -> String {
        let result = match action {
            Action::HandOver(election, token) => {
                succession::step_down(election, token, &self.global).await
            }
            Action::Pause(election) => self.command(Command::Pause { election }, "paused").await,
            Action::Resume(election) => self.command(Command::Resume { election }, "resumed").await,
        };
        result.unwrap_or_else(|failure| format!("{}: {}", failure.message, failure.reason))
    }

    async fn command(&self, command: Command, success_message: &str) -> CliResult<String> {
        if let Some(client) = &self.client {
            client.command(command).await?;
        }
        Ok(success_message.to_owned())
    }
}

impl From<ElectionSummary> for Row {
    fn from(summary: ElectionSummary) -> Self {
        let now = clock::wall_time();
        let work = WorkView::of(&summary, now).map(|work| WorkSummary::new(work, now));
        let ElectionSummary {
            election, sighting, candidates, paused, left: lease_remaining, ..
        } = summary;
        Self {
            election,
            sighting,
            candidates: Some(candidates),
            paused,
            lease_remaining,
            is_controllable: true,
            work,
        }
    }
}
