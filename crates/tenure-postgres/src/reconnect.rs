//! A client that reconnects on demand.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use tenure_core::backend::{ConnectError, StoreError};
use tokio::sync::{Mutex, MutexGuard};
use tokio_postgres::Row;

use crate::{
    connection::{Dialer, PgConnection, SqlParam},
    error::QueryError,
};

/// Backoff between connection attempts, each of which makes a struggling server fork a process.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Runs statements in order over one connection.
#[derive(Debug)]
pub(crate) struct ReconnectingClient {
    dialer: Arc<Dialer>,
    should_listen: bool,
    idle_timeout: Duration,
    state: Mutex<State>,
    /// Held from request to response, unless the connection is known not to be pooled. PgBouncer
    /// 1.18 hands a server connection to the next client after the first of several pipelined
    /// responses, and that client then receives the rest.
    statement_lock: Mutex<()>,
    is_pipelining: AtomicBool,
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
            state: Mutex::default(),
            statement_lock: Mutex::default(),
            is_pipelining: AtomicBool::new(false),
        }
    }

    /// Allows several statements in flight. Call this only if no pooler is in between.
    pub(crate) fn enable_pipelining(&self) {
        self.is_pipelining.store(true, Ordering::Relaxed);
    }

    async fn lock_unless_pipelining(&self) -> Option<MutexGuard<'_, ()>> {
        if self.is_pipelining.load(Ordering::Relaxed) {
            None
        } else {
            Some(self.statement_lock.lock().await)
        }
    }

    /// Returns the connection, connecting first if necessary.
    pub(crate) async fn connection(&self) -> Result<Arc<PgConnection>, ConnectError> {
        let mut state = self.state.lock().await;
        if let Some(connection) =
            state.connection.as_ref().filter(|connection| connection.is_open())
        {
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
        match self.dialer.dial(self.should_listen).await {
            Ok(connection) => {
                let connection = Arc::new(connection);
                *state = State { connection: Some(Arc::clone(&connection)), failure: None };
                Ok(connection)
            }
            Err(error) => {
                let retry_at = Instant::now() + backoff;
                state.failure = Some(ConnectFailure { backoff, retry_at, error: error.clone() });
                Err(error)
            }
        }
    }

    /// Runs one statement, and retries if the connection breaks. Every statement is safe to retry,
    /// and a server that was shut down or dropped its connections usually comes back.
    pub(crate) async fn query(
        &self,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<Row>, QueryError> {
        let _guard = self.lock_unless_pipelining().await;
        let started_at = Instant::now();
        loop {
            let result = match self.connection().await {
                Ok(connection) => connection.query(statement, params, self.idle_timeout).await,
                Err(error) => Err(to_query_error(error)),
            };
            match result {
                Err(QueryError { error: StoreError::Unavailable { .. }, .. })
                    if started_at.elapsed() < self.idle_timeout =>
                {
                    tokio::time::sleep(MIN_BACKOFF).await;
                }
                result => return result,
            }
        }
    }

    /// Runs two statements in order, pipelined if possible.
    pub(crate) async fn query_pair(
        &self,
        (first, params): (&str, &[SqlParam<'_>]),
        (second, second_params): (&str, &[SqlParam<'_>]),
    ) -> (Result<Vec<Row>, QueryError>, Result<Vec<Row>, QueryError>) {
        let guard = self.lock_unless_pipelining().await;
        let connection = match self.connection().await {
            Ok(connection) => connection,
            Err(error) => return (Err(to_query_error(error.clone())), Err(to_query_error(error))),
        };
        if guard.is_some() {
            let first = connection.query(first, params, self.idle_timeout).await;
            return (first, connection.query(second, second_params, self.idle_timeout).await);
        }
        // `biased` ensures that the statements are sent in order.
        tokio::join!(
            biased;
            connection.query(first, params, self.idle_timeout),
            connection.query(second, second_params, self.idle_timeout)
        )
    }
}

fn to_query_error(error: ConnectError) -> QueryError {
    match error {
        ConnectError::Unusable { why, .. } => StoreError::Refused { why }.into(),
        error => StoreError::Unavailable { why: error.to_string() }.into(),
    }
}
