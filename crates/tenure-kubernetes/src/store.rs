//! The [`Backend`] implementation.

use core::{future::poll_fn, num::NonZeroUsize, pin::Pin, time::Duration};
use std::{collections::BTreeMap, sync::Arc};

use futures_util::{StreamExt, TryStreamExt, future::join_all, stream};
use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use tenure_core::{
    CandidateId, ElectionName, SessionId, Token,
    backend::{
        AcquireRequest, Backend, Capabilities, Change, ElectionState, HeldLease, RecordKind,
        RunRecords, Slot, StoreError, StoreFuture,
        expiry_tracker::{CasOutcome, LeaseRequest},
    },
    timing::{RenewalMode, Ttl},
};
use tokio::sync::Semaphore;

use crate::{
    clock,
    leases::{LeaseEntry, Leases},
    object,
    publisher::Publisher,
    watch::Watches,
};

/// Maximum number of concurrent requests of one operation.
const MAX_CONCURRENT_REQUESTS: usize = 8;
/// Each Lease needs a request of its own, and an elector runs 16 reads at once. Larger batches would exceed the
/// pool of connections, and take the API server's capacity from renewals.
const MAX_READ_BATCH: NonZeroUsize = NonZeroUsize::new(2).unwrap();
/// Maximum number of Events in flight. Further ones are dropped.
const MAX_PENDING_EVENTS: usize = 2;

#[derive(Debug)]
pub(crate) struct Kubernetes {
    leases: Arc<Leases>,
    publishers: Vec<Publisher>,
    capabilities: Capabilities,
    watches: Mutex<Watches>,
    /// The elections that each session contends for and may hold, with the token once it is known.
    /// Kubernetes has no session object, so closing a session looks them up here.
    candidacies: Mutex<BTreeMap<(SessionId, ElectionName), Option<Token>>>,
    /// Limits the Events in flight. Closed if the Role does not allow creating Events.
    event_permits: Arc<Semaphore>,
}

impl Kubernetes {
    pub(crate) fn new(
        leases: Arc<Leases>,
        publishers: Vec<Publisher>,
        capabilities: Capabilities,
    ) -> Self {
        let event_permits = Arc::new(Semaphore::new(MAX_PENDING_EVENTS));
        Self {
            leases,
            publishers,
            capabilities,
            watches: Mutex::default(),
            candidacies: Mutex::default(),
            event_permits,
        }
    }

    async fn run(
        &self,
        election: &ElectionName,
        request: LeaseRequest,
    ) -> Result<CasOutcome, StoreError> {
        let mut outcome = self.leases.run(&self.leases.entry(election), request).await?;
        // No watch will report changes of this Lease, so ask the caller to poll.
        if !self.watches.lock().covers(election) {
            let poll_interval = self.leases.poll_interval();
            let poll_after = &mut outcome.state.again;
            *poll_after =
                Some(poll_after.map_or(poll_interval, |poll_after| poll_after.min(poll_interval)));
        }
        Ok(outcome)
    }

    async fn run_all(
        &self,
        requests: Vec<(ElectionName, LeaseRequest)>,
    ) -> Result<Vec<CasOutcome>, StoreError> {
        let operations = stream::iter(requests)
            .map(|(election, request)| async move { self.run(&election, request).await });
        operations.buffered(MAX_CONCURRENT_REQUESTS).try_collect().await
    }

    async fn release_candidacy(
        &self,
        session: SessionId,
        election: ElectionName,
        token: Option<Token>,
        successor: Option<CandidateId>,
    ) -> Result<bool, StoreError> {
        let key = (session, election);
        let release = self.run(&key.1, LeaseRequest::Release(session, token, successor));
        let held_token = token.or_else(|| self.candidacies.lock().get(&key).copied().flatten());
        let (outcome, ()) = tokio::join!(release, self.retract(&key.1, held_token));
        let released = outcome?.written;
        let mut candidacies = self.candidacies.lock();
        // A late release must not remove the session's newer tenure.
        if candidacies.get(&key).is_some_and(|known_token| *known_token == held_token) {
            candidacies.remove(&key);
        }
        Ok(released)
    }

    async fn retract(&self, election: &ElectionName, token: Option<Token>) {
        if let Some(token) = token {
            join_all(self.publishers.iter().map(|publisher| publisher.retract(election, token)))
                .await;
        }
    }

    /// A session that holds no Lease has nothing to write. Only check that the server responds,
    /// unless a recent response or watch event has shown that.
    async fn renew_idle_session(&self) -> Result<(), StoreError> {
        match self.leases.any_followed() {
            _ if self.leases.api.had_contact_within(self.leases.ttl.get() / 3) => {}
            Some(entry) => ignore_refusal(self.leases.run(&entry, LeaseRequest::Look).await)?,
            None => drop(self.leases.api.get("/version").await?),
        }
        // Wait for the acquisitions in flight. The store adapter retries an acquisition if a later
        // renewal completes first, so with slow writes and fast reads it would retry forever.
        self.leases.acquisitions.closed().await;
        Ok(())
    }

    /// Records an Event for `kubectl describe`, on a best-effort basis.
    fn record_event(&self, entry: &LeaseEntry, acquire: &AcquireRequest, token: Token) {
        let Ok(permit) = Arc::clone(&self.event_permits).try_acquire_owned() else { return };
        let Some(lease) = entry.expiry.lock().lease().map(|lease| Arc::clone(&lease.document))
        else {
            return;
        };
        let leases = Arc::clone(&self.leases);
        let now = object::format_time(clock::lease_timestamp());
        let event = json!({
            "metadata": {"generateName": format!("{:.50}", entry.name.replace('.', "-")) + "-"},
            "involvedObject": {
                "apiVersion": "coordination.k8s.io/v1",
                "kind": "Lease",
                "namespace": leases.namespace,
                "name": entry.name,
                "uid": lease["metadata"]["uid"],
            },
            "type": "Normal",
            "reason": "LeaderElection",
            "message": format!("{} became leader with token {token}", acquire.candidate),
            "source": {"component": "tenure"},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        });
        tokio::spawn(async move {
            let path = format!("/api/v1/namespaces/{}/events", leases.namespace);
            let response = leases.api.call(Method::POST, &path, Some(&event)).await;
            if response.is_ok_and(|response| response.status == StatusCode::FORBIDDEN) {
                permit.semaphore().close();
            }
        });
    }
}

/// Treats a refusal as success: the server did respond.
fn ignore_refusal<T>(result: Result<T, StoreError>) -> Result<(), StoreError> {
    match result {
        Ok(_) | Err(StoreError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

impl Backend for Kubernetes {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    /// Writes get a whole TTL. An admission webhook that hangs delays every write by its own timeout, while
    /// reads stay fast.
    fn write_timeout(&self) -> Option<Duration> {
        Some(self.leases.ttl.get())
    }

    fn renewal_mode(&self) -> RenewalMode {
        RenewalMode::Sequential
    }

    fn open(&self, session: SessionId, _: Ttl) -> StoreFuture<'_, ()> {
        // Keep the previous session's entries, because it may still be closed. The leases of older
        // sessions expire.
        self.candidacies
            .lock()
            .retain(|(owner, _), _| owner.number.saturating_add(1) >= session.number);
        Box::pin(async { Ok(()) })
    }

    fn close(&self, session: SessionId) -> StoreFuture<'_, ()> {
        let elections: Vec<_> =
            self.candidacies.lock().keys().filter(|key| key.0 == session).cloned().collect();
        let releases = stream::iter(elections)
            .map(move |(_, election)| self.release_candidacy(session, election, None, None));
        Box::pin(async move {
            // One refused release must not prevent the others.
            let results: Vec<_> =
                releases.buffer_unordered(MAX_CONCURRENT_REQUESTS).collect().await;
            results.into_iter().try_for_each(ignore_refusal)
        })
    }

    fn acquire(&self, acquire: AcquireRequest) -> StoreFuture<'_, ElectionState> {
        Box::pin(async move {
            self.publishers.iter().try_for_each(|publisher| publisher.bind(&acquire.election))?;
            let key = (acquire.session, acquire.election.clone());
            self.candidacies.lock().entry(key.clone()).or_default();
            let state =
                self.run(&acquire.election, LeaseRequest::Acquire(acquire.clone())).await?.state;
            if let Some(token) = state.token_of(acquire.session)
                && self.candidacies.lock().insert(key, Some(token)) != Some(Some(token))
            {
                self.record_event(&self.leases.entry(&acquire.election), &acquire, token);
                self.publishers.iter().for_each(|publisher| publisher.publish(token));
            }
            Ok(state)
        })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> StoreFuture<'_, ()> {
        // A grant whose response was lost would block the others for a lease.
        Box::pin(async move {
            ignore_refusal(self.release_candidacy(session, election, None, None).await)
        })
    }

    fn renew(&self, _: SessionId, leases: Vec<HeldLease>) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(async move {
            if leases.is_empty() {
                return self.renew_idle_session().await.map(|()| Vec::new());
            }
            let requested_at = tenure_clock::now();
            let requests = leases.iter().map(|lease| {
                (lease.election.clone(), LeaseRequest::Renew(lease.clone(), requested_at))
            });
            let outcomes = self.run_all(requests.collect()).await?;
            let mut lapsed_elections = Vec::new();
            for (lease, outcome) in leases.into_iter().zip(outcomes) {
                if outcome.written {
                    self.publishers.iter().for_each(|publisher| publisher.publish(lease.token));
                } else {
                    lapsed_elections.push(lease.election);
                }
            }
            Ok(lapsed_elections)
        })
    }

    fn release(&self, lease: HeldLease, successor: Option<CandidateId>) -> StoreFuture<'_, bool> {
        Box::pin(self.release_candidacy(
            lease.session,
            lease.election,
            Some(lease.token),
            successor,
        ))
    }

    fn bury(&self, lease: HeldLease) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.release(lease, None).await.map(drop) })
    }

    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>> {
        let requests =
            elections.into_iter().map(|election| (election, LeaseRequest::Look)).collect();
        Box::pin(async move {
            Ok(self.run_all(requests).await?.into_iter().map(|outcome| outcome.state).collect())
        })
    }

    fn max_read_batch(&self) -> NonZeroUsize {
        MAX_READ_BATCH
    }

    fn list(&self, prefix: String) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(self.leases.list(prefix, |election, _| Some(election)))
    }

    fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(self.leases.read_record(kind, election))
    }

    fn list_records(&self, kind: RecordKind, prefix: String) -> StoreFuture<'_, RunRecords> {
        Box::pin(self.leases.list_records(kind, prefix))
    }

    fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> StoreFuture<'_, bool> {
        Box::pin(self.leases.swap_record(kind, election, expected, record))
    }

    fn take(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        Box::pin(async move {
            let recorded = self.run(&slot.election, LeaseRequest::Take(slot.clone())).await?.slot;
            recorded.ok_or_else(|| crate::dial::unavailable(&"the slot was removed from the Lease"))
        })
    }

    fn slot(&self, election: ElectionName) -> StoreFuture<'_, Option<Slot>> {
        Box::pin(async move { Ok(self.run(&election, LeaseRequest::Look).await?.slot) })
    }

    fn request_handover(
        &self,
        election: ElectionName,
        if_token: Option<Token>,
    ) -> Option<StoreFuture<'_, Option<Token>>> {
        Some(Box::pin(self.leases.request_handover(election, if_token)))
    }

    fn handover_requested(&self, election: &ElectionName) -> Option<Token> {
        *self.leases.entry(election).handover_token.lock()
    }

    fn missing_permissions(&self, election: ElectionName) -> StoreFuture<'_, Vec<String>> {
        Box::pin(self.leases.missing_permissions(election))
    }

    fn follow(&self, election: ElectionName) {
        self.watches.lock().add(&self.leases, &self.leases.follow(&election));
    }

    fn unfollow(&self, election: &ElectionName) {
        self.leases.unfollow(election);
        self.watches.lock().remove(election, self.leases.any_followed().is_none());
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(poll_fn(|cx| self.leases.hints.lock().poll(cx)))
    }
}
