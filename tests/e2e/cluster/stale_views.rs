//! A node that is still catching up never reports a former leader as the current one.

use crate::support::{Cluster, DEMO, Leader, cluster::ClusterSpec};

/// Asserts that no known view since journal position `mark` is older than `leader`.
fn assert_no_older_view(cluster: &Cluster, mark: usize, leader: &Leader) {
    let lines = cluster.journal.lines();
    let known =
        lines[mark..].iter().filter(|line| line.is("view", DEMO) && line.text("view") != "unknown");
    for line in known {
        assert!(line.number("revision") >= leader.token, "{line:?} is older than {leader:?}");
    }
}

#[test]
fn restarted_node_shows_no_stale_leader() {
    let mut cluster = ClusterSpec::new(3).start();
    let restarted = cluster.another(&[&cluster.leader().id]);
    for _ in 0..5 {
        cluster.kill(&restarted);
        for _ in 0..3 {
            let next = cluster.another(&[&cluster.leader().id]);
            cluster.move_leader(&next);
        }
        let leader = cluster.leader();
        let mark = cluster.journal.position();
        cluster.start_node(&restarted);
        assert_eq!(cluster.leader(), leader);
        assert_no_older_view(&cluster, mark, &leader);
    }
}

#[test]
fn joining_node_shows_no_stale_leader() {
    let mut cluster = ClusterSpec::new(1).start();
    for name in ["n2", "n3", "n4"] {
        let leader = cluster.leader();
        let mark = cluster.journal.position();
        cluster.add_node(name);
        cluster.start_node(name);
        assert_eq!(cluster.leader(), leader);
        assert_no_older_view(&cluster, mark, &leader);
        cluster.wait_for_role(name, "voter");
    }
}

#[test]
fn restarted_cluster_shows_no_stale_leader() {
    let mut cluster = ClusterSpec::new(3).start();
    for _ in 0..3 {
        let next = cluster.another(&[&cluster.leader().id]);
        cluster.move_leader(&next);
        let leader = cluster.leader();
        let all = cluster.names();
        cluster.kill_all(&all);
        let mark = cluster.journal.position();
        for name in &all {
            cluster.start_node(name);
        }
        cluster.leader_after(leader.token);
        assert_no_older_view(&cluster, mark, &leader);
    }
}
