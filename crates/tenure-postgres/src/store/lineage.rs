//! Tracks the server's *lineage*: its identity and timeline, which a failover or a restore changes.
//!
//! A server with a new lineage may have lost leases whose holders still work. So the first statement
//! that sees it starts a grace period, in which nobody is elected.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use tenure_core::{ElectionName, Span, backend::StoreError, timing::Ttl};
use tokio_postgres::types::Type;

use super::{StoreState, millis};
use crate::{
    connection::SqlParam,
    row::{Row, RowError},
};

pub(super) const GRACE_PERIOD: &str = "PostgreSQL was promoted, restored or reset, and may have lost \
     a lease whose holder still works";

#[derive(Debug)]
pub(crate) struct Lineage {
    /// The lineage when this process last recorded it, and the server's time then in microseconds.
    recorded: Mutex<Option<(String, i64)>>,
    /// The longest lease of any candidate, for the grace period after a reset.
    longest_ttl: Mutex<Duration>,
    /// The elections whose wait for the grace period has been logged.
    waiting: Mutex<BTreeSet<ElectionName>>,
}

impl Lineage {
    pub(crate) fn new(ttl: Ttl) -> Self {
        let longest_ttl = Mutex::new(ttl.get());
        Self { recorded: Mutex::default(), longest_ttl, waiting: Mutex::default() }
    }

    /// The last recorded lineage and its time, as parameters of a statement.
    pub(super) fn recorded(&self) -> (Option<String>, Option<i64>) {
        self.recorded.lock().clone().unzip()
    }

    pub(super) fn on_recorded(&self, row: &Row) -> Result<(), RowError> {
        *self.recorded.lock() = Some((row.get("lineage")?, row.get("now_micros")?));
        Ok(())
    }

    pub(super) fn forget(&self) {
        *self.recorded.lock() = None;
    }

    pub(super) fn longest_ttl(&self) -> Duration {
        *self.longest_ttl.lock()
    }

    /// `ttl` is zero if a response does not include it.
    pub(super) fn set_longest_ttl(&self, ttl: Duration) {
        if !ttl.is_zero() {
            *self.longest_ttl.lock() = ttl;
        }
    }

    /// Warns once when an election begins to wait for its grace period. `None` ends the wait.
    ///
    /// `status`, `check` and `doctor` compute that period from the election's previous lease. A
    /// candidate with a longer lease waits longer than they say, and only this line shows it.
    pub(super) fn log_wait(&self, election: &ElectionName, wait: Option<Duration>) {
        let mut waiting = self.waiting.lock();
        match wait.map(Span) {
            None => _ = waiting.remove(election),
            Some(remaining) if waiting.insert(election.clone()) => {
                tracing::warn!(%election, %remaining, why = GRACE_PERIOD, "waiting for the grace period to end");
            }
            Some(_) => {}
        }
    }
}

impl StoreState {
    /// Records a lease length, and starts the grace period if there has been a failover.
    pub(super) async fn record_lineage(&self, ttl: Ttl) -> Result<(), StoreError> {
        let (last_lineage, last_micros) = self.lineage.recorded();
        let params: &[SqlParam<'_>] = &[
            (&self.lock_timeout, Type::TEXT),
            (&millis(ttl), Type::INT8),
            (&last_lineage, Type::TEXT),
            (&last_micros, Type::INT8),
        ];
        for row in self.client.query(&self.sql.open_session, params).await? {
            self.lineage.on_recorded(&row)?;
        }
        Ok(())
    }
}
