//! The port's operations as errands of the judges.

use core::{future::poll_fn, pin::Pin, time::Duration};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::{Method, StatusCode};
use serde_json::json;
use tenure_core::{
    CandidateId, ElectionName, SessionId, Token,
    backend::{
        Answer, Backend, Bid, Capabilities, Change, Hold, Holding, Slot, StoreError,
        judge::{Verdict, Wish},
    },
    timing::Ttl,
};
use tokio::sync::Semaphore;

use crate::{
    api::lock,
    clock,
    leases::{Case, Leases},
    object,
    service::Service,
    watch::Watches,
};

/// Requests of one operation that are under way at once.
const AT_ONCE: usize = 8;
/// Events that are under way at once. Further ones are left out.
const EVENTS: usize = 2;

#[derive(Debug)]
pub(crate) struct Kubernetes {
    leases: Arc<Leases>,
    service: Option<Service>,
    capabilities: Capabilities,
    watches: Mutex<Watches>,
    /// What sessions have bid for and so may hold, with the token once that is known. No object
    /// stands for a session, so its end must find them here.
    candidacies: Mutex<BTreeMap<(SessionId, ElectionName), Option<Token>>>,
    /// Closed when the Role allows no events.
    events: Arc<Semaphore>,
}

impl Kubernetes {
    pub(crate) fn new(
        leases: Arc<Leases>,
        service: Option<Service>,
        capabilities: Capabilities,
    ) -> Self {
        let (watches, candidacies) = Default::default();
        let events = Arc::new(Semaphore::new(EVENTS));
        Self { leases, service, capabilities, watches, candidacies, events }
    }

    async fn run(&self, election: &ElectionName, wish: Wish) -> Result<Verdict, StoreError> {
        let mut verdict = self.leases.run(&self.leases.case(election), wish).await?;
        if !lock(&self.watches).cover(election) {
            let (again, poll) = (&mut verdict.holding.again, self.leases.poll());
            *again = Some(again.map_or(poll, |again| again.min(poll)));
        }
        Ok(verdict)
    }

    async fn run_all(&self, wishes: Vec<(ElectionName, Wish)>) -> Result<Vec<Verdict>, StoreError> {
        let errands = stream::iter(wishes)
            .map(|(election, wish)| async move { self.run(&election, wish).await });
        errands.buffered(AT_ONCE).try_collect().await
    }

    async fn end(
        &self,
        session: SessionId,
        election: ElectionName,
        token: Option<Token>,
        successor: Option<CandidateId>,
    ) -> Result<bool, StoreError> {
        let key = (session, election);
        let release = self.run(&key.1, Wish::Release(session, token, successor));
        let held = token.or_else(|| lock(&self.candidacies).get(&key).copied().flatten());
        let (verdict, ()) = tokio::join!(release, self.leave_service(&key.1, held));
        let released = verdict?.written;
        let mut candidacies = lock(&self.candidacies);
        // A release that comes late is not about the tenure that the session has by now.
        if candidacies.get(&key).is_some_and(|known| *known == held) {
            candidacies.remove(&key);
        }
        Ok(released)
    }

    async fn leave_service(&self, election: &ElectionName, token: Option<Token>) {
        if let Some((service, token)) = self.service.as_ref().zip(token) {
            service.leave(election, token).await;
        }
    }

    /// A session that holds nothing has nothing to write. It only checks that the server responds,
    /// unless a response or an event of a watch has just shown that.
    async fn renew_nothing(&self) -> Result<(), StoreError> {
        match self.leases.any_followed() {
            _ if self.leases.api.had_contact_within(self.leases.ttl.get() / 3) => {}
            Some(case) => answered(self.leases.run(&case, Wish::Look).await)?,
            None => drop(self.leases.api.get("/version").await?),
        }
        // The registrar repeats a grant that a later renewal has overtaken: where writes are slow
        // and reads are not, it would do so for ever.
        self.leases.bids.closed().await;
        Ok(())
    }

    /// Says on the Lease who leads, for `kubectl describe`. Nothing depends on it.
    fn announce(&self, case: &Case, bid: &Bid, token: Token) {
        let Ok(permit) = Arc::clone(&self.events).try_acquire_owned() else { return };
        let Some(lease) = lock(&case.judge).lease().map(|it| Arc::clone(&it.document)) else {
            return;
        };
        let (leases, now) = (Arc::clone(&self.leases), object::time_text(clock::stamp()));
        let event = json!({
            "metadata": {"generateName": format!("{:.50}", case.name.replace('.', "-")) + "-"},
            "involvedObject": {
                "apiVersion": "coordination.k8s.io/v1",
                "kind": "Lease",
                "namespace": leases.namespace,
                "name": case.name,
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
            let answer = leases.api.call(Method::POST, &path, Some(&event)).await;
            if answer.is_ok_and(|answer| answer.status == StatusCode::FORBIDDEN) {
                permit.semaphore().close();
            }
        });
    }
}

/// Whether there was an answer: a refusal is one.
fn answered<T>(result: Result<T, StoreError>) -> Result<(), StoreError> {
    match result {
        Ok(_) | Err(StoreError::Refused { .. }) => Ok(()),
        Err(silence) => Err(silence),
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
        // The session before this one may yet be closed. What older ones held runs out.
        lock(&self.candidacies).retain(|(of, _), _| of.number.saturating_add(1) >= session.number);
        Box::pin(async { Ok(()) })
    }

    fn close(&self, session: SessionId) -> Answer<'_, ()> {
        let elections: Vec<_> =
            lock(&self.candidacies).keys().filter(|key| key.0 == session).cloned().collect();
        let ends = stream::iter(elections)
            .map(move |(_, election)| self.end(session, election, None, None));
        Box::pin(async move {
            // A release that is refused is no reason to keep the other elections.
            let ended: Vec<_> = ends.buffer_unordered(AT_ONCE).collect().await;
            ended.into_iter().try_for_each(answered)
        })
    }

    fn acquire(&self, bid: Bid) -> Answer<'_, Holding> {
        Box::pin(async move {
            self.service.iter().try_for_each(|service| service.serves(&bid.election))?;
            let key = (bid.session, bid.election.clone());
            lock(&self.candidacies).entry(key.clone()).or_default();
            let holding = self.run(&bid.election, Wish::Acquire(bid.clone())).await?.holding;
            if let Some(token) = holding.token_of(bid.session)
                && lock(&self.candidacies).insert(key, Some(token)) != Some(Some(token))
            {
                self.announce(&self.leases.case(&bid.election), &bid, token);
                self.service.iter().for_each(|service| service.lead(token));
            }
            Ok(holding)
        })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> Answer<'_, ()> {
        // A grant whose answer was lost would hold up the others for a lease.
        Box::pin(async move { answered(self.end(session, election, None, None).await) })
    }

    fn renew(&self, _: SessionId, holds: Vec<Hold>) -> Answer<'_, Vec<ElectionName>> {
        Box::pin(async move {
            if holds.is_empty() {
                return self.renew_nothing().await.map(|()| Vec::new());
            }
            let asked = clock::moment();
            let wishes =
                holds.iter().map(|hold| (hold.election.clone(), Wish::Renew(hold.clone(), asked)));
            let verdicts = self.run_all(wishes.collect()).await?;
            let mut lapsed = Vec::new();
            for (hold, verdict) in holds.into_iter().zip(verdicts) {
                match verdict.written {
                    true => self.service.iter().for_each(|service| service.lead(hold.token)),
                    false => lapsed.push(hold.election),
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
        let wishes = elections.into_iter().map(|election| (election, Wish::Look)).collect();
        Box::pin(async move {
            Ok(self.run_all(wishes).await?.into_iter().map(|it| it.holding).collect())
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
            let recorded = self.run(&slot.election, Wish::Take(slot.clone())).await?.slot;
            recorded
                .ok_or_else(|| crate::dial::silent(&"somebody has taken the slot out of the Lease"))
        })
    }

    fn slot(&self, election: ElectionName) -> Answer<'_, Option<Slot>> {
        Box::pin(async move { Ok(self.run(&election, Wish::Look).await?.slot) })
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
