//! `mem://name`: a [`Ledger`] (the quorum's state machine) behind a mutex, for candidates of one
//! process.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use core::{fmt, future::Future, pin::Pin, time::Duration};
use tenure_core::{
    CandidateId, ElectionName, Moment, SessionId, Token, View,
    backend::{
        AcquireRequest, Backend, Capabilities, Change, Connect, ConnectError, ElectionState,
        ElectionUpdate, Guarantee, HeldLease, RecordKind, RunRecords, Slot, StoreError,
        StoreFuture,
    },
    ledger::{Command, EventKind, Ledger, Outcome, PastTenure, Precedence, Refusal, SessionEnd},
    timing::Ttl,
};
use tokio::sync::{broadcast, oneshot};

use crate::system;

/// Notifications that a slow reader may miss before it has to reread everything.
const NOTIFICATION_CAPACITY: usize = 256;

/// Bounds the wait for idle electors when candidates keep taking an election from each other.
const MAX_IDLE_WAIT_ROUNDS: usize = 64;

/// All stores of this process. They are never removed, so that tokens never decrease.
static STORES: Mutex<BTreeMap<String, Arc<MemStore>>> = Mutex::new(BTreeMap::new());

/// A ledger and its lease timers.
#[derive(Debug)]
struct MemStore {
    state: Mutex<MemState>,
    changes: broadcast::Sender<ElectionName>,
}

#[derive(Debug, Default)]
struct MemState {
    ledger: Ledger,
    leases: BTreeMap<SessionId, (Ttl, Moment)>,
    /// Revoked tenures, and until when they are valid locally for their holders.
    evictions: BTreeMap<ElectionName, (Token, Moment)>,
    records: BTreeMap<(RecordKind, ElectionName), Vec<u8>>,
    /// Slots that were amended without a tenure, which the ledger does not accept.
    amended_slots: BTreeMap<ElectionName, Slot>,
    workers: Vec<Box<dyn MemWorker>>,
}

/// Makes a lease worker drop the sender once it is idle.
pub(crate) type IdleProbe = Box<dyn Fn(oneshot::Sender<()>) + Send + Sync>;

/// A lease worker that uses this store.
pub(crate) trait MemWorker: fmt::Debug + Send {
    /// The probe keeps the worker alive. `None` once the application has dropped all handles.
    fn idle_probe(&self) -> Option<IdleProbe>;
}

/// The operations of an in-memory store that go beyond [`Backend`].
#[derive(Debug, Clone)]
pub(crate) struct MemStoreHandle(Arc<MemStore>);

impl MemStoreHandle {
    /// Registers a lease worker for [`MemStoreHandle::wait_until_idle`] to wait for.
    pub(crate) fn register_worker(&self, worker: impl MemWorker + 'static) {
        let workers = &mut self.0.state().workers;
        workers.retain(|worker| worker.idle_probe().is_some());
        workers.push(Box::new(worker));
    }

    /// Completes when all electors of this store have fully processed their commands so far.
    pub(crate) fn wait_until_idle(&self) -> impl Future<Output = ()> + Send + use<> {
        let store = Arc::clone(&self.0);
        // Upgrade eagerly: an elector whose last handle is dropped next still has commands to
        // process.
        let probes: Vec<_> =
            store.state().workers.iter().filter_map(|worker| worker.idle_probe()).collect();
        async move {
            // One worker's change can give another one new work, so repeat until a round changes nothing.
            for _ in 0..MAX_IDLE_WAIT_ROUNDS {
                let revision_before = store.state().ledger.revision();
                for probe in &probes {
                    let (reply, idle_rx) = oneshot::channel();
                    // A worker that has exited drops the sender, just like an idle worker.
                    probe(reply);
                    let _ = idle_rx.await;
                }
                if store.state().ledger.revision() == revision_before {
                    return;
                }
            }
        }
    }

    /// Applies an operator's command.
    pub(crate) fn apply(&self, command: Command) -> Outcome {
        self.0.apply(command)
    }

    pub(crate) fn history(&self, election: &ElectionName) -> Vec<PastTenure> {
        let state = self.0.state();
        state.ledger.election(election).into_iter().flat_map(|it| it.history()).cloned().collect()
    }

    /// Closes a session that its holder has already given up.
    pub(crate) fn close_session(&self, session: SessionId) {
        self.0.close_session(session);
    }

    /// Adds the handover and revocation flags, which an [`ElectionState`] cannot carry.
    pub(crate) fn add_operator_flags(&self, update: &mut ElectionUpdate) {
        let state = self.0.state();
        let tenure = state.ledger.election(&update.election).and_then(|entry| entry.tenure());
        if let Some((seen, tenure)) = update.seen.as_mut().zip(tenure)
            && seen.holder == Some((tenure.session, tenure.token))
        {
            (seen.handover, seen.revoked) = (tenure.handover.is_some(), tenure.revoked.is_some());
        }
    }
}

/// One connection.
#[derive(Debug)]
struct MemBackend {
    store: Arc<MemStore>,
    changes: tokio::sync::Mutex<broadcast::Receiver<ElectionName>>,
    capabilities: Capabilities,
}

/// Connects to the named store, creating it if necessary.
pub(super) fn connect(
    connect: &Connect,
) -> Result<(Arc<dyn Backend>, MemStoreHandle), ConnectError> {
    let name = connect.url.expose().trim_start_matches("mem://");
    if name.contains('?') {
        let reason = String::from("an in-memory store has no settings, for example mem://jobs");
        return Err(connect.url.refused(reason));
    }
    let mut stores = STORES.lock().unwrap_or_else(PoisonError::into_inner);
    let store = stores.entry(name.to_owned()).or_insert_with(|| {
        let changes = broadcast::channel(NOTIFICATION_CAPACITY).0;
        Arc::new(MemStore { state: Mutex::default(), changes })
    });
    let store = Arc::clone(store);
    let changes = tokio::sync::Mutex::new(store.changes.subscribe());
    let handle = MemStoreHandle(Arc::clone(&store));
    Ok((Arc::new(MemBackend { store, changes, capabilities: capabilities() }), handle))
}

fn capabilities() -> Capabilities {
    Capabilities {
        store: String::from("mem"),
        shortest_ttl: Ttl::MIN.get(),
        ttl_step: Duration::from_millis(1),
        expired_by: format!("this process's {}", tenure_clock::NAME),
        one_holder: Guarantee::Yes,
        monotonic_token: Guarantee::Yes,
        pushed: Guarantee::Yes,
        queue: true,
        transfer: true,
        pads_leases: false,
        expiry_delay: Duration::ZERO,
    }
}

impl MemStore {
    fn state(&self) -> MutexGuard<'_, MemState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Processes expired leases and evictions, and then applies the command.
    fn apply(&self, command: Command) -> Outcome {
        let mut state = self.state();
        let now = system::moment();
        let expired = state.leases.iter().filter(|(_, (_, deadline))| *deadline <= now);
        let expired: Vec<_> = expired.map(|(session, (ttl, _))| (*session, ttl.get())).collect();
        for (session, ttl) in expired {
            state.leases.remove(&session);
            let reason = SessionEnd::Expired { silent: ttl };
            self.apply_locked(&mut state, Command::CloseSession { session, reason });
        }
        let evictions = core::mem::take(&mut state.evictions).into_iter();
        let (expired, still_pending) =
            evictions.partition(|(_, (_, valid_until))| *valid_until <= now);
        state.evictions = still_pending;
        for (election, (token, _)) in expired {
            self.apply_locked(&mut state, Command::FinishEviction { election, token });
        }
        self.apply_locked(&mut state, command)
    }

    fn close_session(&self, session: SessionId) {
        self.apply(Command::CloseSession { session, reason: SessionEnd::Closed });
        self.state().leases.remove(&session);
    }

    /// Whether a renewal extends this tenure. A revoked tenure is never extended, because the
    /// eviction only waits for the deadline that the lease had when it was revoked.
    fn is_renewable(&self, lease: &HeldLease) -> bool {
        let state = self.state();
        let tenure = state.ledger.election(&lease.election).and_then(|entry| entry.tenure());
        tenure.is_some_and(|tenure| {
            (tenure.session, tenure.token) == (lease.session, lease.token)
                && tenure.revoked.is_none()
        })
    }

    /// Withdraws from an election, or resigns if the session was elected in the meantime.
    fn leave(&self, session: SessionId, election: ElectionName) -> Outcome {
        let withdraw = Command::Withdraw { session, election: election.clone() };
        match self.apply(withdraw) {
            Outcome::Refused(Refusal::Leads { token, .. }) => {
                self.apply(Command::Resign { session, election, token })
            }
            outcome => outcome,
        }
    }

    fn apply_locked(&self, state: &mut MemState, command: Command) -> Outcome {
        let applied = state.ledger.apply(None, system::wall_time(), command);
        for event in &applied.events {
            if let EventKind::Revoked { election, token, .. } = &event.kind {
                let tenure = state.ledger.election(election).and_then(|entry| entry.tenure());
                let lease = tenure.and_then(|tenure| state.leases.get(&tenure.session));
                let valid_until = lease.map(|(_, deadline)| *deadline).unwrap_or_default();
                state.evictions.insert(election.clone(), (*token, valid_until));
            }
            if let Some(election) = event.kind.election() {
                // There may be no receivers.
                let _ = self.changes.send(election.clone());
            }
        }
        applied.outcome
    }

    /// Extends the session to a full TTL from now. `ttl` is given only to open a session. Without it, the
    /// session keeps its TTL, and must not have expired.
    fn extend(&self, session: SessionId, ttl: Option<Ttl>) -> Result<(), StoreError> {
        let mut state = self.state();
        let now = system::moment();
        let ttl = match (ttl, state.leases.get(&session)) {
            (Some(ttl), _) => ttl,
            (None, Some((ttl, deadline))) if *deadline > now => *ttl,
            _ => return Err(StoreError::NoSession { session }),
        };
        state.leases.insert(session, (ttl, now + ttl.get()));
        Ok(())
    }

    fn election_state(&self, election: &ElectionName, session: Option<SessionId>) -> ElectionState {
        let state = self.state();
        let (view, revision) = state.ledger.view(election);
        let entry = state.ledger.election(election);
        let tenure = entry.and_then(|election| election.tenure());
        let holder = match (view, tenure) {
            (View::Led(leader), Some(tenure)) => Some((tenure.session, leader)),
            _ => None,
        };
        let waiting = entry.map(|election| election.waiting()).unwrap_or_default();
        let position = waiting.iter().position(|waiting| Some(waiting.session) == session);
        let lease = holder.as_ref().and_then(|(holder, _)| state.leases.get(holder));
        ElectionState {
            revision,
            position: position.map_or(1, |index| u32::try_from(index + 1).unwrap_or(u32::MAX)),
            again: lease.map(|(_, deadline)| deadline.since(system::moment())),
            holder,
        }
    }
}

fn check_refusal(outcome: Outcome) -> Result<Outcome, StoreError> {
    match outcome {
        Outcome::Refused(Refusal::NoSession { session }) => Err(StoreError::NoSession { session }),
        Outcome::Refused(refusal) => Err(StoreError::Refused { why: refusal.to_string() }),
        outcome => Ok(outcome),
    }
}

fn ready<'a, T: Send + 'a>(result: Result<T, StoreError>) -> StoreFuture<'a, T> {
    Box::pin(core::future::ready(result))
}

impl Backend for MemBackend {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn open(&self, session: SessionId, ttl: Ttl) -> StoreFuture<'_, ()> {
        let opened = self.store.apply(Command::OpenSession { session, ttl, supersedes: None });
        if matches!(opened, Outcome::Refused(Refusal::SessionUsed { .. })) {
            // A retry, whose first attempt took effect.
            return ready(self.store.extend(session, None));
        }
        ready(check_refusal(opened).and_then(|_| self.store.extend(session, Some(ttl))))
    }

    fn close(&self, session: SessionId) -> StoreFuture<'_, ()> {
        self.store.close_session(session);
        ready(Ok(()))
    }

    fn acquire(&self, request: AcquireRequest) -> StoreFuture<'_, ElectionState> {
        let AcquireRequest { session, election, candidate, value, .. } = request;
        let command = Command::Campaign {
            session,
            election: election.clone(),
            candidate,
            value,
            precedence: Precedence::default(),
        };
        let extended = self.store.extend(session, None);
        let applied = extended.and_then(|()| check_refusal(self.store.apply(command)));
        ready(applied.map(|_| self.store.election_state(&election, Some(session))))
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> StoreFuture<'_, ()> {
        self.store.leave(session, election);
        ready(Ok(()))
    }

    fn renew(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        let renewed = self.store.extend(session, None).map(|()| {
            let lost = leases.into_iter().filter(|lease| !self.store.is_renewable(lease));
            lost.map(|lease| lease.election).collect()
        });
        ready(renewed)
    }

    fn release(&self, lease: HeldLease, successor: Option<CandidateId>) -> StoreFuture<'_, bool> {
        let HeldLease { session, election, token, .. } = lease;
        // First try the transfer, if there is a successor.
        let outcome = match successor {
            Some(to) => {
                let election = election.clone();
                self.store.apply(Command::Transfer { session, election, token, to })
            }
            None => Outcome::Done,
        };
        // If there was none or it was refused, resign. A transfer that succeeds leaves the former leader in
        // the queue. Remove it, because it will campaign again explicitly.
        let outcome = match outcome {
            Outcome::Refused(Refusal::NotLeader { .. }) => return ready(Ok(false)),
            Outcome::Refused(_) => self.store.apply(Command::Resign { session, election, token }),
            _ if self.store.election_state(&election, None).token_of(session) == Some(token) => {
                self.store.apply(Command::Resign { session, election, token })
            }
            _ => self.store.leave(session, election),
        };
        ready(Ok(!matches!(outcome, Outcome::Refused(Refusal::NotLeader { .. }))))
    }

    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>> {
        let read_state = |election: &ElectionName| self.store.election_state(election, None);
        ready(Ok(elections.iter().map(read_state).collect()))
    }

    fn list(&self, prefix: String) -> StoreFuture<'_, Vec<ElectionName>> {
        let state = self.store.state();
        ready(Ok(state.ledger.elections(&prefix).map(|(name, _)| name.clone()).collect()))
    }

    fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> StoreFuture<'_, Option<Vec<u8>>> {
        ready(Ok(self.store.state().records.get(&(kind, election)).cloned()))
    }

    fn list_records(&self, kind: RecordKind, prefix: String) -> StoreFuture<'_, RunRecords> {
        let state = self.store.state();
        let records = state
            .records
            .iter()
            .filter(|((of, name), _)| *of == kind && name.as_str().starts_with(&prefix));
        ready(Ok(records.map(|((_, name), record)| (name.clone(), Ok(record.clone()))).collect()))
    }

    fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> StoreFuture<'_, bool> {
        let records = &mut self.store.state().records;
        let key = (kind, election);
        let is_unchanged = records.get(&key) == expected.as_ref();
        if is_unchanged {
            records.remove(&key);
            records.extend(record.map(|record| (key, record.into_bytes())));
        }
        ready(Ok(is_unchanged))
    }

    fn take(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        let Slot { election, name, token } = slot;
        let command = Command::Take { election: election.clone(), token, slot: name };
        ready(check_refusal(self.store.apply(command)).and_then(|outcome| match outcome {
            Outcome::Taken { slot: name, token } => {
                let amended = self.store.state().amended_slots.get(&election).cloned();
                Ok(Slot { election, name, token }.after(amended))
            }
            other => Err(StoreError::Refused { why: format!("unexpected response: {other:?}") }),
        }))
    }

    fn amend_slot(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        let mut state = self.store.state();
        let previous = state.amended_slots.remove(&slot.election);
        state.amended_slots.insert(slot.election.clone(), slot.clone().after(previous));
        Box::pin(async move { Ok(self.slot(slot.election.clone()).await?.unwrap_or(slot)) })
    }

    fn slot(&self, election: ElectionName) -> StoreFuture<'_, Option<Slot>> {
        let state = self.store.state();
        let slot = state.ledger.election(&election).and_then(|entry| entry.slot());
        let slot = slot.map(|(name, token)| (name.clone(), token));
        let amended = state.amended_slots.get(&election).cloned();
        drop(state);
        ready(Ok(slot.map(|(name, token)| Slot { election, name, token }.after(amended))))
    }

    fn follow(&self, _election: ElectionName) {}

    fn unfollow(&self, _election: &ElectionName) {}

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(async {
            match self.changes.lock().await.recv().await {
                Ok(election) => Change::Elections(vec![election]),
                Err(_) => Change::Everything,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{Incarnation, Value};

    use super::*;

    /// Creates a candidate with its own incarnation.
    async fn candidate(id: &str, process: u64) -> (Arc<dyn Backend>, AcquireRequest) {
        let process = Incarnation::from_random(process);
        let ttl = Ttl::new(Duration::from_secs(60)).unwrap();
        let url = String::from("mem://who-leaves").into();
        let connect = Connect { url, process, ttl, timeout: Duration::MAX, only_looks: false };
        let request = AcquireRequest {
            session: SessionId { process, number: 1 },
            election: ElectionName::new("demo").unwrap(),
            candidate: CandidateId::new(id).unwrap(),
            value: Value::default(),
            ttl,
        };
        let (store, _) = super::connect(&connect).unwrap();
        store.open(request.session, ttl).await.unwrap();
        (store, request)
    }

    /// The second candidate is elected just before its withdrawal reaches the store.
    #[tokio::test]
    async fn withdrawal_releases_a_concurrent_grant() {
        let (first, first_request) = candidate("one", 1).await;
        let (second, second_request) = candidate("two", 2).await;
        let (third, third_request) = candidate("three", 3).await;
        let token = first
            .acquire(first_request.clone())
            .await
            .unwrap()
            .token_of(first_request.session)
            .unwrap();
        for (store, request) in [(&second, &second_request), (&third, &third_request)] {
            assert_eq!(
                store.acquire(request.clone()).await.unwrap().token_of(request.session),
                None
            );
        }
        let AcquireRequest { session, election, ttl, .. } = first_request;
        first
            .release(HeldLease { session, election: election.clone(), token, ttl }, None)
            .await
            .unwrap();
        second.withdraw(second_request.session, election).await.unwrap();
        assert!(
            third
                .acquire(third_request.clone())
                .await
                .unwrap()
                .token_of(third_request.session)
                .is_some()
        );
    }
}
