//! The [`Backend`] implementation.

use core::{future::poll_fn, pin::Pin, time::Duration};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use futures_util::{StreamExt, TryStreamExt, future::join_all, stream};
use hyper::{Method, StatusCode};
use serde_json::json;
use tenure_core::{
    CandidateId, ElectionName, SessionId, Token,
    backend::{
        Answer, Backend, Bid, Capabilities, Change, Hold, Holding, Slot, StoreError,
        judge::{CasOutcome, LeaseRequest},
    },
    timing::Ttl,
};
use tokio::sync::Semaphore;

use crate::{
    api::lock,
    clock,
    leases::{LeaseEntry, Leases},
    object,
    publisher::Publisher,
    watch::Watches,
};

/// Maximum number of concurrent requests of one operation.
const MAX_CONCURRENT_REQUESTS: usize = 8;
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
    /// Closed when the Role allows no events.
    events: Arc<Semaphore>,
}

impl Kubernetes {
    pub(crate) fn new(
        leases: Arc<Leases>,
        publishers: Vec<Publisher>,
        capabilities: Capabilities,
    ) -> Self {
        let events = Arc::new(Semaphore::new(MAX_PENDING_EVENTS));
        Self {
            leases,
            publishers,
            capabilities,
            watches: Mutex::default(),
            candidacies: Mutex::default(),
            events,
        }
    }

    async fn run(
        &self,
        election: &ElectionName,
        request: LeaseRequest,
    ) -> Result<CasOutcome, StoreError> {
        let mut verdict = self.leases.run(&self.leases.entry(election), request).await?;
        if !lock(&self.watches).covers(election) {
            let poll = self.leases.poll();
            let again = &mut verdict.holding.again;
            *again = Some(again.map_or(poll, |again| again.min(poll)));
        }
        Ok(verdict)
    }

    async fn run_all(
        &self,
        requests: Vec<(ElectionName, LeaseRequest)>,
    ) -> Result<Vec<CasOutcome>, StoreError> {
        let operations = stream::iter(requests)
            .map(|(election, request)| async move { self.run(&election, request).await });
        operations.buffered(MAX_CONCURRENT_REQUESTS).try_collect().await
    }

    async fn end(
        &self,
        session: SessionId,
        election: ElectionName,
        token: Option<Token>,
        successor: Option<CandidateId>,
    ) -> Result<bool, StoreError> {
        let key = (session, election);
        let release = self.run(&key.1, LeaseRequest::Release(session, token, successor));
        let held = token.or_else(|| lock(&self.candidacies).get(&key).copied().flatten());
        let (verdict, ()) = tokio::join!(release, self.retract(&key.1, held));
        let released = verdict?.written;
        let mut candidacies = lock(&self.candidacies);
        // A late release must not remove the session's newer tenure.
        if candidacies.get(&key).is_some_and(|known| *known == held) {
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

    /// A session that holds nothing has nothing to write. It only checks that the server responds,
    /// unless a response or an event of a watch has just shown that.
    async fn renew_idle_session(&self) -> Result<(), StoreError> {
        match self.leases.any_followed() {
            _ if self.leases.api.had_contact_within(self.leases.ttl.get() / 3) => {}
            Some(entry) => ignore_refusal(self.leases.run(&entry, LeaseRequest::Look).await)?,
            None => drop(self.leases.api.get("/version").await?),
        }
        // The registrar repeats a grant that a later renewal has overtaken: where writes are slow
        // and reads are not, it would do so for ever.
        self.leases.acquisitions.closed().await;
        Ok(())
    }

    /// Records an Event for `kubectl describe`, on a best-effort basis.
    fn record_event(&self, entry: &LeaseEntry, bid: &Bid, token: Token) {
        let Ok(permit) = Arc::clone(&self.events).try_acquire_owned() else { return };
        let Some(lease) = lock(&entry.judge).lease().map(|lease| Arc::clone(&lease.document))
        else {
            return;
        };
        let leases = Arc::clone(&self.leases);
        let now = object::time_text(clock::stamp());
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
            "message": format!("{} became leader with token {token}", bid.candidate),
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

    /// A hanging admission webhook delays every write by its timeout, and no read.
    fn write_timeout(&self) -> Option<Duration> {
        Some(self.leases.ttl.get())
    }

    fn open(&self, session: SessionId, _: Ttl) -> Answer<'_, ()> {
        // The previous session may still be closed. The leases of older ones expire.
        lock(&self.candidacies).retain(|(of, _), _| of.number.saturating_add(1) >= session.number);
        Box::pin(async { Ok(()) })
    }

    fn close(&self, session: SessionId) -> Answer<'_, ()> {
        let elections: Vec<_> =
            lock(&self.candidacies).keys().filter(|key| key.0 == session).cloned().collect();
        let ends = stream::iter(elections)
            .map(move |(_, election)| self.end(session, election, None, None));
        Box::pin(async move {
            // One refused release must not prevent the others.
            let ended: Vec<_> = ends.buffer_unordered(MAX_CONCURRENT_REQUESTS).collect().await;
            ended.into_iter().try_for_each(ignore_refusal)
        })
    }

    fn acquire(&self, bid: Bid) -> Answer<'_, Holding> {
        Box::pin(async move {
            self.publishers.iter().try_for_each(|publisher| publisher.bind(&bid.election))?;
            let key = (bid.session, bid.election.clone());
            lock(&self.candidacies).entry(key.clone()).or_default();
            let holding =
                self.run(&bid.election, LeaseRequest::Acquire(bid.clone())).await?.holding;
            if let Some(token) = holding.token_of(bid.session)
                && lock(&self.candidacies).insert(key, Some(token)) != Some(Some(token))
            {
                self.record_event(&self.leases.entry(&bid.election), &bid, token);
                self.publishers.iter().for_each(|publisher| publisher.publish(token));
            }
            Ok(holding)
        })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> Answer<'_, ()> {
        // A grant whose response was lost would block the others for a lease.
        Box::pin(async move { ignore_refusal(self.end(session, election, None, None).await) })
    }

    fn renew(&self, _: SessionId, holds: Vec<Hold>) -> Answer<'_, Vec<ElectionName>> {
        Box::pin(async move {
            if holds.is_empty() {
                return self.renew_idle_session().await.map(|()| Vec::new());
            }
            let asked = clock::moment();
            let requests = holds
                .iter()
                .map(|hold| (hold.election.clone(), LeaseRequest::Renew(hold.clone(), asked)));
            let verdicts = self.run_all(requests.collect()).await?;
            let mut lapsed = Vec::new();
            for (hold, verdict) in holds.into_iter().zip(verdicts) {
                if verdict.written {
                    self.publishers.iter().for_each(|publisher| publisher.publish(hold.token));
                } else {
                    lapsed.push(hold.election);
                }
            }
            Ok(lapsed)
        })
    }

    fn release(&self, hold: Hold, successor: Option<CandidateId>) -> Answer<'_, bool> {
        Box::pin(self.end(hold.session, hold.election, Some(hold.token), successor))
    }

    fn bury(&self, hold: Hold) -> Answer<'_, ()> {
        Box::pin(async move { self.release(hold, None).await.map(drop) })
    }

    fn look(&self, elections: Vec<ElectionName>) -> Answer<'_, Vec<Holding>> {
        let requests =
            elections.into_iter().map(|election| (election, LeaseRequest::Look)).collect();
        Box::pin(async move {
            Ok(self.run_all(requests).await?.into_iter().map(|verdict| verdict.holding).collect())
        })
    }

    fn list(&self, prefix: String) -> Answer<'_, Vec<ElectionName>> {
        Box::pin(async move {
            let mut all = self.leases.list().await?;
            all.retain(|election| election.as_str().starts_with(&prefix));
            Ok(all)
        })
    }

    fn run_record(&self, election: ElectionName) -> Answer<'_, Option<Vec<u8>>> {
        Box::pin(self.leases.run_record(election))
    }

    fn replace_run_record(
        &self,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: String,
    ) -> Answer<'_, bool> {
        Box::pin(self.leases.replace_run_record(election, expected, record))
    }

    fn take(&self, slot: Slot) -> Answer<'_, Slot> {
        Box::pin(async move {
            let recorded = self.run(&slot.election, LeaseRequest::Take(slot.clone())).await?.slot;
            recorded.ok_or_else(|| crate::dial::unavailable(&"the slot was removed from the Lease"))
        })
    }

    fn slot(&self, election: ElectionName) -> Answer<'_, Option<Slot>> {
        Box::pin(async move { Ok(self.run(&election, LeaseRequest::Look).await?.slot) })
    }

    fn request_handover(
        &self,
        election: ElectionName,
        if_token: Option<Token>,
    ) -> Option<Answer<'_, Option<Token>>> {
        Some(Box::pin(self.leases.request_handover(election, if_token)))
    }

    fn handover_requested(&self, election: &ElectionName) -> Option<Token> {
        *lock(&self.leases.entry(election).handover)
    }

    fn missing_permissions(&self, election: ElectionName) -> Answer<'_, Vec<String>> {
        Box::pin(self.leases.missing_permissions(election))
    }

    fn follow(&self, election: ElectionName) {
        lock(&self.watches).add(&self.leases, &self.leases.follow(&election));
    }

    fn unfollow(&self, election: &ElectionName) {
        self.leases.unfollow(election);
        lock(&self.watches).remove(election, self.leases.any_followed().is_none());
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(poll_fn(|cx| lock(&self.leases.hints).poll(cx)))
    }
}
