//! What Tenure's own commands and ports need from this library. None of it is stable.
// Each trait has one implementation, whose futures callers can see to be `Send`.
#![allow(async_fn_in_trait)]

mod elector;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use core::time::Duration;
pub use tenure_core::candidate::Ticket;
use tenure_core::{
    ElectionName, Observation, Token,
    backend::{Backend, Marks, Queueing, StoreError},
    ledger::{Command, Outcome},
    work::{JobUpdate, ServiceStatus, Work},
};

use crate::Error;
pub use crate::{
    campaign::{ServiceEnd, ServiceRecorder},
    job::driver::{JobDriver, read_view, record, record_late, tenure_end},
    lease_worker::{ANSWER_MARGIN, ObstacleWatch, PAUSE_QUERY_TIMEOUT},
    partitions::forms::{partitioned_instance, read_leaders, wait_for_partitions},
    storage::pin_store,
};

/// Reading and operating a store on behalf of others.
pub trait ElectorExt {
    /// For Tenure's agent, on an external store: like [`Elector::leader`](crate::Elector::leader), but asks the store even if this
    /// elector already observes the election. Concurrent calls share a request.
    async fn read_leader(&self, election: ElectionName) -> Result<Observation, Error>;

    /// For Tenure's agent: reads each observed election of an external store at least this often from now on.
    fn limit_poll_interval(&self, max: Duration);

    /// What keeps this elector's campaign for an election from leading.
    #[must_use]
    fn watch_obstacle(&self, election: ElectionName) -> ObstacleWatch;

    /// Whether a pause keeps the election vacant. False also if the store does not say.
    async fn is_paused(&self, election: &ElectionName) -> bool;

    /// Sends a request to an external store. At a quorum, returns the default value.
    async fn with_backend<T, F>(
        &self,
        request: impl FnOnce(Arc<dyn Backend>) -> F,
    ) -> Result<T, Error>
    where
        T: Default + Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static;

    /// Like [`Elector::elections`](crate::Elector::elections), and also counts them. If there are more than `limit`, PostgreSQL and
    /// Redis omit most vacant ones.
    async fn survey(
        &self,
        prefix: &str,
        limit: usize,
    ) -> Result<(Vec<(ElectionName, Observation)>, usize), Error>;

    /// The first `limit` elections after `after`, to complete a [`Self::survey`] that has omitted some.
    async fn elections_after(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
        limit: usize,
    ) -> Result<Vec<(ElectionName, Observation)>, Error>;

    /// Whether this is an external store that keeps an operator's marks.
    #[must_use]
    fn has_controls(&self) -> bool;

    /// The marks of these elections, in the same order. Empty unless [`Self::has_controls`].
    async fn marks(&self, elections: Vec<ElectionName>) -> Result<Vec<Marks>, Error>;

    /// Those of these elections that are paused. All of their names start with `prefix`.
    async fn paused(
        &self,
        prefix: &str,
        elections: BTreeSet<ElectionName>,
    ) -> Result<BTreeSet<ElectionName>, Error>;

    /// Runs an operator's command. Returns `None` if the store does not support it.
    async fn operate(&self, command: Command) -> Result<Option<Outcome>, Error>;

    /// The record of a service in an external store. `None` if there is none that this user may
    /// read, or if the name was last used for a job.
    async fn service(&self, election: &ElectionName) -> Result<Option<Work>, Error>;

    /// The latest report of a service, on any store. `None` also if the store does not respond.
    async fn service_status(&self, election: ElectionName) -> Option<ServiceStatus>;

    /// Like [`Self::service`], for all services with this prefix, and with their leaders.
    async fn services(
        &self,
        prefix: &str,
    ) -> Result<BTreeMap<ElectionName, (Observation, Work)>, Error>;

    /// On an external store: the latest leader of an election that this process observes, unless an
    /// outage may have cost it the lease. Pass it to [`LeadExt::set_predecessor`] of the next tenure.
    async fn take_predecessor(&self, election: ElectionName) -> Option<Token>;

    /// Changes what is expected of a job, without leading. Safe to repeat.
    async fn update_job(&self, election: ElectionName, update: JobUpdate) -> Result<(), Error>;
}

/// The ways in which commands and ports connect.
pub trait ElectorBuilderExt {
    /// For Tenure's HTTP API: the elector's only campaign resumes the tenure of this
    /// [`LeadExt::ticket`], or ends with [`Error::Lost`]. Requires a quorum.
    #[cfg(has = "client")]
    #[must_use]
    fn resume(self, ticket: Ticket) -> Self;

    /// For Tenure's HTTP API: on PostgreSQL, all such electors with the same URL share a small pool
    /// of connections. Not for read-only electors.
    #[must_use]
    fn share_connections(self) -> Self;

    /// For Tenure's jobs and locks: an elector for one election, which subscribes to changes only if
    /// it has to wait.
    #[must_use]
    fn listen_lazily(self) -> Self;

    /// For Tenure's commands: a read-only elector that does not wait for changes, and so need not
    /// subscribe to them.
    #[must_use]
    fn one_shot(self) -> Self;

    /// For `tenure doctor`: connecting tests a candidate's permissions, but creates nothing that
    /// lasts. The elector must not campaign.
    #[must_use]
    fn dry_run(self) -> Self;
}

/// Settings of a candidate for a lock.
pub trait CandidateExt {
    /// Sets how the candidate treats the waiters for a lock on PostgreSQL and Redis.
    fn queueing(self, queueing: Queueing) -> Self;
}

/// A tenure whose work runs in another process.
pub trait LeadExt {
    /// Returns a ticket with which another elector can resume this tenure. For Tenure's HTTP API,
    /// whose electors have one campaign at a quorum and a fixed TTL. After this call, only
    /// [`Leadership::resign`](crate::Leadership::resign) releases the tenure. Anything else that would end the tenure stops
    /// this elector without notifying the store.
    #[must_use]
    fn ticket(&self) -> Option<Ticket>;

    /// Names the tenure before this one, if this process started too late to see it. Call it before
    /// the first report, which then counts that leader as a failure if it has vanished.
    fn set_predecessor(&self, token: Token);
}

/// The end of a tenure whose work runs in another process.
pub trait LeadershipExt {
    /// Ends the tenure as stalled, for work in another process. Call it just before the release.
    fn mark_stalled(&self);
}

/// The details that `tenure run --partitions` needs.
pub trait SharesExt {
    /// Like [`Shares::set_ready`](crate::Shares::set_ready), with an answer for each partition.
    fn set_ready_for(&mut self, is_ready: impl Fn(u32) -> bool);

    /// While this is set, the participant begins no handover for the sake of balance.
    fn hold_handovers(&mut self, holds: bool);

    /// Whether this participant leads the partition, by the caller's reports.
    #[must_use]
    fn is_leading(&self, partition: u32) -> bool;

    /// Whether the partition was last seen paused, or led by another participant.
    #[must_use]
    fn is_blocked(&self, partition: u32) -> bool;

    /// The partitions that were last seen without a leader.
    fn vacant(&self) -> impl Iterator<Item = u32>;
}
