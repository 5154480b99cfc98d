//! A client that reconnects on demand.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tenure_core::{
    Backoff,
    backend::{ConnectError, StoreError},
};
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

use crate::{
    connection::{Dialer, NotifySupport, PgConnection, ServerTimeouts, SqlParam},
    error::QueryError,
    probe,
    row::Row,
};

/// Backoff between connection attempts, each of which makes a struggling server fork a process.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// A connection that has responded this recently needs no liveness check.
const RECENT: Duration = Duration::from_millis(500);

/// On a direct connection that electors share, a renewal waits for at most this many other statements.
const MAX_PIPELINED: u32 = 8;

/// How a statement waits for its turn on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Renewals and heartbeats, which go first. They do not count as [backlog](ReconnectingClient::backlog):
    /// if they are slow, so is the server, and more connections would not help.
    Renewal,
    /// The claim of a slot. If it timed out in a queue, nobody would know whether the slot is taken, so
    /// it goes first too. Its caller must send one at a time, so that claims cannot delay a renewal.
    Claim,
    /// A pipelined statement on the slots table. If that table is locked, a renewal waits for all of them
    /// to time out, so each gets only its share of one statement's timeout.
    Record,
    /// All others.
    Ordinary,
}

/// Runs statements in order over one connection.
#[derive(Debug)]
pub(crate) struct ReconnectingClient {
    dialer: Arc<Dialer>,
    should_listen: bool,
    state: Arc<Mutex<State>>,
    /// The connection of `state`, for those who must not wait for its lock.
    latest: Arc<parking_lot::Mutex<Weak<PgConnection>>>,
    /// Unless the connection is direct, statements queue here and not on the connection, so that they
    /// get a new one if the statement ahead of them closes it.
    statement_lock: Mutex<()>,
    /// A statement in flight on a shared connection holds one of these `MAX_PIPELINED` permits, called
    /// places. Renewals, heartbeats and claims need none. They are unrelated to the places in a lock's queue.
    places: Semaphore,
    /// The sequence numbers of the last statement that was queued, and of the last that finished.
    /// A cancelled statement still runs on the server, so it counts until a later one finishes.
    last_queued: AtomicU64,
    last_finished: AtomicU64,
}

#[derive(Debug)]
struct State {
    connection: Option<Arc<PgConnection>>,
    backoff: Backoff,
    failure: Option<ConnectFailure>,
}

/// The last failed connection attempt, and when the next one is allowed.
#[derive(Debug)]
struct ConnectFailure {
    retry_at: Instant,
    error: ConnectError,
}

impl ReconnectingClient {
    pub(crate) fn new(dialer: &Arc<Dialer>, should_listen: bool) -> Self {
        let backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        Self {
            dialer: Arc::clone(dialer),
            should_listen,
            state: Arc::new(Mutex::new(State { connection: None, backoff, failure: None })),
            latest: Arc::default(),
            statement_lock: Mutex::default(),
            places: Semaphore::new(MAX_PIPELINED as usize),
            last_queued: AtomicU64::new(0),
            last_finished: AtomicU64::new(0),
        }
    }

    /// Returns a check for whether any statement that was queued before this call is unfinished.
    pub(crate) fn backlog(&self) -> impl Fn() -> bool {
        let last_queued = self.last_queued.load(Ordering::Relaxed);
        move || self.last_finished.load(Ordering::Relaxed) < last_queued
    }

    /// Closes a connection that is not in use and has had no response for `idle`.
    pub(crate) fn disconnect_if_idle(&self, idle: Duration) {
        if let Ok(mut state) = self.state.try_lock() {
            state.connection.take_if(|connection| {
                Arc::strong_count(connection) == 1
                    && connection.last_response_at().elapsed() >= idle
            });
        }
    }

    /// Closes a connection that has had no response for `time`. Its statements are retried.
    pub(crate) fn disconnect_if_silent(&self, time: Duration) {
        self.open_connection()
            .filter(|it| it.last_response_at().elapsed() >= time)
            .inspect(|it| it.close());
    }

    pub(crate) fn has_just_responded(&self) -> bool {
        self.has_responded_within(RECENT)
    }

    pub(crate) fn has_responded_within(&self, time: Duration) -> bool {
        self.open_connection().is_some_and(|it| it.last_response_at().elapsed() < time)
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.open_connection().is_some()
    }

    fn open_connection(&self) -> Option<Arc<PgConnection>> {
        self.latest.lock().upgrade().filter(|it| it.is_open())
    }

    /// Closes the connection, so that the next statement checks the server again.
    pub(crate) async fn disconnect(&self) {
        self.state.lock().await.connection.take().inspect(|connection| connection.close());
    }

    /// Returns the connection, first connecting or probing `NOTIFY` if necessary. During the backoff after a
    /// failure, it returns that failure again. The attempt runs in a task that keeps `state` locked, so it
    /// finishes even if this caller gives up.
    pub(crate) async fn connection(&self) -> Result<Arc<PgConnection>, ConnectError> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        let open = state.connection.clone().filter(|connection| connection.is_open());
        let is_probe_due = self.should_listen && self.dialer.notify_support.lock().is_none();
        if let Some(connection) = open.as_ref().filter(|_| !is_probe_due) {
            return Ok(Arc::clone(connection));
        }
        state.connection = None;
        if let Some(failure) = state.failure.as_ref().filter(|it| it.retry_at > Instant::now()) {
            return Err(failure.error.clone());
        }
        // The delay counts from the start of the attempt: one that times out has waited long enough.
        let retry_at = Instant::now() + state.backoff.next_delay();
        let (dialer, should_listen) = (Arc::clone(&self.dialer), self.should_listen);
        let latest = Arc::clone(&self.latest);
        let task = self.dialer.runtime.spawn(async move {
            match connect(&dialer, open, should_listen).await {
                Ok(connection) => {
                    *latest.lock() = Arc::downgrade(&connection);
                    (state.connection, state.failure) = (Some(Arc::clone(&connection)), None);
                    state.backoff.reset();
                    Ok(connection)
                }
                Err(error) => {
                    state.failure = Some(ConnectFailure { retry_at, error: error.clone() });
                    Err(error)
                }
            }
        });
        task.await.map_err(|_| ConnectError::Unavailable {
            store: self.dialer.label.clone(),
            why: String::from("the elector is closed"),
        })?
    }

    /// Runs one statement, and retries if the connection breaks. Every statement is safe to retry,
    /// and a server that was shut down or dropped its connections usually comes back.
    pub(crate) async fn query(
        &self,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<Row>, QueryError> {
        self.query_in(Lane::Ordinary, statement, params).await
    }

    /// Like [`Self::query`], in any lane.
    pub(crate) async fn query_in(
        &self,
        lane: Lane,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<Row>, QueryError> {
        let started_at = Instant::now();
        loop {
            match self.query_once(lane, statement, params).await {
                Err(QueryError { error: StoreError::Unavailable { .. }, .. })
                    if started_at.elapsed() < self.dialer.timeouts.idle =>
                {
                    tokio::time::sleep(MIN_BACKOFF).await;
                }
                result => return result,
            }
        }
    }

    pub(crate) fn is_direct(&self) -> bool {
        self.open_connection().is_some_and(|it| it.is_direct.load(Ordering::Relaxed))
    }

    /// Behind a pooler, statements are not pipelined, so each takes all places.
    async fn wait_for_place(&self) -> Option<SemaphorePermit<'_>> {
        self.places.acquire_many(if self.is_direct() { 1 } else { MAX_PIPELINED }).await.ok()
    }

    /// Runs one statement, without retries. On a shared connection it may first wait for a place. Then it
    /// takes `statement_lock`, which a direct connection releases before sending, and a pooled one holds
    /// until the response.
    pub(crate) async fn query_once(
        &self,
        lane: Lane,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<Row>, QueryError> {
        // Renewals do not count as backlog, so they take no sequence number of their own.
        let increment = u64::from(lane != Lane::Renewal);
        let sequence = self.last_queued.fetch_add(increment, Ordering::Relaxed) + increment;
        let needs_place = matches!(lane, Lane::Record | Lane::Ordinary) && self.dialer.is_shared;
        let _place = if needs_place { self.wait_for_place().await } else { None };
        let guard = self.statement_lock.lock().await;
        let timeouts = self.dialer.timeouts;
        let table_lock = (lane == Lane::Record).then(|| timeouts.statement / MAX_PIPELINED);
        let limit = ServerTimeouts { statement: timeouts.statement, table_lock };
        let comment = if self.dialer.read_only { "" } else { &self.dialer.sql.writer_comment };
        let result = match self.connection().await {
            Ok(connection) => {
                let _guard = (!connection.is_direct.load(Ordering::Relaxed)).then_some(guard);
                connection.transact(limit, comment, statement, params, timeouts.idle).await
            }
            Err(error) => Err(to_query_error(error)),
        };
        self.last_finished.fetch_max(sequence, Ordering::Relaxed);
        if result.as_ref().is_err_and(QueryError::is_missing_table) {
            self.dialer.report_damage();
        }
        result
    }
}

/// Dials, unless `unprobed` is an open connection that only lacks its probe. Then decides whether the
/// connection is direct, that is, without a pooler. Only a listening connection probes; the spare one uses
/// the main connection's result.
async fn connect(
    dialer: &Dialer,
    unprobed: Option<Arc<PgConnection>>,
    should_listen: bool,
) -> Result<Arc<PgConnection>, ConnectError> {
    let connection = match unprobed {
        Some(connection) => connection,
        None => Arc::new(dialer.dial().await?),
    };
    if should_listen {
        let result = probe::listen(dialer, &connection).await;
        result.map_err(|error| dialer.to_connect_error(error))?;
    }
    let is_direct = !connection.server.is_pooled
        && *dialer.notify_support.lock() == Some(NotifySupport::Working);
    connection.is_direct.store(is_direct, Ordering::Relaxed);
    Ok(connection)
}

pub(crate) fn to_query_error(error: ConnectError) -> QueryError {
    match error {
        ConnectError::Unusable { why, .. } => StoreError::Refused { why }.into(),
        error => StoreError::Unavailable { why: error.to_string() }.into(),
    }
}
