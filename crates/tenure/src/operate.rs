//! An operator's commands, on every kind of store.

use std::{collections::BTreeSet, sync::Arc};

use tenure_core::{
    ElectionName,
    backend::Marks,
    ledger::{Command, Outcome},
};

use crate::{
    Elector, Error,
    storage::{StoreHandle, controls, runs::with_timeout, views::READ_BATCH_SIZE},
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
                self.run_on_worker(controls::operate(Arc::clone(backend), command)).await
            }
        }
    }
}
