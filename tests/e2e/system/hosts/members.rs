//! Three hosts, each with a wrapper that embeds a node of the quorum.

use std::time::Duration;

use serde_json::{Value, json};

use super::faults;
use crate::support::{DEMO, hosts::SimulatedHosts};

struct WrapperCluster {
    hosts: SimulatedHosts,
    /// The IP address of each host.
    ips: Vec<String>,
}

impl WrapperCluster {
    fn new() -> Self {
        let ips = (1..=3).map(SimulatedHosts::ip).collect();
        let mut cluster = Self { hosts: SimulatedHosts::new(3), ips };
        for host in 1..=3 {
            cluster.start(host, "");
        }
        cluster
    }

    fn start(&mut self, host: usize, extra_args: &str) {
        let peers = (1..).zip(&self.ips).map(|(n, ip)| format!("n{n}={ip}:7400"));
        let peers = peers.collect::<Vec<_>>().join(",");
        let name = format!("n{host}");
        let work = self.hosts.work_script();
        let args = format!(
            "run {DEMO} --id w{host} --node-id {name} --peers {peers} --data-dir {}/data --certs {} \
             --etcd 127.0.0.1:2379 --http 127.0.0.1:7480 --ttl 2s --stop-timeout 300ms \
             --kill-margin 200ms --events-fd 2 {extra_args} -- sh -c",
            self.hosts.disk().display(),
            self.hosts.certificates(&name).display(),
        );
        self.hosts.start(host, &name, &args, Some(&work));
    }

    fn with_url(&self, host: usize, args: &str) -> String {
        let certs = self.hosts.certificates("ops").display().to_string();
        format!("{args} --url tenure://{}:7400?certs={certs}", self.ips[host - 1])
    }

    fn tenure(&self, host: usize, args: &str) {
        self.hosts.tenure(host, &self.with_url(host, args));
    }

    /// Waits until all three voters are reachable.
    fn wait_for_voters(&self, via: usize) {
        self.hosts.wait_until("quorum of three", || {
            let output = self.hosts.try_tenure(via, &self.with_url(via, "check"));
            output.contains("3 of 3 voters are reachable").then_some(())
        });
    }

    /// The two hosts that do not lead.
    fn followers(&self) -> (usize, usize) {
        let others = faults::other_hosts(3, self.hosts.wait_for_work(1).host());
        (others[0], others[1])
    }
}

#[test]
fn embedded_quorum_has_one_leader_under_host_and_network_faults() {
    let cluster = WrapperCluster::new();
    cluster.hosts.wait_for_leader(0);
    cluster.wait_for_voters(1);
    let output = cluster.hosts.try_tenure(1, &cluster.with_url(1, "doctor --ttl 2s --json"));
    let report: Value = serde_json::from_str(&output).unwrap();
    let bound = Duration::from_millis(report["store"]["worst_failover_ms"].as_u64().unwrap());
    faults::isolate_leader(&cluster.hosts, bound);
    faults::degrade_network(&cluster.hosts);

    // Two hosts go down, and return after the third has lost its lease. The next leader must be
    // stable, even if it is that host again.
    let last = cluster.hosts.wait_for_work(20);
    let others = faults::other_hosts(3, last.host());
    for other in &others {
        cluster.hosts.set_link(*other, "down");
    }
    cluster.hosts.wait_for_idle(Duration::from_secs(3));
    for other in &others {
        cluster.hosts.set_link(*other, "up");
    }
    let next = cluster.hosts.wait_for_leader(last.token);
    assert_eq!(
        cluster.hosts.wait_for_work(40).token,
        next.token,
        "the new leader resigned immediately"
    );
}

#[test]
fn embedded_node_recovers_from_full_disk_data_loss_and_new_address() {
    let mut cluster = WrapperCluster::new();
    cluster.hosts.wait_for_leader(0);
    cluster.wait_for_voters(1);

    // A full disk stops the node but not the wrapper. The node votes again once space is freed.
    let (host, other) = cluster.followers();
    let name = format!("n{host}");
    let disk = cluster.hosts.disk().display().to_string();
    cluster.hosts.sh(host, &format!("cat /dev/zero >{disk}/rubbish 2>/dev/null || true"));
    let value = "x".repeat(20_000);
    cluster.hosts.wait_until("full disk", || {
        (0..8).for_each(|_| cluster.tenure(other, &format!("config set big {value}")));
        cluster.hosts.read_log(&name).contains("vote_missing").then_some(())
    });
    assert!(
        cluster.hosts.read_log(&name).contains("disk full"),
        "{}",
        cluster.hosts.read_log(&name)
    );
    // Liveness must pass: a restart by the kubelet would kill a healthy command and free no space.
    let probe = "curl -s -m 10 -o /dev/null -w '%{http_code}' 127.0.0.1:7480/livez";
    assert_eq!(cluster.hosts.sh(host, probe), "200");
    cluster.hosts.sh(host, &format!("rm {disk}/rubbish"));
    cluster.hosts.wait_for_log(&name, "vote_back");
    cluster.wait_for_voters(other);
    // The etcd listener is back on the same port, and has the writes made in the meantime.
    let curl = "curl -s -m 10 127.0.0.1:2379/v3/kv/range -d '{\"key\": \"Ymln\"}' || :";
    cluster.hosts.wait_until("etcd listener", || {
        cluster.hosts.sh(host, curl).contains("\"kvs\"").then_some(())
    });
    // The HTTP listener is back too, and serves this same node.
    let curl = "curl -s -m 10 127.0.0.1:7480/v1/cluster || :";
    let own_name = json!(name);
    cluster.hosts.wait_until("HTTP listener", || {
        let output = serde_json::from_str::<Value>(&cluster.hosts.sh(host, curl));
        output.is_ok_and(|output| output["node"] == own_name).then_some(())
    });

    // After data loss, the node rejoins by itself, and `--join` still works.
    let token = cluster.hosts.wait_for_work(1).token;
    cluster.hosts.kill(host, &name, "KILL");
    cluster.hosts.sh(host, &format!("rm -r {disk}/data"));
    cluster.start(host, "");
    cluster.wait_for_voters(host);
    cluster.hosts.kill(host, &name, "TERM");
    cluster.hosts.sh(host, &format!("rm -r {disk}/data"));
    cluster.start(host, "--join");
    cluster.wait_for_voters(other);

    // The host moves. Only it gets the updated peer list, and it announces its new address.
    cluster.hosts.kill(host, &name, "TERM");
    cluster.ips[host - 1] = SimulatedHosts::ip(host + 30);
    cluster.hosts.set_ip(host, &cluster.ips[host - 1]);
    cluster.start(host, "");
    cluster.wait_for_voters(other);
    assert!(cluster.hosts.wait_for_work(1).token >= token);
}
