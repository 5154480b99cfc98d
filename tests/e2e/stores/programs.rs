//! Services in programs: the Rust library and the clients of the HTTP port record their state.

use std::{
    future::pending,
    io::{BufRead, BufReader},
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    time::Duration,
};

use serde_json::Value;
use tenure::{Elector, Error, blocking::wait};
use tenure_test_support::wait_until;
use tenure_testkit::servers::{Postgres, Redis};
use tokio::sync::Notify;

use super::services::start_agent;
use crate::support::{cluster::ClusterSpec, prometheus::poll_until, tenure, web::HttpClient};

/// The `work` of an election, as `tenure status` shows it.
fn work(url: &str, name: &str) -> Value {
    tenure("status --json").arg(name).url(url).run().json()["work"].take()
}

/// Waits until the tenure that follows this many failures is recorded.
fn assert_runs_in_crash_loop(url: &str, name: &str, restarts: i32) {
    let running = poll_until("a running service", || {
        Some(work(url, name)).filter(|work| work["state"] == "running")
    });
    assert_eq!(running["restarts"], restarts, "{running}");
    assert_eq!(running["restarting"], restarts > 0, "{running}");
    assert_eq!(running["failing"], restarts >= 3, "{running}");
    // One crash is a warning, and more are critical.
    tenure("check").arg(name).url(url).run().expect(restarts.min(2));
}

fn assert_library_records_services(url: &str) {
    let elector = wait(Elector::builder().ttl(Duration::from_secs(4)).connect(url)).unwrap();
    let run_until_stopped = |candidate: tenure::Candidate| {
        // A stop between the grant and the start of the work would record nothing.
        let started = Notify::new();
        let work = |_| {
            started.notify_one();
            pending::<Result<(), Error>>()
        };
        wait(candidate.run_until(started.notified(), work)).unwrap();
    };
    run_until_stopped(elector.candidate("stopped", "a"));
    assert_eq!(work(url, "stopped")["state"], "stopped");
    run_until_stopped(elector.candidate("entity", "a").service(false));
    assert_eq!(work(url, "entity"), Value::Null);
    wait(elector.candidate("once", "a").run(|_| async { Err::<(), _>(Error::Left) })).unwrap_err();
    assert_eq!(work(url, "once"), Value::Null);

    let blocking = tenure::blocking::Elector::from(elector.clone());
    for restarts in 0..4 {
        let body = || {
            assert_runs_in_crash_loop(url, "crashes", restarts);
            // Unlike a failed assertion, this panic has no message.
            if restarts < 2 { Err::<(), _>(Error::Left) } else { std::panic::panic_any(()) }
        };
        let result = catch_unwind(AssertUnwindSafe(|| match restarts % 2 {
            0 => blocking.candidate("crashes", "a").service(true).run(|_| body()),
            _ => wait(elector.candidate("crashes", "a").service(true).run(|_| async { body() })),
        }));
        assert!(result.map_or_else(|panic| panic.is::<()>(), |result| result.is_err()));
        assert_eq!(work(url, "crashes")["state"], "restarting");
    }
    blocking.candidate("crashes", "a").service(true).run(|_| Ok::<_, Error>(())).unwrap();
    assert_eq!(work(url, "crashes"), Value::Null, "finished work is no problem");
}

fn assert_port_records_services(url: &str, dir: &Path) {
    let (_agent, web) = start_agent(url, dir);
    web.wait_for_status("/readyz", 200);
    let series = |name: &str| {
        let metrics = web.get("/metrics").text;
        metrics.lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
    };
    for restarts in 0..4 {
        lead(&web, "raises", "", "&result=failed&error=boom", || {
            assert_runs_in_crash_loop(url, "raises", restarts);
        });
        assert_eq!(work(url, "raises")["state"], "restarting");
        tenure("check raises").url(url).run().expect(2);
        assert_eq!(series("tenure_service_restarting{election=\"raises\"}").unwrap(), "1");
    }
    assert_eq!(series("tenure_service_failing{election=\"raises\"}").unwrap(), "1");
    assert!(!tenure("jobs").url(url).run().out.contains("raises"));

    lead(&web, "down", "", "", || {});
    assert_eq!(work(url, "down")["state"], "stopped");
    assert_eq!(series("tenure_election_has_leader{election=\"down\"}").unwrap(), "0");
    lead(&web, "done", "", "&result=ok", || {});
    assert_eq!(work(url, "done"), Value::Null);
    assert_eq!(series("tenure_election_has_leader{election=\"done\"}"), None);
    lead(&web, "attempt", "&wait_ms=30000", "", || {});
    assert_ne!(work(url, "attempt")["kind"], "service");
    assert_only_killed_programs_are_failures(url, &web);
}

/// Regression: the agent resigned for a killed program, so its service stayed healthy.
fn assert_only_killed_programs_are_failures(url: &str, web: &HttpClient) {
    let path = "/v1/elections/web/candidates/a";
    for end in ["release", "eviction", "kill", "uncaught error"] {
        let stream = web.send(&format!("PUT {path}?service=true&ttl_ms=4000"), "", "");
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        let mut events = lines.filter_map(|line| serde_json::from_str::<Value>(&line).ok());
        let token = events.find(|event| event["event"] == "elected").unwrap()["token"].take();
        wait_until("a running service", || work(url, "web")["state"] == "running");
        match end {
            "release" => _ = web.request(&format!("DELETE {path}?token={token}"), "", "").ok(),
            "uncaught error" => {
                let release = format!("DELETE {path}?token={token}&died=true");
                assert_eq!(web.request(&format!("{release}&result=ok"), "", "").status, 400);
                web.request(&release, "", "").ok();
            }
            "eviction" => {
                web.post("/v1/elections/web/evict", "{}").ok();
                events.find(|event| event["event"] == "lost").unwrap();
            }
            _ => {}
        }
        drop(events);
        wait_until("the candidate's end", || web.post(&format!("{path}/check"), "").status == 404);
        let mut failure = Value::Null;
        lead(web, "web", "", "", || {
            wait_until("a running service", || work(url, "web")["state"] == "running");
            failure = work(url, "web")["last_failure"].take();
        });
        let has_died = matches!(end, "kill" | "uncaught error");
        assert_eq!(failure["reason"].as_str(), has_died.then_some("vanished"), "{end}");
        // Regression: the history said "resigned", as after a deploy.
        let history = tenure("history web").url(url).ok().out;
        let line = history
            .lines()
            .find(|line| line.split(' ').any(|it| it.parse().ok() == token.as_u64()));
        assert_eq!(line.unwrap().ends_with("  vanished"), has_died, "{end}: {history}");
    }
}

/// Leads one tenure as a service, and returns after its release.
fn lead(web: &HttpClient, name: &str, options: &str, result: &str, body: impl FnOnce()) {
    let path = format!("/v1/elections/{name}/candidates/a");
    let stream = web.send(&format!("PUT {path}?service=true&ttl_ms=4000{options}"), "", "");
    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    let mut events = lines.filter_map(|line| serde_json::from_str::<Value>(&line).ok());
    let token = events.find(|event| event["event"] == "elected").unwrap()["token"].take();
    body();
    web.request(&format!("DELETE {path}?token={token}{result}"), "", "").ok();
    events.find(|event| event["event"] == "left").unwrap();
}

#[test]
fn on_nodes() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    // A new cluster takes a second to accept records, and a release waits no longer for them.
    wait_until("a raised version", || {
        tenure("cluster status --json").url(&cluster.url()).ok().json()["version"].as_u64()
            > Some(1)
    });
    assert_library_records_services(&cluster.url());
    assert_port_records_services(&cluster.url(), cluster.path());
}

#[test]
fn on_postgres() {
    let server = Postgres::start(&[]).unwrap();
    assert_library_records_services(&server.url());
    assert_port_records_services(&server.url(), tempfile::tempdir().unwrap().path());
}

#[test]
fn on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    let url = server.url_for(Duration::from_secs(4));
    assert_library_records_services(&url);
    assert_port_records_services(&url, dir.path());
}

#[test]
fn frozen_program_is_not_logged_as_resigned() {
    let (server, dir) = (Postgres::start(&[]).unwrap(), tempfile::tempdir().unwrap());
    let (agent, web) = start_agent(&server.url(), dir.path());
    web.wait_for_status("/readyz", 200);
    let _frozen = web.send("PUT /v1/elections/web/candidates/a?checks=true&ttl_ms=4000", "", "");
    wait_until("the stall", || agent.stderr().contains("event=stalled"));
    tenure("lock web -- true").url(&server.url()).ok();
    assert!(!agent.stderr().contains("resigned"), "{}", agent.stderr());
}
