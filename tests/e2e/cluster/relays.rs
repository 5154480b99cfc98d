//! Relays (the role `member` in JSON) have no log. They forward to a voter, campaign, report the
//! leader and replace dead voters.

use std::time::{Duration, Instant};

use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, DEMO, FailoverTimes, POLL_INTERVAL, TIMEOUT, cluster::ClusterSpec, tenure,
};

fn three_voters_two_relays(extra_args: &str) -> Cluster {
    start_with_two_relays(ClusterSpec::new(3).with_args(extra_args))
}

fn start_with_two_relays(voters: ClusterSpec) -> Cluster {
    let mut cluster = voters.with_args("--voters=3").start();
    for name in ["n4", "n5"] {
        cluster.add_node(name);
        cluster.start_node(name);
        cluster.leader();
        cluster.wait_for_candidate(name);
        assert_eq!(cluster.members()[name], "member");
    }
    cluster
}

/// Waits until a relay has replaced the dead voter.
fn wait_until_replaced(cluster: &Cluster, dead: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while cluster.members()[dead] == "voter" {
        assert!(Instant::now() < deadline, "{:?}", cluster.members());
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn killed_leader_on_relay_is_replaced_before_lease_expiry() {
    let mut cluster = three_voters_two_relays("");
    let token = cluster.move_leader("n4");
    let killed_at = cluster.kill("n4");
    let next = cluster.leader_after(token);
    let elected_at = cluster.elected(next.token).mono_ns;
    FailoverTimes::assert_before_expiry(cluster.ttl(), killed_at, elected_at);
    cluster.assert_all_report(&next);
    // The node restarts as a relay and can lead again.
    cluster.start_node("n4");
    assert_safe!(cluster.move_leader("n4") > next.token);
    assert_eq!(cluster.members()["n4"], "member");
}

#[test]
fn relay_can_restart_on_new_address() {
    let mut cluster = three_voters_two_relays("");
    cluster.kill("n4");
    cluster.add_node("n4");
    cluster.start_node("n4");
    cluster.wait_for_candidate("n4");
}

#[test]
fn leader_on_relay_survives_voter_crash() {
    // The lease must outlast a Raft election, which takes over a second on a busy host.
    let mut cluster = start_with_two_relays(ClusterSpec::new(3).with_ttl(Duration::from_secs(4)));
    let token = cluster.move_leader("n4");
    for _ in 0..3 {
        let journal_pos = cluster.journal.position();
        let voter = ["n1", "n2", "n3"].into_iter().find(|name| *name == cluster.raft_leader());
        let voter = voter.expect("a voter leads the quorum");
        cluster.kill(voter);
        let leader = cluster.leader();
        assert_eq!((leader.id.as_str(), leader.token), ("n4", token));
        cluster.start_node(voter);
        assert_eq!(cluster.leader(), leader);
        cluster.assert_all_report(&leader);
        let lines = cluster.journal.lines();
        let lost = lines[journal_pos..].iter().find(|line| line.is("lost", DEMO));
        assert!(lost.is_none(), "{lost:?}");
    }
}

#[test]
fn relay_without_quorum_reports_leader_as_unknown() {
    let mut cluster = three_voters_two_relays("");
    let token = cluster.leader().token;
    // Regression: the relay's upstream voter was counted as unreachable, so the quorum seemed
    // nearly lost.
    let checked = cluster.tenure_at("n4", "check").ok();
    assert!(checked.out.contains("3 of 3 voters are reachable"), "{checked:?}");
    let voters: Vec<_> = ["n1", "n2", "n3"].map(String::from).to_vec();
    let journal_pos = cluster.journal.position();
    let killed_at = cluster.kill_all(&voters);
    cluster.wait_for_view("unknown");
    for line in &cluster.journal.lines()[journal_pos..] {
        let is_expected = line.text("view") != "unknown" || line.mono_ns > killed_at;
        assert!(is_expected, "view became unknown before the voters were killed: {line:?}");
    }
    let output = cluster.tenure_at("n4", &format!("leader {DEMO} --local")).run().expect(3);
    assert!(output.err.contains("no voter is reachable"), "{output:?}");
    for name in &voters {
        cluster.start_node(name);
    }
    let leader = cluster.leader_after(token);
    cluster.assert_all_report(&leader);
}

#[test]
fn recover_on_replaced_voter_detects_quorum_of_its_successors() {
    let mut cluster = three_voters_two_relays("--replace-after=1s");
    // The quorum leader has the whole log, so it knows both relays.
    let stale_voter = cluster.raft_leader();
    cluster.kill(&stale_voter);
    cluster.raft_leader();
    wait_until_replaced(&cluster, &stale_voter);
    let mut other_voters = ["n1", "n2", "n3"].into_iter().filter(|name| *name != stale_voter);
    let second = other_voters.next().unwrap();
    let third = other_voters.next().unwrap();
    cluster.kill(second);
    cluster.raft_leader();
    wait_until_replaced(&cluster, second);
    cluster.kill(third);
    // None of the voters that the first node knew is still running.
    let dir = cluster.data_dir(&stale_voter);
    let recover =
        format!("cluster recover --data-dir {} --longest-lease 10ms --yes", dir.display());
    let expected = ["a quorum still exists", "2 of 3 voters are running: n4, n5", "as usual"];
    tenure(&recover).run().expect(4).assert_error(&expected);
}

/// The relay's saved voter list includes a voter that no longer exists, so the relay cannot wait
/// for a rejection from every voter.
#[test]
fn removed_relay_exits_on_restart() {
    let mut cluster = ClusterSpec::new(3).without_candidates().with_args("--voters=3").start();
    cluster.add_node("n4");
    cluster.start_node("n4");
    cluster.tenure_at("n4", "config set key value").ok();
    cluster.move_raft_leader("n1");
    for name in ["n4", "n3"] {
        cluster.kill(name);
        cluster.tenure(&format!("cluster remove {name} --yes")).ok();
    }
    cluster.spawn("n4");
    let (code, stderr) = cluster.wait_for_exit("n4");
    assert_eq!(code, 7, "{stderr}");
}
