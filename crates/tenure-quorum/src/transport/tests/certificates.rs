//! Certificate verification over real sockets.

use std::time::Duration;

use proptest::prelude::*;
use tenure_core::{Incarnation, NodeName, RequestId, ledger::Location};
use tenure_replica::{MemberRequest, WriteRequest};
use tokio::time::{sleep, timeout};

use super::{
    RawClient, TEST_TIMEOUT, TestNode, client_hello, eventually, identity, members, node_id,
    numbered_frame, patient_config, plain_dial_options, run_blocking,
};
use crate::{
    clock,
    tls::{
        Credentials, Files, TlsError,
        tests::{Ca, CertSpec, DAY, client, from_now, node},
    },
    transport::{
        Reason, TransportConfig, TransportEvent,
        conn::Stream,
        framing::{Packet, write_packet},
        handshake::{Connection, DialError, DialOptions, Target, dial},
        secure::TLS_HANDSHAKE_BYTE,
    },
    wire::{
        ClientFrame, ClientRequest, DiallerKind, Hello, HelloResponse, MAX_HELLO, NodeFrame,
        Rejected, Reply,
    },
};

/// A node that talks with others over TCP only.
fn tcp_node(id: u64, credentials: Option<Credentials>) -> TestNode {
    let config = TransportConfig { local_proof: false, credentials, ..patient_config() };
    TestNode::with_config(identity(id, id * 1000), config, "127.0.0.1:0")
}

async fn dial_node(
    test_node: &TestNode,
    credentials: Option<Credentials>,
    hello: &Hello,
) -> Result<Connection, DialError> {
    let dial_timeout = TEST_TIMEOUT;
    let idle_timeout = TEST_TIMEOUT;
    let options = DialOptions {
        timeout: dial_timeout,
        idle_timeout,
        local_proof: false,
        credentials,
        address_index: 0,
    };
    dial(Target::Tcp(&test_node.address.to_string()), hello, &options).await
}

/// Dials, waits until the refusal is counted, and returns the error message.
async fn expect_refusal(
    test_node: &TestNode,
    credentials: Credentials,
    hello: &Hello,
    reason: Reason,
) -> String {
    let refusals = test_node.transport.refusals();
    let count_before = refusals.count(reason);
    let error =
        dial_node(test_node, Some(credentials), hello).await.expect_err("a refusal").to_string();
    eventually(reason.name(), || refusals.count(reason) == count_before + 1).await;
    error
}

fn node_hello(name: &str, id: u64) -> Hello {
    let dialler = DiallerKind::Node {
        id: node_id(id),
        name: NodeName::new(name).unwrap(),
        directory: id * 100,
        address: None,
    };
    Hello { dialler, ..client_hello() }
}

#[tokio::test]
async fn each_invalid_certificate_is_rejected_with_its_own_reason() {
    let ca = Ca::new("one");
    let other = Ca::new("two");
    let test_node = tcp_node(2, Some(ca.credentials(&node("n2"))));
    test_node.transport.set_members(&members(3, None));
    let hello = client_hello();
    assert!(dial_node(&test_node, Some(ca.credentials(&client("ci"))), &hello).await.is_ok());
    assert!(dial_node(&test_node, Some(ca.credentials(&node("n1"))), &hello).await.is_ok());

    let anonymous = ca.credentials(&client("ci")).anonymous();
    let error = expect_refusal(&test_node, anonymous, &hello, Reason::NoCertificate).await;
    assert!(error.contains("requires a certificate"), "{error}");

    let foreign = Files { ca: ca.file(), ..other.issue("ci", &client("ci")) };
    let foreign = Credentials::load(foreign).unwrap();
    let error = expect_refusal(&test_node, foreign, &hello, Reason::OtherCa).await;
    assert!(error.contains("does not trust the CA") && error.contains("two"), "{error}");

    let expired = CertSpec { from: -9 * DAY, until: -DAY, ..client("old") };
    let error = expect_refusal(&test_node, ca.credentials(&expired), &hello, Reason::Expired).await;
    assert!(error.contains("by its clock") && error.contains("not valid now"), "{error}");
    let not_yet_valid = CertSpec { from: DAY, until: 9 * DAY, ..client("new") };
    let error =
        expect_refusal(&test_node, ca.credentials(&not_yet_valid), &hello, Reason::NotYetValid)
            .await;
    assert!(error.contains("by its clock"), "{error}");

    let as_node = node_hello("n1", 1);
    let error =
        expect_refusal(&test_node, ca.credentials(&client("n1")), &as_node, Reason::OtherName)
            .await;
    assert!(error.contains("client n1") && error.contains("node n1"), "{error}");
    let error =
        expect_refusal(&test_node, ca.credentials(&node("n3")), &as_node, Reason::OtherName).await;
    assert!(error.contains("node n3, and cannot authenticate node n1"), "{error}");
    // A node sends its own name with another node's id; the ledger detects the mismatch.
    let mismatched_hello = node_hello("n3", 1);
    let error = expect_refusal(
        &test_node,
        ca.credentials(&node("n3")),
        &mismatched_hello,
        Reason::OtherName,
    )
    .await;
    assert!(error.contains("id 1"), "{error}");
    // As a relay, too.
    let id = node_id(1);
    let name = NodeName::new("n1").unwrap();
    let relay = DiallerKind::Member { id, name, directory: 100, at: Location::default() };
    let relay = Hello { dialler: relay, ..client_hello() };
    expect_refusal(&test_node, ca.credentials(&client("n1")), &relay, Reason::OtherName).await;
}

#[tokio::test]
async fn adding_a_node_requires_its_own_certificate() {
    let ca = Ca::new("one");
    let mut test_node = tcp_node(2, Some(ca.credentials(&node("n2"))));
    let add = |number| {
        let name = NodeName::new("n4").unwrap();
        let address = String::from("a:1");
        let versions = tenure_core::ledger::Versions::SUPPORTED;
        let write = WriteRequest::Member(MemberRequest::Add {
            name,
            address,
            directory: 4,
            zone: None,
            versions,
        });
        let request = RequestId { process: Incarnation::from_random(77), number };
        ClientFrame { number, request: ClientRequest::Write { request, write } }
    };
    for spec in [client("n4"), node("n3")] {
        let connection =
            dial_node(&test_node, Some(ca.credentials(&spec)), &client_hello()).await.unwrap();
        let packet = Packet::new(&add(1), MAX_HELLO).unwrap();
        write_packet(&mut Stream(connection.conn.clone()), &packet).await.unwrap();
        let mut reader = connection.reader;
        let (response, _) = reader.next::<NodeFrame>().await.unwrap().unwrap();
        let denied =
            matches!(response, NodeFrame::Answer { number: 1, reply: Reply::Denied { .. } });
        assert!(denied, "{spec:?}: {response:?}");
    }
    let connection =
        dial_node(&test_node, Some(ca.credentials(&node("n4"))), &client_hello()).await.unwrap();
    let packet = Packet::new(&add(2), MAX_HELLO).unwrap();
    write_packet(&mut Stream(connection.conn.clone()), &packet).await.unwrap();
    let received = test_node.wait_for_event(|event| match event {
        TransportEvent::ClientFrame { frame, .. } => Some(frame.number),
        _ => None,
    });
    assert_eq!(received.await, 2);
}

#[tokio::test]
async fn dialler_verifies_the_node_certificate() {
    let ca = Ca::new("one");
    let other = Ca::new("two");
    let client_credentials = || Some(ca.credentials(&client("ci")));
    let untrusted = async |spec: &CertSpec, ca: &Ca| {
        let test_node = tcp_node(2, Some(ca.credentials(spec)));
        match dial_node(&test_node, client_credentials(), &client_hello()).await {
            Err(DialError::Untrusted(error)) => {
                let refusals = test_node.transport.refusals();
                eventually("a counter", || refusals.count(Reason::Distrusted) == 1).await;
                error
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(untrusted(&node("n2"), &other).await, TlsError::OtherCa);
    // A client certificate cannot be used as a server certificate.
    assert_eq!(untrusted(&client("n2"), &ca).await, TlsError::NotForNodes);
    let expired = CertSpec { from: -9 * DAY, until: -DAY, ..node("n2") };
    assert!(matches!(untrusted(&expired, &ca).await, TlsError::Expired { .. }));
    let not_yet_valid = CertSpec { from: DAY, until: 9 * DAY, ..node("n2") };
    assert!(matches!(untrusted(&not_yet_valid, &ca).await, TlsError::NotYetValid { .. }));
    // The right CA, and the name of another node.
    let impostor = tcp_node(2, Some(ca.credentials(&node("n3"))));
    let error = dial_node(&impostor, client_credentials(), &client_hello()).await;
    assert!(matches!(error, Err(DialError::IdentityMismatch { .. })), "{error:?}");
}

#[tokio::test]
async fn tls_mismatch_is_reported_to_both_ends() {
    let ca = Ca::new("one");
    let secure = tcp_node(2, Some(ca.credentials(&node("n2"))));
    let plain = tcp_node(3, None);
    let error = dial_node(&secure, None, &client_hello()).await;
    assert!(matches!(error, Err(DialError::Rejected(Rejected::Unencrypted))), "{error:?}");
    assert_eq!(secure.transport.refusals().count(Reason::Unencrypted), 1);

    let error = dial_node(&plain, Some(ca.credentials(&client("ci"))), &client_hello()).await;
    assert!(matches!(error, Err(DialError::Untrusted(TlsError::Plain))), "{error:?}");
    assert_eq!(plain.transport.refusals().count(Reason::Encrypted), 1);

    // On the same host the Unix socket needs no TLS, because only the same user can open it.
    let socket = secure.transport.socket().unwrap().to_owned();
    let options = plain_dial_options();
    let local = dial(Target::Unix(socket.as_ref()), &client_hello(), &options).await.unwrap();
    assert!(local.conn.is_unix());
    // A client that connects with TLS switches to it too.
    let options = DialOptions { credentials: Some(ca.credentials(&client("ci"))), ..options };
    let address = secure.address.to_string();
    let upgraded = dial(Target::Tcp(&address), &client_hello(), &options).await.unwrap();
    assert!(upgraded.conn.is_unix());
}

#[tokio::test]
async fn invalid_tls_handshakes_are_counted() {
    let ca = Ca::new("one");
    let test_node = tcp_node(2, Some(ca.credentials(&node("n2"))));
    let refusals = test_node.transport.refusals();
    let address = test_node.address;
    run_blocking(move || {
        for garbage in [
            [&[TLS_HANDSHAKE_BYTE][..], &[0xff; 64]].concat(),
            // A record of the right kind with nonsense in it.
            [&[TLS_HANDSHAKE_BYTE, 3, 1, 0, 8][..], &[0xee; 8]].concat(),
            b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        ] {
            let mut raw_client = RawClient::connect(address);
            raw_client.send(&garbage);
            raw_client.wait_for_close();
        }
        RawClient::connect(address).send(&[TLS_HANDSHAKE_BYTE, 3, 1]);
    })
    .await;
    eventually("garbage", || refusals.count(Reason::Garbage) == 3).await;
    eventually("vanished", || refusals.count(Reason::Vanished) == 1).await;
    dial_node(&test_node, Some(ca.credentials(&client("ci"))), &client_hello()).await.unwrap();
}

#[tokio::test]
#[ignore = "depends on real time"]
async fn idle_and_trickling_tls_handshakes_time_out() {
    let ca = Ca::new("one");
    let test_node = tcp_node(2, Some(ca.credentials(&node("n2"))));
    let refusals = test_node.transport.refusals();
    let address = test_node.address;
    run_blocking(move || {
        // One handshake that trickles a byte at a time, and one that never starts.
        let mut slow = RawClient::connect(address);
        let mut silent = RawClient::connect(address);
        for byte in [&[TLS_HANDSHAKE_BYTE, 3, 1, 2, 0, 1, 0, 1, 0xfc][..], &[3; 500]].concat() {
            if std::io::Write::write_all(&mut slow.0, &[byte]).is_err() {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        slow.wait_for_close();
        silent.wait_for_close();
    })
    .await;
    eventually("silent", || refusals.count(Reason::Silent) == 2).await;
    assert!(
        dial_node(&test_node, Some(ca.credentials(&client("ci"))), &client_hello()).await.is_ok()
    );
}

#[tokio::test]
async fn plaintext_client_gets_a_plaintext_rejection() {
    let ca = Ca::new("one");
    let test_node = tcp_node(2, Some(ca.credentials(&node("n2"))));
    let address = test_node.address;
    let greeting = run_blocking(move || {
        let mut raw_client = RawClient::connect(address);
        raw_client.hello(&client_hello());
        raw_client.greeting()
    });
    assert_eq!(greeting.await, HelloResponse::Rejected(Rejected::Unencrypted));
}

/// Two nodes, linked over TLS in both directions.
async fn pair(one: Credentials, two: Credentials) -> (TestNode, TestNode) {
    let mut one = tcp_node(1, Some(one));
    let mut two = tcp_node(2, Some(two));
    one.dial(&two);
    two.dial(&one);
    one.wait_peer_up(2).await;
    two.wait_peer_up(1).await;
    one.wait_linked(2).await;
    two.wait_linked(1).await;
    (one, two)
}

#[tokio::test]
async fn frames_stay_in_order_over_tls_under_load() {
    let ca = Ca::new("one");
    let (one, mut two) = pair(ca.credentials(&node("n1")), ca.credentials(&node("n2"))).await;
    // More than the socket buffer holds, but less than the queue limit.
    for number in 0..4000 {
        one.transport.link(node_id(2)).unwrap().push(&numbered_frame(1, 2, number));
        if number % 100 == 99 {
            one.transport.link(node_id(2)).unwrap().flush();
        }
    }
    for number in 0..4000 {
        assert_eq!(two.next_frame_number().await, number);
    }
}

/// Sends in both directions until the second node loses the first. Idle connections are not
/// revalidated.
async fn wait_until_disconnected(one: &TestNode, two: &mut TestNode) {
    let until_down = async {
        loop {
            one.send(node_id(2), &numbered_frame(1, 2, 1));
            two.send(node_id(1), &numbered_frame(2, 1, 1));
            let next = timeout(Duration::from_millis(20), two.events.recv()).await;
            if let Ok(Some(TransportEvent::PeerDown { .. })) = next {
                return;
            }
        }
    };
    timeout(TEST_TIMEOUT, until_down).await.expect("the end of the connections");
}

#[tokio::test]
#[ignore = "depends on real time"]
async fn connection_closes_when_its_certificate_expires() {
    let ca = Ca::new("one");
    let short_lived = CertSpec { until: 3, ..node("n1") };
    let files = ca.issue("short", &short_lived);
    let one = Credentials::load(files).unwrap();
    let (one, mut two) = pair(one, ca.credentials(&node("n2"))).await;
    wait_until_disconnected(&one, &mut two).await;
    let refusals = two.transport.refusals();
    eventually("a counter", || refusals.count(Reason::Expired) > 0).await;
    // The first node comes back with another certificate, without a restart.
    ca.issue("short", &node("n1"));
    two.wait_peer_up(1).await;
    one.assert_reaches(&mut two).await;
}

/// Regression: connections ended with the old certificate, and those of all nodes together when
/// their certificates had been issued together.
#[tokio::test]
#[ignore = "depends on real time"]
async fn connections_outlive_a_certificate_that_was_replaced_in_time() {
    const LIFETIME_SECS: i64 = 6;
    let ca = Ca::new("one");
    let files = ca.issue("short", &CertSpec { until: LIFETIME_SECS, ..node("n1") });
    let test_ends_at = from_now(LIFETIME_SECS + 1);
    let one = Credentials::load(files).unwrap();
    let (mut one, mut two) = pair(one, ca.credentials(&node("n2"))).await;
    ca.issue("short", &node("n1"));
    while clock::wall_time() < test_ends_at {
        one.send(node_id(2), &numbered_frame(1, 2, 1));
        two.send(node_id(1), &numbered_frame(2, 1, 1));
        sleep(Duration::from_millis(20)).await;
        for test_node in [&mut one, &mut two] {
            while let Ok(event) = test_node.events.try_recv() {
                assert!(!matches!(event, TransportEvent::PeerDown { .. }), "{event:?}");
            }
        }
    }
    assert_eq!(two.transport.refusals().count(Reason::Expired), 0);
}

#[tokio::test]
async fn ca_can_be_rotated_while_nodes_are_connected() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let first = old.issue("n1", &node("n1"));
    let second = old.issue("n2", &node("n2"));
    let load = |files: &Files| Credentials::load(files.clone()).unwrap();
    let (one, mut two) = pair(load(&first), load(&second)).await;
    let write_ca_files = |text: &str| {
        for files in [&first, &second] {
            std::fs::write(&files.ca, text).unwrap();
        }
    };
    let renew = |files: &Files, name: &str| {
        let fresh = new.issue(name, &node(name));
        std::fs::copy(fresh.key, &files.key).unwrap();
        std::fs::copy(fresh.cert, &files.cert).unwrap();
    };
    write_ca_files(&format!("{}{}", new.pem(), old.pem()));
    one.assert_reaches(&mut two).await;
    // Renew one node at a time, so certificates from both CAs are in use meanwhile.
    renew(&first, "n1");
    let both = old.issue("both", &client("both"));
    std::fs::write(&both.ca, format!("{}{}", new.pem(), old.pem())).unwrap();
    assert!(dial_node(&one, Some(load(&both)), &client_hello()).await.is_ok());
    one.assert_reaches(&mut two).await;
    renew(&second, "n2");
    // Remove the old CA: a node that connected with a certificate from it is disconnected, and
    // reconnects with the new one.
    write_ca_files(&new.pem());
    // A handshake starts the reload, but does not wait for a slow one.
    let refused =
        async { while dial_node(&two, Some(load(&both)), &client_hello()).await.is_ok() {} };
    timeout(TEST_TIMEOUT, refused).await.expect("a refusal of the old CA");
    wait_until_disconnected(&one, &mut two).await;
    two.wait_peer_up(1).await;
    one.assert_reaches(&mut two).await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// For any slice sizes and however small the socket buffer, exactly the written bytes arrive,
    /// and none wait for a further write.
    #[test]
    #[ignore = "slow"]
    fn tls_stream_delivers_all_bytes_for_any_slice_sizes(pieces in prop::collection::vec(1_usize..60_000, 1..40), pause in 0_u64..3) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(super::streams::assert_round_trip(pieces, pause));
    }
}
