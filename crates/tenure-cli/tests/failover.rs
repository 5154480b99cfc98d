//! Real processes that fail over on loopback. Plain `cargo test` runs these without retries, so
//! they assert no timing, and rely only on long leases. `tests/e2e` has the detailed scenarios.
#![allow(clippy::unwrap_used, clippy::print_stdout)] // test helpers may panic and print

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, Sender},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tenure_test_support::{assert_safe, free_address};

const TIMEOUT: Duration = Duration::from_secs(120);
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Three nodes and their clients. They are killed on drop.
struct Cluster {
    dir: TempDir,
    addresses: [String; 3],
    node_args: &'static str,
    processes: BTreeMap<&'static str, Child>,
    /// Each process's name and JSON lines. A process may be read later than another.
    events: Receiver<(&'static str, Value)>,
    sender: Sender<(&'static str, Value)>,
    received: Vec<(&'static str, Value)>,
}

impl Cluster {
    fn start(node_args: &'static str) -> Self {
        let (sender, events) = mpsc::channel();
        let mut cluster = Self {
            dir: tempfile::tempdir().unwrap(),
            addresses: NODES.map(|_| free_address()),
            node_args,
            processes: BTreeMap::new(),
            events,
            sender,
            received: Vec::new(),
        };
        NODES.into_iter().for_each(|name| cluster.start_node(name));
        cluster
    }

    fn start_node(&mut self, name: &'static str) {
        let [n1, n2, n3] = &self.addresses;
        let address = &self.addresses[NODES.iter().position(|node| *node == name).unwrap()];
        let args = format!(
            "node --json --id={name} --data-dir={name} --listen={address} \
             --peers=n1={n1},n2={n2},n3={n3} --die-with-parent={} {}",
            std::process::id(),
            self.node_args
        );
        self.spawn(name, args.split_whitespace());
    }

    fn spawn<'a>(&mut self, name: &'static str, args: impl Iterator<Item = &'a str>) {
        let dir = self.dir.path();
        let mut command = Command::new(env!("CARGO_BIN_EXE_tenure"));
        command.env_clear().env("HOME", dir).env("TENURE_CLIENT_ENV", "/dev/null");
        command.args(args).current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let log = File::create(dir.join(name).with_extension("log")).unwrap();
        let mut child = command.stderr(log).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let sender = self.sender.clone();
        thread::spawn(move || {
            for line in lines {
                let _ = sender.send((name, serde_json::from_str(&line).unwrap_or(line.into())));
            }
        });
        self.processes.insert(name, child);
    }

    fn signal(&self, name: &str, signal: Signal) {
        kill_process(Pid::from_child(&self.processes[name]), signal).unwrap();
    }

    fn stop(&mut self, name: &str, signal: Signal) {
        self.signal(name, signal);
        self.processes.remove(name).unwrap().wait().unwrap();
    }

    /// Waits until every node has seen this tenure or a later one.
    #[track_caller]
    fn wait_until_all_follow(&mut self, token: u64) {
        for node in NODES {
            self.wait_for("view", |name, seen| name == node && seen >= token);
        }
    }

    /// Takes the first `event` whose process and token match.
    #[track_caller]
    fn wait_for(
        &mut self,
        event: &str,
        matches: impl Fn(&str, u64) -> bool,
    ) -> (&'static str, u64) {
        let deadline = Instant::now() + TIMEOUT;
        let token =
            |body: &Value| body.get("leader").unwrap_or(body)["token"].as_u64().unwrap_or(0);
        let is_wanted =
            |(name, body): &(&str, Value)| body["event"] == event && matches(name, token(body));
        loop {
            if let Some(index) = self.received.iter().position(is_wanted) {
                let (name, body) = self.received.remove(index);
                return (name, token(&body));
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            let Ok((name, body)) = self.events.recv_timeout(remaining) else {
                panic!("no `{event}` event within {TIMEOUT:?}");
            };
            println!("{name}: {body}");
            self.received.push((name, body));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (name, child) in &mut self.processes {
            let log = fs::read_to_string(self.dir.path().join(name).with_extension("log"));
            println!("--- {name}, exit status {:?}: {}", child.try_wait(), log.unwrap_or_default());
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[test]
fn killed_or_stopped_leader_is_replaced() {
    let mut cluster = Cluster::start("--campaign=demo --ttl=10s");
    let (mut leader, mut token) = cluster.wait_for("elected", |_, _| true);
    // The second failover needs the vote of the node that was restarted after the first.
    for signal in [Signal::KILL, Signal::TERM] {
        cluster.wait_until_all_follow(token);
        cluster.stop(leader, signal);
        let next = cluster.wait_for("elected", |name, _| name != leader);
        assert_safe!(next.1 > token, "{next:?} follows token {token}");
        cluster.start_node(leader);
        (leader, token) = next;
    }
}

#[test]
fn paused_leader_is_replaced_and_reports_its_loss() {
    let mut cluster = Cluster::start("--campaign=demo --ttl=3s");
    let (leader, token) = cluster.wait_for("elected", |_, _| true);
    cluster.wait_until_all_follow(token);
    cluster.signal(leader, Signal::STOP);
    cluster.wait_for("elected", |name, next| name != leader && next > token);
    cluster.signal(leader, Signal::CONT);
    cluster.wait_for("lost", |name, lost| (name, lost) == (leader, token));
}

#[test]
fn standby_runs_the_command_after_the_leader_stops() {
    let mut cluster = Cluster::start("--campaign=demo --ttl=10s");
    let (_, token) = cluster.wait_for("elected", |_, _| true);
    cluster.wait_until_all_follow(token);
    let url = format!("--url=tenure://{}", cluster.addresses.join(","));
    let script = r#"echo "{\"event\":\"works\",\"token\":$TENURE_TOKEN}"; read -r line"#;
    for id in ["a", "b"] {
        let args = ["run", "web", "--forever", "--ttl=30s", "--id", id, &url];
        cluster.spawn(id, args.into_iter().chain(["--", "/bin/sh", "-c", script]));
    }
    let (leader, token) = cluster.wait_for("works", |_, _| true);
    cluster.stop(leader, Signal::TERM);
    let (standby, next) = cluster.wait_for("works", |name, _| name != leader);
    assert_safe!(next > token, "{next} follows token {token}");
    cluster.stop(standby, Signal::TERM);
}
