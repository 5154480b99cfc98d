//! What Tenure's commands and ports read from an elector's store, and change in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use core::time::Duration;
use tenure_core::{
    ElectionName, Observation,
    backend::{Backend, Marks, StoreError, Survey},
    ledger::{Command, Outcome},
    work::{JobUpdate, ServiceStatus, Work, WorkReport},
};
use tokio::sync::oneshot;

use super::{ElectorExt, ObstacleWatch};
#[cfg(has = "client")]
use crate::storage::reports::to_result;
use crate::{
    Elector, Error,
    lease_worker::WorkerCommand,
    storage::{
        StoreHandle, controls,
        runs::{self, with_timeout},
        services,
        views::{READ_BATCH_SIZE, read_views},
    },
};

impl ElectorExt for Elector {
    async fn read_leader(&self, election: ElectionName) -> Result<Observation, Error> {
        let _observer = self.start_observer(election.clone()).await?;
        let (reply, response) = oneshot::channel();
        self.send_command(WorkerCommand::Refresh { election, reply })?;
        response.await.map_err(|_| Error::Closed)
    }

    fn watch_obstacle(&self, election: ElectionName) -> ObstacleWatch {
        self.shared().obstacles.watch(election)
    }

    async fn is_paused(&self, election: &ElectionName) -> bool {
        #[cfg(has = "client")]
        if let StoreHandle::Quorum(client) = self.store() {
            let (client, election) = (client.clone(), election.clone());
            let is_paused =
                self.run_on_worker(async move { Ok(client.is_paused(&election).await) });
            return is_paused.await.unwrap_or(false);
        }
        let marks = self.marks(vec![election.clone()]).await.unwrap_or_default();
        marks.iter().any(|marks| marks.is_paused && marks.holder.is_none())
    }

    fn limit_poll_interval(&self, max: Duration) {
        // A closed elector polls nothing.
        let _ = self.send_command(WorkerCommand::LimitPollInterval(max));
    }

    async fn with_backend<T, F>(
        &self,
        request: impl FnOnce(Arc<dyn Backend>) -> F,
    ) -> Result<T, Error>
    where
        T: Default + Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        match self.store() {
            #[cfg(has = "client")]
            StoreHandle::Quorum(_) => Ok(T::default()),
            StoreHandle::Store(backend, ..) => {
                let response = request(Arc::clone(backend));
                self.run_on_worker(async move { response.await.map_err(Error::Work) }).await
            }
        }
    }

    async fn survey(
        &self,
        prefix: &str,
        limit: usize,
    ) -> Result<(Vec<(ElectionName, Observation)>, usize), Error> {
        let own_prefix = prefix.to_owned();
        let survey = self.with_backend(|backend| async move {
            let Some(upkeep) = backend.upkeep() else { return Ok(None) };
            let Survey { names, total } = upkeep.survey(own_prefix, limit).await?;
            Ok(Some((read_views(&*backend, names).await?, total)))
        });
        match survey.await {
            Ok(Some(survey)) => Ok(survey),
            Ok(None) => {
                let elections = self.elections(prefix).await?;
                let total = elections.len();
                Ok((elections, total))
            }
            Err(Error::Work(error)) => Err(Error::List(error)),
            Err(error) => Err(error),
        }
    }

    async fn elections_after(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
        limit: usize,
    ) -> Result<Vec<(ElectionName, Observation)>, Error> {
        let prefix = prefix.to_owned();
        self.with_backend(|backend| async move {
            let Some(upkeep) = backend.upkeep() else { return Ok(Vec::new()) };
            read_views(&*backend, upkeep.names_after(prefix, after, limit).await?).await
        })
        .await
    }

    fn has_controls(&self) -> bool {
        matches!(self.store(), StoreHandle::Store(backend, ..) if backend.controls().is_some())
    }

    async fn marks(&self, elections: Vec<ElectionName>) -> Result<Vec<Marks>, Error> {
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

    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    async fn paused(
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

    async fn operate(&self, command: Command) -> Result<Option<Outcome>, Error> {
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

    async fn service(&self, election: &ElectionName) -> Result<Option<Work>, Error> {
        self.with_backend(|backend| with_timeout(services::read(backend, election.clone()))).await
    }

    async fn service_status(&self, election: ElectionName) -> Option<ServiceStatus> {
        let store = self.store().clone();
        self.run_on_worker(async move { Ok(store.read_work(&election).await) }).await.ok()??.service
    }

    async fn services(
        &self,
        prefix: &str,
    ) -> Result<BTreeMap<ElectionName, (Observation, Work)>, Error> {
        let prefix = prefix.to_owned();
        self.with_backend(|backend| services::list(backend, prefix)).await
    }

    async fn take_predecessor(&self, election: ElectionName) -> Option<tenure_core::Token> {
        let (reply, response) = oneshot::channel();
        self.send_command(WorkerCommand::TakePredecessor { election, reply }).ok()?;
        response.await.ok()?
    }

    async fn update_job(&self, election: ElectionName, update: JobUpdate) -> Result<(), Error> {
        let report = WorkReport::Update(update);
        match self.store() {
            #[cfg(has = "client")]
            StoreHandle::Quorum(client) => {
                to_result(client.report(election, crate::Token::default(), report).await)
                    .map_err(Error::Work)
            }
            StoreHandle::Store(backend, ..) => {
                let backend = Arc::clone(backend);
                self.run_on_worker(async move {
                    runs::write(&*backend, election, report).await.map_err(Error::Work)
                })
                .await
            }
        }
    }
}
