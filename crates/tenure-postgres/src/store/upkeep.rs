//! Lists names, and removes unused ones.

use std::{sync::atomic::Ordering, time::Duration};

use tenure_core::{
    ElectionName,
    backend::{StoreError, StoreFuture, Survey, Sweep, Upkeep},
};
use tokio_postgres::types::Type;

use super::{StoreState, millis};
use crate::{
    connection::SqlParam,
    reconnect::{Lane, to_query_error},
    row::{self, Row, RowError},
    schema::{grant_statement, quoted},
};

/// Caps the age in a sweep at about 136 years, so that it fits into an SQL `interval`.
const MAX_AGE: Duration = Duration::from_secs(1 << 32);

fn parse_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<ElectionName> {
    names.into_iter().filter_map(|name| ElectionName::new(name).ok()).collect()
}

fn count(row: &Row, column: &str) -> Result<usize, RowError> {
    Ok(usize::try_from(row.get::<i64>(column)?).unwrap_or(0))
}

impl StoreState {
    pub(super) async fn list(
        &self,
        prefix: String,
        limit: Option<i64>,
    ) -> Result<Vec<ElectionName>, StoreError> {
        if !self.has_tables().await? {
            return Ok(Vec::new());
        }
        let rows = self
            .client
            .query(&self.sql.list, &[(&prefix, Type::TEXT), (&limit, Type::INT8)])
            .await?;
        Ok(parse_names(row::texts(&rows, "election")?))
    }

    /// Runs a survey statement until it returns no cursor: once for `survey`, and once per page for
    /// `survey_page`.
    async fn run_survey(&self, statement: &str, prefix: &str) -> Result<Survey, StoreError> {
        let (mut survey, mut cursor) = (Survey::default(), Some(prefix.to_owned()));
        while let Some(first) = cursor.take() {
            let params: &[SqlParam<'_>] = &[(&prefix, Type::TEXT), (&first, Type::TEXT)];
            for row in self.client.query_once(Lane::Ordinary, statement, params).await? {
                survey.names.extend(parse_names(row.get::<Vec<&str>>("names")?));
                survey.total += count(&row, "total")?;
                cursor = row.get("cursor")?;
            }
        }
        Ok(survey)
    }
}

impl Upkeep for StoreState {
    fn ping(&self) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            if !self.client.has_just_responded() {
                // Connect first, which fails fast: a statement would retry for seconds.
                self.client.connection().await.map_err(to_query_error)?;
                self.sample_clock().await.map_err(to_query_error)?;
            }
            Ok(())
        })
    }

    fn count_names(&self, limit: usize) -> StoreFuture<'_, usize> {
        Box::pin(async move {
            if !self.has_tables().await? {
                return Ok(0);
            }
            let statement = format!("SELECT count(*) FROM ({}) AS names", self.sql.list);
            let params: &[SqlParam<'_>] =
                &[(&"", Type::TEXT), (&i64::try_from(limit).ok(), Type::INT8)];
            let rows = self.client.query(&statement, params).await?;
            Ok(rows.first().map_or(Ok(0), |row| count(row, "count"))?)
        })
    }

    fn survey(&self, prefix: String, limit: usize) -> StoreFuture<'_, Survey> {
        Box::pin(async move {
            let names =
                self.list(prefix.clone(), i64::try_from(limit.saturating_add(1)).ok()).await?;
            if names.len() <= limit {
                return Ok(Survey { total: names.len(), names });
            }
            // One scan is quickest, but on a very large table it exceeds the statement timeout.
            if !self.surveys_in_pages.load(Ordering::Relaxed)
                && let Ok(survey) = self.run_survey(&self.sql.survey, &prefix).await
            {
                return Ok(survey);
            }
            self.surveys_in_pages.store(true, Ordering::Relaxed);
            self.run_survey(&self.sql.survey_page, &prefix).await
        })
    }

    fn names_after(
        &self,
        prefix: String,
        after: Option<ElectionName>,
        limit: usize,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        Box::pin(async move {
            let (after, limit) =
                (after.as_ref().map_or("", ElectionName::as_str), i64::try_from(limit).ok());
            let params: &[SqlParam<'_>] =
                &[(&prefix, Type::TEXT), (&after, Type::TEXT), (&limit, Type::INT8)];
            let rows = self.client.query(&self.sql.list_page, params).await?;
            Ok(parse_names(row::texts(&rows, "election")?))
        })
    }

    fn sweep(
        &self,
        prefix: String,
        age: Duration,
        cursor: Option<String>,
    ) -> StoreFuture<'_, Sweep> {
        Box::pin(async move {
            if !self.has_tables().await? {
                return Ok(Sweep::default());
            }
            let params: &[SqlParam<'_>] = &[
                (&self.lock_timeout, Type::TEXT),
                (&prefix, Type::TEXT),
                (cursor.as_ref().unwrap_or(&prefix), Type::TEXT),
                (&millis(age.min(MAX_AGE)), Type::INT8),
            ];
            let rows = self.client.query(&self.sql.sweep, params).await.map_err(|error| {
                let Some(denial) = error.denial() else { return error.into_retryable() };
                let (table, user) = (&self.sql.leases_table, quoted(self.dialer.settings.user()));
                let why = format!(
                    "{denial}; let the owner run: {}; GRANT DELETE ON {table} TO {user};",
                    grant_statement(&self.dialer, false, true)
                );
                StoreError::Refused { why }
            })?;
            let Some(row) = rows.first() else { return Ok(Sweep::default()) };
            Ok(Sweep { removed: count(row, "removed")?, cursor: row.get("cursor")? })
        })
    }
}
