//! The nodes of one `--peers`, started one after another.

use std::{fs, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    cluster::Plan,
    command::tenure,
    gate::Permit,
    journal::{Journal, Line},
    lan::Hosts,
    ports::free_address,
    process::{Process, program},
};

/// Nodes that are started by themselves.
struct Founders {
    /// The flag with all of them.
    peers: String,
    journal: Arc<Journal>,
    dir: TempDir,
    _permit: Permit,
}

impl Founders {
    fn new<const N: usize>(names: [&str; N]) -> Self {
        let permit = Permit::take();
        let peers = names.map(|name| format!("{name}={}", free_address())).join(",");
        let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        let peers = format!("--peers {peers}");
        Self { peers, journal: Arc::default(), dir, _permit: permit }
    }

    /// The command line of one of them.
    fn words(&self, name: &str, how: &str) -> String {
        format!("node --id {name} --data-dir {} {how}", self.dir.path().join(name).display())
    }

    fn start(&self, name: &str, how: &str) -> Process {
        let mut command = program();
        command.args(self.words(name, how).split_whitespace()).arg("--json");
        let said = self.dir.path().join(format!("{name}.log"));
        Process::start(name, command, &said, &self.journal)
    }

    /// Whom a node says that it waits for, from this place of the journal on.
    #[track_caller]
    fn awaited(&self, from: usize) -> Value {
        let awaited = |line: &Line| line.event == "nodes_awaited";
        self.journal.wait(from, "a word", awaited).body["nodes"].clone()
    }
}

#[test]
fn the_first_one_says_whom_it_waits_for_and_when_they_are_there() {
    let founders = Founders::new(["a", "b", "c"]);
    let (journal, peers) = (&founders.journal, &founders.peers);
    let first = founders.start("a", peers);
    assert_eq!(founders.awaited(0), json!(["b", "c"]));
    let _others = [founders.start("b", peers), founders.start("c", peers)];
    // The event names the nodes that are heard at this moment, which on a busy machine may be one.
    journal.wait(0, "the others", |line| line.node == "a" && line.event == "nodes_heard");
    let of_a = |event: &str| {
        let lines = journal.lines();
        lines.iter().filter(|line| line.node == "a" && line.event == event).count()
    };
    assert_eq!(of_a("nodes_awaited"), 1, "{}", journal.tail(60));
    // The node's role is said in an event, and not in a line of the log as well.
    journal.wait(0, "a role", |line| line.node == "a" && line.event == "role");
    assert!(!first.stderr().contains("role="), "{}", first.stderr());
}

/// Regression: a founder's log is empty until the cluster is founded, so it knew nobody, and ended.
#[test]
fn one_that_waits_is_started_again_without_the_list() {
    let founders = Founders::new(["a", "b"]);
    let mut first = founders.start("a", &founders.peers);
    founders.awaited(0);
    first.ask_to_stop(Signal::TERM);
    first.wait();
    let mark = founders.journal.mark();
    let _again = founders.start("a", "");
    assert_eq!(founders.awaited(mark), json!(["b"]));
    let _other = founders.start("b", &founders.peers);
    founders.journal.wait(mark, "a quorum", |line| line.event == "quorum_leader");
}

/// The flag may have been left in a unit file, and the disk is new.
#[test]
fn a_founder_without_data_takes_nobodys_place_while_another_one_remembers_the_cluster() {
    let mut cluster = Plan::new(3).with_certificates().start();
    cluster.kill("n3");
    let before = cluster.leader();
    fs::remove_dir_all(cluster.data_dir("n3")).unwrap();
    let words = format!("{} --founders-missing", cluster.arguments("n3").join(" "));
    // The others live, and tell a node without certificates nothing.
    let certificates = format!("--certs={}", cluster.certificates("n3").display());
    let stranger = tenure(&words.replace(&certificates, "")).run().expect(4);
    stranger.explains(&["does not say whether it has a quorum"]);
    let advice = ["has a quorum", "without --founders-missing", "tenure node --join"];
    tenure(&words).run().expect(4).explains(&advice);
    // Nobody was told that the cluster was replaced.
    let next = cluster.another(&[&before.id]);
    cluster.kill(&next);
    cluster.start_node(&next);
    cluster.raft_leader();

    // The other one may only be starting again. It was taken for one that had never founded anything.
    let others = cluster.live();
    cluster.kill_all(&others);
    cluster.start_node("n1");
    let refused = tenure(&words).run().expect(4);
    refused.explains(&["n1 lives, and remembers the cluster", "tenure cluster recover"]);
}

/// Nobody had told it of the others any more, and it founded a cluster of its own at the same address.
#[test]
fn a_node_that_lost_its_disk_leads_nothing_beside_its_cluster() {
    let mut cluster = Plan::new(3).without_candidates().start();
    cluster.kill("n3");
    fs::remove_dir_all(cluster.data_dir("n3")).unwrap();
    cluster.move_node_to("n3", cluster.address("n3").to_owned());
    let again = cluster.arguments("n3").join(" ");
    let again = again.split(" --die-with-parent").next().unwrap();
    let ended = tenure(again).run().expect(7);
    ended.explains(&["tenure node --id n3 --listen", "--join", "systemctl disable"]);
}

/// Regression: the flag counted in new directories only, so whoever had waited went on waiting.
#[test]
fn one_that_has_waited_begins_without_those_that_never_come() {
    let founders = Founders::new(["a", "b", "c"]);
    let mut first = founders.start("a", &founders.peers);
    founders.awaited(0);
    let mut second = founders.start("b", &founders.peers);
    founders.journal.wait(0, "b", |line| line.node == "b" && line.event == "node_started");
    first.kill();
    let _again = founders.start("a", &format!("{} --founders-missing", founders.peers));
    founders.journal.wait(0, "a cluster of one", |line| line.event == "quorum_leader");
    // The second founder waits as well, and would wait for ever.
    assert_ne!(second.exit_code(), 0);
    assert!(second.stderr().contains("goes on as cluster"), "{}", second.stderr());
}

/// With the flag on both, each would found a cluster of its own.
#[test]
fn one_founder_takes_the_place_of_those_that_are_missing() {
    let founders = Founders::new(["a", "b"]);
    // This has to be looked up as a name has.
    let peers = founders.peers.replace("127.0.0.1", "127.1");
    let how = format!("{peers} --founders-missing --insecure-listen");
    let _first = founders.start("a", &how);
    founders.journal.wait(0, "a cluster of one", |line| line.event == "quorum_leader");
    let second = tenure(&founders.words("b", &how)).run().expect(4);
    second.explains(&["in its place already", "--join 127.1:"]);
}

#[test]
fn a_node_goes_on_when_the_addresses_in_its_peers_are_replaced_by_names() {
    let founders = Founders::new(["a", "b"]);
    let has_quorum = |line: &Line| line.event == "quorum_leader";
    let [mut first, _second] = ["a", "b"].map(|name| founders.start(name, &founders.peers));
    founders.journal.wait(0, "a quorum", has_quorum);
    first.ask_to_stop(Signal::TERM);
    first.wait();
    let again = founders.start("a", &founders.peers.replace("127.0.0.1", "localhost"));
    founders.journal.wait(0, "a quorum leader that the node knows", |line| {
        line.run == again.pid() && line.event == "role" && !line.body["leader"].is_null()
    });
}

/// Debian maps a host's own name to 127.0.1.1. Here, `127.1` stands for such a name.
#[test]
fn a_node_whose_name_resolves_to_loopback_is_reached_by_the_others() {
    let _permit = Permit::take();
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Hosts::make(&["a", "b"], &journal, dir.path().join("log")) else { return };
    let _nodes = [("a", ""), ("b", "--dial a=10.77.0.11:7400")].map(|(name, more)| {
        hosts.ip(name, "link set lo up");
        let data = dir.path().join(name);
        let peers = "--peers a=127.1:7400,b=10.77.0.12:7400 --insecure-listen --local-proof=off";
        let words = format!("node --json --id {name} --data-dir {} {peers} {more}", data.display());
        hosts.tenure(name, &words)
    });
    journal.wait(0, "a quorum", |line| line.event == "quorum_leader");
    let mut status = hosts.tenure("b", "cluster status --wait 10s --url tenure://10.77.0.11:7400");
    assert_eq!(status.exit_code(), 0, "{}", status.stderr());
}
