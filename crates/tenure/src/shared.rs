//! What all handles of one elector share with the thread that keeps its leases.
//!
//! This file, `keeper/`, the handles and `mem://` import each other: the keeper hands out handles, and
//! a handle gives the keeper orders. `mem://` orders its keepers to settle.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use core::time::Duration;
use tenure_core::{ElectionName, Moment, timing::Ttl};
use tokio::sync::{
    mpsc::{UnboundedSender, WeakUnboundedSender},
    watch,
};

use crate::{
    Error, Lead, blocking,
    events::Journal,
    keeper::Order,
    stores::Memory,
    system::{Timers, lock, paused_runtime},
};

/// One elector. Holding it does not keep the keeper alive: a sender of orders does that.
#[derive(Debug)]
pub(crate) struct ElectorState {
    pub(crate) validity: Validity,
    pub(crate) timers: Timers,
    pub(crate) journal: Journal,
    /// The store, when it is `mem://`.
    pub(crate) memory: OnceLock<Memory>,
    /// Another elector may go on with this one's tenure: see [`Lead::ticket`].
    has_ticket_out: AtomicBool,
    orders: WeakUnboundedSender<Order>,
    /// The tenures that the application has taken and not given up.
    leads: Mutex<BTreeMap<ElectionName, Lead>>,
}

impl ElectorState {
    pub(crate) fn new(validity: Validity, orders: WeakUnboundedSender<Order>) -> Self {
        let (timers, journal) = (Timers::default(), Journal::default());
        let (memory, has_ticket_out, leads) = Default::default();
        Self { validity, timers, journal, memory, has_ticket_out, orders, leads }
    }

    pub(crate) fn has_ticket_out(&self) -> bool {
        self.has_ticket_out.load(Ordering::SeqCst)
    }

    pub(crate) fn set_ticket_out(&self, is_out: bool) {
        self.has_ticket_out.store(is_out, Ordering::SeqCst);
    }

    /// Keeps the keeper alive; none when the application has let go of everything.
    pub(crate) fn sender(&self) -> Option<UnboundedSender<Order>> {
        self.orders.upgrade()
    }

    pub(crate) fn order(&self, order: Order) -> Result<(), Error> {
        self.sender().ok_or(Error::Closed)?.send(order).map_err(|_| Error::Closed)?;
        if let Some(memory) = self.memory.get()
            && let Some(runtime) = paused_runtime()
        {
            // A paused clock stays where it is until everything has followed from the orders so far.
            let settled = memory.settled();
            runtime.spawn_blocking(|| blocking::wait(settled));
        }
        Ok(())
    }

    pub(crate) fn lead_of(&self, election: &ElectionName) -> Option<Lead> {
        lock(&self.leads).get(election).cloned()
    }

    pub(crate) fn show(&self, lead: Lead) {
        lock(&self.leads).insert(lead.election().clone(), lead);
    }

    pub(crate) fn hide(&self, lead: &Lead) {
        let mut leads = lock(&self.leads);
        if leads.get(lead.election()).is_some_and(|shown| shown.token() == lead.token()) {
            leads.remove(lead.election());
        }
    }
}

/// Until when the session may be believed in, shared by everything that rides on it: an atomic,
/// so that a check costs a clock read and a comparison.
#[derive(Debug)]
pub(crate) struct Validity {
    deadline: AtomicU64,
    /// Length of the lease in force.
    ttl: watch::Sender<Duration>,
    /// How long each renewal took.
    renewals: watch::Receiver<Duration>,
}

impl Validity {
    pub(crate) fn new(ttl: Ttl, renewals: watch::Receiver<Duration>) -> Self {
        Self { deadline: AtomicU64::default(), ttl: watch::Sender::new(ttl.get()), renewals }
    }

    pub(crate) fn set(&self, deadline: Option<Moment>, ttl: Ttl) {
        self.deadline.store(deadline.map_or(0, Moment::as_nanos), Ordering::Release);
        let ttl = ttl.get();
        self.ttl.send_if_modified(|shown| core::mem::replace(shown, ttl) != ttl);
    }

    pub(crate) fn get(&self) -> Moment {
        Moment::from_nanos(self.deadline.load(Ordering::Acquire))
    }

    pub(crate) fn ttl(&self) -> Duration {
        *self.ttl.borrow()
    }

    pub(crate) fn ttls(&self) -> watch::Receiver<Duration> {
        self.ttl.subscribe()
    }

    /// How long each renewal takes, from now on.
    pub(crate) fn renewals(&self) -> watch::Receiver<Duration> {
        let mut renewals = self.renewals.clone();
        renewals.mark_unchanged();
        renewals
    }
}
