//! Whether a service runs: every store gives the same verdicts as Tenure's nodes.

use std::{fs, net::TcpStream, path::Path, sync::Arc, time::Duration};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::servers::{Etcd, Postgres, Redis, ZooKeeper, free_port};

use crate::support::{
    cluster::ClusterSpec,
    journal::Journal,
    process::{PidFd, Process, program},
    prometheus::Prometheus,
    tenure,
    web::HttpClient,
    wrapper::{SLEEPER, Wrapper},
};

pub(super) fn start(url: &str, dir: &Path, name: &str, flags: &str, script: &str) -> Wrapper {
    let args = format!("--forever --ttl 4s --url {url} {flags}");
    Wrapper::spawn(dir, &Arc::default(), name, name, &args, script)
}

pub(super) fn stop(mut service: Wrapper) {
    service.process.request_stop(Signal::TERM);
    service.process.wait();
}

pub(super) fn wait_for_verdict(url: &str, name: &str, state: &str, text: &str) {
    wait_until(&format!("{state} with {text:?}"), || {
        let line = tenure("check").arg(name).url(url).run().out;
        line.starts_with(state) && line.contains(text)
    });
}

pub(super) fn start_agent(url: &str, dir: &Path) -> (Process, HttpClient) {
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let mut command = program();
    command.args(["agent", "--http", &address, "--url", url]);
    let agent =
        Process::start("agent", command, &dir.join("agent.log"), &Arc::<Journal>::default());
    wait_until("the agent's port", || TcpStream::connect(&address).is_ok());
    (agent, HttpClient::at(&format!("http://{address}")))
}

pub(super) fn wait_for_store_up(agent: &HttpClient, value: u8) {
    let series = format!("tenure_store_up {value}");
    wait_until(&series, || agent.get("/metrics").text.contains(&series));
}

pub(super) fn assert_verdicts(url: &str, dir: &Path) {
    let work = |name| tenure("status --json").arg(name).url(url).run().json()["work"].take();
    let crashing = start(url, dir, "web", "", "exit 3");
    wait_for_verdict(url, "web", "CRITICAL", "repeated failures");
    assert!(tenure("ls web").url(url).ok().out.contains("web"));
    stop(crashing);

    // The failures outlast their instance.
    let healthy = dir.join("healthy");
    fs::write(&healthy, "#!/bin/sh\ntest ! -e \"$0.no\"\n").unwrap();
    crate::support::wrapper::make_executable(&healthy);
    let flags = format!("--check {} --check-interval 300ms", healthy.display());
    let checked = start(url, dir, "web", &flags, SLEEPER);
    wait_for_verdict(url, "web", "WARNING", "running, repeated failures");
    tenure("forget web").url(url).run().assert_error(&["web"]);
    fs::write(dir.join("healthy.no"), "").unwrap();
    wait_for_verdict(url, "web", "CRITICAL", "health check failed");
    stop(checked);

    // A leader that reports nothing is not blamed for its predecessors.
    let mut command = program();
    command.args(["campaign", "web", "--ttl", "4s", "--json", "--url", url]);
    let mut silent = Process::start("silent", command, &dir.join("silent.log"), &Arc::default());
    wait_for_verdict(url, "web", "OK", "is led by");
    silent.request_stop(Signal::TERM);
    silent.wait();
    tenure("forget web").url(url).ok();
    assert!(!tenure("ls web --json").url(url).ok().out.contains(r#""kind":"service""#));

    let mut lost = start(url, dir, "web", "", SLEEPER);
    wait_for_verdict(url, "web", "OK", "'web restarts'=0");
    let supervisor = PidFd::new(lost.supervisor_pid());
    lost.process.signal(Signal::STOP);
    supervisor.signal(Signal::KILL);
    lost.process.kill();
    wait_for_verdict(url, "web", "CRITICAL", "web has no leader");
    assert_eq!(work("web")["state"], "stopped");

    // The latest use of a name counts.
    tenure("run web --ttl 4s --once-per 1d -- true").url(url).ok();
    assert_eq!(work("web")["kind"], "job");
    tenure("check web").url(url).ok();
    tenure("forget web").url(url).ok();

    let script = format!("test $TENURE_PARTITION = 1 && exit 3; {SLEEPER}");
    let partitioned = start(url, dir, "orders", "--partitions 2", &script);
    wait_for_verdict(url, "orders", "CRITICAL: 1 of 2 partitions", "last exit with code 3");
    wait_for_verdict(url, "orders/0", "OK", "restarts");
    stop(partitioned);
    wait_for_verdict(url, "orders", "CRITICAL", "orders has no leader");
    assert!(tenure("ls orders/0").url(url).ok().out.contains("stopped"));
}

#[test]
fn on_nodes() {
    let mut cluster = ClusterSpec::new(2).without_candidates().start();
    assert_verdicts(&cluster.url(), cluster.path());
    cluster.tenure("history orders").run().assert_error(&["tenure history orders/0"]);

    let (_agent, web) = start_agent(&cluster.url(), cluster.path());
    wait_for_store_up(&web, 1);
    cluster.kill("n2");
    web.wait_for_status("/readyz", 503);
    wait_for_store_up(&web, 0);
}

#[test]
fn on_files() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}/elections", dir.path().display());
    assert_verdicts(&url, dir.path());
    tenure("run once -- false").url(&url).run().expect(1);
    assert!(!dir.path().join("elections/once.svc").exists());
}

#[test]
fn on_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let server = Etcd::start(dir.path(), 1).unwrap();
    assert_verdicts(&server.url(), dir.path());
}

#[test]
fn on_zookeeper() {
    let dir = tempfile::tempdir().unwrap();
    let server = ZooKeeper::start(dir.path(), 1).unwrap();
    assert_verdicts(&server.url(), dir.path());
}

#[test]
fn on_postgres() {
    let dir = tempfile::tempdir().unwrap();
    let server = Postgres::start(&[]).unwrap();
    assert_verdicts(&server.url(), dir.path());
}

#[test]
fn on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    assert_verdicts(&format!("{}?longest=4s", server.url()), dir.path());
}

#[test]
fn alerts_need_only_an_agent() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    let url = format!("{}?longest=4s", server.url());
    let (agent, web) = start_agent(&url, dir.path());
    let prometheus = Prometheus::start(&[&web.0], &[], dir.path());
    let labels = r#"election="web""#;

    let crashing = start(&url, dir.path(), "web", "", "exit 3");
    prometheus.wait_for_alert("ServiceFailing", labels);
    stop(crashing);
    prometheus.wait_for_alert("ElectionLeaderless", labels);
    assert_eq!(web.get("/v1/services").ok()["services"][0]["work"]["problem"], true);
    tenure("forget web").url(&url).ok();
    prometheus.wait_until_resolved("ElectionLeaderless", labels);
    prometheus.wait_until_resolved("ServiceFailing", labels);

    for changes in 0..2 {
        let service = start(&url, dir.path(), "api", "", SLEEPER);
        wait_for_verdict(&url, "api", "OK", "restarts");
        prometheus.wait_for_query(
            &format!(r#"sum(tenure_leader_changes_total{{election="api"}}) == {changes}"#),
            true,
        );
        stop(service);
    }

    wait_for_store_up(&web, 1);
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    wait_for_store_up(&web, 0);
    wait_until("the cause", || agent.stderr().contains("min-replicas-to-write"));
    tenure("doctor").url(&url).run().expect(3).assert_error(&["min-replicas-to-write"]);
}

#[test]
fn service_runs_and_hands_over_while_its_record_is_blocked() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let record_lock = fs::File::create(dir.path().join("web.svl")).unwrap();
    record_lock.lock().unwrap();
    let crashing = start(&url, dir.path(), "web", "", "exit 3");
    crashing.wait_for("child_started");
    tenure("lock web --wait 20s -- true").url(&url).ok();
    stop(crashing);
    assert!(!dir.path().join("web.svc").exists());
}

#[test]
fn refused_record_is_logged_and_stops_no_work() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    fs::write(dir.path().join("web.svc"), r#"{"format":2}"#).unwrap();
    let service = start(&url, dir.path(), "web", "", SLEEPER);
    service.wait_for_output("runs");
    wait_until("a warning", || service.process.stderr().contains("newer version"));
    tenure("check web").url(&url).ok();
    stop(service);
}

/// Regression: an application that started with its agent was told to start the database.
#[test]
fn request_waits_for_the_agents_first_connection() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    server.signal(Signal::STOP);
    let (_agent, web) = start_agent(&server.url(), dir.path());
    web.wait_for_status("/v1", 200);
    let response = std::thread::scope(|scope| {
        let request = scope.spawn(|| web.get("/v1/elections"));
        std::thread::sleep(Duration::from_millis(200));
        server.signal(Signal::CONT);
        request.join().unwrap()
    });
    response.ok();
}
