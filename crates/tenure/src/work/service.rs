//! Reads the records of services.

use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, Observation,
    work::{ServiceStatus, Work},
};

use crate::{
    Elector, Error,
    storage::{runs, services},
};

impl Elector {
    /// The record of a service in an external store. `None` if there is none that this user may
    /// read, or if the name was last used for a job.
    #[doc(hidden)]
    pub async fn service(&self, election: &ElectionName) -> Result<Option<Work>, Error> {
        self.with_backend(|backend| runs::with_timeout(services::read(backend, election.clone())))
            .await
    }

    /// The latest report of a service, on any store. `None` also if the store does not respond.
    #[doc(hidden)]
    pub async fn service_status(&self, election: ElectionName) -> Option<ServiceStatus> {
        let store = self.store().clone();
        self.run_on_worker(async move { Ok(store.read_work(&election).await) }).await.ok()??.service
    }

    /// Like [`Elector::service`], for all services with this prefix, and with their leaders.
    #[doc(hidden)]
    pub async fn services(
        &self,
        prefix: &str,
    ) -> Result<BTreeMap<ElectionName, (Observation, Work)>, Error> {
        let prefix = prefix.to_owned();
        self.with_backend(|backend| services::list(backend, prefix)).await
    }
}
