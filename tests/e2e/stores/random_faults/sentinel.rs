//! A Redis primary, its replica and three sentinels.

use std::path::Path;

use tenure_testkit::servers::{Server, free_port, start_sentinel};
use tenure_world::Rng;

use super::{
    Deployment, holds_within, log,
    network::{Network, hosts},
    redis::{Node, cli, users},
};

pub(super) struct Group {
    nodes: [Node; 2],
    sentinels: [(u16, Server); 3],
    public_ports: [u16; 3],
}

impl Group {
    pub(super) fn start(dir: &Path, network: &mut Network) -> Self {
        let nodes = ["redis0", "redis1"].map(|name| Node::start(&dir.join(name), network, ""));
        let primary = format!("127.0.0.1 {}", nodes[0].public_port);
        nodes[1].cli(&format!("REPLICAOF {primary}"));
        let public_ports = [(); 3].map(|()| free_port().unwrap());
        let sentinels = public_ports.map(|port| {
            let config = format!(
                "{}sentinel monitor main {primary} 2\nsentinel announce-port {port}\n\
                 sentinel down-after-milliseconds main 4000\nsentinel failover-timeout main 6000\n",
                users()
            );
            let sentinel = start_sentinel(&dir.join(format!("sentinel{port}")), &config).unwrap();
            network.add_server(port, sentinel.0);
            sentinel
        });
        Self { nodes, sentinels, public_ports }
    }

    /// The node that each sentinel names.
    fn votes(&self) -> [usize; 3] {
        self.sentinels.each_ref().map(|(port, _)| {
            let address = cli(*port, "SENTINEL GET-MASTER-ADDR-BY-NAME main");
            usize::from(address.ends_with(&self.nodes[1].public_port.to_string()))
        })
    }
}

impl Deployment for Group {
    fn url(&self, client: &str) -> String {
        let hosts = hosts(&self.public_ports);
        format!(
            "redis+sentinel://{client}:pw@{hosts}/main/0?sentinel_user={client}&sentinel_password=pw"
        )
    }

    fn max_connections(&self) -> usize {
        280
    }

    fn primary(&mut self) -> usize {
        let mut votes = self.votes();
        votes.sort_unstable();
        votes[1]
    }

    fn spare(&mut self) -> Option<usize> {
        Some(self.nodes.len())
    }

    fn add_old_names(&mut self) {
        let primary = self.primary();
        self.nodes[primary].add_old_names();
    }

    fn stop_replication(&mut self) {
        self.nodes.iter().for_each(Node::stop_replication);
    }

    fn fail_over(&mut self, is_planned: bool, rng: &mut Rng) {
        let former = self.primary();
        if is_planned {
            let (sentinel, _) = self.sentinels[rng.index(3)];
            holds_within(3, || cli(sentinel, "SENTINEL FAILOVER main") == "OK");
        } else {
            self.nodes[former].fail(rng);
        }
        holds_within(15, || self.primary() != former);
        log(format!("  the primary was {former}, and is {}", self.primary()));
        self.nodes[former].revive();
        self.nodes.iter().for_each(Node::resume_replication);
    }

    fn inject_own_fault(&mut self, rng: &mut Rng) -> bool {
        let primary = self.primary();
        self.nodes[primary].inject_fault(rng)
    }

    fn heal(&mut self, _: &Network) {
        let is_healthy = || {
            let primary = self.primary();
            self.votes() == [primary; 3]
                && self.nodes[primary].is_primary()
                && self.nodes[1 - primary].is_replicating()
        };
        assert!(holds_within(120, is_healthy), "Sentinel itself has not recovered");
    }
}
