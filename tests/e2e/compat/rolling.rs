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
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tenure_core::ledger::Versions;
use tenure_test_support::wait_until;
use tenure_testkit::servers::{Etcd, Kubernetes, Postgres, Redis, ZooKeeper};

use crate::stores::failover::assert_lost_grants_are_outlasted;
use crate::support::{
    DEMO,
    cluster::{Cluster, ClusterSpec},
    exclusivity, finally,
    journal::Journal,
    process::{Process, program_at},
    skip_test,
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

/// Background load: each of the two programs takes one lock in a loop, until this is dropped.
struct Load {
    stop: Arc<AtomicBool>,
    /// The runs of each program.
    run_counts: Arc<[AtomicUsize; 2]>,
    threads: Vec<JoinHandle<()>>,
    detector: OverlapDetector,
    /// Declared last, because the detector reads it when it is dropped.
    _dir: TempDir,
}

impl Load {
    fn start(url: &str, old: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let detector = OverlapDetector::new(dir.path());
        let (stop, run_counts) = (Arc::<AtomicBool>::default(), Arc::<[AtomicUsize; 2]>::default());
        let start = |(index, program): (usize, &Path)| {
            let mut command = program_at(program);
            command.args(["lock", "load", "--url", url]).args(RELAXED_TIMING.split(' '));
            command.args(["--", "sh", "-c", &detector.script("true")]);
            command.env("XDG_STATE_HOME", dir.path());
            let (stop, run_counts) = (Arc::clone(&stop), Arc::clone(&run_counts));
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let output = command.output().unwrap();
                    assert!(output.status.success(), "{command:?}: {output:?}");
                    run_counts[index].fetch_add(1, Ordering::Relaxed);
                }
            })
        };
        let threads = [old, Path::new(CURRENT_BINARY)].into_iter().enumerate().map(start).collect();
        Self { stop, run_counts, threads, detector, _dir: dir }
    }

    fn run_counts(&self) -> [usize; 2] {
        self.run_counts.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Waits until both programs have had the lock again.
    #[track_caller]
    fn wait_for_progress(&self) {
        let before = self.run_counts();
        wait_until("both programs to take the lock", || {
            self.run_counts().iter().zip(&before).all(|(now, before)| now > before)
        });
    }

    /// Stops the load. Panics if a run has failed, or if a token has not risen.
    fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
        println!("runs of the old and the new program: {:?}", self.run_counts());
        self.detector.assert_sequential(self.run_counts().iter().sum());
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

/// The cluster version that a node reports.
fn version_at(cluster: &Cluster, node: &str) -> Option<u64> {
    let status = cluster.tenure_at(node, "cluster status --json").run().out;
    serde_json::from_str::<Value>(&status).ok()?["version"].as_u64()
}

/// Waits until all nodes report today's cluster version. The release has the same one.
#[track_caller]
fn wait_for_current_version(cluster: &Cluster) {
    let current = Some(Versions::SUPPORTED.max.into());
    wait_until("today's cluster version", || {
        cluster.names().iter().all(|node| version_at(cluster, node) == current)
    });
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
    let load = Load::start(&url, &old);

    let all = ["n5", "n4", "n3", "n2", "n1"];
    let first_four = ["n1", "n2", "n3", "n4"];
    // An upgrade that is abandoned, and then a whole one. It brings no new cluster version, so it
    // can be rolled back too.
    let steps = [(&first_four[..], current), (&first_four, &old), (&all, current), (&all, &old)];
    for (nodes, program) in steps {
        restart_with_binary(&mut cluster, nodes, program);
        instances.hand_over(&old, false);
        instances.hand_over(current, false);
        wait_for_current_version(&cluster);
        load.wait_for_progress();
    }

    load.finish();
    let lines = journal.lines();
    let lost: Vec<_> = lines.iter().filter(|line| line.event == "lost").collect();
    assert!(lost.is_empty(), "{lost:?}");
    assert_eq!(lines.iter().filter(|line| line.is("elected", DEMO)).count(), 1);
    instances.finish();
    drop((leader, standbys));
}

/// Moves leadership between old and new instances on a store under load, in both directions, by
/// SIGTERM and by SIGKILL.
fn upgrade_and_roll_back<S>(store: impl FnOnce(&Path) -> (String, S)) {
    let Some(old) = released_binary() else { return };
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let _check = finally(|| exclusivity::check(&journal));
    let (url, _server) = store(dir.path());
    let mut instances = Instances::start(dir.path(), &journal, &url, &old);
    let load = Load::start(&url, &old);
    for kill in [false, true] {
        for program in [Path::new(CURRENT_BINARY), &old] {
            instances.hand_over(program, kill);
            load.wait_for_progress();
        }
    }
    load.finish();
    instances.finish();
}

#[test]
fn instances_on_files_upgrade_and_roll_back_under_load() {
    upgrade_and_roll_back(|dir| (format!("file://{}", dir.join("elections").display()), ()));
}

#[test]
fn instances_on_redis_upgrade_and_roll_back_under_load() {
    upgrade_and_roll_back(|dir| {
        let redis = Redis::start(dir, &["save", ""]).unwrap();
        (redis.url(), redis)
    });
}

#[test]
fn instances_on_etcd_upgrade_and_roll_back_under_load() {
    upgrade_and_roll_back(|dir| {
        let etcd = Etcd::start(dir, 1).unwrap();
        (etcd.url(), etcd)
    });
}

#[test]
fn instances_on_zookeeper_upgrade_and_roll_back_under_load() {
    upgrade_and_roll_back(|dir| {
        let zookeeper = ZooKeeper::start(dir, 1).unwrap();
        (zookeeper.url(), zookeeper)
    });
}

#[test]
fn instances_on_postgres_upgrade_and_roll_back_under_load() {
    upgrade_and_roll_back(|_| {
        let postgres = Postgres::start(&[]).unwrap();
        (postgres.url(), postgres)
    });
}

#[test]
fn instances_on_kubernetes_upgrade_and_roll_back_under_load() {
    upgrade_and_roll_back(|_| {
        let cluster = Kubernetes::start().unwrap();
        (cluster.url(), cluster)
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
