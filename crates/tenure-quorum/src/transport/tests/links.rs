//! Links between nodes: ordering, disconnects, reconnects and frame loss.

use std::{collections::BTreeMap, time::Duration};

use tenure_core::{
    Incarnation, NodeName, WallTime,
    ledger::{Command, Ledger, MemberChange, Role},
};
use tenure_test_support::free_address;
use tokio::time::{Instant, sleep, timeout};

use super::{
    HOUR, TestNode, eventually, identity, members, node_id, number_of, numbered_frame,
    patient_config,
};
use crate::transport::{Reason, TransportConfig, TransportEvent};

#[tokio::test]
async fn frames_arrive_in_order_also_when_the_driver_is_slow() {
    let (one, mut two) = TestNode::pair().await;
    let count = 3000;
    for number in 0..count {
        one.send(node_id(2), &numbered_frame(1, 2, number));
    }
    for expected in 0..count {
        assert_eq!(two.next_frame_number().await, expected);
        if expected % 1000 == 0 {
            sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test]
async fn pushed_frames_are_sent_on_flush() {
    let (one, mut two) = TestNode::pair().await;
    let link = one.transport.link(node_id(2)).unwrap();
    for number in 0..200 {
        link.push(&numbered_frame(1, 2, number));
    }
    let early_frame = timeout(Duration::from_millis(50), two.next_frame_number()).await;
    assert!(early_frame.is_err(), "pushed frames wait for the flush");
    link.flush();
    for expected in 0..200 {
        assert_eq!(two.next_frame_number().await, expected);
    }
}

#[tokio::test]
async fn a_connection_is_not_read_further_while_the_driver_holds_its_frames() {
    let (one, mut two) = TestNode::pair().await;
    let mut big = numbered_frame(1, 2, 0);
    big.body = tenure_replica::PeerBody::Writes(vec![tenure_replica::ForwardedWrite {
        request: tenure_core::RequestId { process: Incarnation::from_random(1), number: 1 },
        at: WallTime::from_micros(0),
        write: tenure_replica::WriteRequest::Member(tenure_replica::MemberRequest::Add {
            name: NodeName::new("x").unwrap(),
            address: "a".repeat(1 << 20),
            directory: 1,
            zone: None,
            versions: tenure_core::ledger::Versions::SUPPORTED,
        }),
    }]);
    for _ in 0..16 {
        one.send(node_id(2), &big);
    }
    let mut held_frames = Vec::new();
    while held_frames.len() < 2 {
        let event = two.next().await;
        held_frames.extend(matches!(event, TransportEvent::PeerFrame { .. }).then_some(event));
    }
    while let Ok(Some(event)) = timeout(Duration::from_millis(300), two.events.recv()).await {
        held_frames.extend(matches!(event, TransportEvent::PeerFrame { .. }).then_some(event));
    }
    assert!(held_frames.len() <= 4, "{} MiB were taken in", held_frames.len());
    held_frames.clear();
    let mut frame_count = 0;
    while frame_count < 8 {
        frame_count += u32::from(matches!(two.next().await, TransportEvent::PeerFrame { .. }));
    }
}

#[tokio::test]
async fn peer_down_follows_the_last_frame() {
    let (one, mut two) = TestNode::pair().await;
    two.transport.set_peers(BTreeMap::new());
    for number in 0..100 {
        one.send(node_id(2), &numbered_frame(1, 2, number));
    }
    // Every frame fits into the socket, so all have left this process by now.
    drop(one);
    let mut frame_count = 0;
    loop {
        match two.next().await {
            TransportEvent::PeerFrame { frame, .. } => {
                assert_eq!(number_of(&frame), frame_count);
                frame_count += 1;
            }
            TransportEvent::PeerDown { id, incarnation, proven } => {
                assert_eq!((id, incarnation), (node_id(1), Incarnation::from_random(1000)));
                assert!(!proven, "this very process is alive");
                break;
            }
            _ => {}
        }
    }
    assert_eq!(frame_count, 100);
}

#[tokio::test]
async fn local_nodes_switch_to_the_unix_socket_and_hold_a_pidfd() {
    let (one, two) = TestNode::pair().await;
    assert!(one.transport.can_prove_death(node_id(2)));
    assert!(two.transport.can_prove_death(node_id(1)));
}

#[tokio::test]
async fn without_local_proof_nodes_stay_with_tcp() {
    let settings = TransportConfig { local_proof: false, ..patient_config() };
    let mut one = TestNode::with_config(identity(1, 1), settings.clone(), "127.0.0.1:0");
    let mut two = TestNode::with_config(identity(2, 2), settings, "127.0.0.1:0");
    one.dial(&two);
    two.wait_peer_up(1).await;
    one.assert_reaches(&mut two).await;
    assert!(!two.transport.can_prove_death(node_id(1)));
    assert!(!one.transport.can_prove_death(node_id(2)));
}

#[tokio::test]
async fn restarted_node_reconnects_without_waiting_for_a_timeout() {
    let address = free_address();
    let config = TransportConfig { limit: HOUR, ..patient_config() };
    let mut one = TestNode::with_config(identity(1, 1), config, "127.0.0.1:0");
    let mut two = TestNode::with_config(identity(2, 2), patient_config(), &address);
    one.dial(&two);
    two.dial(&one);
    one.wait_linked(2).await;
    two.wait_linked(1).await;
    drop(two);
    let is_peer_down =
        |event: &TransportEvent| matches!(event, TransportEvent::PeerDown { .. }).then_some(());
    one.wait_for_event(is_peer_down).await;
    let mut two = TestNode::with_config(identity(2, 2002), patient_config(), &address);
    one.wait_peer_up(2).await;
    one.assert_reaches(&mut two).await;
}

#[tokio::test]
async fn address_of_the_wrong_node_is_not_used() {
    let mut one = TestNode::start(1);
    let other = TestNode::start(3);
    one.transport.set_peers(BTreeMap::from([(node_id(2), other.address.to_string())]));
    let refusals = one.transport.refusals();
    eventually("a response from the wrong node", || refusals.count(Reason::Misdialled) > 0).await;
    assert!(!one.transport.link(node_id(2)).unwrap().is_up());
}

#[tokio::test]
async fn changed_address_is_dialled_and_removed_peer_is_disconnected() {
    let mut one = TestNode::start(1);
    one.transport.set_peers(BTreeMap::from([(node_id(2), String::from("127.0.0.1:1"))]));
    let mut two = TestNode::start(2);
    one.dial(&two);
    one.assert_reaches(&mut two).await;
    one.transport.set_peers(BTreeMap::new());
    let is_peer_down =
        |event: &TransportEvent| matches!(event, TransportEvent::PeerDown { .. }).then_some(());
    two.wait_for_event(is_peer_down).await;
    one.wait_for_event(is_peer_down).await;
}

#[tokio::test]
async fn idle_node_is_disconnected() {
    let settings = TransportConfig {
        limit: Duration::from_millis(100),
        local_proof: false,
        ..patient_config()
    };
    let mut one = TestNode::with_config(identity(1, 1), settings.clone(), "127.0.0.1:0");
    let mut two = TestNode::with_config(identity(2, 2), settings, "127.0.0.1:0");
    let started = Instant::now();
    one.dial(&two);
    let is_peer_down =
        |event: &TransportEvent| matches!(event, TransportEvent::PeerDown { .. }).then_some(());
    two.wait_for_event(is_peer_down).await;
    assert!(started.elapsed() >= Duration::from_millis(200), "{:?}", started.elapsed());
    assert!(two.transport.refusals().count(Reason::Silent) > 0);
    // The link comes back by itself.
    one.assert_reaches(&mut two).await;
}

/// A learner and a voter that does not lead the quorum exchange no frames.
#[tokio::test]
async fn non_voter_may_be_idle() {
    let limit = Duration::from_millis(50);
    let settings = TransportConfig { limit, local_proof: false, ..patient_config() };
    let mut voter = TestNode::with_config(identity(1, 1), settings.clone(), "127.0.0.1:0");
    let mut learner = TestNode::with_config(identity(2, 2), settings, "127.0.0.1:0");
    let mut ledger = Ledger::new(members(1, None));
    let add_learner = MemberChange::Add {
        id: node_id(2),
        name: NodeName::new("n2").unwrap(),
        address: String::from("a:1"),
        directory: 200,
        role: Role::Learner,
        zone: None,
    };
    ledger.apply(None, WallTime::from_micros(1), Command::Member(add_learner));
    for node in [&voter, &learner] {
        node.transport.set_members(ledger.members());
    }
    voter.dial(&learner);
    learner.dial(&voter);
    voter.assert_reaches(&mut learner).await;
    learner.assert_reaches(&mut voter).await;
    let timeout_count = |node: &TestNode| node.transport.refusals().count(Reason::Silent);
    sleep(limit * 8).await;
    assert_eq!((timeout_count(&voter), timeout_count(&learner)), (0, 0));
    // Once both are voters, the idle timeout also applies to their existing connections.
    for node in [&voter, &learner] {
        node.transport.set_members(&members(2, None));
    }
    eventually("the idle timeout", || timeout_count(&voter) > 0 && timeout_count(&learner) > 0)
        .await;
}

#[tokio::test]
async fn peer_host_name_is_resolved() {
    let mut one = TestNode::start(1);
    let mut two = TestNode::start(2);
    let address = format!("localhost:{}", two.address.port());
    one.transport.set_peers(BTreeMap::from([(node_id(2), address)]));
    one.assert_reaches(&mut two).await;
}

/// A restarting node dials its peers shortly before it responds to them.
#[tokio::test]
#[ignore = "depends on real time"]
async fn incoming_connection_during_a_failing_dial_skips_the_backoff() {
    let mut one = TestNode::start(1);
    let placeholder = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = placeholder.local_addr().unwrap().to_string();
    one.transport.set_peers(BTreeMap::from([(node_id(2), address)]));
    // Fail attempts until the retry delay has grown to half a second.
    let mut started = Instant::now();
    for _ in 0..8 {
        drop(placeholder.accept().await.unwrap());
        started = Instant::now();
    }
    let pending_attempt = placeholder.accept().await.unwrap();
    let normal_delay = started.elapsed();
    let mut two = TestNode::start(2);
    two.dial(&one);
    one.wait_peer_up(2).await;
    drop(pending_attempt);
    let started = Instant::now();
    placeholder.accept().await.unwrap();
    let waited = started.elapsed();
    assert!(waited < normal_delay / 2, "{waited:?}, and {normal_delay:?} before");
}
