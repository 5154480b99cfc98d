//! SIGSTOP of a leader for longer than its lease.

use tenure_core::{
    ElectionName, SessionId, Token, Value,
    ledger::{Command, Outcome, Refusal},
};
use tenure_quorum::client::{Client, ClientOptions, WatchEvent, parse_url};
use tenure_replica::WriteRequest;
use tenure_testkit::assert_safe;

use crate::support::{Cluster, DEMO, cluster::ClusterSpec};

#[test]
fn resumed_leader_reports_loss_before_claiming_leadership() {
    let mut cluster = ClusterSpec::new(5).start();
    let leader = cluster.leader();
    let quorum_leader = cluster.other_live_node(&[&leader.id]);
    cluster.move_raft_leader(&quorum_leader);
    pause_and_resume_leader(&mut cluster);
}

#[test]
fn resumed_election_and_quorum_leader_reports_loss_before_claiming_leadership() {
    let mut cluster = ClusterSpec::new(5).start();
    let leader = cluster.leader();
    cluster.move_raft_leader(&leader.id);
    pause_and_resume_leader(&mut cluster);
}

fn pause_and_resume_leader(cluster: &mut Cluster) {
    let old_leader = cluster.leader();
    let session = holder_session(cluster);
    let paused_at = cluster.pause(&old_leader.id);
    let new_leader = cluster.leader_after(old_leader.token);
    assert_ne!(new_leader.id, old_leader.id);
    let failover_ns = u128::from(cluster.elected(new_leader.token).mono_ns - paused_at);
    let ttl = cluster.ttl().as_nanos();
    assert!(failover_ns > ttl / 2, "failover did not wait for lease expiry: {failover_ns} ns");
    assert!(failover_ns < 4 * ttl, "failover took too long: {failover_ns} ns");
    assert_eq!(cluster.history().pop().unwrap()["reason"], "expired");

    let from = cluster.journal.position();
    let resumed_at = cluster.resume(&old_leader.id);
    let lost = cluster
        .journal
        .wait(from, "lost event", |line| line.node == old_leader.id && line.is("lost", DEMO));
    assert_eq!(lost.number("token"), old_leader.token);
    for line in cluster.journal.lines()[from..].iter().filter(|line| line.node == old_leader.id) {
        if line.is("lost", DEMO) {
            break;
        }
        // An event from before the pause may be printed after it.
        if line.mono_ns < resumed_at {
            continue;
        }
        let has_lease = line.event == "lease" && line.number("remaining_ms") > 0;
        assert_safe!(!has_lease, "resumed leader still had its lease: {line:?}");
        // These grant nothing, and the pause may fall between the fact and its timestamp.
        let claims_leadership =
            line.event == "elected" || line.leader().is_some_and(|(id, _)| id == old_leader.id);
        assert!(
            !claims_leadership,
            "resumed leader claimed to lead before reporting the loss: {line:?}"
        );
    }
    assert_eq!(cluster.leader(), new_leader, "the resumed node shows its successor");
    cluster.assert_all_report(&new_leader);

    for args in ["resign", "evict --yes"] {
        let stale = cluster.tenure(&format!("{args} {DEMO} --if-token {}", old_leader.token));
        stale
            .run()
            .assert_rejected()
            .expect(4)
            .assert_error(&[&old_leader.token.to_string(), &new_leader.token.to_string()]);
    }
    assert_stale_requests_rejected(cluster, session, old_leader.token);
    assert_eq!(cluster.leader(), new_leader);
}

/// The session that holds the election.
fn holder_session(cluster: &Cluster) -> SessionId {
    with_client(cluster, ClientOptions::default(), async |client| {
        let mut watch = client.watch(vec![election()], None).await.unwrap();
        loop {
            match watch.next().await.unwrap() {
                WatchEvent::Push(push) if push.holder.is_some() => return push.holder.unwrap(),
                _ => {}
            }
        }
    })
}

/// Sends requests that the old leader could have had in flight when it was paused.
fn assert_stale_requests_rejected(cluster: &Cluster, session: SessionId, token: u64) {
    let token = Token::new(token);
    let value = Value::new("too late").unwrap();
    let stale_commands = [
        Command::Proclaim { session, election: election(), token, value },
        Command::Resign { session, election: election(), token },
        Command::Yield { session, election: election(), token },
    ];
    // This client uses the old leader's process id, so its own exit must not count as proof of
    // death.
    let options = ClientOptions {
        process: Some(session.process),
        local_proof: false,
        ..ClientOptions::default()
    };
    with_client(cluster, options, async |client| {
        for command in stale_commands {
            let outcome = client.write(WriteRequest::Command(command.clone())).await.unwrap();
            assert_safe!(matches!(outcome, Outcome::Refused(_)), "{command:?}: {outcome:?}");
            let is_rejected = matches!(
                outcome,
                Outcome::Refused(Refusal::NoSession { .. } | Refusal::NotLeader { .. })
            );
            assert!(is_rejected, "{command:?} had the outcome {outcome:?}");
        }
    });
}

fn with_client<T>(
    cluster: &Cluster,
    options: ClientOptions,
    work: impl AsyncFnOnce(&Client) -> T,
) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let endpoints = parse_url(&cluster.url()).unwrap();
        let client = Client::connect(endpoints, options).await.unwrap();
        let work = async { work(&client).await };
        tokio::time::timeout(crate::support::TIMEOUT, work).await.expect("in time")
    })
}

fn election() -> ElectionName {
    ElectionName::new(DEMO).unwrap()
}
