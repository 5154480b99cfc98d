//! Every view gives the same verdict on the same situation, on nodes, Redis and PostgreSQL.

use std::{path::Path, process::Command, sync::Arc, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tenure_testkit::servers::{Postgres, Redis};

use super::services::{start, start_agent, stop, wait_for_verdict};
use crate::cli::work_views::wait_for_work_reports;
use crate::support::{
    browser::Browser, cluster::ClusterSpec, process::Process, prometheus::poll_until, tenure,
    web::HttpClient, wrapper::SLEEPER,
};

/// Name, kind, condition, and whether it is critical. A table shows the condition as it is written.
const SITUATIONS: [(&str, &str, &str, bool); 9] = [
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

/// The views that disagree with the table of situations.
fn disagreements(url: &str, web: &HttpClient, browser: &mut Browser) -> Vec<String> {
    let run = |args: &str| tenure(args).url(url).run();
    let [all, ls, top] = ["check --all --json", "ls", "top --once"].map(|args| run(args).out);
    let all: Value = serde_json::from_str(&all).unwrap();
    let metrics = web.get("/metrics").text;
    let page = browser.eval(
        "[...document.querySelectorAll('#main tbody tr')].map((row) =>
           `${row.cells[0].innerText.replace('/…', '')} ${row.cells[2].innerText} ${row.className}`)
         .join('\\n')",
    );
    let mut wrong = Vec::new();
    let mut expect = |view: &str, agrees: bool, output: &dyn std::fmt::Display| {
        wrong.extend((!agrees).then(|| format!("{view}: {output}")));
    };
    for (name, kind, condition, is_critical) in SITUATIONS {
        let severity = if is_critical { "critical" } else { "ok" };
        let check = run(&format!("check {name}"));
        expect("check", check.code == Some(if is_critical { 2 } else { 0 }), &check.out);
        let is_named = all["findings"].as_array().unwrap().iter().any(|finding| {
            let mut words = finding["text"].as_str().unwrap().split([' ', ':']);
            finding["state"] == "CRITICAL" && words.any(|word| word == name)
        });
        expect("check --all", is_named == is_critical, &all);
        expect("ls", row(&ls, name).contains(condition), &ls);
        expect("top", row(&top, name).contains(condition), &top);
        let status = run(&format!("status {name}")).out;
        expect("status", status.contains(condition), &status);
        let health = run(&format!("status {name} --json")).json()["health"].take();
        let verdict = [&health["kind"], &health["condition"], &health["severity"]];
        expect("status --json", verdict == [kind, condition, severity], &health);
        let shown = row(page.as_str().unwrap(), name);
        expect(
            "dashboard",
            shown.contains(condition) && shown.ends_with(" ill") == is_critical,
            &page,
        );
        let series = format!(
            r#"tenure_election_condition{{election="{name}",kind="{kind}",condition="{condition}",severity="{severity}"}} 1"#
        );
        expect("metrics", metrics.contains(&series), &series);
    }
    // A free lock is no problem, and seats are not shown.
    expect("check --all", all.to_string().contains("7 problems among 9 "), &all);
    expect("ls", row(&ls, "lock").is_empty() && !ls.contains("/seat/"), &ls);
    expect("top", !row(&top, "lock").is_empty() && !top.contains("/seat/"), &top);
    let page_text = page.as_str().unwrap();
    expect(
        "dashboard",
        row(page_text, "lock").ends_with(" quiet") && !page_text.contains('/'),
        &page,
    );
    expect("metrics", !metrics.contains(r#"has_leader{election="lock"}"#), &"a lock is leaderless");
    wrong
}

fn assert_views_agree(url: &str, dir: &Path) {
    let run = |args: &str| tenure(args).url(url).env("TENURE_TTL", "4s").run();
    run("lock lock -- true").expect(0);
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
    poll_until("all views agree", || {
        let wrong = disagreements(url, &web, &mut browser);
        println!("{wrong:#?}");
        wrong.is_empty().then_some(())
    });
    python.request_stop(Signal::TERM);
    assert!(browser.errors().iter().all(|error| error.contains("501")), "{:?}", browser.errors());

    assert!(run("check --prefix good").expect(0).out.starts_with("OK: 1 of 1"));
    assert!(run("check --prefix typo/").expect(3).out.contains("no name starts with typo/"));
    let never_run = run("check typo").expect(if url.starts_with("tenure:") { 2 } else { 3 });
    assert!(never_run.out.contains("typo: it has never run"), "{never_run:?}");
    assert!(run("status shards").expect(0).out.contains("last exit with code 3"));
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
}
