//! A store that offers only compare-and-swap, and a driver that runs the real expiry trackers
//! against it one request at a time, as the Kubernetes adapter does.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    ElectionName, Leader, Moment, Token, WallTime,
    backend::{
        Change, StoreOperation, StoreResponse,
        expiry_tracker::{
            CarriedOver, CasAction, CasOperation, CasOutcome, CasResponse, ExpiryTracker, Holder,
            Lease, LeaseEdit, LeaseRequest,
        },
    },
};

use super::{
    StoreMutant,
    world::{Event, ProcessInput, StoreRequest, World},
};

/// The precondition of a write: the object's number and its version.
type ObjectVersion = (u32, u64);

#[derive(Debug, Clone)]
pub(super) struct CasRequest {
    election: ElectionName,
    sent_at: Moment,
    request: CasAction<ObjectVersion>,
}

#[derive(Debug)]
pub(super) enum CasMessage {
    Reply(u64, CasRequest, CasResponse<ObjectVersion>),
    /// A watch event. The lease is `None` if it was deleted.
    Event(ElectionName, Option<Lease<ObjectVersion>>),
}

#[derive(Debug, Clone, Default)]
pub(super) struct CasStore {
    leases: BTreeMap<ElectionName, Lease<ObjectVersion>>,
    /// How many objects each election has had, and its latest tenure.
    history: BTreeMap<ElectionName, (u32, Option<Token>)>,
    version: u64,
    deleted_at: u64,
}

impl CasStore {
    pub(super) fn held_token(&self, election: &ElectionName) -> Option<Token> {
        let lease = self.leases.get(election)?;
        matches!(lease.holder, Holder::Candidate(..)).then_some(lease.token)
    }
}

/// One process's expiry trackers and in-flight operations.
#[derive(Debug, Default)]
pub(super) struct CasClient {
    trackers: BTreeMap<ElectionName, ExpiryTracker<ObjectVersion>>,
    /// The objects that the trackers have seen.
    seen_objects: BTreeSet<(ElectionName, u32)>,
    pending_operations: BTreeMap<u64, PendingOperation>,
}

#[derive(Debug)]
struct PendingOperation {
    store_operation: StoreOperation,
    operations: BTreeMap<ElectionName, CasOperation>,
    results: BTreeMap<ElectionName, CasOutcome>,
}

impl CasClient {
    pub(super) fn cancel(&mut self, number: u64) {
        self.pending_operations.remove(&number);
    }
}

impl PendingOperation {
    fn response(&self) -> StoreResponse {
        let state_of = |election| self.results[election].state.clone();
        match &self.store_operation {
            StoreOperation::Acquire(acquire) => {
                StoreResponse::States(vec![state_of(&acquire.election)])
            }
            StoreOperation::Look(elections) => {
                StoreResponse::States(elections.iter().map(state_of).collect())
            }
            StoreOperation::Renew { leases, .. } => {
                let elections = leases.iter().map(|lease| lease.election.clone());
                StoreResponse::Lapsed(
                    elections.filter(|name| !self.results[name].written).collect(),
                )
            }
            StoreOperation::Release { lease, .. } => {
                StoreResponse::Released(self.results[&lease.election].written)
            }
            StoreOperation::Open { .. }
            | StoreOperation::Close { .. }
            | StoreOperation::Withdraw { .. } => StoreResponse::Done,
        }
    }
}

// The client side: drives the expiry trackers
impl World {
    pub(super) fn start_cas_operation(
        &mut self,
        index: usize,
        number: u64,
        store_operation: StoreOperation,
    ) {
        let backdates = self.has_mutant(StoreMutant::RenewalReusesOlderWrite);
        let sent_at =
            if backdates { self.moment(index) - self.ttl.get() / 2 } else { self.moment(index) };
        let release_request = |session, election: &ElectionName| {
            (election.clone(), LeaseRequest::Release(session, None, None))
        };
        let lease_requests = match store_operation.clone() {
            StoreOperation::Open { .. } => Vec::new(),
            StoreOperation::Close { session } => {
                self.elections.iter().map(|name| release_request(session, name)).collect()
            }
            StoreOperation::Withdraw { session, election } => {
                vec![release_request(session, &election)]
            }
            StoreOperation::Acquire(acquire) => {
                vec![(acquire.election.clone(), LeaseRequest::Acquire(acquire))]
            }
            StoreOperation::Renew { leases, .. } if leases.is_empty() => {
                vec![(self.elections[0].clone(), LeaseRequest::Look)]
            }
            StoreOperation::Renew { leases, .. } => leases
                .into_iter()
                .map(|lease| (lease.election.clone(), LeaseRequest::Renew(lease, sent_at)))
                .collect(),
            StoreOperation::Release { lease, successor } => {
                vec![(
                    lease.election,
                    LeaseRequest::Release(lease.session, Some(lease.token), successor),
                )]
            }
            StoreOperation::Look(elections) => {
                elections.into_iter().map(|name| (name, LeaseRequest::Look)).collect()
            }
        };
        let operations: BTreeMap<_, _> = lease_requests
            .into_iter()
            .map(|(name, lease_request)| (name, lease_request.into()))
            .collect();
        let elections: Vec<_> = operations.keys().cloned().collect();
        let pending = PendingOperation { store_operation, operations, results: BTreeMap::new() };
        self.processes[index].cas.pending_operations.insert(number, pending);
        elections.into_iter().for_each(|election| self.advance_cas(index, number, election));
        self.finish_operation_if_done(index, number);
    }

    fn advance_cas(&mut self, index: usize, number: u64, election: ElectionName) {
        let sent_at = self.moment(index);
        let generation = self.processes[index].generation;
        let CasClient { trackers, pending_operations, .. } = &mut self.processes[index].cas;
        let Some(pending) = pending_operations.get_mut(&number) else { return };
        let Some(operation) = pending.operations.get_mut(&election) else { return };
        match operation
            .next(trackers.entry(election.clone()).or_insert(ExpiryTracker::new(self.ttl)), sent_at)
        {
            CasAction::End(Ok(result)) => {
                pending.operations.remove(&election);
                pending.results.insert(election, result);
            }
            CasAction::End(Err(error)) => {
                pending_operations.remove(&number);
                self.schedule(
                    0,
                    Event::Deliver {
                        to: index,
                        generation,
                        input: ProcessInput::Response(number, Err(error), Vec::new()),
                    },
                );
            }
            request => self.send(
                index,
                number,
                StoreRequest::Cas(CasRequest { election, sent_at, request }),
            ),
        }
    }

    fn finish_operation_if_done(&mut self, index: usize, number: u64) {
        let process = &mut self.processes[index];
        if let Some(pending) =
            process.cas.pending_operations.get(&number).filter(|entry| entry.operations.is_empty())
        {
            let input = ProcessInput::Response(number, Ok(pending.response()), Vec::new());
            let generation = process.generation;
            process.cas.cancel(number);
            self.schedule(0, Event::Deliver { to: index, generation, input });
        }
    }

    pub(super) fn on_cas_message(&mut self, index: usize, message: CasMessage) {
        let now = self.moment(index);
        let mutant = self.mutant;
        let process = &mut self.processes[index];
        let CasClient { trackers, pending_operations, seen_objects } = &mut process.cas;
        let (CasMessage::Reply(_, CasRequest { election, .. }, _) | CasMessage::Event(election, _)) =
            &message;
        let election = election.clone();
        let tracker = trackers.entry(election.clone()).or_insert(ExpiryTracker::new(self.ttl));
        let mut resumed_operation = None;
        match message {
            CasMessage::Reply(number, cas_request, reply) => {
                let operation = pending_operations
                    .get_mut(&number)
                    .and_then(|entry| entry.operations.get_mut(&election));
                let Some(operation) = operation else { return };
                if mutant == Some(StoreMutant::ForgetsDeleted) && reply == CasResponse::Read(None) {
                    *tracker = ExpiryTracker::new(self.ttl);
                }
                let counts_from_send = mutant == Some(StoreMutant::TracksExpiryFromSend);
                operation.on_response(
                    tracker,
                    reply,
                    if counts_from_send { cas_request.sent_at } else { now },
                );
                resumed_operation = Some(number);
            }
            CasMessage::Event(_, lease) => {
                if lease.is_none_or(|lease| tracker.on_watch_event(lease, now)) {
                    process.adapter.changed(Change::Elections(vec![election.clone()]), now);
                }
            }
        }
        seen_objects.extend(tracker.lease().map(|lease| (election.clone(), lease.document.0)));
        if let Some(number) = resumed_operation {
            self.advance_cas(index, number, election);
            self.finish_operation_if_done(index, number);
        }
    }
}

// The store
impl World {
    pub(super) fn handle_cas_request(
        &mut self,
        from: usize,
        number: u64,
        cas_request: CasRequest,
    ) -> CasMessage {
        let election = &cas_request.election;
        let found = self.cas_store.leases.get(&cas_request.election).cloned();
        let is_blind = self.has_mutant(StoreMutant::WritesBlindly);
        let reply = match (&cas_request.request, found) {
            (CasAction::Read, found) => CasResponse::Read(found),
            (CasAction::Create(carried_over), None) => {
                CasResponse::Written(self.create(election, carried_over))
            }
            (CasAction::Write(base, edit), Some(lease)) if *base == lease.document || is_blind => {
                CasResponse::Written(self.edit(from, election, lease, edit))
            }
            _ => CasResponse::Conflict,
        };
        CasMessage::Reply(number, cas_request, reply)
    }

    fn create(
        &mut self,
        election: &ElectionName,
        carried_over: &CarriedOver,
    ) -> Lease<ObjectVersion> {
        let (count, _) = self.cas_store.history.entry(election.clone()).or_default();
        *count += 1;
        let lease = Lease {
            object: count.to_string(),
            version: 0,
            stamp: String::new(),
            holder: carried_over.held_for.map_or(Holder::Nobody(None), Holder::Nameless),
            token: carried_over.token,
            slot: None,
            looks_abandoned: false,
            document: (*count, 0),
        };
        if self.has_mutant(StoreMutant::VersionsRestart) {
            self.cas_store.version = 0;
        }
        self.store_lease(election, lease)
    }

    fn edit(
        &mut self,
        from: usize,
        election: &ElectionName,
        mut lease: Lease<ObjectVersion>,
        edit: &LeaseEdit,
    ) -> Lease<ObjectVersion> {
        if *edit != LeaseEdit::Renew || !self.has_mutant(StoreMutant::SameStamp) {
            lease.stamp = self.cas_store.version.to_string();
        }
        match edit {
            LeaseEdit::Grant(acquire, token) => {
                // Documented limitation: a process that never saw the deleted lease cannot wait for
                // its holder.
                let deleted = (election.clone(), lease.document.0 - 1);
                if deleted.1 > 0 && !self.processes[from].cas.seen_objects.contains(&deleted) {
                    self.rolled_back_at = self.rolled_back_at.max(Some(self.cas_store.deleted_at));
                }
                if !self.is_restored {
                    self.invariants.on_grant(self.now, election, *token, acquire.session);
                }
                let (_, latest) = self.cas_store.history.entry(election.clone()).or_default();
                if let Some(previous_token) = latest.replace(*token) {
                    self.check_ended(election, previous_token, false);
                }
                let id = acquire.candidate.clone();
                let value = acquire.value.clone();
                let since = WallTime::default();
                let leader = Leader { id, value, token: *token, ttl: acquire.ttl, since };
                (lease.holder, lease.token) = (Holder::Candidate(acquire.session, leader), *token);
            }
            LeaseEdit::Release(successor) => {
                self.check_ended(election, lease.token, true);
                lease.holder = Holder::Nobody(successor.clone());
            }
            LeaseEdit::Restore(carried_over) => {
                lease.holder = carried_over.held_for.map_or(Holder::Blank, Holder::Nameless);
                lease.token = carried_over.token;
            }
            LeaseEdit::Renew | LeaseEdit::Slot(_) => {}
        }
        self.store_lease(election, lease)
    }

    fn store_lease(
        &mut self,
        election: &ElectionName,
        mut lease: Lease<ObjectVersion>,
    ) -> Lease<ObjectVersion> {
        self.cas_store.version += 1;
        (lease.version, lease.document.1) = (self.cas_store.version, self.cas_store.version);
        self.trace.line(self.now, || format!("the store has for {election}: {lease:?}"));
        self.cas_store.leases.insert(election.clone(), lease.clone());
        self.send_hints(election, || {
            ProcessInput::Cas(CasMessage::Event(election.clone(), Some(lease.clone())).into())
        });
        lease
    }

    /// A third party annotates or deletes a lease.
    pub(super) fn tamper_with_lease(&mut self) {
        let election = self.elections[self.rng.index(self.elections.len())].clone();
        let Some(lease) = self.cas_store.leases.get(&election).cloned() else { return };
        // Space out deletions, so that each exemption from the invariants belongs to a single
        // deletion.
        if self.rng.percent(50) || self.now < self.cas_store.deleted_at + 3 * self.ttl_ns() {
            self.store_lease(&election, lease);
            return;
        }
        self.trace.line(self.now, || format!("the lease of {election} is deleted"));
        self.cas_store.leases.remove(&election);
        self.cas_store.deleted_at = self.now;
        // A job's records are part of its lease object.
        self.lose_job_writes(0);
        self.send_hints(&election, || {
            ProcessInput::Cas(CasMessage::Event(election.clone(), None).into())
        });
    }
}
