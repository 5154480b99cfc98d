//! The slot of the elections moves to another node of a Redis Cluster.

use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_testkit::{
    PATIENCE,
    servers::{Redis, free_port},
    suite::never_two_leaders_through,
};

use crate::{FLEETING, program, store};

const TTL: u64 = 1500;

fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < PATIENCE, "never: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn ask(node: &Redis, command: &str) -> String {
    node.ask(&command.split(' ').collect::<Vec<_>>()).unwrap_or_default()
}

/// A primary with all slots, and its two replicas.
fn cluster() -> (TempDir, [Redis; 3]) {
    let dir = tempfile::tempdir().expect("a directory");
    let bus_ports = [(); 3].map(|()| free_port().expect("a port").to_string());
    let nodes = bus_ports.each_ref().map(|bus| {
        let options =
            ["cluster-enabled", "yes", "cluster-port", bus, "repl-diskless-sync-delay", "0"];
        Redis::start(&dir.path().join(bus), &[&FLEETING[..], &options].concat()).expect("Redis")
    });
    ask(&nodes[0], "CLUSTER ADDSLOTSRANGE 0 16383");
    let replicate = format!("CLUSTER REPLICATE {}", ask(&nodes[0], "CLUSTER MYID"));
    for (at, replica) in nodes.iter().enumerate().skip(1) {
        for (node, bus) in nodes.iter().zip(&bus_ports).take(at) {
            ask(replica, &format!("CLUSTER MEET 127.0.0.1 {} {bus}", node.port()));
        }
        until("a replica", || ask(replica, &replicate) == "OK");
    }
    for node in &nodes {
        until("a working cluster", || {
            ask(node, "CLUSTER INFO").contains("cluster_state:ok")
                && ask(node, "CLUSTER NODES").matches(" slave ").count()
                    + ask(node, "CLUSTER NODES").matches(",slave ").count()
                    == 2
                && !ask(node, "INFO replication").contains("master_link_status:down")
        });
    }
    (dir, nodes)
}

/// Waits until the lease is granted or renewed at this node.
fn until_held_at(node: &Redis, election: &str) {
    until("a promotion", || ask(node, "ROLE").starts_with("master"));
    let mut last = i64::MAX;
    until("a renewal", || {
        let left =
            ask(node, &format!("PTTL {{tenure}}:lease:{election}")).parse().unwrap_or(i64::MAX);
        std::mem::replace(&mut last, left) < left && left != i64::MAX
    });
}

#[test]
fn a_url_with_one_node_follows_a_planned_failover() {
    let (_dir, nodes) = cluster();
    never_two_leaders_through(&store(&nodes[0].url(), TTL), program(), "planned", || {
        ask(&nodes[1], "CLUSTER FAILOVER");
        until_held_at(&nodes[1], "planned");
    });
}

#[test]
fn a_url_with_three_nodes_leaves_a_primary_that_was_replaced_unawares() {
    let (_dir, [mut old, new, third]) = cluster();
    // By another name than the nodes use for each other.
    let hosts = [&old, &new, &third].map(|node| format!("localhost:{}", node.port()));
    let store = store(&format!("redis://{}", hosts.join(",")), TTL);
    never_two_leaders_through(&store, program(), "split", || {
        // The primary ignores what its replicas announce, as if it were cut off from them.
        for replica in [&new, &third] {
            ask(&old, &format!("CLUSTER FORGET {}", ask(replica, "CLUSTER MYID")));
        }
        ask(&new, "CLUSTER FAILOVER TAKEOVER");
        until_held_at(&new, "split");
        until("no renewal at the old primary", || ask(&old, "EXISTS {tenure}:lease:split") == "0");
        old.kill();
    });
}
