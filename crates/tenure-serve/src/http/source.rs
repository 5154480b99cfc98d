//! The quorum or store from which the server reads elections.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tenure::{Elector, Error};
use tenure_core::{ElectionName, Sighting, View, backend::StoreError};
use tenure_quorum::{
    client::Client,
    clock,
    wire::{ClientRequest, ElectionSummary, Reply},
};

use super::{problem::Problem, render::UNKNOWN_CANDIDATES};
use crate::work::WorkView;

/// Timeout of a request to an external store.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the record of one service.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// A Tenure quorum or an external store.
#[derive(Debug, Clone)]
pub(super) enum ElectionSource {
    /// Nodes of a quorum.
    Quorum(Client),
    /// An external store, which knows only who holds which lease. This process's own elections are
    /// listed with it, because not every store can list its elections.
    External(Elector, Vec<ElectionName>),
}

/// The source, which is unset until the first successful connection. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedSource {
    source: Arc<OnceLock<ElectionSource>>,
    /// Why the last connection attempt failed.
    last_error: Arc<Mutex<Option<String>>>,
}

impl SharedSource {
    pub(super) fn set(&self, source: ElectionSource) {
        let _ = self.source.set(source);
    }

    pub(super) fn set_error(&self, reason: String) {
        *self.last_error.lock() = Some(reason);
    }

    pub(super) fn source(&self) -> Result<&ElectionSource, Problem> {
        self.source.get().ok_or_else(|| {
            let last_error = self.last_error.lock();
            let reason =
                last_error.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            Problem::no_quorum(format!("no node or store has responded yet{reason}"))
        })
    }

    /// The quorum client, for operations that external stores do not support.
    pub(super) fn quorum(&self) -> Result<&Client, Problem> {
        match self.source()? {
            ElectionSource::Quorum(client) => Ok(client),
            ElectionSource::External(..) => {
                Err(Problem::unsupported_by_store("it reports only the current leader"))
            }
        }
    }

    /// The current leader of an election.
    pub(super) async fn view(&self, election: &ElectionName) -> Result<Sighting, Problem> {
        match self.source()? {
            ElectionSource::Quorum(client) => {
                match client.ask(ClientRequest::View { election: election.clone() }).await? {
                    Reply::View(sighting) => Ok(sighting),
                    other => Err(Problem::unexpected(&other)),
                }
            }
            ElectionSource::External(elector, _) => {
                let request = elector.election(election.as_str());
                with_timeout(request.leader()).await?.map_err(|error| store_error(&error))
            }
        }
    }

    /// One election of an external store, with the state of its service.
    pub(super) async fn summary(&self, election: ElectionName) -> Result<ElectionSummary, Problem> {
        let sighting = self.view(&election).await?;
        let work = match self.source()? {
            ElectionSource::External(elector, _) if sighting.view != View::Unknown => {
                // Who leads is still worth a response.
                let read = tokio::time::timeout(RECORD_TIMEOUT, elector.service(&election)).await;
                read.ok().and_then(Result::ok).flatten()
            }
            _ => None,
        };
        Ok(ElectionSummary { work: work.map(Into::into), ..lease_only_summary(election, sighting) })
    }

    /// Elections with this prefix, starting after `after`, and whether more follow.
    pub(super) async fn page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<(Vec<ElectionSummary>, bool), Problem> {
        let (elector, own_elections) = match self.source()? {
            ElectionSource::Quorum(client) => return Ok(client.page(prefix, after).await?),
            ElectionSource::External(elector, own_elections) => (elector, own_elections),
        };
        let elections = match with_timeout(elector.elections(prefix)).await? {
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
            remaining.map(|(election, sighting)| lease_only_summary(election, sighting)).collect(),
            false,
        ))
    }
}

/// Up to `limit` services of an external store, problems first, and whether there are more.
pub(super) async fn services(
    elector: &Elector,
    limit: usize,
) -> Result<(Vec<ElectionSummary>, bool), Problem> {
    let services =
        with_timeout(elector.services("")).await?.map_err(|error| store_error(&error))?;
    let has_more = services.len() > limit;
    let mut summaries = Vec::from_iter(services.into_iter().map(|(name, (sighting, work))| {
        ElectionSummary { work: Some(work.into()), ..lease_only_summary(name, sighting) }
    }));
    let now = clock::wall_time();
    summaries.sort_by_key(|it| WorkView::of(it, now).is_some_and(|work| !work.is_problem(now)));
    summaries.truncate(limit);
    Ok((summaries, has_more))
}

/// The summary of an election on a store that does not report waiting candidates.
pub(super) fn lease_only_summary(election: ElectionName, sighting: Sighting) -> ElectionSummary {
    ElectionSummary {
        election,
        sighting,
        candidates: UNKNOWN_CANDIDATES,
        paused: false,
        left: None,
        work: None,
    }
}

pub(super) async fn with_timeout<T>(request: impl Future<Output = T>) -> Result<T, Problem> {
    let result = tokio::time::timeout(STORE_TIMEOUT, request).await;
    result.map_err(|_| Problem::no_quorum("the store did not respond in time"))
}

fn store_error(error: &Error) -> Problem {
    Problem::no_quorum(error)
}
