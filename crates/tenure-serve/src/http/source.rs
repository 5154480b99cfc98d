//! What answers for the elections that are shown.

use std::{
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use tenure::{Elector, Error};
use tenure_core::{ElectionName, Sighting, backend::StoreError};
use tenure_quorum::{
    client::Client,
    wire::{ElectionLine, Question, Reply},
};

use super::{problem::Problem, shape::NOT_TOLD};

/// Longest wait for a store.
const PATIENCE: Duration = Duration::from_secs(5);

/// A quorum, or another store.
#[derive(Debug, Clone)]
pub(super) enum Source {
    /// Nodes of a quorum.
    Quorum(Client),
    /// A store that knows who holds which lease and no more, and the elections that this process
    /// contends for: not every store lists what it has.
    Leases(Elector, Vec<ElectionName>),
}

/// The way to it: at first it may be that nobody answers. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedSource {
    source: Arc<OnceLock<Source>>,
    /// Why the last attempt failed.
    trouble: Arc<Mutex<Option<String>>>,
}

impl SharedSource {
    pub(super) fn found(&self, source: Source) {
        let _ = self.source.set(source);
    }

    pub(super) fn missed(&self, why: String) {
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = Some(why);
    }

    pub(super) fn source(&self) -> Result<&Source, Problem> {
        self.source.get().ok_or_else(|| {
            let trouble = self.trouble.lock().unwrap_or_else(PoisonError::into_inner);
            let why = trouble.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            Problem::no_quorum(format!("no node or store has answered yet{why}"))
        })
    }

    /// For what only a quorum of Tenure nodes can tell or do.
    pub(super) fn quorum(&self) -> Result<&Client, Problem> {
        match self.source()? {
            Source::Quorum(client) => Ok(client),
            Source::Leases(..) => Err(Problem::only_leases("it reports only who leads")),
        }
    }

    /// Who leads.
    pub(super) async fn view(&self, election: &ElectionName) -> Result<Sighting, Problem> {
        match self.source()? {
            Source::Quorum(client) => {
                match client.ask(Question::View { election: election.clone() }).await? {
                    Reply::View(sighting) => Ok(sighting),
                    other => Err(Problem::unexpected(&other)),
                }
            }
            Source::Leases(elector, _) => {
                let asked = elector.election(election.as_str());
                within(asked.leader()).await?.map_err(|error| unanswered(&error))
            }
        }
    }

    /// Elections whose name begins with this, behind `after`, and whether there are more.
    pub(super) async fn page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<(Vec<ElectionLine>, bool), Problem> {
        let (elector, own) = match self.source()? {
            Source::Quorum(client) => return Ok(client.page(prefix, after).await?),
            Source::Leases(elector, own) => (elector, own),
        };
        let all = match within(elector.elections(prefix)).await? {
            Ok(all) => all,
            Err(Error::List(StoreError::Refused { .. })) => {
                let mut all = Vec::new();
                for election in own.iter().filter(|own| own.as_str().starts_with(prefix)) {
                    all.push((election.clone(), self.view(election).await?));
                }
                all
            }
            Err(error) => return Err(unanswered(&error)),
        };
        let behind = |name: &ElectionName| after.as_ref().is_none_or(|after| name > after);
        let lines = all.into_iter().filter(|(name, _)| behind(name));
        Ok((lines.map(|(election, sighting)| line(election, sighting)).collect(), false))
    }
}

/// An election at a store that does not say who waits.
pub(super) fn line(election: ElectionName, sighting: Sighting) -> ElectionLine {
    ElectionLine { election, sighting, candidates: NOT_TOLD, paused: false, left: None, work: None }
}

pub(super) async fn within<T>(asked: impl Future<Output = T>) -> Result<T, Problem> {
    let answered = tokio::time::timeout(PATIENCE, asked).await;
    answered.map_err(|_| Problem::no_quorum("the store gives no answer in time"))
}

fn unanswered(error: &Error) -> Problem {
    Problem::no_quorum(error)
}
