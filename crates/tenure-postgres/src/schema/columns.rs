//! Tells Tenure's tables from an application's tables of the same name.

use std::collections::BTreeMap;

use tenure_core::backend::ConnectError;
use tokio_postgres::types::Type;

use super::to_connect_error;
use crate::connection::{Dialer, PgConnection};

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

/// Fails if the lease table or the lineage table exists, but is not Tenure's.
pub(super) async fn validate(
    dialer: &Dialer,
    connection: &PgConnection,
) -> Result<(), ConnectError> {
    let sql = &dialer.sql;
    for (table, expected) in
        [(&sql.leases_table, &LEASE_COLUMNS[..]), (&sql.lineage_table, &LINEAGE_COLUMNS)]
    {
        let columns = columns(dialer, connection, table).await?;
        check_columns(table, &columns, expected).map_err(|why| dialer.unusable_error(why))?;
    }
    Ok(())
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
    // The manual's move leaves this behind.
    if columns.contains_key("moved_to_schema_tenure") {
        return Err(format!("{table} has moved: add schema=tenure to the URL"));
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
