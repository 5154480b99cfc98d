//! Candidates that run as separate `tenure campaign` processes.

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO, FailoverTimes, POLL_INTERVAL, cluster::ClusterSpec, journal::now, tenure,
};

/// Sends SIGKILL to a leading client that is connected over a Unix socket or TCP.
fn assert_killed_client_is_replaced_quickly(use_unix_socket: bool) {
    let cluster = ClusterSpec::new(3).without_candidates().start();
    let mut times = FailoverTimes::new(cluster.ttl());
    let url = if use_unix_socket {
        format!("tenure+unix://{}", cluster.data_dir("n2").join("node.sock").display())
    } else {
        cluster.url_of(&[String::from("n2")])
    };
    let start = |id: &str| {
        let dir = cluster.path();
        crate::support::Candidate::start(id, &url, "--ttl 1s", dir, &cluster.journal)
    };
    let mut first = start("c0");
    let mut token = first.wait_for("elected").number("token");
    for round in 1..=3 {
        let second = start(&format!("c{round}"));
        second.wait_for("waiting");
        let killed_at = first.process.kill();
        let elected = second.wait_for("elected");
        times.record(killed_at, elected.mono_ns);
        assert_safe!(elected.number("token") > token);
        token = elected.number("token");
        let last = cluster.history().pop().unwrap();
        assert_eq!(last["reason"], "died", "{last}");
        first = second;
    }
    times.assert_fast();
}

#[test]
fn killed_tcp_client_is_replaced_before_lease_expiry() {
    assert_killed_client_is_replaced_quickly(false);
}

#[test]
fn killed_unix_socket_client_is_replaced_before_lease_expiry() {
    assert_killed_client_is_replaced_quickly(true);
}

#[test]
fn client_resigns_on_sigterm() {
    let cluster = ClusterSpec::new(3).without_candidates().start();
    let mut times = FailoverTimes::new(cluster.ttl());
    let nodes = [String::from("n1")];
    let mut first = cluster.candidate("c1", &nodes, "--ttl 1s");
    let token = first.wait_for("elected").number("token");
    let mut second = cluster.candidate("c2", &nodes, "--ttl 1s");
    second.wait_for("waiting");
    let stop_time = first.process.request_stop(Signal::TERM);
    let elected = second.wait_for("elected");
    times.record(stop_time, elected.mono_ns);
    assert_safe!(elected.number("token") > token);
    assert_eq!(first.wait_for("resigned").number("token"), token);
    assert_eq!(first.process.exit_code(), 0);
    assert_eq!(cluster.history().pop().unwrap()["reason"], "resigned");
    second.process.request_stop(Signal::INT);
    assert_eq!(second.process.exit_code(), 130);
    cluster.tenure(&format!("leader {DEMO}")).run().expect(1);
}

#[test]
fn a_second_process_under_the_same_id_is_refused() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let nodes = [String::from("n1")];
    let first = cluster.candidate("same", &nodes, "--ttl 1s");
    let token = first.wait_for("elected").number("token");
    let duplicate = tenure(&format!("campaign {DEMO} --id same --ttl 1s"));
    let refused = duplicate.url(&cluster.url()).run().expect(4);
    refused.assert_error(&["same", "another process", "--id"]);
    let status = cluster.tenure(&format!("leader {DEMO} --json")).ok().json();
    assert_eq!(status["leader"]["token"], token);
}

#[test]
fn a_clients_leadership_survives_the_death_of_its_node() {
    let mut cluster = ClusterSpec::new(3).without_candidates().start();
    let names = cluster.names();
    let candidate = cluster.candidate("c1", &names, "--ttl 1s");
    let token = candidate.wait_for("elected").number("token");
    let other = cluster.candidate("c2", &names, "--ttl 1s");
    other.wait_for("waiting");
    let from = cluster.journal.position();
    for name in &names {
        cluster.kill(name);
        let live_nodes = cluster.live();
        // Longer than the lease would last without a renewal.
        for _ in 0..10 {
            for node in &live_nodes {
                let response =
                    cluster.tenure_at(node, &format!("leader {DEMO} --json")).ok().json();
                assert_eq!(response["leader"]["token"], token, "{response}");
            }
        }
        cluster.start_node(name);
        cluster.raft_leader();
    }
    let lines = cluster.journal.lines();
    let leadership_change =
        lines[from..].iter().find(|line| ["lost", "elected"].contains(&&*line.event));
    assert!(leadership_change.is_none(), "{leadership_change:?}");
}

#[test]
fn a_higher_priority_comes_first_and_values_are_shown() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let nodes = [String::from("n1")];
    let mut first = cluster.candidate("c1", &nodes, "--ttl 1s --value here:1");
    first.wait_for("elected");
    let response = cluster.tenure(&format!("leader {DEMO} --json")).ok().json();
    assert_eq!(response["leader"]["value"], "here:1");
    let low = cluster.candidate("c2", &nodes, "--ttl 1s");
    low.wait_for("waiting");
    let high = cluster.candidate("c3", &nodes, "--ttl 1s --priority 7");
    high.wait_for("waiting");
    let status = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    let order: Vec<_> = status["waiting"].as_array().unwrap().iter().map(|c| &c["id"]).collect();
    assert_eq!(order, ["c3", "c2"]);
    first.process.kill();
    high.wait_for("elected");
}

/// Regression: a candidate that learned its queue position late never emitted `waiting`.
#[test]
fn waiting_is_reported_after_an_initial_quorum_outage() {
    let mut cluster = ClusterSpec::new(3).without_candidates().start();
    let nodes = [String::from("n1")];
    let leader = cluster.candidate("c0", &nodes, "--ttl 20s");
    leader.wait_for("elected");
    let other_nodes = ["n2", "n3"];
    other_nodes.iter().for_each(|name| _ = cluster.pause(name));
    let candidate = cluster.candidate("c1", &nodes, "--ttl 2s");
    candidate.wait_for("campaigning");
    // Longer than the delay before it emits `waiting`.
    std::thread::sleep(core::time::Duration::from_millis(300));
    other_nodes.iter().for_each(|name| _ = cluster.resume(name));
    assert_eq!(candidate.wait_for("waiting").number("position"), 1);
}

#[test]
fn evicted_client_exits_with_on_lost_exit() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let nodes = [String::from("n1")];
    let mut first = cluster.candidate("c1", &nodes, "--ttl 1s --on-lost exit");
    let token = first.wait_for("elected").number("token");
    let report = cluster.tenure(&format!("evict {DEMO} --yes --json")).ok().json();
    assert_eq!((&report["before"]["token"], &report["after"]), (&token.into(), &().into()));
    assert_eq!(first.wait_for("lost").text("reason"), "evicted");
    assert_eq!(first.process.exit_code(), 1);
}

/// Regression: a holder waited a second before it tried another node, however short its lease was.
#[test]
fn lease_survives_a_pause_of_the_holders_node() {
    let mut cluster = ClusterSpec::new(3).without_candidates().start();
    // The client uses the first node in the list. Pausing that node leaves the quorum intact.
    let paused_node = cluster.other_live_node(&[&cluster.raft_leader()]);
    let mut nodes = cluster.names();
    nodes.sort_by_key(|name| *name != paused_node);
    let first = cluster.candidate("c1", &nodes, "--ttl 1s");
    let token = first.wait_for("elected").number("token");
    let from = cluster.journal.position();
    let paused_at = cluster.pause(&paused_node);
    let lease_ns = 1_000_000_000;
    let other_nodes: Vec<_> = nodes[1..].to_vec();
    let url = cluster.url_of(&other_nodes);
    while now() < paused_at + 2 * lease_ns {
        let leader = tenure(&format!("leader {DEMO} --json")).url(&url).run();
        assert_eq!(leader.expect(0).json()["leader"]["token"], token);
        std::thread::sleep(POLL_INTERVAL);
    }
    let lines = cluster.journal.lines();
    assert!(!lines[from..].iter().any(|line| line.is("lost", DEMO)));
    cluster.resume(&paused_node);
}
