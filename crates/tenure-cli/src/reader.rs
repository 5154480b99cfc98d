//! Reads elections and their work for the views, from Tenure's nodes or from another store.

pub(crate) mod operator;

use std::time::Duration;

use tenure::{
    Elector, ElectorBuilder, Error,
    internal::{ElectorBuilderExt, ElectorExt},
};
use tenure_command::{
    cluster_client::ClusterClient,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    store,
    targets::{self, Target},
};
use tenure_core::{
    ElectionName, View,
    backend::{StoreError, StoreProfile},
    partitions::{count_name, partition_name},
    work::JobUpdate,
};
use tenure_quorum::{clock, wire::ElectionDetail};
use tenure_serve::health::{self, Assessment, Condition};

/// Listing an external store takes one request each for leases, jobs, services and marks. Its timeout is
/// multiplied by this.
const REQUESTS_PER_LIST: u32 = 4;

/// A connection to Tenure's nodes or to another store.
#[derive(Debug)]
pub(crate) enum Reader {
    Nodes(ClusterClient),
    Store { elector: Elector, profile: StoreProfile, timeout: Duration },
}

/// What is known under one name.
#[derive(Debug)]
pub(crate) struct Named {
    pub(crate) entry: Assessment,
    /// `None` if the store reports no detail, or has no election of exactly this name.
    pub(crate) detail: Option<ElectionDetail>,
    /// Its partitions or a semaphore's slots, by number.
    pub(crate) numbered: Vec<Assessment>,
    /// Why `numbered` could not be listed. A user may have permission to read only one election.
    pub(crate) list_failure: Option<Failure>,
}

/// Finds the target that has the election, or else its first slot or partition.
pub(crate) async fn resolve(election: &ElectionName, global: &GlobalArgs) -> CliResult<Target> {
    if targets::find(election, global).await?.is_none()
        && let Ok(first) = partition_name(election.as_str(), 0)
        && targets::find(&first, global).await?.is_some()
    {
        return targets::resolve(&first, global).await;
    }
    targets::resolve(election, global).await
}

/// Those of these elections that PostgreSQL or Redis keeps vacant because it may have lost leases,
/// and for how much longer.
pub(crate) async fn grace_periods(
    elector: &Elector,
    names: Vec<ElectionName>,
    timeout: Duration,
) -> Vec<(ElectionName, Duration)> {
    if names.is_empty() || !elector.has_controls() {
        return Vec::new();
    }
    let elections = names.clone();
    let read = elector.with_backend(|store| async move { store.look(elections).await });
    let Ok(Ok(states)) = tokio::time::timeout(timeout, read).await else { return Vec::new() };
    // For a vacant election, the delay until the next poll (`again`) is the rest of the grace period.
    let vacant = names.into_iter().zip(states).filter(|(_, state)| state.holder.is_none());
    vacant.filter_map(|(name, state)| Some((name, state.again?))).collect()
}

impl Reader {
    /// Connects for a single look. Unless `is_local`, a quorum confirms that the node is current.
    pub(crate) async fn open(
        target: &Target,
        is_local: bool,
        global: &GlobalArgs,
    ) -> CliResult<Self> {
        let reader =
            Self::connect(target, store::elector_builder(global).one_shot(), global).await?;
        if let Some(client) = reader.client().filter(|_| !is_local) {
            client.confirm_with_quorum().await?;
        }
        Ok(reader)
    }

    pub(crate) async fn connect(
        target: &Target,
        builder: ElectorBuilder,
        global: &GlobalArgs,
    ) -> CliResult<Self> {
        let timeout = global.request_timeout();
        match target {
            Target::Cluster(cluster) => {
                ClusterClient::connect(cluster, timeout).await.map(Self::Nodes)
            }
            Target::Store(url) => {
                let elector = target.clone().connect(builder).await?;
                Ok(Self::Store { elector, profile: StoreProfile::of(url), timeout })
            }
        }
    }

    pub(crate) fn client(&self) -> Option<&ClusterClient> {
        if let Self::Nodes(client) = self { Some(client) } else { None }
    }

    /// All elections with this prefix, by name.
    pub(crate) async fn list(&self, prefix: &str) -> CliResult<Vec<Assessment>> {
        match self {
            Self::Nodes(client) => {
                Ok(health::assess(client.list(prefix).await?, true, clock::wall_time()))
            }
            Self::Store { elector, timeout, .. } => Ok(health::group(
                with_list_timeout(*timeout, health::store::list(elector, prefix)).await?,
                true,
            )),
        }
    }

    /// Like [`Self::list`], but may omit idle elections without a record. Also returns their number.
    pub(crate) async fn overview(&self, prefix: &str) -> CliResult<(Vec<Assessment>, usize)> {
        let Self::Store { elector, timeout, .. } = self else {
            return Ok((self.list(prefix).await?, 0));
        };
        let overview =
            with_list_timeout(*timeout, health::store::overview(elector, prefix)).await?;
        Ok((health::group(overview.list, true), overview.omitted))
    }

    /// One name, with its partitions or slots.
    pub(crate) async fn read(&self, name: &ElectionName) -> CliResult<Named> {
        let (entry, detail) = self.read_own(name).await?;
        let mut named = Named { entry, detail, numbered: Vec::new(), list_failure: None };
        // Partitions and slots are separate elections, so only a list finds them. But listing may scan
        // the whole store. So list only if the name has partitions, or if it has neither a leader nor a
        // job, which is how the name of a semaphore looks.
        let is_vacant = *named.entry.view() == View::Vacant && named.entry.job().is_none();
        if !is_vacant && !self.has_partitions(name).await {
            return Ok(named);
        }
        // An external store may let this user read one election, but not list. Then return what was
        // read, unless the name is known to have partitions, which would be missing.
        let list = match self.list(name.as_str()).await {
            Ok(list) => list,
            Err(failure) if self.client().is_some() || self.has_partitions(name).await => {
                return Err(failure);
            }
            Err(failure) => return Ok(Named { list_failure: Some(failure), ..named }),
        };
        named.entry.is_listed = list.iter().any(|entry| entry.name() == name && entry.is_listed);
        // The list's entry for this name also accounts for its partitions, so use its kind and condition.
        for entry in list {
            if entry.name() == name {
                (named.entry.kind, named.entry.condition) = (entry.kind, entry.condition);
            } else if entry.number_in(name).is_some() {
                named.numbered.push(entry);
            }
        }
        named.numbered.sort_by_key(|entry| entry.number_in(name));
        // A name without any trace has never run, unless this store keeps no trace of vacant elections.
        let forgets =
            matches!(self, Self::Store { profile, .. } if profile.forgets_vacant_elections);
        if !named.entry.is_listed && named.numbered.is_empty() && !forgets {
            named.entry.condition = named.entry.condition.max(Condition::NeverRun);
        }
        Ok(named)
    }

    /// The election of exactly this name.
    pub(crate) async fn read_own(
        &self,
        name: &ElectionName,
    ) -> CliResult<(Assessment, Option<ElectionDetail>)> {
        match self {
            Self::Nodes(client) => match client.detail(name).await {
                Ok(it) => {
                    Ok((Assessment::new(it.line.clone(), None, clock::wall_time()), Some(it)))
                }
                Err(Failure { exit: Exit::NotFound, .. }) => {
                    Ok((Assessment::vacant(name.clone()), None))
                }
                Err(failure) => Err(failure),
            },
            Self::Store { elector, timeout, .. } => {
                let observation = store::read_leader(elector, name, false, Some(*timeout)).await?;
                let read = health::store::read_with_detail(elector, name, observation).await;
                read.map_err(|error| to_failure(&error))
            }
        }
    }

    pub(crate) async fn update_job(&self, name: &ElectionName, update: JobUpdate) -> CliResult<()> {
        match self {
            Self::Nodes(client) => client.update_job(name.clone(), update).await,
            Self::Store { elector, .. } => {
                elector.update_job(name.clone(), update).await.map_err(|error| {
                    let advice =
                        "check that the store is running, and that this user may write to it";
                    Failure::new(Exit::Unavailable, "cannot write the run record", error, advice)
                })
            }
        }
    }

    /// See [`grace_periods`].
    pub(crate) async fn grace_periods(
        &self,
        names: Vec<ElectionName>,
    ) -> Vec<(ElectionName, Duration)> {
        let Self::Store { elector, timeout, .. } = self else { return Vec::new() };
        grace_periods(elector, names, *timeout).await
    }

    /// Whether instances publish a partition count that this user may read.
    async fn has_partitions(&self, name: &ElectionName) -> bool {
        let Ok(count) = count_name(name.as_str()) else { return false };
        match self {
            Self::Nodes(client) => {
                client.view(&count).await.is_ok_and(|it| it.view.leader().is_some())
            }
            Self::Store { elector, timeout, .. } => {
                let read =
                    elector.with_backend(|store| async move { store.look(vec![count]).await });
                let read = tokio::time::timeout(*timeout, read).await;
                matches!(read, Ok(Ok(states)) if states.iter().any(|state| state.holder.is_some()))
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let Self::Store { elector, .. } = self {
            elector.close();
        }
    }
}

async fn with_list_timeout<T>(
    timeout: Duration,
    list: impl Future<Output = Result<T, Error>>,
) -> CliResult<T> {
    let result = tokio::time::timeout(timeout * REQUESTS_PER_LIST, list).await;
    let reason = match result {
        Ok(Err(error @ Error::List(StoreError::Unavailable { .. }))) => error.to_string(),
        Ok(result) => return result.map_err(|error| to_failure(&error)),
        Err(_) => String::from("the request timed out"),
    };
    Err(Failure::new(
        Exit::Unavailable,
        "cannot list elections",
        reason,
        health::store::SLOW_LIST_ADVICE,
    ))
}

pub(crate) fn to_failure(error: &Error) -> Failure {
    let Error::Work(_) = error else { return store::to_failure(error) };
    let advice =
        "check that the store is running; if it cannot list its jobs, name one: tenure jobs NAME";
    Failure::new(Exit::Unavailable, "cannot read the run records", error, advice)
}
