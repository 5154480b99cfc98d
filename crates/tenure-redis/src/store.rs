//! The `Backend` implementation for Redis, with one script per operation.

mod controls;
mod renewals;
mod upkeep;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use core::{future::Future, mem::replace, pin::Pin, time::Duration};
use parking_lot::Mutex;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, SessionId,
    backend::{
        AcquireRequest, Announcement, Attempt, Backend, Capabilities, Change, Controls,
        Diagnostics, ElectionState, HeldLease, Obstacle, RecordKind, RunRecords, Slot, StoreError,
        StoreFuture, Upkeep,
    },
    timing::Ttl,
};

use crate::{
    dial::Connection,
    error::{is_permission_denied, is_temporary},
    health::{ServerInfo, eviction_error},
    hints::HintStream,
    keys::{self, Keys},
    manager::ConnectionManager,
    reply::{self, ElectionReply, ScriptReply},
    scripts::Scripts,
};

/// Maximum run records read per script call.
const READ_BATCH_SIZE: usize = 256;
/// Maximum number of tracked sessions. A session is not closed while the work of a lost tenure is
/// still running; its leases simply expire.
const MAX_SESSIONS: usize = 8;

#[derive(Debug)]
pub(crate) struct RedisStore {
    pub(crate) manager: Arc<ConnectionManager>,
    pub(crate) hints: HintStream,
    pub(crate) keys: Keys,
    pub(crate) scripts: Scripts,
    pub(crate) capabilities: Capabilities,
    /// The maximum TTL of any candidate, from `longest=` in the URL.
    pub(crate) max_ttl: Duration,
    pub(crate) servers_in_url: usize,
    pub(crate) local_state: Mutex<LocalState>,
}

/// State that this process keeps between calls.
#[derive(Debug, Default)]
pub(crate) struct LocalState {
    /// The elections that each session may hold, including acquire requests whose response was lost.
    elections_by_session: BTreeMap<SessionId, BTreeSet<ElectionName>>,
    /// The highest revision seen for each followed election. A server that lost its data continues
    /// above that revision.
    min_revisions: BTreeMap<ElectionName, u64>,
    /// The longest TTL observed. Versions that predate `longest=` may exceed the declared maximum.
    max_ttl_seen: Duration,
    /// Whether these conditions held at the last check, so that each is logged once.
    is_in_grace_period: bool,
    rejects_writes: bool,
}

impl LocalState {
    fn record_request(&mut self, request: &AcquireRequest) {
        self.elections_by_session
            .entry(request.session)
            .or_default()
            .insert(request.election.clone());
        while self.elections_by_session.len() > MAX_SESSIONS {
            self.elections_by_session.pop_first();
        }
    }
}

impl RedisStore {
    fn min_revision(&self, election: &ElectionName) -> u64 {
        self.local_state.lock().min_revisions.get(election).copied().unwrap_or(0)
    }

    /// Converts to an `ElectionState` whose revision never goes backwards.
    fn to_state(&self, election: &ElectionName, reply: ElectionReply) -> ElectionState {
        let mut local_state = self.local_state.lock();
        if let Some((_, leader)) = &reply.holder {
            local_state.max_ttl_seen = local_state.max_ttl_seen.max(leader.ttl.get());
        }
        let Some(min_revision) = local_state.min_revisions.get_mut(election) else {
            return reply.into_state(0);
        };
        let state = reply.into_state(*min_revision);
        *min_revision = state.revision.get();
        state
    }

    async fn acquire(
        &self,
        request: AcquireRequest,
        is_in_turn: bool,
    ) -> Result<Attempt, StoreError> {
        let conn = self.manager.wait_connected().await?;
        // Record the acquire request before sending it, because the response may be lost.
        self.local_state.lock().record_request(&request);
        let election = &request.election;
        let mut script = self.scripts.acquire.prepare_invoke();
        script.key(self.keys.server_run()).key(self.keys.lease(election));
        script.key(self.keys.record(election)).key(self.keys.successor(election));
        script.key(self.keys.max_ttl());
        script.arg(&conn.server_id).arg(request.session.process.get()).arg(request.session.number);
        script
            .arg(request.candidate.as_str())
            .arg(request.value.as_str())
            .arg(millis(request.ttl.get()));
        script.arg(self.min_revision(election)).arg(self.keys.channel(election));
        let max_ttl_seen = self.local_state.lock().max_ttl_seen;
        script.arg(millis(self.max_ttl)).arg(millis(max_ttl_seen));
        script.arg(self.manager.dialer.sentinels.is_some());
        if is_in_turn {
            script.arg(millis(Announcement::PLACE_LIFETIME));
        }
        let reply = self.manager.run_script(&conn, &script).await?;
        let cause = reply::grace_period_cause(&reply);
        let was_logged = replace(&mut self.local_state.lock().is_in_grace_period, cause.is_some());
        if let Some(why) = cause.filter(|_| !was_logged) {
            tracing::warn!(why, longest = ?self.max_ttl, "waiting for the grace period to end");
        }
        let reply = match reply::parse_acquire(reply)
            .map_err(|error| self.manager.on_error(&conn, &error))?
        {
            ScriptReply::Done(reply) => reply,
            ScriptReply::ServerChanged => return Err(self.manager.on_server_changed(&conn)),
            ScriptReply::GracePeriod => return Err(grace_period_error(&conn)),
            ScriptReply::MaxTtlMismatch(their_max_ttl) => {
                return Err(self.max_ttl_mismatch_error(their_max_ttl));
            }
            ScriptReply::EvictionEnabled(policy) => {
                return Err(eviction_error(&policy).to_store_error());
            }
        };
        let obstacle = if cause.is_some() { Obstacle::GracePeriod } else { Obstacle::Paused };
        let blocked_by = reply.is_blocked().then_some(obstacle);
        let state = self.to_state(election, reply);
        // A grant counts only if the sentinels or Cluster nodes still name this server as the primary.
        if state.token_of(request.session).is_some() {
            self.manager.confirm(&conn).await?;
        }
        Ok(Attempt { state, blocked_by })
    }

    fn max_ttl_mismatch_error(&self, their_max_ttl: Duration) -> StoreError {
        let why = format!(
            "other candidates declare a maximum lease of {their_max_ttl:?}, but this one declares {:?}: \
             after a loss of data it would lead too early. Set the same longest= in the URL of \
             all candidates. Once none uses the longer leases, DEL {} and HDEL {} longest clear \
             this error; otherwise it clears after a day",
            self.max_ttl,
            self.keys.max_ttl(),
            self.keys.server_run()
        );
        StoreError::Refused { why }
    }

    async fn release(
        &self,
        lease: HeldLease,
        successor: Option<CandidateId>,
    ) -> Result<bool, StoreError> {
        let conn = self.manager.wait_connected().await?;
        let election = &lease.election;
        let mut script = self.scripts.release.prepare_invoke();
        script.key(self.keys.lease(election)).key(self.keys.successor(election));
        script.key(self.keys.record(election));
        script.arg(lease.token.get()).arg(lease.session.process.get()).arg(lease.session.number);
        script.arg(successor.as_ref().map_or("", CandidateId::as_str));
        let reservation = self.capabilities.reservation(lease.ttl, lease.ttl.get() / 4);
        script.arg(millis(reservation)).arg(self.keys.channel(election));
        let reply = self.manager.run_script(&conn, &script).await?;
        self.untrack_elections(lease.session, &BTreeSet::from([lease.election]));
        Ok(reply == redis::Value::Int(1))
    }

    /// Ends a candidacy. The store adapter removes its entry in a lock's queue, so only one case is left:
    /// an acquire request whose response was lost may have won.
    ///
    /// Release that grant by token, not by session as [`RedisStore::release_session`] does. The session
    /// lives on, so a delayed request could end its next tenure while that is still valid locally.
    async fn withdraw(&self, session: SessionId, election: ElectionName) -> Result<(), StoreError> {
        let state = self.read_elections(None, vec![election.clone()]).await?.pop();
        if let Some((holder, leader)) = state.and_then(|state| state.holder)
            && holder == session
        {
            let lease = HeldLease { session, election, token: leader.token, ttl: leader.ttl };
            return self.release(lease, None).await.map(drop);
        }
        self.untrack_elections(session, &BTreeSet::from([election]));
        Ok(())
    }

    /// Runs a script on slots or run records. Only a lasting error counts as a refusal, because
    /// the caller then gives up on recording a result.
    async fn run_job_script<T: redis::FromRedisValue>(
        &self,
        script: &redis::ScriptInvocation<'_>,
    ) -> Result<(T, Arc<Connection>), StoreError> {
        let retryable = |error| match error {
            StoreError::Refused { why } => StoreError::Unavailable { why },
            error => error,
        };
        let conn = self.manager.wait_connected().await.map_err(retryable)?;
        match script.invoke_async(&mut conn.connection.clone()).await {
            Ok(reply) => Ok((reply, conn)),
            Err(error) if is_temporary(&error) => {
                Err(retryable(self.manager.on_error(&conn, &error)))
            }
            Err(error) => Err(self.manager.on_error(&conn, &error)),
        }
    }

    async fn take_slot(&self, slot: Slot) -> Result<Slot, StoreError> {
        let mut script = self.scripts.take_slot.prepare_invoke();
        script.key(self.keys.slot(&slot.election));
        script.arg(slot.token.get()).arg(slot.name.as_str());
        let (reply, conn) = self.run_job_script(&script).await?;
        self.manager.confirm(&conn).await?;
        self.parse_slot(&slot.election, reply)
    }

    async fn read_slot(&self, election: ElectionName) -> Result<Option<Slot>, StoreError> {
        // Without arguments, this script only reads the slot.
        let script = self.scripts.take_slot.key(self.keys.slot(&election));
        let (reply, conn): (Option<_>, _) = self.run_job_script(&script).await?;
        self.manager.confirm(&conn).await?;
        let slot = reply.map(|reply| self.parse_slot(&election, reply)).transpose()?;
        Ok(slot.filter(Slot::is_claimed))
    }

    fn parse_slot(&self, election: &ElectionName, reply: redis::Value) -> Result<Slot, StoreError> {
        let text = redis::from_redis_value::<String>(reply).ok();
        text.and_then(|text| Slot::from_text(election, &text)).ok_or_else(|| {
            let why = format!("{} does not contain a valid slot", self.keys.slot(election));
            StoreError::Refused { why }
        })
    }

    /// Calls `runs.lua`, which reads, replaces or removes a record.
    async fn call_record_script<T: redis::FromRedisValue>(
        &self,
        kind: RecordKind,
        election: ElectionName,
        arguments: Vec<Vec<u8>>,
    ) -> Result<T, StoreError> {
        let mut script = self.scripts.run_record.prepare_invoke();
        script.key(self.keys.work(kind, &election)).arg(arguments);
        Ok(self.run_job_script(&script).await?.0)
    }

    async fn list_records(
        &self,
        kind: RecordKind,
        prefix: String,
    ) -> Result<RunRecords, StoreError> {
        let mut records = Vec::new();
        for names in self.scan(keys::work_kind(kind), prefix).await?.chunks(READ_BATCH_SIZE) {
            let mut script = self.scripts.read_run_records.prepare_invoke();
            script.key(names.iter().map(|name| self.keys.work(kind, name)).collect::<Vec<_>>());
            let (values, _): (Vec<Option<Vec<u8>>>, _) = self.run_job_script(&script).await?;
            for (name, value) in names.iter().zip(values) {
                let record = match value {
                    Some(value) => Some(Ok(value)),
                    // `MGET` does not tell a removed key from one of the wrong type.
                    None => self.read_record(kind, name.clone()).await.transpose(),
                };
                records.extend(record.map(|record| (name.clone(), record)));
            }
        }
        Ok(records)
    }

    /// Releases whichever of these elections an ended session still holds.
    async fn release_session(
        &self,
        session: SessionId,
        elections: BTreeSet<ElectionName>,
    ) -> Result<(), StoreError> {
        if elections.is_empty() {
            return Ok(());
        }
        let conn = self.manager.wait_connected().await?;
        let mut script = self.scripts.release_session.prepare_invoke();
        script.arg(session.process.get()).arg(session.number);
        for election in &elections {
            script.key(self.keys.lease(election)).key(self.keys.record(election));
            script.arg(self.keys.channel(election));
        }
        self.manager.run_script(&conn, &script).await?;
        self.untrack_elections(session, &elections);
        Ok(())
    }

    fn untrack_elections(&self, session: SessionId, elections: &BTreeSet<ElectionName>) {
        let mut local_state = self.local_state.lock();
        if let Some(tracked) = local_state.elections_by_session.get_mut(&session) {
            for election in elections {
                tracked.remove(election);
            }
            if tracked.is_empty() {
                local_state.elections_by_session.remove(&session);
            }
        }
    }

    /// With a `waiter`, each state also has that process's position in the lock's queue.
    async fn read_elections(
        &self,
        waiter: Option<Incarnation>,
        elections: Vec<ElectionName>,
    ) -> Result<Vec<ElectionState>, StoreError> {
        let conn = self.manager.wait_connected().await?;
        let mut script = self.scripts.read_elections.prepare_invoke();
        script.key(self.keys.server_run()).key(self.keys.max_ttl());
        for election in &elections {
            script.key(self.keys.lease(election)).key(self.keys.record(election));
        }
        if let Some(process) = waiter {
            script.arg(process.get()).arg(millis(Announcement::PLACE_LIFETIME));
        }
        let reply = self.manager.run_script(&conn, &script).await?;
        let states = reply::parse_election_states(reply)
            .map_err(|error| self.manager.on_error(&conn, &error))?;
        let states = elections.iter().zip(states);
        Ok(states.map(|(election, state)| self.to_state(election, state)).collect())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The error during the grace period. The message is constant so that it is reported only once.
fn grace_period_error(conn: &Connection) -> StoreError {
    let why = format!(
        "Redis at {} was started, promoted or flushed recently: it elects no leader until the \
         longest lease (longest=) is over, because a leader whose record it lost may still act",
        conn.address
    );
    StoreError::Refused { why }
}

impl Backend for RedisStore {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn open(&self, session: SessionId, _ttl: Ttl) -> StoreFuture<'_, ()> {
        // Redis stores leases, not sessions. An empty renewal still checks that the server
        // responds.
        Box::pin(async move {
            let conn = self.manager.wait_connected().await?;
            self.renew(session, Vec::new(), conn).await.map(|_| ())
        })
    }

    fn close(&self, session: SessionId) -> StoreFuture<'_, ()> {
        let elections =
            self.local_state.lock().elections_by_session.get(&session).cloned().unwrap_or_default();
        Box::pin(self.release_session(session, elections))
    }

    fn acquire(&self, request: AcquireRequest) -> StoreFuture<'_, ElectionState> {
        Box::pin(async { Ok(self.acquire(request, false).await?.state) })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> StoreFuture<'_, ()> {
        Box::pin(self.withdraw(session, election))
    }

    fn renew(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        let renewal = self.renew_and_read(session, leases.clone());
        Box::pin(async move { Ok(HeldLease::lapsed(&leases, &renewal.await?)) })
    }

    fn controls(&self) -> Option<&dyn Controls> {
        Some(self)
    }

    fn diagnostics(&self) -> Option<&dyn Diagnostics> {
        Some(self)
    }

    fn upkeep(&self) -> Option<&dyn Upkeep> {
        Some(self)
    }

    fn release(&self, lease: HeldLease, successor: Option<CandidateId>) -> StoreFuture<'_, bool> {
        Box::pin(self.release(lease, successor))
    }

    fn bury(&self, lease: HeldLease) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.release(lease, None).await.map(drop) })
    }

    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>> {
        Box::pin(self.read_elections(None, elections))
    }

    fn list(&self, prefix: String) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(self.scan(keys::RECORD, prefix))
    }

    fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(self.call_record_script(kind, election, Vec::new()))
    }

    fn list_records(&self, kind: RecordKind, prefix: String) -> StoreFuture<'_, RunRecords> {
        Box::pin(self.list_records(kind, prefix))
    }

    fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> StoreFuture<'_, bool> {
        // To the script, an empty record means "remove", and a missing second argument "expect no record".
        let arguments = [record.unwrap_or_default().into_bytes()].into_iter().chain(expected);
        Box::pin(self.call_record_script(kind, election, arguments.collect()))
    }

    fn accepts_writes(&self) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let conn = self.manager.wait_connected().await?;
            // `XX` writes only to an existing key, so this tests a write without changing anything. A user
            // who may not write learns nothing from it, and assumes that writes work.
            let mut set = redis::cmd("SET");
            set.arg(self.keys.absent()).arg("").arg("XX");
            let result = match set.exec_async(&mut conn.connection.clone()).await {
                Err(error) if !is_permission_denied(&error) => {
                    Err(self.manager.on_error(&conn, &error))
                }
                _ => Ok(true),
            };
            let is_refused = matches!(result, Err(StoreError::Refused { .. }));
            let was_logged = replace(&mut self.local_state.lock().rejects_writes, is_refused);
            if let (Err(StoreError::Refused { why }), false) = (&result, was_logged) {
                tracing::warn!(%why, "Redis is rejecting writes");
            }
            result
        })
    }

    fn missing_servers(&self) -> StoreFuture<'_, Option<(usize, usize)>> {
        Box::pin(async move {
            let mut connection = self.manager.wait_connected().await?.connection.clone();
            // This fails outside a Redis Cluster, and without the permission.
            let info =
                redis::cmd("CLUSTER").arg("INFO").query_async::<String>(&mut connection).await;
            let total = ServerInfo::parse(&info.unwrap_or_default()).cluster_nodes();
            Ok((self.servers_in_url < total).then_some((self.servers_in_url, total)))
        })
    }

    fn slot(&self, election: ElectionName) -> StoreFuture<'_, Option<Slot>> {
        Box::pin(self.read_slot(election))
    }

    fn take(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        Box::pin(self.take_slot(slot))
    }

    fn follow(&self, election: ElectionName) {
        self.local_state.lock().min_revisions.entry(election.clone()).or_default();
        self.hints.follow(election);
    }

    fn unfollow(&self, election: &ElectionName) {
        self.local_state.lock().min_revisions.remove(election);
        self.hints.unfollow(election.clone());
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(self.hints.next())
    }
}

impl Diagnostics for RedisStore {
    fn unreachable_servers(&self) -> StoreFuture<'_, Vec<String>> {
        Box::pin(async move {
            Ok(self
                .manager
                .dialer
                .unreachable_voters()
                .await
                .iter()
                .map(ToString::to_string)
                .collect())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::Value;

    #[test]
    fn unclosed_sessions_are_evicted() {
        let mut local_state = LocalState::default();
        for number in 1..=100 {
            local_state.record_request(&AcquireRequest {
                session: SessionId { process: Incarnation::from_random(7), number },
                election: ElectionName::new("e").unwrap(),
                candidate: CandidateId::new("c").unwrap(),
                value: Value::default(),
                ttl: Ttl::MIN,
            });
        }
        let tracked_sessions: Vec<_> =
            local_state.elections_by_session.keys().map(|session| session.number).collect();
        assert_eq!(tracked_sessions, (93..=100).collect::<Vec<_>>());
    }
}
