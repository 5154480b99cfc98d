//! The tables: looked for, made when they are missing, refused when they are not ours.

use std::collections::BTreeMap;

use tenure_core::backend::{ConnectError, StoreError};
use tokio_postgres::types::Type;

use crate::{
    link::{Dialer, Link},
    sql::{FORMAT, Sql},
    trouble,
};

/// What both tables must have, with the types as PostgreSQL writes them.
const LEASES: [(&str, &str); 12] = [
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
const LINE: [(&str, &str); 5] = [
    ("only_row", "boolean"),
    ("format", "integer"),
    ("lineage", "text"),
    ("quiet_until", "timestamp with time zone"),
    ("longest_ms", "bigint"),
];

const COLUMNS: &str = "SELECT attname::text AS name, format_type(atttypid, atttypmod) AS type \
     FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";

/// The privileges that it takes to lead, and to look.
const LEAD: &str = "SELECT, INSERT, UPDATE";
const LOOK: &str = "SELECT";

/// Whether the tables are there, for somebody who only looks: nothing is made, and the right to read
/// them is enough. The first candidate makes them, but no schema; with `migrate=no` no candidate does.
pub(crate) async fn find(dial: &Dialer, link: &Link, migrate: bool) -> Result<bool, ConnectError> {
    if are_there(dial, link).await? {
        check_format(dial, link, true).await?;
        return Ok(true);
    }
    if !migrate {
        return Err(missing(dial, &grant(dial, LOOK, false)));
    }
    let schema = dial.address.schema.as_str();
    let there = "SELECT to_regnamespace($1) IS NOT NULL AS there";
    let there = link.ask(there, &[(&schema, Type::TEXT)], dial.timeout).await;
    let there = there.map_err(|error| unanswered(dial, error))?;
    match there.first().is_some_and(|row| row.get("there")) {
        true => Ok(false),
        false => Err(dial.unusable(format!(
            "there is no schema {schema}: make it, or name one with schema=NAME"
        ))),
    }
}

/// Makes sure that the tables are there.
pub(crate) async fn prepare(dial: &Dialer, link: &Link, migrate: bool) -> Result<(), ConnectError> {
    let sql = &dial.sql;
    if !are_there(dial, link).await? {
        if !migrate {
            return Err(missing(dial, &grant(dial, LEAD, true)));
        }
        if let Err(error) = make(dial, link, &sql.schema).await {
            let error = trouble::of_connecting(&error, dial.label.clone());
            return Err(match error {
                ConnectError::Unusable { why, .. } => dial.unusable(format!(
                    "the tables cannot be made: {why}. Or let a user with the rights run this, \
                     and go on with migrate=no:\n{}{};",
                    sql.schema,
                    grant(dial, LEAD, true)
                )),
                error => error,
            });
        }
        if !are_there(dial, link).await? {
            return Err(dial.unusable(String::from("the tables were made, and are not there")));
        }
    } else if migrate && !has_slots(dial, link).await? {
        // Older versions had none. Without the right to make it, only taking a slot fails, and says
        // why.
        if let Err(error) = make(dial, link, &format!("{};", sql.make_slots)).await {
            tracing::debug!(error = trouble::chain(&error), "no table for slots");
        }
    }
    check_format(dial, link, false).await
}

/// Somebody else has to make the tables, and to give these rights.
fn missing(dial: &Dialer, grant: &str) -> ConnectError {
    let Sql { leases, line, schema, .. } = &*dial.sql;
    dial.unusable(format!(
        "the tables {leases} and {line} are not both there, and migrate=no forbids to make them. \
         Let a user with the rights run this:\n{schema}{grant};"
    ))
}

/// Starters that come at once make the tables one after another: IF NOT EXISTS alone is not safe
/// against each other. The lock lasts as long as its transaction, which must see what the one
/// before it has made, whatever the default here is.
async fn make(dial: &Dialer, link: &Link, script: &str) -> Result<(), tokio_postgres::Error> {
    let script = format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED; \
         SELECT pg_advisory_xact_lock(hashtextextended('{}', 0)); {script} COMMIT;",
        dial.sql.channel
    );
    let made = link.batch(&script).await;
    if made.is_err() {
        // The connection would stay inside the transaction that failed.
        let _ = link.batch("ROLLBACK").await;
    }
    made
}

async fn has_slots(dial: &Dialer, link: &Link) -> Result<bool, ConnectError> {
    Ok(!columns(dial, link, &dial.sql.slots).await?.is_empty())
}

/// What became of a question.
fn unanswered(dial: &Dialer, error: StoreError) -> ConnectError {
    match error {
        StoreError::Unavailable { why } => {
            ConnectError::Unavailable { store: dial.label.clone(), why }
        }
        StoreError::Refused { why } if trouble::is_temporary(&why) => {
            ConnectError::Unavailable { store: dial.label.clone(), why }
        }
        error => dial.unusable(error.to_string()),
    }
}

async fn are_there(dial: &Dialer, link: &Link) -> Result<bool, ConnectError> {
    let leases = columns(dial, link, &dial.sql.leases).await?;
    let line = columns(dial, link, &dial.sql.line).await?;
    check(&dial.sql.leases, &leases, &LEASES).map_err(|why| dial.unusable(why))?;
    check(&dial.sql.line, &line, &LINE).map_err(|why| dial.unusable(why))?;
    Ok(!leases.is_empty() && !line.is_empty())
}

async fn columns(
    dial: &Dialer,
    link: &Link,
    table: &str,
) -> Result<BTreeMap<String, String>, ConnectError> {
    let rows = link.ask(COLUMNS, &[(&table, Type::TEXT)], dial.timeout).await;
    let rows = rows.map_err(|error| unanswered(dial, error))?;
    Ok(rows.iter().map(|row| (row.get("name"), row.get("type"))).collect())
}

/// A table that is missing is none of another kind.
fn check(
    table: &str,
    columns: &BTreeMap<String, String>,
    wanted: &[(&str, &str)],
) -> Result<(), String> {
    if columns.is_empty() {
        return Ok(());
    }
    let wrong =
        wanted.iter().find(|(name, kind)| columns.get(*name).is_none_or(|present| present != kind));
    let Some((name, kind)) = wrong else { return Ok(()) };
    let present = match columns.get(*name) {
        Some(present) => format!("its column {name} is {present} and not {kind}"),
        None => format!("it has no column {name}"),
    };
    Err(format!(
        "the table {table} is not one of Tenure: {present}. Nothing was changed; name another \
         one with table=NAME or schema=NAME"
    ))
}

/// What gives this user these rights; the owner of the tables has to run it.
fn grant(dial: &Dialer, rights: &str, has_slots: bool) -> String {
    let Sql { leases, line, slots, .. } = &*dial.sql;
    let slots = if has_slots { format!(", {slots}") } else { String::new() };
    let user = dial.address.config.get_user().map_or_else(|| String::from("this user"), quoted);
    format!("GRANT {rights} ON {leases}, {line}{slots} TO {user}")
}

/// A name as SQL has it, whatever it is: `user` alone would be a word of the language.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Whether a refusal is about the rights on this table. The server says it in its own language, with
/// the table's name and the same code as for a function.
fn denies(why: &str, table: &str) -> bool {
    let name = table.rsplit('.').next().unwrap_or(table);
    why.contains("42501") && why.contains(name)
}

/// Makes sure that this user has the rights that it needs, and that these are tables of this version.
async fn check_format(dial: &Dialer, link: &Link, only_looks: bool) -> Result<(), ConnectError> {
    let line = &dial.sql.line;
    let (question, rights, what) = match only_looks {
        true => (&dial.sql.readable, LOOK, "read"),
        false => (&dial.sql.allowed, LEAD, "write to"),
    };
    let asked = link.ask(question, &[], dial.timeout).await;
    let is_denied = match &asked {
        Ok(rows) => !rows.first().is_none_or(|row| row.get("allowed")),
        // Who may not even read them cannot ask what else is missing.
        Err(StoreError::Refused { why }) => denies(why, line),
        Err(_) => false,
    };
    if is_denied {
        let grant = grant(dial, rights, !only_looks && has_slots(dial, link).await?);
        return Err(dial.unusable(format!(
            "this user may not {what} its tables; let their owner run: {grant}"
        )));
    }
    let rows = asked.map_err(|error| unanswered(dial, error))?;
    match rows.first().map(|row| row.get::<_, i32>("format")) {
        Some(FORMAT) => Ok(()),
        Some(other) => Err(dial.unusable(format!(
            "the tables have format {other}, this version of Tenure knows {FORMAT}: all \
             processes must use versions that agree"
        ))),
        None => Err(dial.unusable(format!(
            "the only row of {line} is gone, so it is not known whether leases were lost. Once \
             all candidates have stopped, drop both tables and let them be made again"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_denied_in_any_language() {
        for (why, denied) in [
            ("permission denied for table jobs_line (42501)", true),
            ("keine Berechtigung für Tabelle jobs_line (42501)", true),
            ("permission denied for function pg_control_system (42501)", false),
            ("relation \"jobs_line\" does not exist (42P01)", false),
        ] {
            assert_eq!(denies(why, "public.jobs_line"), denied, "{why}");
        }
        assert_eq!(quoted("user"), "\"user\"");
    }

    #[test]
    fn a_table_of_somebody_else_is_told_by_its_columns() {
        let ours = LINE.map(|(name, kind)| (name.to_owned(), kind.to_owned()));
        let mut columns = BTreeMap::from(ours);
        assert_eq!(check("t", &columns, &LINE), Ok(()));
        columns.insert(String::from("more"), String::from("text"));
        assert_eq!(check("t", &columns, &LINE), Ok(()), "a later version may have more");
        columns.insert(String::from("format"), String::from("text"));
        let why = check("t", &columns, &LINE).unwrap_err();
        assert!(why.contains("column format is text and not integer"), "{why}");
        columns.remove("format");
        assert!(check("t", &columns, &LINE).unwrap_err().contains("has no column format"));
        assert_eq!(check("t", &BTreeMap::new(), &LINE), Ok(()), "missing is not foreign");
    }
}
