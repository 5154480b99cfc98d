//! Graceful handover, eviction and other operator commands.

use std::time::Duration;

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO, FailoverTimes,
    cluster::ClusterSpec,
    wrapper::{FAST_TIMINGS, SLEEPER, Wrapper},
};

#[test]
fn resign_and_transfer_move_leadership_immediately() {
    let cluster = ClusterSpec::new(3).start();
    let mut failover_times = FailoverTimes::new(cluster.ttl());
    let mut before = cluster.leader();
    for round in 0..4 {
        let target = cluster.other_live_node(&[&before.id]);
        let use_resign = round % 2 == 0;
        let args = if use_resign {
            format!("resign {DEMO} --json --if-token {}", before.token)
        } else {
            format!("transfer {DEMO} --to {target} --json")
        };
        let report = cluster.tenure(&args).ok().json();
        let after = cluster.leader_after(before.token);
        assert_eq!(report["before"]["token"], before.token, "{report}");
        assert_eq!(report["after"]["token"], after.token, "{report}");
        assert_eq!(report["after"]["id"], after.id.as_str(), "{report}");
        assert_ne!(after.id, before.id);
        if !use_resign {
            assert_eq!(after.id, target);
        }
        let handover = cluster.journal.wait(0, "hand-over", |line| {
            line.is("hand_over", DEMO) && line.number("token") == before.token
        });
        failover_times.record(handover.mono_ns, cluster.elected(after.token).mono_ns);
        cluster.assert_all_report(&after);
        before = after;
    }
    failover_times.assert_fast();
    let history = cluster.history();
    assert_eq!(history.len(), 4);
    for past in &history {
        assert!(["resigned", "transferred"].contains(&past["reason"].as_str().unwrap()), "{past}");
    }
}

#[test]
fn node_hands_over_before_graceful_shutdown() {
    let mut cluster = ClusterSpec::new(3).start();
    let mut failover_times = FailoverTimes::new(cluster.ttl());
    for (signal, code) in [(Signal::TERM, 0), (Signal::INT, 130)] {
        let before = cluster.leader();
        let (signalled_at, exit_code) = cluster.terminate(&before.id, signal);
        assert_eq!(exit_code, code);
        let after = cluster.leader_after(before.token);
        failover_times.record(signalled_at, cluster.elected(after.token).mono_ns);
        let last = cluster.history().pop().unwrap();
        assert_eq!((&last["id"], &last["reason"]), (&before.id.into(), &"resigned".into()));
        cluster.assert_all_report(&after);
        let name = last["id"].as_str().unwrap().to_owned();
        cluster.start_node(&name);
        assert_eq!(cluster.leader(), after);
    }
    failover_times.assert_fast();
}

#[test]
fn quorum_leader_shutdown_hands_over_within_election_timeout() {
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    // The handover must be faster than detecting a silent quorum leader.
    let timeout = cluster.election_timeout();
    let mut fastest = Duration::MAX;
    for _ in 0..3 {
        let quorum_leader = cluster.other_live_node(&[&leader.id]);
        cluster.move_raft_leader(&quorum_leader);
        let journal_pos = cluster.journal.position();
        let (signalled_at, code) = cluster.terminate(&quorum_leader, Signal::TERM);
        assert_eq!(code, 0);
        let next = cluster.raft_leader();
        let elected = cluster.journal.wait(journal_pos, "next quorum leader", |line| {
            line.event == "quorum_leader" && line.node == next
        });
        fastest = fastest.min(Duration::from_nanos(elected.mono_ns.saturating_sub(signalled_at)));
        let lines = cluster.journal.lines();
        let loss = lines[journal_pos..].iter().find(|line| line.is("lost", DEMO));
        assert!(loss.is_none(), "{loss:?}");
        cluster.assert_all_report(&leader);
        cluster.start_node(&quorum_leader);
        assert_eq!(cluster.leader(), leader);
    }
    assert!(fastest < timeout, "the next leader came after {fastest:?} of {timeout:?}");
}

#[test]
fn ban_shows_its_duration_and_can_be_lifted() {
    let cluster = ClusterSpec::new(3).start();
    let before = cluster.leader();
    cluster.tenure(&format!("evict {DEMO} --ban 1h --yes")).ok();
    let after = cluster.leader_after(before.token);
    let status = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    assert_eq!(status["bans"][0]["id"], before.id);
    assert_eq!(status["bans"][0]["length_ms"], 3_600_000);
    let unban_args = format!("unban {DEMO} {} --json", before.id);
    assert_eq!(cluster.tenure(&unban_args).ok().json()["was_banned"], true);
    assert_eq!(cluster.tenure(&unban_args).ok().json()["was_banned"], false);
    assert_safe!(cluster.move_leader(&before.id) > after.token);
    cluster.tenure(&format!("unban nowhere {}", before.id)).run().expect(6);
}

#[test]
fn evicted_leader_is_banned_temporarily() {
    let cluster = ClusterSpec::new(3).start();
    let before = cluster.leader();
    cluster
        .tenure(&format!("evict {DEMO} --if-token {}", before.token))
        .run()
        .expect(2)
        .assert_error(&["confirmation", "--yes"]);
    assert_eq!(cluster.leader(), before);
    let report = cluster.tenure(&format!("evict {DEMO} --ban 2s --yes --json")).ok().json();
    assert_eq!(report["before"]["token"], before.token, "{report}");
    let lost = cluster.journal.wait(0, "lost event of the evicted leader", |line| {
        line.is("lost", DEMO) && line.number("token") == before.token
    });
    assert_eq!(lost.text("reason"), "evicted");
    let after = cluster.leader_after(before.token);
    assert_ne!(after.id, before.id);
    let status = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    assert_eq!(status["banned"], serde_json::json!([before.id]));
    let banned = cluster.tenure(&format!("transfer {DEMO} --to {}", before.id)).run();
    banned.expect(6).assert_error(&[&before.id]);
    assert_eq!(cluster.history().pop().unwrap()["reason"], "evicted");
    // The evicted candidate campaigns again automatically when the ban expires.
    cluster.wait_for_candidate(&before.id);
    let status = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    assert_eq!(status["banned"], serde_json::json!([]));
    assert_eq!(cluster.leader(), after);
    let new_token = cluster.move_leader(&before.id);
    assert_safe!(new_token > after.token);
}

#[test]
fn paused_election_keeps_leader_and_elects_no_successor() {
    let mut cluster = ClusterSpec::new(3).start();
    let before = cluster.leader();
    cluster.tenure(&format!("pause {DEMO}")).ok();
    cluster.tenure(&format!("pause {DEMO}")).ok();
    cluster.assert_all_report(&before);
    let target = cluster.other_live_node(&[&before.id]);
    for args in [format!("resign {DEMO}"), format!("transfer {DEMO} --to {target}")] {
        let refused = cluster.tenure(&args).run().expect(4);
        refused.assert_error(&["is paused", "tenure resume demo"]);
    }
    cluster.assert_all_report(&before);
    let journal_pos = cluster.journal.position();
    cluster.kill(&before.id);
    cluster.wait_for_view("vacant");
    cluster.tenure(&format!("leader {DEMO} --wait 1500ms")).run().expect(1);
    let lines = cluster.journal.lines();
    let early_election = lines[journal_pos..].iter().find(|line| line.is("elected", DEMO));
    assert!(early_election.is_none(), "{early_election:?}");
    let resume = || cluster.tenure(&format!("resume {DEMO}")).ok().err;
    assert!(resume().contains("resumed"));
    let after = cluster.leader_after(before.token);
    cluster.assert_all_report(&after);
    assert!(resume().contains("was not paused: nothing to do"));
}

/// Regression: a wrapper reported that it was first in the queue and never mentioned the pause.
#[test]
fn standby_is_notified_that_election_is_paused() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let first = Wrapper::start(&cluster, "w1", "--on-lost standby", SLEEPER);
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", "", SLEEPER);
    second.wait_for("standby");
    cluster.tenure(&format!("pause {DEMO}")).ok();
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    // Both the original standby and the evicted leader, now a standby too, report the pause.
    for waiter in [&second, &first] {
        assert!(
            waiter.wait_for("refused").text("reason").contains(&format!("tenure resume {DEMO}"))
        );
    }
    let journal_pos = cluster.journal.position();
    cluster.tenure(&format!("resume {DEMO}")).ok();
    second.wait_from(journal_pos, "elected");
}

#[test]
fn unused_elections_are_listed_separately_and_can_be_forgotten() {
    let cluster = ClusterSpec::new(1).start();
    for name in ["old", "jobs/1", "jobs/2"] {
        cluster.tenure(&format!("run {name} {FAST_TIMINGS} -- true")).ok();
    }
    let list = cluster.tenure("ls").ok();
    assert!(list.out.contains(DEMO) && !list.out.contains("jobs"), "{list:?}");
    assert!(list.err.contains("idle elections are hidden: jobs/2, jobs/1, old"), "{list:?}");
    assert!(cluster.tenure("ls --all").ok().out.contains("jobs/1"));
    let refused = cluster.tenure(&format!("forget {DEMO}")).run().expect(4);
    refused.assert_error(&["is in use", "tenure status"]);
    // Regression: `tenure forget` said that nothing was changed.
    let partial = cluster.tenure("forget old none other").run().expect(6);
    assert!(partial.err.starts_with("forgot old\n"), "{partial:?}");
    partial.assert_error(&["election none not found"]);
    cluster.tenure("forget old").run().expect(6);
    cluster.tenure("forget --prefix jobs/").run().expect(2).assert_error(&["--yes"]);
    let response = cluster.tenure("forget --yes --json --prefix").arg("").ok().json();
    assert_eq!(response["forgotten"], serde_json::json!(["jobs/1", "jobs/2"]));
    assert_eq!(cluster.tenure("ls --json").ok().json().as_array().unwrap().len(), 1);
}

#[test]
fn stale_if_token_does_not_affect_next_tenure() {
    let cluster = ClusterSpec::new(3).start();
    let first = cluster.leader();
    let target = cluster.other_live_node(&[&first.id]);
    cluster.move_leader(&target);
    let second = cluster.leader();
    let stale_flag = format!("--if-token {}", first.token);
    // Regression: a transfer to the current leader ignored the token.
    let transfers = [&first, &second].map(|leader| format!("transfer --to {}", leader.id));
    for args in ["resign", "evict --yes", &transfers[0], &transfers[1]] {
        let refused = cluster.tenure(&format!("{args} {DEMO} {stale_flag}")).run();
        let refused = refused.assert_rejected().expect(4);
        refused.assert_error(&[&first.token.to_string(), &second.token.to_string()]);
    }
    assert_eq!(cluster.leader(), second);
    // A transfer to the current leader is a successful no-op.
    let response =
        cluster.tenure(&format!("transfer {DEMO} --to {} --json", second.id)).ok().json();
    assert_eq!(response["after"]["token"], second.token, "{response}");
    cluster.tenure(&format!("resign {DEMO} --if-token {}", second.token)).ok();
    cluster.leader_after(second.token);
}

#[test]
fn unknown_election_or_node_is_reported_as_not_found() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    for args in
        ["status x", "history x", "resign x", "transfer x --to y", "evict x --yes", "evict x"]
    {
        let missing = cluster.tenure(args).run().expect(6);
        missing.assert_error(&["election x not found", "tenure ls"]);
    }
    cluster.tenure("leader x").run().expect(1);
    cluster.tenure("cluster remove n7 --yes").run().expect(6).assert_error(&["n7"]);
    cluster.tenure("cluster transfer --to n7").run().expect(6).assert_error(&["n7"]);
    assert_eq!(cluster.tenure("ls --json").ok().json(), serde_json::json!([]));
}
