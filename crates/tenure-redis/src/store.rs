//! The operations of the port, one script each.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use core::{future::Future, pin::Pin, time::Duration};
use futures_util::future::try_join_all;
use tenure_core::{
    CandidateId, ElectionName, SessionId,
    backend::{Answer, Backend, Bid, Capabilities, Change, Hold, Holding, Slot, StoreError},
    timing::Ttl,
};

use crate::{
    dial::Connection,
    health::{Health, evicts},
    hints::Hints,
    keys::Keys,
    link::Link,
    record::{self, ElectionState, Verdict},
    scripts::Scripts,
};

/// Holds that one script call renews: it keeps Redis from everybody else for about 1 ms.
const BATCH: usize = 500;
/// Keys that Redis goes through before it answers somebody else.
const SCANNED: u32 = 1000;
/// Sessions whose elections are remembered. While the work of a lost tenure goes on, nobody closes
/// its session: its leases just run out.
const SESSIONS: usize = 8;

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) link: Arc<Link>,
    pub(crate) hints: Hints,
    pub(crate) keys: Keys,
    pub(crate) scripts: Scripts,
    pub(crate) capabilities: Capabilities,
    /// No candidate has a longer lease, as the URL says.
    pub(crate) longest: Duration,
    pub(crate) memory: Mutex<Memory>,
}

/// What this process remembers between two calls.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// What a session may hold: also if the answer to its bid was lost.
    contended: BTreeMap<SessionId, BTreeSet<ElectionName>>,
    /// The highest revision seen of what is followed: a server that has lost its data goes on
    /// above it.
    floors: BTreeMap<ElectionName, u64>,
    /// The longest lease that was seen: versions that know no bound may have longer ones.
    longest_seen: Duration,
}

impl Memory {
    fn remember(&mut self, bid: &Bid) {
        self.contended.entry(bid.session).or_default().insert(bid.election.clone());
        while self.contended.len() > SESSIONS {
            self.contended.pop_first();
        }
    }
}

impl Store {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn floor(&self, election: &ElectionName) -> u64 {
        self.memory().floors.get(election).copied().unwrap_or(0)
    }

    /// In the words of the port, and never behind what was seen before.
    fn holding(&self, election: &ElectionName, stored: ElectionState) -> Holding {
        let mut memory = self.memory();
        if let Some((_, leader)) = &stored.holder {
            memory.longest_seen = memory.longest_seen.max(leader.ttl.get());
        }
        let Some(floor) = memory.floors.get_mut(election) else { return stored.holding(0) };
        let holding = stored.holding(*floor);
        *floor = holding.revision.get();
        holding
    }

    async fn acquire(&self, bid: Bid) -> Result<Holding, StoreError> {
        let live = self.link.live().await?;
        // Before anything is sent: the answer may be lost.
        self.memory().remember(&bid);
        let election = &bid.election;
        let mut script = self.scripts.acquire.prepare_invoke();
        script.key(self.keys.witness()).key(self.keys.lease(election));
        script.key(self.keys.record(election)).key(self.keys.next(election));
        script.key(self.keys.longest());
        script.arg(&live.server).arg(bid.session.process.get()).arg(bid.session.number);
        script.arg(bid.candidate.as_str()).arg(bid.value.as_str()).arg(millis(bid.ttl.get()));
        script.arg(self.floor(election)).arg(self.keys.channel(election));
        let seen = self.memory().longest_seen;
        script.arg(millis(self.longest)).arg(millis(seen));
        let said = self.link.call(&live, &script).await?;
        let stored = match record::acquired(said).map_err(|why| self.link.failed(&live, &why))? {
            Verdict::Done(stored) => stored,
            Verdict::Moved => return Err(self.link.moved(&live)),
            Verdict::Quiet => return Err(quiet(&live)),
            Verdict::Shorter(others) => return Err(self.shorter(others)),
            Verdict::Evicts(policy) => return Err(evicts(&policy).of_store()),
        };
        let holding = self.holding(election, stored);
        if holding.token_of(bid.session).is_some() {
            self.link.confirm(&live).await?;
        }
        Ok(holding)
    }

    /// One call for each [`BATCH`] of holds, all at once. The connection must be there when the
    /// renewal is asked for: one that waited for a new connection could find there a lease that
    /// was ended and granted to somebody else in the meantime, and brought back by a server that
    /// lost the latest of its data.
    async fn renew(
        &self,
        session: SessionId,
        holds: Vec<Hold>,
        live: Arc<Connection>,
    ) -> Result<Vec<ElectionName>, StoreError> {
        let batches = holds.chunks(BATCH).chain(holds.is_empty().then_some([].as_slice()));
        let batches = batches.map(|holds| self.renew_batch(session, holds, &live));
        let lapsed = try_join_all(batches).await?.concat();
        self.link.confirm(&live).await?;
        if !lapsed.is_empty() {
            warn_of_eviction(&live).await;
        }
        Ok(lapsed)
    }

    /// Like [`Self::renew`], and when that is slow also by another connection: after a network has
    /// stood still, the kernel sends again on the old one only seconds later. The other connection
    /// leads to the same start of the server, so its renewal is no more than a packet that was
    /// late.
    async fn renew_either_way(
        &self,
        session: SessionId,
        holds: Vec<Hold>,
        live: Arc<Connection>,
    ) -> Result<Vec<ElectionName>, StoreError> {
        let again = holds.clone();
        let beside = async { self.renew(session, again, self.link.beside(&live).await).await };
        tokio::select! {
            biased;
            lapsed = self.renew(session, holds, Arc::clone(&live)) => lapsed,
            lapsed = beside => lapsed,
        }
    }

    async fn renew_batch(
        &self,
        session: SessionId,
        holds: &[Hold],
        live: &Connection,
    ) -> Result<Vec<ElectionName>, StoreError> {
        let ttl = holds.first().map_or(Duration::ZERO, |hold| hold.ttl.get());
        let mut script = self.scripts.renew.prepare_invoke();
        script.key(self.keys.witness());
        script.arg(&live.server).arg(session.process.get()).arg(session.number).arg(millis(ttl));
        for hold in holds {
            script.key(self.keys.lease(&hold.election)).arg(hold.token.get());
        }
        let said = self.link.call(live, &script).await?;
        match record::renewed(said).map_err(|why| self.link.failed(live, &why))? {
            Verdict::Done(lapsed) => {
                let lapsed = lapsed.into_iter().filter_map(|at| holds.get(at));
                Ok(lapsed.map(|hold| hold.election.clone()).collect())
            }
            Verdict::Moved => Err(self.link.moved(live)),
            Verdict::Quiet => Err(quiet(live)),
            Verdict::Shorter(others) => Err(self.shorter(others)),
            Verdict::Evicts(policy) => Err(evicts(&policy).of_store()),
        }
    }

    fn shorter(&self, others: Duration) -> StoreError {
        let why = format!(
            "other candidates there say that leases last up to {others:?}, and this one says \
             {:?}: after a loss of data it would lead too early. Write the same longest= into the \
             URL of all of them; once nobody has the longer leases any more, DEL {} ends this at \
             once, and a day by itself",
            self.longest,
            self.keys.longest()
        );
        StoreError::Refused { why }
    }

    async fn release(&self, hold: Hold, to: Option<CandidateId>) -> Result<bool, StoreError> {
        let live = self.link.live().await?;
        let election = &hold.election;
        let mut script = self.scripts.release.prepare_invoke();
        script.key(self.keys.lease(election)).key(self.keys.next(election));
        script.arg(hold.token.get()).arg(hold.session.process.get()).arg(hold.session.number);
        script.arg(to.as_ref().map_or("", CandidateId::as_str));
        script.arg(millis(hold.ttl.get() / 4)).arg(self.keys.channel(election));
        let said = self.link.call(&live, &script).await?;
        self.forget(hold.session, &BTreeSet::from([hold.election]));
        Ok(said == redis::Value::Int(1))
    }

    /// There is no queue to leave, but the answer to a bid may have been lost. What that has won ends
    /// by its token, and not as [`Store::leave`] does it: the session lives on, and what takes effect
    /// late would end its next tenure, while that is believed in.
    async fn withdraw(&self, session: SessionId, election: ElectionName) -> Result<(), StoreError> {
        let stands = self.look(vec![election.clone()]).await?.pop();
        if let Some((holder, leader)) = stands.and_then(|stands| stands.holder)
            && holder == session
        {
            let hold = Hold { session, election, token: leader.token, ttl: leader.ttl };
            return self.release(hold, None).await.map(drop);
        }
        self.forget(session, &BTreeSet::from([election]));
        Ok(())
    }

    async fn take(&self, slot: Slot) -> Result<Slot, StoreError> {
        let live = self.link.live().await?;
        let mut script = self.scripts.take.prepare_invoke();
        script.key(self.keys.slot(&slot.election));
        script.arg(slot.token.get()).arg(slot.name.as_str());
        let said = self.link.call(&live, &script).await?;
        self.link.confirm(&live).await?;
        let text = redis::from_redis_value::<String>(said).ok();
        text.and_then(|text| Slot::from_text(&slot.election, &text)).ok_or_else(|| {
            let why = format!("{} is no slot of ours", self.keys.slot(&slot.election));
            StoreError::Refused { why }
        })
    }

    /// Calls `runs.lua`, which reads or replaces the run record.
    async fn runs<T: redis::FromRedisValue>(
        &self,
        election: ElectionName,
        arguments: Vec<Vec<u8>>,
    ) -> Result<T, StoreError> {
        let live = self.link.live().await?;
        let mut script = self.scripts.runs.prepare_invoke();
        script.key(self.keys.runs(&election)).arg(arguments);
        let reply = self.link.call(&live, &script).await?;
        redis::from_redis_value(reply).map_err(|error| StoreError::Refused {
            why: format!("unexpected reply from Lua script: {error}"),
        })
    }

    /// Ends whatever a session that is over may hold of these.
    async fn leave(
        &self,
        session: SessionId,
        elections: BTreeSet<ElectionName>,
    ) -> Result<(), StoreError> {
        if elections.is_empty() {
            return Ok(());
        }
        let live = self.link.live().await?;
        let mut script = self.scripts.leave.prepare_invoke();
        script.arg(session.process.get()).arg(session.number);
        for election in &elections {
            script.key(self.keys.lease(election)).arg(self.keys.channel(election));
        }
        self.link.call(&live, &script).await?;
        self.forget(session, &elections);
        Ok(())
    }

    fn forget(&self, session: SessionId, elections: &BTreeSet<ElectionName>) {
        let mut memory = self.memory();
        if let Some(contended) = memory.contended.get_mut(&session) {
            contended.retain(|election| !elections.contains(election));
            if contended.is_empty() {
                memory.contended.remove(&session);
            }
        }
    }

    /// Redis has no index: it goes through all its keys, a few at a time.
    async fn list(&self, prefix: String) -> Result<Vec<ElectionName>, StoreError> {
        let live = self.link.live().await?;
        let (mut connection, mut elections) = (live.connection.clone(), BTreeSet::new());
        let (pattern, mut cursor) = (self.keys.records(&prefix), 0_u64);
        loop {
            let mut scan = redis::cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(SCANNED);
            let (next, keys): (u64, Vec<Vec<u8>>) = scan
                .query_async(&mut connection)
                .await
                .map_err(|error| self.link.failed(&live, &error))?;
            elections.extend(keys.iter().filter_map(|key| self.keys.recorded(key)));
            cursor = next;
            if cursor == 0 {
                return Ok(elections.into_iter().collect());
            }
        }
    }

    async fn look(&self, elections: Vec<ElectionName>) -> Result<Vec<Holding>, StoreError> {
        let live = self.link.live().await?;
        let mut script = self.scripts.look.prepare_invoke();
        for election in &elections {
            script.key(self.keys.lease(election)).key(self.keys.record(election));
        }
        let said = self.link.call(&live, &script).await?;
        let stood = record::looked(said).map_err(|why| self.link.failed(&live, &why))?;
        let stood = elections.iter().zip(stood);
        Ok(stood.map(|(election, stored)| self.holding(election, stored)).collect())
    }
}

/// Logs the likely cause of a lost lease, if the server has been set to evict keys.
async fn warn_of_eviction(live: &Connection) {
    let info =
        redis::cmd("INFO").arg("memory").query_async::<String>(&mut live.connection.clone()).await;
    if let Ok(Err(trouble)) = info.map(|info| Health::read(&info).check_eviction()) {
        tracing::warn!(why = %trouble.why, "Redis has lost a lease");
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The refusal while a server elects nobody. Its words never vary, so that they are told once.
fn quiet(live: &Connection) -> StoreError {
    let why = format!(
        "Redis at {} was started, promoted or flushed lately: it elects no leader until the \
         longest lease (longest=) is over, because a leader whose record it lost may still act",
        live.address
    );
    StoreError::Refused { why }
}

impl Backend for Store {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn open(&self, session: SessionId, _ttl: Ttl) -> Answer<'_, ()> {
        // Redis keeps leases, not sessions; that it answers is worth knowing all the same.
        Box::pin(async move {
            let live = self.link.live().await?;
            self.renew(session, Vec::new(), live).await.map(|_| ())
        })
    }

    fn close(&self, session: SessionId) -> Answer<'_, ()> {
        let elections = self.memory().contended.get(&session).cloned().unwrap_or_default();
        Box::pin(self.leave(session, elections))
    }

    fn acquire(&self, bid: Bid) -> Answer<'_, Holding> {
        Box::pin(self.acquire(bid))
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> Answer<'_, ()> {
        Box::pin(self.withdraw(session, election))
    }

    fn renew(&self, session: SessionId, holds: Vec<Hold>) -> Answer<'_, Vec<ElectionName>> {
        match self.link.present() {
            Ok(live) => Box::pin(self.renew_either_way(session, holds, live)),
            Err(error) => Box::pin(core::future::ready(Err(error))),
        }
    }

    fn release(&self, hold: Hold, successor: Option<CandidateId>) -> Answer<'_, bool> {
        Box::pin(self.release(hold, successor))
    }

    fn bury(&self, hold: Hold) -> Answer<'_, ()> {
        Box::pin(async move { self.release(hold, None).await.map(drop) })
    }

    fn look(&self, elections: Vec<ElectionName>) -> Answer<'_, Vec<Holding>> {
        Box::pin(self.look(elections))
    }

    fn list(&self, prefix: String) -> Answer<'_, Vec<ElectionName>> {
        Box::pin(self.list(prefix))
    }

    fn run_record(&self, election: ElectionName) -> Answer<'_, Option<Vec<u8>>> {
        Box::pin(self.runs(election, Vec::new()))
    }

    fn replace_run_record(
        &self,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: String,
    ) -> Answer<'_, bool> {
        let arguments = [record.into_bytes()].into_iter().chain(expected).collect();
        Box::pin(self.runs(election, arguments))
    }

    fn take(&self, slot: Slot) -> Answer<'_, Slot> {
        Box::pin(self.take(slot))
    }

    fn follow(&self, election: ElectionName) {
        self.memory().floors.entry(election.clone()).or_default();
        self.hints.follow(election);
    }

    fn unfollow(&self, election: &ElectionName) {
        self.memory().floors.remove(election);
        self.hints.unfollow(election.clone());
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(self.hints.next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{Incarnation, Value};

    #[test]
    fn sessions_that_nobody_closes_are_forgotten() {
        let mut memory = Memory::default();
        for number in 1..=100 {
            memory.remember(&Bid {
                session: SessionId { process: Incarnation::from_random(7), number },
                election: ElectionName::new("e").unwrap(),
                candidate: CandidateId::new("c").unwrap(),
                value: Value::default(),
                ttl: Ttl::MIN,
            });
        }
        let kept: Vec<_> = memory.contended.keys().map(|session| session.number).collect();
        assert_eq!(kept, (93..=100).collect::<Vec<_>>());
    }
}
