//! Loss of a majority of the nodes, up to all of them.

use tenure_testkit::assert_safe;

use crate::support::{DEMO, cluster::ClusterSpec};

#[test]
fn minority_reports_leader_as_unknown() {
    let mut cluster = ClusterSpec::new(5).start();
    let leader = cluster.leader();
    // Keep the leader alive, so that it has to step down.
    let victims: Vec<_> =
        cluster.names().into_iter().filter(|name| *name != leader.id).take(3).collect();
    let from = cluster.journal.position();
    cluster.kill_all(&victims);
    // On a busy host, some nodes first report that the quorum has no leader.
    let unknown = cluster.wait_for_view("unknown");
    assert!(unknown.text("reason").contains("no quorum"), "{unknown:?}");

    let refused = cluster.tenure(&format!("leader {DEMO} --timeout 1s")).run().expect(3);
    refused.assert_error(&["no quorum: 2 of 5 voters reachable", "3 needed"]);
    let all = cluster.tenure(&format!("leader {DEMO} --all --json")).run().expect(3).json();
    let views = all.as_array().unwrap();
    assert_eq!(views.len(), 2, "{all}");
    for view in views {
        assert_eq!((&view["view"], &view["leader"]), (&"unknown".into(), &().into()), "{view}");
        assert!(view["reason"].as_str().unwrap().contains("no quorum"), "{view}");
    }
    // An unknown node cannot be reported as missing: it may have joined without these two knowing.
    let removal = cluster.tenure("cluster remove n9 --yes --timeout 500ms").run().expect(3);
    removal.assert_error(&["no quorum"]);
    // The outcome of a write is unknown: it is applied if the quorum returns soon enough.
    let change = cluster.tenure(&format!("forget {DEMO} --timeout 500ms")).run().expect(3);
    change.assert_error(&["no quorum: 2 of 5", "may have happened"]);

    // Longer than any lease that may still be valid locally.
    let wait = format!("leader {DEMO} --wait 2500ms");
    cluster.tenure(&wait).run().expect(3).assert_error(&["no quorum"]);
    let lines = cluster.journal.lines();
    let new_entries = || lines[from..].iter();
    let lost: Vec<_> = new_entries().filter(|line| line.is("lost", DEMO)).collect();
    assert_eq!(lost.len(), 1, "{lost:?}");
    assert_eq!((lost[0].node.as_str(), lost[0].number("token")), (&*leader.id, leader.token));
    assert_eq!(new_entries().find(|line| line.event == "elected").map(|line| &line.node), None);

    cluster.start_node(&victims[0]);
    let after = cluster.leader_after(leader.token);
    cluster.assert_all_report(&after);
}

#[test]
fn nothing_acknowledged_is_lost_when_all_nodes_die() {
    let mut cluster = ClusterSpec::new(3).start();
    // A new cluster records outages from the moment that it has a founding id.
    cluster.founding_id();
    cluster.add_node("n4");
    cluster.start_node("n4");
    cluster.wait_for_role("n4", "voter");
    for _ in 0..3 {
        let next = cluster.other_live_node(&[&cluster.leader().id]);
        cluster.move_leader(&next);
    }
    let leader = cluster.leader();
    let members = cluster.members();
    cluster.tenure(&format!("pause {DEMO}")).ok();
    let history = cluster.history();
    assert_eq!(history.len(), 3);

    let all = cluster.names();
    cluster.kill_all(&all);
    for name in &all {
        cluster.start_node(name);
    }
    cluster.raft_leader();
    // After a write through it, a node has applied all earlier entries.
    cluster.tenure_at("n1", "config set restarted yes").ok();
    let status = cluster.tenure_at("n1", &format!("status {DEMO} --json")).run().json();
    assert_safe!(status["paused"] != false || status["view"] == "unknown", "{status}");
    assert_eq!(cluster.members(), members);
    // The tenure was acknowledged, so it lasts one full lease. After that, the pause prevents a new
    // grant.
    cluster.wait_for_view("vacant");
    let status = cluster.tenure(&format!("status {DEMO} --json")).run().expect(1).json();
    assert_eq!(status["paused"], true, "{status}");
    let after = cluster.history();
    assert_safe!(after.starts_with(&history), "tenures are lost: {history:?}, then {after:?}");
    assert_eq!(after.len(), 4, "{after:?}");
    assert_eq!(after[3]["id"], leader.id.as_str());
    assert_eq!(after[3]["token"], leader.token);
    // No node was running during the outage, so the history must count that time as unknown.
    assert!(after[3]["unknown_ms"].as_u64() > Some(0), "{after:?}");

    let from = cluster.journal.position();
    cluster.tenure(&format!("resume {DEMO}")).ok();
    let next = cluster.leader_after(leader.token);
    cluster.assert_all_report(&next);
    let lines = cluster.journal.lines();
    let elections_before_resume = lines[..from].iter().filter(|line| line.event == "elected");
    assert!(
        elections_before_resume.map(|line| line.number("token")).all(|token| token <= leader.token)
    );
}

#[test]
fn tokens_increase_across_full_cluster_restarts() {
    let mut cluster = ClusterSpec::new(3).start();
    let mut token = cluster.leader().token;
    for _ in 0..3 {
        let all = cluster.names();
        cluster.kill_all(&all);
        for name in &all {
            cluster.start_node(name);
        }
        token = cluster.leader_after(token).token;
    }
    let history = cluster.history();
    let tokens: Vec<_> = history.iter().map(|past| past["token"].as_u64().unwrap()).collect();
    assert_safe!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    assert_eq!(history.len(), 3, "{history:?}");
}
