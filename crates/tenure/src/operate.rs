//! An operator's commands, on every kind of store.

use std::{collections::BTreeSet, sync::Arc};

use tenure_core::{
    ElectionName,
    backend::{
        Backend, ConnectError, Controls, LeaderRequest, MarkWrite, Marks, RecordKind, StoreError,
    },
    ledger::{Command, EndReason, Outcome, Refusal},
};

use crate::{
    Elector, Error, lease_worker::StoreHandle, listing::READ_BATCH_SIZE,
    storage::runs::with_timeout, work,
};

#[doc(hidden)]
impl Elector {
    /// Whether this is an external store that keeps an operator's marks.
    #[must_use]
    pub fn has_controls(&self) -> bool {
        matches!(self.store(), StoreHandle::Store(backend, ..) if backend.controls().is_some())
    }

    /// The marks of these elections, in the same order. Empty unless [`Elector::has_controls`].
    pub async fn marks(&self, elections: Vec<ElectionName>) -> Result<Vec<Marks>, Error> {
        self.with_backend(|backend| async move {
            let mut marks = Vec::new();
            if let Some(controls) = backend.controls() {
                for batch in elections.chunks(READ_BATCH_SIZE) {
                    marks.extend(with_timeout(controls.marks(batch.to_vec())).await?);
                }
            }
            Ok(marks)
        })
        .await
    }

    /// Those of these elections that are paused. All of their names start with `prefix`.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub async fn paused(
        &self,
        prefix: &str,
        elections: BTreeSet<ElectionName>,
    ) -> Result<BTreeSet<ElectionName>, Error> {
        #[cfg(has = "client")]
        if let StoreHandle::Quorum(client) = self.store() {
            let paused = client.list(prefix).await?.into_iter().filter(|it| it.paused);
            return Ok(paused.map(|it| it.election).filter(|it| elections.contains(it)).collect());
        }
        let marks = self.marks(elections.iter().cloned().collect()).await?;
        Ok(elections
            .into_iter()
            .zip(marks)
            .filter(|(_, it)| it.is_paused)
            .map(|(name, _)| name)
            .collect())
    }

    /// Runs an operator's command. Returns `None` if the store does not support it.
    pub async fn operate(&self, command: Command) -> Result<Option<Outcome>, Error> {
        match (self.store(), self.shared().mem_store.get().cloned()) {
            #[cfg(has = "client")]
            (StoreHandle::Quorum(client), _) => {
                let client = client.clone();
                self.run_on_worker(async move { Ok(Some(client.command(command).await?)) }).await
            }
            (StoreHandle::Store(..), Some(mem_store)) => {
                // Wait for all electors to become idle, before and after the command: a test
                // typically has just started the successor, and checks the leader next.
                let apply = async move {
                    mem_store.wait_until_idle().await;
                    let outcome = mem_store.apply(command);
                    mem_store.wait_until_idle().await;
                    Ok(Some(outcome))
                };
                self.run_on_worker(apply).await
            }
            (StoreHandle::Store(backend, ..), None) => {
                let backend = Arc::clone(backend);
                self.run_on_worker(async move {
                    let outcome = match backend.controls() {
                        Some(controls) => with_timeout(mark(&*backend, controls, command)).await,
                        None => request_handover(&*backend, command).await,
                    };
                    outcome.map_err(|error| store_error(&*backend, error))
                })
                .await
            }
        }
    }
}

async fn mark(
    backend: &dyn Backend,
    controls: &dyn Controls,
    command: Command,
) -> Result<Option<Outcome>, StoreError> {
    let Some(election) = Marks::election_of(&command) else { return Ok(None) };
    loop {
        let mut marks = controls.marks(vec![election.clone()]).await?.pop().unwrap_or_default();
        // A crontab's job has a record before its first tenure.
        marks.exists = marks.exists
            || backend.read_record(RecordKind::Runs, election.clone()).await?.is_some();
        let (token, request) = match marks.plan(&command) {
            Err(refusal) => return Ok(Some(Outcome::Refused(refusal))),
            Ok(MarkWrite::Nothing) => return Ok(Some(Outcome::Done)),
            Ok(MarkWrite::Paused(is_paused)) => {
                controls.set_paused(election.clone(), is_paused).await?;
                return Ok(Some(Outcome::Done));
            }
            Ok(MarkWrite::Request(token, request)) => (token, request),
        };
        // If that tenure has ended meanwhile, decide again.
        if controls.set_request(election.clone(), token, request.clone()).await? {
            if request == LeaderRequest::Evict {
                // The leader may never get to record this.
                work::record_end(backend, election.clone(), token, EndReason::Evicted, None).await;
            }
            let is_cancelled = request == LeaderRequest::Keep;
            return Ok(Some(if is_cancelled { Outcome::Done } else { Outcome::Asked { token } }));
        }
    }
}

/// A store without controls may still forward a request for a handover to any candidate.
async fn request_handover(
    backend: &dyn Backend,
    command: Command,
) -> Result<Option<Outcome>, StoreError> {
    let Command::Reserve { election, to: None, if_token } = command else { return Ok(None) };
    let Some(request) = backend.request_handover(election.clone(), if_token) else {
        return Ok(None);
    };
    let current = request.await?;
    Ok(Some(match (current, if_token) {
        (_, Some(expected)) if current != if_token => {
            Outcome::Refused(Refusal::TokenChanged { expected, current })
        }
        (Some(token), _) => Outcome::Asked { token },
        (None, _) => Outcome::Refused(Refusal::Vacant { election }),
    }))
}

pub(crate) fn store_error(backend: &dyn Backend, error: StoreError) -> Error {
    let store = backend.capabilities().store.clone();
    Error::Store(match error {
        StoreError::Refused { why } => ConnectError::Unusable { store, why },
        StoreError::Unavailable { why } => ConnectError::Unavailable { store, why },
        StoreError::NoSession { .. } => ConnectError::Unavailable { store, why: error.to_string() },
    })
}
