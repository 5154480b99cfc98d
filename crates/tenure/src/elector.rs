//! Where a process begins: one elector, one session, any number of campaigns.

mod builder;
#[cfg(has = "etcd")]
mod by_etcd;
#[cfg(has = "redis")]
mod by_redis;
#[cfg(has = "client")]
mod clusters;
#[cfg(has = "quorum")]
mod on_node;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use core::{ops::RangeInclusive, time::Duration};
use tenure_core::{ElectionName, Sighting, backend::Capabilities};
#[cfg(has = "client")]
use tenure_quorum::client::Client;
use tokio::{
    runtime::Handle,
    sync::{mpsc::UnboundedSender, watch},
    task::JoinSet,
};

use crate::{
    Candidate, Election, Error, Events, Lead, Observer,
    keeper::{Destination, Order},
    shared::ElectorState,
    testing,
};
pub use builder::ElectorBuilder;

/// One process's way to elections. Cheap to clone; all clones share one session, which is
/// renewed by a thread of its own, so that a blocked application cannot cost the lease. A process
/// that forks (to become a daemon, say) connects afterwards: the child does not get that thread.
///
/// An elector has one campaign for each election: a second one ends the first. Candidates that
/// contend with each other in one process, as in a test, need an elector each.
#[derive(Debug, Clone)]
pub struct Elector {
    reached: Destination,
    orders: UnboundedSender<Order>,
    shared: Arc<ElectorState>,
    /// Of the thread that keeps the leases.
    runtime: Handle,
    /// As it was set up with.
    longest_ttl: Duration,
    /// Campaigns so far: each has a number of its own.
    campaigns: Arc<AtomicU64>,
}

impl Elector {
    /// Connects with the default settings.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    pub async fn connect(url: &str) -> Result<Self, Error> {
        Self::builder().connect(url).await
    }

    /// Settings other than the defaults.
    #[must_use]
    pub fn builder() -> ElectorBuilder {
        ElectorBuilder::default()
    }

    /// The connection underneath, when the store is a quorum.
    #[cfg(has = "client")]
    #[must_use]
    pub fn client(&self) -> Option<&Client> {
        match &self.reached {
            Destination::Quorum(client) => Some(client),
            Destination::Store(..) => None,
        }
    }

    /// What the store, as it is configured, can promise.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.reached.capabilities()
    }

    /// Length of the lease that is in force: the one that was asked for, or what it has adapted
    /// to by now.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.shared.validity.ttl()
    }

    /// Other bounds for the lease from now on, while everything that is held stays held. A
    /// longer lease is in force as soon as the quorum has agreed, a shorter one after about the
    /// time of the longer one.
    ///
    /// # Errors
    /// [`Error::Ttl`] and [`Error::TtlRange`] for impossible bounds, [`Error::FixedTtl`] when the
    /// store is no quorum, [`Error::Closed`]. The lease stays as it is.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub fn set_ttl(&self, bounds: RangeInclusive<Duration>) -> Result<(), Error> {
        match &self.reached {
            #[cfg(has = "client")]
            Destination::Quorum(_) => self.order(Order::SetTtl(builder::range(&bounds)?)),
            Destination::Store(backend, ..) => {
                Err(Error::FixedTtl { store: backend.capabilities().store.clone() })
            }
        }
    }

    /// A copy of the kernel's lock by which this process holds an election: with `file://` the
    /// hold lives as long as any copy is open, so a process that runs the work and inherits one
    /// keeps the next leader away for as long as it lives. None for other stores, and when this
    /// process does not hold it. The copy is closed by `exec`. Giving leadership up ends the
    /// hold, copies or not.
    ///
    /// # Errors
    /// When this process has no descriptor left.
    #[cfg(has = "linux")]
    pub fn lock_of(
        &self,
        election: &ElectionName,
    ) -> std::io::Result<Option<std::os::fd::OwnedFd>> {
        match &self.reached {
            Destination::Store(_, Some(locks), _) => locks.copy(election),
            _ => Ok(None),
        }
    }

    /// The tenure by which this elector leads an election now. None when it does not lead, and
    /// before [`Candidate::run`] or [`Campaign::elected`](crate::Campaign::elected) has taken the
    /// grant. Asks no store, so a handler can call it for each request.
    ///
    /// The answer may be out of date a moment later: use [`Lead::protect`] or [`Lead::check`] for
    /// the effect itself.
    #[must_use]
    #[doc(alias = "is_leader")]
    pub fn lead_of(&self, election: &str) -> Option<Lead> {
        self.shared.lead_of(&election.parse().ok()?).filter(|lead| lead.holds().is_ok())
    }

    /// What happens to this elector's campaigns from now on: the same as the log says under the
    /// target `tenure::elections`, for metrics. Each call gives a reader of its own.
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
        self.shared.journal.subscribe()
    }

    /// How long renewals of the lease take from now on.
    #[must_use]
    pub fn renewals(&self) -> Renewals {
        Renewals(self.shared.validity.renewals())
    }

    /// What the store refuses from now on.
    #[must_use]
    pub fn refusals(&self) -> Refusals {
        Refusals(match &self.reached {
            #[cfg(has = "client")]
            Destination::Quorum(_) => None,
            Destination::Store(_, _, refusals) => {
                let mut refusals = refusals.clone();
                refusals.mark_changed();
                Some(refusals)
            }
        })
    }

    /// One election. The name, 1 to 255 of `A-Z a-z 0-9 . _ : / @ -`, is checked when something
    /// is asked of it.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election::new(self.clone(), name.into())
    }

    /// Prepares to contend for an election: short for [`Elector::election`] and
    /// [`Election::candidate`].
    #[doc(alias("lock", "lease", "acquire"))]
    pub fn candidate(&self, election: &str, id: &str) -> Candidate {
        self.election(election).candidate(id)
    }

    /// Another name for [`Elector::candidate`].
    pub fn campaign(&self, election: &str, candidate: &str) -> Candidate {
        self.candidate(election, candidate)
    }

    /// How an election stands now: short for [`Elector::election`] and [`Election::leader`].
    ///
    /// # Errors
    /// As [`Election::leader`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn leader(&self, election: &str) -> Result<Sighting, Error> {
        self.election(election).leader().await
    }

    /// Follows an election without contending: short for [`Elector::election`] and
    /// [`Election::observe`].
    ///
    /// # Errors
    /// As [`Election::observe`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn observe(&self, election: &str) -> Result<Observer, Error> {
        self.election(election).observe().await
    }

    pub(crate) async fn follow(&self, election: ElectionName) -> Result<Observer, Error> {
        Observer::start(&self.reached, &self.shared, election).await
    }

    pub(crate) fn reached(&self) -> &Destination {
        &self.reached
    }

    pub(crate) fn longest_ttl(&self) -> Duration {
        self.longest_ttl
    }

    pub(crate) fn next_campaign(&self) -> u64 {
        self.campaigns.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn order(&self, order: Order) -> Result<(), Error> {
        self.shared.order(order)
    }

    pub(crate) fn shared(&self) -> &ElectorState {
        &self.shared
    }

    /// Asks the store from the keeper's thread, whose runtime has all that a store needs.
    pub(crate) async fn aside<T: Send + 'static>(
        &self,
        question: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let mut task = JoinSet::new();
        task.spawn_on(question, &self.runtime);
        match testing::real(task.join_next()).await {
            Some(Ok(answer)) => answer,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => Err(Error::Closed),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.orders.is_closed()
    }

    /// Leaves everything at once. The work of every tenure must have stopped.
    pub fn close(&self) {
        let _ = self.order(Order::Close);
    }
}

/// How long renewals of a lease take. When that grows, the store, the network or this machine is
/// slow, and the lease may be lost next.
#[derive(Debug)]
pub struct Renewals(watch::Receiver<Duration>);

impl Renewals {
    /// Waits for the next renewal that is acknowledged, and gives the time since it was sent; the
    /// latest one, when there were several since the last call. None when the elector was closed.
    ///
    /// # Cancel safety
    /// Safe: one that is acknowledged meanwhile is given by the next call.
    pub async fn next(&mut self) -> Option<Duration> {
        self.0.changed().await.ok()?;
        Some(*self.0.borrow_and_update())
    }
}

/// Why a store of leases keeps refusing: this user may not write to the directory, its disk is
/// full. A campaign goes on meanwhile, since that can be mended; but its user should know that it
/// does not wait for another leader.
#[derive(Debug)]
pub struct Refusals(Option<watch::Receiver<Option<String>>>);

impl Refusals {
    /// Waits for the next reason, each told once: what happened, why, and what to do about it. None
    /// when the elector was closed, and at a quorum, which answers a campaign itself. A store
    /// that says nothing is an [`EventKind::Unanswered`](crate::EventKind::Unanswered).
    ///
    /// # Cancel safety
    /// Safe: a reason that arrives meanwhile is given by the next call.
    pub async fn next(&mut self) -> Option<String> {
        let refusals = self.0.as_mut()?;
        loop {
            refusals.changed().await.ok()?;
            if let Some(why) = refusals.borrow_and_update().clone() {
                return Some(why);
            }
        }
    }
}
