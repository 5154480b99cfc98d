//! The SQL fence with partitions, schemas and upgrades.

use tenure::fence;
use tenure_testkit::{assert_safe_eq, safety::VIOLATION, servers::Postgres};

use super::output_text;

const RELEASED: &str = include_str!("postgres-0.1.3.sql");
const ACCOUNTS: &str = "CREATE TABLE accounts (id int) PARTITION BY RANGE (id)";

/// The manual's statement that creates this trigger.
fn documented_trigger(name: &str) -> &'static str {
    let manual = include_str!("../../../../../docs/fencing.md");
    let start = manual.find(&format!("CREATE TRIGGER {name} ")).expect("a documented trigger");
    manual[start..].split(';').next().expect("a statement")
}

/// Installs the fence, and returns what psql prints. The caller's `search_path` must not change.
fn install(server: &Postgres, search_path: &str) -> String {
    let sql = format!("SET search_path = {search_path}; {} SHOW search_path", fence::POSTGRES);
    let output = server.psql().args(["-c", &sql]).output().expect("psql");
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), search_path, "{output:?}");
    output_text(&output)
}

#[track_caller]
fn assert_stale(server: &Postgres, sql: &str) {
    let error = server.sql(&format!("SET LOCAL tenure.token = '7'; {sql}")).expect_err(VIOLATION);
    assert!(error.to_string().contains("is stale"), "{error}");
}

#[test]
fn upgrade_keeps_marks_and_triggers_and_can_guard_partitions() {
    let server = Postgres::start(&[]).unwrap();
    for sql in
        [RELEASED, ACCOUNTS, documented_trigger("fence"), "SELECT tenure_admit('billing', 8)"]
    {
        server.sql(sql).unwrap();
    }
    assert!(install(&server, "public").contains("a partition of accounts bypass"));
    assert_stale(&server, "DELETE FROM accounts");

    server.sql(documented_trigger("fence_rows")).unwrap();
    assert!(!install(&server, "public").contains("WARNING"));
    server.sql("CREATE TABLE part PARTITION OF accounts DEFAULT").unwrap();
    // Regression: as a row trigger, the guard also dropped the leader's writes, without an error.
    for (write, rows) in [
        ("INSERT INTO part VALUES (1)", "1"),
        ("UPDATE part SET id = 2", "2"),
        ("DELETE FROM part", ""),
    ] {
        assert_stale(&server, write);
        server.sql(&format!("SET LOCAL tenure.token = '8'; {write}")).unwrap();
        assert_safe_eq!(server.sql("TABLE accounts").unwrap(), rows);
    }
    // A host that is not upgraded yet may install its own functions again.
    server.sql(RELEASED).unwrap();
    server.sql("SET LOCAL tenure.token = '8'; INSERT INTO part VALUES (3)").unwrap();
    assert_safe_eq!(server.sql("TABLE accounts").unwrap(), "3");
}

#[test]
fn search_path_of_the_caller_selects_no_other_marks() {
    let server = Postgres::start(&[]).unwrap();
    for sql in [fence::POSTGRES, ACCOUNTS, documented_trigger("fence"), r#"CREATE SCHEMA "My app""#]
    {
        server.sql(sql).unwrap();
    }
    server.sql("SET search_path = ''; SET tenure.token = 8; DELETE FROM public.accounts").unwrap();
    assert!(install(&server, r#""My app", public"#).contains("marks in public.tenure_fence"));
    for setup in [
        r#"SET search_path = "My app""#,
        "CREATE TEMP TABLE tenure_fence (LIKE tenure_fence INCLUDING ALL)",
    ] {
        assert_stale(&server, &format!("{setup}; DELETE FROM public.accounts"));
    }
}
