//! The blocking API. Each method has the same name as its asynchronous counterpart.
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
//! The elector's own thread still renews the leases. A thread cannot be cancelled, so the work must
//! call [`Lead::check`] before each side effect.
//!
//! Use [`wait`] for any other future of this crate, for example `wait(lead.take("2026-11-21"))`. Do
//! not call this module from an asynchronous task: it blocks the thread.

use core::time::Duration;
use tenure_core::{Observation, Token, backend::Capabilities};

pub use crate::system::wait;
use crate::{
    ElectorBuilder, Error, Events, Lead, Leadership, Lost, PastTenure, system::wait_within,
};

/// Blocking version of [`crate::Elector`]. Cheap to clone; all clones share one session.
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

    /// Connects with custom settings.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    pub fn with(builder: ElectorBuilder, url: &str) -> Result<Self, Error> {
        wait(builder.connect(url)).map(Self)
    }

    /// The guarantees of the store, as configured.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    /// Returns a handle for the named election.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election(self.0.election(name))
    }

    /// Creates a candidate with the given id.
    pub fn candidate(&self, election: &str, id: &str) -> Candidate {
        self.election(election).candidate(id)
    }

    /// Alias for [`Elector::candidate`].
    pub fn campaign(&self, election: &str, candidate: &str) -> Candidate {
        self.candidate(election, candidate)
    }

    /// Returns the current state of an election: its leader, revision and age.
    ///
    /// # Errors
    /// As [`crate::Election::leader`].
    pub fn leader(&self, election: &str) -> Result<Observation, Error> {
        self.election(election).leader()
    }

    /// Follows an election without contending.
    ///
    /// # Errors
    /// As [`crate::Election::observe`].
    pub fn observe(&self, election: &str) -> Result<Observer, Error> {
        self.election(election).observe()
    }

    /// See [`crate::Elector::lead_of`].
    #[must_use]
    pub fn lead_of(&self, election: &str) -> Option<Lead> {
        self.0.lead_of(election)
    }

    /// See [`crate::Elector::events`]. Read the events with `wait(events.next())`.
    #[must_use]
    pub fn events(&self) -> Events {
        self.0.events()
    }

    /// Leaves all elections immediately. The work of every tenure must have stopped.
    pub fn close(&self) {
        self.0.close();
    }
}

/// Blocking version of [`crate::Election`].
#[derive(Debug, Clone)]
#[must_use = "this value does nothing unless it is used"]
pub struct Election(crate::Election);

impl Election {
    /// The election's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Creates a candidate with the given id.
    pub fn candidate(&self, id: impl Into<String>) -> Candidate {
        Candidate(self.0.candidate(id))
    }

    /// Returns the current state of the election.
    ///
    /// # Errors
    /// As [`crate::Election::leader`].
    pub fn leader(&self) -> Result<Observation, Error> {
        wait(self.0.leader())
    }

    /// Follows the election without contending.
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

    /// Evicts the leader.
    ///
    /// # Errors
    /// As [`crate::Election::evict`].
    pub fn evict(&self) -> Result<Token, Error> {
        wait(self.0.evict())
    }

    /// Elects no new leader until [`Election::resume`].
    ///
    /// # Errors
    /// As [`crate::Election::pause`].
    pub fn pause(&self) -> Result<(), Error> {
        wait(self.0.pause())
    }

    /// Ends a pause.
    ///
    /// # Errors
    /// As [`crate::Election::resume`].
    pub fn resume(&self) -> Result<(), Error> {
        wait(self.0.resume())
    }

    /// Returns the tenures that have ended, oldest first.
    ///
    /// # Errors
    /// As [`crate::Election::history`].
    pub fn history(&self) -> Result<Vec<PastTenure>, Error> {
        wait(self.0.history())
    }
}

/// Blocking version of [`crate::Candidate`].
#[derive(Debug, Clone)]
#[must_use = "call `start` or `run` to start the campaign"]
pub struct Candidate(crate::Candidate);

impl Candidate {
    /// Sets the value that observers see. Empty by default.
    pub fn value(self, value: impl Into<String>) -> Self {
        Self(self.0.value(value))
    }

    /// Sets the priority. A candidate with a higher priority is preferred as successor. Default 0.
    /// Only a Tenure quorum honours it; other stores cause a warning.
    pub fn priority(self, priority: i32) -> Self {
        Self(self.0.priority(priority))
    }

    /// Sets the rank, which breaks ties between equal priorities. A higher rank is preferred.
    pub fn rank(self, rank: u64) -> Self {
        Self(self.0.rank(rank))
    }

    /// See [`crate::Candidate::stall_after`].
    pub fn stall_after(self, limit: Duration) -> Self {
        Self(self.0.stall_after(limit))
    }

    /// See [`crate::Candidate::service`]. Default false.
    pub fn service(self, is_service: bool) -> Self {
        Self(self.0.service(is_service))
    }

    /// [`crate::Candidate::on_lost`]. If the work returns an error after a handover request, the
    /// hook receives that error too, with [`Loss::Resigned`](crate::Loss::Resigned).
    pub fn on_lost<E, H>(self, hook: H) -> Runner<H>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
    {
        Runner(self.0.on_lost(hook))
    }

    /// Starts the campaign.
    ///
    /// # Errors
    /// As [`crate::Candidate::start`].
    pub fn start(self) -> Result<Campaign, Error> {
        self.0.start().map(Campaign)
    }

    /// Contends, and runs the work on this thread while leading. Leadership lasts until the work
    /// returns. Nothing can cancel the work, so it must return promptly once [`Lead::check`] fails
    /// or [`Lead::is_stop_asked`] is true.
    ///
    /// The candidate contends again, and calls the work again in its next tenure, if the work
    /// returns `Ok` after [`Lead::is_stop_asked`] was true, or an error after a loss or a handover
    /// request. Such an error is passed to [`Candidate::on_lost`], or dropped with a logged
    /// warning. A [service](Candidate::service) also contends again after a failed check. Any other
    /// result is returned.
    ///
    /// # Errors
    /// The work's error, and as for [`crate::Candidate::run`]. Unless it is a service, work that returns `Ok`
    /// after a loss that it has not seen ends with [`Error::Lost`].
    pub fn run<T, E, F>(self, work: F) -> Result<T, E>
    where
        F: FnMut(&Lead) -> Result<T, E>,
        E: From<Error>,
    {
        self.0.without_hook().run_blocking(work)
    }
}

/// Blocking version of [`crate::Runner`].
#[derive(Debug, Clone)]
#[must_use = "call `run` to start the campaign"]
pub struct Runner<H>(crate::Runner<H>);

impl<H> Runner<H> {
    /// See [`Candidate::run`].
    ///
    /// # Errors
    /// The hook's error, and as for [`Candidate::run`].
    pub fn run<T, E, F>(self, work: F) -> Result<T, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(&Lead) -> Result<T, E>,
        E: From<Error>,
    {
        self.0.run_blocking(work)
    }
}

/// Blocking version of [`crate::Campaign`]. Dropping it withdraws.
#[derive(Debug)]
#[must_use = "dropping the campaign withdraws the candidate: wait for `elected`"]
pub struct Campaign(crate::Campaign);

impl Campaign {
    /// Waits until this process leads.
    ///
    /// # Errors
    /// As [`crate::Campaign::elected`].
    pub fn elected(&mut self) -> Result<Leadership, Error> {
        wait(self.0.elected())
    }

    /// Like [`Self::elected`], but returns `None` if not elected within `limit`.
    ///
    /// # Errors
    /// As [`crate::Campaign::elected`].
    pub fn elected_within(&mut self, limit: Duration) -> Result<Option<Leadership>, Error> {
        wait_within(limit, self.0.elected()).transpose()
    }

    /// Stops contending, and waits up to `timeout` for the store to confirm.
    pub fn withdraw(self, timeout: Duration) {
        wait(self.0.withdraw(timeout));
    }
}

/// Blocking version of [`crate::Observer`].
#[derive(Debug)]
pub struct Observer(crate::Observer);

impl Observer {
    /// Waits for the next change; the first call returns the current state. Returns `None` once the
    /// elector is closed.
    pub fn changed(&mut self) -> Option<Observation> {
        wait(self.0.changed())
    }

    /// See [`crate::Observer::latest`].
    #[must_use]
    pub fn latest(&self) -> Observation {
        self.0.latest()
    }
}

/// Yields each change until the elector is closed.
impl Iterator for Observer {
    type Item = Observation;

    fn next(&mut self) -> Option<Observation> {
        self.changed()
    }
}

/// Waits up to `limit` for leadership to be lost. Returns `None` if it is still held.
#[must_use]
pub fn lost_within(lead: &Lead, limit: Duration) -> Option<Lost> {
    wait_within(limit, lead.lost())
}

/// Sleeps for `limit`, or until [`Lead::is_stop_asked`] is true, and returns whether it is.
#[must_use]
pub fn stop_asked_within(lead: &Lead, limit: Duration) -> bool {
    wait_within(limit, lead.stop_asked()).is_some()
}
