//! `mem://name`: the ledger behind a mutex, for candidates of one process.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use core::{future::Future, pin::Pin, time::Duration};
use tenure_core::{
    CandidateId, ElectionName, Moment, SessionId, Token, View,
    backend::{
        Answer, Backend, Bid, Capabilities, Change, Connect, ConnectError, Guarantee, Hold,
        Holding, Slot, StoreError, Word,
    },
    ledger::{Command, EventKind, Ledger, Outcome, Refusal, SessionEnd, Standing},
    timing::Ttl,
};
use tokio::sync::{
    broadcast,
    mpsc::{UnboundedSender, WeakUnboundedSender},
    oneshot,
};

use crate::{keeper::Order, system};

/// Hints that a slow reader may leave unread before it is told that everything has changed.
const HINTS: usize = 256;

/// Candidates that take an election from each other for ever are waited for no longer.
const ROUNDS: usize = 64;

/// All stores of this process. They last as long as it does, so that tokens never fall back.
static STORES: Mutex<BTreeMap<String, Arc<Store>>> = Mutex::new(BTreeMap::new());

/// One ledger with its clocks.
#[derive(Debug)]
struct Store {
    state: Mutex<State>,
    hints: broadcast::Sender<ElectionName>,
}

#[derive(Debug, Default)]
struct State {
    ledger: Ledger,
    leases: BTreeMap<SessionId, (Ttl, Moment)>,
    /// Revoked tenures, and until when their holders may believe in them.
    evictions: BTreeMap<ElectionName, (Token, Moment)>,
    run_records: BTreeMap<ElectionName, Vec<u8>>,
    keepers: Vec<WeakUnboundedSender<Order>>,
}

/// What a store in memory can do beyond a [`Backend`].
#[derive(Debug, Clone)]
pub(crate) struct Memory(Arc<Store>);

impl Memory {
    /// Counts an elector among those that [`Memory::settled`] waits for.
    pub(crate) fn join(&self, orders: &UnboundedSender<Order>) {
        let keepers = &mut self.0.state().keepers;
        keepers.retain(|keeper| keeper.strong_count() > 0);
        keepers.push(orders.downgrade());
    }

    /// Ready when all electors of this store have done what follows from their orders so far.
    pub(crate) fn settled(&self) -> impl Future<Output = ()> + Send + use<> {
        let store = Arc::clone(&self.0);
        // Now: an elector whose last handle goes next still has orders to carry out.
        let keepers: Vec<_> = store.state().keepers.iter().filter_map(|it| it.upgrade()).collect();
        async move {
            for _ in 0..ROUNDS {
                let before = store.state().ledger.revision();
                for keeper in &keepers {
                    let (reply, settled) = oneshot::channel();
                    // A keeper that has ended drops the reply like one that is done.
                    let _ = keeper.send(Order::Settle(reply));
                    let _ = settled.await;
                }
                if store.state().ledger.revision() == before {
                    return;
                }
            }
        }
    }

    /// Carries out an operator's command.
    pub(crate) fn command(&self, command: Command) -> Outcome {
        self.0.apply(command)
    }

    /// Ends a session whose holder does not believe in it any more.
    pub(crate) fn end(&self, session: SessionId) {
        self.0.end(session);
    }

    /// Adds what an operator wants of the holder, for which a [`Holding`] has no room.
    pub(crate) fn complete(&self, word: &mut Word) {
        let state = self.0.state();
        let tenure = state.ledger.election(&word.election).and_then(|known| known.tenure());
        if let Some((seen, tenure)) = word.seen.as_mut().zip(tenure)
            && seen.holder == Some((tenure.session, tenure.token))
        {
            (seen.handover, seen.revoked) = (tenure.handover.is_some(), tenure.revoked.is_some());
        }
    }
}

/// One connection.
#[derive(Debug)]
struct Mem {
    store: Arc<Store>,
    hints: tokio::sync::Mutex<broadcast::Receiver<ElectionName>>,
    capabilities: Capabilities,
}

/// Connects to the store of that name, and makes it when it is new.
pub(super) fn connect(connect: &Connect) -> Result<(Arc<dyn Backend>, Memory), ConnectError> {
    let name = connect.url.expose().trim_start_matches("mem://");
    if name.contains('?') {
        let why = String::from("a store in memory has no settings, for example mem://jobs");
        return Err(connect.url.refused(why));
    }
    let mut stores = STORES.lock().unwrap_or_else(PoisonError::into_inner);
    let store = stores.entry(name.to_owned()).or_insert_with(|| {
        let hints = broadcast::channel(HINTS).0;
        Arc::new(Store { state: Mutex::default(), hints })
    });
    let store = Arc::clone(store);
    let hints = tokio::sync::Mutex::new(store.hints.subscribe());
    let memory = Memory(Arc::clone(&store));
    Ok((Arc::new(Mem { store, hints, capabilities: capabilities() }), memory))
}

fn capabilities() -> Capabilities {
    Capabilities {
        store: String::from("mem"),
        shortest_ttl: Ttl::MIN.get(),
        ttl_step: Duration::from_millis(1),
        expired_by: String::from("this process's CLOCK_BOOTTIME"),
        one_holder: Guarantee::Yes,
        monotonic_token: Guarantee::Yes,
        pushed: Guarantee::Yes,
        queue: true,
        transfer: true,
        pads_leases: false,
        expiry_delay: Duration::ZERO,
    }
}

impl Store {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies a command after whatever has run out by now.
    fn apply(&self, command: Command) -> Outcome {
        let mut state = self.state();
        let now = system::moment();
        let over = state.leases.iter().filter(|(_, (_, deadline))| *deadline <= now);
        let over: Vec<_> = over.map(|(session, (ttl, _))| (*session, ttl.get())).collect();
        for (session, silent) in over {
            state.leases.remove(&session);
            let reason = SessionEnd::Expired { silent };
            self.enter(&mut state, Command::CloseSession { session, reason });
        }
        let evictions = core::mem::take(&mut state.evictions).into_iter();
        let (over, waiting) = evictions.partition(|(_, (_, until))| *until <= now);
        state.evictions = waiting;
        for (election, (token, _)) in over {
            self.enter(&mut state, Command::FinishEviction { election, token });
        }
        self.enter(&mut state, command)
    }

    fn end(&self, session: SessionId) {
        self.apply(Command::CloseSession { session, reason: SessionEnd::Closed });
        self.state().leases.remove(&session);
    }

    /// Whether a renewal lengthens this hold. No renewal lengthens one that is revoked: the eviction
    /// waits only for the lease as it was.
    fn keeps(&self, hold: &Hold) -> bool {
        let state = self.state();
        let tenure = state.ledger.election(&hold.election).and_then(|known| known.tenure());
        tenure.is_some_and(|tenure| {
            (tenure.session, tenure.token) == (hold.session, hold.token) && tenure.revoked.is_none()
        })
    }

    /// Ends whatever the session has of the election: it may have been elected since it was told of its place.
    fn leave(&self, session: SessionId, election: ElectionName) -> Outcome {
        let withdraw = Command::Withdraw { session, election: election.clone() };
        match self.apply(withdraw) {
            Outcome::Refused(Refusal::Leads { token, .. }) => {
                self.apply(Command::Resign { session, election, token })
            }
            outcome => outcome,
        }
    }

    fn enter(&self, state: &mut State, command: Command) -> Outcome {
        let applied = state.ledger.apply(None, system::wall(), command);
        for event in &applied.events {
            if let EventKind::Revoked { election, token, .. } = &event.kind {
                let tenure = state.ledger.election(election).and_then(|known| known.tenure());
                let lease = tenure.and_then(|tenure| state.leases.get(&tenure.session));
                let until = lease.map(|(_, deadline)| *deadline).unwrap_or_default();
                state.evictions.insert(election.clone(), (*token, until));
            }
            if let Some(election) = event.kind.election() {
                // Nobody may be listening.
                let _ = self.hints.send(election.clone());
            }
        }
        applied.outcome
    }

    /// From now on the session lasts for a whole ttl.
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

    fn holding(&self, election: &ElectionName, asks: Option<SessionId>) -> Holding {
        let state = self.state();
        let (view, revision) = state.ledger.view(election);
        let known = state.ledger.election(election);
        let tenure = known.and_then(|election| election.tenure());
        let holder = match (view, tenure) {
            (View::Led(leader), Some(tenure)) => Some((tenure.session, leader)),
            _ => None,
        };
        let waiting = known.map(|election| election.waiting()).unwrap_or_default();
        let position = waiting.iter().position(|waiting| Some(waiting.session) == asks);
        let lease = holder.as_ref().and_then(|(holder, _)| state.leases.get(holder));
        Holding {
            revision,
            position: position.map_or(1, |at| u32::try_from(at + 1).unwrap_or(u32::MAX)),
            again: lease.map(|(_, deadline)| deadline.since(system::moment())),
            holder,
        }
    }
}

fn refused(outcome: Outcome) -> Result<Outcome, StoreError> {
    match outcome {
        Outcome::Refused(Refusal::NoSession { session }) => Err(StoreError::NoSession { session }),
        Outcome::Refused(refusal) => Err(StoreError::Refused { why: refusal.to_string() }),
        outcome => Ok(outcome),
    }
}

fn ready<'a, T: Send + 'a>(result: Result<T, StoreError>) -> Answer<'a, T> {
    Box::pin(core::future::ready(result))
}

impl Backend for Mem {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn open(&self, session: SessionId, ttl: Ttl) -> Answer<'_, ()> {
        let opened = self.store.apply(Command::OpenSession { session, ttl, supersedes: None });
        ready(refused(opened).and_then(|_| self.store.extend(session, Some(ttl))))
    }

    fn close(&self, session: SessionId) -> Answer<'_, ()> {
        self.store.end(session);
        ready(Ok(()))
    }

    fn acquire(&self, bid: Bid) -> Answer<'_, Holding> {
        let Bid { session, election, candidate, value, .. } = bid;
        let command = Command::Campaign {
            session,
            election: election.clone(),
            candidate,
            value,
            standing: Standing::default(),
        };
        let extended = self.store.extend(session, None);
        let entered = extended.and_then(|()| refused(self.store.apply(command)));
        ready(entered.map(|_| self.store.holding(&election, Some(session))))
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> Answer<'_, ()> {
        self.store.leave(session, election);
        ready(Ok(()))
    }

    fn renew(&self, session: SessionId, holds: Vec<Hold>) -> Answer<'_, Vec<ElectionName>> {
        let renewed = self.store.extend(session, None).map(|()| {
            let lapsed = holds.into_iter().filter(|hold| !self.store.keeps(hold));
            lapsed.map(|hold| hold.election).collect()
        });
        ready(renewed)
    }

    fn release(&self, hold: Hold, successor: Option<CandidateId>) -> Answer<'_, bool> {
        let Hold { session, election, token, .. } = hold;
        let outcome = match successor {
            Some(to) => {
                let election = election.clone();
                self.store.apply(Command::Transfer { session, election, token, to })
            }
            None => Outcome::Done,
        };
        // A hand-over leaves the candidate in the queue; it contends again when it wants to.
        let outcome = match outcome {
            Outcome::Refused(Refusal::NotLeader { .. }) => return ready(Ok(false)),
            Outcome::Refused(_) => self.store.apply(Command::Resign { session, election, token }),
            _ if self.store.holding(&election, None).token_of(session) == Some(token) => {
                self.store.apply(Command::Resign { session, election, token })
            }
            _ => self.store.leave(session, election),
        };
        ready(Ok(!matches!(outcome, Outcome::Refused(Refusal::NotLeader { .. }))))
    }

    fn look(&self, elections: Vec<ElectionName>) -> Answer<'_, Vec<Holding>> {
        let look = |election: &ElectionName| self.store.holding(election, None);
        ready(Ok(elections.iter().map(look).collect()))
    }

    fn list(&self, prefix: String) -> Answer<'_, Vec<ElectionName>> {
        let state = self.store.state();
        ready(Ok(state.ledger.elections(&prefix).map(|(name, _)| name.clone()).collect()))
    }

    fn run_record(&self, election: ElectionName) -> Answer<'_, Option<Vec<u8>>> {
        ready(Ok(self.store.state().run_records.get(&election).cloned()))
    }

    fn replace_run_record(
        &self,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: String,
    ) -> Answer<'_, bool> {
        let mut state = self.store.state();
        let is_unchanged = state.run_records.get(&election) == expected.as_ref();
        if is_unchanged {
            state.run_records.insert(election, record.into_bytes());
        }
        ready(Ok(is_unchanged))
    }

    fn take(&self, slot: Slot) -> Answer<'_, Slot> {
        let Slot { election, name, token } = slot;
        let command = Command::Take { election: election.clone(), token, slot: name };
        ready(refused(self.store.apply(command)).and_then(|outcome| match outcome {
            Outcome::Taken { slot: name, token } => Ok(Slot { election, name, token }),
            other => Err(StoreError::Refused { why: format!("it answered {other:?}") }),
        }))
    }

    fn slot(&self, election: ElectionName) -> Answer<'_, Option<Slot>> {
        let state = self.store.state();
        let slot = state.ledger.election(&election).and_then(|known| known.slot());
        let slot = slot.map(|(name, token)| (name.clone(), token));
        drop(state);
        ready(Ok(slot.map(|(name, token)| Slot { election, name, token })))
    }

    fn follow(&self, _election: ElectionName) {}

    fn unfollow(&self, _election: &ElectionName) {}

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(async {
            match self.hints.lock().await.recv().await {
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

    /// A candidate of a process of its own.
    async fn candidate(id: &str, process: u64) -> (Arc<dyn Backend>, Bid) {
        let (process, ttl) =
            (Incarnation::from_random(process), Ttl::new(Duration::from_secs(60)).unwrap());
        let url = String::from("mem://who-leaves").into();
        let connect = Connect { url, process, ttl, timeout: Duration::MAX, only_looks: false };
        let bid = Bid {
            session: SessionId { process, number: 1 },
            election: ElectionName::new("demo").unwrap(),
            candidate: CandidateId::new(id).unwrap(),
            value: Value::default(),
            ttl,
        };
        let (store, _) = super::connect(&connect).unwrap();
        store.open(bid.session, ttl).await.unwrap();
        (store, bid)
    }

    /// The second candidate asks to leave the queue, and is elected before the store hears that.
    #[tokio::test]
    async fn who_leaves_does_not_lead_on_without_knowing() {
        let ((first, one), (second, two)) = (candidate("one", 1).await, candidate("two", 2).await);
        let (other, three) = candidate("three", 3).await;
        let token = first.acquire(one.clone()).await.unwrap().token_of(one.session).unwrap();
        for (store, bid) in [(&second, &two), (&other, &three)] {
            assert_eq!(store.acquire(bid.clone()).await.unwrap().token_of(bid.session), None);
        }
        let Bid { session, election, ttl, .. } = one;
        first
            .release(Hold { session, election: election.clone(), token, ttl }, None)
            .await
            .unwrap();
        second.withdraw(two.session, election).await.unwrap();
        assert!(other.acquire(three.clone()).await.unwrap().token_of(three.session).is_some());
    }
}
