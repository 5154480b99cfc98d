//! Connections to a node's port from outside the cluster.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use serde_json::Value;

use crate::support::{Cluster, DEMO, TIMEOUT, cluster::ClusterSpec};

fn connect(cluster: &Cluster, name: &str) -> TcpStream {
    let stream = TcpStream::connect(cluster.address(name)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Reads until the node closes the connection.
fn assert_closed(mut stream: &TcpStream) {
    let mut rest = Vec::new();
    match stream.read_to_end(&mut rest) {
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
        Err(error) => panic!("the node kept the connection: {error}"),
    }
}

fn refusal_counters(cluster: &Cluster, name: &str) -> Value {
    let status = cluster.tenure_at(name, "cluster status --json").ok().json();
    status["refused"].clone()
}

#[test]
fn garbage_connections_only_increment_counters() {
    let cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let journal_pos = cluster.journal.position();
    let node = cluster.other_live_node(&[]);
    let before = refusal_counters(&cluster, &node);

    let garbage: [&[u8]; 3] = [b"GET / HTTP/1.1\r\n\r\n", &[0; 64], b"TNR1\0\0\0\x05hello"];
    for bytes in garbage {
        let mut stream = connect(&cluster, &node);
        stream.write_all(bytes).unwrap();
        assert_closed(&stream);
    }
    // An oversized length prefix is rejected without waiting for the payload.
    let mut oversized = connect(&cluster, &node);
    oversized.write_all(b"TNR1\xff\xff\xff\xff").unwrap();
    assert_closed(&oversized);
    // One connection sends nothing, and another never completes its handshake.
    let silent = connect(&cluster, &node);
    let mut slow = connect(&cluster, &node);
    slow.write_all(b"TNR1\0\0\0\x40").unwrap();
    assert_closed(&silent);
    assert_closed(&slow);
    // Disconnect without sending anything.
    drop(connect(&cluster, &node));
    // Many idle connections at once.
    let idle_connections: Vec<_> = (0..400).map(|_| connect(&cluster, &node)).collect();
    cluster.tenure_at(&node, &format!("leader {DEMO}")).ok();
    cluster.tenure_at(&node, &format!("resume {DEMO}")).ok();
    drop(idle_connections);

    let after = refusal_counters(&cluster, &node);
    let count = |value: &Value, reason: &str| value[reason].as_u64().unwrap_or(0);
    for (reason, min) in [("garbage", 3), ("oversized", 1), ("silent", 2), ("crowded", 1)] {
        let increase = count(&after, reason) - count(&before, reason);
        assert!(increase >= min, "{reason}: {before} became {after}");
    }
    let lines = cluster.journal.lines();
    let disruption = lines[journal_pos..].iter().find(|line| {
        ["lost", "elected", "role"].contains(&&*line.event) || line.text("view") == "unknown"
    });
    assert!(disruption.is_none(), "{disruption:?}");
    cluster.assert_all_report(&leader);
}

#[test]
fn privileged_commands_from_client_are_denied() {
    use tenure_core::{
        ElectionName, Incarnation, SessionId, Token,
        ledger::{Command, SessionEnd},
    };
    use tenure_quorum::client::{Client, ClientError, ClientOptions, parse_url};
    use tenure_replica::{MemberRequest, WriteRequest};

    let cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let foreign = SessionId { process: Incarnation::from_random(7), number: 1 };
    let election = ElectionName::new(DEMO).unwrap();
    let token = Token::new(leader.token);
    let forbidden = [
        // Only the quorum may act on lease timers.
        WriteRequest::Command(Command::FinishEviction { election: election.clone(), token }),
        WriteRequest::Command(Command::CloseSession {
            session: foreign,
            reason: SessionEnd::Expired { silent: TIMEOUT },
        }),
        // Another process's session.
        WriteRequest::Command(Command::Resign { session: foreign, election, token }),
        // Only the quorum may promote voters.
        WriteRequest::Member(MemberRequest::Promote { id: tenure_core::NodeId::new(1).unwrap() }),
    ];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let endpoints = parse_url(&cluster.url()).unwrap();
        let client = Client::connect(endpoints, ClientOptions::default()).await.unwrap();
        for request in forbidden {
            let denied = client.write(request.clone()).await;
            assert!(matches!(denied, Err(ClientError::Refused { .. })), "{request:?}: {denied:?}");
        }
    });
    cluster.assert_all_report(&leader);
}

/// A status far larger than one frame, and a watch on more elections than one client may follow.
#[test]
fn response_size_is_unbounded_but_watch_size_is_limited() {
    use tenure_core::{
        CandidateId, ElectionName, SessionId, Value,
        ledger::{Command, MAX_ELECTIONS, Outcome, Precedence},
        timing::Ttl,
    };
    use tenure_quorum::client::{Client, ClientOptions, WatchEvent, parse_url};
    use tenure_replica::WriteRequest;

    const CANDIDATES: u32 = 1100;
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let election = ElectionName::new("crowded").unwrap();
    let ttl = Ttl::MAX;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = runtime.block_on(async {
        let options = ClientOptions { timeout: TIMEOUT, ..ClientOptions::default() };
        let client = Client::connect(parse_url(&cluster.url()).unwrap(), options).await.unwrap();
        let mut tasks = tokio::task::JoinSet::new();
        for number in 1..=CANDIDATES {
            let session = SessionId { process: client.process(), number };
            let open_session = Command::OpenSession { session, ttl, supersedes: None };
            let campaign = Command::Campaign {
                session,
                election: election.clone(),
                candidate: CandidateId::new(format!("c{number}")).unwrap(),
                value: Value::new("v".repeat(Value::MAX_BYTES)).unwrap(),
                precedence: Precedence::default(),
            };
            let client = client.clone();
            tasks.spawn(async move {
                for command in [open_session, campaign] {
                    let outcome = client.write(WriteRequest::Command(command)).await.unwrap();
                    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
                }
            });
        }
        while let Some(done) = tasks.join_next().await {
            done.unwrap();
        }
        client
    });
    let status = cluster.tenure("status crowded --json").ok().json();
    let waiting = status["waiting"].as_array().unwrap();
    let names: std::collections::BTreeSet<_> =
        waiting.iter().map(|candidate| candidate["id"].as_str().unwrap()).collect();
    assert_eq!((waiting.len(), names.len()), (1099, 1099));

    runtime.block_on(async {
        let name = |number: usize| ElectionName::new(format!("e{number}")).unwrap();
        let mut watch = client.watch((0..=MAX_ELECTIONS).map(name).collect(), None).await.unwrap();
        // Some updates arrive before the node detects that the watch exceeds the limit.
        let mut reason = None;
        let mut latest_pushes = std::collections::BTreeMap::new();
        while let Some(event) = tokio::time::timeout(TIMEOUT, watch.next()).await.expect("an end") {
            match event {
                WatchEvent::Lost { why: message } => reason = Some(message),
                WatchEvent::Push(push) => _ = latest_pushes.insert(push.election.clone(), push),
            }
        }
        assert_eq!(latest_pushes.len(), MAX_ELECTIONS + 1);
        assert!(
            latest_pushes.values().all(|push| push.observation.reason.is_some()),
            "{:?}",
            latest_pushes.first_key_value()
        );
        assert!(reason.as_deref().is_some_and(|reason| reason.contains("200000")), "{reason:?}");
    });
}
