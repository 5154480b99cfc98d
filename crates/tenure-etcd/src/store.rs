//! The `Backend` implementation for etcd.

mod list;
mod records;

use core::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use prost::Message;
use tenure_core::{
    CandidateId, ElectionName, Revision, SessionId, Token, WallTime,
    backend::{
        AcquireRequest, Backend, Capabilities, Change, ElectionState, HeldLease, Hints, Record,
        RecordKind, RunRecords, Slot, StoreError, StoreFuture,
    },
    timing::Ttl,
};
use tenure_etcd_api::{
    COMPARE_TARGET_MOD, Compare, DeleteRangeRequest, Empty, KeyValue, LeaseGrantRequest,
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseRequest, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, PutRequest, RangeRequest, RangeResponse, RequestOp, SORT_ORDER_ASCEND,
    SORT_TARGET_CREATE, TxnRequest, TxnResponse,
};
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    claims::{Claim, Claims, ConfirmedWrite},
    client::{CallError, Client},
    grpc_proxy::{ProxyRenewals, extra_ttl_secs},
    keys::{Keys, lease_of},
    path,
    watch_filter::WatchFilter,
};

/// Maximum operations per transaction. etcd's default limit is 128.
const MAX_TXN_OPS: usize = 100;
/// Maximum attempts to update a slot that is being modified concurrently.
const MAX_CAS_ATTEMPTS: usize = 16;
/// Maximum number of held leases whose keys are verified per renewal.
const MAX_HOLDS_CHECKED: usize = 64;

/// State shared by the operations and the watch task.
#[derive(Debug)]
pub(crate) struct StoreState {
    pub(crate) client: Client,
    pub(crate) keys: Keys,
    pub(crate) hints: Mutex<Hints>,
    pub(crate) claims: Mutex<Claims>,
    pub(crate) watch_filter: Mutex<WatchFilter>,
    proxy_renewals: ProxyRenewals,
}

/// Elections on etcd.
#[derive(Debug)]
pub(crate) struct Etcd {
    shared: Arc<StoreState>,
    capabilities: Capabilities,
    /// Index of the first hold that the next renewal verifies.
    check_cursor: AtomicUsize,
    watch: JoinHandle<()>,
}

/// The head of an election's queue at a given revision.
struct QueueHead<'a> {
    kv: Option<&'a KeyValue>,
    count: i64,
    revision: i64,
}

fn wall_now() -> WallTime {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime::from_micros(u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX))
}

/// Converts an etcd revision, which is never negative.
fn to_unsigned(revision: i64) -> u64 {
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
            proxy_renewals: ProxyRenewals::default(),
        }
    }

    pub(crate) async fn txn(&self, operations: Vec<RequestOp>) -> Result<TxnResponse, CallError> {
        self.client.call(path::TXN, transaction(operations)).await
    }

    async fn delete(&self, key: Vec<u8>) -> Result<(), CallError> {
        self.txn(vec![delete_op(key)]).await.map(|_| ())
    }

    /// Deletes the key in the background if it is a stray key of this process.
    pub(crate) fn delete_if_stray(self: &Arc<Self>, key: &[u8]) -> bool {
        let stray = self.claims.lock().is_stray(&self.keys, key);
        if stray {
            let deletion = transaction(vec![delete_op(key.to_vec())]);
            let shared = Arc::clone(self);
            tokio::spawn(async move {
                shared.call_until_response::<_, TxnResponse>(path::TXN, deletion).await;
            });
        }
        stray
    }

    /// Deletes all of this process's stray keys after the watch may have missed events. Otherwise
    /// they would only be found by reading their elections. Waits for `delay` first, because etcd's
    /// leader, which serves lease queries, may lag slightly behind the other members.
    pub(crate) async fn delete_strays(self: Arc<Self>, delay: Duration) {
        let leases = self.claims.lock().leases();
        sleep(delay).await;
        for id in leases {
            let request = LeaseTimeToLiveRequest { id, keys: true };
            let response = self
                .call_until_response::<_, LeaseTimeToLiveResponse>(path::TIME_TO_LIVE, request)
                .await;
            for key in response.into_iter().flat_map(|response| response.keys) {
                self.delete_if_stray(&key);
            }
        }
    }

    /// Retries until etcd responds, without a deadline: a stray key whose session is alive would
    /// leave the election without a leader.
    async fn call_until_response<Req, Resp>(&self, path: &'static str, request: Req) -> Option<Resp>
    where
        Req: Message + Clone + 'static,
        Resp: Message + Default + 'static,
    {
        loop {
            match self.client.call(path, request.clone()).await {
                Ok(response) => return Some(response),
                Err(CallError::Rejected(status)) => {
                    tracing::warn!(%status, "etcd refused to clean up a stray key of this process");
                    return None;
                }
                // A certificate error fails immediately, so without a delay this loop would spin.
                Err(CallError::NoResponse(_) | CallError::Untrusted(_)) => {
                    sleep(self.client.attempt_timeout).await;
                }
            }
        }
    }

    async fn keep_alive(&self, session: SessionId) -> Result<bool, CallError> {
        if self.client.is_proxied() {
            return self.proxy_renewals.keep_alive(&self.client, lease_of(session)).await;
        }
        let request = LeaseRequest { id: lease_of(session) };
        let response: LeaseKeepAliveResponse = self.client.call(path::KEEP_ALIVE, request).await?;
        Ok(response.ttl > 0)
    }

    fn read_head_op(&self, election: &ElectionName) -> RequestOp {
        let (key, range_end) = self.keys.election_range(election);
        RequestOp::from(RangeRequest {
            key,
            range_end,
            limit: 1,
            sort_order: SORT_ORDER_ASCEND,
            sort_target: SORT_TARGET_CREATE,
            ..RangeRequest::default()
        })
    }

    /// Derives an election's state from the head of its queue. That key is the holder, and its create
    /// revision is the token. There is no holder if the key was not written by a candidate, or is a stray
    /// key: one that an ended candidacy of this process has left behind, and that is now deleted.
    fn election_state(
        self: &Arc<Self>,
        election: &ElectionName,
        head: &QueueHead<'_>,
    ) -> ElectionState {
        let head_key = head.kv.map(|kv| (kv.key.as_slice(), kv.create_revision));
        let (revision, stale) = self.watch_filter.lock().on_read(election, head_key, head.revision);
        if stale {
            self.hints.lock().changed(election.clone());
        }
        let holder = head.kv.and_then(|kv| {
            if self.delete_if_stray(&kv.key) {
                return None;
            }
            let Ok(record) = serde_json::from_slice::<Record>(&kv.value) else {
                let key = String::from_utf8_lossy(&kv.key);
                tracing::warn!(%key, "the first key in the queue was not written by a candidate");
                return None;
            };
            Some((
                record.session(),
                record.leader(Token::new(to_unsigned(kv.create_revision)), WallTime::default()),
            ))
        });
        ElectionState {
            holder,
            revision: Revision::new(to_unsigned(revision)),
            position: 1,
            again: None,
        }
    }

    async fn open(&self, session: SessionId, ttl: Ttl) -> Result<(), StoreError> {
        self.claims.lock().add_session(session);
        let ttl_secs = i64::try_from(ttl.get().as_millis().div_ceil(1000)).unwrap_or(i64::MAX);
        let ttl_secs = ttl_secs.saturating_add(extra_ttl_secs(&self.client).into());
        let request = LeaseGrantRequest { ttl: ttl_secs, id: lease_of(session) };
        let granted: Result<LeaseGrantResponse, _> = self.client.call(path::GRANT, request).await;
        match granted {
            Ok(granted) if granted.ttl >= ttl_secs => Ok(()),
            Ok(granted) => Err(StoreError::Refused {
                why: format!("requested a lease of {ttl_secs} s, but got {} s", granted.ttl),
            }),
            // An earlier attempt succeeded, but its response was lost.
            Err(error) if error.is_duplicate_lease() => match self.keep_alive(session).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(StoreError::Unavailable {
                    why: String::from("the lease of the first attempt has already expired"),
                }),
                Err(error) => Err(error.to_store_error()),
            },
            Err(error) => Err(error.to_store_error()),
        }
    }

    async fn close(&self, session: SessionId) -> Result<(), StoreError> {
        self.claims.lock().remove_session(session);
        let request = LeaseRequest { id: lease_of(session) };
        let result: Result<Empty, _> = self.client.call(path::REVOKE, request).await;
        match result {
            Err(error) if !error.is_unknown_lease() => Err(error.to_store_error()),
            _ => Ok(()),
        }
    }

    async fn acquire(
        self: &Arc<Self>,
        acquire: &AcquireRequest,
    ) -> Result<ElectionState, StoreError> {
        // Retry once if another client deleted the key.
        for _ in 0..2 {
            let claim = self.claims.lock().get_or_create(acquire, &self.keys, wall_now());
            let response = match self.txn(self.acquire_ops(acquire, &claim)).await {
                Ok(response) => response,
                Err(error) if error.is_unknown_lease() => {
                    self.claims.lock().remove_session(acquire.session);
                    return Err(StoreError::NoSession { session: acquire.session });
                }
                Err(error) => return Err(error.to_store_error()),
            };
            let revision = response.header.as_ref().map_or(0, |header| header.revision);
            let ranges: Vec<&RangeResponse> = response
                .responses
                .iter()
                .filter_map(|response| response.response_range.as_ref())
                .collect();
            let [own_kv, head] = ranges[..] else { return Err(unexpected_response()) };
            let Some(own_kv) = own_kv.kvs.first() else {
                self.claims.lock().remove(acquire.session, &acquire.election, &claim.key);
                continue;
            };
            let head = QueueHead { kv: head.kvs.first(), count: head.count, revision };
            return Ok(self.confirm_candidacy(acquire, &claim, own_kv, &head));
        }
        let reason =
            String::from("another client deletes this candidate's keys; who else uses the prefix?");
        Err(StoreError::Refused { why: reason })
    }

    /// Writes our key only if etcd may not have it yet, so that polling causes no writes. Our key
    /// and the queue head are read at the same revision, so a candidate cannot win with a deleted
    /// key.
    fn acquire_ops(&self, acquire: &AcquireRequest, claim: &Claim) -> Vec<RequestOp> {
        let put = claim.confirmed.is_none().then(|| {
            // Serializing strings and numbers cannot fail.
            let value = serde_json::to_vec(&claim.record).unwrap_or_default();
            PutRequest::new(claim.key.clone(), value, lease_of(acquire.session)).into()
        });
        put.into_iter()
            .chain([read_key_op(&claim.key), self.read_head_op(&acquire.election)])
            .collect()
    }

    fn confirm_candidacy(
        self: &Arc<Self>,
        acquire: &AcquireRequest,
        claim: &Claim,
        own_kv: &KeyValue,
        head: &QueueHead<'_>,
    ) -> ElectionState {
        // etcd reports only the length of the queue. A new key is last, so all others are ahead of it.
        // Later, the queue also has candidates behind it, so the position may shrink but never grows.
        let candidates_ahead = u32::try_from(head.count - 1).unwrap_or(u32::MAX).max(1);
        let position = claim
            .confirmed
            .map_or(candidates_ahead, |confirmed| confirmed.position.min(candidates_ahead));
        let confirmed = ConfirmedWrite { create_revision: own_kv.create_revision, position };
        self.claims.lock().confirm(acquire.session, &acquire.election, claim, confirmed);
        let mut state = self.election_state(&acquire.election, head);
        state.position = position;
        state
    }

    async fn withdraw(
        &self,
        session: SessionId,
        election: &ElectionName,
    ) -> Result<(), StoreError> {
        let key = self.claims.lock().mark_withdrawn(session, election);
        let Some(key) = key else { return Ok(()) };
        self.delete(key.clone()).await.map_err(|error| error.to_store_error())?;
        self.claims.lock().remove(session, election, &key);
        Ok(())
    }

    async fn release(&self, lease: &HeldLease) -> Result<bool, StoreError> {
        let held = self.key_of(lease).is_some();
        if held {
            self.withdraw(lease.session, &lease.election).await?;
        }
        Ok(held)
    }

    /// The key of a tenure that this session won.
    fn key_of(&self, lease: &HeldLease) -> Option<Vec<u8>> {
        let claims = self.claims.lock();
        let claim = claims.get(lease.session, &lease.election)?;
        let create_revision = claim.confirmed?.create_revision;
        (to_unsigned(create_revision) == lease.token.get()).then(|| claim.key.clone())
    }

    /// Returns the elections of those held tenures whose keys no longer exist.
    async fn find_lapsed(&self, leases: &[HeldLease]) -> Result<Vec<ElectionName>, StoreError> {
        let mut lapsed_elections = Vec::new();
        let mut pending = Vec::new();
        for lease in leases {
            match self.key_of(lease) {
                Some(key) => pending.push((lease, key)),
                None => lapsed_elections.push(lease.election.clone()),
            }
        }
        if pending.is_empty() {
            return Ok(lapsed_elections);
        }
        let operations = pending.iter().map(|(_, key)| read_key_op(key)).collect();
        let response = self.txn(operations).await.map_err(|error| error.to_store_error())?;
        for ((lease, key), response) in pending.iter().zip(&response.responses) {
            let own_kv = response.response_range.as_ref().and_then(|range| range.kvs.first());
            if own_kv.is_none_or(|own_kv| to_unsigned(own_kv.create_revision) != lease.token.get())
            {
                self.claims.lock().remove(lease.session, &lease.election, key);
                lapsed_elections.push(lease.election.clone());
            }
        }
        Ok(lapsed_elections)
    }

    async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, StoreError> {
        let request = RangeRequest { key: key.to_vec(), ..RangeRequest::default() };
        let response = self.txn(vec![RequestOp::from(request)]).await;
        let response = response.map_err(|error| error.to_store_error())?.responses.pop();
        Ok(response
            .and_then(|response| response.response_range)
            .ok_or_else(unexpected_response)?
            .kvs
            .pop())
    }

    /// Writes or deletes a key, unless it has changed since [`Self::get`] returned `previous`.
    async fn write_if_unchanged(
        &self,
        key: Vec<u8>,
        previous: Option<&KeyValue>,
        value: Option<String>,
    ) -> Result<bool, StoreError> {
        let mod_revision = previous.map_or(0, |previous| previous.mod_revision);
        let compare = Compare {
            target: COMPARE_TARGET_MOD,
            key: key.clone(),
            mod_revision,
            ..Compare::default()
        };
        let write = match value {
            Some(value) => PutRequest::new(key, value.into_bytes(), 0).into(),
            None => delete_op(key),
        };
        let request = TxnRequest { compare: vec![compare], ..transaction(vec![write]) };
        let response: Result<TxnResponse, _> = self.client.call(path::TXN, request).await;
        Ok(response.map_err(|error| error.to_store_error())?.succeeded)
    }

    async fn take_slot(&self, slot: &Slot) -> Result<Slot, StoreError> {
        let key = self.keys.slot(&slot.election);
        for _ in 0..MAX_CAS_ATTEMPTS {
            let stored = self.get(&key).await?;
            let previous = stored.as_ref().map(|kv| parse_slot(&slot.election, kv)).transpose()?;
            let updated = slot.clone().after(previous.clone());
            if previous.as_ref() == Some(&updated)
                || self
                    .write_if_unchanged(key.clone(), stored.as_ref(), Some(updated.to_text()))
                    .await?
            {
                return Ok(updated);
            }
        }
        let reason = format!("another client keeps changing the slots of {}", slot.election);
        Err(StoreError::Unavailable { why: reason })
    }

    async fn read_elections(
        self: &Arc<Self>,
        names: &[ElectionName],
    ) -> Result<Vec<ElectionState>, StoreError> {
        let mut states = Vec::new();
        for elections in names.chunks(MAX_TXN_OPS) {
            let operations = elections.iter().map(|election| self.read_head_op(election)).collect();
            let response = self.txn(operations).await.map_err(|error| error.to_store_error())?;
            let revision = response.header.as_ref().map_or(0, |header| header.revision);
            for (election, response) in elections.iter().zip(&response.responses) {
                let range = response.response_range.as_ref().ok_or_else(unexpected_response)?;
                let head = QueueHead { kv: range.kvs.first(), count: range.count, revision };
                states.push(self.election_state(election, &head));
            }
        }
        if states.len() == names.len() { Ok(states) } else { Err(unexpected_response()) }
    }
}

fn parse_slot(election: &ElectionName, stored: &KeyValue) -> Result<Slot, StoreError> {
    let text = core::str::from_utf8(&stored.value).ok();
    text.and_then(|text| Slot::from_text(election, text)).ok_or_else(|| StoreError::Refused {
        why: format!("{} does not contain a valid slot", String::from_utf8_lossy(&stored.key)),
    })
}

fn transaction(operations: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { success: operations, ..TxnRequest::default() }
}

fn delete_op(key: Vec<u8>) -> RequestOp {
    RequestOp::from(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}

fn read_key_op(key: &[u8]) -> RequestOp {
    RequestOp::from(RangeRequest { key: key.to_vec(), keys_only: true, ..RangeRequest::default() })
}

fn unexpected_response() -> StoreError {
    let reason = String::from("unexpected response format; is it etcd 3.4 or later?");
    StoreError::Refused { why: reason }
}

impl Etcd {
    pub(crate) fn new(
        shared: Arc<StoreState>,
        capabilities: Capabilities,
        watch: JoinHandle<()>,
    ) -> Self {
        Self { shared, capabilities, check_cursor: AtomicUsize::new(0), watch }
    }

    /// Picks the holds that this renewal verifies, round-robin if there are too many. The watch
    /// normally reports deleted keys; this check catches them when the watch is broken.
    fn holds_to_check(&self, leases: &[HeldLease]) -> Vec<HeldLease> {
        let count = leases.len().min(MAX_HOLDS_CHECKED);
        let start = self.check_cursor.fetch_add(count, Ordering::Relaxed);
        let rotation = leases.iter().cycle().skip(start % leases.len().max(1));
        rotation.take(count).cloned().collect()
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

    fn open(&self, session: SessionId, ttl: Ttl) -> StoreFuture<'_, ()> {
        Box::pin(self.shared.open(session, ttl))
    }

    fn close(&self, session: SessionId) -> StoreFuture<'_, ()> {
        Box::pin(self.shared.close(session))
    }

    fn acquire(&self, acquire: AcquireRequest) -> StoreFuture<'_, ElectionState> {
        Box::pin(async move { self.shared.acquire(&acquire).await })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.shared.withdraw(session, &election).await })
    }

    fn renew(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        let checked_holds = self.holds_to_check(&leases);
        Box::pin(async move {
            let (keep_alive_result, lapsed_elections) = tokio::join!(
                self.shared.keep_alive(session),
                self.shared.find_lapsed(&checked_holds)
            );
            match keep_alive_result {
                Ok(true) => lapsed_elections,
                Ok(false) => Err(StoreError::NoSession { session }),
                Err(error) => Err(error.to_store_error()),
            }
        })
    }

    fn release(&self, lease: HeldLease, _successor: Option<CandidateId>) -> StoreFuture<'_, bool> {
        Box::pin(async move { self.shared.release(&lease).await })
    }

    fn bury(&self, lease: HeldLease) -> StoreFuture<'_, ()> {
        Box::pin(self.shared.close(lease.session))
    }

    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>> {
        Box::pin(async move { self.shared.read_elections(&elections).await })
    }

    fn list(&self, prefix: String) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(async move { self.shared.list(&prefix).await })
    }

    fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(self.shared.read_record(kind, election))
    }

    fn list_records(&self, kind: RecordKind, prefix: String) -> StoreFuture<'_, RunRecords> {
        Box::pin(self.shared.list_records(kind, prefix))
    }

    fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> StoreFuture<'_, bool> {
        Box::pin(self.shared.swap_record(kind, election, expected, record))
    }

    fn slot(&self, election: ElectionName) -> StoreFuture<'_, Option<Slot>> {
        Box::pin(async move {
            let stored = self.shared.get(&self.shared.keys.slot(&election)).await?;
            Ok(stored.map(|kv| parse_slot(&election, &kv)).transpose()?.filter(Slot::is_claimed))
        })
    }

    fn take(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        Box::pin(async move { self.shared.take_slot(&slot).await })
    }

    fn follow(&self, election: ElectionName) {
        self.shared.watch_filter.lock().follow(election);
    }

    fn unfollow(&self, election: &ElectionName) {
        self.shared.watch_filter.lock().unfollow(election);
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(poll_fn(|cx| self.shared.hints.lock().poll(cx)))
    }
}
