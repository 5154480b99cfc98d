//! Executes a contender's commands on a store that only provides leases.
//!
//! The contender issues ledger commands: sessions, campaigns, handovers. An external store only
//! knows who holds which lease until when. The adapter tracks what this process contends for, holds
//! and follows, and produces [`StoreOperation`]s for the store and [`StoreEvent`]s for the
//! contender. Like the contender it does no I/O: the caller runs the operations, reports their
//! results with [`StoreAdapter::on_result`], and supplies the time.
//!
//! **Invariant:** a renewal is acknowledged to the contender only if every tenure that the
//! contender considers held was confirmed by that renewal, or by an operation sent after it. The
//! contender has one deadline for all its tenures. Without this rule, a renewal sent while a grant
//! was in flight would extend the local deadline of a lease that it did not extend in the store.
//!
//! For example, renewal 1 is sent while an acquisition is in flight, and the grant arrives first.
//! Renewal 1 did not include that tenure, so it is acknowledged only when renewal 2, which does,
//! has succeeded. Likewise, a standby that holds nothing may skip a renewal and let its next poll
//! count instead. A poll counts only for the renewals that were requested *before* it was sent.
//!
//! Each election has one timer, and at most one operation in flight besides renewals. When the timer
//! is due, `tick` calls `advance`, which starts the next operation. `on_result` passes the response
//! to a handler, which sets the timer again. Requests and hints bring the timer forward.

mod announcements;
mod candidacies;
mod entry;
mod lock_queue;
mod operations;
mod policy;
mod reads;
mod renewals;
mod reports;
mod requests;
mod sessions;
mod standby;
#[cfg(test)]
mod tests;
mod timers;
mod waiter;

use alloc::{
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};
use core::time::Duration;

use announcements::AnnouncementQueue;
use entry::{ElectionEntry, Task};
pub use operations::{AdapterEffect, StoreOperation, StoreResponse};
use operations::{PendingOperation, unsupported};
use policy::Policy;
use reads::ReadQueue;
use renewals::RenewalTracker;
use sessions::{CloseRetry, PendingOpen, Session};
use timers::Timers;

use super::{AcquireRequest, Change, StoreError, StoreEvent};
use crate::{
    ElectionName, Moment, RequestId, SessionId,
    ledger::{Command, Outcome, Refusal},
    timing::Ttl,
};

/// Acquisitions beyond this limit queue in the adapter instead of at the store, where they would
/// delay renewals.
const MAX_CONCURRENT_ACQUISITIONS: usize = 32;

/// Translates one process's ledger commands into operations on a lease store.
#[derive(Debug)]
pub struct StoreAdapter {
    session: Option<Session>,
    entries: BTreeMap<ElectionName, ElectionEntry>,
    timers: Timers,
    pending_open: Option<PendingOpen>,
    /// Sessions, and tenures of former sessions, whose end the store has not confirmed.
    close_retries: Vec<CloseRetry>,
    in_flight: BTreeMap<u64, PendingOperation>,
    next_operation_id: u64,
    renewals: RenewalTracker,
    acquisitions_in_flight: usize,
    acquire_queue: VecDeque<ElectionName>,
    reads: ReadQueue,
    policy: Policy,
    announcements: AnnouncementQueue,
    /// The elections in which this process waits for a lock, in the order in which it began to.
    lock_waiters: VecDeque<ElectionName>,
    /// The store sends a notification when a lease is released.
    is_notified: bool,
    poll_interval: Duration,
    ttl: Duration,
    retry_delay: Duration,
    /// The latest error from the store, and when it was reported.
    last_error: Option<(Moment, String)>,
    effects: VecDeque<AdapterEffect>,
}

impl StoreAdapter {
    /// Creates an idle adapter. `ttl` is the ttl of this process's sessions. Each election is
    /// polled at least twice per ttl, and its state becomes unknown after one ttl without a
    /// response.
    #[must_use]
    pub fn new(ttl: Ttl) -> Self {
        let ttl = ttl.get();
        Self {
            session: None,
            entries: BTreeMap::new(),
            timers: Timers::default(),
            pending_open: None,
            close_retries: Vec::new(),
            in_flight: BTreeMap::new(),
            next_operation_id: 1,
            renewals: RenewalTracker::default(),
            acquisitions_in_flight: 0,
            acquire_queue: VecDeque::new(),
            reads: ReadQueue::new(),
            policy: Policy::default(),
            announcements: AnnouncementQueue::default(),
            lock_waiters: VecDeque::new(),
            is_notified: false,
            poll_interval: ttl / 2,
            ttl,
            retry_delay: (ttl / 8).clamp(Duration::from_millis(50), Duration::from_secs(1)),
            last_error: None,
            effects: VecDeque::new(),
        }
    }

    /// For a store that has no queue and cannot reserve an election for a successor: after a
    /// handover, this process does not contend until another one has led or half a ttl has passed.
    #[must_use]
    pub fn deferring_after_handover(self) -> Self {
        Self { policy: Policy { defers_after_handover: true, ..self.policy }, ..self }
    }

    /// Polls each election at least this often from now on.
    pub fn limit_poll_interval(&mut self, max: Duration) {
        self.poll_interval = self.poll_interval.min(max);
    }

    /// Returns the next effect. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<AdapterEffect> {
        self.effects.pop_front()
    }

    /// When [`StoreAdapter::tick`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let opening = self.pending_open.and_then(|open| open.send_at);
        let closing = self.close_retries.iter().map(|closing| closing.retry_at);
        self.timers.first().into_iter().chain(opening).chain(closing).min()
    }

    /// Whether a close, release or withdrawal is still pending.
    #[must_use]
    pub fn has_open_requests(&self) -> bool {
        let is_close = |step: &PendingOperation| matches!(step, PendingOperation::Close { .. });
        let is_ending = |entry: &ElectionEntry| entry.candidacy.pending_end.is_some();
        let has_retries = self.close_retries.iter().any(|closing| closing.request.is_some());
        has_retries || self.in_flight.values().any(is_close) || self.entries.values().any(is_ending)
    }

    // Requests

    /// Submits a contender's command. Its outcome is emitted once, when the store has confirmed it.
    pub fn submit(&mut self, request: RequestId, command: Command, now: Moment) {
        match command {
            Command::OpenSession { session, ttl, supersedes } => {
                self.open(request, session, ttl, supersedes, now);
            }
            Command::CloseSession { session, .. } => self.close(request, session, now),
            Command::Campaign { session, election, candidate, value, precedence } => {
                let Some(ttl) = self.require_session(request, session) else { return };
                if !precedence.eligible {
                    return self.refuse(request, unsupported("a candidate that is not eligible"));
                }
                self.campaign(
                    request,
                    AcquireRequest { session, election, candidate, value, ttl },
                    now,
                );
            }
            Command::Withdraw { session, election } => {
                self.withdraw(request, session, &election, now);
            }
            Command::Resign { session, election, token }
            | Command::Yield { session, election, token } => {
                self.release(request, session, election, token, None, now);
            }
            Command::Transfer { session, election, token, to } => {
                self.release(request, session, election, token, Some(to), now);
            }
            Command::Retime { .. } => self.refuse(request, unsupported("an adaptive lease")),
            Command::Stand { .. } => self.refuse(request, unsupported("updating a candidate")),
            // Slots are claimed directly from the store, see `Backend::take`.
            Command::Take { .. } => self.refuse(request, unsupported("a slot as a command")),
            Command::Report { .. } => self.refuse(request, unsupported("a report as a command")),
            Command::Proclaim { .. } => self.refuse(request, unsupported("a new value")),
            Command::Reserve { .. }
            | Command::Preempt { .. }
            | Command::CancelReserve { .. }
            | Command::Evict { .. }
            | Command::FinishEviction { .. }
            | Command::LiftBan { .. }
            | Command::Pause { .. }
            | Command::Resume { .. }
            | Command::Forget { .. }
            | Command::RecordOutage(_)
            | Command::Member(_)
            | Command::Transact(_)
            | Command::LimitRecords(_) => {
                self.refuse(request, unsupported("an operator's command"));
            }
        }
    }

    /// Renews the session and everything it holds. A standby may leave that to its next poll.
    pub fn renew(&mut self, session: SessionId, renewal: u64) {
        let Some(Session { id: current, ttl }) = self.session else { return };
        if current != session || self.pending_open.is_some() {
            return;
        }
        let entries = self.entries.iter();
        let leases: Vec<_> =
            entries.filter_map(|(name, entry)| entry.tenure_to_renew(name, ttl)).collect();
        let is_skipped = leases.is_empty() && self.may_skip_renewal(ttl);
        self.renewals.record(self.next_operation_id, renewal, is_skipped);
        if is_skipped {
            return;
        }
        let operation = StoreOperation::Renew { session, leases: leases.clone() };
        self.start_operation(operation, PendingOperation::Renew { session, leases });
    }

    /// Starts reporting an election, beginning with its last known state. A state that is older
    /// than a lease is reported as unknown.
    pub fn follow(&mut self, election: &ElectionName, now: Moment) {
        let max_age = self.ttl;
        let session = self.session_id();
        let entry = self.entry(election);
        entry.followed_since = entry.followed_since.or(Some(now));
        if entry.reports.received_at().is_some_and(|at| at + max_age <= now) {
            return self.report_unknown(election, now);
        }
        match entry.to_update(election, session, now) {
            Some(update) => {
                self.emit(StoreEvent::Seen(update.into()));
                self.schedule(election, self.timers.get(election));
            }
            None => self.process_now(election, now),
        }
    }

    /// Like [`StoreAdapter::follow`], but leaves the first read to the next tick. A campaign that is
    /// submitted before that saves the round trip.
    pub fn follow_lazily(&mut self, election: &ElectionName, now: Moment) {
        if self.entries.contains_key(election) {
            return self.follow(election, now);
        }
        self.entry(election).followed_since = Some(now);
        self.timers.set(election, Some(now));
    }

    /// Reads a followed election now, and reports the result even if nothing has changed.
    pub fn refresh(&mut self, election: &ElectionName, now: Moment) {
        // Without a report, the first read is still under way.
        if let Some(entry) =
            self.entries.get_mut(election).filter(|it| it.reports.received_at().is_some())
        {
            entry.reports.mark_outdated();
            self.process_now(election, now);
        }
    }

    /// Stops reporting an election.
    pub fn unfollow(&mut self, election: &ElectionName) {
        if let Some(entry) = self.entries.get_mut(election) {
            entry.followed_since = None;
            entry.reports.is_unknown = false;
            self.remove_if_idle(election);
        }
    }

    // Store events

    /// Handles a change hint.
    pub fn changed(&mut self, change: Change, now: Moment) {
        match change {
            Change::Elections(elections) => {
                elections.iter().for_each(|election| self.on_hint(election, now));
            }
            Change::Everything => {
                for (election, entry) in &mut self.entries {
                    entry.is_dirty = true;
                    self.timers.set(election, Some(now));
                }
            }
            Change::Gone(session) => self.on_session_gone(session, now),
        }
        self.tick(now);
    }

    fn on_hint(&mut self, election: &ElectionName, now: Moment) {
        let has_place = self.has_place(election);
        let Some(entry) = self.entries.get_mut(election) else { return };
        entry.is_dirty = true;
        // Every waiter in a lock's queue gets the hint, but only the first has to act at once. The
        // others delay their poll by their position. A hint never postpones a poll that is scheduled.
        let poll_at = if has_place { now + entry.waiter.delay_after_hint() } else { now };
        let earlier_poll = self.timers.get(election).filter(|at| has_place && *at < poll_at);
        self.timers.set(election, earlier_poll.or(Some(poll_at)));
    }

    /// Runs the timers that are due.
    pub fn tick(&mut self, now: Moment) {
        if let Some(PendingOpen { request, send_at: Some(at) }) = self.pending_open
            && at <= now
        {
            self.pending_open = Some(PendingOpen { request, send_at: None });
            debug_assert!(self.session.is_some(), "an open request ends with its session");
            if let Some(Session { id: session, ttl }) = self.session {
                self.start_operation(
                    StoreOperation::Open { session, ttl },
                    PendingOperation::Open { request, session },
                );
            }
        }
        self.retry_closes(now);
        for election in self.timers.take_due(now) {
            let entry = self.entries.get(&election);
            if entry.and_then(|entry| entry.stale_at(self.ttl)).is_some_and(|at| at <= now) {
                self.report_unknown(&election, now);
            }
            // The next request may hang or be queued. Keep a timer, so that the state still becomes
            // unknown after one ttl.
            self.schedule(&election, None);
            self.advance(&election, now);
        }
        self.start_reads();
    }

    /// Handles the result of a store operation.
    pub fn on_result(
        &mut self,
        operation_id: u64,
        result: Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let Some(step) = self.in_flight.remove(&operation_id) else { return };
        match &result {
            Err(StoreError::NoSession { session }) => self.on_session_gone(*session, now),
            Err(error) => self.last_error = Some((now, alloc::format!("{error}"))),
            Ok(_) => {}
        }
        match step {
            PendingOperation::Open { request, session } => {
                self.on_open_result(request, session, &result, now);
            }
            PendingOperation::Close { request, operation: step, expires_at } => {
                self.on_close_result(request, step, expires_at, &result, now);
            }
            PendingOperation::Renew { session, leases } => {
                if let Ok(StoreResponse::Lapsed(lapsed)) = result {
                    self.on_renew_result(operation_id, session, &leases, &lapsed, now);
                }
            }
            PendingOperation::Acquire(acquire) => {
                self.acquisitions_in_flight -= 1;
                let should_extend = self.should_extend_grant(operation_id);
                self.on_acquire_result(operation_id, &acquire, &result, should_extend, now);
                self.start_queued_acquisitions(now);
            }
            // A grant was renewed before the contender was told of it. If the lease is still held,
            // handle the saved grant as the acquisition's response. If not, pass an empty response,
            // which makes the handler retry the acquisition.
            PendingOperation::Confirm(acquire, grant) => {
                let is_held = result == Ok(StoreResponse::Lapsed(Vec::new()));
                let result =
                    result.map(|_| StoreResponse::States(Vec::from_iter(is_held.then_some(grant))));
                // Extend a grant only once. On a slow store, each extension would be late as well.
                self.on_acquire_result(operation_id, &acquire, &result, false, now);
            }
            // A grant with a former candidate's id or value was withdrawn. The response has no election
            // state, which makes the handler retry the acquisition.
            PendingOperation::Discard(acquire) => {
                self.on_acquire_result(operation_id, &acquire, &result, false, now);
            }
            PendingOperation::EndCandidacy(acquire) => self.on_end_result(acquire, result, now),
            PendingOperation::Read(elections) => self.on_read_result(elections, result, now),
        }
    }

    // Internals

    fn entry(&mut self, election: &ElectionName) -> &mut ElectionEntry {
        self.entries.entry(election.clone()).or_insert_with(|| {
            self.effects.push_back(AdapterEffect::Follow(election.clone()));
            ElectionEntry::default()
        })
    }

    fn emit(&mut self, event: StoreEvent) {
        self.effects.push_back(AdapterEffect::Say(event));
    }

    fn refuse(&mut self, request: RequestId, refusal: Refusal) {
        self.emit(StoreEvent::Outcome(request, Outcome::Refused(refusal)));
    }

    fn emit_update(&mut self, election: &ElectionName, now: Moment) {
        let session = self.session_id();
        if let Some(update) = self.entry(election).to_update(election, session, now) {
            self.emit(StoreEvent::Seen(update.into()));
        }
    }

    fn start_operation(&mut self, operation: StoreOperation, pending: PendingOperation) {
        let operation_id = self.next_operation_id;
        self.next_operation_id += 1;
        self.in_flight.insert(operation_id, pending);
        self.effects.push_back(AdapterEffect::Run { number: operation_id, step: operation });
    }

    /// Runs the election's next task now.
    fn process_now(&mut self, election: &ElectionName, now: Moment) {
        self.timers.set(election, Some(now));
        self.tick(now);
    }

    /// Schedules a retry after a failed request for an election.
    fn retry_later(&mut self, election: &ElectionName, now: Moment) {
        self.schedule(election, Some(now + self.retry_delay));
    }

    /// Sets the election's timer to `at`, or to when its state becomes unknown if that is earlier.
    fn schedule(&mut self, election: &ElectionName, at: Option<Moment>) {
        let expiry = self.entries.get(election).and_then(|entry| entry.stale_at(self.ttl));
        self.timers.set(election, at.into_iter().chain(expiry).min());
    }

    /// Schedules the next poll after the election's state was received.
    fn schedule_poll(&mut self, election: &ElectionName, now: Moment) {
        let poll_interval = self.poll_delay(election, now);
        let entry = self.entry(election);
        let is_urgent =
            core::mem::take(&mut entry.is_dirty) || entry.candidacy.pending_end.is_some();
        let delay = if is_urgent { Duration::ZERO } else { entry.next_poll_delay(poll_interval) };
        self.timers.set(election, Some(now + delay));
        self.remove_if_idle(election);
        if is_urgent {
            self.tick(now);
        }
    }

    /// Starts the election's next task, if it has one and no operation is in flight.
    fn advance(&mut self, election: &ElectionName, now: Moment) {
        let is_open = self.session.is_some() && self.pending_open.is_none();
        let may_read = self.may_poll_by_reading(election, now);
        let Some(entry) = self.entries.get_mut(election) else { return };
        if let Some(stale_at) = entry.no_poll_until(self.ttl).filter(|until| *until > now) {
            return self.timers.set(election, Some(stale_at));
        }
        let task = match entry.next_task(now) {
            // A read needs no session. Other tasks wait until one is open.
            Some(Task::Read) => Some(Task::Read),
            // The acquisition would be refused, and a read is cheaper.
            Some(Task::Acquire(_)) if may_read => Some(Task::Read),
            task if is_open => task,
            _ => None,
        };
        let Some(task) = task else { return self.remove_if_idle(election) };
        if matches!(task, Task::Acquire(_))
            && self.acquisitions_in_flight >= MAX_CONCURRENT_ACQUISITIONS
        {
            if !core::mem::replace(&mut entry.is_queued, true) {
                self.acquire_queue.push_back(election.clone());
            }
            return;
        }
        entry.is_in_flight = true;
        entry.is_polling_by_read = may_read;
        // This operation will see all changes so far, so clear `is_dirty`. The exception is a read that
        // follows a refused acquisition (`needs_read`): set it, to retry the acquisition right afterwards.
        entry.is_dirty = core::mem::take(&mut entry.needs_read);
        match task {
            Task::Read => self.reads.push(election.clone()),
            Task::Acquire(acquire) => {
                self.acquisitions_in_flight += 1;
                self.start_operation(
                    StoreOperation::Acquire(acquire.clone()),
                    PendingOperation::Acquire(acquire),
                );
            }
            Task::Withdraw(acquire) => {
                let operation = StoreOperation::Withdraw {
                    session: acquire.session,
                    election: acquire.election.clone(),
                };
                self.start_operation(operation, PendingOperation::EndCandidacy(acquire));
            }
            Task::Release(lease, successor) => {
                debug_assert!(entry.candidacy.acquire.is_some(), "only a candidate releases");
                let Some(acquire) = self.entry(election).candidacy.acquire.clone() else { return };
                self.start_operation(
                    StoreOperation::Release { lease, successor },
                    PendingOperation::EndCandidacy(acquire),
                );
            }
        }
    }

    /// Starts queued acquisitions while there is capacity.
    fn start_queued_acquisitions(&mut self, now: Moment) {
        while self.acquisitions_in_flight < MAX_CONCURRENT_ACQUISITIONS
            && let Some(election) = self.acquire_queue.pop_front()
        {
            if let Some(entry) = self.entries.get_mut(&election) {
                entry.is_queued = false;
                self.process_now(&election, now);
            }
        }
    }

    /// Notifies followers that the store has not reported the election for a whole lease, with the
    /// reason.
    fn report_unknown(&mut self, election: &ElectionName, now: Moment) {
        let Some(entry) = self.entries.get_mut(election) else { return };
        let behind_since = entry.reports.behind_since();
        let reason = match (&self.last_error, behind_since.or(entry.reports.received_at())) {
            (Some((at, error)), responded_at) if Some(*at) >= responded_at => error,
            _ if behind_since.is_some() => {
                "the store reports an older state than before, as after a failover or a restore"
            }
            (_, Some(_)) => "no response from the store within the lease TTL",
            (_, None) => "the store has not responded yet",
        };
        entry.reports.is_unknown = true;
        let update = entry.unknown_update(election, reason, now);
        self.emit(StoreEvent::Seen(update.into()));
    }

    fn remove_if_idle(&mut self, election: &ElectionName) {
        if self.entries.get(election).is_some_and(ElectionEntry::is_idle) {
            self.entries.remove(election);
            self.timers.set(election, None);
            self.effects.push_back(AdapterEffect::Unfollow(election.clone()));
        }
    }
}
