//! SIGSTOP of a leader for longer than its lease.

use tenure_core::{
    ElectionName, SessionId, Token, Value,
    ledger::{Command, Outcome, Refusal},
};
use tenure_quorum::client::{Client, ClientOptions, WatchEvent, parse_url};
use tenure_replica::WriteRequest;

use crate::support::{Cluster, DEMO, cluster::ClusterSpec};

#[test]
fn resumed_leader_reports_loss_before_claiming_leadership() {
    let mut cluster = ClusterSpec::new(5).start();
    let leader = cluster.leader();
    let quorum = cluster.another(&[&leader.id]);
    cluster.move_raft_leader(&quorum);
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
    let old = cluster.leader();
    let session = holder(cluster);
    let stopped = cluster.pause(&old.id);
    let new = cluster.leader_after(old.token);
    assert_ne!(new.id, old.id);
    let took = u128::from(cluster.elected(new.token).mono_ns - stopped);
    let ttl = cluster.ttl().as_nanos();
    assert!(took > ttl / 2, "failover did not wait for lease expiry: {took} ns");
    assert!(took < 4 * ttl, "failover took too long: {took} ns");
    assert_eq!(cluster.history().pop().unwrap()["reason"], "expired");

    let from = cluster.journal.position();
    cluster.resume(&old.id);
    let lost = cluster
        .journal
        .wait(from, "lost event", |line| line.node == old.id && line.is("lost", DEMO));
    assert_eq!(lost.number("token"), old.token);
    for line in cluster.journal.lines()[from..].iter().filter(|line| line.node == old.id) {
        if line.is("lost", DEMO) {
            break;
        }
        let claims = line.event == "elected"
            || (line.event == "lease" && line.number("remaining_ms") > 0)
            || line.leader().is_some_and(|(id, _)| id == old.id);
        assert!(!claims, "resumed leader claimed to lead before reporting the loss: {line:?}");
    }
    assert_eq!(cluster.leader(), new, "the resumed node shows its successor");
    cluster.assert_all_report(&new);

    for args in ["resign", "evict --yes"] {
        let stale = cluster.tenure(&format!("{args} {DEMO} --if-token {}", old.token));
        stale.run().expect(4).assert_error(&[&old.token.to_string(), &new.token.to_string()]);
    }
    assert_stale_requests_rejected(cluster, session, old.token);
    assert_eq!(cluster.leader(), new);
}

/// The session that holds the election.
fn holder(cluster: &Cluster) -> SessionId {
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
    let late = [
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
        for command in late {
            let outcome = client.wish(WriteRequest::Command(command.clone())).await.unwrap();
            let stale = matches!(
                outcome,
                Outcome::Refused(Refusal::NoSession { .. } | Refusal::NotLeader { .. })
            );
            assert!(stale, "{command:?} had the outcome {outcome:?}");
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
