//! The slots table, which has the last slot of each job and all records.

use std::sync::atomic::Ordering;

use tenure_core::{
    ElectionName, Token, Value,
    backend::{Slot, StoreError},
};
use tokio_postgres::{Row, types::Type};

use super::{StoreState, to_unsigned, token_to_sql};
use crate::{connection::SqlParam, error::QueryError, reconnect::Lane, sql::on_one_line};

impl StoreState {
    /// Runs a statement on the slots table. If that is locked and the server is full, a renewal waits
    /// for the timeout of each statement ahead of it. So a candidate sends one at a time, and claims first.
    ///
    /// At a distant server, that is too slow for the records of an agent's many jobs. While they succeed,
    /// those go together in [`Lane::Record`]. A caller in [`Lane::Claim`] already holds `slots_lock`.
    pub(super) async fn query_slots(
        &self,
        lane: Lane,
        statement: &str,
        params: &[SqlParam<'_>],
    ) -> Result<Vec<Row>, QueryError> {
        let may_overlap = self.dialer.is_shared
            && self.client.is_connected()
            && !self.slots_are_failing.load(Ordering::Relaxed);
        let lane = if lane == Lane::Ordinary && may_overlap { Lane::Record } else { lane };
        let _guards = if lane == Lane::Ordinary && self.is_candidate.load(Ordering::Relaxed) {
            Some((self.records_lock.lock().await, self.slots_lock.lock().await))
        } else {
            None
        };
        let result = self.client.query_in(lane, statement, params).await;
        self.slots_are_failing.store(result.is_err(), Ordering::Relaxed);
        if result.as_ref().is_err_and(QueryError::is_missing_table) {
            self.has_slots.store(false, Ordering::Relaxed);
            return Err(self.dropped_slots_error().into());
        }
        result
    }

    fn dropped_slots_error(&self) -> StoreError {
        StoreError::Unavailable {
            why: format!("the table {} has been dropped", self.sql.slots_table),
        }
    }

    /// In a statement pool, only the check itself keeps a statement from waiting for a locked table.
    fn may_skip_slots_check(&self) -> bool {
        self.has_slots.load(Ordering::Relaxed)
            && !self.dialer.is_statement_pool.load(Ordering::Relaxed)
    }

    pub(super) async fn has_slots_table(&self, lane: Lane) -> Result<bool, StoreError> {
        let params =
            [(&self.lock_timeout as _, Type::TEXT), (&self.sql.slots_table as _, Type::TEXT)];
        let rows = self.query_slots(lane, &self.sql.has_slots, &params).await;
        let rows = rows.map_err(|error| self.slots_error(error, &self.read_grant))?;
        let exists = rows.iter().any(|row| row.get("there"));
        self.has_slots.store(exists, Ordering::Relaxed);
        Ok(exists)
    }

    /// A leader adds the slots table to those of version 0.1.0, even with `migrate=no`. One that has
    /// disappeared is left to the heartbeat's repair, which waits for a restore.
    pub(super) async fn ensure_slots_table(&self, lane: Lane) -> Result<(), StoreError> {
        if self.may_skip_slots_check() || self.has_slots_table(lane).await? {
            return Ok(());
        }
        if !self.predates_slots {
            self.dialer.report_damage();
            return Err(self.dropped_slots_error());
        }
        for statement in [&self.sql.create_slots, &self.sql.revoke_slots] {
            let result = self.client.query(statement, &[]).await;
            result.map_err(|error| self.slots_error(error, &self.write_grant))?;
        }
        Ok(())
    }

    pub(super) async fn take_slot(&self, slot: Slot) -> Result<Slot, StoreError> {
        // In a statement pool, a claim is two statements, and must not queue for each.
        let _guard = self.slots_lock.lock().await;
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
            .map_err(|error| self.slots_error(error, &self.write_grant))?;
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
        let row = rows.map_err(|error| self.slots_error(error, &self.read_grant))?.pop();
        Ok(row.filter(|row| row.get("there")))
    }

    fn parse_slot(&self, election: ElectionName, row: &Row) -> Result<Slot, StoreError> {
        let name = Value::new(row.get::<_, &str>("slot")).map_err(|error| {
            let why = format!("{} contains an invalid slot: {error}", self.sql.slots_table);
            StoreError::Refused { why }
        })?;
        Ok(Slot { election, name, token: Token::new(to_unsigned(row.get("token"))) })
    }

    /// Makes a temporary error retryable, and adds a hint for users whose privileges were granted
    /// before the slots table existed.
    pub(super) fn slots_error(&self, error: QueryError, grant: &str) -> StoreError {
        let Some(denial) = error.denial() else { return error.into_retryable() };
        let mut statements = grant.to_owned();
        if !error.is_denied_on(&self.sql.slots_table) {
            statements = format!("{}; {statements}", on_one_line(&self.sql.create_slots));
        }
        let why = format!(
            "{denial}. Slots and runs have a table of their own; let the owner run: {statements};"
        );
        StoreError::Refused { why }
    }
}
