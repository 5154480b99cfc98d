//! Clients that write records, hold leases and watch changes, in some of the runs.
//!
//! They use their own RNG stream, so that other runs are unaffected. They call a node directly,
//! because the contenders already cover network faults.

use std::collections::BTreeMap;

use tenure_core::{
    Incarnation, RequestId, Revision, SessionId,
    ledger::{
        Command,
        records::{
            Blob, ChangeCursor, Condition, KeyRange, Operation, Property, Put, Relation,
            SessionBinding, Transaction,
        },
    },
};
use tenure_replica::{Input, ReplicaRequest, ReplicaResponse, WriteRequest};
use tenure_world::Rng;

use super::{World, etcd_client::EtcdCandidate};
use crate::{
    event::{Actor, Event},
    faults::Kind,
    mutant::{self, Mutant},
};

/// Separates this RNG stream from the others of the same seed.
const RNG_STREAM: u64 = 0x7ec0_7d50_0000_0000;
/// Percentage of runs that have records.
const RUN_PERCENT: u32 = 30;
/// Client id for which responses bypass the network.
pub(super) const RECORD_CLIENT_ID: u64 = u64::MAX - 1;
/// Number of distinct keys written.
const KEY_COUNT: usize = 4;

#[derive(Debug)]
enum PendingRequest {
    /// A write request, and when it was first sent.
    Write(RequestId, WriteRequest, u64),
    Renewal(SessionId, u64),
}

/// The state of all record clients.
#[derive(Debug)]
pub(crate) struct RecordClients {
    rng: Rng,
    process: Incarnation,
    last_number: u64,
    /// Requests without a response yet. Some never get one.
    pending: BTreeMap<u64, PendingRequest>,
    /// The current lease.
    lease: SessionId,
    /// Number of changes that the watcher has received.
    watch_position: u64,
    /// The lease holder, which campaigns like an etcd client.
    pub(super) holder: EtcdCandidate,
}

impl World {
    pub(crate) fn init_records(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ RNG_STREAM);
        if rng.percent(RUN_PERCENT) {
            self.records = Some(RecordClients {
                rng,
                process: Incarnation::from_random(u64::MAX),
                last_number: 0,
                pending: BTreeMap::new(),
                lease: SessionId::lease(1),
                watch_position: 0,
                holder: EtcdCandidate::default(),
            });
            self.schedule(self.setup.election_timeout_ns(), Event::StepRecordClients);
        }
    }

    pub(crate) fn step_record_clients(&mut self) {
        let Some(mut clients) = self.records.take() else { return };
        let delay = clients.rng.below(self.setup.ttl_ns() / 4);
        let node = clients.rng.index(self.nodes.len());
        let is_available = self.nodes[node].replica.is_some() && !self.is_paused(Actor::Node(node));
        let request = is_available.then(|| self.next_record_request(node, &mut clients)).flatten();
        let number = clients.last_number;
        self.records = Some(clients);
        if let Some(mut request) = request {
            self.fault_counts.add(Kind::RecordRequest);
            if self.has_mutant(Mutant::RecordOutlivesSession) {
                mutant::strip_session(&mut request);
            }
            if self.has_mutant(Mutant::RecordsNotReplicated)
                && let Some(response) = mutant::respond_without_quorum(&self.nodes[node], &request)
            {
                self.on_record_response(number, &response);
            }
            self.feed_replica(
                node,
                Input::Asked { client: RECORD_CLIENT_ID, number, ask: request },
            );
            self.drive_node(node);
        }
        if !self.faults_stopped {
            self.schedule(delay, Event::StepRecordClients);
        }
    }

    fn next_record_request(
        &mut self,
        node: usize,
        clients: &mut RecordClients,
    ) -> Option<ReplicaRequest> {
        let ledger = self.nodes[node].replica.as_ref()?.ledger();
        let rng = &mut clients.rng;
        if rng.percent(30) {
            let mut batch = ledger.records().since(ChangeCursor::Number(clients.watch_position));
            if let Ok(batch) = &mut batch
                && self.mutant == Some(Mutant::WatchSkipsChange)
            {
                batch.changes.pop();
            }
            self.invariants.records.check_watch(self.now, ledger, &batch);
            clients.watch_position = batch.map_or(clients.watch_position, |batch| batch.next);
            return None;
        }
        let lease = clients.lease;
        let is_open = ledger.session(lease).is_some();
        let key = |index: usize| Blob::from(format!("k{index}"));
        // Retry a pending request, possibly through another node.
        let unanswered_writes = clients.pending.values().filter_map(|pending| match pending {
            PendingRequest::Write(request, write, sent_at) => {
                Some((*request, write.clone(), *sent_at))
            }
            PendingRequest::Renewal(..) => None,
        });
        let unanswered_writes: Vec<_> = unanswered_writes.collect();
        clients.last_number += 1;
        let number = clients.last_number;
        if !unanswered_writes.is_empty() && rng.percent(20) {
            let (request, write, sent_at) =
                unanswered_writes[rng.index(unanswered_writes.len())].clone();
            clients.pending.insert(number, PendingRequest::Write(request, write.clone(), sent_at));
            return Some(ReplicaRequest::Write(request, write));
        }
        if is_open && rng.percent(40) {
            clients.pending.insert(number, PendingRequest::Renewal(lease, self.now));
            return Some(ReplicaRequest::Confirm(vec![lease]));
        }
        let command = match rng.below(14) {
            10.. => {
                let election = &self.setup.elections[0];
                clients.holder.next_command(self.now, number, election, lease, rng.percent(30))
            }
            0 | 1 if !is_open => {
                // Lease ids may be reused.
                clients.lease = SessionId::lease(rng.between(1, 3));
                clients.holder.reset_lease(0);
                let session = clients.lease;
                let ttl = self.setup.ttl;
                Command::OpenSession { session, ttl, supersedes: None }
            }
            0 => Command::Transact(Transaction {
                then: vec![Operation::Delete { keys: KeyRange::with_prefix(b"k"), prev_kv: false }],
                ..Transaction::default()
            }),
            _ => {
                let session =
                    if is_open { SessionBinding::To(lease) } else { SessionBinding::Nothing };
                let value = Some(Blob::from(number.to_string()));
                let put = Put { key: key(rng.index(KEY_COUNT)), value, session, prev_kv: false };
                let key_is_absent = Condition::Record {
                    keys: KeyRange::one(key(rng.index(KEY_COUNT))),
                    target: Property::Created(Revision::default()),
                    result: Relation::Equal,
                };
                let conditions = if rng.percent(30) { vec![key_is_absent] } else { Vec::new() };
                let then = vec![Operation::Put(put)];
                Command::Transact(Transaction { conditions, then, otherwise: Vec::new() })
            }
        };
        let request = RequestId { process: clients.process, number };
        let write = WriteRequest::Command(command);
        clients.pending.insert(number, PendingRequest::Write(request, write.clone(), self.now));
        Some(ReplicaRequest::Write(request, write))
    }

    pub(super) fn on_record_response(&mut self, number: u64, response: &ReplicaResponse) {
        let clients = self.records.as_mut();
        let Some(pending) = clients.and_then(|clients| clients.pending.remove(&number)) else {
            return;
        };
        match (pending, response) {
            (PendingRequest::Write(request, write, sent_at), ReplicaResponse::Outcome(outcome)) => {
                if let Some(clients) = &mut self.records {
                    let valid_until = sent_at + self.setup.ttl_ns();
                    clients.holder.on_outcome(
                        clients.lease,
                        request.number,
                        &write,
                        outcome,
                        valid_until,
                    );
                }
                if let WriteRequest::Command(Command::Transact(_)) = &write {
                    self.invariants.acknowledged.check_outcome(self.now, request, &write, outcome);
                }
                self.invariants.records.on_outcome(self.now, &write, outcome);
                self.check_one_holder();
            }
            (
                PendingRequest::Renewal(session, sent_at),
                ReplicaResponse::Confirmed { gone: expired_sessions },
            ) if expired_sessions.is_empty() => {
                let ttl = self.setup.ttl_ns();
                self.invariants.records.on_renewed(session, sent_at, ttl);
                if let Some(clients) = self.records.as_mut().filter(|state| state.lease == session)
                {
                    clients.holder.on_renewed(self.now, sent_at + ttl);
                }
            }
            // The outcome is unknown, so the request may be retried.
            (pending @ PendingRequest::Write(..), _) => {
                if let Some(clients) = &mut self.records {
                    clients.pending.insert(number, pending);
                }
            }
            (PendingRequest::Renewal(..), _) => {}
        }
    }
}
