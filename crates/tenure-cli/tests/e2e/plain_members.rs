//! Nodes without a log: they ask a voter, contend, show who leads, and take a dead voter's place.

use std::time::Instant;

use tenure_testkit::assert_safe;

use crate::support::{Cluster, DEMO, PATIENCE, Pace, cluster::Plan, tenure};

/// Three voters, and two nodes without a log.
fn three_and_two(more: &str) -> Cluster {
    let mut cluster = Plan::new(3).with("--voters=3").with(more).start();
    for name in ["n4", "n5"] {
        cluster.plan_node(name);
        cluster.start_node(name);
        cluster.leader();
        cluster.contends(name);
        assert_eq!(cluster.members()[name], "member");
    }
    cluster
}

/// Waits until a member has taken the place of a dead voter, which has no vote any more.
fn is_replaced(cluster: &Cluster, dead: &str) {
    let deadline = Instant::now() + PATIENCE;
    while cluster.members()[dead] == "voter" {
        assert!(Instant::now() < deadline, "{:?}", cluster.members());
    }
}

#[test]
fn a_member_leads_and_its_death_is_proved_at_once() {
    let mut cluster = three_and_two("");
    let token = cluster.move_leader("n4");
    let killed = cluster.kill("n4");
    let next = cluster.leader_after(token);
    Pace::of(cluster.ttl()).add(killed, cluster.elected(next.token).mono_ns);
    cluster.everybody_says(&next);
    // The node comes back as the relay that it was, and leads again.
    cluster.start_node("n4");
    assert_safe!(cluster.move_leader("n4") > next.token);
    assert_eq!(cluster.members()["n4"], "member");
}

#[test]
fn a_member_may_come_back_under_another_address() {
    let mut cluster = three_and_two("");
    cluster.kill("n4");
    cluster.plan_node("n4");
    cluster.start_node("n4");
    cluster.contends("n4");
}

#[test]
fn a_leader_outlives_the_voter_that_it_asks() {
    let mut cluster = three_and_two("");
    let token = cluster.move_leader("n4");
    for _ in 0..3 {
        let mark = cluster.journal.mark();
        let voter = ["n1", "n2", "n3"].into_iter().find(|name| *name == cluster.raft_leader());
        let voter = voter.expect("a voter leads the quorum");
        cluster.kill(voter);
        let now = cluster.leader();
        assert_eq!((now.id.as_str(), now.token), ("n4", token));
        cluster.start_node(voter);
        assert_eq!(cluster.leader(), now);
        cluster.everybody_says(&now);
        let lines = cluster.journal.lines();
        let lost = lines[mark..].iter().find(|line| line.is("lost", DEMO));
        assert!(lost.is_none(), "{lost:?}");
    }
}

#[test]
fn without_a_quorum_a_member_says_that_it_does_not_know() {
    let mut cluster = three_and_two("");
    let token = cluster.leader().token;
    // The voter that it asks was taken for silent, and the quorum for nearly lost.
    let checked = cluster.tenure_at("n4", "check").ok();
    assert!(checked.out.contains("3 of 3 voters are heard"), "{checked:?}");
    let voters: Vec<_> = ["n1", "n2", "n3"].map(String::from).to_vec();
    let mark = cluster.journal.mark();
    let killed = cluster.kill_all(&voters);
    cluster.all_show("unknown");
    for line in &cluster.journal.lines()[mark..] {
        let late = line.text("view") != "unknown" || line.mono_ns > killed;
        assert!(late, "it knew before there was anything to know: {line:?}");
    }
    let answer = cluster.tenure_at("n4", &format!("leader {DEMO} --local")).run().expect(3);
    assert!(answer.err.contains("no voter is reached"), "{answer:?}");
    for name in &voters {
        cluster.start_node(name);
    }
    let leader = cluster.leader_after(token);
    cluster.everybody_says(&leader);
}

#[test]
fn a_voter_that_was_away_does_not_take_the_quorum_of_its_successors_for_lost() {
    let mut cluster = three_and_two("--replace-after=1s");
    // The quorum leader has the whole log, and so knows both members.
    let away = cluster.raft_leader();
    cluster.kill(&away);
    cluster.raft_leader();
    is_replaced(&cluster, &away);
    let mut others = ["n1", "n2", "n3"].into_iter().filter(|name| *name != away);
    let (second, third) = (others.next().unwrap(), others.next().unwrap());
    cluster.kill(second);
    cluster.raft_leader();
    is_replaced(&cluster, second);
    cluster.kill(third);
    // Nobody is left of those that voted when it went.
    let dir = cluster.data_dir(&away);
    let recover =
        format!("cluster recover --data-dir {} --longest-lease 10ms --yes", dir.display());
    let expected = ["a quorum is there", "2 of 3 voters live: n4, n5", "as always"];
    tenure(&recover).run().expect(4).explains(&expected);
}

/// The relay remembers a voter that no longer exists, so not all of its voters can refuse it.
#[test]
fn a_removed_member_ends_when_it_comes_back() {
    let mut cluster = Plan::new(3).without_candidates().with("--voters=3").start();
    cluster.plan_node("n4");
    cluster.start_node("n4");
    cluster.tenure_at("n4", "config set key value").ok();
    cluster.move_raft_leader("n1");
    for name in ["n4", "n3"] {
        cluster.kill(name);
        cluster.tenure(&format!("cluster remove {name} --yes")).ok();
    }
    cluster.spawn("n4");
    let (code, said) = cluster.ended("n4");
    assert_eq!(code, 7, "{said}");
}
