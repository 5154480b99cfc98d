//! What is shown: asked of the quorum, and of the store of this user's own processes.

use std::{sync::Arc, time::Duration};

use tenure::Elector;
use tenure_command::{
    ask::Asker,
    error::Outcome,
    global::Global,
    place::{self, Place},
    store,
};
use tenure_core::{ElectionName, Leader, Sighting, View, ledger::Command};
use tenure_quorum::{
    client::ToLeader,
    clock,
    wire::{ClusterView, ElectionDetail, ElectionLine},
};
use tenure_serve::work::WorkView;

use super::action::Action;
use crate::{
    command::succession,
    work::{self, Summary},
};

/// With more elections than this, the quorum leader is not asked for them each second.
const FEW: u64 = 500;

/// One election.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Row {
    pub(super) election: ElectionName,
    pub(super) sighting: Sighting,
    /// None from a store that does not know.
    pub(super) candidates: Option<u32>,
    pub(super) paused: bool,
    /// How long the lease of its leader lasts if it is not renewed; none when nobody says.
    pub(super) left: Option<Duration>,
    /// Whether an operator can do anything about it from here.
    pub(super) steered: bool,
    pub(super) work: Option<Summary>,
}

/// Which row is meant: two places may have an election of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) election: ElectionName,
    pub(super) steered: bool,
}

/// How an election is, in the order of the list: what is ill comes first, what is over last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    /// Candidates wait, and none leads.
    Leaderless,
    /// A service is restarting or stopped, or a job has failed or is overdue.
    Failing,
    /// The leader has not renewed in time.
    Late,
    Paused,
    Unknown,
    Led,
    /// No candidate contends, as far as its store says.
    Idle,
}

impl Row {
    pub(super) fn condition(&self) -> Condition {
        // Holders renew before a third of the lease is gone.
        let is_late = |leader: &Leader| self.left.is_some_and(|left| left < leader.ttl.get() / 3);
        match &self.sighting.view {
            _ if self.work.as_ref().is_some_and(|work| work.is_problem) => Condition::Failing,
            View::Led(leader) if is_late(leader) => Condition::Late,
            View::Unknown if self.candidates == Some(0) => Condition::Idle,
            View::Unknown => Condition::Unknown,
            _ if self.paused => Condition::Paused,
            View::Led(_) => Condition::Led,
            View::Vacant if self.candidates.unwrap_or(0) > 0 => Condition::Leaderless,
            View::Vacant => Condition::Idle,
        }
    }

    pub(super) fn mark(&self) -> Mark {
        Mark { election: self.election.clone(), steered: self.steered }
    }
}

/// What one look has shown.
#[derive(Debug, Clone, Default)]
pub(super) struct Snapshot {
    pub(super) rows: Vec<Row>,
    /// There are more elections than are shown.
    pub(super) more: bool,
    pub(super) cluster: Option<Box<ClusterView>>,
    /// Where it was looked.
    pub(super) places: Vec<String>,
    /// What a command in another terminal needs to reach the same cluster.
    pub(super) flags: String,
    pub(super) at: tenure_core::WallTime,
    /// Why the last look has failed: what is shown is older.
    pub(super) trouble: Option<String>,
}

impl Snapshot {
    pub(super) fn members(&self) -> usize {
        self.cluster.as_ref().map_or(0, |cluster| cluster.members.len())
    }
}

/// Where to look.
#[derive(Debug, Clone)]
pub(super) struct Source {
    prefix: String,
    global: Global,
    places: Vec<String>,
    asker: Option<Arc<Asker>>,
    leader: Arc<ToLeader>,
    store: Option<Elector>,
}

impl Source {
    /// Connects with every place that the command line means.
    pub(super) async fn open(prefix: String, global: &Global) -> Outcome<Self> {
        let places = place::all(global)?;
        let mut source = Self {
            prefix,
            // A command that draws on the terminal does not write lines into it.
            global: Global { quiet: true, ..global.clone() },
            places: places.iter().filter_map(|place| place.describe(global)).collect(),
            asker: None,
            leader: Arc::default(),
            store: None,
        };
        for place in places {
            match place {
                Place::Store(url) => {
                    let elector =
                        store::elector(global).only_looks(true).connect(url.expose()).await;
                    source.store = Some(elector.map_err(|error| store::failed(&error))?);
                }
                Place::Cluster(cluster) => {
                    let patience = global.patience();
                    let asker = Asker::connect(&cluster, patience).await?;
                    source.leader = Arc::new(ToLeader::new(cluster.certificates.clone()));
                    source.asker = Some(Arc::new(asker));
                }
            }
        }
        Ok(source)
    }

    pub(super) async fn look(&self) -> Outcome<Snapshot> {
        let mut seen =
            Snapshot { places: self.places.clone(), at: clock::wall(), ..Snapshot::default() };
        seen.flags = match (&self.global.url, &self.global.dir) {
            (Some(url), _) => format!(" --url '{url}'"),
            (None, Some(dir)) => format!(" --dir '{}'", dir.display()),
            (None, None) => String::new(),
        };
        if let Some(store) = &self.store {
            let held = store.elections(&self.prefix).await;
            let held = held.map_err(|error| store::failed(&error))?;
            let jobs = work::list_with(store, &self.prefix).await?;
            seen.rows.extend(held.into_iter().map(|(election, sighting)| {
                Row {
                    work: jobs
                        .get(&election)
                        .and_then(|record| Summary::of_record(record, &sighting.view, seen.at)),
                    election,
                    sighting,
                    candidates: None,
                    paused: false,
                    left: None,
                    steered: false,
                }
            }));
        }
        if let Some(asker) = &self.asker {
            let cluster = asker.cluster().await?;
            let (lines, more) = match self.of_leader(asker, &cluster).await {
                Some(page) => page,
                None => asker.page(&self.prefix, None).await?,
            };
            seen.more = more;
            seen.rows.extend(lines.into_iter().map(Row::from));
            seen.cluster = Some(Box::new(cluster));
        }
        seen.rows.sort_by_key(|row| (row.condition(), row.election.clone()));
        Ok(seen)
    }

    /// What the quorum leader says: it alone knows how long each lease lasts.
    async fn of_leader(
        &self,
        asker: &Asker,
        cluster: &ClusterView,
    ) -> Option<(Vec<ElectionLine>, bool)> {
        if cluster.elections > FEW {
            return None;
        }
        let leader = self.leader.reach(asker.client()).await?;
        leader.page(&self.prefix, None).await.ok()
    }

    /// One election in full, from a quorum.
    pub(super) async fn detail(
        &self,
        election: Option<&ElectionName>,
    ) -> Option<Box<ElectionDetail>> {
        let (asker, election) = (self.asker.as_ref()?, election?);
        asker.brief(election).await.ok().map(Box::new)
    }

    /// Does what an operator asks for, and says what came of it.
    pub(super) async fn carry_out(&self, act: Action) -> String {
        let done = match act {
            Action::HandOver(election, token) => {
                succession::step_down(election, token, &self.global).await
            }
            Action::Pause(election) => self.command(Command::Pause { election }, "paused").await,
            Action::Resume(election) => self.command(Command::Resume { election }, "resumed").await,
        };
        done.unwrap_or_else(|failure| format!("{}: {}", failure.what, failure.why))
    }

    async fn command(&self, command: Command, done: &str) -> Outcome<String> {
        if let Some(asker) = &self.asker {
            asker.command(command).await?;
        }
        Ok(done.to_owned())
    }
}

impl From<ElectionLine> for Row {
    fn from(line: ElectionLine) -> Self {
        let now = clock::wall();
        let work = WorkView::of(&line, now).map(|work| Summary::new(work, now));
        let ElectionLine { election, sighting, candidates, paused, left, .. } = line;
        Self { election, sighting, candidates: Some(candidates), paused, left, steered: true, work }
    }
}
