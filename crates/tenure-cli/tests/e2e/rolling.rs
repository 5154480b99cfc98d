//! From the program of a release to this one and back, one process after another, while
//! everything works. `cargo xtask released` provides the old program and plays this.

mod jobs;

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

use crate::support::{
    DEMO, PATIENCE, cannot,
    cluster::{Cluster, Plan},
    exclusivity,
    gate::Permit,
    journal::Journal,
    process::{Process, program_at},
    tenure,
    wrapper::{MEEK, Witness, Wrapper},
};

/// The program under test.
const TODAY: &str = env!("CARGO_BIN_EXE_tenure");
/// Leases that outlast the start of a process on a busy machine.
const CALM: &str = "--ttl 3s --stop-timeout 300ms --kill-margin 150ms";

/// The program of an earlier release, with all stores in it.
fn released() -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../released/tenure");
    if path.is_file() {
        return Some(path);
    }
    cannot("the program of an earlier release is not there (cargo xtask released)");
    None
}

/// Instances of `tenure run`, of which one works at any time.
struct Instances<'a> {
    dir: &'a Path,
    journal: Arc<Journal>,
    words: String,
    witness: Witness,
    runner: Wrapper,
    started: usize,
}

impl<'a> Instances<'a> {
    fn start(dir: &'a Path, journal: &Arc<Journal>, url: &str, program: &Path) -> Self {
        let (words, witness) = (format!("--url {url} {CALM}"), Witness::new(dir));
        let runner = instance(dir, journal, &words, &witness, 1, program);
        runner.says("elected");
        runner.command_says("runs");
        Self { dir, journal: journal.clone(), words, witness, runner, started: 1 }
    }

    /// One of this program comes, and the one that works is asked to go, or killed.
    fn pass_on(&mut self, to: &Path, kill: bool) {
        self.started += 1;
        let (journal, words, witness) = (&self.journal, &self.words, &self.witness);
        let next = instance(self.dir, journal, words, witness, self.started, to);
        next.says("campaigning");
        if kill {
            self.runner.process.kill();
        } else {
            self.runner.process.ask_to_stop(Signal::TERM);
        }
        next.command_says("runs");
        if !kill {
            assert_eq!(self.runner.process.exit_code(), 143);
        }
        self.runner = next;
    }

    fn end(mut self) {
        self.runner.process.ask_to_stop(Signal::TERM);
        assert_eq!(self.runner.process.exit_code(), 143);
        self.witness.saw_one_at_a_time(self.started);
    }
}

fn instance(
    dir: &Path,
    journal: &Arc<Journal>,
    words: &str,
    witness: &Witness,
    number: usize,
    program: &Path,
) -> Wrapper {
    let (id, script) = (format!("w{number}"), witness.script(MEEK));
    Wrapper::of(program_at(program), dir, journal, &id, "work", words, &script)
}

/// Somebody is elected, works and resigns, again and again, for as long as this exists.
struct Load {
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<usize>>,
}

impl Load {
    fn on(url: String) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&over);
        let work = move || {
            let mut elections = 0;
            while !ends.load(Ordering::Relaxed) {
                tenure(&format!("run load {CALM} -- true")).url(&url).ok();
                elections += 1;
            }
            elections
        };
        Self { over, thread: Some(std::thread::spawn(work)) }
    }

    /// How many elections there were. None may have failed.
    fn end(mut self) -> usize {
        self.over.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
    }
}

/// Restarts nodes one after the other with this program.
fn replace(cluster: &mut Cluster, nodes: &[&str], with: &Path) {
    cluster.plan.program = Some(with.to_owned());
    for node in nodes {
        assert_eq!(cluster.terminate(node, Signal::TERM).1, 0, "{node}");
        cluster.start_node(node);
        cluster.raft_leader();
    }
}

/// Waits until these nodes, which run this program, say that the cluster has this version.
#[track_caller]
fn has_version(cluster: &Cluster, nodes: &[String], expected: u64) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let ask = |node: &String| cluster.tenure_at(node, "cluster status --json").run();
        let said: Vec<_> = nodes.iter().map(|node| ask(node).out).collect();
        let version = |said: &String| serde_json::from_str::<Value>(said).ok()?["version"].as_u64();
        if said.iter().all(|said| version(said) == Some(expected)) {
            return;
        }
        assert!(Instant::now() < deadline, "not version {expected}: {said:#?}");
    }
}

#[test]
fn five_nodes_are_upgraded_and_back_while_they_work() {
    let Some(old) = released() else { return };
    let today = Path::new(TODAY);
    let mut plan = Plan::new(5).without_candidates().with_ttl(Duration::from_secs(3));
    plan.program = Some(old.clone());
    let mut cluster = plan.start();
    let (url, journal, dir) = (cluster.url(), cluster.journal.clone(), cluster.path().to_owned());

    // The nodes of the first release name no version.
    let status = cluster.tenure_at("n1", "cluster status --json").run().out;
    let version = serde_json::from_str::<Value>(&status).unwrap()["version"].as_u64();
    let version = version.unwrap_or_default().max(1);

    // One of the old program leads through all of it; an old and a new one wait.
    let candidate = |id: &str, program: &Path| {
        let mut command = program_at(program);
        command.args(["campaign", DEMO, "--json", "--ttl", "3s", "--id", id, "--url", &url]);
        Process::start(id, command, &dir.join(format!("{id}.log")), &journal)
    };
    let leader = candidate("leader", &old);
    journal.wait(0, "a leader", |line| line.is("elected", DEMO));
    let waiting = [candidate("old", &old), candidate("new", today)];
    let mut instances = Instances::start(&dir, &journal, &url, &old);
    let load = Load::on(url.clone());

    // As long as one node is old, there is a way back.
    let four = ["n1", "n2", "n3", "n4"];
    replace(&mut cluster, &four, today);
    instances.pass_on(today, false);
    has_version(&cluster, &[String::from("n1")], version);
    replace(&mut cluster, &four, &old);
    instances.pass_on(&old, false);
    replace(&mut cluster, &["n5", "n4", "n3", "n2", "n1"], today);
    instances.pass_on(today, false);
    has_version(&cluster, &cluster.names(), Versions::HERE.most.into());
    // Clients of both programs that connected before the cluster had a founding id go on.
    cluster.founding();
    instances.pass_on(&old, false);

    println!("{} elections meanwhile", load.end());
    let lines = journal.lines();
    let lost: Vec<_> = lines.iter().filter(|line| line.event == "lost").collect();
    assert!(lost.is_empty(), "{lost:?}");
    assert_eq!(lines.iter().filter(|line| line.is("elected", DEMO)).count(), 1);
    instances.end();
    drop((leader, waiting));

    // No way back any more: the old program says so, and harms nothing.
    cluster.terminate("n1", Signal::TERM);
    cluster.plan.program = Some(old);
    cluster.spawn("n1");
    let (code, said) = cluster.ended("n1");
    assert!(code != 0 && said.contains("newer program"), "{code}: {said}");
    cluster.plan.program = None;
    cluster.start_node("n1");
    cluster.raft_leader();
}

/// Old and new instances follow each other at a store, there and back, in peace and by force.
fn take_turns<S>(store: impl FnOnce(&Path) -> (String, S)) {
    let Some(old) = released() else { return };
    let _permit = Permit::take();
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    let (url, _server) = store(dir.path());
    let mut instances = Instances::start(dir.path(), &journal, &url, &old);
    for kill in [false, true] {
        instances.pass_on(Path::new(TODAY), kill);
        instances.pass_on(&old, kill);
    }
    instances.end();
    exclusivity::check(&journal);
}

#[test]
fn instances_take_turns_on_files() {
    take_turns(|dir| (format!("file://{}", dir.join("elections").display()), ()));
}

#[test]
fn instances_take_turns_on_redis() {
    take_turns(|dir| {
        let redis = Redis::start(dir, &["save", ""]).unwrap();
        (redis.url(), redis)
    });
}

#[test]
fn instances_take_turns_on_etcd() {
    take_turns(|dir| {
        let etcd = Etcd::start(dir, 1).unwrap();
        (etcd.url(), etcd)
    });
}

#[test]
fn instances_take_turns_on_zookeeper() {
    take_turns(|dir| {
        let zookeeper = ZooKeeper::start(dir, 1).unwrap();
        (zookeeper.url(), zookeeper)
    });
}

#[test]
fn instances_take_turns_on_postgres() {
    take_turns(|_| {
        let postgres = Postgres::start(&[]).unwrap();
        (postgres.url(), postgres)
    });
}
