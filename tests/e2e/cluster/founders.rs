//! Cluster bootstrap: nodes with the same `--peers`, started one at a time.

use std::{fs, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    cluster::ClusterSpec,
    command::tenure,
    journal::{Entry, Journal},
    lan::Lan,
    ports::free_address,
    process::{Process, program},
};

/// Founding nodes that the test starts individually.
struct Founders {
    /// The `--peers` flag that lists all of them.
    peers: String,
    journal: Arc<Journal>,
    dir: TempDir,
}

impl Founders {
    fn new<const N: usize>(names: [&str; N]) -> Self {
        let peers = names.map(|name| format!("{name}={}", free_address())).join(",");
        let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        let peers = format!("--peers {peers}");
        Self { peers, journal: Arc::default(), dir }
    }

    /// Returns the command line for node `name`.
    fn args(&self, name: &str, flags: &str) -> String {
        format!("node --id {name} --data-dir {} {flags}", self.dir.path().join(name).display())
    }

    fn start(&self, name: &str, flags: &str) -> Process {
        let mut command = program();
        command.args(self.args(name, flags).split_whitespace()).arg("--json");
        let log = self.dir.path().join(format!("{name}.log"));
        Process::start(name, command, &log, &self.journal)
    }

    /// Returns the nodes listed in the first `nodes_awaited` event at or after journal position
    /// `from`.
    #[track_caller]
    fn awaited_nodes(&self, from: usize) -> Value {
        let is_awaited_event = |line: &Entry| line.event == "nodes_awaited";
        self.journal.wait(from, "nodes_awaited event", is_awaited_event).body["nodes"].clone()
    }
}

#[test]
fn first_founder_reports_awaited_peers_and_their_arrival() {
    let founders = Founders::new(["a", "b", "c"]);
    let journal = &founders.journal;
    let peers = &founders.peers;
    let first = founders.start("a", peers);
    assert_eq!(founders.awaited_nodes(0), json!(["b", "c"]));
    let _others = [founders.start("b", peers), founders.start("c", peers)];
    // The event lists the nodes that are reachable at that moment, which on a busy host may be only
    // one.
    journal.wait(0, "the others", |line| line.node == "a" && line.event == "nodes_heard");
    let count_events = |event: &str| {
        let lines = journal.lines();
        lines.iter().filter(|line| line.node == "a" && line.event == event).count()
    };
    assert_eq!(count_events("nodes_awaited"), 1, "{}", journal.tail(60));
    // The node's role is reported as an event and not duplicated in the log.
    journal.wait(0, "a role", |line| line.node == "a" && line.event == "role");
    assert!(!first.stderr().contains("role="), "{}", first.stderr());
}

/// Regression: a founder's log is empty until the cluster is founded, so it knew no peers and
/// exited.
#[test]
fn waiting_founder_restarts_without_peers_flag() {
    let founders = Founders::new(["a", "b"]);
    let mut first = founders.start("a", &founders.peers);
    founders.awaited_nodes(0);
    first.request_stop(Signal::TERM);
    first.wait();
    let journal_pos = founders.journal.position();
    let _restarted = founders.start("a", "");
    assert_eq!(founders.awaited_nodes(journal_pos), json!(["b"]));
    let _other = founders.start("b", &founders.peers);
    founders.journal.wait(journal_pos, "a quorum", |line| line.event == "quorum_leader");
}

/// `--founders-missing` may have been left in a unit file when the disk was replaced.
#[test]
fn founders_missing_is_refused_while_another_node_has_cluster_data() {
    let mut cluster = ClusterSpec::new(3).with_certificates().start();
    cluster.kill("n3");
    let before = cluster.leader();
    fs::remove_dir_all(cluster.data_dir("n3")).unwrap();
    let args = format!("{} --founders-missing", cluster.node_args("n3").join(" "));
    // The other nodes are running, but reveal nothing to a node without certificates.
    let certificates = format!("--certs={}", cluster.certificates("n3").display());
    let without_certs = tenure(&args.replace(&certificates, "")).run().expect(4);
    without_certs.assert_error(&["does not report whether it has a quorum"]);
    let advice = ["has a quorum", "without --founders-missing"];
    tenure(&args).run().expect(4).assert_error(&advice);
    // No node was notified that the cluster had been replaced.
    let next = cluster.other_live_node(&[&before.id]);
    cluster.kill(&next);
    cluster.start_node(&next);
    cluster.raft_leader();

    // The other node may just be restarting. Regression: it was treated as never having founded a
    // cluster.
    let live_nodes = cluster.live();
    cluster.kill_all(&live_nodes);
    cluster.start_node("n1");
    let refused = tenure(&args).run().expect(4);
    refused
        .assert_error(&["n1 is running and still has the cluster's log", "tenure cluster recover"]);
}

/// Regression: `--founders-missing` only applied to new data directories, so a waiting founder kept
/// waiting.
#[test]
fn founders_missing_works_on_directory_of_waiting_founder() {
    let founders = Founders::new(["a", "b", "c"]);
    let mut first = founders.start("a", &founders.peers);
    founders.awaited_nodes(0);
    let mut second = founders.start("b", &founders.peers);
    founders.journal.wait(0, "b", |line| line.node == "b" && line.event == "node_started");
    first.kill();
    let _restarted = founders.start("a", &format!("{} --founders-missing", founders.peers));
    founders.journal.wait(0, "a cluster of one", |line| line.event == "quorum_leader");
    // The second founder is also waiting, and must exit instead of waiting forever.
    assert_ne!(second.exit_code(), 0);
    assert!(second.stderr().contains("now runs as cluster"), "{}", second.stderr());
}

/// If both nodes honoured `--founders-missing`, each would bootstrap its own cluster.
#[test]
fn only_one_founder_can_use_founders_missing() {
    let founders = Founders::new(["a", "b"]);
    // `127.1` goes through name resolution like a hostname.
    let peers = founders.peers.replace("127.0.0.1", "127.1");
    let flags = format!("{peers} --founders-missing --insecure-listen");
    let _first = founders.start("a", &flags);
    founders.journal.wait(0, "a cluster of one", |line| line.event == "quorum_leader");
    let second = tenure(&founders.args("b", &flags)).run().expect(4);
    second.assert_error(&["already founded a replacement", "--join 127.1:"]);
}

#[test]
fn node_rejoins_after_peer_addresses_change_to_hostnames() {
    let founders = Founders::new(["a", "b"]);
    let has_quorum = |line: &Entry| line.event == "quorum_leader";
    let [mut first, _second] = ["a", "b"].map(|name| founders.start(name, &founders.peers));
    founders.journal.wait(0, "a quorum", has_quorum);
    first.request_stop(Signal::TERM);
    first.wait();
    let restarted = founders.start("a", &founders.peers.replace("127.0.0.1", "localhost"));
    founders.journal.wait(0, "a quorum leader that the node knows", |line| {
        line.pid == restarted.pid() && line.event == "role" && !line.body["leader"].is_null()
    });
}

/// Debian maps a host's own name to 127.0.1.1. Here, `127.1` stands for such a name.
#[test]
fn node_whose_hostname_resolves_to_loopback_is_reachable() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Lan::new(&["a", "b"], &journal, dir.path().join("log")) else { return };
    let _nodes = [("a", ""), ("b", "--dial a=10.77.0.11:7400")].map(|(name, extra_flags)| {
        hosts.ip(name, "link set lo up");
        let data = dir.path().join(name);
        let peers = "--peers a=127.1:7400,b=10.77.0.12:7400 --insecure-listen --local-proof=off";
        let args =
            format!("node --json --id {name} --data-dir {} {peers} {extra_flags}", data.display());
        hosts.tenure(name, &args)
    });
    journal.wait(0, "a quorum", |line| line.event == "quorum_leader");
    let mut status = hosts.tenure("b", "cluster status --wait 10s --url tenure://10.77.0.11:7400");
    assert_eq!(status.exit_code(), 0, "{}", status.stderr());
}
