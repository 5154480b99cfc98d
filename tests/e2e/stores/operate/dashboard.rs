//! After a failure, the dashboard shows nothing unknown as zero or none.

use serde_json::json;
use tenure_test_support::wait_until;
use tenure_testkit::servers::{Postgres, Redis};

use super::{Store, TTL, start_agent, wait_for_verdict};
use crate::support::{browser::Browser, cluster::ClusterSpec, web::HttpClient, wrapper::SLEEPER};

const NAMES_LAST_LEADER: &str = r"/Last known leader\s+alpha seen/i.test(document.body?.innerText)";

#[track_caller]
fn assert_denies_nothing(browser: &mut Browser) {
    let page = browser.eval("document.getElementById('main').innerText").to_string();
    for claim in ["led yet", "No candidates", "no standbys", "no leader", "eligible"] {
        assert!(!page.contains(claim), "{claim}: {page}");
    }
}

fn assert_last_leader_stays(store: &Store<'_>, web: &HttpClient, stop_store: impl FnOnce()) {
    let mut browser = Browser::open(&web.url("/#/jobs"));
    browser.wait_for_text("Run a job with");
    let _leader = store.start("web", "alpha", "", SLEEPER);
    let _partitions = store.start("orders", "p", "--partitions 2 --settle 0s", SLEEPER);
    store.wait_for_work("web", "alpha");
    wait_for_verdict(store.url, "orders", "OK", "2 of 2");
    let _standby = store.start("web", "beta", "", SLEEPER);
    browser.eval("location.hash = '#/election/web'");
    browser.wait_for_text("eligible");
    wait_until("the port to see the leader", || {
        web.get("/v1/elections/web").ok()["last_known_leader"]["id"] == "alpha"
    });

    stop_store();
    browser.wait_until(NAMES_LAST_LEADER);
    browser.wait_until(r"/^alpha\s+at least/m.test(document.querySelector('.gantt')?.innerText)");
    assert_denies_nothing(&mut browser);
    browser.eval("location.hash = '#/'");
    browser.wait_for_text("unknown, was alpha");
    browser.wait_until(r"/Work\s+unknown[^]*orders\/…/.test(document.body.innerText)");
    assert_denies_nothing(&mut browser);

    // Most operators open the page only once the outage has begun.
    browser.eval("location.hash = '#/election/web'; window.isOld = true");
    browser.call("Page.reload", &json!({}));
    browser.wait_until(&format!("!window.isOld && {NAMES_LAST_LEADER}"));
    browser.wait_until("document.getElementById('warning').className === 'alarm'");
    assert_denies_nothing(&mut browser);
}

#[test]
fn last_leader_is_shown_without_a_quorum() {
    let spec = ClusterSpec::new(2).without_candidates();
    let mut cluster = spec.with_args("--http=127.0.0.1:0").start();
    crate::cli::work_views::wait_for_work_reports(&|args| cluster.tenure(args));
    let (url, dir) = (cluster.url(), tempfile::tempdir().unwrap());
    let web = HttpClient::of(&cluster, "n1");
    assert_last_leader_stays(&Store::new(&url, dir.path()), &web, || {
        cluster.kill("n2");
    });
}

#[test]
fn last_leader_is_shown_while_postgres_is_down() {
    let (mut server, dir) = (Postgres::start(&[]).unwrap(), tempfile::tempdir().unwrap());
    let url = server.url();
    let (_agent, web) = start_agent(&url, dir.path());
    assert_last_leader_stays(&Store::new(&url, dir.path()), &web, || server.crash());
}

#[test]
fn last_leader_is_shown_while_redis_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Redis::start(dir.path(), &["save", ""]).unwrap();
    let url = server.url_for(TTL);
    let (_agent, web) = start_agent(&url, dir.path());
    assert_last_leader_stays(&Store::new(&url, dir.path()), &web, || server.kill());
}

/// Renders an election's page from one response, in which `a` began to lead 30 s ago and `b` 10 s ago.
const PAGE_JS: &str = "async (respond) => {
  const [{ model }, { electionPage }] = await Promise.all([import('./model.js'), import('./pages.js')]);
  const now = Date.now();
  const ago = (seconds) => new Date(now - 1000 * seconds).toISOString();
  const a = { id: 'a', token: 1, started: ago(30), ended: null, reason: 'expired' };
  const b = { id: 'b', token: 2, since: ago(10), seen: ago(5) };
  const detail = { election: 'e', waiting: [], banned: [], timings: [], ...respond(a, b, ago) };
  model.details.set('e', { revision: 1, detail });
  const page = electionPage('e', { loadDetail() {}, loadRuns() {} });
  return page.flat().filter(Boolean).map((element) => element.textContent).join(' ');
}";

#[test]
fn lost_leader_is_neither_eligible_nor_credited_with_its_failover() {
    let cluster = ClusterSpec::new(1).with_args("--http=127.0.0.1:0").start();
    let mut browser = Browser::open(&HttpClient::of(&cluster, "n1").url("/"));
    browser.wait_for_text("● connected");
    let mut page = |fields: &str| {
        browser.eval(&format!("({PAGE_JS})((a, b, ago) => ({{ {fields} }}))")).to_string()
    };
    for (started, is_eligible) in [(30, false), (90, true)] {
        let history = format!("history: [{{ ...a, started: ago({started}) }}]");
        let text = page(&format!("leader: b, waiting: [{{ id: 'a', eligible: true }}], {history}"));
        assert_eq!(text.contains("eligible"), is_eligible, "{text}");
    }
    let text = page(
        "view: 'unknown', last_known_leader: b, gap_ms: 4000, history: [{ ...a, ended: b.since }]",
    );
    assert!(text.contains("a led for 16 s") && text.contains("4.0 s without a leader"), "{text}");
    let text = page("view: 'vacant', history: [a]");
    assert!(text.contains("a led for an unknown time"), "{text}");
}

/// Regression: a service's verdict arrived before its partitions did, and its row said "no leader".
#[test]
fn service_without_listed_partitions_has_no_leader_only_if_its_verdict_says_so() {
    let cluster = ClusterSpec::new(1).with_args("--http=127.0.0.1:0").start();
    let mut browser = Browser::open(&HttpClient::of(&cluster, "n1").url("/"));
    browser.wait_for_text("● connected");
    for (severity, led, expected) in [
        ("ok", 2, "? unknown"),
        ("unknown", 2, "? unknown"),
        ("unknown", 0, "? unknown"),
        ("critical", 0, "○ no leader"),
    ] {
        let health = json!({ "severity": severity, "partitions": { "total": 2, "led": led } });
        let cell = browser.eval(&format!(
            "Promise.all([import('./model.js'), import('./pages.js')]).then(([{{ model }}, {{ electionsPage }}]) => {{
               model.elections.clear();
               model.conditions = new Map([['orders', {{ health: {health} }}]]);
               const [table] = electionsPage({{ loadDetail() {{}}, loadRuns() {{}} }}).slice(3);
               return table.querySelectorAll('td')[1].textContent;
             }})"
        ));
        assert_eq!(cell, expected, "{health}");
    }
}

/// Regression: an external store does not know when a lost run ended, and the page said "1 ms".
#[test]
fn lost_run_has_an_unknown_duration() {
    let cluster = ClusterSpec::new(1).with_args("--http=127.0.0.1:0").start();
    let mut browser = Browser::open(&HttpClient::of(&cluster, "n1").url("/"));
    browser.wait_for_text("● connected");
    let caption = browser.eval(
        "Promise.all([import('./model.js'), import('./work.js')]).then(([{ model }, { runsSection }]) => {
           model.jobs.set('j', {});
           model.runs.set('j', { runs: [{ result: 'lost', started: Date(), duration_ms: null }] });
           return runsSection('j')[1].firstChild.textContent;
         })",
    );
    assert_eq!(caption, "Longest run: unknown");
}
