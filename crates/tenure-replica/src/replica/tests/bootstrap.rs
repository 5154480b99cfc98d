//! Bootstrap tests with new founders and founders that lost their disks.

use super::*;

fn wait_for_founders(_: u64, config: Config) -> Config {
    Config { asks_founders: true, ..config }
}

impl Cluster {
    /// Starts a founder with an empty disk that has the ID `directory`.
    fn start_founder(&mut self, number: u64, directory: u64) {
        let peers = (1..=3).map(|number| (name(number), format!("{number}:1")));
        let founding = Ledger::new(Members::founding(peers));
        let config = Config::new(id(number), directory);
        let config = (self.settings)(number, config);
        let now = self.time();
        let replica = Replica::start(config, Restored::default(), Some(founding), number, now);
        self.replicas.insert(id(number), replica.expect("an empty disk"));
        self.deliver();
    }

    fn leader(&self) -> Option<NodeId> {
        self.replicas.values().find_map(|replica| replica.status(self.now).leader)
    }

    fn kill(&mut self, number: u64) {
        self.replicas.remove(&id(number));
        self.linked.retain(|(one, other)| *one != id(number) && *other != id(number));
    }
}

#[test]
fn majority_with_lost_disks_does_not_bootstrap_again() {
    let mut cluster = Cluster::empty(MS * 50, wait_for_founders);
    cluster.start_founder(1, 11);
    cluster.start_founder(2, 12);
    cluster.run(5000);
    assert_eq!(cluster.leader(), None, "the third founder has not started");
    let reason = cluster.replicas[&id(1)].unavailable_reason(cluster.now);
    assert!(
        reason.contains("still waiting for: n3.") && reason.contains("--founders-missing"),
        "{reason}"
    );
    cluster.start_founder(3, 13);
    cluster.run(2000);
    assert!(cluster.leader().is_some());
    let all = BTreeMap::from([(id(1), 11), (id(2), 12), (id(3), 13)]);
    assert!(cluster.founded.len() == 3 && cluster.founded.values().all(|known| *known == all));
    let revision_before = cluster.replicas[&id(1)].ledger().revision();

    // Two of three restart with empty disks while the third is down.
    let third = cluster.replicas.remove(&id(3)).expect("node 3 is running");
    cluster.kill(3);
    for (number, directory) in [(1, 21), (2, 22)] {
        cluster.kill(number);
        cluster.start_founder(number, directory);
    }
    cluster.run(5000);
    assert_eq!(cluster.leader(), None);
    // The third node has the bootstrap record, and sends it to the other two.
    cluster.may_stop = true;
    cluster.replicas.insert(id(3), third);
    cluster.run(5000);
    let stopped: Vec<_> = cluster.stopped.iter().map(|(id, _)| id.get()).collect();
    assert_eq!(stopped, [1, 2]);
    assert!(cluster.stopped.iter().all(|(_, reason)| reason.contains("docs/recovery.md")));
    assert!(cluster.replicas[&id(3)].ledger().revision() >= revision_before);
}

#[test]
fn founder_without_raft_state_can_join_late() {
    let mut cluster = Cluster::empty(MS * 50, wait_for_founders);
    // Node 3 responds to the others and is then partitioned.
    for (number, directory) in [(1, 11), (2, 12), (3, 13)] {
        cluster.start_founder(number, directory);
    }
    cluster.partitioned.insert(id(3));
    cluster.run(5000);
    cluster.kill(3);
    cluster.start_founder(3, 13);
    cluster.partitioned.clear();
    cluster.run(3000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert!(cluster.leader().is_some() && revision(3) == revision(1));
}

/// A sole founder may be a cluster member that lost its disk, in which case the others dial it.
#[test]
fn sole_founder_waits_before_bootstrapping() {
    let settings =
        |number, config| Config { alone_after: MS * 3000, ..wait_for_founders(number, config) };
    let mut cluster = Cluster::empty(MS * 50, settings);
    let single_node_ledger =
        || Some(Ledger::new(Members::founding([(name(1), String::from("a:1"))])));
    cluster.start(1, single_node_ledger());
    cluster.run(2900);
    assert!(cluster.leader().is_none() && cluster.founded.is_empty());
    let reason = cluster.replicas[&id(1)].unavailable_reason(cluster.now);
    assert!(reason.contains("will then start alone"), "{reason}");
    cluster.run(200);
    assert_eq!(cluster.leader(), Some(id(1)));
    assert_eq!(cluster.founded[&id(1)], BTreeMap::from([(id(1), 1)]));
}
