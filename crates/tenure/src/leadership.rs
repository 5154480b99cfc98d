//! The value that exists while work may run.

use std::sync::Arc;

use core::{
    future::poll_fn,
    ops::Deref,
    pin::pin,
    task::{Context, Poll},
    time::Duration,
};
use tenure_core::{
    CandidateId, ElectionName, Revision, Token, Value,
    backend::Slot,
    candidate::{Loss, Ticket},
    ledger::records::Blob,
    timing::Ttl,
};
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use crate::{
    Error,
    keeper::{Order, Publication},
    shared::ElectorState,
    system,
    tenure::{Hold, State, Tenure},
};

/// Leadership is lost. The work must stop, if it has not.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("leadership of {election} with token {token} is lost: {}", .loss.as_str())]
pub struct Lost {
    /// The election.
    pub election: ElectionName,
    /// The tenure that ended.
    pub token: Token,
    /// How it was lost.
    pub loss: Loss,
}

/// Whose a slot is.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "the work of a slot that another tenure took is not this leader's to do"]
pub enum Taken {
    /// This leader's: it has the work to do.
    Ours,
    /// This slot, or a later one, was taken before: the record says which, and by which tenure.
    Before(Slot),
}

/// What may be asked about one tenure, by any task or thread. Cheap to clone; it ends nothing
/// and keeps nothing: that is what [`Leadership`] is for.
#[derive(Debug, Clone)]
pub struct Lead {
    pub(crate) tenure: Arc<Tenure>,
    pub(crate) shared: Arc<ElectorState>,
}

impl Lead {
    /// The election.
    #[must_use]
    pub fn election(&self) -> &ElectionName {
        &self.tenure.election
    }

    /// The fencing token: give it to every resource that can refuse a lower one.
    #[must_use]
    pub fn token(&self) -> Token {
        self.tenure.token
    }

    /// The id under which this process leads.
    #[must_use]
    pub fn candidate(&self) -> &CandidateId {
        &self.tenure.candidate
    }

    /// Gives the token if this process may still act: the tenure is not known to be over and
    /// the lease's deadline lies ahead. Costs one clock read; no I/O.
    ///
    /// A check can be followed by a pause of any length: only a resource that checks the token
    /// closes that gap.
    ///
    /// # Errors
    /// [`Lost`] when the lease is lost, or was given up.
    pub fn check(&self) -> Result<Token, Lost> {
        self.tenure.note_check();
        self.holds()
    }

    /// [`Lead::check`] for this crate, whose questions do not show that the work goes on.
    pub(crate) fn holds(&self) -> Result<Token, Lost> {
        let State { hold, is_given_up, .. } = self.tenure.state();
        if is_given_up {
            return Err(self.lost_by(Loss::Resigned));
        }
        if let Hold::Lost(loss, _) = hold {
            return Err(self.lost_by(loss));
        }
        match self.remaining() {
            Some(_) => Ok(self.token()),
            None => Err(self.lost_by(Loss::Expired)),
        }
    }

    /// How long the lease lasts from now if it is never renewed again; none when it is over. After
    /// an eviction: how long the next leader waits for this one's work to stop.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        // In this order: the session is renewed after the loss of a tenure, too, or is another one.
        let renewed = self.shared.validity.get();
        let until = match self.tenure.state().hold {
            Hold::Leading | Hold::Asked => renewed,
            Hold::Lost(_, until) => until,
        };
        let left = until.since(system::moment());
        (!left.is_zero()).then_some(left)
    }

    /// Length of the lease that is in force: fixed, or what it has adapted to by now
    /// ([`crate::ElectorBuilder::adaptive_ttl`]).
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.shared.validity.ttl()
    }

    /// Waits until the length of the lease in force is another than this one, and gives it.
    ///
    /// # Cancel safety
    /// Safe: nothing is lost when the future is dropped.
    pub async fn ttl_other_than(&self, known: Duration) -> Duration {
        let mut ttl = self.shared.validity.ttls();
        match ttl.wait_for(|ttl| *ttl != known).await {
            Ok(ttl) => *ttl,
            // Not while `self` keeps the sender.
            Err(_) => core::future::pending().await,
        }
    }

    /// Waits until leadership is lost, or given up.
    ///
    /// # Cancel safety
    /// Safe: nothing is lost when the future is dropped.
    pub async fn lost(&self) -> Lost {
        loop {
            if let Err(lost) = self.holds() {
                return lost;
            }
            let over = |state: &State| state.is_given_up || matches!(state.hold, Hold::Lost(..));
            // Without the thread that renews, the lease runs out.
            let until = self.remaining().unwrap_or_default();
            self.shared.timers.within(until, self.tenure.until(over)).await;
        }
    }

    /// Runs work for as long as this process leads. It is never polled after the lease's
    /// deadline, nor once the tenure is known to be over: then it is dropped where it waits, and
    /// the loss is the answer.
    ///
    /// A single poll cannot be interrupted: work that blocks the thread, or computes for long
    /// without an `.await`, must ask [`Lead::check`] itself. What the last poll handed to the
    /// kernel or the network is on its way: only a resource that checks the token refuses it.
    ///
    /// # Errors
    /// [`Lost`], and what the work has done until then is done.
    ///
    /// # Cancel safety
    /// As safe as the work: dropping this drops it.
    pub async fn protect<T>(&self, work: impl Future<Output = T>) -> Result<T, Lost> {
        let (mut work, mut lost) = (pin!(work), pin!(self.lost()));
        poll_fn(|context: &mut Context<'_>| {
            if let Err(lost) = self.holds() {
                return Poll::Ready(Err(lost));
            }
            if let Poll::Ready(done) = work.as_mut().poll(context) {
                return Poll::Ready(Ok(done));
            }
            lost.as_mut().poll(context).map(Err)
        })
        .await
    }

    /// Waits until this leader is asked to hand over: stop the work, then drop the
    /// [`Leadership`] or call [`Leadership::hand_over`].
    ///
    /// # Cancel safety
    /// Safe: nothing is lost when the future is dropped.
    pub async fn handover_asked(&self) {
        self.tenure.until(|state| state.hold == Hold::Asked).await;
    }

    /// Whether this leader is asked to hand over.
    #[must_use]
    pub fn is_handover_asked(&self) -> bool {
        self.tenure.state().hold == Hold::Asked
    }

    /// Waits until the work is to stop, for whatever reason: the `stop` of
    /// [`Candidate::run_until`](crate::Candidate::run_until) is ready, an operator asks for a
    /// hand-over, a partition moves, or leadership is over. The work then has
    /// [`Candidate::grace`](crate::Candidate::grace) to end; the sooner it ends, the sooner the next
    /// one leads.
    ///
    /// Work that returns `Ok` after it has heard this counts as interrupted, not as done:
    /// unless the process is to end, its candidate contends again.
    ///
    /// # Cancel safety
    /// Safe: nothing is lost when the future is dropped.
    pub async fn stop_asked(&self) {
        tokio::select! {
            () = self.tenure.until(State::is_to_stop) => {}
            _ = self.lost() => {}
        }
        self.tenure.note_heeded();
    }

    /// Whether [`Lead::stop_asked`] is ready. A yes counts as heard in the same way.
    #[must_use]
    pub fn is_stop_asked(&self) -> bool {
        let is_asked = self.tenure.state().is_to_stop() || self.holds().is_err();
        if is_asked {
            self.tenure.note_heeded();
        }
        is_asked
    }

    /// Takes a slot of this election's work, one tick of a schedule, say: it is recorded with
    /// the token, durably, unless the same or a later one is. Slots are compared byte by byte,
    /// as dates like `2026-11-21T05` can be.
    ///
    /// The work of a slot that is [`Taken::Ours`] is this leader's to do, and nobody else's ever
    /// again, also if it crashes at once: at most once, not at least once.
    ///
    /// # Errors
    /// [`Error::Name`] for an impossible slot, [`Error::Slot`] when the store did not say: it may
    /// be recorded or not. Asking again under the same leadership finds out.
    /// [`Error::Lost`] once the [`Leadership`] is gone.
    ///
    /// # Cancel safety
    /// Dropping the future leaves it unknown whether the slot is recorded.
    pub async fn take(&self, slot: &str) -> Result<Taken, Error> {
        let (reply, taken) = oneshot::channel();
        let (election, name) = (self.election().clone(), Value::new(slot)?);
        let slot = Slot { election, name, token: self.token() };
        let order = Order::Take { slot: slot.clone(), reply };
        self.order(order)?;
        let recorded = taken.await.map_err(|_| Error::Closed)?.map_err(Error::Slot)?;
        Ok(if recorded == slot { Taken::Ours } else { Taken::Before(recorded) })
    }

    /// Writes a setting that everybody sees. The quorum itself refuses it once this tenure is over; a
    /// write that names no tenure, as by `tenure config set`, is not refused. Gives the revision of
    /// the write. `tenure config get NAME` shows it, and `tenure config watch NAME` each change.
    ///
    /// # Errors
    /// [`Error::Published`] when the quorum refused, which changed nothing, or did not say. Only a
    /// quorum of Tenure nodes keeps settings. [`Error::Lost`] once the [`Leadership`] is gone.
    ///
    /// # Cancel safety
    /// Dropping the future leaves it unknown whether it is written.
    pub async fn publish(&self, name: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        let (reply, published) = oneshot::channel();
        let setting = Publication {
            name: Blob::from(name),
            value: Blob::from(value.as_ref()),
            by: (self.election().clone(), self.token()),
        };
        self.order(Order::Publish { setting, reply })?;
        published.await.map_err(|_| Error::Closed)?.map_err(Error::Published)
    }

    /// For Tenure's HTTP port, whose electors have one campaign at a quorum and a fixed lease: what
    /// another elector needs to go on with this tenure. From now on only [`Leadership::resign`] gives
    /// it up. Whatever else would end it stops this elector, and the store hears nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn ticket(&self) -> Option<Ticket> {
        let (token, ttl) = (self.holds().ok()?, Ttl::new(self.ttl()).ok()?);
        self.shared.set_ticket_out(true);
        Some(Ticket { session: self.tenure.session, token, ttl })
    }

    /// Gives an order in the name of this tenure.
    pub(crate) fn order(&self, order: Order) -> Result<(), Error> {
        if self.tenure.state().is_given_up {
            return Err(self.lost_by(Loss::Resigned).into());
        }
        self.shared.order(order)
    }

    pub(crate) fn lost_by(&self, loss: Loss) -> Lost {
        Lost { election: self.election().clone(), token: self.token(), loss }
    }
}

/// Leadership of one election, from grant to end.
///
/// It exists while work may run: dropping it says that the work has stopped. Dropped while it
/// still holds, it resigns and leaves the contest; dropped after a loss, the campaign contends
/// again; dropped after [`Lead::handover_asked`], leadership goes to the successor and the
/// campaign waits in the queue. The release happens in the background, and [`crate::Campaign`]
/// tells when the store has confirmed it; if it fails, the lease runs out by itself.
///
/// `let _ = ...` drops it at once, and the compiler says nothing about that. `let _leadership = ...`
/// keeps it.
///
/// All that can be asked is on [`Lead`], which a task of its own can have a clone of.
#[derive(Debug)]
#[doc(alias("lock", "lease", "guard"))]
#[must_use = "dropping it gives leadership up: keep it while work may run"]
pub struct Leadership {
    lead: Lead,
    /// Whom it goes to.
    successor: Option<CandidateId>,
    /// The lease is renewed for as long as anybody can order something.
    _orders: UnboundedSender<Order>,
}

impl Leadership {
    pub(crate) fn new(lead: Lead, orders: UnboundedSender<Order>) -> Self {
        Self { lead, successor: None, _orders: orders }
    }

    /// A handle for other tasks. It says that the tenure is over as soon as this value is gone.
    #[must_use]
    pub fn lead(&self) -> Lead {
        self.lead.clone()
    }

    /// [`Lead::take`].
    ///
    /// # Errors
    /// As [`Lead::take`].
    pub async fn take(&self, slot: &str) -> Result<Taken, Error> {
        self.lead.take(slot).await
    }

    /// [`Lead::publish`].
    ///
    /// # Errors
    /// As [`Lead::publish`].
    pub async fn publish(&self, name: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        self.lead.publish(name, value).await
    }

    /// Gives up: the work has stopped. Same as dropping the value.
    pub fn resign(self) {
        self.shared.set_ticket_out(false);
    }

    /// Gives up in favour of a candidate; this process stays in the queue. The work has
    /// stopped. When that candidate is gone, the first in the order of succession is next. After
    /// [`Lead::handover_asked`] it goes to whomever that hand-over is for.
    ///
    /// Only a store with [`Capabilities::transfer`](crate::Capabilities::transfer) heeds the name.
    /// At etcd and ZooKeeper the first in the queue leads. In a directory any other candidate does,
    /// and this one stands back until then, for half a lease at least.
    ///
    /// The campaign may be elected again. Wait for [`Campaign::elected`](crate::Campaign::elected)
    /// or drop the campaign: a grant that nobody takes keeps all others out.
    pub fn transfer(mut self, to: CandidateId) {
        self.successor = Some(to);
    }

    /// Hands over as asked and waits in the queue again. The work has stopped. Same as dropping
    /// the value after [`Lead::handover_asked`].
    pub fn hand_over(self) {}
}

impl Deref for Leadership {
    type Target = Lead;

    fn deref(&self) -> &Lead {
        &self.lead
    }
}

impl Drop for Leadership {
    fn drop(&mut self) {
        // Before it is said, so that no handle says yes when another may lead.
        self.tenure.give_up();
        self.shared.hide(&self.lead);
        let (election, token, to) = (self.election().clone(), self.token(), self.successor.take());
        let _ = self.shared.order(Order::Stopped { election, token, to });
    }
}
