//! Invalid handshakes are rejected and counted, and do not affect other connections.

use std::{
    io::{ErrorKind, Read},
    net::TcpListener,
    path::Path,
    time::{Duration, Instant},
};

use tenure_core::{
    ClusterId, Incarnation, NodeName,
    ledger::{Command, Ledger, Location, Versions},
};

use super::{
    CLUSTER, RawClient, TestNode, client_hello, eventually, framed, identity, members, node_id,
    patient_config, plain_dial_options, run_blocking,
};
use crate::{
    transport::{
        Listener, NodeIdentity, Reason, TransportConfig, TransportEvent,
        handshake::{Target, dial},
        this_host,
    },
    wire::{DiallerKind, HELLO_TIMEOUT, Hello, HelloResponse, HostIdentity, MAGIC, Rejected},
};

fn node_hello(id: u64, incarnation: u64) -> Hello {
    Hello {
        dialler: DiallerKind::Node {
            id: node_id(id),
            name: NodeName::new(format!("n{id}")).unwrap(),
            directory: id * 100,
            address: None,
        },
        incarnation: Incarnation::from_random(incarnation),
        ..client_hello()
    }
}

/// Sends this hello and returns the node's response.
async fn greeting_for(test_node: &TestNode, hello: Hello) -> HelloResponse {
    let address = test_node.address;
    run_blocking(move || {
        let mut client = RawClient::connect(address);
        client.hello(&hello);
        client.greeting()
    })
    .await
}

async fn wait_for_count(test_node: &TestNode, reason: Reason, count: u64) {
    let refusals = test_node.transport.refusals();
    eventually(reason.name(), || refusals.count(reason) == count).await;
}

/// Sends bytes and waits until the node closes the connection.
async fn send_until_closed(test_node: &TestNode, bytes: Vec<u8>) -> Duration {
    let address = test_node.address;
    run_blocking(move || {
        let started_at = Instant::now();
        let mut client = RawClient::connect(address);
        client.send(&bytes);
        client.wait_for_close();
        started_at.elapsed()
    })
    .await
}

#[tokio::test]
async fn invalid_handshakes_are_counted_and_do_not_affect_peers() {
    let (one, mut two) = TestNode::pair().await;

    send_until_closed(&two, b"GET / HTTP/1.1\r\n\r\n".to_vec()).await;
    wait_for_count(&two, Reason::Garbage, 1).await;
    send_until_closed(&two, [&MAGIC[..], &[0, 0, 0, 3, 9, 9, 9]].concat()).await;
    wait_for_count(&two, Reason::Garbage, 2).await;
    send_until_closed(&two, [&MAGIC[..], &[0xff; 4]].concat()).await;
    wait_for_count(&two, Reason::Oversized, 1).await;
    // A megabyte of noise is rejected after its first four bytes.
    let address = two.address;
    run_blocking(move || {
        let mut client = RawClient::connect(address);
        let noise = vec![0x5a; 1 << 20];
        let _ = std::io::Write::write_all(&mut client.0, &noise);
    })
    .await;
    wait_for_count(&two, Reason::Garbage, 3).await;
    // A connection that ends in the middle of its first message.
    run_blocking(move || {
        RawClient::connect(address).send(&[&MAGIC[..], &[0, 0, 0, 99, 1]].concat());
    })
    .await;
    wait_for_count(&two, Reason::Vanished, 1).await;

    one.assert_reaches(&mut two).await;
}

#[tokio::test]
#[ignore = "depends on real time"]
async fn idle_and_trickling_handshakes_time_out() {
    let (one, mut two) = TestNode::pair().await;
    let silent = send_until_closed(&two, Vec::new()).await;
    assert!(silent >= HELLO_TIMEOUT - Duration::from_millis(50), "{silent:?}");
    wait_for_count(&two, Reason::Silent, 1).await;
    let address = two.address;
    run_blocking(move || {
        let mut client = RawClient::connect(address);
        let mut hello = MAGIC.to_vec();
        hello.extend(framed(&client_hello()));
        for byte in hello {
            if std::io::Write::write_all(&mut client.0, &[byte]).is_err() {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        client.wait_for_close();
    })
    .await;
    wait_for_count(&two, Reason::Silent, 2).await;
    one.assert_reaches(&mut two).await;
}

#[tokio::test]
async fn rejected_peers_receive_the_reason() {
    let (one, mut two) = TestNode::pair().await;
    two.transport.set_members(&members(4, Some(4)));

    let newer = Hello { protocol: 99, ..client_hello() };
    let greeting = greeting_for(&two, newer).await;
    assert_eq!(greeting, HelloResponse::Rejected(Rejected::Protocol { ours: 1, theirs: 99 }));
    wait_for_count(&two, Reason::Protocol, 1).await;

    let other_cluster = ClusterId::new(0xbad);
    let foreign = Hello { cluster: Some(other_cluster), ..client_hello() };
    let greeting = greeting_for(&two, foreign).await;
    assert_eq!(
        greeting,
        HelloResponse::Rejected(Rejected::Cluster {
            ours: CLUSTER,
            theirs: other_cluster,
            replaced: false
        })
    );
    wait_for_count(&two, Reason::Cluster, 1).await;

    let greeting = greeting_for(&two, node_hello(4, 4)).await;
    assert_eq!(greeting, HelloResponse::Rejected(Rejected::NotMember { id: node_id(4) }));
    wait_for_count(&two, Reason::NotMember, 1).await;

    let mut wiped = node_hello(3, 3);
    let name = NodeName::new("n3").unwrap();
    wiped.dialler =
        DiallerKind::Node { id: node_id(3), name: name.clone(), directory: 999, address: None };
    let greeting = greeting_for(&two, wiped).await;
    assert_eq!(greeting, HelloResponse::Rejected(Rejected::Directory { id: node_id(3), name }));
    wait_for_count(&two, Reason::Directory, 1).await;

    // Node 1 is connected; a second process with its id is refused, and so is our own id.
    let greeting = greeting_for(&two, node_hello(1, 666)).await;
    assert_eq!(greeting, HelloResponse::Rejected(Rejected::Duplicate { id: node_id(1) }));
    let greeting = greeting_for(&two, node_hello(2, 667)).await;
    assert_eq!(greeting, HelloResponse::Rejected(Rejected::Duplicate { id: node_id(2) }));
    wait_for_count(&two, Reason::Duplicate, 2).await;

    one.assert_reaches(&mut two).await;
}

/// Regression: containers that share a pid namespace have different files at the same path. Each
/// node dialled itself there, and one that was still starting waited for its own response.
#[tokio::test]
async fn node_does_not_dial_its_own_socket_path() {
    let directory = tempfile::tempdir().unwrap();
    let own_listener =
        Listener::bind("127.0.0.1:0", Some(&directory.path().join("node.sock"))).unwrap();
    let path = own_listener.socket().and_then(Path::to_str).unwrap();
    let host = HostIdentity { pid: std::process::id() + 1, ..this_host() };
    let welcome = NodeIdentity { host, ..identity(2, 2) }.welcome(Some(path), 0);
    let remote = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = remote.local_addr().unwrap().to_string();
    let greeting = run_blocking(move || {
        let mut client = RawClient(remote.accept().unwrap().0);
        client.0.read_exact(&mut [0; MAGIC.len()]).unwrap();
        client.message();
        client.send(&framed(&HelloResponse::Welcome(welcome)));
        client
    });
    let options = plain_dial_options();
    let hello = node_hello(1, 1);
    let (_remote, dialled) = tokio::join!(greeting, dial(Target::Tcp(&address), &hello, &options));
    assert!(!dialled.unwrap().conn.is_unix());
    let accepted = own_listener.unix.as_ref().unwrap().listener.accept();
    assert_eq!(accepted.unwrap_err().kind(), ErrorKind::WouldBlock);
}

/// In a container, another node's socket path may resolve to this node's own socket.
#[tokio::test]
async fn a_node_that_dials_itself_is_refused_and_no_second_process_is_reported() {
    let test_node = TestNode::start(2);
    let own_hello =
        Hello { incarnation: test_node.transport.identity().incarnation, ..node_hello(2, 1) };
    for (hello, count) in [(own_hello, 0), (node_hello(2, 1), 1)] {
        let greeting = greeting_for(&test_node, hello).await;
        assert_eq!(greeting, HelloResponse::Rejected(Rejected::Duplicate { id: node_id(2) }));
        wait_for_count(&test_node, Reason::Duplicate, count).await;
    }
}

/// Simulates a peer that was killed while its connection waited in this node's backlog.
#[tokio::test]
async fn disconnected_node_is_not_counted_as_another_user() {
    let test_node = TestNode::start(2);
    // The node's tasks do not run before the first await.
    RawClient::connect(test_node.address).hello(&node_hello(1, 1));
    wait_for_count(&test_node, Reason::Vanished, 1).await;
    assert_eq!(test_node.transport.refusals().count(Reason::OtherUser), 0);
}

#[tokio::test]
async fn members_and_unknown_higher_ids_are_admitted() {
    let test_node = TestNode::start(2);
    test_node.transport.set_members(&members(3, None));
    for id in [1, 3, 9] {
        let greeting = greeting_for(&test_node, node_hello(id, id)).await;
        assert!(matches!(greeting, HelloResponse::Welcome(_)), "node {id}: {greeting:?}");
    }
    assert!(test_node.transport.refusals().counts().is_empty());
}

#[tokio::test]
async fn peers_that_are_too_old_get_a_rejection_that_they_can_decode() {
    let test_node = TestNode::start(2);
    test_node.transport.set_members(&members(3, None));
    test_node.transport.set_has_quorum(true);
    let relay = |hello: Hello| {
        let DiallerKind::Node { id, name, directory, .. } = hello.dialler else { unreachable!() };
        Hello {
            dialler: DiallerKind::Member { id, name, directory, at: Location::default() },
            ..hello
        }
    };
    for hello in [node_hello(1, 1), relay(node_hello(3, 3)), client_hello()] {
        let with = |max| Hello { versions: Versions { min: 1, max }, ..hello.clone() };
        let rejection = Rejected::Protocol { ours: 10, theirs: 9 };
        assert_eq!(greeting_for(&test_node, with(9)).await, HelloResponse::Rejected(rejection));
        let greeting = greeting_for(&test_node, with(10)).await;
        assert!(matches!(greeting, HelloResponse::Welcome(_)), "{greeting:?}");
    }
    wait_for_count(&test_node, Reason::Protocol, 3).await;
}

/// The rejection stops a voter, whose cluster may depend on it.
#[tokio::test]
async fn old_voter_is_not_stopped_by_a_node_without_a_quorum_or_of_another_cluster() {
    let test_node = TestNode::start(2);
    let versions = Versions { min: 1, max: 9 };
    let address = test_node.address;
    let response = run_blocking(move || {
        let mut client = RawClient::connect(address);
        client.hello(&Hello { versions, ..node_hello(1, 1) });
        client.wait_for_close()
    });
    assert_eq!(response.await, b"");
    wait_for_count(&test_node, Reason::Protocol, 1).await;

    test_node.transport.set_has_quorum(true);
    let foreign = Hello { versions, cluster: Some(ClusterId::new(0xbad)), ..node_hello(1, 1) };
    let greeting = greeting_for(&test_node, foreign).await;
    assert!(matches!(greeting, HelloResponse::Rejected(Rejected::Cluster { .. })), "{greeting:?}");
}

#[tokio::test]
async fn node_that_cannot_read_the_log_is_rejected() {
    let test_node = TestNode::start(2);
    let mut ledger = Ledger::new(members(3, None));
    let next = Versions::SUPPORTED.max + 1;
    let raise = Command::Member(ledger.members().raise_to(next));
    ledger.apply(None, tenure_core::WallTime::from_micros(1), raise);
    test_node.transport.set_members(ledger.members());
    test_node.transport.set_has_quorum(true);
    let rejection = Rejected::Protocol { ours: next, theirs: next - 1 };
    assert_eq!(
        greeting_for(&test_node, node_hello(1, 1)).await,
        HelloResponse::Rejected(rejection)
    );
    // A client does not read the log.
    let greeting = greeting_for(&test_node, client_hello()).await;
    assert!(matches!(greeting, HelloResponse::Welcome(_)), "{greeting:?}");
}

#[tokio::test]
async fn removed_node_is_disconnected_and_rejected() {
    let (mut one, mut two) = TestNode::pair().await;
    two.transport.set_members(&members(3, Some(1)));
    let rejection = one
        .wait_for_event(|event| match event {
            TransportEvent::Rejected { why: rejection, .. } => Some(rejection.clone()),
            _ => None,
        })
        .await;
    assert_eq!(rejection, Rejected::NotMember { id: node_id(1) });
    let is_disconnect =
        |event: &TransportEvent| matches!(event, TransportEvent::PeerDown { .. }).then_some(());
    two.wait_for_event(is_disconnect).await;
}

#[tokio::test]
async fn node_removed_during_the_duplicate_grace_is_rejected() {
    let (_one, mut two) = TestNode::pair().await;
    two.transport.set_peers(std::collections::BTreeMap::new());
    let removed = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        // This ends the connection of the former process: its id is free.
        two.transport.set_members(&members(3, Some(1)));
    };
    let (greeting, ()) = tokio::join!(greeting_for(&two, node_hello(1, 4242)), removed);
    assert!(matches!(greeting, HelloResponse::Rejected(_)), "{greeting:?}");
}

#[tokio::test]
async fn client_limit_does_not_apply_to_nodes() {
    let settings = TransportConfig { max_clients: 2, ..patient_config() };
    let mut full_node = TestNode::with_config(identity(2, 2), settings, "127.0.0.1:0");
    let address = full_node.address;
    let clients = run_blocking(move || {
        let mut clients: Vec<_> = (0..3).map(|_| RawClient::connect(address)).collect();
        clients.iter_mut().for_each(|client| client.hello(&client_hello()));
        let greetings: Vec<_> = clients.iter_mut().map(RawClient::greeting).collect();
        let refused = HelloResponse::Rejected(Rejected::Full { max: 2 });
        assert_eq!(greetings.iter().filter(|greeting| **greeting == refused).count(), 1);
        clients
    })
    .await;
    wait_for_count(&full_node, Reason::Full, 1).await;
    let mut one = TestNode::start(1);
    one.dial(&full_node);
    full_node.wait_peer_up(1).await;
    one.assert_reaches(&mut full_node).await;
    // A slot is freed when a client disconnects.
    drop(clients);
    let is_disconnect =
        |event: &TransportEvent| matches!(event, TransportEvent::ClientDown { .. }).then_some(());
    full_node.wait_for_event(is_disconnect).await;
    full_node.wait_for_event(is_disconnect).await;
    assert!(matches!(greeting_for(&full_node, client_hello()).await, HelloResponse::Welcome(_)));
}

#[tokio::test]
async fn idle_pending_connections_do_not_block_new_ones() {
    let settings = TransportConfig { max_strangers: 4, ..patient_config() };
    let test_node = TestNode::with_config(identity(2, 2), settings, "127.0.0.1:0");
    let address = test_node.address;
    let idle_clients =
        run_blocking(move || (0..30).map(|_| RawClient::connect(address)).collect::<Vec<_>>())
            .await;
    wait_for_count(&test_node, Reason::Crowded, 26).await;
    assert!(matches!(greeting_for(&test_node, client_hello()).await, HelloResponse::Welcome(_)));
    drop(idle_clients);
}

#[tokio::test]
async fn duplicate_node_is_rejected_until_the_first_exits() {
    let (mut one, mut two) = TestNode::pair().await;
    let mut duplicate = TestNode::with_config(identity(1, 4242), patient_config(), "127.0.0.1:0");
    duplicate.dial(&two);
    let rejection = duplicate
        .wait_for_event(|event| match event {
            TransportEvent::Rejected { why: rejection, .. } => Some(rejection.clone()),
            _ => None,
        })
        .await;
    assert_eq!(rejection, Rejected::Duplicate { id: node_id(1) });
    one.assert_reaches(&mut two).await;
    two.assert_reaches(&mut one).await;
    // Once the first process exits, the second is admitted promptly.
    two.transport.set_peers(std::collections::BTreeMap::new());
    drop(one);
    two.wait_peer_up(1).await;
    duplicate.assert_reaches(&mut two).await;
}
