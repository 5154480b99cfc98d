//! The quorum or store from which the server reads elections.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tenure::{Elector, Error};
use tenure_core::{ElectionName, Observation, View, backend::StoreError};
use tenure_quorum::{
    client::Client,
    clock,
    wire::{ClientRequest, ElectionDetail, ElectionSummary, Reply},
};

use crate::health::{self, Assessment, lease_only_summary};
use crate::http::{
    store::elector_pool as electors,
    store::overview::{OverviewReader, list_timed_out},
    wire::problem::Problem,
};

/// How long a request waits for this process's first connection.
const FIRST_ATTEMPT_WAIT: Duration = Duration::from_secs(2);
/// Timeout of a request to an external store.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the records of one election.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// A Tenure quorum or an external store.
#[derive(Debug, Clone)]
pub(crate) enum ElectionSource {
    /// Nodes of a quorum.
    Quorum(Client),
    /// An external store, which knows only who holds which lease. This process's own elections are
    /// listed with it, because not every store can list its elections.
    External(Elector, Vec<ElectionName>),
}

/// The source, which is unset until the first successful connection. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedSource {
    source: Arc<OnceLock<ElectionSource>>,
    /// Why the last connection attempt failed.
    last_error: Arc<Mutex<Option<String>>>,
    pub(crate) overview: OverviewReader,
}

impl SharedSource {
    pub(crate) fn set(&self, source: ElectionSource) {
        let _ = self.source.set(source);
    }

    pub(crate) fn set_error(&self, reason: String) {
        *self.last_error.lock() = Some(reason);
    }

    /// Waits briefly for the first connection attempt. An application that starts with its agent
    /// would otherwise be told of an outage.
    pub(crate) async fn wait_for_first_attempt(&self) {
        let deadline = tokio::time::Instant::now() + FIRST_ATTEMPT_WAIT;
        let is_connecting = || self.source.get().is_none() && self.last_error.lock().is_none();
        while is_connecting() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(crate::http::candidate::registry::POLL_INTERVAL).await;
        }
    }

    pub(crate) fn source(&self) -> Result<&ElectionSource, Problem> {
        self.source.get().ok_or_else(|| {
            let last_error = self.last_error.lock();
            let reason =
                last_error.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            Problem::no_quorum(format!("no node or store has responded yet{reason}"))
        })
    }

    /// The quorum client, for operations that external stores do not support.
    pub(crate) fn quorum(&self) -> Result<&Client, Problem> {
        match self.source()? {
            ElectionSource::Quorum(client) => Ok(client),
            ElectionSource::External(..) => {
                Err(Problem::unsupported_by_store("this route needs Tenure's nodes"))
            }
        }
    }

    /// The current leader of an election.
    pub(crate) async fn view(&self, election: &ElectionName) -> Result<Observation, Problem> {
        match self.source()? {
            ElectionSource::Quorum(client) => {
                match client.ask(ClientRequest::View { election: election.clone() }).await? {
                    Reply::View(observation) => Ok(observation),
                    other => Err(Problem::unexpected(&other)),
                }
            }
            ElectionSource::External(elector, _) => {
                let request = elector.election(election.as_str());
                with_timeout(request.leader()).await?.map_err(|error| store_error(&error))
            }
        }
    }

    /// Fails unless the store responds. Many waiting candidates ask this.
    pub(crate) async fn ping(&self, election: &ElectionName) -> Result<(), Problem> {
        if let Some(elector) = self.controls() {
            return electors::ping(elector).await.map_err(Problem::no_quorum);
        }
        let Observation { view, reason, .. } = self.view(election).await?;
        if view == View::Unknown {
            Err(Problem::no_quorum(reason.unwrap_or_default()))
        } else {
            Ok(())
        }
    }

    /// One election of an external store, with its work.
    pub(crate) async fn assess(
        &self,
        election: ElectionName,
    ) -> Result<(Assessment, Option<ElectionDetail>), Problem> {
        let observation = self.view(&election).await?;
        if let ElectionSource::External(elector, _) = self.source()?
            && observation.view != View::Unknown
            && let read = health::store::read_with_detail(elector, &election, observation.clone())
            && let Ok(Ok(found)) = tokio::time::timeout(RECORD_TIMEOUT, read).await
        {
            return Ok(found);
        }
        // Who leads is still worth a response.
        let summary = lease_only_summary(election, observation);
        Ok((Assessment::new(summary, None, clock::wall_time()), None))
    }

    /// The elector of an external store that accepts an operator's commands.
    pub(crate) fn controls(&self) -> Option<&Elector> {
        let ElectionSource::External(elector, _) = self.source.get()? else { return None };
        elector.has_controls().then_some(elector)
    }

    /// An election's state and history, without the waiting candidates of a quorum.
    pub(crate) async fn brief(&self, election: &ElectionName) -> Result<ElectionDetail, Problem> {
        let detail = match self.controls() {
            Some(elector) => {
                let read =
                    health::store::read_with_detail(elector, election, self.view(election).await?);
                with_timeout(read).await?.map_err(|error| store_error(&error))?.1
            }
            None => self.quorum()?.brief(election).await?,
        };
        detail.ok_or_else(|| Problem::no_election(election))
    }

    /// Like [`Self::page`], with the work of each election.
    pub(crate) async fn assess_page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<(Vec<Assessment>, bool), Problem> {
        if let ElectionSource::External(elector, _) = self.source()?
            && let Ok(list) = with_timeout(health::store::list(elector, prefix))
                .await
                .map_err(|_| list_timed_out())?
        {
            let mut list = health::group(list, true);
            list.retain(|entry| Some(entry.name()) > after.as_ref());
            return Ok((list, false));
        }
        let is_first = after.is_none();
        let (page, has_more) = self.page(prefix, after).await?;
        Ok((health::assess(page, is_first && !has_more, clock::wall_time()), has_more))
    }

    /// A page of the elections that event streams show.
    pub(crate) async fn streamed_page(
        &self,
        after: Option<ElectionName>,
    ) -> Result<(Vec<ElectionSummary>, bool), Problem> {
        let elector = match self.controls() {
            Some(elector) if self.overview.has_too_many_to_stream(elector).await => elector,
            _ => return self.page("", after).await,
        };
        let list = self.overview.read(elector, "").await?.list.into_iter().map(|it| it.summary);
        Ok((list.map(|it| lease_only_summary(it.election, it.sighting)).collect(), false))
    }

    /// The work of an external store, and the number of idle elections that the list omits.
    pub(crate) async fn list_store(
        &self,
        elector: &Elector,
    ) -> Result<(Vec<Assessment>, usize), Problem> {
        let overview = self.overview.read(elector, "").await?;
        Ok((health::group(overview.list, true), overview.omitted))
    }

    /// Elections with this prefix, starting after `after`, and whether more follow.
    pub(crate) async fn page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<(Vec<ElectionSummary>, bool), Problem> {
        let (elector, own_elections) = match self.source()? {
            ElectionSource::Quorum(client) => return Ok(client.page(prefix, after).await?),
            ElectionSource::External(elector, own_elections) => (elector, own_elections),
        };
        let elections =
            match with_timeout(elector.elections(prefix)).await.map_err(|_| list_timed_out())? {
                Ok(elections) => elections,
                Err(Error::List(StoreError::Refused { .. })) => {
                    let mut elections = Vec::new();
                    for election in own_elections
                        .iter()
                        .filter(|own_elections| own_elections.as_str().starts_with(prefix))
                    {
                        elections.push((election.clone(), self.view(election).await?));
                    }
                    elections
                }
                Err(error) => return Err(store_error(&error)),
            };
        let is_after = |name: &ElectionName| after.as_ref().is_none_or(|after| name > after);
        let remaining = elections.into_iter().filter(|(name, _)| is_after(name));
        Ok((
            remaining
                .map(|(election, observation)| lease_only_summary(election, observation))
                .collect(),
            false,
        ))
    }
}

pub(crate) async fn with_timeout<T>(request: impl Future<Output = T>) -> Result<T, Problem> {
    let result = tokio::time::timeout(STORE_TIMEOUT, request).await;
    result.map_err(|_| Problem::no_quorum("the store did not respond in time"))
}

pub(crate) fn store_error(error: &Error) -> Problem {
    Problem::no_quorum(error)
}
