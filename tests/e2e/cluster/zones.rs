//! Voters are spread across zones, move to zones without a voter, and can be chosen by an operator.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::support::{Cluster, POLL_INTERVAL, TIMEOUT, cluster::ClusterSpec};

fn status(cluster: &Cluster) -> Value {
    let query = |name: String| {
        let result = cluster.tenure_at(&name, "cluster status --json").run();
        (result.code == Some(0)).then(|| result.json())
    };
    cluster.live().into_iter().find_map(query).expect("a node that knows the quorum leader")
}

/// Returns the voter names by zone.
fn voters(status: &Value) -> BTreeMap<String, Vec<String>> {
    let mut voters = BTreeMap::<_, Vec<_>>::new();
    for member in status["members"].as_array().expect("members") {
        if member["role"] == "voter" {
            let zone = member["zone"].as_str().unwrap_or_default().to_owned();
            voters.entry(zone).or_default().push(member["node"].as_str().unwrap().to_owned());
        }
    }
    voters
}

fn voters_per_zone(status: &Value) -> Vec<usize> {
    voters(status).values().map(Vec::len).collect()
}

#[track_caller]
fn wait_for_status(
    cluster: &Cluster,
    description: &str,
    condition: impl Fn(&Value) -> bool,
) -> Value {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = status(cluster);
        if condition(&status) {
            return status;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {description}; {status}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn join(cluster: &mut Cluster, name: &str) {
    cluster.add_node(name);
    cluster.start_node(name);
    cluster.wait_for_candidate(name);
}

#[test]
fn voters_of_dead_zone_are_replaced_evenly_from_other_zones() {
    // With the default of one second, a surviving leader can lose its lease while the quorum recovers.
    let spec = ClusterSpec::new(5).with_ttl(Duration::from_secs(10));
    let mut cluster = spec.with_zones(3).with_args("--replace-after=1s").start();
    for name in ["n6", "n7", "n8", "n9"] {
        join(&mut cluster, name);
    }
    let is_spread = |status: &Value| voters_per_zone(status) == [2, 2, 1];
    let before = wait_for_status(&cluster, "five voters in three zones", is_spread);
    assert_eq!(voters(&before)["z1"], ["n1", "n4"]);
    assert_eq!(before["warnings"].as_array().map(Vec::len), Some(0));
    let text = cluster.tenure("cluster status").ok();
    assert!(text.out.contains("zone") && text.out.contains("z3"), "{text:?}");
    let dead = ["n1", "n4", "n7"].map(String::from);
    cluster.kill_all(&dead);
    let all_replaced = |status: &Value| {
        let all: Vec<_> = voters(status).into_values().flatten().collect();
        all.len() == 5 && !all.iter().any(|name| dead.contains(name))
    };
    let after = wait_for_status(&cluster, "five live voters", all_replaced);
    // Two zones are left: one of them must have three of five votes, and neither has more.
    let mut remaining_counts = voters_per_zone(&after);
    remaining_counts.sort_unstable();
    assert_eq!(remaining_counts, [2, 3]);
    let warning = after["warnings"][0].as_str().unwrap_or_default();
    assert!(warning.contains("3 of 5 votes"), "{after}");
    let leader = cluster.leader();
    cluster.assert_all_report(&leader);
}

#[test]
fn votes_move_to_zones_that_join_later() {
    let mut cluster =
        ClusterSpec::new(3).with_zones(1).with_args("--voters=3 --replace-after=1s").start();
    cluster.spec.zones = 3;
    for name in ["n5", "n6"] {
        join(&mut cluster, name);
    }
    let leader = cluster.leader();
    wait_for_status(&cluster, "one voter in each zone", |status| {
        voters_per_zone(status) == [1, 1, 1] && voters(status)["z2"] == ["n5"]
    });
    // A demoted node keeps serving, and may be restarted in another zone.
    let roles = cluster.members();
    let learner = roles.iter().find(|(_, role)| *role == "learner");
    let learner = learner.expect("two voters were demoted").0.clone();
    assert_eq!(roles.values().filter(|role| *role == "learner").count(), 2);
    assert_eq!(cluster.leader(), leader);
    cluster.assert_all_report(&leader);
    cluster.kill(&learner);
    cluster.start_node(&learner);
    let zone = cluster.zone(&learner);
    wait_for_status(&cluster, "its zone", |status| {
        let members = status["members"].as_array().expect("members");
        members.iter().any(|member| member["node"] == *learner && member["zone"] == *zone)
    });
    // Regression: a learner only has contact with the quorum leader, which was reported as a lost
    // quorum.
    let checked = cluster.tenure_at(&learner, "check").ok();
    assert!(checked.out.contains("3 of 3 voters are reachable"), "{checked:?}");
    // The new voters count towards the quorum.
    let original_voter = voters(&status(&cluster))["z1"][0].clone();
    let next = cluster.leader();
    cluster.kill(&original_voter);
    let final_leader = cluster.leader_after(if next.id == original_voter { next.token } else { 0 });
    cluster.assert_all_report(&final_leader);
}

#[test]
fn operator_can_promote_and_swap_voters() {
    let mut cluster = ClusterSpec::new(3).with_zones(3).with_args("--voters=3").start();
    for name in ["n4", "n5"] {
        join(&mut cluster, name);
    }
    wait_for_status(&cluster, "zones", |status| voters_per_zone(status) == [1, 1, 1]);
    cluster.move_raft_leader("n1");
    cluster.tenure("cluster promote n9").run().expect(6).assert_error(&["n9"]);
    cluster.tenure("cluster promote n4 --instead-of n5").run().expect(4).assert_error(&["n5"]);
    let refused = cluster.tenure("cluster promote n4 --instead-of n2").run().expect(4);
    refused.assert_error(&["z1 would have 2 of 3", "same zone as n4"]);
    assert_eq!(cluster.members()["n2"], "voter");
    // The voter in the same zone is the quorum leader, so it hands over before it is demoted.
    let result = cluster.tenure("cluster promote n4 --instead-of n1 --json").ok().json();
    assert_eq!(
        (result["promoted"].as_str(), result["instead_of"].as_str()),
        (Some("n4"), Some("n1"))
    );
    let members = cluster.members();
    assert_eq!((members["n4"].as_str(), members["n1"].as_str()), ("voter", "learner"));
    assert_ne!(cluster.raft_leader(), "n1");
    cluster.tenure("cluster promote n4").ok();
    // Swap back. A learner already has the log.
    cluster.tenure("cluster promote n1").ok();
    let members = cluster.members();
    assert_eq!((members["n4"].as_str(), members["n1"].as_str()), ("learner", "voter"));
    // The demoted node no longer counts, so two of three voters are a quorum.
    let before = cluster.leader();
    cluster.kill("n3");
    let leader = match before.id.as_str() {
        "n3" => cluster.leader_after(before.token),
        _ => cluster.leader(),
    };
    cluster.assert_all_report(&leader);
}

#[test]
fn existing_voter_cannot_replace_another_and_quorum_leader_transfers_by_name() {
    let cluster = ClusterSpec::new(3).without_candidates().start();
    let refused = cluster.tenure("cluster promote n3 --instead-of n1").run().expect(4);
    refused.assert_error(&["cannot demote n1", "n3 is already a voter", "cluster remove n1"]);
    assert_eq!(voters_per_zone(&status(&cluster)), [3]);
    let next = cluster.other_live_node(&[&cluster.raft_leader()]);
    cluster.tenure(&format!("cluster transfer {next}")).ok();
    assert_eq!(cluster.raft_leader(), next);
    // Without `--instead-of`, promoting a voter is a no-op.
    cluster.tenure("cluster promote n3").ok();
}
