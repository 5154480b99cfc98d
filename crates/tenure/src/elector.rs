//! The entry point: one elector, one session, any number of campaigns.

mod background;
mod builder;
#[cfg(has = "client")]
mod clusters;
mod lock_queues;
#[cfg(has = "quorum")]
mod on_node;
#[cfg(has = "etcd")]
mod with_etcd;
#[cfg(has = "redis")]
mod with_redis;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use core::{ops::RangeInclusive, time::Duration};
use tenure_core::{ElectionName, backend::Capabilities};
#[cfg(has = "client")]
use tenure_quorum::client::Client;
use tokio::{
    runtime::Handle,
    sync::{mpsc::UnboundedSender, watch},
    task::{JoinHandle, JoinSet},
};

use crate::{
    Error, Events, Lead, Observer,
    leadership::Role,
    lease_worker::{ElectorState, WorkerCommand},
    storage::StoreHandle,
    system,
};
pub use background::BackgroundElector;
pub use builder::ElectorBuilder;
use lock_queues::LockQueues;

/// A process's connection to a store. Cheap to clone; all clones share one session. A dedicated
/// thread renews the session, so a blocked application does not lose its lease. A process that
/// forks (to daemonize, for example) must connect afterwards, because the child does not inherit
/// that thread.
///
/// An elector has one campaign per election: a second one ends the first. Candidates that compete
/// within one process, as in a test, each need their own elector.
#[derive(Debug, Clone)]
pub struct Elector {
    store: StoreHandle,
    commands: UnboundedSender<WorkerCommand>,
    shared: Arc<ElectorState>,
    /// The runtime of the lease worker, the thread that renews the session.
    runtime: Handle,
    /// The upper bound of the TTL, as originally configured.
    max_ttl: Duration,
    campaign_counter: Arc<AtomicU64>,
    /// The callers of [`Candidate::lock`](crate::Candidate::lock).
    pub(crate) lock_queues: Arc<LockQueues>,
}

impl Elector {
    /// Connects with the default settings.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    pub async fn connect(url: &str) -> Result<Self, Error> {
        Self::builder().connect(url).await
    }

    /// Returns a builder for custom settings.
    #[must_use]
    pub fn builder() -> ElectorBuilder {
        ElectorBuilder::default()
    }

    /// The underlying client, if the store is a quorum.
    #[cfg(has = "client")]
    #[must_use]
    pub fn client(&self) -> Option<&Client> {
        match &self.store {
            StoreHandle::Quorum(client) => Some(client),
            StoreHandle::Store(..) => None,
        }
    }

    /// The guarantees of the store, as configured.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.store.capabilities()
    }

    /// The current lease TTL: the configured value, or the current value of an adaptive TTL.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.shared.lease.ttl()
    }

    /// Changes the bounds of the lease TTL without giving up any election. A longer TTL takes
    /// effect as soon as the quorum has agreed, a shorter one after about one old TTL.
    ///
    /// # Errors
    /// [`Error::Ttl`] and [`Error::TtlRange`] for invalid bounds, [`Error::FixedTtl`] if the store
    /// is not a quorum, [`Error::Closed`]. The lease is unchanged.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub fn set_ttl(&self, bounds: RangeInclusive<Duration>) -> Result<(), Error> {
        match &self.store {
            #[cfg(has = "client")]
            StoreHandle::Quorum(_) => {
                self.send_command(WorkerCommand::SetTtl(builder::parse_ttl_range(&bounds)?))
            }
            StoreHandle::Store(backend, ..) => {
                Err(Error::FixedTtl { store: backend.capabilities().store.clone() })
            }
        }
    }

    /// Duplicates the descriptor of the file lock with which this process holds an election. With
    /// `file://` the lock lives as long as any copy is open, so a child process that inherits one
    /// blocks the next leader until it exits. Returns `None` for other stores, or if this process
    /// does not hold the election. The copy is close-on-exec. Giving up leadership releases the
    /// lock, even if copies remain open.
    ///
    /// # Errors
    /// If the process is out of file descriptors.
    #[cfg(has = "linux")]
    pub fn lock_of(
        &self,
        election: &ElectionName,
    ) -> std::io::Result<Option<std::os::fd::OwnedFd>> {
        match &self.store {
            StoreHandle::Store(_, Some(locks), _) => locks.duplicate_fd(election),
            _ => Ok(None),
        }
    }

    /// Returns this elector's current tenure of an election. Returns `None` if it does not lead, or
    /// until [`Candidate::run`](crate::Candidate::run) or [`Campaign::elected`](crate::Campaign::elected) has received the
    /// grant. Does not contact the store, so a handler can call it for each request.
    ///
    /// The result can become stale immediately: guard the side effect itself with [`Lead::protect`]
    /// or [`Lead::check`]. A handler's checks hide a hang from [`stall_after`](crate::Candidate::stall_after)
    /// until the work of `spawn` or `run` has made a check of its own, so let the work begin with one.
    #[must_use]
    #[doc(alias = "is_leader")]
    pub fn lead_of(&self, election: &str) -> Option<Lead> {
        let tenure = self.shared.tenure_of(&election.parse().ok()?)?;
        Some(Lead { role: Role::of_caller(&tenure), tenure, shared: Arc::clone(&self.shared) })
            .filter(|lead| lead.validate().inspect_err(|_| lead.on_stop_seen()).is_ok())
    }

    /// Subscribes to this elector's campaign events, for example for metrics. They are the events
    /// that are logged under the target `tenure::elections`. Each call returns an independent
    /// stream.
    ///
    /// ```
    /// # use tenure::{Elector, Error, EventKind};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Error> {
    /// let elector = Elector::connect("mem://events").await?;
    /// let mut events = elector.events();
    /// let counts = tokio::spawn(async move {
    ///     let mut elected = 0;
    ///     while let Some(event) = events.next().await {
    ///         println!("{} {}", event.election, event.kind.as_str());
    ///         elected += u32::from(event.kind == EventKind::Elected);
    ///     }
    ///     elected
    /// });
    /// elector.candidate("jobs", "a").run(|_| async { Ok::<_, Error>(()) }).await?;
    /// elector.close();
    /// assert_eq!(counts.await.unwrap(), 1);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn events(&self) -> Events {
        self.shared.events.subscribe()
    }

    /// Subscribes to the latencies of lease renewals.
    #[must_use]
    pub fn renewals(&self) -> Renewals {
        Renewals(self.shared.lease.renewals())
    }

    /// Subscribes to the reasons for which the store rejects requests.
    #[must_use]
    pub fn refusals(&self) -> Refusals {
        Refusals(match &self.store {
            #[cfg(has = "client")]
            StoreHandle::Quorum(_) => None,
            StoreHandle::Store(_, _, refusals) => {
                let mut refusals = refusals.clone();
                refusals.mark_changed();
                Some(refusals)
            }
        })
    }

    pub(crate) async fn start_observer(&self, election: ElectionName) -> Result<Observer, Error> {
        Observer::start(&self.store, &self.shared, election).await
    }

    pub(crate) fn store(&self) -> &StoreHandle {
        &self.store
    }

    pub(crate) fn max_ttl(&self) -> Duration {
        self.max_ttl
    }

    pub(crate) fn next_campaign_id(&self) -> u64 {
        self.campaign_counter.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn send_command(&self, command: WorkerCommand) -> Result<(), Error> {
        self.shared.send_command(command)
    }

    pub(crate) fn shared(&self) -> &Arc<ElectorState> {
        &self.shared
    }

    /// Starts a task that ends with the lease worker at the latest.
    pub(crate) fn spawn_on_worker(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.runtime.spawn(task)
    }

    /// Runs a future on the lease worker's runtime, which has the I/O and time drivers that stores
    /// need.
    pub(crate) async fn run_on_worker<T: Send + 'static>(
        &self,
        future: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let mut task = JoinSet::new();
        task.spawn_on(future, &self.runtime);
        match system::real(task.join_next()).await {
            Some(Ok(result)) => result,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => Err(Error::Closed),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.commands.is_closed()
    }

    /// Leaves all elections immediately. The work of every tenure must have stopped.
    pub fn close(&self) {
        let _ = self.send_command(WorkerCommand::Close);
    }
}

/// The latencies of lease renewals. Rising latency means that the store, the network or this host
/// is slow, and that the lease is at risk.
#[derive(Debug)]
pub struct Renewals(watch::Receiver<Duration>);

impl Renewals {
    /// Waits for the next acknowledged renewal and returns its round-trip time. If there were
    /// several since the last call, returns the latest. Returns `None` once the elector is closed.
    ///
    /// # Cancel safety
    /// Safe: the next call returns a renewal that was acknowledged in the meantime.
    pub async fn next(&mut self) -> Option<Duration> {
        self.0.changed().await.ok()?;
        Some(*self.0.borrow_and_update())
    }
}

/// The reasons for which an external store keeps rejecting requests, such as an unwritable
/// directory or a full disk. The campaign keeps retrying, because these can be fixed, but the user
/// should know that it is not simply waiting behind another leader.
#[derive(Debug)]
pub struct Refusals(Option<watch::Receiver<Option<String>>>);

impl Refusals {
    /// Waits for the next reason. Each is reported once, and says what failed, why, and how to fix
    /// it. Returns `None` once the elector is closed, and for a quorum, which rejects the campaign
    /// itself. An unresponsive store is reported as
    /// [`EventKind::Unanswered`](crate::EventKind::Unanswered).
    ///
    /// # Cancel safety
    /// Safe: the next call returns a reason that arrived in the meantime.
    pub async fn next(&mut self) -> Option<String> {
        let refusals = self.0.as_mut()?;
        loop {
            refusals.changed().await.ok()?;
            if let Some(reason) = refusals.borrow_and_update().clone() {
                return Some(reason);
            }
        }
    }
}
