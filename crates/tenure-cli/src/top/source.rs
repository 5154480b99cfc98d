//! Fetches the data for `tenure top` from the cluster and from the user's store.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use tenure_command::{
    cluster_client::ClusterClient,
    error::CliResult,
    global::GlobalArgs,
    store,
    targets::{self, Target},
};
use tenure_core::{ElectionName, Observation, ledger::Command};
use tenure_quorum::{
    client::LeaderConnector,
    clock,
    wire::{ClusterView, ElectionDetail, ElectionSummary},
};
use tenure_serve::health::{self, Assessment, Condition, Kind};

use super::action::Action;
use crate::{command::succession, reader::Reader, work};

/// With more elections than this, do not query the quorum leader every second.
const MAX_LEADER_QUERY_ELECTIONS: u64 = 500;

/// One election in the table.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Row {
    pub(super) election: ElectionName,
    pub(super) observation: Observation,
    /// `None` if the store does not report it.
    pub(super) candidates: Option<u32>,
    pub(super) paused: bool,
    /// Time until the leader's lease expires, if known.
    pub(super) lease_remaining: Option<Duration>,
    /// Whether operator actions are available for this election.
    pub(super) is_controllable: bool,
    pub(super) work: Option<String>,
    pub(super) condition: Condition,
    /// It stands for all partitions of a service, which have rows of their own.
    pub(super) is_partitioned: bool,
}

/// Identifies a row. The name alone is not enough, because a store and a cluster may both have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RowKey {
    pub(super) election: ElectionName,
    pub(super) is_controllable: bool,
}

impl Row {
    fn new(entry: Assessment) -> Self {
        Self {
            work: work::describe(&entry, clock::wall_time()),
            candidates: entry.candidates(),
            is_controllable: entry.candidates().is_some(),
            is_partitioned: entry.kind.coverage().is_some(),
            condition: entry.condition,
            paused: entry.summary.paused,
            lease_remaining: entry.summary.left,
            election: entry.summary.election,
            observation: entry.summary.observation,
        }
    }

    /// Whether less than a third of the lease is left. A healthy leader renews long before that.
    pub(super) fn is_renewal_late(&self) -> bool {
        let lease = self.observation.view.leader().zip(self.lease_remaining);
        lease.is_some_and(|(leader, remaining)| remaining < leader.ttl.get() / 3)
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
    readers: Vec<Arc<Reader>>,
    leader_connector: Arc<LeaderConnector>,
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
            readers: Vec::new(),
            leader_connector: Arc::default(),
        };
        for target in targets {
            if let Target::Cluster(cluster) = &target {
                source.leader_connector =
                    Arc::new(LeaderConnector::new(cluster.certificates.clone()));
            }
            let builder = store::elector_builder(global).only_looks(true);
            source.readers.push(Arc::new(Reader::connect(&target, builder, global).await?));
        }
        Ok(source)
    }

    /// The reader that supports operator commands. There is at most one: a second reader is always the local
    /// file store.
    fn controls(&self) -> Option<&Reader> {
        self.readers.iter().map(|reader| &**reader).find(|reader| reader.has_controls())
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
        let mut list = Vec::new();
        for reader in &self.readers {
            let Some(client) = reader.client() else {
                // Hide idle names: a store keeps even a forgotten job's name, so that its token keeps
                // increasing.
                let all = reader.overview(&self.prefix).await?.0.into_iter();
                list.extend(all.filter(|entry| entry.condition != Condition::Idle));
                continue;
            };
            // This runs every second, so fetch only the first page.
            let cluster = client.cluster().await?;
            let (summaries, is_truncated) = match self.fetch_from_leader(client, &cluster).await {
                Some(page) => page,
                None => client.page(&self.prefix, None).await?,
            };
            snapshot.is_truncated = is_truncated;
            list.extend(health::assess(summaries, !is_truncated, snapshot.fetched_at));
            snapshot.cluster = Some(Box::new(cluster));
        }
        snapshot.rows.extend(list.into_iter().filter(|it| it.kind != Kind::Internal).map(Row::new));
        snapshot.rows.sort_by_key(|row| {
            let urgency =
                (row.condition.severity(), row.is_renewal_late(), row.condition.is_in_use());
            (Reverse(urgency), row.election.clone())
        });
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

    /// Fetches the details of one election.
    pub(super) async fn detail(
        &self,
        election: Option<&ElectionName>,
    ) -> Option<Box<ElectionDetail>> {
        self.controls()?.summary(election?).await.ok().map(Box::new)
    }

    /// Executes an action, and returns a message for the status line.
    pub(super) async fn execute(&self, action: Action) -> String {
        let Some(reader) = self.controls() else { return String::new() };
        let command = async |command, message: &str| {
            reader.command(command).await.map(|_| message.to_owned())
        };
        let result = match action {
            Action::HandOver(election, token) => {
                succession::step_down(election, token, reader, &self.global).await
            }
            Action::Pause(election) => command(Command::Pause { election }, "paused").await,
            Action::Resume(election) => command(Command::Resume { election }, "resumed").await,
        };
        result.unwrap_or_else(|failure| format!("{}: {}", failure.message, failure.reason))
    }
}
