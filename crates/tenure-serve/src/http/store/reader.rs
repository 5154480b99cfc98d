//! Reads elections through the connection that all requests share, and hides the differences between
//! a quorum and an external store.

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
use tokio::time::{Instant, sleep, timeout};

use super::overview::{OverviewReader, list_timed_out};
use crate::{
    health::{self, Assessment, lease_only_summary},
    http::wire::Problem,
};

/// How long a request waits for the store, unless it asks for another limit. Clients set their own
/// timeouts by this documented default.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for this process's first attempt to connect. It is well below
/// [`STORE_TIMEOUT`], so that the client is still waiting when it learns of an outage.
const FIRST_ATTEMPT_WAIT: Duration = Duration::from_secs(2);
/// How often it checks for the end of that attempt, which on a local network takes about as long.
const FIRST_ATTEMPT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout for the work records of one election. It is short, because a response is useful without them.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection to a Tenure quorum or an external store.
#[derive(Debug, Clone)]
pub(crate) enum StoreClient {
    /// Nodes of a quorum.
    Quorum(Client),
    /// An external store, which knows only who holds which lease. This process's own elections are
    /// listed with it, because not every store can list its elections.
    External(Elector, Vec<ElectionName>),
}

/// Reads from the store. Every read fails until the first connection has succeeded. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoreReader {
    client: Arc<OnceLock<StoreClient>>,
    /// Why the last connection attempt failed.
    last_error: Arc<Mutex<Option<String>>>,
    pub(crate) overview: OverviewReader,
}

impl StoreReader {
    pub(super) fn set_client(&self, client: StoreClient) {
        let _ = self.client.set(client);
    }

    pub(super) fn set_error(&self, reason: String) {
        *self.last_error.lock() = Some(reason);
    }

    /// Waits briefly for the first connection attempt. An application that starts with its agent
    /// would otherwise be told of an outage.
    pub(crate) async fn wait_for_first_attempt(&self) {
        let deadline = Instant::now() + FIRST_ATTEMPT_WAIT;
        let is_connecting = || self.client.get().is_none() && self.last_error.lock().is_none();
        while is_connecting() && Instant::now() < deadline {
            sleep(FIRST_ATTEMPT_POLL_INTERVAL).await;
        }
    }

    pub(crate) fn client(&self) -> Result<&StoreClient, Problem> {
        self.client.get().ok_or_else(|| {
            let last_error = self.last_error.lock();
            let reason =
                last_error.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            Problem::no_quorum(format!("no node or store has responded yet{reason}"))
        })
    }

    /// The quorum client, for operations that external stores do not support.
    pub(crate) fn quorum(&self) -> Result<&Client, Problem> {
        match self.client()? {
            StoreClient::Quorum(client) => Ok(client),
            StoreClient::External(..) => {
                Err(Problem::unsupported_by_store("this route needs Tenure's nodes"))
            }
        }
    }

    /// The current leader of an election.
    pub(crate) async fn view(&self, election: &ElectionName) -> Result<Observation, Problem> {
        match self.client()? {
            StoreClient::Quorum(client) => {
                match client.ask(ClientRequest::View { election: election.clone() }).await? {
                    Reply::View(observation) => Ok(observation),
                    other => Err(Problem::unexpected(&other)),
                }
            }
            StoreClient::External(elector, _) => {
                let request = elector.election(election.as_str());
                with_timeout(request.leader()).await?.map_err(Problem::no_quorum)
            }
        }
    }

    /// Fails unless the store responds. Many waiting candidates ask this, so it uses the cheapest request
    /// that the store has.
    pub(crate) async fn ping(&self, election: &ElectionName) -> Result<(), Problem> {
        if let Some(elector) = self.controls() {
            return ping_backend(elector).await;
        }
        let Observation { view, reason, .. } = self.view(election).await?;
        if view == View::Unknown {
            Err(Problem::no_quorum(reason.unwrap_or_default()))
        } else {
            Ok(())
        }
    }

    /// One election of an external store, with the state of its work and a verdict on its health.
    pub(crate) async fn assess(
        &self,
        election: ElectionName,
    ) -> Result<(Assessment, Option<ElectionDetail>), Problem> {
        let observation = self.view(&election).await?;
        if let StoreClient::External(elector, _) = self.client()?
            && observation.view != View::Unknown
            && let read = health::store::read_with_detail(elector, &election, observation.clone())
            && let Ok(Ok(found)) = timeout(RECORD_TIMEOUT, read).await
        {
            return Ok(found);
        }
        // The records could not be read, but the caller can still learn who leads.
        let summary = lease_only_summary(election, observation);
        Ok((Assessment::new(summary, None, clock::wall_time()), None))
    }

    /// The elector, if the store is PostgreSQL or Redis. Among the external stores, only these have
    /// controls: an operator's commands, standbys and a history.
    pub(crate) fn controls(&self) -> Option<&Elector> {
        let StoreClient::External(elector, _) = self.client.get()? else { return None };
        elector.has_controls().then_some(elector)
    }

    /// An election's state and history, without the waiting candidates of a quorum.
    pub(crate) async fn brief(&self, election: &ElectionName) -> Result<ElectionDetail, Problem> {
        let detail = match self.controls() {
            Some(elector) => {
                let read =
                    health::store::read_with_detail(elector, election, self.view(election).await?);
                with_timeout(read).await?.map_err(Problem::no_quorum)?.1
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
        if let StoreClient::External(elector, _) = self.client()?
            && let Ok(list) = with_list_timeout(health::store::list(elector, prefix)).await?
        {
            let mut list = health::group(list, true);
            list.retain(|entry| Some(entry.name()) > after.as_ref());
            return Ok((list, false));
        }
        let is_first = after.is_none();
        let (page, has_more) = self.page(prefix, after).await?;
        Ok((health::assess(page, is_first && !has_more, clock::wall_time()), has_more))
    }

    /// Like [`Self::page`], but leaves out idle names if the store has too many of them.
    pub(crate) async fn page_for_streams(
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

    /// The services, jobs and locks of an external store, and the number of idle names that it omits.
    pub(crate) async fn list_work(
        &self,
        elector: &Elector,
    ) -> Result<(Vec<Assessment>, usize), Problem> {
        let overview = self.overview.read(elector, "").await?;
        Ok((health::group(overview.list, true), overview.omitted))
    }

    /// Elections with this prefix, starting after `after`, and whether more follow.
    async fn page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<(Vec<ElectionSummary>, bool), Problem> {
        let (elector, own_elections) = match self.client()? {
            StoreClient::Quorum(client) => return Ok(client.page(prefix, after).await?),
            StoreClient::External(elector, own_elections) => (elector, own_elections),
        };
        let mut elections = Vec::new();
        match with_list_timeout(elector.elections(prefix)).await? {
            Ok(listed) => elections = listed,
            // The store cannot list its elections, or this user may not. This process knows its own.
            Err(Error::List(StoreError::Refused { .. })) => {
                for name in own_elections.iter().filter(|name| name.as_str().starts_with(prefix)) {
                    elections.push((name.clone(), self.view(name).await?));
                }
            }
            Err(error) => return Err(Problem::no_quorum(error)),
        }
        elections.retain(|(name, _)| Some(name) > after.as_ref());
        let page = elections.into_iter().map(|(name, seen)| lease_only_summary(name, seen));
        Ok((page.collect(), false))
    }
}

pub(crate) async fn with_timeout<T>(request: impl Future<Output = T>) -> Result<T, Problem> {
    let result = timeout(STORE_TIMEOUT, request).await;
    result.map_err(|_| Problem::no_quorum("the store did not respond in time"))
}

async fn with_list_timeout<T>(request: impl Future<Output = T>) -> Result<T, Problem> {
    timeout(STORE_TIMEOUT, request).await.map_err(|_| list_timed_out())
}

/// Fails if this is PostgreSQL or Redis, and it does not respond.
pub(super) async fn ping_backend(elector: &Elector) -> Result<(), Problem> {
    let ping = elector.with_backend(|store| async move {
        let Some(upkeep) = store.upkeep() else { return Ok(()) };
        upkeep.ping().await
    });
    ping.await.map_err(|error| match error {
        Error::Work(cause) => Problem::no_quorum(cause),
        error => Problem::no_quorum(error),
    })
}
