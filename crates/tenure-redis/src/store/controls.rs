//! An operator's marks, stored as the fields `paused`, `request` and `standby PROCESS SESSION ID` of
//! an election's record, so that they need no further permission.

use redis::{ScriptInvocation, Value};
use tenure_core::{
    ElectionName, Incarnation, SessionId, Token,
    backend::{
        AcquireRequest, Announcement, Attempt, Controls, ElectionState, HeldLease, LeaderRequest,
        Marks, StoreError, StoreFuture,
    },
};

use super::{RedisStore, millis};
use crate::reply::{optional, parse_lease};

/// Parses one election in the reply of `marks.lua`.
fn parse_marks(reply: Value) -> Marks {
    let parts = reply.into_sequence().unwrap_or_default().into_iter();
    let mut parts = parts.map(|part| optional::<String>(part).unwrap_or_default());
    let [token, paused, lease, request] = core::array::from_fn(|_| parts.next().flatten());
    let standbys: Vec<_> = parts.filter_map(|standby| parse_lease(&standby?)).collect();
    let mut marks = Marks::default();
    marks.exists = token.is_some() || lease.is_some();
    marks.is_paused = paused.is_some();
    marks.holder = lease.as_deref().and_then(parse_lease).map(|(session, it)| (session, it.token));
    marks.request = request.as_deref().map(LeaderRequest::from_text);
    marks.announced =
        standbys.into_iter().map(|(session, it)| (session, it.id, it.value)).collect();
    marks.announced.sort();
    marks
}

impl RedisStore {
    async fn run_script(&self, script: &ScriptInvocation<'_>) -> Result<Value, StoreError> {
        let conn = self.manager.wait_connected().await?;
        self.manager.run_script(&conn, script).await
    }
}

impl Controls for RedisStore {
    fn acquire_in_turn(&self, request: AcquireRequest) -> StoreFuture<'_, Attempt> {
        Box::pin(self.acquire(request, true))
    }

    fn look_in_turn(
        &self,
        process: Incarnation,
        elections: Vec<ElectionName>,
    ) -> StoreFuture<'_, Vec<ElectionState>> {
        Box::pin(self.read_elections(Some(process), elections))
    }

    fn renew_and_read(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<Option<LeaderRequest>>> {
        match self.manager.current() {
            Ok(conn) => Box::pin(self.renew_hedged(session, leases, conn)),
            Err(error) => Box::pin(core::future::ready(Err(error))),
        }
    }

    fn marks(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<Marks>> {
        Box::pin(async move {
            let mut script = self.scripts.read_marks.prepare_invoke();
            for election in &elections {
                script.key(self.keys.lease(election)).key(self.keys.record(election));
            }
            let replies = self.run_script(&script).await?.into_sequence().unwrap_or_default();
            Ok(replies.into_iter().map(parse_marks).collect())
        })
    }

    fn set_paused(&self, election: ElectionName, is_paused: bool) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let mut script = self.scripts.set_paused.key(self.keys.record(&election));
            script.arg(u8::from(is_paused)).arg(self.keys.channel(&election));
            self.run_script(&script).await.map(drop)
        })
    }

    fn set_request(
        &self,
        election: ElectionName,
        token: Token,
        request: LeaderRequest,
    ) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let mut script = self.scripts.set_request.key(self.keys.lease(&election));
            script.key(self.keys.record(&election)).arg(token.get()).arg(request.to_string());
            Ok(self.run_script(&script).await? == Value::Int(1))
        })
    }

    fn announce(&self, announcement: Announcement) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let acquire = &announcement.request;
            let mut script = self.scripts.announce.key(self.keys.record(&acquire.election));
            script.arg(acquire.session.process.get()).arg(acquire.session.number);
            script.arg(acquire.candidate.as_str()).arg(acquire.value.as_str());
            script.arg(millis(announcement.lifetime())).arg(announcement.max_listed());
            self.run_script(&script).await.map(drop)
        })
    }
}
