//! Tells Tenure's tables from an application's tables of the same name.

use std::collections::BTreeMap;

use crate::sql::Statements;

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

/// Fails if the lease table or the lineage table is not Tenure's. Each column is given as `NAME:TYPE`.
pub(super) fn validate(sql: &Statements, leases: &[&str], lineage: &[&str]) -> Result<(), String> {
    let columns = |list: &[&str]| {
        let pairs = list.iter().filter_map(|it| it.rsplit_once(':'));
        pairs.map(|(name, sql_type)| (name.to_owned(), sql_type.to_owned())).collect()
    };
    check_columns(&sql.leases_table, &columns(leases), &LEASE_COLUMNS)?;
    check_columns(&sql.lineage_table, &columns(lineage), &LINEAGE_COLUMNS)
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
    // `docs/move-out-of-public.md` leaves a type with this column in place of the old table.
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
