//! Hosts with a node and a wrapper each.

use std::time::Duration;

use super::faults;
use crate::support::{DEMO, hosts::SimulatedHosts};

/// The flags for the lease TTL and for stopping a command.
const SHORT_TIMINGS: [&str; 2] = ["--ttl 2s", "--stop-timeout 300ms --kill-margin 200ms"];

pub(super) struct NodeCluster {
    pub(super) hosts: SimulatedHosts,
    count: usize,
    url: String,
    timings: [&'static str; 2],
}

impl NodeCluster {
    fn new(count: usize) -> Self {
        Self::with_timings(count, SHORT_TIMINGS)
    }

    pub(super) fn with_timings(count: usize, timings: [&'static str; 2]) -> Self {
        Self::on_hosts(SimulatedHosts::new(count), count, timings)
    }

    /// Starts the cluster on the first `count` hosts.
    fn on_hosts(hosts: SimulatedHosts, count: usize, timings: [&'static str; 2]) -> Self {
        let all: Vec<_> =
            (1..=count).map(|host| format!("{}:7400", SimulatedHosts::ip(host))).collect();
        let certs = hosts.certificates("ops").display().to_string();
        let url = format!("tenure://{}?certs={certs}", all.join(","));
        let mut cluster = Self { hosts, count, url, timings };
        for host in 1..=count {
            cluster.start_node(host);
        }
        for host in 1..=count {
            cluster.start_wrapper(host);
        }
        cluster
    }

    pub(super) fn start_node(&mut self, host: usize) {
        let peers = (1..=self.count).map(|n| format!("n{n}={}:7400", SimulatedHosts::ip(n)));
        self.start_node_with(host, &format!("--peers {}", peers.collect::<Vec<_>>().join(",")));
    }

    fn start_node_with(&mut self, host: usize, flags: &str) {
        let name = format!("n{host}");
        let disk = self.hosts.disk();
        let certs = self.hosts.certificates(&name);
        let args = format!(
            "node --id {name} {flags} --data-dir {}/data --certs {} {}",
            disk.display(),
            certs.display(),
            self.timings[0]
        );
        self.hosts.start(host, &name, &args, None);
    }

    /// Runs `tenure` on a host against this cluster.
    fn tenure(&self, host: usize, args: &str) {
        self.hosts.tenure(host, &format!("{args} --url {}", self.url));
    }

    /// Like `tenure`, but returns the JSON output.
    pub(super) fn tenure_json(&self, host: usize, args: &str) -> serde_json::Value {
        let output = self.hosts.try_tenure(host, &format!("{args} --json --url {}", self.url));
        serde_json::from_str(&output).unwrap()
    }

    /// Waits until all three voters are reachable.
    pub(super) fn wait_for_voters(&self, via: usize) {
        self.hosts.wait_until("quorum of three", || {
            let output = self.hosts.try_tenure(via, &format!("check --url {}", self.url));
            output.contains("3 of 3 voters are reachable").then_some(())
        });
    }

    fn start_wrapper(&mut self, host: usize) {
        let work = self.hosts.work_script();
        let url = &self.url;
        let [lease, stop] = self.timings;
        let args = format!("run {DEMO} --id w{host} --url {url} --forever {lease} {stop} -- sh -c");
        self.hosts.start(host, &format!("w{host}"), &args, Some(&work));
    }

    /// The worst-case failover time after a host is lost.
    pub(super) fn failover_bound(&self) -> Duration {
        let report = self.tenure_json(1, &format!("doctor {}", self.timings[0]));
        Duration::from_millis(report["store"]["worst_failover_ms"].as_u64().unwrap())
    }
}

#[test]
fn another_host_leads_when_the_leaders_host_is_lost() {
    // With default timings.
    let cluster = NodeCluster::with_timings(3, ["", ""]);
    cluster.hosts.wait_for_leader(0);
    cluster.wait_for_voters(1);
    let bound = cluster.failover_bound();
    let last = cluster.hosts.wait_for_work(20);
    cluster.hosts.set_link(last.host(), "down");
    faults::assert_failover(&cluster.hosts, &last, bound);
}

#[test]
fn one_leader_under_host_and_network_faults() {
    let mut cluster = NodeCluster::new(3);
    cluster.hosts.wait_for_leader(0);
    faults::isolate_leader(&cluster.hosts, cluster.failover_bound());
    faults::degrade_network(&cluster.hosts);

    // A rolling restart of the nodes, while the work continues.
    for host in 1..=3 {
        cluster.hosts.kill(host, &format!("n{host}"), "TERM");
        cluster.start_node(host);
        cluster.hosts.tenure(host, &format!("leader {DEMO} --wait 20s --url {}", cluster.url));
    }

    // A node dies, and a different cluster is started at its address.
    let last = cluster.hosts.wait_for_work(20);
    let host = faults::other_hosts(3, last.host())[0];
    let name = format!("n{host}");
    cluster.hosts.kill(host, &name, "KILL");
    let ip = SimulatedHosts::ip(host);
    let disk = cluster.hosts.disk().display().to_string();
    let certs = cluster.hosts.certificates(&name).display().to_string();
    let args = format!(
        "node --id {name} --peers {name}={ip}:7400 --data-dir {disk}/other --certs {certs}"
    );
    cluster.hosts.start(host, "stranger", &args, None);
    cluster.hosts.wait_for_log("stranger", "keeps running without it");
    let wrapper = format!("w{host}");
    cluster.hosts.kill(host, &wrapper, "TERM");
    cluster.start_wrapper(host);
    assert_eq!(
        cluster.hosts.wait_for_work(60).token,
        last.token,
        "two of three voters are a quorum"
    );
}

#[test]
fn node_recovers_from_full_disk_data_loss_and_new_address() {
    let mut cluster = NodeCluster::new(3);
    cluster.hosts.wait_for_leader(0);
    cluster.wait_for_voters(1);
    let followers = faults::other_hosts(3, cluster.hosts.wait_for_work(1).host());
    let host = followers[0];
    let other = followers[1];
    let name = format!("n{host}");
    let disk = cluster.hosts.disk().display().to_string();

    // A full disk stops the node without losing data.
    cluster.hosts.sh(host, &format!("cat /dev/zero >{disk}/rubbish 2>/dev/null || true"));
    let value = "x".repeat(20_000);
    cluster.hosts.wait_until("full disk", || {
        (0..8).for_each(|_| cluster.tenure(other, &format!("config set big {value}")));
        cluster.hosts.read_log(&name).contains("disk full").then_some(())
    });
    cluster.hosts.wait_for_exit(host, &name);
    cluster.hosts.sh(host, &format!("rm {disk}/rubbish"));
    cluster.start_node(host);
    cluster.wait_for_voters(other);

    // After data loss, the node rejoins by itself.
    cluster.hosts.kill(host, &name, "KILL");
    cluster.hosts.sh(host, &format!("rm -r {disk}/data"));
    cluster.start_node(host);
    cluster.hosts.wait_for_log(&name, "rejoining its cluster");
    cluster.wait_for_voters(other);

    // The node moves, and only it is given the new address.
    cluster.hosts.kill(host, &name, "TERM");
    cluster.hosts.set_ip(host, &SimulatedHosts::ip(host + 30));
    cluster.start_node_with(host, &format!("--listen {}:7400", SimulatedHosts::ip(host + 30)));
    cluster.wait_for_voters(other);
    cluster.hosts.wait_for_work(1);
}

/// Partial connectivity, in which one host still reaches a majority.
#[test]
fn chain_and_star_topologies_have_one_leader() {
    let cluster = NodeCluster::new(5);
    let last = cluster.hosts.wait_for_leader(0);
    for pairs in [[(1, 2), (2, 3), (3, 4), (4, 5)], [(2, 1), (2, 3), (2, 4), (2, 5)]] {
        cluster.hosts.partition(&pairs);
        cluster.hosts.wait_for_work(60);
        cluster.hosts.heal();
        cluster.hosts.wait_for_work(20);
    }
    assert!(
        cluster.hosts.longest_gap(&last) < cluster.failover_bound() * 2 + Duration::from_secs(2)
    );
}

/// The lease outlasts the test's timeout, so only a proof of death can cause the failover. The
/// proof must come from the node on the same host, which is reached at a non-loopback address.
#[test]
fn a_death_is_proved_by_the_node_on_the_same_host() {
    let mut cluster = NodeCluster::new(3);
    cluster.hosts.wait_for_leader(0);
    for other in 1..=3 {
        cluster.hosts.kill(other, &format!("w{other}"), "TERM");
    }
    let last = cluster.hosts.work_records().pop().unwrap();
    for host in [last.host(), faults::other_hosts(3, last.host())[0]] {
        let work = cluster.hosts.work_script();
        let args = format!("run long --id w{host} --url {} --ttl 60s -- sh -c", cluster.url);
        cluster.hosts.start(host, &format!("w{host}"), &args, Some(&work));
    }
    let first = cluster.hosts.wait_for_leader(last.token);
    cluster.hosts.kill(first.host(), &first.id, "KILL");
    assert_ne!(cluster.hosts.wait_for_leader(first.token).id, first.id);
}

/// The observer runs on a host without a node, and can reach all three nodes.
#[test]
fn observers_of_a_partitioned_node_see_the_next_leader() {
    let mut cluster = NodeCluster::on_hosts(SimulatedHosts::new(4), 3, SHORT_TIMINGS);
    cluster.hosts.wait_for_leader(0);
    cluster.wait_for_voters(4);
    let last = cluster.hosts.wait_for_work(1);
    let others = faults::other_hosts(3, last.host());
    let isolated_host = others[0];
    let other = others[1];
    let certs = cluster.hosts.certificates("ops").display().to_string();
    let addr = |host| format!("{}:7400", SimulatedHosts::ip(host));
    let watch = format!("watch {DEMO} --json --url tenure://{}?certs={certs}", addr(isolated_host));
    cluster.hosts.start(4, "watch", &watch, None);
    let token_field = |token: u64| format!("\"token\":{token},");
    cluster.hosts.wait_for_log("watch", &token_field(last.token));

    cluster.hosts.partition(&[(last.host(), other), (4, 1), (4, 2), (4, 3)]);
    cluster.hosts.wait_for_log("watch", "quorum_lost");
    cluster.hosts.wait_for_log("watch", "quorum_restored");
    let all = [isolated_host, last.host(), other].map(addr).join(",");
    let leader = format!("leader {DEMO} --url tenure://{all}?certs={certs}");
    cluster.hosts.wait_until("response from another node", || {
        cluster.hosts.try_tenure(4, &leader).contains("token").then_some(())
    });

    let last = cluster.hosts.wait_for_work(1);
    cluster.hosts.kill(last.host(), &last.id, "TERM");
    let next = cluster.hosts.wait_for_leader(last.token);
    cluster.hosts.wait_for_log("watch", &token_field(next.token));
}
