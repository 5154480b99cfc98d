//! Founders that lost their disks, and founders that are new.

use super::*;

fn founders_ask(_: u64, config: Config) -> Config {
    Config { asks_founders: true, ..config }
}

impl Cluster {
    /// A founder with an empty disk; `directory` tells one disk from the next.
    fn found(&mut self, number: u64, directory: u64) {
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

    fn lose(&mut self, number: u64) {
        self.replicas.remove(&id(number));
        self.linked.retain(|(one, other)| *one != id(number) && *other != id(number));
    }
}

#[test]
fn most_founders_that_lost_their_disks_do_not_found_a_second_cluster() {
    let mut cluster = Cluster::empty(MS * 50, founders_ask);
    cluster.found(1, 11);
    cluster.found(2, 12);
    cluster.run(5000);
    assert_eq!(cluster.leader(), None, "the third was not heard yet");
    let why = cluster.replicas[&id(1)].why_unknown(cluster.now);
    assert!(why.contains("not heard yet: n3.") && why.contains("--founders-missing"), "{why}");
    cluster.found(3, 13);
    cluster.run(2000);
    assert!(cluster.leader().is_some());
    let all = BTreeMap::from([(id(1), 11), (id(2), 12), (id(3), 13)]);
    assert!(cluster.founded.len() == 3 && cluster.founded.values().all(|known| *known == all));
    let highest = cluster.replicas[&id(1)].ledger().revision();

    // Two of three come back without their memory, while the third is away.
    let third = cluster.replicas.remove(&id(3)).expect("it was there");
    cluster.lose(3);
    for (number, directory) in [(1, 21), (2, 22)] {
        cluster.lose(number);
        cluster.found(number, directory);
    }
    cluster.run(5000);
    assert_eq!(cluster.leader(), None);
    // The third node remembers the founding, and tells the other two.
    cluster.may_stop = true;
    cluster.replicas.insert(id(3), third);
    cluster.run(5000);
    let stopped: Vec<_> = cluster.stopped.iter().map(|(id, _)| id.get()).collect();
    assert_eq!(stopped, [1, 2]);
    assert!(cluster.stopped.iter().all(|(_, why)| why.contains("tenure cluster recover")));
    assert!(cluster.replicas[&id(3)].ledger().revision() >= highest);
}

#[test]
fn a_founder_that_has_decided_nothing_is_let_in_late() {
    let mut cluster = Cluster::empty(MS * 50, founders_ask);
    // Node 3 answers the others, and then hears no more of them.
    for (number, directory) in [(1, 11), (2, 12), (3, 13)] {
        cluster.found(number, directory);
    }
    cluster.away.insert(id(3));
    cluster.run(5000);
    cluster.lose(3);
    cluster.found(3, 13);
    cluster.away.clear();
    cluster.run(3000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert!(cluster.leader().is_some() && revision(3) == revision(1));
}

/// A lone founder may have been a node of a cluster until its disk was lost: then the others call.
#[test]
fn a_founder_without_others_listens_before_it_decides_anything() {
    let listens =
        |number, config| Config { alone_after: MS * 3000, ..founders_ask(number, config) };
    let mut cluster = Cluster::empty(MS * 50, listens);
    let alone = || Some(Ledger::new(Members::founding([(name(1), String::from("a:1"))])));
    cluster.start(1, alone());
    cluster.run(2900);
    assert!(cluster.leader().is_none() && cluster.founded.is_empty());
    let why = cluster.replicas[&id(1)].why_unknown(cluster.now);
    assert!(why.contains("may know this node"), "{why}");
    cluster.run(200);
    assert_eq!(cluster.leader(), Some(id(1)));
    assert_eq!(cluster.founded[&id(1)], BTreeMap::from([(id(1), 1)]));
}
