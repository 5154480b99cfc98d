//! A Redis Cluster of three primaries, each with a replica.

use std::{array, path::Path};

use tenure_test_support::wait_until;
use tenure_testkit::servers::free_port;
use tenure_world::Rng;

use super::{
    Deployment, holds_within, log,
    network::{Network, hosts},
    redis::Node,
    sleep,
};

const SLOT_RANGES: [&str; 3] = ["0 5461", "5462 10923", "10924 16383"];

pub(super) struct Cluster {
    /// Nodes `n` and `n + 3` replicate each other.
    nodes: [Node; 6],
    /// The last known owner of Tenure's hash slot.
    owner: usize,
}

impl Cluster {
    pub(super) fn start(dir: &Path, network: &mut Network) -> Self {
        let bus_ports = [(); 6].map(|()| free_port().unwrap());
        let nodes: [Node; 6] = array::from_fn(|index| {
            let config = format!(
                "cluster-enabled yes\ncluster-port {}\ncluster-node-timeout 4000\n\
                 cluster-replica-validity-factor 0\ncluster-allow-replica-migration no\n",
                bus_ports[index]
            );
            Node::start(&dir.join(format!("redis{index}")), network, &config)
        });
        for node in &nodes[1..] {
            node.cli(&format!("CLUSTER MEET 127.0.0.1 {} {}", nodes[0].public_port, bus_ports[0]));
        }
        for (index, slots) in SLOT_RANGES.iter().enumerate() {
            nodes[index].cli(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
            let replicate = format!("CLUSTER REPLICATE {}", nodes[index].cli("CLUSTER MYID"));
            wait_until("a replica", || nodes[index + 3].cli(&replicate) == "OK");
        }
        Self { nodes, owner: 0 }
    }

    /// The owner, according to this node.
    fn vote(&self, voter: usize) -> Option<usize> {
        let reply = self.nodes[voter].cli("EXISTS {tenure}");
        let is_named = |node: &Node| reply.ends_with(&format!(":{}", node.public_port));
        if reply == "0" { Some(voter) } else { self.nodes.iter().position(is_named) }
    }

    fn wait_until_healthy(&mut self) {
        let is_healthy = || {
            let owner = self.primary();
            (0..6).all(|voter| self.vote(voter) == Some(owner))
                && self.nodes.iter().filter(|node| node.is_replicating()).count() == 3
        };
        assert!(holds_within(120, is_healthy), "the Cluster itself has not recovered");
    }

    /// Moves Tenure's hash slot to another primary, in about twenty steps.
    fn reshard(&mut self, rng: &mut Rng) {
        self.wait_until_healthy();
        let source = &self.nodes[self.owner];
        let is_other = |node: &&Node| node.public_port != source.public_port && node.is_primary();
        let mut others: Vec<_> = self.nodes.iter().filter(is_other).collect();
        let target = others.remove(rng.index(others.len()));
        let [source_id, target_id] = [source, target].map(|node| node.cli("CLUSTER MYID"));
        let (slot, pause) = (source.cli("CLUSTER KEYSLOT {tenure}"), rng.pick(&[0.0, 0.2, 1.0]));
        log(format!("  resharding, with pauses of {pause} s"));
        target.cli(&format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}"));
        source.cli(&format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}"));
        let port = target.redis.port().to_string();
        let count: usize = source.cli(&format!("CLUSTER COUNTKEYSINSLOT {slot}")).parse().unwrap();
        let step = count / 20 + 3;
        wait_until("all keys to move", || {
            sleep(pause);
            let keys = source.cli(&format!("CLUSTER GETKEYSINSLOT {slot} {step}"));
            let mut migrate =
                vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "REPLACE", "KEYS"];
            migrate.extend(keys.lines());
            source.redis.cli(&migrate).unwrap();
            keys.is_empty()
        });
        for node in [target, source].into_iter().chain(others) {
            node.cli(&format!("CLUSTER SETSLOT {slot} NODE {target_id}"));
        }
    }
}

impl Deployment for Cluster {
    fn url(&self, client: &str) -> String {
        format!("redis://{client}:pw@{}", hosts(&self.nodes.each_ref().map(|it| it.public_port)))
    }

    fn max_connections(&self) -> usize {
        280
    }

    /// Asks a node of another pair, because the owner may be frozen.
    fn primary(&mut self) -> usize {
        self.owner = self.vote((self.owner + 1) % 3).unwrap_or(self.owner);
        self.owner
    }

    fn spare(&mut self) -> Option<usize> {
        Some(usize::from(self.primary() == 0))
    }

    fn add_old_names(&mut self) {
        let primary = self.primary();
        self.nodes[primary].add_old_names();
    }

    fn stop_replication(&mut self) {
        let replica = (self.primary() + 3) % 6;
        self.nodes[replica].stop_replication();
    }

    fn fail_over(&mut self, is_planned: bool, rng: &mut Rng) {
        let former = self.primary();
        if is_planned {
            let command = rng.pick(&["CLUSTER FAILOVER FORCE", "CLUSTER FAILOVER TAKEOVER"]);
            log(format!("  {command}: {}", self.nodes[(former + 3) % 6].cli(command)));
        } else {
            self.nodes[former].fail(rng);
        }
        holds_within(15, || self.primary() != former);
        log(format!("  the primary was {former}, and is {}", self.owner));
        self.nodes[former].revive();
        self.nodes.iter().for_each(Node::resume_replication);
    }

    fn inject_own_fault(&mut self, rng: &mut Rng) -> bool {
        if rng.percent(25) {
            self.reshard(rng);
            return false;
        }
        let primary = self.primary();
        self.nodes[primary].inject_fault(rng)
    }

    fn heal(&mut self, _: &Network) {
        self.wait_until_healthy();
    }
}
