//! A client that reconnects on demand.

// Edge cases:
// - If the first host is silent, a new process tries the next after 0.6 s. Readers also leave a
//   server that turns read-only, and report the leader as unknown once they have had no primary for
//   a lease.
// - If PgBouncer's connections to the server are dead, an agent tries one of them every 5 s.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tenure_core::backend::{ConnectError, StoreError};
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio_postgres::Row;

use crate::{
    connection::{Dialer, NotifySupport, PgConnection, ServerTimeouts, SqlParam},
    error::QueryError,
    probe,
};

/// Backoff between connection attempts, each of which makes a struggling server fork a process.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// A response this recent stands in for a test of the connection.
const RECENT: Duration = Duration::from_millis(500);

/// On a direct connection that electors share, a renewal waits for at most this many other statements.
const MAX_PIPELINED: u32 = 8;

/// How a statement waits for its turn on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Renewals and heartbeats. They go first, and are not part of the [backlog](ReconnectingClient::backlog):
    /// if they are slow, so is the server, and more connections would not help.
    Renewal,
    /// The claim of a slot, which is left in doubt if it times out. It goes first too, so its caller must
    /// send one at a time.
    Claim,
    /// A statement on the slots table that may overlap with others. It waits only briefly for a lock on
    /// that table, so that a full pipeline holds a renewal up for no longer than one other statement can.
    Record,
    /// All others.
    Ordinary,
}

/// Runs statements in order over one connection.
#[derive(Debug)]
pub(crate) struct ReconnectingClient {
    dialer: Arc<Dialer>,
    should_listen: bool,
    idle_timeout: Duration,
    state: Arc<Mutex<State>>,
    /// The connection of `state`, for those who must not wait for its lock.
    latest: Arc<parking_lot::Mutex<Weak<PgConnection>>>,
    /// Held from request to response, unless the connection is known not to be pooled. PgBouncer
    /// 1.18 hands a server connection to the next client after the first of several pipelined
    /// transactions, and that client then receives the other responses. A session pool does so when
    /// we disconnect.
    statement_lock: Mutex<()>,
    /// On a shared connection, all statements but renewals, heartbeats and claims queue here first.
    places: Semaphore,
    /// The sequence numbers of the last statement that was queued, and of the last that finished.
    /// A cancelled statement still runs on the server, so it counts until a later one finishes.
    last_queued: AtomicU64,
    last_finished: AtomicU64,
}

/// Closes a connection if its statement is cancelled, because the next one would be pipelined.
struct CloseOnCancel<'a>(Option<&'a PgConnection>);

impl Drop for CloseOnCancel<'_> {
    fn drop(&mut self) {
        self.0.inspect(|connection| connection.close());
    }
}

#[derive(Debug, Default)]
struct State {
    connection: Option<Arc<PgConnection>>,
    failure: Option<ConnectFailure>,
}

/// The last failed connection attempt, and when the next one is allowed.
#[derive(Debug)]
struct ConnectFailure {
    backoff: Duration,
    retry_at: Instant,
    error: ConnectError,
}

impl ReconnectingClient {
    /// A connection that does not respond for `idle_timeout` is closed.
    pub(crate) fn new(dialer: &Arc<Dialer>, should_listen: bool, idle_timeout: Duration) -> Self {
        Self {
            dialer: Arc::clone(dialer),
            should_listen,
            idle_timeout,
            state: Arc::default(),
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

    /// Returns the connection, connecting first if necessary.
    pub(crate) async fn connection(&self) -> Result<Arc<PgConnection>, ConnectError> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        let open = state.connection.clone().filter(|connection| connection.is_open());
        let is_probe_due = self.should_listen && self.dialer.notify_support.lock().is_none();
        if let Some(connection) = open.as_ref().filter(|_| !is_probe_due) {
            return Ok(Arc::clone(connection));
        }
        state.connection = None;
        let backoff = match &state.failure {
            Some(failure) if failure.retry_at > Instant::now() => {
                return Err(failure.error.clone());
            }
            Some(failure) => (failure.backoff * 2).min(MAX_BACKOFF),
            None => MIN_BACKOFF,
        };
        // An attempt that times out has waited long enough.
        let retry_at = Instant::now() + backoff;
        let (dialer, should_listen) = (Arc::clone(&self.dialer), self.should_listen);
        let latest = Arc::clone(&self.latest);
        let task = self.dialer.runtime.spawn(async move {
            match connect(&dialer, open, should_listen).await {
                Ok(connection) => {
                    *latest.lock() = Arc::downgrade(&connection);
                    *state = State { connection: Some(Arc::clone(&connection)), failure: None };
                    Ok(connection)
                }
                Err(error) => {
                    state.failure =
                        Some(ConnectFailure { backoff, retry_at, error: error.clone() });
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

    /// Like [`Self::query`], in [`Lane::Renewal`].
    pub(crate) async fn query_untracked(
        &self,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<Row>, QueryError> {
        self.query_in(Lane::Renewal, statement, params).await
    }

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
                    if started_at.elapsed() < self.idle_timeout =>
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

    pub(crate) async fn query_once(
        &self,
        lane: Lane,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<Row>, QueryError> {
        let increment = u64::from(lane != Lane::Renewal);
        let sequence = self.last_queued.fetch_add(increment, Ordering::Relaxed) + increment;
        let needs_place = matches!(lane, Lane::Record | Lane::Ordinary) && self.dialer.is_shared;
        let _place = if needs_place { self.wait_for_place().await } else { None };
        let guard = self.statement_lock.lock().await;
        let statement_timeout = self.dialer.statement_timeout;
        let table_lock = (lane == Lane::Record).then(|| statement_timeout / MAX_PIPELINED);
        let limit = ServerTimeouts { statement: statement_timeout, table_lock };
        let comment = if self.dialer.read_only { "" } else { &self.dialer.sql.writer_comment };
        let result = match self.connection().await {
            Ok(connection) if connection.is_direct.load(Ordering::Relaxed) => {
                drop(guard);
                connection.transact(limit, comment, statement, params, self.idle_timeout).await
            }
            Ok(connection) => {
                let mut on_cancel = CloseOnCancel(Some(&connection));
                let result =
                    connection.transact(limit, comment, statement, params, self.idle_timeout).await;
                on_cancel.0 = None;
                result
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

/// A connection that does not listen relies on the probe of the one that does.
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
