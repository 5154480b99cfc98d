//! The elections' hash slot moves to another node of a Redis Cluster.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use tempfile::TempDir;
use tenure::internal::ElectorExt;
use tenure_test_support::wait_until;
use tenure_testkit::{
    TEST_TIMEOUT,
    servers::{Redis, Server, free_port},
    suite::never_two_leaders_during,
};

use super::{IN_MEMORY, store};

const TTL: u64 = 1500;

fn cli(node: &Redis, command: &str) -> String {
    node.cli(&command.split(' ').collect::<Vec<_>>()).unwrap_or_default()
}

/// A primary with all slots, and its two replicas.
fn cluster() -> (TempDir, [Redis; 3]) {
    let dir = tempfile::tempdir().expect("a directory");
    let bus_ports = [(); 3].map(|()| free_port().expect("a port").to_string());
    let nodes = bus_ports.each_ref().map(|bus| {
        let options =
            ["cluster-enabled", "yes", "cluster-port", bus, "repl-diskless-sync-delay", "0"];
        Redis::start(&dir.path().join(bus), &[&IN_MEMORY[..], &options].concat()).expect("Redis")
    });
    cli(&nodes[0], "CLUSTER ADDSLOTSRANGE 0 16383");
    let replicate = format!("CLUSTER REPLICATE {}", cli(&nodes[0], "CLUSTER MYID"));
    for (index, replica) in nodes.iter().enumerate().skip(1) {
        for (node, bus) in nodes.iter().zip(&bus_ports).take(index) {
            cli(replica, &format!("CLUSTER MEET 127.0.0.1 {} {bus}", node.port()));
        }
        wait_until("a replica", || cli(replica, &replicate) == "OK");
    }
    for node in &nodes {
        wait_until("a working cluster", || {
            cli(node, "CLUSTER INFO").contains("cluster_state:ok")
                && cli(node, "CLUSTER NODES").matches(" slave ").count()
                    + cli(node, "CLUSTER NODES").matches(",slave ").count()
                    == 2
                && !cli(node, "INFO replication").contains("master_link_status:down")
        });
    }
    (dir, nodes)
}

/// Waits until the lease is granted or renewed at this node.
fn wait_until_held_at(node: &Redis, election: &str) {
    wait_until("a promotion", || cli(node, "ROLE").starts_with("master"));
    let mut last = i64::MAX;
    wait_until("a renewal", || {
        let remaining =
            cli(node, &format!("PTTL {{tenure}}:lease:{election}")).parse().unwrap_or(i64::MAX);
        std::mem::replace(&mut last, remaining) < remaining && remaining != i64::MAX
    });
}

/// Regression: after a redirect, the next connection reached the owner, which names no address.
#[tokio::main(flavor = "current_thread")]
async fn assert_balanced_address_works(dir: &TempDir, nodes: &[Redis]) {
    let port = free_port().expect("a port");
    let mut config = format!("listen redis\n bind 127.0.0.1:{port}\n balance roundrobin\n");
    for node in nodes {
        config += &format!(" server n{0} 127.0.0.1:{0}\n", node.port());
    }
    std::fs::write(dir.path().join("haproxy.cfg"), config).expect("a file");
    let mut command = Command::new("haproxy");
    command.args(["-db", "-f", "haproxy.cfg"]).current_dir(dir);
    let mut haproxy =
        Server::start(&mut command, "haproxy", &dir.path().join("log")).expect("HAProxy");
    haproxy.wait_for_port(port).expect("HAProxy");
    for _ in 0..6 {
        tenure::Elector::connect(&format!("redis://127.0.0.1:{port}")).await.expect("the owner");
    }
}

#[test]
fn a_url_with_one_node_follows_a_planned_failover() {
    let (dir, nodes) = cluster();
    assert_balanced_address_works(&dir, &nodes[..2]);
    never_two_leaders_during(&store(&nodes[0].url(), TTL), "planned", || {
        cli(&nodes[1], "CLUSTER FAILOVER");
        wait_until_held_at(&nodes[1], "planned");
    });
}

#[test]
fn url_with_three_nodes_abandons_stale_primary() {
    let (_dir, [mut old, new, third]) = cluster();
    // Use a different host name than the nodes use for each other.
    let hosts = [&old, &new, &third].map(|node| format!("localhost:{}", node.port()));
    let store = store(&format!("redis://{}", hosts.join(",")), TTL);
    never_two_leaders_during(&store, "split", || {
        // The primary ignores what its replicas announce, as if it were cut off from them.
        for replica in [&new, &third] {
            cli(&old, &format!("CLUSTER FORGET {}", cli(replica, "CLUSTER MYID")));
        }
        cli(&new, "CLUSTER FAILOVER TAKEOVER");
        wait_until_held_at(&new, "split");
        wait_until("no renewal at the old primary", || {
            cli(&old, "EXISTS {tenure}:lease:split") == "0"
        });
        old.kill();
    });
}

/// Regression: `SCAN` is not redirected, so the list was empty.
#[tokio::test]
async fn listing_fails_while_the_slot_moves_and_then_follows_it() {
    let (_dir, nodes) = cluster();
    let [source, target, _] = &nodes;
    let [source_id, target_id] = [source, target].map(|node| cli(node, "CLUSTER MYID"));
    // The replica becomes a primary without slots.
    cli(target, "CLUSTER RESET SOFT");
    let bus = cli(source, "CONFIG GET cluster-port").replace("cluster-port", "");
    cli(target, &format!("CLUSTER MEET 127.0.0.1 {} {}", source.port(), bus.trim()));
    wait_until("a primary", || cli(target, "CLUSTER INFO").contains("cluster_state:ok"));
    cli(source, "SET {tenure}:runs:nightly damaged");
    let reader =
        tenure::Elector::builder().only_looks(true).connect(&source.url()).await.expect("Redis");
    assert_eq!(reader.jobs("").await.expect("a list").len(), 1);
    let missing = reader.with_backend(|store| async move { store.missing_servers().await });
    assert_eq!(missing.await.expect("a response"), Some((1, 3)));

    let set_slot = format!("CLUSTER SETSLOT {}", cli(source, "CLUSTER KEYSLOT {tenure}"));
    wait_until("an import", || cli(target, &format!("{set_slot} IMPORTING {source_id}")) == "OK");
    wait_until("a move", || cli(source, &format!("{set_slot} MIGRATING {target_id}")) == "OK");
    cli(source, &format!("MIGRATE 127.0.0.1 {} {{tenure}}:runs:nightly 0 5000", target.port()));
    let error = reader.jobs("").await.expect_err("an incomplete list").to_string();
    assert!(error.contains("moving the slot"), "{error}");

    for node in [target, source] {
        assert_eq!(cli(node, &format!("{set_slot} NODE {target_id}")), "OK");
    }
    let started = Instant::now();
    loop {
        match reader.jobs("").await {
            Ok(jobs) => return assert_eq!(jobs.len(), 1),
            Err(error) => assert!(started.elapsed() < TEST_TIMEOUT, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
