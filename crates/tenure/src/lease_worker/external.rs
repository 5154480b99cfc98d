//! The I/O shell around the sans-I/O [`StoreAdapter`]: executes the adapter's operations on an
//! external store.

mod duplicates;
mod operation;
mod predecessors;
mod throttle;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, RequestId, SessionId, Token, WallTime,
    backend::{
        AdapterEffect, Backend, Capabilities, Change, ElectionUpdate, Guarantee, HeldLease,
        Queueing, Slot, StoreAdapter, StoreError, StoreEvent, StoreOperation, StoreResponse,
    },
    ledger::{Command, EndReason},
    timing::Ttl,
};
use tokio::{
    sync::{oneshot, watch},
    task::{JoinError, JoinSet},
};

use self::duplicates::DuplicateIds;
use self::operation::{Completion, OperationKind, timeout_error};
use self::predecessors::Predecessors;
use self::throttle::Throttle;
use super::death_proof::HolderDeathWatcher;
use crate::{
    storage::{MemStoreHandle, services},
    system,
};

/// Maximum number of acquisitions, reads and withdrawals in flight.
const MAX_IN_FLIGHT: usize = 16;
/// Releases have a limit of their own. A successor waits for each, so they must not queue behind other
/// requests.
const MAX_RELEASES_IN_FLIGHT: usize = 32;
/// How long a release waits for its entry in the history. A slower write goes on in the background.
const RECORD_END_WAIT: Duration = Duration::from_millis(500);

/// The connection to an external store.
#[derive(Debug)]
pub(super) struct StoreConnection {
    backend: Arc<dyn Backend>,
    /// The store behind `backend`, when it is `mem://`.
    mem_store: Option<MemStoreHandle>,
    adapter: StoreAdapter,
    operation_tasks: JoinSet<Completion>,
    requests: Throttle,
    releases: Throttle,
    dead_holder_releases: JoinSet<ElectionName>,
    /// The operations that the store currently refuses, with the reasons.
    refused_operations: BTreeMap<OperationKind, String>,
    refusals: watch::Sender<Option<String>>,
    /// The error of the last operation, if it failed.
    last_error: Option<StoreError>,
    events: VecDeque<StoreEvent>,
    timeout: Duration,
    write_timeout: Duration,
    release_retry_time: Duration,
    death_watcher: HolderDeathWatcher,
    pub(super) predecessors: Predecessors,
    /// The elections that this process contends for, with its id in each.
    contended_elections: BTreeMap<ElectionName, CandidateId>,
    duplicate_ids: DuplicateIds,
    announcement_tasks: JoinSet<ElectionName>,
    /// The last tenure that ended in each election, if a service's history should have its end.
    tenure_ends: BTreeMap<ElectionName, (Token, EndReason, WallTime)>,
    /// The duration of the last operation, if that was an acquisition.
    acquire_round_trip: Option<Duration>,
}

impl StoreConnection {
    /// Operations time out after `timeout`, or after one TTL if that is shorter.
    pub(super) fn new(
        backend: Arc<dyn Backend>,
        mem_store: Option<MemStoreHandle>,
        ttl: Ttl,
        timeout: Duration,
        process: Incarnation,
    ) -> Self {
        let adapter = match backend.capabilities() {
            _ if backend.controls().is_some() => StoreAdapter::new(ttl).with_controls(),
            Capabilities { queue: false, transfer: false, .. } => {
                StoreAdapter::new(ttl).deferring_after_handover()
            }
            _ => StoreAdapter::new(ttl),
        };
        let adapter = adapter.with_max_read_batch(backend.max_read_batch());
        Self {
            write_timeout: backend.write_timeout().unwrap_or(timeout).min(ttl.get()),
            release_retry_time: ttl.release_retry_time(backend.controls().is_some()),
            backend,
            mem_store,
            adapter,
            last_error: None,
            operation_tasks: JoinSet::new(),
            requests: Throttle::new(MAX_IN_FLIGHT),
            releases: Throttle::new(MAX_RELEASES_IN_FLIGHT),
            dead_holder_releases: JoinSet::new(),
            refused_operations: BTreeMap::new(),
            refusals: watch::Sender::default(),
            events: VecDeque::new(),
            timeout: timeout.min(ttl.get()),
            death_watcher: HolderDeathWatcher::new(process),
            predecessors: Predecessors::new(process),
            contended_elections: BTreeMap::new(),
            duplicate_ids: DuplicateIds::new(process),
            announcement_tasks: JoinSet::new(),
            tenure_ends: BTreeMap::new(),
            acquire_round_trip: None,
        }
    }

    /// Subscribes to the store's current reason for refusing requests.
    pub(super) fn refusals(&self) -> watch::Receiver<Option<String>> {
        self.refusals.subscribe()
    }

    pub(super) fn last_error(&self) -> String {
        self.last_error
            .as_ref()
            .map_or_else(|| "the store did not respond".into(), ToString::to_string)
    }

    pub(super) fn limit_poll_interval(&mut self, max: Duration) {
        self.adapter.limit_poll_interval(max);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.operation_tasks.is_empty() && self.events.is_empty()
    }

    /// Lets other processes treat this process's death as proof that its work has stopped.
    pub(super) fn enable_death_proof(&self) {
        if let Err(error) = self.death_watcher.listen() {
            tracing::debug!(%error, "proof of death is unavailable for this process");
        }
    }

    pub(super) async fn next(&mut self) -> Option<StoreEvent> {
        if self.events.is_empty() {
            // A fixed order lets tests replay a schedule. Only changes are unbounded, so they go last.
            tokio::select! {
                biased;
                Some(completion) = self.operation_tasks.join_next() => self.on_operation_done(unwrap_task(completion)),
                Some(released) = self.dead_holder_releases.join_next() => self.on_dead_holder_released(released.ok()),
                Some(announced) = self.announcement_tasks.join_next() => {
                    self.adapter.on_announced(&unwrap_task(announced), system::moment());
                }
                leases = self.death_watcher.next_death() => leases.into_iter().for_each(|lease| self.release_dead_holder(lease)),
                change = self.backend.changed() => self.on_change(change),
            }
            self.process_effects();
        }
        self.events.pop_front()
    }

    fn on_change(&mut self, change: Change) {
        let now = system::moment();
        if let Change::Elections(elections) = &change {
            for election in elections {
                if let Some(token) = self.backend.handover_requested(election) {
                    self.adapter.handover_requested(election, token, now);
                }
            }
        }
        self.adapter.changed(change, now);
    }

    fn on_operation_done(&mut self, completion: Completion) {
        let Completion { number, kind, result, requests, round_trip } = completion;
        for (lease, request) in requests {
            self.adapter.on_request(&lease.election, lease.token, request, system::moment());
        }
        let is_acquisition = matches!(kind, OperationKind::Acquire(_));
        self.acquire_round_trip = is_acquisition.then_some(round_trip);
        // A store may begin to listen only once a candidate has to wait.
        if is_acquisition && self.has_controls() {
            self.adapter.set_notified(self.backend.capabilities().pushed == Guarantee::Yes);
        }
        self.requests.on_done(number);
        self.releases.on_done(number);
        self.last_error = result.as_ref().err().cloned();
        self.predecessors.on_response(result.is_ok(), round_trip, system::moment());
        self.track_refusal(kind, &result);
        self.adapter.on_result(number, result, system::moment());
    }

    /// Reports each refusal reason once. The refused request is retried in the background.
    fn track_refusal(&mut self, kind: OperationKind, result: &Result<StoreResponse, StoreError>) {
        match result {
            Err(StoreError::Refused { why }) => {
                let already_reported =
                    self.refused_operations.insert(kind, why.clone()).as_ref() == Some(why);
                // Reads and acquisitions are often refused for the same reason.
                if !already_reported && self.refusals.borrow().as_ref() != Some(why) {
                    let what = "the store refused the request; retrying";
                    tracing::warn!(target: "tenure::refusals", %why, "{what}");
                    self.refusals.send_replace(Some(why.clone()));
                }
            }
            Err(error) => tracing::debug!(%error, "no response from the store"),
            Ok(_) => self.clear_refusal(&kind),
        }
    }

    fn clear_refusal(&mut self, kind: &OperationKind) {
        if self.refused_operations.is_empty() {
            return;
        }
        self.refused_operations.remove(kind);
        if matches!(kind, OperationKind::Acquire(_)) {
            // An acquisition includes a read, and a contending process issues no separate reads.
            self.refused_operations.remove(&OperationKind::Read);
        }
        // The remaining refusals have already been reported.
        if self.refused_operations.is_empty() {
            self.refusals.send_replace(None);
        }
    }

    /// Carries out what the adapter has decided: sends its announcements, starts or queues its operations, and
    /// collects its events for `next`. Then starts the queued operations for which there is room.
    fn process_effects(&mut self) {
        while let Some(announcement) = self.adapter.poll_announcement() {
            let (backend, timeout) = (Arc::clone(&self.backend), self.write_timeout);
            self.announcement_tasks.spawn(async move {
                let election = announcement.request.election.clone();
                if let Some(controls) = backend.controls()
                    && tokio::time::timeout(timeout, controls.announce(announcement)).await
                        != Ok(Ok(()))
                {
                    tracing::debug!("the list of standbys was not updated");
                }
                election
            });
        }
        while let Some(effect) = self.adapter.poll() {
            match effect {
                AdapterEffect::Run { number, step: operation } => match operation {
                    // On PostgreSQL and Redis a read waits for no disk, so it bypasses the queue and leaves
                    // that to acquisitions. The adapter has its own limit on reads.
                    StoreOperation::Look(_) if self.has_controls() => {
                        self.spawn_operation(number, operation);
                    }
                    StoreOperation::Acquire(_)
                    | StoreOperation::Look(_)
                    | StoreOperation::Withdraw { .. } => self.requests.push(number, operation),
                    StoreOperation::Release { .. } if self.has_controls() => {
                        self.releases.push(number, operation);
                    }
                    _ => self.spawn_operation(number, operation),
                },
                AdapterEffect::Follow(election) => self.backend.follow(election),
                AdapterEffect::Unfollow(election) => self.backend.unfollow(&election),
                AdapterEffect::Say(mut event) => {
                    if let StoreEvent::Seen(update) = &mut event {
                        if let Some(mem_store) = &self.mem_store {
                            mem_store.add_operator_flags(update);
                        }
                        self.watch_holder(update);
                        self.predecessors.on_update(update, system::moment());
                        let own_id = self.contended_elections.get(&update.election);
                        self.duplicate_ids.on_update(update, own_id, system::moment());
                    }
                    self.events.push_back(event);
                }
            }
        }
        while let Some((number, operation)) =
            self.releases.start_next().or_else(|| self.requests.start_next())
        {
            self.spawn_operation(number, operation);
        }
    }

    fn spawn_operation(&mut self, number: u64, operation: StoreOperation) {
        let backend = Arc::clone(&self.backend);
        let (kind, waiter) = (OperationKind::of(&operation), self.adapter.waiter_of(&operation));
        let timeout = if kind == OperationKind::Read { self.timeout } else { self.write_timeout };
        // A process may exit as soon as it has the result of a release, so that waits for the entry in the
        // service's history.
        let end = match &operation {
            StoreOperation::Release { lease, .. } => {
                self.tenure_ends.get_key_value(&lease.election)
            }
            _ => None,
        };
        let end = end.map(|(election, end)| (election.clone(), *end));
        self.operation_tasks.spawn(async move {
            let (mut requests, sent_at) = (Vec::new(), system::moment());
            let response = operation::execute(&*backend, operation, waiter, &mut requests);
            #[cfg(test)]
            let response = system::simulation::with_faults(response);
            let result = tokio::time::timeout(timeout, response).await;
            let result = result.unwrap_or_else(|_| Err(timeout_error(timeout)));
            let round_trip = system::moment().since(sent_at);
            if let Some((election, (token, reason, at))) = end.filter(|_| result.is_ok()) {
                let write = tokio::spawn(async move {
                    services::record_end(&*backend, election, token, reason, Some(at)).await;
                });
                drop(tokio::time::timeout(RECORD_END_WAIT, write).await);
            }
            Completion { number, kind, result, requests, round_trip }
        });
    }

    /// Watches the holder of a followed election, if it runs on this host.
    fn watch_holder(&mut self, update: &ElectionUpdate) {
        let current_holder =
            update.seen.as_ref().and_then(|seen| seen.holder).zip(update.observation.view.leader());
        let election = update.election.clone();
        match current_holder {
            Some(((session, token), leader)) => {
                let lease = HeldLease { session, election, token, ttl: leader.ttl };
                if let Some(lease) = self.death_watcher.watch_holder(lease) {
                    self.release_dead_holder(lease);
                }
            }
            None => self.death_watcher.forget(&election),
        }
    }

    /// Ends a tenure whose holder is proved dead, if this process contends for the election.
    /// Observers never modify the store.
    fn release_dead_holder(&mut self, lease: HeldLease) {
        if !self.contended_elections.contains_key(&lease.election) {
            return;
        }
        let backend = Arc::clone(&self.backend);
        let timeout = self.timeout;
        tracing::info!(election = %lease.election, token = %lease.token, "lease holder's process exited");
        self.dead_holder_releases.spawn(async move {
            // If this times out, the lease still expires normally.
            let release = tokio::time::timeout(timeout, async {
                while backend.bury(lease.clone()).await.is_err() {
                    tokio::time::sleep(timeout / 16).await;
                }
            });
            let _ = release.await;
            lease.election
        });
    }

    /// Rereads the election, because a store need not notify a process of its own changes.
    fn on_dead_holder_released(&mut self, election: Option<ElectionName>) {
        let change = Change::Elections(election.into_iter().collect());
        self.adapter.changed(change, system::moment());
    }

    pub(super) fn submit(&mut self, request: RequestId, command: Command, now: Moment) {
        if let Command::Campaign { election, candidate, .. } = &command {
            self.contended_elections.insert(election.clone(), candidate.clone());
        }
        self.adapter.submit(request, command, now);
        self.process_effects();
    }

    /// Returns whether the renewal was sent.
    pub(super) fn renew(&mut self, session: SessionId, renewal: u64) -> bool {
        let in_flight = self.operation_tasks.len();
        self.adapter.renew(session, renewal);
        self.process_effects();
        self.operation_tasks.len() > in_flight
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.acquire_round_trip
    }

    pub(super) fn record_end(&mut self, election: &ElectionName, token: Token, reason: EndReason) {
        self.tenure_ends.insert(election.clone(), (token, reason, system::wall_time()));
    }

    pub(super) fn take_slot(&self, slot: Slot, reply: oneshot::Sender<Result<Slot, StoreError>>) {
        let backend = Arc::clone(&self.backend);
        let timeout = self.write_timeout;
        tokio::spawn(async move {
            let result = tokio::time::timeout(timeout, backend.take(slot)).await;
            // The caller may have been cancelled.
            let _ = reply.send(result.unwrap_or_else(|_| Err(timeout_error(timeout))));
        });
    }

    pub(super) fn follow(&mut self, election: &ElectionName, now: Moment) {
        self.adapter.follow(election, now);
        self.process_effects();
    }

    pub(super) fn refresh(&mut self, election: &ElectionName, now: Moment) {
        self.adapter.refresh(election, now);
        self.process_effects();
    }

    pub(super) fn has_controls(&self) -> bool {
        self.backend.controls().is_some()
    }

    /// Follows an election whose campaign is submitted next.
    pub(super) fn prepare_campaign(
        &mut self,
        election: &ElectionName,
        queueing: Queueing,
        now: Moment,
    ) {
        self.adapter.follow_lazily(election, now);
        self.adapter.set_queueing(election, queueing, now);
        self.process_effects();
    }

    pub(super) fn take_pending_campaign(&mut self, election: &ElectionName) -> Option<RequestId> {
        self.adapter.take_pending_campaign(election)
    }

    pub(super) fn unfollow(&mut self, election: &ElectionName) {
        self.contended_elections.remove(election);
        self.duplicate_ids.forget(election);
        self.tenure_ends.remove(election);
        self.predecessors.take(election, system::moment());
        self.clear_refusal(&OperationKind::Acquire(election.clone()));
        self.death_watcher.forget(election);
        self.adapter.unfollow(election);
        self.process_effects();
    }

    pub(super) fn tick(&mut self, now: Moment) {
        self.adapter.tick(now);
        self.process_effects();
        self.duplicate_ids.tick(now);
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        // Queued events are due at once, which a deadline in the past expresses.
        if self.events.is_empty() { self.adapter.next_deadline() } else { Some(Moment::default()) }
    }

    /// After the elector has closed during an outage, frees a long lease when the store returns.
    pub(super) async fn retry_releases(&mut self) {
        let deadline = system::moment() + self.release_retry_time;
        while self.adapter.has_open_requests() && system::moment() < deadline {
            let wake_at = self.adapter.next_deadline().unwrap_or(deadline);
            let _ = tokio::time::timeout(wake_at.since(system::moment()), self.next()).await;
            self.tick(system::moment());
        }
    }

    pub(super) fn has_pending_requests(&self) -> bool {
        self.adapter.has_open_requests() || !self.announcement_tasks.is_empty()
    }
}

/// These tasks are never aborted, so an error is a panic. It is propagated: a lease must not be half renewed.
fn unwrap_task<T>(joined: Result<T, JoinError>) -> T {
    joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
