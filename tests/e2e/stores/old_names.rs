//! The names of old locks: monitoring beside them, and `tenure forget --unused-for`.

use std::time::Duration;

use tenure_test_support::{free_address, wait_until};
use tenure_testkit::{
    assert_safe,
    proxy::Proxy,
    servers::{Postgres, Redis, old_names},
};

use super::services::{start, start_agent, stop, wait_for_verdict};
use crate::support::{tenure, web::HttpClient, wrapper::SLEEPER};

const COUNT: u32 = 4200;
const MONTH_MICROS: u64 = 30 * 86_400_000_000;
/// Far beyond the store's clock.
const FUTURE_TOKEN: u64 = 4_000_000_000_000_000;

fn names(url: &str) -> Vec<String> {
    let list = tenure("ls --json").url(url).ok().json();
    list.as_array().unwrap().iter().map(|it| it["election"].as_str().unwrap().to_owned()).collect()
}

fn paged_names(web: &HttpClient, query: &str) -> Vec<String> {
    let (mut names, mut after) = (Vec::new(), Some(String::new()));
    while let Some(cursor) = after {
        let page = web.get(&format!("/v1/elections?{query}&after={cursor}")).ok();
        let entries = page["elections"].as_array().unwrap().iter();
        names.extend(entries.map(|it| it["election"].as_str().unwrap().to_owned()));
        after = page["after"].as_str().map(str::to_owned);
    }
    names
}

fn forget(url: &str, flags: &str) -> u64 {
    tenure(&format!("forget --json --unused-for {flags}")).url(url).ok().json()["removed"]
        .as_u64()
        .unwrap()
}

fn next_token(url: &str, name: &str) -> u64 {
    tenure(&format!("lock {name} -- printenv TENURE_TOKEN"))
        .url(url)
        .ok()
        .out
        .trim()
        .parse()
        .unwrap()
}

fn wait_for_service(url: &str, name: &str) {
    wait_for_verdict(url, name, "OK", "");
    wait_until("its record", || tenure("ls").arg(name).url(url).ok().out.contains("running"));
}

/// `add_month` makes all vacant names a month older, and adds the old locks.
fn assert_only_old_locks_go(url: &str, add_month: impl FnOnce()) {
    let dir = tempfile::tempdir().unwrap();
    tenure("run failed --once-per v1 -- false").url(url).run().expect(1);
    for (name, flags) in [("stopped", ""), ("parts", "--partitions 2")] {
        let service = start(url, dir.path(), name, flags, SLEEPER);
        wait_for_service(url, name);
        stop(service);
    }
    for args in
        ["lock paused -- true", "pause paused", "run done --once-per v1 -- true", "forget done"]
    {
        tenure(args).url(url).ok();
    }
    let _web = start(url, dir.path(), "web", "", SLEEPER);
    wait_for_service(url, "web");
    let mut kept = names(url);
    let summary = || tenure("check --all").url(url).run().out.split_once('|').unwrap().1.to_owned();
    let before = summary();
    assert!(before.contains("=4") && before.contains("=3"), "{before}");

    add_month();
    assert_eq!(summary(), before);
    assert_eq!(names(url).len(), kept.len() + COUNT as usize);
    assert!(!tenure("ls").url(url).ok().err.contains("order/"));
    assert!(tenure("check --all --prefix order/").url(url).run().out.contains("no service or job"));
    let (_agent, web) = start_agent(url, dir.path());
    let vacant = format!("\"vacant\"}} {}", kept.len() - 1 + COUNT as usize);
    wait_until("the count", || web.get("/metrics").text.contains(&vacant));
    assert_eq!(paged_names(&web, "limit=1000"), names(url));
    let with_prefix =
        Vec::from_iter(names(url).into_iter().filter(|it| it.starts_with("order/11")));
    assert_eq!(paged_names(&web, "limit=7&prefix=order/11"), with_prefix);

    next_token(url, "order/7");
    assert_eq!(forget(url, "31d"), 0);
    assert_eq!(forget(url, "7d --prefix order/2"), 1111);
    assert_eq!(forget(url, "7d"), u64::from(COUNT) - 1112);
    kept.push("order/7".into());
    kept.sort();
    assert_eq!((names(url), summary()), (kept, before));
}

#[test]
fn on_postgres() {
    let server = Postgres::start(&[]).unwrap();
    let (url, sql) = (server.url(), |statement: &str| server.sql(statement).unwrap());
    let revision =
        || tenure("leader order/1 --json").url(&url).run().json()["revision"].as_u64().unwrap();
    let mut old_revision = 0;
    assert_only_old_locks_go(&url, || {
        sql(&format!(
            "UPDATE tenure_lease SET since = since - interval '30 days', reserved_until = NULL, \
             revision = greatest(revision - {MONTH_MICROS}, 0) WHERE expires_at < now()"
        ));
        sql(&old_names::sql("tenure_lease", COUNT));
        old_revision = revision();
    });
    assert!(revision() >= old_revision, "an observer would take this for a restore");
    // As after a pause by 0.1.9 during the sweep.
    sql("DELETE FROM tenure_lease WHERE election = 'paused'");
    assert_eq!(tenure("lock paused --wait 1s -- echo ran").url(&url).run().out, "");
    tenure("status order/1").url(&url).run().expect(6);
    sql(&format!("UPDATE tenure_lease SET revision = {FUTURE_TOKEN} WHERE election = '!floor'"));
    assert_safe!(next_token(&url, "order/1") > FUTURE_TOKEN);

    sql(
        "CREATE ROLE app LOGIN; GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO app",
    );
    let app = url.replace("postgres@", "app@");
    let denial = tenure("forget --unused-for 7d").url(&app).run().expect(5).err;
    sql(&denial[denial.find("GRANT").unwrap()..denial.rfind(';').unwrap()]);
    forget(&app, "7d");

    let advises = || tenure("doctor").url(&url).run().out.contains("--unused-for");
    assert!(!advises());
    sql(&old_names::sql("tenure_lease", 100_001));
    assert!(advises());
    let dir = tempfile::tempdir().unwrap();
    let (_agent, web) = start_agent(&url, dir.path());
    let mut events = web.subscribe("/v1/events", "");
    let first = [(); 3].map(|()| events.next().to_string());
    assert!(!first.concat().contains("order/"), "{first:?}");
}

#[test]
fn on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let url = server.url_for(Duration::from_secs(5));
    assert_only_old_locks_go(&url, || {
        let age = format!(
            "for _, key in ipairs(redis.call('KEYS', '*:record:*')) do if redis.call('HGET', key, 'until') == '0' \
             then redis.call('HINCRBY', key, 'token', '-{MONTH_MICROS}') end end"
        );
        for script in [age, old_names::lua(COUNT)] {
            assert_eq!(server.cli(&["EVAL", &script, "0"]).unwrap().trim(), "");
        }
    });
    let added = server.cli(&["HSET", "{tenure}:server", "floor", &FUTURE_TOKEN.to_string()]);
    assert_eq!(added.unwrap().trim(), "0", "the floor was not recorded");
    assert_safe!(next_token(&url, "order/1") > FUTURE_TOKEN);
}

#[test]
fn conditions_list_idle_locks_for_as_long_as_all_fit() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    server.cli(&["EVAL", &old_names::lua(4096), "0"]).unwrap();
    let (_agent, web) = start_agent(&server.url_for(Duration::from_secs(5)), dir.path());
    web.wait_for_status("/v1/conditions", 200);
    assert_eq!(web.get("/v1/conditions").text.matches("\"election\":\"order/").count(), 4096);
}

#[test]
fn conditions_show_the_own_election_to_a_user_who_may_not_list() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    server.cli(&["ACL", "SETUSER", "default", "-scan"]).unwrap();
    let (url, port) = (server.url_for(Duration::from_secs(5)), free_address());
    let _web = start(&url, dir.path(), "web", &format!("--http {port}"), SLEEPER);
    wait_for_verdict(&url, "web", "OK", "");
    let web = HttpClient(port);
    web.wait_for_status("/v1/conditions", 200);
    assert!(web.get("/v1/conditions").text.contains("\"web\""));
}

#[test]
fn failed_job_stays_in_the_metrics_if_the_scan_outlasts_a_scrape() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let (url, proxy) =
        (server.url_for(Duration::from_secs(5)), Proxy::start(server.port()).unwrap());
    tenure("run nightly --once-per v1 -- false").url(&url).run().expect(1);
    server.cli(&["EVAL", &old_names::lua(20_000), "0"]).unwrap();
    proxy.set_delay(Duration::from_millis(50));
    let (_agent, web) = start_agent(&proxy.url(&url, server.port()), dir.path());
    web.wait_for_status("/readyz", 200);
    let has_job = || web.get("/metrics").text.contains("\"nightly\"");
    assert!(!has_job(), "the scan is too quick for this test");
    wait_until("the job", has_job);
    assert!(has_job() && has_job());
}

/// A policy stands in for a huge table: it makes every statement without a `LIMIT` too slow.
#[test]
fn table_that_outlasts_the_statement_timeout_is_read_in_pages() {
    let server = Postgres::start(&[]).unwrap();
    tenure("run nightly --once-per v1 -- false").url(&server.url()).run().expect(1);
    server.sql(&old_names::sql("tenure_lease", 45_000)).unwrap();
    let policy = "CREATE ROLE app LOGIN; GRANT SELECT ON ALL TABLES IN SCHEMA public TO app; \
        ALTER TABLE tenure_lease ENABLE ROW LEVEL SECURITY; CREATE POLICY slow ON tenure_lease \
        USING (CASE WHEN election <> 'order/9' THEN true WHEN current_query() ~ 'LIMIT' THEN true ELSE pg_sleep(9) IS NULL END)";
    server.sql(policy).unwrap();
    let list = tenure("ls").url(&server.url().replace("postgres@", "app@")).ok();
    assert!(list.out.contains("failed") && list.err.contains("45000 idle"), "{list:?}");
}

#[test]
fn short_age_and_other_stores_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    for (age, cause) in [("59m", "at least 1h"), ("1h", "needs PostgreSQL or Redis")] {
        assert!(
            tenure("forget --unused-for").arg(age).url(&url).run().expect(2).err.contains(cause)
        );
    }
}
