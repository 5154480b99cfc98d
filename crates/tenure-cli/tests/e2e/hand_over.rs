//! Leadership that changes hands in peace, or by order.

use std::time::Duration;

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO, Pace,
    cluster::Plan,
    wrapper::{FAST, MEEK, Wrapper},
};

#[test]
fn resign_and_transfer_move_leadership_at_once() {
    let cluster = Plan::new(3).start();
    let mut pace = Pace::of(cluster.ttl());
    let mut before = cluster.leader();
    for round in 0..4 {
        let to = cluster.another(&[&before.id]);
        let resigns = round % 2 == 0;
        let words = match resigns {
            true => format!("resign {DEMO} --json --if-token {}", before.token),
            false => format!("transfer {DEMO} --to {to} --json"),
        };
        let report = cluster.tenure(&words).ok().json();
        let after = cluster.leader_after(before.token);
        assert_eq!(report["before"]["token"], before.token, "{report}");
        assert_eq!(report["after"]["token"], after.token, "{report}");
        assert_eq!(report["after"]["id"], after.id.as_str(), "{report}");
        assert_ne!(after.id, before.id);
        if !resigns {
            assert_eq!(after.id, to);
        }
        let given_up = cluster.journal.wait(0, "hand-over", |line| {
            line.is("hand_over", DEMO) && line.number("token") == before.token
        });
        pace.add(given_up.mono_ns, cluster.elected(after.token).mono_ns);
        cluster.everybody_says(&after);
        before = after;
    }
    pace.judge();
    let history = cluster.history();
    assert_eq!(history.len(), 4);
    for past in &history {
        assert!(["resigned", "transferred"].contains(&past["reason"].as_str().unwrap()), "{past}");
    }
}

#[test]
fn a_node_that_is_asked_to_end_hands_over_first() {
    let mut cluster = Plan::new(3).start();
    let mut pace = Pace::of(cluster.ttl());
    for (signal, code) in [(Signal::TERM, 0), (Signal::INT, 130)] {
        let before = cluster.leader();
        let (asked, ended) = cluster.terminate(&before.id, signal);
        assert_eq!(ended, code);
        let after = cluster.leader_after(before.token);
        pace.add(asked, cluster.elected(after.token).mono_ns);
        let last = cluster.history().pop().unwrap();
        assert_eq!((&last["id"], &last["reason"]), (&before.id.into(), &"resigned".into()));
        cluster.everybody_says(&after);
        let name = last["id"].as_str().unwrap().to_owned();
        cluster.start_node(&name);
        assert_eq!(cluster.leader(), after);
    }
    pace.judge();
}

#[test]
fn the_quorums_leader_that_is_asked_to_end_leaves_no_gap() {
    let mut cluster = Plan::new(3).start();
    let leader = cluster.leader();
    // Faster than anybody would notice a silent quorum leader.
    let timeout = cluster.election_timeout();
    let mut best = Duration::MAX;
    for _ in 0..3 {
        let quorum = cluster.another(&[&leader.id]);
        cluster.move_raft_leader(&quorum);
        let mark = cluster.journal.mark();
        let (asked, code) = cluster.terminate(&quorum, Signal::TERM);
        assert_eq!(code, 0);
        let next = cluster.raft_leader();
        let stands = cluster.journal.wait(mark, "next quorum leader", |line| {
            line.event == "quorum_leader" && line.node == next
        });
        best = best.min(Duration::from_nanos(stands.mono_ns.saturating_sub(asked)));
        let lines = cluster.journal.lines();
        let noticed = lines[mark..].iter().find(|line| line.is("lost", DEMO));
        assert!(noticed.is_none(), "{noticed:?}");
        cluster.everybody_says(&leader);
        cluster.start_node(&quorum);
        assert_eq!(cluster.leader(), leader);
    }
    assert!(best < timeout, "the next leader came after {best:?} of {timeout:?}");
}

#[test]
fn a_ban_is_shown_with_its_length_and_can_be_lifted() {
    let cluster = Plan::new(3).start();
    let before = cluster.leader();
    cluster.tenure(&format!("evict {DEMO} --ban 1h --yes")).ok();
    let after = cluster.leader_after(before.token);
    let status = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    assert_eq!(status["bans"][0]["id"], before.id);
    assert_eq!(status["bans"][0]["length_ms"], 3_600_000);
    let lift = format!("unban {DEMO} {} --json", before.id);
    assert_eq!(cluster.tenure(&lift).ok().json()["was_banned"], true);
    assert_eq!(cluster.tenure(&lift).ok().json()["was_banned"], false);
    assert_safe!(cluster.move_leader(&before.id) > after.token);
    cluster.tenure(&format!("unban nowhere {}", before.id)).run().expect(6);
}

#[test]
fn an_evicted_leader_is_banned_for_a_while() {
    let cluster = Plan::new(3).start();
    let before = cluster.leader();
    cluster
        .tenure(&format!("evict {DEMO} --if-token {}", before.token))
        .run()
        .expect(2)
        .explains(&["confirmation", "--yes"]);
    assert_eq!(cluster.leader(), before);
    let report = cluster.tenure(&format!("evict {DEMO} --ban 2s --yes --json")).ok().json();
    assert_eq!(report["before"]["token"], before.token, "{report}");
    let lost = cluster.journal.wait(0, "word of the evicted", |line| {
        line.is("lost", DEMO) && line.number("token") == before.token
    });
    assert_eq!(lost.text("reason"), "evicted");
    let after = cluster.leader_after(before.token);
    assert_ne!(after.id, before.id);
    let status = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    assert_eq!(status["banned"], serde_json::json!([before.id]));
    let banned = cluster.tenure(&format!("transfer {DEMO} --to {}", before.id)).run();
    banned.expect(6).explains(&[&before.id]);
    assert_eq!(cluster.history().pop().unwrap()["reason"], "evicted");
    // The evicted candidate contends again by itself when the ban is over.
    cluster.contends(&before.id);
    let status = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    assert_eq!(status["banned"], serde_json::json!([]));
    assert_eq!(cluster.leader(), after);
    let again = cluster.move_leader(&before.id);
    assert_safe!(again > after.token);
}

#[test]
fn a_paused_election_keeps_its_leader_and_gets_no_other() {
    let mut cluster = Plan::new(3).start();
    let before = cluster.leader();
    cluster.tenure(&format!("pause {DEMO}")).ok();
    cluster.tenure(&format!("pause {DEMO}")).ok();
    cluster.everybody_says(&before);
    let to = cluster.another(&[&before.id]);
    for words in [format!("resign {DEMO}"), format!("transfer {DEMO} --to {to}")] {
        let refused = cluster.tenure(&words).run().expect(4);
        refused.explains(&["is paused", "tenure resume demo"]);
    }
    cluster.everybody_says(&before);
    let mark = cluster.journal.mark();
    cluster.kill(&before.id);
    cluster.all_show("vacant");
    cluster.tenure(&format!("leader {DEMO} --wait 1500ms")).run().expect(1);
    let lines = cluster.journal.lines();
    let early = lines[mark..].iter().find(|line| line.is("elected", DEMO));
    assert!(early.is_none(), "{early:?}");
    let resume = || cluster.tenure(&format!("resume {DEMO}")).ok().err;
    assert!(resume().contains("goes on"));
    let after = cluster.leader_after(before.token);
    cluster.everybody_says(&after);
    assert!(resume().contains("was not paused: nothing to do"));
}

/// Regression: a wrapper said that it waits, number 1 in the queue, and nothing more for as long as
/// nobody remembered the pause.
#[test]
fn who_waits_for_a_paused_election_is_told() {
    let cluster = Plan::new(1).without_candidates().start();
    let first = Wrapper::start(&cluster, "w1", "--on-lost standby", MEEK);
    first.command_says("runs");
    let second = Wrapper::start(&cluster, "w2", "", MEEK);
    second.says("standby");
    cluster.tenure(&format!("pause {DEMO}")).ok();
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    // The one that waited before, and the one that waits again.
    for waits in [&second, &first] {
        assert!(waits.says("refused").text("reason").contains(&format!("tenure resume {DEMO}")));
    }
    let mark = cluster.journal.mark();
    cluster.tenure(&format!("resume {DEMO}")).ok();
    second.says_from(mark, "elected");
}

#[test]
fn what_nobody_needs_any_more_is_named_apart_and_can_be_forgotten() {
    let cluster = Plan::new(1).start();
    for name in ["old", "jobs/1", "jobs/2"] {
        cluster.tenure(&format!("run {name} {FAST} -- true")).ok();
    }
    let list = cluster.tenure("ls").ok();
    assert!(list.out.contains(DEMO) && !list.out.contains("jobs"), "{list:?}");
    assert!(list.err.contains("no candidate contends for jobs/2, jobs/1, old"), "{list:?}");
    assert!(cluster.tenure("ls --all").ok().out.contains("jobs/1"));
    let refused = cluster.tenure(&format!("forget {DEMO}")).run().expect(4);
    refused.explains(&["is in use", "tenure status"]);
    // Regression: `tenure forget` said that nothing was changed.
    let some = cluster.tenure("forget old none other").run().expect(6);
    assert!(some.err.starts_with("old is forgotten\n"), "{some:?}");
    some.explains(&["there is no election none"]);
    cluster.tenure("forget old").run().expect(6);
    cluster.tenure("forget --prefix jobs/").run().expect(2).explains(&["--yes"]);
    let gone = cluster.tenure("forget --yes --json --prefix").arg("").ok().json();
    assert_eq!(gone["forgotten"], serde_json::json!(["jobs/1", "jobs/2"]));
    assert_eq!(cluster.tenure("ls --json").ok().json().as_array().unwrap().len(), 1);
}

#[test]
fn conditions_on_tokens_protect_the_next_tenure() {
    let cluster = Plan::new(3).start();
    let first = cluster.leader();
    let to = cluster.another(&[&first.id]);
    cluster.move_leader(&to);
    let second = cluster.leader();
    let stale = format!("--if-token {}", first.token);
    for words in ["resign", "evict --yes", &format!("transfer --to {}", first.id)] {
        let refused = cluster.tenure(&format!("{words} {DEMO} {stale}")).run().expect(4);
        refused.explains(&[&first.token.to_string(), &second.token.to_string()]);
    }
    assert_eq!(cluster.leader(), second);
    // Nothing to do is an answer, too.
    let same = cluster.tenure(&format!("transfer {DEMO} --to {} --json", second.id)).ok().json();
    assert_eq!(same["after"]["token"], second.token, "{same}");
    cluster.tenure(&format!("resign {DEMO} --if-token {}", second.token)).ok();
    cluster.leader_after(second.token);
}

#[test]
fn what_is_not_there_is_said_to_be_missing() {
    let cluster = Plan::new(1).without_candidates().start();
    for words in
        ["status x", "history x", "resign x", "transfer x --to y", "evict x --yes", "evict x"]
    {
        let missing = cluster.tenure(words).run().expect(6);
        missing.explains(&["there is no election x", "tenure ls"]);
    }
    cluster.tenure("leader x").run().expect(1);
    cluster.tenure("cluster remove n7 --yes").run().expect(6).explains(&["n7"]);
    cluster.tenure("cluster transfer --to n7").run().expect(6).explains(&["n7"]);
    assert_eq!(cluster.tenure("ls --json").ok().json(), serde_json::json!([]));
}
