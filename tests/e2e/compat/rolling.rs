//! Rolling upgrade from a released binary to this one and back, under load. `cargo xtask released`
//! provides the old binary and runs these tests.

mod jobs;
mod ledger;
mod operators;
mod partitions;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::Value;
use tenure_core::ledger::Versions;
use tenure_testkit::servers::{Etcd, Postgres, Redis, ZooKeeper};

use crate::stores::failover::assert_lost_grants_are_outlasted;
use crate::support::{
    DEMO, POLL_INTERVAL, TIMEOUT,
    cluster::{Cluster, ClusterSpec},
    exclusivity, finally,
    journal::Journal,
    process::{Process, program_at},
    skip_test, tenure,
    wrapper::{OverlapDetector, SLEEPER, Wrapper},
};

/// The program under test.
const CURRENT_BINARY: &str = env!("CARGO_BIN_EXE_tenure");
/// Leases that outlast the start of a process on a busy machine.
const RELAXED_TIMING: &str = "--ttl 3s --stop-timeout 300ms --kill-margin 150ms";

/// Returns the binary of an earlier release, built with all stores.
fn released_binary() -> Option<PathBuf> {
    let path = std::env::var_os("TENURE_RELEASED_PROGRAM").map(PathBuf::from);
    if path.is_none() {
        skip_test("TENURE_RELEASED_PROGRAM is not set (cargo xtask released)");
    }
    path
}

/// Instances of `tenure run`, exactly one of which runs its command at a time.
struct Instances<'a> {
    dir: &'a Path,
    journal: Arc<Journal>,
    args: String,
    detector: OverlapDetector,
    leader: Wrapper,
    start_count: usize,
}

impl<'a> Instances<'a> {
    fn start(dir: &'a Path, journal: &Arc<Journal>, url: &str, program: &Path) -> Self {
        let args = format!("--url {url} {RELAXED_TIMING}");
        let detector = OverlapDetector::new(dir);
        let leader = start_instance(dir, journal, &args, &detector, 1, program);
        leader.wait_for("elected");
        leader.wait_for_output("runs");
        Self { dir, journal: journal.clone(), args, detector, leader, start_count: 1 }
    }

    /// Starts an instance of the binary `to`, then stops or kills the current leader.
    fn hand_over(&mut self, to: &Path, kill: bool) {
        self.start_count += 1;
        let journal = &self.journal;
        let args = &self.args;
        let detector = &self.detector;
        let next = start_instance(self.dir, journal, args, detector, self.start_count, to);
        next.wait_for("campaigning");
        if kill {
            self.leader.process.kill();
        } else {
            self.leader.process.request_stop(Signal::TERM);
        }
        next.wait_for_output("runs");
        if !kill {
            assert_eq!(self.leader.process.exit_code(), 143);
        }
        self.leader = next;
    }

    fn finish(mut self) {
        self.leader.process.request_stop(Signal::TERM);
        assert_eq!(self.leader.process.exit_code(), 143);
        self.detector.assert_sequential(self.start_count);
    }
}

fn start_instance(
    dir: &Path,
    journal: &Arc<Journal>,
    args: &str,
    detector: &OverlapDetector,
    number: usize,
    program: &Path,
) -> Wrapper {
    let id = format!("w{number}");
    let script = detector.script(SLEEPER);
    Wrapper::with_program(program_at(program), dir, journal, &id, "work", args, &script)
}

/// Background load: a loop that campaigns, runs a command and resigns until this is dropped.
struct Load {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<usize>>,
}

impl Load {
    fn start(url: String) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let should_stop = Arc::clone(&stop);
        let work = move || {
            let mut elections = 0;
            while !should_stop.load(Ordering::Relaxed) {
                tenure(&format!("run load {RELAXED_TIMING} -- true")).url(&url).ok();
                elections += 1;
            }
            elections
        };
        Self { stop, thread: Some(std::thread::spawn(work)) }
    }

    /// Stops the load and returns the number of elections. Panics if any of them failed.
    fn finish(mut self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Restarts `nodes` one at a time with the given binary.
fn restart_with_binary(cluster: &mut Cluster, nodes: &[&str], program: &Path) {
    cluster.spec.program = Some(program.to_owned());
    for node in nodes {
        assert_eq!(cluster.terminate(node, Signal::TERM).1, 0, "{node}");
        cluster.start_node(node);
        cluster.raft_leader();
    }
}

/// A cluster cannot tell, because it raises its version only some time after its start.
fn supports_current_cluster_version(program: &Path) -> bool {
    const FIRST_RELEASE: [u32; 3] = [0, 1, 10];
    assert_eq!(u64::from(Versions::SUPPORTED.most), 10, "update FIRST_RELEASE");
    let output = program_at(program).args(["version", "--json"]).output().unwrap();
    let release = serde_json::from_slice::<Value>(&output.stdout).unwrap()["version"].clone();
    let numbers = release.as_str().unwrap().split('.').map(|number| number.parse::<u32>().unwrap());
    numbers.ge(FIRST_RELEASE)
}

/// The cluster version that a node reports.
fn version_at(cluster: &Cluster, node: &str) -> Option<u64> {
    let status = cluster.tenure_at(node, "cluster status --json").run().out;
    // Nodes of the first release report no version.
    Some(serde_json::from_str::<Value>(&status).ok()?["version"].as_u64().unwrap_or(0).max(1))
}

/// Waits until `nodes` report the version that `expected` returns.
#[track_caller]
fn wait_for_version(cluster: &Cluster, nodes: &[String], expected: impl Fn() -> Option<u64>) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let expected = expected();
        let versions: Vec<_> = nodes.iter().map(|node| version_at(cluster, node)).collect();
        if expected.is_some() && versions.iter().all(|version| *version == expected) {
            return;
        }
        assert!(Instant::now() < deadline, "not version {expected:?}: {versions:?}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn five_nodes_upgrade_and_roll_back_under_load() {
    let Some(old) = released_binary() else { return };
    let current = Path::new(CURRENT_BINARY);
    let mut spec = ClusterSpec::new(5).without_candidates().with_ttl(Duration::from_secs(3));
    spec.program = Some(old.clone());
    let mut cluster = spec.start();
    let url = cluster.url();
    let journal = cluster.journal.clone();
    let dir = cluster.path().to_owned();

    // A candidate on the old binary leads throughout. One old and one new candidate wait.
    let candidate = |id: &str, program: &Path| {
        let mut command = program_at(program);
        command.args(["campaign", DEMO, "--json", "--ttl", "3s", "--id", id, "--url", &url]);
        Process::start(id, command, &dir.join(format!("{id}.log")), &journal)
    };
    let leader = candidate("leader", &old);
    journal.wait(0, "a leader", |line| line.is("elected", DEMO));
    let standbys = [candidate("old", &old), candidate("new", current)];
    let mut instances = Instances::start(&dir, &journal, &url, &old);
    let load = Load::start(url.clone());

    // Rollback is possible as long as one node runs the old binary.
    let first_four = ["n1", "n2", "n3", "n4"];
    restart_with_binary(&mut cluster, &first_four, current);
    instances.hand_over(current, false);
    wait_for_version(&cluster, &[String::from("n1")], || version_at(&cluster, "n5"));
    restart_with_binary(&mut cluster, &first_four, &old);
    instances.hand_over(&old, false);
    restart_with_binary(&mut cluster, &["n5", "n4", "n3", "n2", "n1"], current);
    instances.hand_over(current, false);
    wait_for_version(&cluster, &cluster.names(), || Some(Versions::SUPPORTED.most.into()));
    // Old and new clients that connected before the cluster had a founding id keep working.
    cluster.founding_id();
    instances.hand_over(&old, false);

    println!("{} elections meanwhile", load.finish());
    let lines = journal.lines();
    let lost: Vec<_> = lines.iter().filter(|line| line.event == "lost").collect();
    assert!(lost.is_empty(), "{lost:?}");
    assert_eq!(lines.iter().filter(|line| line.is("elected", DEMO)).count(), 1);
    instances.finish();
    drop((leader, standbys));

    if supports_current_cluster_version(&old) {
        restart_with_binary(&mut cluster, &["n1", "n2", "n3", "n4", "n5"], &old);
        cluster.raft_leader();
        return;
    }
    // With a new cluster version, rollback is no longer possible: the old binary exits with an error
    // and damages nothing.
    cluster.terminate("n1", Signal::TERM);
    cluster.spec.program = Some(old);
    cluster.spawn("n1");
    let (code, printed) = cluster.wait_for_exit("n1");
    assert!(code != 0 && printed.contains("newer program"), "{code}: {printed}");
    cluster.spec.program = None;
    cluster.start_node("n1");
    cluster.raft_leader();
}

/// Moves leadership between old and new instances on a store, in both directions, by SIGTERM and by
/// SIGKILL.
fn alternate_versions<S>(store: impl FnOnce(&Path) -> (String, S)) {
    let Some(old) = released_binary() else { return };
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let _check = finally(|| exclusivity::check(&journal));
    let (url, _server) = store(dir.path());
    let mut instances = Instances::start(dir.path(), &journal, &url, &old);
    for kill in [false, true] {
        instances.hand_over(Path::new(CURRENT_BINARY), kill);
        instances.hand_over(&old, kill);
    }
    instances.finish();
}

#[test]
fn old_and_new_instances_alternate_on_files() {
    alternate_versions(|dir| (format!("file://{}", dir.join("elections").display()), ()));
}

#[test]
fn old_and_new_instances_alternate_on_redis() {
    alternate_versions(|dir| {
        let redis = Redis::start(dir, &["save", ""]).unwrap();
        (redis.url(), redis)
    });
}

#[test]
fn old_and_new_instances_alternate_on_etcd() {
    alternate_versions(|dir| {
        let etcd = Etcd::start(dir, 1).unwrap();
        (etcd.url(), etcd)
    });
}

#[test]
fn old_and_new_instances_alternate_on_zookeeper() {
    alternate_versions(|dir| {
        let zookeeper = ZooKeeper::start(dir, 1).unwrap();
        (zookeeper.url(), zookeeper)
    });
}

#[test]
fn old_and_new_instances_alternate_on_postgres() {
    alternate_versions(|_| {
        let postgres = Postgres::start(&[]).unwrap();
        (postgres.url(), postgres)
    });
}

#[test]
fn promotion_that_loses_grants_is_safe_between_releases() {
    let Some(released) = released_binary() else { return };
    let current = Path::new(CURRENT_BINARY);
    assert_lost_grants_are_outlasted(&released, current);
    assert_lost_grants_are_outlasted(current, &released);
}

#[test]
fn tables_move_under_a_released_leader() {
    let Some(released) = released_binary() else { return };
    crate::stores::schemas::assert_move_keeps_one_leader(&released);
}
