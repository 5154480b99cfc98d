//! The library for threads: every call waits where the asynchronous face has an `.await`, and has
//! the same name.
//!
//! ```
//! # let url = "mem://blocking";
//! let elector = tenure::blocking::Elector::connect(url)?;
//! elector.candidate("nightly", "worker-7").run(|lead| {
//!     for customer in 0..1000 {
//!         let token = lead.check()?; // one comparison with the local deadline, no I/O
//!         println!("customer {customer} under token {token}");
//!     }
//!     Ok::<_, tenure::Error>(())
//! })?;
//! # Ok::<_, tenure::Error>(())
//! ```
//!
//! Leases are renewed by the elector's own thread here too. Nothing can stop a thread from
//! outside: the work has to ask [`Lead::check`] before each effect.
//!
//! [`wait`] gives a thread everything else, for example `wait(lead.take("2026-11-21"))`. Do not call
//! any of this from an asynchronous task, whose thread must not block.

use std::{
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Instant,
};

use core::{pin::pin, time::Duration};
use tenure_core::{Sighting, Token, backend::Capabilities};
use tokio::task::coop::unconstrained;

use crate::{ElectorBuilder, Error, Events, Lead, Leadership, Lost};

/// [`crate::Elector`], for threads. Cheap to clone, and all clones share one session.
#[derive(Debug, Clone)]
pub struct Elector(crate::Elector);

impl From<crate::Elector> for Elector {
    fn from(elector: crate::Elector) -> Self {
        Self(elector)
    }
}

impl AsRef<crate::Elector> for Elector {
    fn as_ref(&self) -> &crate::Elector {
        &self.0
    }
}

impl Elector {
    /// Connects with the default settings.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    pub fn connect(url: &str) -> Result<Self, Error> {
        Self::with(crate::Elector::builder(), url)
    }

    /// Connects with other settings.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    pub fn with(builder: ElectorBuilder, url: &str) -> Result<Self, Error> {
        wait(builder.connect(url)).map(Self)
    }

    /// What the store, as it is configured, can promise.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    /// One election, by its name.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election(self.0.election(name))
    }

    /// Prepares to contend for an election under an id.
    pub fn candidate(&self, election: &str, id: &str) -> Candidate {
        self.election(election).candidate(id)
    }

    /// Another name for [`Elector::candidate`].
    pub fn campaign(&self, election: &str, candidate: &str) -> Candidate {
        self.candidate(election, candidate)
    }

    /// How an election stands now.
    ///
    /// # Errors
    /// As [`crate::Election::leader`].
    pub fn leader(&self, election: &str) -> Result<Sighting, Error> {
        self.election(election).leader()
    }

    /// Follows an election without contending.
    ///
    /// # Errors
    /// As [`crate::Election::observe`].
    pub fn observe(&self, election: &str) -> Result<Observer, Error> {
        self.election(election).observe()
    }

    /// [`crate::Elector::lead_of`].
    #[must_use]
    pub fn lead_of(&self, election: &str) -> Option<Lead> {
        self.0.lead_of(election)
    }

    /// [`crate::Elector::events`]. A thread reads them with `wait(events.next())`.
    #[must_use]
    pub fn events(&self) -> Events {
        self.0.events()
    }

    /// Leaves everything at once. The work of every tenure must have stopped.
    pub fn close(&self) {
        self.0.close();
    }
}

/// [`crate::Election`], for threads.
#[derive(Debug, Clone)]
#[must_use = "it does nothing by itself"]
pub struct Election(crate::Election);

impl Election {
    /// The election's name, as it was given.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Prepares to contend under an id.
    pub fn candidate(&self, id: impl Into<String>) -> Candidate {
        Candidate(self.0.candidate(id))
    }

    /// How it stands now.
    ///
    /// # Errors
    /// As [`crate::Election::leader`].
    pub fn leader(&self) -> Result<Sighting, Error> {
        wait(self.0.leader())
    }

    /// Follows it without contending.
    ///
    /// # Errors
    /// As [`crate::Election::observe`].
    pub fn observe(&self) -> Result<Observer, Error> {
        wait(self.0.observe()).map(Observer)
    }

    /// Asks the leader to hand over.
    ///
    /// # Errors
    /// As [`crate::Election::ask_handover`].
    pub fn ask_handover(&self, to: Option<&str>) -> Result<Token, Error> {
        wait(self.0.ask_handover(to))
    }

    /// Takes leadership from the leader.
    ///
    /// # Errors
    /// As [`crate::Election::evict`].
    pub fn evict(&self) -> Result<Token, Error> {
        wait(self.0.evict())
    }
}

/// [`crate::Candidate`], for threads.
#[derive(Debug, Clone)]
#[must_use = "a campaign begins with `start` or `run`"]
pub struct Candidate(crate::Candidate);

impl Candidate {
    /// What observers are told. Default empty.
    pub fn value(self, value: impl Into<String>) -> Self {
        Self(self.0.value(value))
    }

    /// Higher is preferred as successor. Default 0.
    pub fn priority(self, priority: i32) -> Self {
        Self(self.0.priority(priority))
    }

    /// Higher is preferred among equal priorities.
    pub fn rank(self, rank: u64) -> Self {
        Self(self.0.rank(rank))
    }

    /// [`crate::Candidate::stall_after`].
    pub fn stall_after(self, limit: Duration) -> Self {
        Self(self.0.stall_after(limit))
    }

    /// [`crate::Candidate::on_lost`]. The hook also gets the error with which the work answered a
    /// request to hand over, with [`Loss::Resigned`](crate::Loss::Resigned).
    pub fn on_lost<E, H>(self, hook: H) -> Runner<H>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
    {
        Runner(self.0.on_lost(hook))
    }

    /// Begins to contend.
    ///
    /// # Errors
    /// As [`crate::Candidate::start`].
    pub fn start(self) -> Result<Campaign, Error> {
        self.0.start().map(Campaign)
    }

    /// Contends, and runs the work on this thread while it leads. Leadership lasts until the
    /// work returns, which it must do soon after [`Lead::check`] fails or
    /// [`Lead::is_stop_asked`] says so: nothing else can stop it.
    ///
    /// The candidate contends again, and the next tenure calls the work again, when the work returns
    /// `Ok` because [`Lead::is_stop_asked`] said so, or an error after a loss or a request to hand
    /// over. Such an error goes to [`Candidate::on_lost`], or is dropped with a warning in the log.
    /// Any other outcome is given back.
    ///
    /// # Errors
    /// Of the work, and as [`crate::Candidate::run`].
    pub fn run<T, E, F>(self, work: F) -> Result<T, E>
    where
        F: FnMut(&Lead) -> Result<T, E>,
        E: From<Error>,
    {
        self.0.without_hook().run_blocking(work)
    }
}

/// [`crate::Runner`], for threads.
#[derive(Debug, Clone)]
#[must_use = "a campaign begins with `run`"]
pub struct Runner<H>(crate::Runner<H>);

impl<H> Runner<H> {
    /// [`Candidate::run`].
    ///
    /// # Errors
    /// Of the hook, and as [`Candidate::run`].
    pub fn run<T, E, F>(self, work: F) -> Result<T, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(&Lead) -> Result<T, E>,
        E: From<Error>,
    {
        self.0.run_blocking(work)
    }
}

/// [`crate::Campaign`], for threads. Dropping it withdraws.
#[derive(Debug)]
#[must_use = "dropping it withdraws: wait for `elected`"]
pub struct Campaign(crate::Campaign);

impl Campaign {
    /// Waits until this process leads.
    ///
    /// # Errors
    /// As [`crate::Campaign::elected`].
    pub fn elected(&mut self) -> Result<Leadership, Error> {
        wait(self.0.elected())
    }

    /// Like [`Self::elected`], but waits at most `limit`; none when somebody else led all the time.
    ///
    /// # Errors
    /// As [`crate::Campaign::elected`].
    pub fn elected_within(&mut self, limit: Duration) -> Result<Option<Leadership>, Error> {
        wait_within(limit, self.0.elected()).transpose()
    }

    /// Stops contending and waits until the store knows, or `patience` has passed.
    pub fn withdraw(self, patience: Duration) {
        wait(self.0.withdraw(patience));
    }
}

/// [`crate::Observer`], for threads.
#[derive(Debug)]
pub struct Observer(crate::Observer);

impl Observer {
    /// Waits for the next change; the first call gives how it stands now. None when the elector
    /// was closed.
    pub fn changed(&mut self) -> Option<Sighting> {
        wait(self.0.changed())
    }

    /// [`crate::Observer::latest`].
    #[must_use]
    pub fn latest(&self) -> Sighting {
        self.0.latest()
    }
}

/// Every sighting, one after another, until the elector is closed.
impl Iterator for Observer {
    type Item = Sighting;

    fn next(&mut self) -> Option<Sighting> {
        self.changed()
    }
}

/// Waits until leadership is lost, for at most that long; none while it is kept.
#[must_use]
pub fn lost_within(lead: &Lead, limit: Duration) -> Option<Lost> {
    wait_within(limit, lead.lost())
}

/// Blocks this thread until a future of this crate is ready. It starts no runtime, so it will not do
/// for partitions, for a node, or for [`shutdown_signal`](crate::shutdown_signal).
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Some(value) = wait_within(Duration::MAX, &mut future) {
            return value;
        }
    }
}

fn wait_within<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    let waker = Waker::from(Arc::new(Sleeper(thread::current())));
    // Inside a task of Tokio, its channels would ask for a turn of other tasks that never comes.
    let mut future = pin!(unconstrained(future));
    let until = Instant::now().checked_add(limit);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(value);
        }
        match until {
            Some(until) => thread::park_timeout(until.checked_duration_since(Instant::now())?),
            None => thread::park(),
        }
    }
}

/// A thread that waits for a future.
struct Sleeper(Thread);

impl Wake for Sleeper {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
