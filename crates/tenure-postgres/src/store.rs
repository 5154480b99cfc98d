//! The `Backend` implementation for PostgreSQL.

mod connections;
mod controls;
mod grants;
mod lineage;
mod records;
mod renewal_queue;
mod renewals;
mod slots;
mod standbys;
mod upkeep;

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use core::{
    future::{Future, poll_fn, ready},
    pin::Pin,
    time::Duration,
};
use parking_lot::Mutex;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Leader, Moment, NameError, Revision, SessionId, Token,
    Value, WallTime,
    backend::{
        AcquireRequest, Attempt, Backend, Capabilities, Change, Controls, Diagnostics,
        ElectionState, HeldLease, Hints, RecordKind, RunRecords, Slot, StoreError, StoreFuture,
        Upkeep,
    },
    timing::Ttl,
};
use tokio_postgres::types::Type;

pub(crate) use self::{
    lineage::Lineage, renewals::Renewer, slots::SlotsTable, standbys::StandbyCheck,
};
use crate::{
    clock_jump::ClockJumpDetector,
    connection::{Dialer, SqlParam},
    reconnect::{Lane, ReconnectingClient},
    row::{self, Row, RowError},
    sql::Statements,
};

/// How long a release waits before it also tries a new connection. An exiting process cannot wait
/// until a connection that was silently dropped times out.
const RELEASE_HEDGE_DELAY: Duration = Duration::from_millis(400);

/// One elector's store.
#[derive(Debug)]
pub(crate) struct Postgres {
    state: Arc<StoreState>,
    /// Its pending change notifications.
    hints: Arc<Mutex<Hints>>,
    /// Counts of acquire requests and of successful releases. If they are equal and not zero, everything
    /// that may have been granted was released, so closing the session needs no statement.
    acquisitions: AtomicU64,
    releases: AtomicU64,
    /// Counts as load in the pool.
    _pool_entry: Option<Arc<dyn Any + Send + Sync>>,
}

/// A main connection, and what is known about its server. Electors in a pool share one.
#[derive(Debug)]
pub(crate) struct StoreState {
    pub(crate) sql: Arc<Statements>,
    pub(crate) dialer: Arc<Dialer>,
    /// The main connection, for all statements and for `LISTEN`.
    pub(crate) client: ReconnectingClient,
    /// Connected only while renewals or releases are held up on the main connection. A pool has one for all.
    pub(crate) spare_client: Arc<ReconnectingClient>,
    pub(crate) capabilities: Capabilities,
    pub(crate) setup_warnings: Vec<(String, String)>,
    /// The value for the server's `lock_timeout` setting.
    pub(crate) lock_timeout: String,
    /// The lease that this process asks for. `None` for a reader or a dry run, whose heartbeat must neither
    /// repair the tables nor record a failover.
    pub(crate) writer_ttl: Option<Ttl>,

    /// A read-only client does not create the tables; it waits for the first candidate to do so.
    pub(crate) has_tables: AtomicBool,
    /// The lease table has proved too large for one scan.
    pub(crate) surveys_in_pages: AtomicBool,
    pub(crate) slots: SlotsTable,
    pub(crate) renewer: Renewer,
    pub(crate) lineage: Lineage,
    pub(crate) standbys: StandbyCheck,
    pub(crate) clock_jumps: Mutex<ClockJumpDetector>,
    pub(crate) notify_queue: Mutex<grants::NotifyQueue>,
}

fn millis(duration: impl Into<Duration>) -> i64 {
    i64::try_from(duration.into().as_millis()).unwrap_or(i64::MAX)
}

/// Converts a token to `bigint`. Tokens that the database issued always fit.
fn token_to_sql(token: Token) -> i64 {
    i64::try_from(token.get()).unwrap_or(i64::MAX)
}

fn process_id(session: SessionId) -> i64 {
    session.process.get().cast_signed()
}

/// Parses an election's state from a row. An expired lease counts as held during `grace`.
fn parse_election_state(row: &Row, grace: Option<Duration>) -> Result<ElectionState, StoreError> {
    let wait: Option<i64> = row.get("wait_micros")?;
    let wait = wait.and_then(|micros| u64::try_from(micros).ok()).filter(|micros| *micros > 0);
    // Add a millisecond so that the retry comes strictly after the expiry.
    let retry_after = wait.map(|micros| Duration::from_micros(micros) + Duration::from_millis(1));
    let revision: Option<i64> = row.get("revision")?;
    let holder =
        if row.get::<bool>("held")? || grace.is_some() { Some(parse_holder(row)?) } else { None };
    let revision = Revision::new(revision.map_or(0, to_unsigned));
    let position = u32::try_from(row.get::<i64>("ahead")? + 1).unwrap_or(u32::MAX);
    Ok(ElectionState { holder, revision, position, again: retry_after.or(grace) })
}

fn parse_session(row: &Row) -> Result<SessionId, RowError> {
    Ok(SessionId {
        process: Incarnation::from_random(row.get::<i64>("process")?.cast_unsigned()),
        number: u32::try_from(row.get::<i64>("session")?).unwrap_or(u32::MAX),
    })
}

fn parse_holder(row: &Row) -> Result<(SessionId, Leader), StoreError> {
    let invalid = |error: NameError| StoreError::Refused {
        why: format!("a row of the table was written by something else: {error}"),
    };
    let ttl = Duration::from_millis(to_unsigned(row.get("ttl_ms")?));
    let leader = Leader {
        id: CandidateId::new(row.get::<&str>("candidate")?).map_err(invalid)?,
        value: Value::new(row.get::<&str>("value")?).map_err(invalid)?,
        token: Token::new(to_unsigned(row.get("token")?)),
        ttl: Ttl::new(ttl).unwrap_or(Ttl::MIN),
        since: WallTime::from_micros(to_unsigned(row.get("since_micros")?)),
    };
    Ok((parse_session(row)?, leader))
}

fn to_unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

impl StoreState {
    /// Whether the lease table exists, without which there can be no leader. If only the lineage
    /// table (which records failovers) is missing, the state is unknown and reads fail.
    async fn has_tables(&self) -> Result<bool, StoreError> {
        if !self.has_tables.load(Ordering::Relaxed) {
            let statement = "SELECT to_regclass($1) IS NOT NULL AS there";
            let rows =
                self.client.query(statement, &[(&self.sql.leases_table, Type::TEXT)]).await?;
            self.has_tables.store(row::any(&rows, "there")?, Ordering::Relaxed);
        }
        Ok(self.has_tables.load(Ordering::Relaxed))
    }

    /// With a `waiter`, each state also has that process's position in the lock's queue.
    async fn read_elections(
        &self,
        waiter: Option<Incarnation>,
        elections: Vec<ElectionName>,
    ) -> Result<Vec<ElectionState>, StoreError> {
        if !self.has_tables().await? {
            let vacant = ElectionState {
                holder: None,
                revision: Revision::default(),
                position: 1,
                again: None,
            };
            return Ok(vec![vacant; elections.len()]);
        }
        let sent_at = tenure_clock::now();
        let names: Vec<_> = elections.iter().map(ElectionName::as_str).collect();
        let process = waiter.map(|process| process.get().cast_signed());
        let params: &[SqlParam<'_>] = &[(&names, Type::TEXT_ARRAY), (&process, Type::INT8)];
        let (statement, params) = match waiter {
            Some(_) => (&self.sql.read_in_turn, params),
            None if names.len() > 1 => (&self.sql.read_many, &params[..1]),
            None => (&self.sql.read_one, &params[..1]),
        };
        let rows = self.client.query(statement, params).await?;
        if rows.len() != elections.len() {
            return Err(self.missing_lineage_error());
        }
        if let Some(row) = rows.first() {
            self.check_clock(row, sent_at)?;
        }
        let clock_jumps = self.clock_jumps.lock();
        let parse = |row: &Row| {
            let expiry: Option<i64> = row.get("expires_micros")?;
            parse_election_state(row, expiry.and_then(|it| clock_jumps.lease_grace(it, sent_at)))
        };
        rows.iter().map(parse).collect()
    }

    fn missing_lineage_error(&self) -> StoreError {
        let line = &self.sql.lineage_table;
        self.dialer.report_damage();
        let why =
            format!("the only row of {line} is gone or hidden; a candidate restores a missing one");
        StoreError::Refused { why }
    }

    /// Feeds the server's time to the clock jump detector.
    fn check_clock(&self, row: &Row, sent_at: Moment) -> Result<(), RowError> {
        let max_ttl = Duration::from_millis(to_unsigned(row.get("longest_ms")?));
        self.lineage.set_longest_ttl(max_ttl);
        let server_micros = row.get("now_micros")?;
        let jump =
            self.clock_jumps.lock().observe(server_micros, sent_at, tenure_clock::now(), max_ttl);
        if let Some(micros) = jump {
            tracing::warn!(micros, "the database server's clock was stepped");
        }
        Ok(())
    }

    async fn release(
        &self,
        lease: HeldLease,
        successor: Option<CandidateId>,
    ) -> Result<bool, StoreError> {
        let successor = successor.as_ref().map(CandidateId::as_str);
        let reservation_ms = millis(self.capabilities.reservation(lease.ttl, lease.ttl.get() / 2));
        let names = vec![lease.election.as_str()];
        let params: &[SqlParam<'_>] = &[
            (&self.lock_timeout, Type::TEXT),
            (&lease.election.as_str(), Type::TEXT),
            (&process_id(lease.session), Type::INT8),
            (&i64::from(lease.session.number), Type::INT8),
            (&token_to_sql(lease.token), Type::INT8),
            (&successor, Type::TEXT),
            (&reservation_ms, Type::INT8),
        ];
        let notify_params: &[SqlParam<'_>] =
            &[(&self.sql.channel, Type::TEXT), (&names, Type::TEXT_ARRAY)];
        // Send `NOTIFY` right afterwards in its own transaction. Inside the release it would make
        // all releases in the database wait for each other's fsync.
        let released = self
            .hedge(
                RELEASE_HEDGE_DELAY,
                || true,
                |client| async move {
                    let release = client.query_once(Lane::Ordinary, &self.sql.release, params);
                    let notify = client.query_once(Lane::Ordinary, &self.sql.notify, notify_params);
                    // `biased` ensures that the statements are sent in order.
                    tokio::join!(biased; release, notify).0
                },
            )
            .await;
        Ok(row::any(&released?, "released")?)
    }
}

impl Postgres {
    pub(crate) fn new(
        state: Arc<StoreState>,
        pool_entry: Option<Arc<dyn Any + Send + Sync>>,
    ) -> Self {
        let hints = state.dialer.hints.subscribe();
        Self { state, hints, acquisitions: 0.into(), releases: 0.into(), _pool_entry: pool_entry }
    }

    fn attempt<'a>(
        &'a self,
        statement: &'a str,
        request: AcquireRequest,
    ) -> StoreFuture<'a, Attempt> {
        self.acquisitions.fetch_add(1, Ordering::Relaxed);
        Box::pin(self.state.acquire(statement, request))
    }
}

impl Backend for Postgres {
    fn capabilities(&self) -> &Capabilities {
        &self.state.capabilities
    }

    fn open(&self, _session: SessionId, ttl: Ttl) -> StoreFuture<'_, ()> {
        // Sessions are not stored: each row names its owner. An acquisition records the lineage too,
        // so this request is needed only to learn that the server is there.
        if self.state.client.has_just_responded() {
            return Box::pin(ready(Ok(())));
        }
        Box::pin(self.state.record_lineage(ttl))
    }

    fn close(&self, session: SessionId) -> StoreFuture<'_, ()> {
        let releases = self.releases.load(Ordering::Relaxed);
        if releases > 0 && releases == self.acquisitions.load(Ordering::Relaxed) {
            return Box::pin(ready(Ok(())));
        }
        Box::pin(async move {
            let StoreState { sql, lock_timeout, .. } = &*self.state;
            let uncertain_from = self.state.clock_jumps.lock().uncertain_from();
            let params: &[SqlParam<'_>] = &[
                (lock_timeout, Type::TEXT),
                (&process_id(session), Type::INT8),
                (&i64::from(session.number), Type::INT8),
                (&sql.channel, Type::TEXT),
                (&uncertain_from, Type::INT8),
            ];
            let closed = self.state.hedge(
                RELEASE_HEDGE_DELAY,
                || true,
                |client| client.query(&sql.close_session, params),
            );
            Ok(closed.await.map(drop)?)
        })
    }

    fn acquire(&self, acquire: AcquireRequest) -> StoreFuture<'_, ElectionState> {
        let attempt = self.attempt(&self.state.sql.acquire, acquire);
        Box::pin(async { Ok(attempt.await?.state) })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> StoreFuture<'_, ()> {
        Box::pin(self.state.withdraw(session, election))
    }

    fn renew(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(async move {
            Ok(HeldLease::lapsed(&leases, &self.state.renew(session, &leases).await?))
        })
    }

    fn controls(&self) -> Option<&dyn Controls> {
        Some(self)
    }

    fn diagnostics(&self) -> Option<&dyn Diagnostics> {
        Some(self)
    }

    fn upkeep(&self) -> Option<&dyn Upkeep> {
        Some(&*self.state)
    }

    fn release(&self, lease: HeldLease, successor: Option<CandidateId>) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let was_held = self.state.release(lease, successor).await?;
            self.releases.fetch_add(was_held.into(), Ordering::Relaxed);
            Ok(was_held)
        })
    }

    fn bury(&self, lease: HeldLease) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.state.release(lease, None).await.map(drop) })
    }

    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>> {
        Box::pin(self.state.read_elections(None, elections))
    }

    fn list(&self, prefix: String) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(self.state.list(prefix, None))
    }

    fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(self.state.read_record(kind, election))
    }

    fn list_records(&self, kind: RecordKind, prefix: String) -> StoreFuture<'_, RunRecords> {
        Box::pin(self.state.list_records(kind, prefix))
    }

    fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> StoreFuture<'_, bool> {
        Box::pin(self.state.swap_record(kind, election, expected, record))
    }

    fn accepts_writes(&self) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            self.state.client.query_in(Lane::Renewal, &self.state.sql.heartbeat, &[]).await?;
            self.state.check_standbys().await.map(|()| true)
        })
    }

    fn slot(&self, election: ElectionName) -> StoreFuture<'_, Option<Slot>> {
        Box::pin(self.state.read_slot(election))
    }

    fn take(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        Box::pin(self.state.take_slot(slot))
    }

    // One channel covers all elections, and the store adapter filters them.
    fn follow(&self, _election: ElectionName) {}

    fn unfollow(&self, _election: &ElectionName) {}

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(poll_fn(|cx| self.hints.lock().poll(cx)))
    }
}

impl Diagnostics for Postgres {
    fn setup_warnings(&self) -> &[(String, String)] {
        &self.state.setup_warnings
    }

    fn free_connections(&self) -> StoreFuture<'_, Option<usize>> {
        Box::pin(async move { Ok(self.state.free_connections().await) })
    }
}
