//! `tenure doctor` passes a healthy store, and warns of each risk that it can find.

use std::time::Duration;

use tenure_test_support::wait_until;
use tenure_testkit::servers::{Postgres, Redis};

use crate::support::tenure;

/// The names of the store's checks that warn, except for latency, which a busy machine can fail.
#[track_caller]
pub(super) fn warnings(url: &str) -> String {
    let output = tenure("doctor --json").url(url).run();
    let report = output.json();
    let [machine, store] = [&report["machine"], &report["store"]["checks"]].map(|checks| {
        let checks = checks.as_array().unwrap_or_else(|| panic!("{output:?}"));
        let failed = checks.iter().filter(|check| check["good"] == false);
        Vec::from_iter(failed.map(|check| check["check"].as_str().unwrap()))
    });
    output.expect(i32::from(!machine.is_empty() || !store.is_empty()));
    Vec::from_iter(store.into_iter().filter(|name| *name != "latency")).join(", ")
}

#[track_caller]
fn assert_has_notes(url: &str, assumption: &str) {
    let report = tenure("doctor").url(url).run().out;
    let (checks, notes) = report.split_once("\nnotes\n").expect(&report);
    assert!(checks.contains("OK    mutual exclusion"), "{report}");
    for text in [&format!("- {assumption}\n"), "monotonic tokens", "loses the latest writes"] {
        assert!(notes.contains(text), "{report}");
    }
    let report = tenure("doctor --json").url(url).run().json();
    assert_eq!(report["store"]["guarantees"]["one-holder"]["holds"], "if");
}

#[test]
fn postgres_gets_a_warning_only_for_a_risk() {
    let server = Postgres::start(&[]).unwrap();
    let url = server.url();
    assert_eq!(warnings(&url), "");
    assert_has_notes(&url, "no rows are deleted");
    tenure("lock web -- true").url(&url).ok();
    server.sql("CREATE ROLE app LOGIN CONNECTION LIMIT 1 IN ROLE postgres").unwrap();
    for (url, expected) in [
        (url.clone(), ""),
        (format!("{url}&listen=no"), ""),
        (format!("{url}&currentSchema=staging"), "setup"),
        (url.replace("postgres@", "app@"), "push"),
    ] {
        assert_eq!(warnings(&url), expected, "{url}");
    }
    let second_place = tenure("doctor").url(&format!("{url}&schema=tenure")).run();
    second_place.expect(5).assert_error(&["schema=public"]);
    for setting in ["fsync=off", "full_page_writes=off"] {
        let server = Postgres::start(&[setting]).unwrap();
        assert_eq!(warnings(&server.url()), "one-holder", "{setting}");
    }
}

#[test]
fn redis_gets_a_warning_only_for_a_risk() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    let url = server.url_for(Duration::from_secs(5));
    wait_until("a report without warnings", || warnings(&url).is_empty());
    assert_has_notes(&url, "its wall clock is not set forward during a lease");

    server.cli(&["CONFIG", "SET", "maxmemory", "1gb"]).unwrap();
    for (setting, value, code, words) in [
        ("min-replicas-to-write", "1", 3, "cannot commit"),
        ("maxmemory-policy", "allkeys-lru", 5, "next: correct the URL or the store's setup"),
        ("requirepass", "secret", 5, "next: give the right user and password"),
    ] {
        server.cli(&["CONFIG", "SET", setting, value]).unwrap();
        tenure("doctor").url(&url).run().expect(code).assert_error(&[words]);
    }
}
