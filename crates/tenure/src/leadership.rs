//! Handles for a tenure: [`Leadership`] owns it, and [`Lead`] inspects it.

mod role;
mod thread;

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
    Error, Lost,
    events::{Event, EventKind},
    internal::{LeadExt, LeadershipExt},
    lease_worker::{ElectorState, SettingWrite, WorkerCommand},
    system,
    tenure::{Ownership, Tenure, TenureState, TenureStatus},
};
pub(crate) use role::Role;

/// The result of trying to take a slot: a name or period for which a job runs at most once.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "do not run the job if an earlier leader has already taken the slot"]
pub enum SlotOutcome {
    /// This leader took the slot, and must do its work.
    Ours,
    /// This slot, or a later one, was already taken. Contains that slot and the token that took it.
    Before(Slot),
}

/// A handle for inspecting a tenure from any task or thread. Cheap to clone. It neither keeps nor
/// releases leadership; [`Leadership`] does that.
#[derive(Debug, Clone)]
pub struct Lead {
    pub(crate) tenure: Arc<Tenure>,
    pub(crate) shared: Arc<ElectorState>,
    pub(crate) role: Role,
}

impl Lead {
    /// The election.
    #[must_use]
    pub fn election(&self) -> &ElectionName {
        &self.tenure.election
    }

    /// The fencing token. Pass it to every resource that can reject stale tokens.
    #[must_use]
    pub fn token(&self) -> Token {
        self.tenure.token
    }

    /// The id under which this process leads.
    #[must_use]
    pub fn candidate(&self) -> &CandidateId {
        &self.tenure.candidate
    }

    /// Returns the token if this process may still act: the tenure is not known to have ended, and
    /// the lease's deadline has not passed. Costs one clock read and no I/O.
    ///
    /// A check can be followed by a pause of any length: only a resource that checks the token
    /// closes that gap.
    ///
    /// A [service](crate::Candidate::service) or a job whose check has failed has not finished, even
    /// if it returns `Ok`: the service contends again, and the job's run has not succeeded.
    ///
    /// # Errors
    /// [`Lost`] when the lease is lost, or was given up. Every later check fails too.
    pub fn check(&self) -> Result<Token, Lost> {
        self.tenure.record_check(self.role != Role::Bystander);
        self.validate().inspect_err(|_| self.on_stop_seen())
    }

    /// [`Lead::check`] for internal use. It counts neither as progress nor as a stop that the work has seen.
    pub(crate) fn validate(&self) -> Result<Token, Lost> {
        let state = self.tenure.state();
        let loss = match state.status {
            TenureStatus::Lost(loss, _) if state.ownership != Ownership::Released => loss,
            _ if state.is_given_up() => Loss::Resigned,
            _ if self.remaining().is_none() => Loss::Expired,
            _ => return Ok(self.token()),
        };
        Err(self.lost_error(loss))
    }

    /// The time until the lease expires unless it is renewed, or `None` if it has expired or was
    /// given up. After an eviction, this is how long the successor still waits for this leader's
    /// work to stop.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        loop {
            // Read the deadline before the status: after a loss, the session may be renewed or
            // replaced.
            let session_deadline = self.shared.lease.deadline();
            let state = self.tenure.state();
            let deadline = match state.status {
                _ if state.is_given_up() => return None,
                TenureStatus::Leading | TenureStatus::HandoverRequested => session_deadline,
                TenureStatus::Lost(_, deadline) => deadline,
            };
            let remaining = deadline.since(system::moment());
            if !remaining.is_zero() {
                return Some(remaining);
            }
            // The deadline has passed. Make that final, so that a late renewal cannot revive the lease. If
            // one has just moved the deadline, read it again.
            if state.is_lost() || self.shared.lease.expire(deadline) {
                return None;
            }
        }
    }

    /// The current lease TTL, fixed or adaptive ([`crate::ElectorBuilder::adaptive_ttl`]).
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.shared.lease.ttl()
    }

    /// Waits until the lease TTL differs from the given value, and returns the new TTL.
    ///
    /// # Cancel safety
    /// Safe: nothing is lost when the future is dropped.
    pub async fn ttl_other_than(&self, current: Duration) -> Duration {
        let mut ttl = self.shared.lease.watch_ttl();
        match ttl.wait_for(|ttl| *ttl != current).await {
            Ok(ttl) => *ttl,
            // Unreachable while `self` keeps the sender alive.
            Err(_) => core::future::pending().await,
        }
    }

    /// Waits until leadership is lost, or given up.
    ///
    /// # Cancel safety
    /// Safe: nothing is lost when the future is dropped.
    pub async fn lost(&self) -> Lost {
        loop {
            if let Err(lost) = self.validate() {
                self.on_stop_seen();
                return lost;
            }
            let has_ended = |state: &TenureState| state.is_given_up() || state.is_lost();
            // Also wake at the deadline, in case the thread that renews the lease is stuck or has
            // exited.
            let remaining = self.remaining().unwrap_or_default();
            self.shared.timers.timeout(remaining, self.tenure.wait_for(has_ended)).await;
        }
    }

    /// Runs work while this process leads. The work is never polled after the lease's deadline, or
    /// once the tenure is known to have ended. It is dropped instead, and the loss is returned.
    ///
    /// A single poll cannot be interrupted: work that blocks the thread, or computes for long
    /// without an `.await`, must call [`Lead::check`] itself. Anything that the last poll passed to
    /// the kernel or the network is still in flight, and only a resource that checks the token can
    /// reject it.
    ///
    /// # Errors
    /// [`Lost`]. The work's earlier side effects are not undone.
    ///
    /// # Cancel safety
    /// As safe as the work: dropping this future drops the work.
    pub async fn protect<T>(&self, work: impl Future<Output = T>) -> Result<T, Lost> {
        let mut work = pin!(work);
        let mut lost = pin!(self.lost());
        poll_fn(|context: &mut Context<'_>| {
            if let Err(lost) = self.validate() {
                self.on_stop_seen();
                return Poll::Ready(Err(lost));
            }
            if let Poll::Ready(output) = work.as_mut().poll(context) {
                return Poll::Ready(Ok(output));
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
        self.tenure.wait_for(|state| state.status == TenureStatus::HandoverRequested).await;
        self.on_stop_seen();
    }

    /// Whether this leader is asked to hand over.
    #[must_use]
    pub fn is_handover_asked(&self) -> bool {
        let is_asked = self.tenure.state().status == TenureStatus::HandoverRequested;
        if is_asked {
            self.on_stop_seen();
        }
        is_asked
    }

    /// Waits until the work should stop for any reason: the program shuts down its service, a job has
    /// reached its time limit or [drain timeout](crate::job::JobBuilder::drain_timeout), an operator
    /// requests a handover, a partition moves, or leadership has ended. The work then has
    /// [`Candidate::grace`](crate::Candidate::grace) to finish; the sooner it does, the sooner the
    /// successor starts.
    ///
    /// Work that returns `Ok` after observing this counts as interrupted rather than finished: its
    /// candidate contends again, unless the process is shutting down.
    ///
    /// # Cancel safety
    /// Safe: nothing is lost when the future is dropped.
    pub async fn stop_asked(&self) {
        tokio::select! {
            () = self.tenure.wait_for(TenureState::should_stop) => {}
            _ = self.lost() => {}
        }
        self.tenure.mark_stop_observed();
    }

    /// Whether [`Lead::stop_asked`] is ready. Returning true also counts as observing the request.
    #[must_use]
    pub fn is_stop_asked(&self) -> bool {
        let is_requested = self.tenure.state().should_stop() || self.validate().is_err();
        if is_requested {
            self.tenure.mark_stop_observed();
        }
        is_requested
    }

    /// Takes a slot of this election's work, such as one tick of a schedule. The slot is durably
    /// recorded with the token, unless the same or a later slot already is. Slots are compared
    /// bytewise, which suits dates like `2026-11-21T05`.
    ///
    /// After [`SlotOutcome::Ours`], no other leader ever gets this slot, even if this one crashes
    /// immediately. The guarantee is at most once, not at least once.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid slot name. [`Error::Slot`] if the store did not confirm: the
    /// slot may or may not be recorded, and retrying within the same tenure resolves that.
    /// [`Error::Lost`] once the [`Leadership`] is dropped.
    ///
    /// # Cancel safety
    /// If the future is dropped, the slot may or may not be recorded.
    pub async fn take(&self, slot: &str) -> Result<SlotOutcome, Error> {
        let (reply, response) = oneshot::channel();
        let election = self.election().clone();
        let name = Value::new(slot)?;
        let slot = Slot { election, name, token: self.token() };
        let command = WorkerCommand::TakeSlot { slot: slot.clone(), reply };
        self.send_command(command)?;
        let recorded_slot = response.await.map_err(|_| Error::Closed)?.map_err(Error::Slot)?;
        Ok(if recorded_slot == slot {
            SlotOutcome::Ours
        } else {
            SlotOutcome::Before(recorded_slot)
        })
    }

    /// Writes a setting that all clients can read, and returns the revision of the write. The
    /// quorum rejects the write once this tenure has ended; writes without a token, such as `tenure
    /// config set`, are not fenced. `tenure config get NAME` shows the value, and `tenure config
    /// watch NAME` each change.
    ///
    /// # Errors
    /// [`Error::Published`] if the quorum refused, in which case nothing changed, or did not
    /// respond. Only a Tenure quorum supports settings. [`Error::Lost`] once the [`Leadership`] is
    /// dropped.
    ///
    /// # Cancel safety
    /// If the future is dropped, the setting may or may not be written.
    pub async fn publish(&self, name: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        let (reply, response) = oneshot::channel();
        let setting = SettingWrite {
            name: Blob::from(name),
            value: Blob::from(value.as_ref()),
            tenure: (self.election().clone(), self.token()),
        };
        self.send_command(WorkerCommand::Publish { setting, reply })?;
        response.await.map_err(|_| Error::Closed)?.map_err(Error::Published)
    }

    /// Sends a command on behalf of this tenure.
    pub(crate) fn send_command(&self, command: WorkerCommand) -> Result<(), Error> {
        if self.tenure.state().is_given_up() {
            return Err(self.lost_error(Loss::Resigned).into());
        }
        self.shared.send_command(command)
    }

    pub(crate) fn lost_error(&self, loss: Loss) -> Lost {
        Lost { election: self.election().clone(), token: self.token(), loss }
    }
}

/// Leadership of one election, from grant to end.
///
/// Keep it for as long as work may run: dropping it declares that the work has stopped. If dropped
/// while still leading, it resigns and leaves the election. If dropped after a loss, the campaign
/// contends again. If dropped after [`Lead::handover_asked`], leadership goes to the successor and
/// the campaign rejoins the queue. The release happens in the background, and [`crate::Campaign`]
/// reports when the store has confirmed it. If the release fails, the lease expires.
///
/// `let _ = ...` drops it immediately, without a compiler warning. `let _leadership = ...` keeps
/// it.
///
/// It dereferences to [`Lead`], which can be cloned for other tasks.
#[derive(Debug)]
#[doc(alias("lock", "lease", "guard"))]
#[must_use = "dropping it resigns leadership: hold it while work may run"]
pub struct Leadership {
    lead: Lead,
    /// The requested successor.
    successor: Option<CandidateId>,
    /// Keeps the lease worker running, and so the lease renewed.
    _commands: UnboundedSender<WorkerCommand>,
}

impl Leadership {
    /// Takes ownership of a granted tenure, unless the lease worker has released it.
    pub(crate) fn claim(lead: Lead) -> Option<Self> {
        let commands = lead.shared.command_sender()?;
        lead.tenure.claim().then(|| Self { lead, successor: None, _commands: commands })
    }

    /// Returns a handle for other tasks. Its checks fail as soon as this value is dropped.
    #[must_use]
    pub fn lead(&self) -> Lead {
        self.lead.clone()
    }

    /// See [`Lead::take`].
    ///
    /// # Errors
    /// As [`Lead::take`].
    pub async fn take(&self, slot: &str) -> Result<SlotOutcome, Error> {
        self.lead.take(slot).await
    }

    /// See [`Lead::publish`].
    ///
    /// # Errors
    /// As [`Lead::publish`].
    pub async fn publish(&self, name: &str, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        self.lead.publish(name, value).await
    }

    /// Resigns. The work must have stopped. Same as dropping the value.
    pub fn resign(self) {
        // Dropping `self` does the release. While a ticket is issued, that would not reach the store.
        self.shared.set_ticket_issued(false);
    }

    /// Transfers leadership to a candidate, and keeps this process in the queue. The work must have
    /// stopped. If that candidate is gone, the first in the order of succession takes over. After
    /// [`Lead::handover_asked`], the target of that handover takes precedence.
    ///
    /// Only stores with [`Capabilities::transfer`](crate::Capabilities::transfer) honour the
    /// target. On etcd and ZooKeeper, the first candidate in the queue takes over. With `file://`,
    /// any other candidate takes over, and this candidate backs off until then, for at least half a
    /// TTL.
    ///
    /// The campaign may be elected again. Wait for [`Campaign::elected`](crate::Campaign::elected)
    /// or drop the campaign: an unclaimed grant blocks all other candidates.
    pub fn transfer(mut self, to: CandidateId) {
        self.successor = Some(to);
    }

    /// Completes a requested handover and rejoins the queue. The work must have stopped. Same as
    /// dropping the value after [`Lead::handover_asked`].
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
        // If blocking work still runs, the tenure is released when its thread ends.
        if self.tenure.give_up() == Ownership::Released {
            self.lead.shared.release(&self.lead.tenure, self.successor.take());
        }
    }
}

impl LeadExt for Lead {
    fn ticket(&self) -> Option<Ticket> {
        let token = self.validate().ok()?;
        let ttl = Ttl::new(self.ttl()).ok()?;
        self.shared.set_ticket_issued(true);
        Some(Ticket { session: self.tenure.session, token, ttl })
    }

    fn set_predecessor(&self, token: Token) {
        self.tenure.predecessor.get_or_init(|| token);
    }
}

impl LeadershipExt for Leadership {
    fn mark_stalled(&self) {
        if self.tenure.mark_stalled(system::moment()) {
            let (election, candidate) = (self.election().clone(), self.candidate().clone());
            let (kind, token) = (EventKind::Stalled, Some(self.token()));
            self.shared.events.emit(Event { kind, election, candidate, token });
        }
    }
}
