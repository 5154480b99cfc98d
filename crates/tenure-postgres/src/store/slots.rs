//! The slots table, which has the last slot of each job and all records.

use std::sync::atomic::{AtomicBool, Ordering};

use tenure_core::{
    ElectionName, Token, Value,
    backend::{Slot, StoreError},
};
use tokio::sync::Mutex;
use tokio_postgres::types::Type;

use super::{StoreState, to_unsigned, token_to_sql};
use crate::{
    connection::SqlParam,
    error::QueryError,
    reconnect::Lane,
    row::{self, Row},
    schema::grant_statement,
    sql::on_one_line,
};

#[derive(Debug, Default)]
pub(crate) struct SlotsTable {
    exists: AtomicBool,
    /// The database was set up by 0.1.0, which had no slots table.
    predates_slots: bool,
    /// The last statement on the table has failed, for example because that is locked.
    is_failing: AtomicBool,
    /// Set at the first acquisition. Until then there is no renewal that a statement could hold up.
    is_candidate: AtomicBool,
    /// Lets only one statement on this table be in flight. Those in [`Lane::Record`] do not take it.
    turn: Mutex<()>,
    /// Statements other than claims queue here before `turn`, so a claim waits for only one of them.
    ordinary_turn: Mutex<()>,
}

impl SlotsTable {
    pub(crate) fn new(has_tables: bool, predates_slots: bool) -> Self {
        let exists = AtomicBool::new(has_tables && !predates_slots);
        Self { exists, predates_slots, ..Self::default() }
    }

    pub(super) fn on_acquire(&self) {
        self.is_candidate.store(true, Ordering::Relaxed);
    }
}

impl StoreState {
    /// Runs a statement on the slots table. A caller in [`Lane::Claim`] already holds the turn.
    ///
    /// If the table is locked and the server has no spare connection, a renewal must wait until each
    /// statement ahead of it has timed out. So a candidate sends one at a time, and claims go first.
    ///
    /// With a distant server, that is too slow for the records of an agent's many jobs. So a shared
    /// connection pipelines those in [`Lane::Record`], until a statement fails.
    pub(super) async fn query_slots(
        &self,
        lane: Lane,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<Row>, QueryError> {
        let may_overlap = self.dialer.is_shared
            && self.client.is_connected()
            && !self.slots.is_failing.load(Ordering::Relaxed);
        let lane = if lane == Lane::Ordinary && may_overlap { Lane::Record } else { lane };
        let _guards = if lane == Lane::Ordinary && self.slots.is_candidate.load(Ordering::Relaxed) {
            Some((self.slots.ordinary_turn.lock().await, self.slots.turn.lock().await))
        } else {
            None
        };
        let result = self.client.query_in(lane, statement, params).await;
        self.slots.is_failing.store(result.is_err(), Ordering::Relaxed);
        if result.as_ref().is_err_and(QueryError::is_missing_table) {
            self.slots.exists.store(false, Ordering::Relaxed);
            return Err(self.dropped_slots_error().into());
        }
        result
    }

    fn dropped_slots_error(&self) -> StoreError {
        StoreError::Unavailable {
            why: format!("the table {} has been dropped", self.sql.slots_table),
        }
    }

    /// A statement pool allows no `statement_timeout`, so a statement could wait for a locked table for
    /// ever. There the check always runs first, because it has a lock timeout of its own.
    fn may_skip_slots_check(&self) -> bool {
        self.slots.exists.load(Ordering::Relaxed)
            && !self.dialer.is_statement_pool.load(Ordering::Relaxed)
    }

    pub(super) async fn has_slots_table(&self, lane: Lane) -> Result<bool, StoreError> {
        let params =
            [(&self.lock_timeout as _, Type::TEXT), (&self.sql.slots_table as _, Type::TEXT)];
        let rows = self.query_slots(lane, &self.sql.has_slots, &params).await;
        let rows = rows.map_err(|error| self.slots_read_error(error))?;
        let exists = row::any(&rows, "there")?;
        self.slots.exists.store(exists, Ordering::Relaxed);
        Ok(exists)
    }

    /// A leader adds the slots table to those of version 0.1.0, even with `migrate=no`. One that has
    /// disappeared is left to the heartbeat's repair, which waits for a restore.
    pub(super) async fn ensure_slots_table(&self, lane: Lane) -> Result<(), StoreError> {
        if self.may_skip_slots_check() || self.has_slots_table(lane).await? {
            return Ok(());
        }
        if !self.slots.predates_slots {
            self.dialer.report_damage();
            return Err(self.dropped_slots_error());
        }
        for statement in [&self.sql.create_slots, &self.sql.revoke_slots] {
            let result = self.client.query(statement, &[]).await;
            result.map_err(|error| self.slots_write_error(error))?;
        }
        Ok(())
    }

    pub(super) async fn take_slot(&self, slot: Slot) -> Result<Slot, StoreError> {
        // In a statement pool, a claim is two statements, and must not queue for each.
        let _guard = self.slots.turn.lock().await;
        self.ensure_slots_table(Lane::Claim).await?;
        let rows = self
            .query_slots(
                Lane::Claim,
                &self.sql.take_slot,
                &[
                    (&self.lock_timeout, Type::TEXT),
                    (&slot.election.as_str(), Type::TEXT),
                    (&slot.name.as_str(), Type::TEXT),
                    (&token_to_sql(slot.token), Type::INT8),
                ],
            )
            .await
            .map_err(|error| self.slots_write_error(error))?;
        let row = rows.first().ok_or_else(|| self.missing_lineage_error())?;
        self.parse_slot(slot.election, row)
    }

    pub(super) async fn read_slot(
        &self,
        election: ElectionName,
    ) -> Result<Option<Slot>, StoreError> {
        let Some(row) = self.slots_row(election.as_str()).await? else { return Ok(None) };
        Ok(Some(self.parse_slot(election, &row)?).filter(Slot::is_claimed))
    }

    pub(super) async fn slots_row(&self, key: &str) -> Result<Option<Row>, StoreError> {
        if !self.may_skip_slots_check() && !self.has_slots_table(Lane::Ordinary).await? {
            return Ok(None);
        }
        let rows =
            self.query_slots(Lane::Ordinary, &self.sql.read_slot, &[(&key, Type::TEXT)]).await;
        let mut rows = rows.map_err(|error| self.slots_read_error(error))?;
        Ok(if row::any(&rows, "there")? { rows.pop() } else { None })
    }

    fn parse_slot(&self, election: ElectionName, row: &Row) -> Result<Slot, StoreError> {
        let name = Value::new(row.get::<&str>("slot")?).map_err(|error| {
            let why = format!("{} contains an invalid slot: {error}", self.sql.slots_table);
            StoreError::Refused { why }
        })?;
        Ok(Slot { election, name, token: Token::new(to_unsigned(row.get("token")?)) })
    }

    pub(super) fn slots_read_error(&self, error: QueryError) -> StoreError {
        self.slots_error(error, self.dialer.read_only)
    }

    pub(super) fn slots_write_error(&self, error: QueryError) -> StoreError {
        self.slots_error(error, false)
    }

    /// Makes a temporary error retryable, and adds a hint for users whose privileges were granted
    /// before the slots table existed.
    fn slots_error(&self, error: QueryError, read_only: bool) -> StoreError {
        let Some(denial) = error.denial() else { return error.into_retryable() };
        let mut statements = grant_statement(&self.dialer, read_only, true);
        if !error.is_denied_on(&self.sql.slots_table) {
            statements = format!("{}; {statements}", on_one_line(&self.sql.create_slots));
        }
        let why = format!(
            "{denial}. Slots and runs have a table of their own; let the owner run: {statements};"
        );
        StoreError::Refused { why }
    }
}
