//! Every view gives the same verdict on the same situation, on nodes, Redis and PostgreSQL.

use std::{path::Path, process::Command, sync::Arc, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tenure_testkit::servers::{Postgres, Redis};

use super::services::{start, start_agent, stop, wait_for_verdict};
use crate::cli::work_views::wait_for_work_reports;
use crate::support::{
    TIMEOUT, browser::Browser, cluster::ClusterSpec, process::Process, tenure, web::HttpClient,
    wrapper::SLEEPER,
};

/// Name, kind, condition, and whether it is critical. A table shows the condition as it is written.
type Situation = (&'static str, &'static str, &'static str, bool);

const SITUATIONS: [Situation; 9] = [
    ("healthy", "service", "running", false),
    ("good-job", "job", "succeeded", false),
    ("down", "service", "stopped", true),
    ("crashing", "service", "restarting", true),
    ("bad-job", "job", "failed", true),
    ("late-job", "job", "overdue", true),
    ("shards", "partitioned", "restarting", true),
    ("py-down", "service", "stopped", true),
    ("py-crashing", "service", "restarting", true),
];

/// `py-down` leads once and leaves. The body of `py-crashing` raises at every start.
const PYTHON: &str = "
import threading, time, tenure
led = threading.Event()
with tenure.campaign('py-down', ttl=4).start(lambda lead: (led.set(), lead.sleep(99))):
    led.wait()
while True:
    try:
        tenure.campaign('py-crashing', ttl=4).lead(lambda lead: 1 / 0)
    except ZeroDivisionError:
        time.sleep(0.5)
";

fn start_python(web: &HttpClient, dir: &Path) -> Process {
    let mut python = Command::new("python3");
    let package = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python/src");
    python.args(["-B", "-c", PYTHON]).env("PYTHONPATH", package).env("TENURE_HTTP", web.url(""));
    Process::start("python", python, &dir.join("python.log"), &Arc::default())
}

/// The line of a table whose first word is `name`.
fn row<'a>(table: &'a str, name: &str) -> &'a str {
    table.lines().find(|row| row.split_whitespace().next() == Some(name)).unwrap_or_default()
}

/// The dashboard's rows, each with its name, its work and its class.
const ROWS_JS: &str = "[...document.querySelectorAll('#main tbody tr')].map((row) =>
  `${row.cells[0].innerText.replace('/…', '')} ${row.cells[2].innerText} ${row.className}`)
  .join('\\n')";

/// Waits until a view's output passes the test.
#[track_caller]
fn expect(view: &str, mut read: impl FnMut() -> String, agrees: impl Fn(&str) -> bool) {
    let mut output = String::new();
    let agreed = tenure_test_support::poll(TIMEOUT, Duration::from_millis(100), || {
        output = read();
        agrees(&output).then_some(())
    });
    assert!(agreed.is_some(), "{view} disagrees:\n{output}");
}

fn assert_situation(situation: Situation, url: &str, web: &HttpClient, browser: &mut Browser) {
    let (name, kind, condition, is_critical) = situation;
    println!("{situation:?}");
    let command = |args: &str, agrees: &dyn Fn(&str) -> bool| {
        expect(args, || tenure(args).url(url).run().out, agrees);
    };
    let severity = if is_critical { "critical" } else { "ok" };
    command(&format!("status {name} --json"), &|json| {
        let health = serde_json::from_str::<Value>(json).unwrap_or_default()["health"].take();
        [&health["kind"], &health["condition"], &health["severity"]] == [kind, condition, severity]
    });
    command(&format!("status {name}"), &|text| text.contains(condition));
    command(&format!("check {name}"), &|line| line.starts_with(&severity.to_uppercase()));
    command("check --all --json", &|json| {
        let all: Value = serde_json::from_str(json).unwrap();
        let is_named = all["findings"].as_array().unwrap().iter().any(|finding| {
            let mut words = finding["text"].as_str().unwrap().split([' ', ':']);
            finding["state"] == "CRITICAL" && words.any(|word| word == name)
        });
        is_named == is_critical
    });
    for table in ["ls", "top --once"] {
        command(table, &|table| row(table, name).contains(condition) && !table.contains("/seat/"));
    }
    let page = || browser.eval(ROWS_JS).as_str().unwrap().to_owned();
    expect("the dashboard", page, |page| {
        let row = row(page, name);
        row.contains(condition) && row.ends_with(" ill") == is_critical && !page.contains('/')
    });
    let labels = format!(r#"kind="{kind}",condition="{condition}",severity="{severity}""#);
    let series = format!(r#"tenure_election_condition{{election="{name}",{labels}}} 1"#);
    for path in ["/metrics", &format!("/metrics?election={name}")] {
        expect(path, || web.get(path).text, |metrics| metrics.contains(&series));
    }
}

fn assert_views_agree(url: &str, dir: &Path) {
    let run = |args: &str| tenure(args).url(url).env("TENURE_TTL", "4s").run();
    run("lock lock -- true").expect(0);
    assert!(run("check --all").expect(3).out.contains("no service or job is known"));
    run("run good-job --once-per v1 -- false").expect(1);
    run("run good-job --once-per v2 -- true").expect(0);
    let _healthy = start(url, dir, "healthy", "", SLEEPER);
    let down = start(url, dir, "down", "", SLEEPER);
    wait_for_verdict(url, "--all", "OK: 3 of 3 services and jobs are healthy", "'problems'=0");
    stop(down);
    run("run bad-job --once-per v1 -- false").expect(1);
    run("run late-job --once-per v1 --expect-every 1s -- true").expect(0);
    let _crashing = start(url, dir, "crashing", "", "exit 3");
    let script = format!("test $TENURE_PARTITION = 1 && exit 3; {SLEEPER}");
    let shards = start(url, dir, "shards", "--partitions 3 --settle 0s", &script);
    let (_agent, web) = start_agent(url, dir);
    let python = start_python(&web, dir);
    let mut browser = Browser::open(&web.url("/"));
    for situation in SITUATIONS {
        assert_situation(situation, url, &web, &mut browser);
    }
    // A free lock is no problem.
    wait_for_verdict(url, "--all", "CRITICAL", "7 problems among 9 ");
    assert_eq!(row(&run("ls").out, "lock"), "");
    assert_eq!(run("status lock --json").json()["health"]["severity"], "ok");
    assert!(!row(browser.eval(ROWS_JS).as_str().unwrap(), "lock").ends_with(" ill"));
    assert!(!web.get("/metrics").text.contains(r#"has_leader{election="lock"}"#));
    python.request_stop(Signal::TERM);
    assert!(browser.errors().iter().all(|error| error.contains("501")), "{:?}", browser.errors());

    assert!(run("check --prefix good").expect(0).out.starts_with("OK: 1 of 1"));
    assert!(run("check --prefix typo/").expect(3).out.contains("no name starts with typo/"));
    let never_run = run("check typo").expect(if url.starts_with("tenure:") { 2 } else { 3 });
    assert!(never_run.out.contains("typo: it has never run"), "{never_run:?}");
    expect("status", || run("status shards").expect(0).out, |text| text.contains("with code 3"));
    // A failure before the last success has left a trace.
    assert!(row(&run("jobs").out, "good-job").contains("succeeded, 1 failed (last "));
    let metrics = web.get("/metrics").text;
    for series in [r#"{election="good-job"} 1"#, r#"{election="late-job"} 0"#] {
        assert!(metrics.contains(&format!("tenure_job_failed_runs_total{series}")), "{metrics}");
    }

    // The alert for a missing leader applies to the service, and to none of its parts.
    stop(shards);
    let metrics = web.get("/metrics").text;
    let leaderless = metrics.lines().filter_map(|line| {
        line.strip_prefix(r#"tenure_election_has_leader{election="shards"#)?.strip_suffix(r#""} 0"#)
    });
    let is_part = |rest: &&str| metrics.contains(&format!(r#"part_of{{election="shards{rest}","#));
    assert_eq!(leaderless.filter(|rest| !is_part(rest)).collect::<Vec<_>>(), [""], "{metrics}");
    // The name that `check` prints retires it.
    run("forget shards").expect(0);
    assert!(!run("check --all").out.contains("shards"));
}

#[test]
fn on_nodes() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    wait_for_work_reports(&|args| cluster.tenure(args));
    assert_views_agree(&cluster.url(), cluster.path());
    assert!(cluster.tenure("check lock").ok().out.contains("lock lock is free"));
    assert!(cluster.tenure("check").ok().out.contains("services and jobs were not checked"));
}

#[test]
fn on_postgres() {
    let postgres = Postgres::start(&[]).unwrap();
    assert_views_agree(&postgres.url(), tempfile::tempdir().unwrap().path());
}

#[test]
fn on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let mut redis = Redis::start(dir.path(), &[]).unwrap();
    let url = redis.url_for(Duration::from_secs(4));
    assert_views_agree(&url, dir.path());
    redis.kill();
    assert!(tenure("check --all").url(&url).run().expect(3).out.starts_with("UNKNOWN"));
    // Regression: a page that was opened during an outage said "Loading", or blamed the agent.
    let (agent, web) = start_agent(&url, dir.path());
    let mut browser = Browser::open(&web.url("/"));
    browser.wait_for_text("The store is not responding");
    drop(agent);
    browser.wait_for_text("The server is not responding");
}

#[test]
fn agent_exports_the_leaders_of_partitions() {
    let (postgres, dir) = (Postgres::start(&[]).unwrap(), tempfile::tempdir().unwrap());
    let _mail = start(&postgres.url(), dir.path(), "mail", "--partitions 2", SLEEPER);
    let (_agent, web) = start_agent(&postgres.url(), dir.path());
    let is_led = |metrics: &str| {
        metrics.contains(r#"tenure_election_has_leader{election="mail"} 1"#)
            && !metrics.contains(r#"tenure_elections{view="led"} 0"#)
    };
    for path in ["/metrics", "/metrics?election=mail"] {
        expect(path, || web.get(path).text, is_led);
    }
}

#[test]
fn forgotten_job_leaves_top_and_the_dashboard() {
    let (postgres, dir) = (Postgres::start(&[]).unwrap(), tempfile::tempdir().unwrap());
    let run = |args: &str| tenure(args).url(&postgres.url()).ok().out;
    run("run kept --once-per v1 -- true");
    run("run retired --once-per v1 -- true");
    let (_agent, web) = start_agent(&postgres.url(), dir.path());
    let mut browser = Browser::open(&web.url("/"));
    browser.wait_for_text("retired");
    run("forget retired");
    let is_gone = |table: &str| table.contains("kept") && !table.contains("retired");
    expect("the dashboard", || browser.eval(ROWS_JS).to_string(), is_gone);
    expect("top", || run("top --once"), is_gone);
}
