//! State that an elector's handles share with its lease worker, the thread that renews the leases.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use core::time::Duration;
use tenure_core::{CandidateId, ElectionName, Moment, timing::Ttl};
use tokio::sync::{
    mpsc::{UnboundedSender, WeakUnboundedSender},
    watch,
};

use super::{WorkerCommand, obstacles::Obstacles};
use crate::{
    Error,
    events::EventDispatcher,
    storage::MemStoreHandle,
    system::{Timers, lock, paused_runtime, wait},
    tenure::Tenure,
};

/// An elector's shared state. It does not keep the lease worker alive; only a command sender does.
#[derive(Debug)]
pub(crate) struct ElectorState {
    pub(crate) lease: SessionLease,
    pub(crate) timers: Timers,
    pub(crate) events: EventDispatcher,
    /// The store, when it is `mem://`.
    pub(crate) mem_store: OnceLock<MemStoreHandle>,
    /// The application was told that this store ignores priorities and ranks.
    pub(crate) has_warned_of_precedence: AtomicBool,
    pub(crate) obstacles: Obstacles,
    /// Whether another elector may resume this elector's tenure. See `Lead::ticket`.
    is_ticket_issued: AtomicBool,
    commands: WeakUnboundedSender<WorkerCommand>,
    /// The tenures that the application has received and not yet released.
    tenures: Mutex<BTreeMap<ElectionName, Arc<Tenure>>>,
}

impl ElectorState {
    pub(crate) fn new(lease: SessionLease, commands: WeakUnboundedSender<WorkerCommand>) -> Self {
        let timers = Timers::default();
        let events = EventDispatcher::default();
        let (mem_store, has_warned_of_precedence, is_ticket_issued, tenures) = Default::default();
        Self {
            lease,
            timers,
            events,
            mem_store,
            has_warned_of_precedence,
            obstacles: Obstacles::default(),
            is_ticket_issued,
            commands,
            tenures,
        }
    }

    pub(crate) fn is_ticket_issued(&self) -> bool {
        self.is_ticket_issued.load(Ordering::SeqCst)
    }

    pub(crate) fn set_ticket_issued(&self, issued: bool) {
        self.is_ticket_issued.store(issued, Ordering::SeqCst);
    }

    /// Returns a sender that keeps the lease worker alive, or `None` if the application has dropped
    /// all handles.
    pub(crate) fn command_sender(&self) -> Option<UnboundedSender<WorkerCommand>> {
        self.commands.upgrade()
    }

    pub(crate) fn send_command(&self, command: WorkerCommand) -> Result<(), Error> {
        self.command_sender().ok_or(Error::Closed)?.send(command).map_err(|_| Error::Closed)?;
        if let Some(mem_store) = self.mem_store.get()
            && let Some(runtime) = paused_runtime()
        {
            // Keep a paused clock from auto-advancing until all commands so far have been
            // processed.
            let settled = mem_store.wait_until_idle();
            runtime.spawn_blocking(|| wait(settled));
        }
        Ok(())
    }

    pub(crate) fn tenure_of(&self, election: &ElectionName) -> Option<Arc<Tenure>> {
        lock(&self.tenures).get(election).cloned()
    }

    pub(crate) fn register(&self, tenure: Arc<Tenure>) {
        lock(&self.tenures).insert(tenure.election.clone(), tenure);
    }

    /// Declares that the work of a tenure has stopped. The caller must have claimed the tenure.
    pub(crate) fn release(&self, tenure: &Tenure, successor: Option<CandidateId>) {
        // Invalidate the handles first, so that no check succeeds once another candidate may lead.
        tenure.mark_released();
        let (election, token) = (tenure.election.clone(), tenure.token);
        let mut tenures = lock(&self.tenures);
        if tenures.get(&election).is_some_and(|current| current.token == token) {
            tenures.remove(&election);
        }
        drop(tenures);
        let _ = self.send_command(WorkerCommand::WorkStopped { election, token, successor });
    }

    /// Releases a grant, unless the application has claimed it.
    pub(super) fn release_unclaimed(&self, tenure: &Tenure) {
        if let Some(_commands) = self.command_sender()
            && tenure.claim()
        {
            self.release(tenure, None);
        }
    }
}

/// The session's local deadline, shared by all its tenures. It is atomic, so that a check costs one
/// clock read and one comparison.
#[derive(Debug)]
pub(crate) struct SessionLease {
    /// A `Moment` in nanoseconds. 0 means that there is no valid lease: no session, or one that has expired.
    deadline: AtomicU64,
    ttl: watch::Sender<Duration>,
    /// The latency of the last renewal.
    renewals: watch::Receiver<Duration>,
}

impl SessionLease {
    pub(crate) fn new(ttl: Ttl, renewals: watch::Receiver<Duration>) -> Self {
        Self { deadline: AtomicU64::default(), ttl: watch::Sender::new(ttl.get()), renewals }
    }

    pub(crate) fn set_deadline(&self, deadline: Option<Moment>) {
        self.deadline.store(deadline.map_or(0, Moment::as_nanos), Ordering::Release);
    }

    /// Replaces the deadline if it is still `current`, and returns whether it was.
    pub(crate) fn replace_deadline(&self, current: Moment, new: Moment) -> bool {
        let (current, new) = (current.as_nanos(), new.as_nanos());
        self.deadline.compare_exchange(current, new, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Makes the expiry at `deadline` final: the lease worker can no longer extend it. Returns false
    /// if the deadline has changed, in which case the caller must not report an expiry.
    pub(crate) fn expire(&self, deadline: Moment) -> bool {
        self.replace_deadline(deadline, Moment::default())
    }

    pub(crate) fn set_ttl(&self, ttl: Ttl) {
        let ttl = ttl.get();
        self.ttl.send_if_modified(|current| core::mem::replace(current, ttl) != ttl);
    }

    pub(crate) fn deadline(&self) -> Moment {
        Moment::from_nanos(self.deadline.load(Ordering::Acquire))
    }

    pub(crate) fn ttl(&self) -> Duration {
        *self.ttl.borrow()
    }

    pub(crate) fn watch_ttl(&self) -> watch::Receiver<Duration> {
        self.ttl.subscribe()
    }

    /// Subscribes to the latencies of future renewals.
    pub(crate) fn renewals(&self) -> watch::Receiver<Duration> {
        let mut renewals = self.renewals.clone();
        renewals.mark_unchanged();
        renewals
    }
}
