//! The rows of a response.
//!
//! The driver's `Row::get` panics on a missing column, another type or a NULL. Such a row may be the
//! response to somebody else's statement, so here it is an error that closes its connection.

use std::sync::Arc;

use tenure_core::backend::{ConnectError, StoreError};
use tokio_postgres::types::FromSql;

use crate::{
    connection::Closer,
    error::{self, DialError, QueryError},
};

#[derive(Debug)]
pub(crate) struct Row {
    columns: tokio_postgres::Row,
    connection: Arc<Closer>,
}

/// A response of the wrong shape. Whether the statement took effect is unknown.
#[derive(Debug)]
pub(crate) struct RowError {
    store: String,
    why: String,
}

impl Row {
    pub(crate) fn new(columns: tokio_postgres::Row, connection: &Arc<Closer>) -> Self {
        Self { columns, connection: Arc::clone(connection) }
    }

    pub(crate) fn get<'a, T: FromSql<'a>>(&'a self, column: &str) -> Result<T, RowError> {
        self.columns.try_get(column).map_err(|error| {
            let cause = error::format_with_causes(&error);
            RowError::close(&self.connection, &format!("column {column}: {cause}"))
        })
    }

    /// Only some statements return this column.
    pub(crate) fn is_from_standby(&self) -> bool {
        self.columns.try_get("is_standby").unwrap_or(false)
    }
}

/// Whether this column is true in any row.
pub(crate) fn any(rows: &[Row], column: &str) -> Result<bool, RowError> {
    rows.iter().try_fold(false, |any, row| Ok(row.get::<bool>(column)? || any))
}

/// This column of every row.
pub(crate) fn texts<'a>(rows: &'a [Row], column: &str) -> Result<Vec<&'a str>, RowError> {
    rows.iter().map(|row| row.get(column)).collect()
}

impl RowError {
    /// Closes the connection on which the response arrived.
    pub(crate) fn close(connection: &Closer, problem: &str) -> Self {
        connection.close();
        let why = format!(
            "unexpected response ({problem}); closed the connection. Either a pooler has mixed up \
             its clients' responses, or Tenure's tables were altered"
        );
        Self { store: connection.store.clone(), why }
    }
}

impl From<RowError> for StoreError {
    fn from(error: RowError) -> Self {
        Self::Unavailable { why: error.why }
    }
}

impl From<RowError> for QueryError {
    fn from(error: RowError) -> Self {
        StoreError::from(error).into()
    }
}

impl From<RowError> for ConnectError {
    fn from(RowError { store, why }: RowError) -> Self {
        Self::Unavailable { store, why }
    }
}

impl From<RowError> for DialError {
    fn from(error: RowError) -> Self {
        Self::Failed(error.into())
    }
}
