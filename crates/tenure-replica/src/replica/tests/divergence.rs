//! Tests for logs that fork because a disk was reverted.

use super::*;
use tenure_core::ElectionName;

impl Cluster {
    fn crash(&mut self, number: u64) {
        self.replicas.remove(&id(number));
        self.linked.retain(|(from, to)| ![*from, *to].contains(&id(number)));
        for other in self.replicas.keys().copied().collect::<Vec<_>>() {
            self.input(other, Input::PeerLost { peer: id(number), proven: false });
        }
    }

    fn restart(&mut self, number: u64) {
        self.start_with_disk(number, self.disks[&id(number)].clone(), None);
    }

    /// Lets node 2 commit entries.
    fn append(&mut self, count: u32) {
        self.run(2000);
        for _ in 0..count {
            let election = ElectionName::new("x").expect("a name of letters");
            self.write(2, WriteRequest::Command(Command::Resume { election }));
        }
    }
}

/// Nodes 1 and 2 commit `lost` entries in a high term. Node 2's disk is reverted, and it commits
/// `kept` other entries with node 3 in a lower term. Then node 1 returns, and wins the election.
fn fork(lost: u32, kept: u32, restart_all: bool) -> Cluster {
    let mut cluster = Cluster::with_settings(3, MS * 50, |_, config| config);
    cluster.run(5000);
    cluster.may_stop = true;
    let backup = cluster.disks[&id(2)].clone();
    cluster.crash(3);
    for to in [2, 1, 2, 1, 2, 1] {
        cluster.request(1, ReplicaRequest::TransferQuorum(Some(id(to))));
        cluster.run(100);
    }
    cluster.append(lost);
    cluster.crash(1);
    cluster.crash(2);

    cluster.start_with_disk(2, backup, None);
    cluster.restart(3);
    cluster.append(kept);
    assert!(cluster.is_leader(2) || cluster.is_leader(3));
    if restart_all {
        for number in [2, 3] {
            cluster.crash(number);
            cluster.restart(number);
        }
    }
    cluster.restart(1);
    cluster.run(3000);
    cluster
}

/// Regression: the followers had committed more than the new leader, so they neither accepted its
/// entries nor reported the fork. The cluster had a leader and committed nothing.
#[test]
fn followers_stop_if_they_have_committed_what_the_leader_lacks() {
    for lost in [1, 5] {
        for kept in 1..20 {
            for restart_all in [false, true] {
                let cluster = fork(lost, kept, restart_all);
                let case = format!("{lost} lost, {kept} kept, restart_all: {restart_all}");
                // A follower that restarts may forget its last commit, and can then follow.
                let leader = &cluster.replicas[&id(1)];
                for (number, replica) in &cluster.replicas {
                    assert!(replica.ledger() == leader.ledger(), "node {number} runs: {case}");
                }
                assert!(restart_all || cluster.stopped.len() == 2, "{case}");
                for (_, reason) in &cluster.stopped {
                    assert!(reason.contains("has diverged"), "{case}: {reason}");
                }
            }
        }
    }
}
