//! The port, on etcd.

mod runs;

use core::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};

use prost::Message;
use tenure_core::{
    CandidateId, ElectionName, Revision, SessionId, Token, WallTime,
    backend::{
        Answer, Backend, Bid, Capabilities, Change, Hints, Hold, Holding, Record, Slot, StoreError,
    },
    timing::Ttl,
};
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    claims::{Candidacy, Claim, Claims},
    client::{Client, Failure},
    keys::{Keys, lease_of},
    watch_filter::WatchFilter,
    wire::{
        ASCEND, BY_CREATION, Compare, DeleteRequest, GrantRequest, GrantResponse, KeepAliveRequest,
        KeepAliveResponse, KeyValue, MODIFIED, Operation, PutRequest, RangeRequest, RangeResponse,
        RequestOp, RevokeRequest, RevokeResponse, TimeToLiveRequest, TimeToLiveResponse,
        TxnRequest, TxnResponse, path,
    },
};

/// Operations in one transaction; etcd allows 128 unless told otherwise.
const BATCH: usize = 100;
/// Keys in one answer: well below the 4 MiB that a client takes.
const PAGE: i64 = 5000;
/// Of a change to a slot that somebody else changes at the same time.
const ATTEMPTS: usize = 16;
/// Holds whose keys are looked at with each renewal.
const CHECKED: usize = 64;

/// What the operations and the watch share.
#[derive(Debug)]
pub(crate) struct StoreState {
    pub(crate) client: Client,
    pub(crate) keys: Keys,
    hints: Mutex<Hints>,
    claims: Mutex<Claims>,
    watch_filter: Mutex<WatchFilter>,
}

/// Elections on etcd.
#[derive(Debug)]
pub(crate) struct Etcd {
    shared: Arc<StoreState>,
    capabilities: Capabilities,
    /// Where the next renewal begins to look at keys.
    check_from: AtomicUsize,
    watch: JoinHandle<()>,
}

/// How the first candidate of an election stands at a revision.
struct QueueHead<'a> {
    kv: Option<&'a KeyValue>,
    count: i64,
    revision: i64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn wall() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime::from_micros(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// Revisions of etcd are never negative.
fn number(revision: i64) -> u64 {
    u64::try_from(revision).unwrap_or(0)
}

impl StoreState {
    pub(crate) fn new(client: Client, keys: Keys) -> Self {
        Self {
            client,
            keys,
            hints: Mutex::default(),
            claims: Mutex::default(),
            watch_filter: Mutex::default(),
        }
    }

    pub(crate) fn claims(&self) -> MutexGuard<'_, Claims> {
        lock(&self.claims)
    }

    pub(crate) fn hints(&self) -> MutexGuard<'_, Hints> {
        lock(&self.hints)
    }

    pub(crate) fn watch_filter(&self) -> MutexGuard<'_, WatchFilter> {
        lock(&self.watch_filter)
    }

    pub(crate) async fn txn(&self, asks: Vec<Operation>) -> Result<TxnResponse, Failure> {
        self.client.call(path::TXN, transaction(asks)).await
    }

    async fn delete(&self, key: Vec<u8>) -> Result<(), Failure> {
        self.txn(vec![Operation::Delete(DeleteRequest { key })]).await.map(|_| ())
    }

    /// Deletes a key of this process that nobody wants.
    pub(crate) fn delete_if_stray(self: &Arc<Self>, key: &[u8]) -> bool {
        let stray = self.claims().is_stray(&self.keys, key);
        if stray {
            let deletion =
                transaction(vec![Operation::Delete(DeleteRequest { key: key.to_vec() })]);
            let shared = Arc::clone(self);
            tokio::spawn(async move {
                shared.insist::<_, TxnResponse>(path::TXN, deletion).await;
            });
        }
        stray
    }

    /// Deletes all stray keys of this process, after some may have been written unseen: without a
    /// watch, only a look at their elections would find them. etcd's leader, which knows the
    /// leases, may be a moment behind the other members, so it is asked after a `pause`.
    pub(crate) async fn delete_strays(self: Arc<Self>, pause: Duration) {
        let leases = self.claims().leases();
        sleep(pause).await;
        for id in leases {
            let ask = TimeToLiveRequest { id, keys: true };
            let answer = self.insist::<_, TimeToLiveResponse>(path::TIME_TO_LIVE, ask).await;
            for key in answer.into_iter().flat_map(|answer| answer.keys) {
                self.delete_if_stray(&key);
            }
        }
    }

    /// Asks until etcd has answered, however long that takes: as long as a key that nobody wants is
    /// there and its session lives, the election would stay without a leader.
    async fn insist<Q, A>(&self, path: &'static str, ask: Q) -> Option<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        loop {
            match self.client.call(path, ask.clone()).await {
                Ok(answer) => return Some(answer),
                Err(Failure::Answered(status)) => {
                    tracing::warn!(%status, "etcd refuses to rid itself of a key of this process");
                    return None;
                }
                // An untrusted certificate fails at once: without a pause this loop would spin.
                Err(Failure::Silent(_) | Failure::Untrusted(_)) => {
                    sleep(self.client.attempt).await;
                }
            }
        }
    }

    async fn keep_alive(&self, session: SessionId) -> Result<bool, Failure> {
        let ask = KeepAliveRequest { id: lease_of(session) };
        let answer: KeepAliveResponse = self.client.call(path::KEEP_ALIVE, ask).await?;
        Ok(answer.ttl > 0)
    }

    fn ask_first(&self, election: &ElectionName) -> Operation {
        let (key, range_end) = self.keys.election(election);
        Operation::Range(RangeRequest {
            key,
            range_end,
            limit: 1,
            sort_order: ASCEND,
            sort_target: BY_CREATION,
            keys_only: false,
        })
    }

    /// What the first of the queue means for an election. `asks` is the candidacy that asks.
    fn holding(self: &Arc<Self>, election: &ElectionName, first: &QueueHead<'_>) -> Holding {
        let at = first.kv.map(|kv| (kv.key.as_slice(), kv.create_revision));
        let (revision, passed) = self.watch_filter().answered(election, at, first.revision);
        if passed {
            self.hints().changed(election.clone());
        }
        let holder = first.kv.and_then(|kv| {
            if self.delete_if_stray(&kv.key) {
                return None;
            }
            let Ok(record) = serde_json::from_slice::<Record>(&kv.value) else {
                let key = String::from_utf8_lossy(&kv.key);
                tracing::warn!(%key, "no candidate wrote this key, and it is first in the queue");
                return None;
            };
            Some((
                record.session(),
                record.leader(Token::new(number(kv.create_revision)), WallTime::default()),
            ))
        });
        Holding { holder, revision: Revision::new(number(revision)), position: 1, again: None }
    }

    async fn open(&self, session: SessionId, ttl: Ttl) -> Result<(), StoreError> {
        self.claims().opens(session);
        let asked = i64::try_from(ttl.get().as_millis().div_ceil(1000)).unwrap_or(i64::MAX);
        let ask = GrantRequest { ttl: asked, id: lease_of(session) };
        let granted: Result<GrantResponse, _> = self.client.call(path::GRANT, ask).await;
        match granted {
            Ok(granted) if granted.ttl >= asked => Ok(()),
            Ok(granted) => Err(StoreError::Refused {
                why: format!("it grants {} s when asked for a lease of {asked} s", granted.ttl),
            }),
            // An earlier attempt, whose answer was lost.
            Err(failure) if failure.is_known_lease() => match self.keep_alive(session).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(StoreError::Unavailable {
                    why: String::from("the lease of the first attempt has run out already"),
                }),
                Err(failure) => Err(failure.told()),
            },
            Err(failure) => Err(failure.told()),
        }
    }

    async fn close(&self, session: SessionId) -> Result<(), StoreError> {
        self.claims().closes(session);
        let ask = RevokeRequest { id: lease_of(session) };
        let revoked: Result<RevokeResponse, _> = self.client.call(path::REVOKE, ask).await;
        match revoked {
            Err(failure) if !failure.is_unknown_lease() => Err(failure.told()),
            _ => Ok(()),
        }
    }

    async fn acquire(self: &Arc<Self>, bid: &Bid) -> Result<Holding, StoreError> {
        // Twice when somebody has deleted the key.
        for _ in 0..2 {
            let claim = self.claims().of(bid, &self.keys, wall());
            let answer = match self.txn(self.ask_acquire(bid, &claim)).await {
                Ok(answer) => answer,
                Err(failure) if failure.is_unknown_lease() => {
                    self.claims().closes(bid.session);
                    return Err(StoreError::NoSession { session: bid.session });
                }
                Err(failure) => return Err(failure.told()),
            };
            let revision = answer.header.as_ref().map_or(0, |header| header.revision);
            let ranges: Vec<&RangeResponse> =
                answer.responses.iter().filter_map(|answer| answer.range.as_ref()).collect();
            let [own, first] = ranges[..] else { return Err(strange()) };
            let Some(own) = own.kvs.first() else {
                self.claims().end(bid.session, &bid.election, &claim.key);
                continue;
            };
            let first = QueueHead { kv: first.kvs.first(), count: first.count, revision };
            return Ok(self.joined(bid, &claim, own, &first));
        }
        let why =
            String::from("another client deletes this candidate's keys; who else uses the prefix?");
        Err(StoreError::Refused { why })
    }

    /// The own key is written only when etcd may not have it: a waiter that asks again costs
    /// nobody a write. The own key and the first one are read at the same revision, so that
    /// nobody wins with a key that is gone.
    fn ask_acquire(&self, bid: &Bid, claim: &Claim) -> Vec<Operation> {
        let put = claim.joined.is_none().then(|| {
            // A record of names and numbers is always JSON.
            let value = serde_json::to_vec(&claim.record).unwrap_or_default();
            Operation::Put(PutRequest {
                key: claim.key.clone(),
                value,
                lease: lease_of(bid.session),
            })
        });
        put.into_iter().chain([ask_own(&claim.key), self.ask_first(&bid.election)]).collect()
    }

    fn joined(
        self: &Arc<Self>,
        bid: &Bid,
        claim: &Claim,
        own: &KeyValue,
        first: &QueueHead<'_>,
    ) -> Holding {
        let ahead = u32::try_from(first.count - 1).unwrap_or(u32::MAX).max(1);
        let position = claim.joined.map_or(ahead, |joined| joined.position.min(ahead));
        let joined = Candidacy { created: own.create_revision, position };
        self.claims().joined(bid.session, &bid.election, claim, joined);
        let mut holding = self.holding(&bid.election, first);
        holding.position = position;
        holding
    }

    async fn withdraw(
        &self,
        session: SessionId,
        election: &ElectionName,
    ) -> Result<(), StoreError> {
        let key = self.claims().leaves(session, election);
        let Some(key) = key else { return Ok(()) };
        self.delete(key.clone()).await.map_err(|failure| failure.told())?;
        self.claims().end(session, election, &key);
        Ok(())
    }

    async fn release(&self, hold: &Hold) -> Result<bool, StoreError> {
        let held = self.key_of(hold).is_some();
        if held {
            self.withdraw(hold.session, &hold.election).await?;
        }
        Ok(held)
    }

    /// The key of a tenure that this session won.
    fn key_of(&self, hold: &Hold) -> Option<Vec<u8>> {
        let claims = self.claims();
        let claim = claims.get(hold.session, &hold.election)?;
        let created = claim.joined?.created;
        (number(created) == hold.token.get()).then(|| claim.key.clone())
    }

    /// The elections of the holds whose keys are gone.
    async fn lapsed(&self, holds: &[Hold]) -> Result<Vec<ElectionName>, StoreError> {
        let (mut lapsed, mut asked) = (Vec::new(), Vec::new());
        for hold in holds {
            match self.key_of(hold) {
                Some(key) => asked.push((hold, key)),
                None => lapsed.push(hold.election.clone()),
            }
        }
        if asked.is_empty() {
            return Ok(lapsed);
        }
        let asks = asked.iter().map(|(_, key)| ask_own(key)).collect();
        let answer = self.txn(asks).await.map_err(|failure| failure.told())?;
        for ((hold, key), answer) in asked.iter().zip(&answer.responses) {
            let own = answer.range.as_ref().and_then(|range| range.kvs.first());
            if own.is_none_or(|own| number(own.create_revision) != hold.token.get()) {
                self.claims().end(hold.session, &hold.election, key);
                lapsed.push(hold.election.clone());
            }
        }
        Ok(lapsed)
    }

    async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, StoreError> {
        let request = RangeRequest { key: key.to_vec(), ..RangeRequest::default() };
        let response = self.txn(vec![Operation::Range(request)]).await;
        let response = response.map_err(|failure| failure.told())?.responses.pop();
        Ok(response.and_then(|response| response.range).ok_or_else(strange)?.kvs.pop())
    }

    /// Writes a key unless it has changed since `read` was returned by [`Self::get`].
    async fn put_if_unchanged(
        &self,
        key: Vec<u8>,
        read: Option<&KeyValue>,
        value: String,
    ) -> Result<bool, StoreError> {
        let mod_revision = read.map_or(0, |read| read.mod_revision);
        let compare = vec![Compare { target: MODIFIED, key: key.clone(), mod_revision }];
        let put = PutRequest { key, value: value.into_bytes(), lease: 0 };
        let request = TxnRequest { compare, success: vec![RequestOp::from(Operation::Put(put))] };
        let response: Result<TxnResponse, _> = self.client.call(path::TXN, request).await;
        Ok(response.map_err(|failure| failure.told())?.succeeded)
    }

    async fn take(&self, slot: &Slot) -> Result<Slot, StoreError> {
        let key = self.keys.slot(&slot.election);
        for _ in 0..ATTEMPTS {
            let stored = self.get(&key).await?;
            let before = stored.as_ref().map(|stored| {
                let text = core::str::from_utf8(&stored.value).ok();
                text.and_then(|text| Slot::from_text(&slot.election, text)).ok_or_else(strange)
            });
            let before = before.transpose()?;
            let taken = slot.clone().after(before.clone());
            if before.as_ref() == Some(&taken)
                || self.put_if_unchanged(key.clone(), stored.as_ref(), taken.to_text()).await?
            {
                return Ok(taken);
            }
        }
        let why = format!("another client keeps changing the slots of {}", slot.election);
        Err(StoreError::Refused { why })
    }

    /// The elections that somebody contends for, and those of which a slot was taken: nothing is
    /// left of others.
    async fn list(&self, prefix: &str) -> Result<Vec<ElectionName>, StoreError> {
        let (mut key, range_end) = self.keys.beginning(prefix);
        let mut elections = BTreeSet::new();
        loop {
            let ask = RangeRequest {
                key: core::mem::take(&mut key),
                range_end: range_end.clone(),
                limit: PAGE,
                keys_only: true,
                ..RangeRequest::default()
            };
            let answer =
                self.txn(vec![Operation::Range(ask)]).await.map_err(|failure| failure.told())?;
            let range = answer.responses.first().and_then(|answer| answer.range.as_ref());
            let keys = &range.ok_or_else(strange)?.kvs;
            elections.extend(keys.iter().filter_map(|kv| self.keys.named(&kv.key)));
            match keys.last() {
                Some(last) if i64::try_from(keys.len()).is_ok_and(|count| count >= PAGE) => {
                    // The next one after it.
                    key.extend(last.key.iter().chain(&[0]));
                }
                _ => return Ok(elections.into_iter().collect()),
            }
        }
    }

    async fn look(self: &Arc<Self>, all: &[ElectionName]) -> Result<Vec<Holding>, StoreError> {
        let mut holdings = Vec::new();
        for elections in all.chunks(BATCH) {
            let asks = elections.iter().map(|election| self.ask_first(election)).collect();
            let answer = self.txn(asks).await.map_err(|failure| failure.told())?;
            let revision = answer.header.as_ref().map_or(0, |header| header.revision);
            for (election, answer) in elections.iter().zip(&answer.responses) {
                let range = answer.range.as_ref().ok_or_else(strange)?;
                let first = QueueHead { kv: range.kvs.first(), count: range.count, revision };
                holdings.push(self.holding(election, &first));
            }
        }
        if holdings.len() == all.len() { Ok(holdings) } else { Err(strange()) }
    }
}

fn transaction(asks: Vec<Operation>) -> TxnRequest {
    let success = asks.into_iter().map(RequestOp::from).collect();
    TxnRequest { success, compare: Vec::new() }
}

fn ask_own(key: &[u8]) -> Operation {
    Operation::Range(RangeRequest { key: key.to_vec(), keys_only: true, ..RangeRequest::default() })
}

fn strange() -> StoreError {
    let why =
        String::from("its answer has not the form that was asked for; is it etcd 3.4 or later?");
    StoreError::Refused { why }
}

impl Etcd {
    pub(crate) fn new(
        shared: Arc<StoreState>,
        capabilities: Capabilities,
        watch: JoinHandle<()>,
    ) -> Self {
        Self { shared, capabilities, check_from: AtomicUsize::new(0), watch }
    }

    /// The holds whose keys this renewal looks at: all of them, or each in its turn. The watch
    /// tells of every key that is deleted; this finds it also when the watch is broken.
    fn to_check(&self, holds: &[Hold]) -> Vec<Hold> {
        let count = holds.len().min(CHECKED);
        let from = self.check_from.fetch_add(count, Ordering::Relaxed);
        let turn = holds.iter().cycle().skip(from % holds.len().max(1));
        turn.take(count).cloned().collect()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.watch.abort();
    }
}

impl Backend for Etcd {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn open(&self, session: SessionId, ttl: Ttl) -> Answer<'_, ()> {
        Box::pin(self.shared.open(session, ttl))
    }

    fn close(&self, session: SessionId) -> Answer<'_, ()> {
        Box::pin(self.shared.close(session))
    }

    fn acquire(&self, bid: Bid) -> Answer<'_, Holding> {
        Box::pin(async move { self.shared.acquire(&bid).await })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> Answer<'_, ()> {
        Box::pin(async move { self.shared.withdraw(session, &election).await })
    }

    fn renew(&self, session: SessionId, holds: Vec<Hold>) -> Answer<'_, Vec<ElectionName>> {
        let checked = self.to_check(&holds);
        Box::pin(async move {
            let (kept, lapsed) =
                tokio::join!(self.shared.keep_alive(session), self.shared.lapsed(&checked));
            match kept {
                Ok(true) => lapsed,
                Ok(false) => Err(StoreError::NoSession { session }),
                Err(failure) => Err(failure.told()),
            }
        })
    }

    fn release(&self, hold: Hold, _successor: Option<CandidateId>) -> Answer<'_, bool> {
        Box::pin(async move { self.shared.release(&hold).await })
    }

    fn bury(&self, hold: Hold) -> Answer<'_, ()> {
        Box::pin(self.shared.close(hold.session))
    }

    fn look(&self, elections: Vec<ElectionName>) -> Answer<'_, Vec<Holding>> {
        Box::pin(async move { self.shared.look(&elections).await })
    }

    fn list(&self, prefix: String) -> Answer<'_, Vec<ElectionName>> {
        Box::pin(async move { self.shared.list(&prefix).await })
    }

    fn run_record(&self, election: ElectionName) -> Answer<'_, Option<Vec<u8>>> {
        Box::pin(async move { self.shared.run_record(&election).await })
    }

    fn replace_run_record(
        &self,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: String,
    ) -> Answer<'_, bool> {
        Box::pin(async move { self.shared.replace_run_record(&election, expected, record).await })
    }

    fn take(&self, slot: Slot) -> Answer<'_, Slot> {
        Box::pin(async move { self.shared.take(&slot).await })
    }

    fn follow(&self, election: ElectionName) {
        self.shared.watch_filter().follow(election);
    }

    fn unfollow(&self, election: &ElectionName) {
        self.shared.watch_filter().unfollow(election);
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(poll_fn(|cx| self.shared.hints().poll(cx)))
    }
}
