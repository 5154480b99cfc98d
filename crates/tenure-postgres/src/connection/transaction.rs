//! Runs statements on an established connection, each in a transaction with timeouts.

use std::{
    pin::pin,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use futures_util::future::{OptionFuture, join};
use tenure_core::{Span, backend::StoreError};
use tokio_postgres::{Client, Statement};

use super::{
    PgConnection, SqlParam,
    exchange::{Response, batch, in_transaction, read_response},
};
use crate::{
    error::{self, QueryError},
    row::Row,
    sql,
};

/// When the server aborts a statement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerTimeouts {
    pub(crate) statement: Duration,
    /// The longest wait for a table lock. It is set before the statement, because PostgreSQL locks the
    /// tables first: the `lock_timeout` that a statement sets for itself covers only rows.
    pub(crate) table_lock: Option<Duration>,
}

/// How often a connection has sent a [frequent](sql::FREQUENT) statement.
#[derive(Debug, Clone, Default)]
pub(super) struct Usage {
    count: u32,
    prepared: Option<Statement>,
}

impl Usage {
    /// Prepare at the 2nd, 4th, 8th, ... use, until it succeeds. A statement that is used once is not worth
    /// preparing, and each cancelled attempt leaves a prepared statement on the server.
    fn should_prepare(&self) -> bool {
        self.count > 1 && self.count.is_power_of_two()
    }
}

pub(super) async fn query_unprepared(
    client: &Client,
    text: &str,
    params: &[SqlParam<'_>],
) -> Response<Vec<tokio_postgres::Row>> {
    read_response(client.query_typed_raw(text, params.to_vec())).await
}

impl PgConnection {
    /// Begins a transaction whose statements the server aborts after `statement_timeout`.
    pub(crate) fn begin(&self, statement_timeout: Duration) -> String {
        let should_check_client = self.can_check_client && !self.is_direct.load(Ordering::Relaxed);
        sql::begin(statement_timeout, self.commit_timeout.unwrap_or_default(), should_check_client)
    }

    /// Runs one statement; on a direct connection several may be in flight. Closes the connection
    /// if no statement gets a response for `idle_timeout`. The server gives up just before that.
    pub(crate) async fn query(
        &self,
        statement: &str,
        params: &[SqlParam<'_>],
        idle_timeout: Duration,
    ) -> Result<Vec<Row>, QueryError> {
        let timeouts = ServerTimeouts { statement: idle_timeout * 9 / 10, table_lock: None };
        self.transact(timeouts, "", statement, params, idle_timeout).await
    }

    /// Like [`Self::query`], for a read that the role may be denied, after which the connection is still
    /// needed. In a statement pool, only a batch can fail that early without closing it, so one goes first.
    pub(crate) async fn query_optional(
        &self,
        statement: &str,
        idle_timeout: Duration,
    ) -> Result<Vec<Row>, QueryError> {
        if self.commit_timeout.is_none() {
            let trial = async { self.batch(statement).await.map(|()| Vec::new()) };
            self.with_idle_timeout(Box::pin(trial), idle_timeout).await?;
        }
        self.query(statement, &[], idle_timeout).await
    }

    /// Like [`Self::query`], with a shorter limit on the server. Every statement needs one: a
    /// server process that waits for a lock outlives its connection.
    ///
    /// If transactions are serializable by default, concurrent transactions can conflict. An
    /// aborted transaction has changed nothing and is retried.
    pub(crate) async fn transact(
        &self,
        timeouts: ServerTimeouts,
        comment: &str,
        statement: &str,
        params: &[SqlParam<'_>],
        idle_timeout: Duration,
    ) -> Result<Vec<Row>, QueryError> {
        let table_lock =
            timeouts.table_lock.map(|it| format!("; SET LOCAL lock_timeout = {}", it.as_millis()));
        let begin = self
            .commit_timeout
            .map(|_| self.begin(timeouts.statement) + &table_lock.unwrap_or_default());
        let begin = begin.as_deref();
        let started_at = Instant::now();
        loop {
            // If the server refuses to report its timeline, as Aurora does, retry once with the statement
            // rewritten by `adapt`.
            let is_adapted = self.hides_timeline.load(Ordering::Relaxed);
            let response = Box::pin(self.send(comment, begin, statement, params));
            match self.with_idle_timeout(response, idle_timeout).await {
                Err(error) if error.hides_timeline() && !is_adapted => {
                    self.hides_timeline.store(true, Ordering::Relaxed);
                }
                Err(error) if error.is_conflict() && started_at.elapsed() < idle_timeout => {
                    // Add jitter so that conflicting statements do not retry in lockstep.
                    let jitter = started_at.elapsed().subsec_nanos() % 8_000;
                    tokio::time::sleep(Duration::from_micros(jitter.into())).await;
                }
                result => return result,
            }
        }
    }

    async fn send(
        &self,
        comment: &str,
        begin: Option<&str>,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<tokio_postgres::Row>, tokio_postgres::Error> {
        let text = format!("{comment}{}", self.adapt(statement));
        let is_cached =
            statement.starts_with(sql::FREQUENT) && self.is_direct.load(Ordering::Relaxed);
        let usage = if is_cached { self.count_use(&text) } else { Usage::default() };
        let plan = if usage.prepared.is_some() { sql::GENERIC_PLAN } else { "" };
        let begin = begin.map(|begin| format!("{begin}{plan}"));
        // Each function that takes a future multiplies its size, and the elector's thread has a small stack.
        let query = Box::pin(self.execute(&text, usage, params));
        self.exchange(in_transaction(&self.client, comment, begin.as_deref(), query)).await
    }

    fn count_use(&self, text: &str) -> Usage {
        let mut statements = self.frequent_statements.lock();
        let usage = statements.entry(text.to_owned()).or_default();
        usage.count = usage.count.saturating_add(1);
        usage.clone()
    }

    /// Queues all its requests at the first poll. Preparing takes table locks, so it belongs in the
    /// transaction, under its timeout.
    async fn execute(
        &self,
        text: &str,
        usage: Usage,
        params: &[SqlParam<'_>],
    ) -> Response<Vec<tokio_postgres::Row>> {
        let (values, types): (Vec<_>, Vec<_>) = params.iter().cloned().unzip();
        let (Response { result: rows, is_complete }, prepared) = match &usage.prepared {
            Some(prepared) => (read_response(self.client.query_raw(prepared, values)).await, None),
            None => {
                let prepare =
                    usage.should_prepare().then(|| self.client.prepare_typed(text, &types));
                join(query_unprepared(&self.client, text, params), OptionFuture::from(prepare))
                    .await
            }
        };
        let mut statements = self.frequent_statements.lock();
        let result = match (rows, prepared.transpose()) {
            // Either error aborts the transaction, whose `COMMIT` then rolls back without an error.
            (Err(error), _) | (_, Err(error)) => {
                statements.remove(text);
                Err(error)
            }
            (Ok(rows), Ok(prepared)) => {
                if prepared.is_some() {
                    statements.insert(text.to_owned(), Usage { prepared, ..usage });
                }
                Ok(rows)
            }
        };
        Response { result, is_complete }
    }

    async fn with_idle_timeout(
        &self,
        query: impl Future<Output = Result<Vec<tokio_postgres::Row>, tokio_postgres::Error>>,
        idle_timeout: Duration,
    ) -> Result<Vec<Row>, QueryError> {
        let sent_at = Instant::now();
        let wrap = |rows: Vec<_>| {
            Vec::from_iter(rows.into_iter().map(|row| Row::new(row, &self.driver.0)))
        };
        let mut query = pin!(async { query.await.map(wrap) });
        loop {
            // Statements queue behind each other, so any response resets the timeout.
            let idle_since = self.last_response_at().max(sent_at);
            let wait = (idle_since + idle_timeout).saturating_duration_since(Instant::now());
            match tokio::time::timeout(wait, &mut query).await {
                Ok(Ok(rows)) if rows.first().is_some_and(Row::is_from_standby) => {
                    tracing::warn!("PostgreSQL has become read-only, looking for the primary");
                    self.close();
                    return Err(StoreError::Unavailable { why: error::STANDBY_HINT.into() }.into());
                }
                Ok(result) => {
                    *self.last_response_at.lock() = Instant::now();
                    return result.map_err(|error| {
                        if error::is_fatal(&error) {
                            self.close();
                        }
                        QueryError::new(&error)
                    });
                }
                // Another statement got a response meanwhile, so keep waiting.
                Err(_) if self.last_response_at() > idle_since => {}
                Err(_) => {
                    self.close();
                    let idle_timeout = Span(idle_timeout);
                    let why = format!("no response for {idle_timeout}; closed the connection");
                    return Err(StoreError::Unavailable { why }.into());
                }
            }
        }
    }

    /// Runs several statements and discards their results.
    pub(crate) async fn batch(&self, statements: &str) -> Result<(), tokio_postgres::Error> {
        Box::pin(self.exchange(batch(&self.client, statements))).await
    }

    /// The statement in the form that this server accepts.
    pub(crate) fn adapt(&self, statement: &str) -> String {
        if self.hides_timeline.load(Ordering::Relaxed) {
            return sql::with_start_time_as_lineage(statement);
        }
        statement.to_owned()
    }
}
