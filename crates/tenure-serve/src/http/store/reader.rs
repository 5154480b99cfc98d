//! Reads single elections, through the connection that all requests share. `listing.rs` adds the lists.
//!
//! | method | result | on a quorum | on PostgreSQL and Redis | on other stores |
//! |---|---|---|---|---|
//! | `view` | who leads | yes | yes | yes |
//! | `assess` | also its work, and a verdict on its health | not used | yes | yes |
//! | `with_history` | also its history | yes | yes | fails |

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tenure::{Elector, Error, internal::ElectorExt};
use tenure_core::{ElectionName, Observation, View};
use tenure_quorum::{
    client::Client,
    clock,
    wire::{ClientRequest, ElectionDetail, Reply},
};
use tokio::time::{Instant, sleep, timeout};

use super::overview::OverviewReader;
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
    /// An external store, and this process's own elections. Those stand in for a list if the store cannot
    /// list its elections.
    External(Elector, Vec<ElectionName>),
}

/// Reads from the store. Every read fails until the first connection has succeeded. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoreReader {
    client: Arc<OnceLock<StoreClient>>,
    /// Why the last connection attempt failed.
    last_error: Arc<Mutex<Option<String>>>,
    pub(super) overview: OverviewReader,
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
            // This process follows its own elections anyway, and health probes ask about them often.
            StoreClient::External(elector, own_elections) if own_elections.contains(election) => {
                with_timeout(elector.leader(election.as_str())).await?.map_err(Problem::no_quorum)
            }
            // The last poll can be a second old. A response must not depend on whether a stream has subscribed.
            StoreClient::External(elector, _) => {
                with_timeout(elector.read_leader(election.clone()))
                    .await?
                    .map_err(Problem::no_quorum)
            }
        }
    }

    /// Fails unless the store responds. Many waiting candidates ask this, so it uses the cheapest request
    /// that the store has.
    pub(crate) async fn ping(&self, election: &ElectionName) -> Result<(), Problem> {
        if let Some(elector) = self.elector_with_controls() {
            return ping_backend(elector).await;
        }
        let Observation { view, reason, .. } = self.view(election).await?;
        if view == View::Unknown {
            Err(Problem::no_quorum(reason.unwrap_or_default()))
        } else {
            Ok(())
        }
    }

    /// Whether a pause keeps the election vacant. False also if the store does not say.
    pub(crate) async fn is_paused(&self, election: &ElectionName) -> bool {
        match self.client() {
            Ok(StoreClient::Quorum(client)) => client.is_paused(election).await,
            Ok(StoreClient::External(elector, _)) => elector.is_paused(election).await,
            Err(_) => false,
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
        {
            let read = health::store::read_with_detail(elector, &election, observation.clone());
            if let Ok(Ok(found)) = timeout(RECORD_TIMEOUT, read).await {
                return Ok(found);
            }
        }
        // The records could not be read, but the caller can still learn who leads.
        let summary = lease_only_summary(election, observation);
        Ok((Assessment::new(summary, None, clock::wall_time()), None))
    }

    /// The elector, if the store is PostgreSQL or Redis.
    pub(crate) fn elector_with_controls(&self) -> Option<&Elector> {
        let StoreClient::External(elector, _) = self.client.get()? else { return None };
        elector.has_controls().then_some(elector)
    }

    pub(crate) async fn with_history(
        &self,
        election: &ElectionName,
    ) -> Result<ElectionDetail, Problem> {
        let detail = match self.elector_with_controls() {
            Some(elector) => {
                let read =
                    health::store::read_with_detail(elector, election, self.view(election).await?);
                let (_, detail) = with_timeout(read).await?.map_err(Problem::no_quorum)?;
                detail
            }
            None => self.quorum()?.brief(election).await?,
        };
        detail.ok_or_else(|| Problem::no_election(election))
    }
}

pub(super) async fn with_timeout<T>(request: impl Future<Output = T>) -> Result<T, Problem> {
    let result = timeout(STORE_TIMEOUT, request).await;
    result.map_err(|_| Problem::no_quorum("the store did not respond in time"))
}

/// Fails if this is PostgreSQL or Redis, and it does not respond within the backend's own timeout.
pub(super) async fn ping_backend(elector: &Elector) -> Result<(), Problem> {
    let ping = elector.with_backend(|store| async move {
        // Only PostgreSQL and Redis have these maintenance operations.
        let Some(upkeep) = store.upkeep() else { return Ok(()) };
        upkeep.ping().await
    });
    ping.await.map_err(|error| match error {
        Error::Work(cause) => Problem::no_quorum(cause),
        error => Problem::no_quorum(error),
    })
}
