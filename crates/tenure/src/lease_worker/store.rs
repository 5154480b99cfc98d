//! The I/O shell around the sans-I/O [`StoreAdapter`]: executes the adapter's operations on an
//! external store.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use core::time::Duration;
use tenure_core::{
    ElectionName, Incarnation, Moment, RequestId, SessionId, Span,
    backend::{
        AdapterEffect, Backend, Capabilities, Change, ElectionUpdate, Hold, Slot, StoreAdapter,
        StoreError, StoreEvent, StoreOperation, StoreResponse,
    },
    ledger::Command,
    timing::Ttl,
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
};

use super::death_proof::HolderDeathWatcher;
use crate::{stores::MemStoreHandle, system};

type Completion = (u64, OperationKind, Result<StoreResponse, StoreError>);

/// The kind of an operation, used to track refusals and to select the timeout.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum OperationKind {
    Acquire(ElectionName),
    Read,
    Other,
}

impl OperationKind {
    fn of(operation: &StoreOperation) -> Self {
        match operation {
            StoreOperation::Acquire(bid) => Self::Acquire(bid.election.clone()),
            StoreOperation::Look(_) => Self::Read,
            _ => Self::Other,
        }
    }
}

/// Maximum number of throttled operations in flight. A store that processes requests serially, for
/// example because of its disk, must not have more than this queued ahead of a renewal. Otherwise a
/// thousand simultaneous campaigns would make the first winners lose their leases.
const MAX_IN_FLIGHT: usize = 16;

/// The connection to an external store.
#[derive(Debug)]
pub(super) struct StoreConnection {
    backend: Arc<dyn Backend>,
    /// The store behind `backend`, when it is `mem://`.
    mem_store: Option<MemStoreHandle>,
    adapter: StoreAdapter,
    operation_tasks: JoinSet<Completion>,
    /// Throttled operations that have not started yet.
    queued_operations: VecDeque<(u64, StoreOperation)>,
    throttled_in_flight: BTreeSet<u64>,
    dead_holder_releases: JoinSet<ElectionName>,
    /// The operations that the store currently refuses, with the reasons.
    refused_operations: BTreeMap<OperationKind, String>,
    refusals: watch::Sender<Option<String>>,
    /// The error of the last operation, if it failed.
    last_error: Option<StoreError>,
    events: VecDeque<StoreEvent>,
    timeout: Duration,
    write_timeout: Duration,
    death_watcher: HolderDeathWatcher,
    /// The elections that this process contends for.
    contended_elections: BTreeSet<ElectionName>,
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
            Capabilities { queue: false, transfer: false, .. } => {
                StoreAdapter::new(ttl).deferring_after_handover()
            }
            _ => StoreAdapter::new(ttl),
        };
        Self {
            write_timeout: backend.write_timeout().unwrap_or(timeout).min(ttl.get()),
            backend,
            mem_store,
            adapter,
            last_error: None,
            operation_tasks: JoinSet::new(),
            queued_operations: VecDeque::new(),
            throttled_in_flight: BTreeSet::new(),
            dead_holder_releases: JoinSet::new(),
            refused_operations: BTreeMap::new(),
            refusals: watch::Sender::default(),
            events: VecDeque::new(),
            timeout: timeout.min(ttl.get()),
            death_watcher: HolderDeathWatcher::new(process),
            contended_elections: BTreeSet::new(),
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
                Some(completion) = self.operation_tasks.join_next() => self.on_operation_done(completion),
                Some(released) = self.dead_holder_releases.join_next() => self.on_dead_holder_released(released.ok()),
                holds = self.death_watcher.next_death() => holds.into_iter().for_each(|hold| self.release_dead_holder(hold)),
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

    fn on_operation_done(&mut self, completion: Result<Completion, tokio::task::JoinError>) {
        match completion {
            Ok((number, kind, result)) => {
                self.throttled_in_flight.remove(&number);
                self.last_error = result.as_ref().err().cloned();
                self.track_refusal(kind, &result);
                self.adapter.on_result(number, result, system::moment());
            }
            // Operations are never aborted, so this is a panic. Propagate it: a lease must not be
            // half renewed.
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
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

    fn process_effects(&mut self) {
        while let Some(effect) = self.adapter.poll() {
            match effect {
                AdapterEffect::Run { number, step: operation } if is_throttled(&operation) => {
                    self.queued_operations.push_back((number, operation));
                }
                AdapterEffect::Run { number, step: operation } => {
                    self.spawn_operation(number, operation);
                }
                AdapterEffect::Follow(election) => self.backend.follow(election),
                AdapterEffect::Unfollow(election) => self.backend.unfollow(&election),
                AdapterEffect::Say(mut event) => {
                    if let StoreEvent::Seen(update) = &mut event {
                        if let Some(mem_store) = &self.mem_store {
                            mem_store.add_operator_flags(update);
                        }
                        self.watch_holder(update);
                    }
                    self.events.push_back(event);
                }
            }
        }
        while self.throttled_in_flight.len() < MAX_IN_FLIGHT {
            let Some((number, operation)) = self.queued_operations.pop_front() else { break };
            self.throttled_in_flight.insert(number);
            self.spawn_operation(number, operation);
        }
    }

    fn spawn_operation(&mut self, number: u64, operation: StoreOperation) {
        let backend = Arc::clone(&self.backend);
        let kind = OperationKind::of(&operation);
        let timeout = if kind == OperationKind::Read { self.timeout } else { self.write_timeout };
        self.operation_tasks.spawn(async move {
            let response = execute(&*backend, operation);
            #[cfg(test)]
            let response = system::simulation::with_faults(response);
            let result = tokio::time::timeout(timeout, response).await;
            (number, kind, result.unwrap_or_else(|_| Err(timeout_error(timeout))))
        });
    }

    /// Watches the holder of a followed election, if it runs on this host.
    fn watch_holder(&mut self, update: &ElectionUpdate) {
        let current_holder =
            update.seen.as_ref().and_then(|seen| seen.holder).zip(update.sighting.view.leader());
        let election = update.election.clone();
        match current_holder {
            Some(((session, token), leader)) => {
                let hold = Hold { session, election, token, ttl: leader.ttl };
                if let Some(hold) = self.death_watcher.watch_holder(hold) {
                    self.release_dead_holder(hold);
                }
            }
            None => self.death_watcher.forget(&election),
        }
    }

    /// Ends a tenure whose holder is proved dead, if this process contends for the election.
    /// Observers never modify the store.
    fn release_dead_holder(&mut self, hold: Hold) {
        if !self.contended_elections.contains(&hold.election) {
            return;
        }
        let backend = Arc::clone(&self.backend);
        let timeout = self.timeout;
        tracing::info!(election = %hold.election, token = %hold.token, "lease holder's process exited");
        self.dead_holder_releases.spawn(async move {
            // If this times out, the lease still expires normally.
            let release = tokio::time::timeout(timeout, async {
                while backend.bury(hold.clone()).await.is_err() {
                    tokio::time::sleep(timeout / 16).await;
                }
            });
            let _ = release.await;
            hold.election
        });
    }

    /// Rereads the election, because a store need not notify a process of its own changes.
    fn on_dead_holder_released(&mut self, election: Option<ElectionName>) {
        let change = Change::Elections(election.into_iter().collect());
        self.adapter.changed(change, system::moment());
    }

    pub(super) fn submit(&mut self, request: RequestId, command: Command, now: Moment) {
        if let Command::Campaign { election, .. } = &command {
            self.contended_elections.insert(election.clone());
        }
        self.adapter.submit(request, command, now);
        self.process_effects();
    }

    pub(super) fn renew(&mut self, session: SessionId, renewal: u64) {
        self.adapter.renew(session, renewal);
        self.process_effects();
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

    pub(super) fn unfollow(&mut self, election: &ElectionName) {
        self.contended_elections.remove(election);
        self.clear_refusal(&OperationKind::Acquire(election.clone()));
        self.death_watcher.forget(election);
        self.adapter.unfollow(election);
        self.process_effects();
    }

    pub(super) fn tick(&mut self, now: Moment) {
        self.adapter.tick(now);
        self.process_effects();
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        if self.events.is_empty() { self.adapter.next_deadline() } else { Some(Moment::default()) }
    }

    pub(super) fn has_pending_requests(&self) -> bool {
        self.adapter.has_open_requests()
    }
}

/// Whether an operation may be queued behind others. Renewals and releases never are.
fn is_throttled(operation: &StoreOperation) -> bool {
    matches!(
        operation,
        StoreOperation::Acquire(_) | StoreOperation::Look(_) | StoreOperation::Withdraw { .. }
    )
}

async fn execute(
    backend: &dyn Backend,
    operation: StoreOperation,
) -> Result<StoreResponse, StoreError> {
    Ok(match operation {
        StoreOperation::Open { session, ttl } => {
            backend.open(session, ttl).await.map(|()| StoreResponse::Done)?
        }
        StoreOperation::Close { session } => {
            backend.close(session).await.map(|()| StoreResponse::Done)?
        }
        StoreOperation::Acquire(bid) => StoreResponse::Stood(vec![backend.acquire(bid).await?]),
        StoreOperation::Withdraw { session, election } => {
            backend.withdraw(session, election).await.map(|()| StoreResponse::Done)?
        }
        StoreOperation::Renew { session, holds } => {
            StoreResponse::Lapsed(backend.renew(session, holds).await?)
        }
        StoreOperation::Release { hold, successor } => {
            StoreResponse::Released(backend.release(hold, successor).await?)
        }
        StoreOperation::Look(elections) => StoreResponse::Stood(backend.look(elections).await?),
    })
}

fn timeout_error(timeout: Duration) -> StoreError {
    StoreError::Unavailable { why: format!("no response within {}", Span(timeout)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a third of a TTL was printed with nanosecond precision.
    #[test]
    fn timeout_error_rounds_the_duration() {
        let error = timeout_error(Duration::from_secs(5) / 3);
        assert_eq!(error.to_string(), "the store is unavailable: no response within 1.6 s");
    }
}
