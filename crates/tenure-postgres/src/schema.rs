//! Finds, creates and validates the tables: the lease table, the slots table, and the one-row
//! lineage table, which records the server's identity and timeline in order to detect a failover.

use std::collections::BTreeMap;

use tenure_core::backend::{ConnectError, StoreError};
use tokio_postgres::types::Type;

use crate::{
    connection::{Dialer, PgConnection},
    error::{self, QueryError},
    sql::{FORMAT_VERSION, Statements},
};

/// The required columns of both tables, with their types as `format_type` prints them.
const LEASE_COLUMNS: [(&str, &str); 12] = [
    ("election", "text"),
    ("revision", "bigint"),
    ("token", "bigint"),
    ("process", "bigint"),
    ("session", "bigint"),
    ("candidate", "text"),
    ("value", "text"),
    ("ttl_ms", "bigint"),
    ("since", "timestamp with time zone"),
    ("expires_at", "timestamp with time zone"),
    ("reserved_for", "text"),
    ("reserved_until", "timestamp with time zone"),
];
const LINEAGE_COLUMNS: [(&str, &str); 5] = [
    ("only_row", "boolean"),
    ("format", "integer"),
    ("lineage", "text"),
    ("quiet_until", "timestamp with time zone"),
    ("longest_ms", "bigint"),
];

/// `quote_all_identifiers` puts quotes around some types.
const COLUMNS_QUERY: &str = "SELECT attname::text AS name, \
     btrim(format_type(atttypid, atttypmod), '\"') AS type \
     FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";

/// The privileges needed to campaign and to observe.
const WRITE_PRIVILEGES: &str = "SELECT, INSERT, UPDATE";
const READ_PRIVILEGES: &str = "SELECT";

/// Returns whether the tables exist, for a read-only client: creates nothing and needs only
/// `SELECT`. Missing tables are an error only if no candidate will create them, which is the case
/// with `migrate=no` or a missing schema.
pub(crate) async fn check_existing(
    dialer: &Dialer,
    connection: &PgConnection,
    migrate: bool,
) -> Result<bool, ConnectError> {
    if tables_exist(dialer, connection).await? {
        check_format(dialer, connection).await?;
        return Ok(true);
    }
    if !migrate {
        return Err(missing_tables_error(dialer));
    }
    let schema = dialer.settings.schema.as_str();
    let statement = "SELECT to_regnamespace($1) IS NOT NULL AS there";
    let exists = connection.query(statement, &[(&schema, Type::TEXT)], dialer.timeout).await;
    let exists = exists.map_err(|error| to_connect_error(dialer, error))?;
    if exists.first().is_some_and(|row| row.get("there")) {
        Ok(false)
    } else {
        Err(dialer.unusable_error(format!(
            "there is no schema {schema}: create it, or name one with schema=NAME"
        )))
    }
}

/// Creates the tables if necessary, and validates them. Returns whether they exist: a dry run only
/// tests that they can be created.
pub(crate) async fn prepare(
    dialer: &Dialer,
    connection: &PgConnection,
    migrate: bool,
    is_dry_run: bool,
) -> Result<bool, ConnectError> {
    let sql = &dialer.sql;
    if !tables_exist(dialer, connection).await? {
        if !migrate {
            return Err(missing_tables_error(dialer));
        }
        if let Err(error) = run_migration(dialer, connection, &sql.create_tables, is_dry_run).await
        {
            let error = error::connect_error(&error, dialer.label.clone());
            return Err(match error {
                ConnectError::Unusable { why, .. } => dialer.unusable_error(format!(
                    "the tables cannot be created: {why}. Or have a privileged user run this, \
                     and then use migrate=no:\n{}{};",
                    sql.create_tables,
                    grant_statement(dialer, dialer.read_only, true)
                )),
                error => error,
            });
        }
        if is_dry_run {
            return Ok(false);
        }
        if !tables_exist(dialer, connection).await? {
            return Err(
                dialer.unusable_error(String::from("the tables were created but cannot be found"))
            );
        }
    } else if migrate && !has_slots_table(dialer, connection).await? {
        // Older versions had no slots table. If it cannot be created, only claiming a slot fails,
        // with its own error.
        if let Err(error) =
            run_migration(dialer, connection, &format!("{};", sql.create_slots), is_dry_run).await
        {
            tracing::debug!(error = error::format_with_causes(&error), "no table for slots");
        }
    }
    check_format(dialer, connection).await.map(|()| true)
}

/// The error that asks an administrator to create the tables.
fn missing_tables_error(dialer: &Dialer) -> ConnectError {
    let grant = grant_statement(dialer, dialer.read_only, true);
    let Statements { leases_table: leases, lineage_table: lineage, create_tables: schema, .. } =
        &*dialer.sql;
    dialer.unusable_error(format!(
        "the tables {leases} and {lineage} do not both exist, and migrate=no forbids creating them. \
         Have a privileged user run this:\n{schema}{grant};"
    ))
}

/// Serializes concurrent migrations with an advisory lock, because `IF NOT EXISTS` alone is racy.
/// The lock is held until commit. `READ COMMITTED` ensures that the transaction sees what the
/// previous holder created, whatever the default isolation level.
async fn run_migration(
    dialer: &Dialer,
    connection: &PgConnection,
    script: &str,
    is_dry_run: bool,
) -> Result<(), tokio_postgres::Error> {
    let end = if is_dry_run { "ROLLBACK" } else { "COMMIT" };
    let begin = connection.begin(dialer.timeout);
    let script = format!(
        "{begin}; SELECT pg_advisory_xact_lock(hashtextextended('{}', 0)); {script} {end};",
        dialer.sql.channel
    );
    let result = connection.batch(&script).await;
    if result.is_err() {
        // Otherwise the connection stays in the aborted transaction.
        let _ = connection.batch("ROLLBACK").await;
    }
    result
}

async fn has_slots_table(dialer: &Dialer, connection: &PgConnection) -> Result<bool, ConnectError> {
    Ok(!columns(dialer, connection, &dialer.sql.slots_table).await?.is_empty())
}

/// Converts the error of a query made while connecting.
pub(crate) fn to_connect_error(dialer: &Dialer, error: QueryError) -> ConnectError {
    match error.into_retryable() {
        StoreError::Unavailable { why } => {
            ConnectError::Unavailable { store: dialer.label.clone(), why }
        }
        error => dialer.unusable_error(error.to_string()),
    }
}

async fn tables_exist(dialer: &Dialer, connection: &PgConnection) -> Result<bool, ConnectError> {
    let leases = columns(dialer, connection, &dialer.sql.leases_table).await?;
    let lineage = columns(dialer, connection, &dialer.sql.lineage_table).await?;
    check_columns(&dialer.sql.leases_table, &leases, &LEASE_COLUMNS)
        .map_err(|why| dialer.unusable_error(why))?;
    check_columns(&dialer.sql.lineage_table, &lineage, &LINEAGE_COLUMNS)
        .map_err(|why| dialer.unusable_error(why))?;
    Ok(!leases.is_empty() && !lineage.is_empty())
}

async fn columns(
    dialer: &Dialer,
    connection: &PgConnection,
    table: &str,
) -> Result<BTreeMap<String, String>, ConnectError> {
    let rows = connection.query(COLUMNS_QUERY, &[(&table, Type::TEXT)], dialer.timeout).await;
    let rows = rows.map_err(|error| to_connect_error(dialer, error))?;
    Ok(rows.iter().map(|row| (row.get("name"), row.get("type"))).collect())
}

/// Fails if the table exists with incompatible columns. A missing table passes.
fn check_columns(
    table: &str,
    columns: &BTreeMap<String, String>,
    expected: &[(&str, &str)],
) -> Result<(), String> {
    if columns.is_empty() {
        return Ok(());
    }
    let mismatch = expected
        .iter()
        .find(|(name, sql_type)| columns.get(*name).is_none_or(|actual| actual != sql_type));
    let Some((name, sql_type)) = mismatch else { return Ok(()) };
    let actual = match columns.get(*name) {
        Some(actual) => format!("its column {name} is {actual} and not {sql_type}"),
        None => format!("it has no column {name}"),
    };
    Err(format!(
        "the table {table} is not a Tenure table: {actual}. Nothing was changed; name another \
         one with table=NAME or schema=NAME"
    ))
}

/// The `GRANT` statement that the owner of the tables must run for this user.
pub(crate) fn grant_statement(dialer: &Dialer, read_only: bool, include_slots: bool) -> String {
    let Statements { leases_table: leases, lineage_table: lineage, slots_table: slots, .. } =
        &*dialer.sql;
    let slots = if include_slots { format!(", {slots}") } else { String::new() };
    let privileges = if read_only { READ_PRIVILEGES } else { WRITE_PRIVILEGES };
    let user = quoted(dialer.settings.user());
    format!("GRANT {privileges} ON {leases}, {lineage}{slots} TO {user}")
}

/// Quotes an SQL identifier, which might otherwise be a keyword such as `user`.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Verifies the user's privileges and the format version of the tables.
async fn check_format(dialer: &Dialer, connection: &PgConnection) -> Result<(), ConnectError> {
    let lineage = &dialer.sql.lineage_table;
    let (statement, verb) = if dialer.read_only {
        (&dialer.sql.check_read_access, "read")
    } else {
        (&dialer.sql.check_write_access, "write to")
    };
    let result = connection.query(statement, &[], dialer.timeout).await;
    let is_denied = match &result {
        Ok(rows) => !rows.first().is_none_or(|row| row.get("allowed")),
        // Without `SELECT` on the table, the privilege check itself fails.
        Err(error) => error.is_denied_on(lineage),
    };
    if is_denied {
        let grant =
            grant_statement(dialer, dialer.read_only, has_slots_table(dialer, connection).await?);
        return Err(dialer.unusable_error(format!(
            "this user may not {verb} its tables; let their owner run: {grant}"
        )));
    }
    let rows = result.map_err(|error| to_connect_error(dialer, error))?;
    match rows.first().map(|row| row.get::<_, i32>("format")) {
        Some(FORMAT_VERSION) => Ok(()),
        Some(other) => Err(dialer.unusable_error(format!(
            "the tables have format {other}, this version of Tenure knows {FORMAT_VERSION}: all \
             processes must use compatible versions"
        ))),
        None => Err(dialer.unusable_error(format!(
            "the only row of {lineage} is gone or hidden, so it is not known whether leases were \
             lost. Turn off row-level security on Tenure's tables. If it is off, stop all \
             candidates, drop both tables (the leases and this one) and let Tenure recreate them"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_table_is_detected_by_its_columns() {
        let expected_columns =
            LINEAGE_COLUMNS.map(|(name, sql_type)| (name.to_owned(), sql_type.to_owned()));
        let mut columns = BTreeMap::from(expected_columns);
        assert_eq!(check_columns("t", &columns, &LINEAGE_COLUMNS), Ok(()));
        columns.insert(String::from("more"), String::from("text"));
        assert_eq!(
            check_columns("t", &columns, &LINEAGE_COLUMNS),
            Ok(()),
            "a later version may have more"
        );
        columns.insert(String::from("format"), String::from("text"));
        let message = check_columns("t", &columns, &LINEAGE_COLUMNS).unwrap_err();
        assert!(message.contains("column format is text and not integer"), "{message}");
        columns.remove("format");
        assert!(
            check_columns("t", &columns, &LINEAGE_COLUMNS)
                .unwrap_err()
                .contains("has no column format")
        );
        assert_eq!(
            check_columns("t", &BTreeMap::new(), &LINEAGE_COLUMNS),
            Ok(()),
            "a missing table passes the check"
        );
    }
}
