//! Python programs behind an agent, through deploys, outages and a full database.

use std::{fs, net::TcpListener, sync::Arc, thread::sleep, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tenure_test_support::wait_until;
use tenure_testkit::servers::{Postgres, Redis};

use crate::support::{
    cluster::ClusterSpec,
    ports::free_address,
    process::{Process, program},
    prometheus::poll_until,
    tenure,
};

const PRELUDE: &str = "import os, sys, time, tenure
def say(text): print(text, file=sys.stderr, flush=True)
def wait_for(file):
    while not os.path.exists(file): time.sleep(0.05)
def serve(leadership):
    say('serves')
    while leadership.sleep(1): pass
";

struct Site {
    url: String,
    dir: TempDir,
}

impl Site {
    fn new(url: String) -> Self {
        Self { url, dir: tempfile::tempdir().unwrap() }
    }

    fn start(&self, name: &str, address: &str, script: &str) -> Process {
        let mut command = program();
        command.args(["agent", "--url", &self.url, "--http", address, "--", "python3", "-B", "-c"]);
        command.arg(format!("{PRELUDE}{script}")).current_dir(self.dir.path());
        command.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python/src"));
        Process::start(name, command, &self.dir.path().join(name), &Arc::default())
    }

    fn work(&self) -> Value {
        tenure("status web --json").url(&self.url).run().json()["work"].take()
    }

    /// Signals the leader as soon as its service is recorded, and waits until its end is.
    fn end_leader(&self, replicas: &mut Vec<Process>, signal: Signal) {
        let find = || replicas.iter().position(|it| it.stderr().contains("serves"));
        let leader = replicas.remove(poll_until("a leader", find));
        wait_until("its record", || self.work()["state"] == "running");
        let earlier = self.work()["last_failure"]["id"].take();
        leader.signal(signal);
        // The end is recorded before the release, while the service still counts as running.
        wait_until("its successor", || replicas.iter().any(|it| it.stderr().contains("serves")));
        wait_until("its end", || {
            let work = self.work();
            work["state"] == "running" && work["last_failure"]["id"] != earlier
        });
    }
}

/// Regression: a deploy of a program without a signal handler counted as repeated failures.
fn assert_deploy_is_quiet_and_kill_loop_is_not(url: String) {
    let site = Site::new(url);
    let start = |name| site.start(name, "127.0.0.1:0", "tenure.campaign('web').lead(serve)");
    let check = || tenure("check web").url(&site.url).run();
    let mut replicas = Vec::from(["a", "b", "c", "d"].map(start));
    // One that joined after the first death would count as a replacement. `check --standbys` can pass too early,
    // if the first leader is elected between its reads.
    let has_joined = |replica: &Process| replica.stderr().contains(" leadership event=");
    wait_until("all replicas", || replicas.iter().all(has_joined));
    (0..3).for_each(|_| site.end_leader(&mut replicas, Signal::TERM));
    replicas.push(start("e"));
    site.end_leader(&mut replicas, Signal::TERM);
    check().expect(0);
    replicas.push(start("f"));
    site.end_leader(&mut replicas, Signal::KILL);
    assert!(check().expect(1).out.contains("repeated failures"));
}

#[test]
fn deploy_and_kill_loop_on_postgres() {
    let server = Postgres::start(&[]).unwrap();
    assert_deploy_is_quiet_and_kill_loop_is_not(server.url());
}

#[test]
fn deploy_and_kill_loop_on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    assert_deploy_is_quiet_and_kill_loop_is_not(server.url_for(Duration::from_secs(5)));
}

#[test]
fn deploy_and_kill_loop_on_nodes() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    assert_deploy_is_quiet_and_kill_loop_is_not(cluster.url());
}

/// Regression: the former leader was refused, because it was not listed as a standby yet.
#[test]
fn program_is_transferred_straight_back_without_notifications() {
    let server = Postgres::start(&[]).unwrap();
    let site = Site::new(format!("{}&listen=no", server.url()));
    let _replicas = ["a", "b"].map(|id| {
        let replica = site.start(
            id,
            "127.0.0.1:0",
            &format!("tenure.campaign('web', id='{id}').lead(serve)"),
        );
        wait_until("a leader", || tenure("check web").url(&site.url).run().out.starts_with("OK"));
        replica
    });
    wait_until("a standby", || {
        tenure("check web --standbys 1").url(&site.url).run().out.starts_with("OK")
    });
    for id in ["b", "a"].repeat(4) {
        tenure("transfer web --to").arg(id).url(&site.url).ok();
    }
}

/// Regression: the agent insisted on another connection.
#[test]
fn full_server_leaves_the_agent_its_connection() {
    let server = Postgres::start(&[]).unwrap();
    server.sql("CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app").unwrap();
    let site = Site::new(server.url().replace("postgres@", "app@"));
    let script = "tenure.campaign('web', ttl=15).start(serve)
wait_for('full')
for job in 'abcd': assert tenure.campaign(job).try_lead(lambda _: None)";
    let mut application = site.start("application", "127.0.0.1:0", script);
    wait_until("the service", || application.stderr().contains("serves"));
    server.sql("ALTER ROLE app CONNECTION LIMIT 0").unwrap();
    fs::write(site.dir.path().join("full"), "").unwrap();
    assert_eq!(application.exit_code(), 0, "{}", application.stderr());
    assert_eq!(application.stderr().matches("sharing an open one").count(), 1);
}

/// Regression: the agent ended with its command, and the run was lost.
#[test]
fn private_agent_frees_its_port_and_delivers_a_late_result() {
    let mut server = Postgres::start(&[]).unwrap();
    let (site, address) = (Site::new(server.url()), free_address().to_string());
    let script = "tenure.campaign('report', ttl=15).try_lead(lambda _: wait_for('end'), slot='v1')";
    let mut job = site.start("job", &address, script);
    let is = |state| tenure("jobs").url(&site.url).run().out.contains(state);
    wait_until("the run", || is("running"));
    server.stop();
    fs::write(site.dir.path().join("end"), "").unwrap();
    wait_until("the command's end", || !job.is_running());
    wait_until("a free port", || TcpListener::bind(&address).is_ok());
    sleep(Duration::from_secs(2));
    assert!(job.stderr().contains("waiting to record the results"), "{}", job.stderr());
    server.restart().unwrap();
    wait_until("the result", || is("succeeded"));
}
