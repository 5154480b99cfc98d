//! Links whose connections a firewall drops silently.

use std::{collections::BTreeMap, time::Duration};

use tenure_core::Incarnation;
use tenure_test_support::proxy::Proxy;
use tokio::time::{Instant, sleep, timeout};

use super::{TEST_TIMEOUT, TestNode, eventually, identity, node_id, number_of, numbered_frame};
use crate::transport::{TransportConfig, TransportEvent};

/// The existing connections are neither forwarded nor closed. New ones work.
fn drop_connections(firewall: &Proxy) {
    firewall.cut_connections(0..firewall.connection_count());
}

/// Two nodes that act as if on separate hosts, and the firewall in front of each.
async fn pair(base_timeout: Duration) -> ([TestNode; 2], [Proxy; 2]) {
    let settings =
        TransportConfig { limit: base_timeout, local_proof: false, ..TransportConfig::default() };
    let mut one = TestNode::with_config(identity(1, 1), settings.clone(), "127.0.0.1:0");
    let mut two = TestNode::with_config(identity(2, 2), settings, "127.0.0.1:0");
    let firewalls = [&one, &two].map(|node| Proxy::start(node.address.port()).unwrap());
    let address = |index: usize| format!("127.0.0.1:{}", firewalls[index].port());
    one.transport.set_peers(BTreeMap::from([(node_id(2), address(1))]));
    two.transport.set_peers(BTreeMap::from([(node_id(1), address(0))]));
    one.assert_reaches(&mut two).await;
    two.assert_reaches(&mut one).await;
    ([one, two], firewalls)
}

/// Whether this frame arrived since the last call. Panics on `PeerDown`.
fn has_received(node: &mut TestNode, number: u64) -> bool {
    let mut received = false;
    while let Ok(event) = node.events.try_recv() {
        match event {
            TransportEvent::PeerFrame { frame, .. } => received |= number_of(&frame) == number,
            TransportEvent::PeerDown { id, .. } => panic!("node {id} was reported down"),
            _ => {}
        }
    }
    received
}

#[tokio::test]
async fn suspect_link_is_replaced_before_it_times_out() {
    // The replacement starts within a second, and the idle timeout is eight.
    let ([one, mut two], firewalls) = pair(Duration::from_secs(4)).await;
    firewalls.iter().for_each(drop_connections);
    eventually("a frame on a new connection", || {
        one.transport.mark_suspect(node_id(2));
        if firewalls[1].connection_count() > 1 {
            one.send(node_id(2), &numbered_frame(1, 2, 5));
        }
        has_received(&mut two, 5)
    })
    .await;
}

#[tokio::test]
#[ignore = "depends on real time"]
async fn suspect_link_is_replaced_in_both_directions_without_peer_down() {
    let base_timeout = Duration::from_millis(500);
    let ([mut one, mut two], firewalls) = pair(base_timeout).await;
    firewalls.iter().for_each(drop_connections);
    let started_at = Instant::now();
    let mut forward = false;
    let mut backward = false;
    let exchange = async {
        // Run long enough for the dropped connections to time out.
        while !(forward && backward) || started_at.elapsed() < base_timeout * 3 {
            if !(forward && backward) {
                // Only this node marks the link as suspect; the other must infer it.
                one.transport.mark_suspect(node_id(2));
            }
            one.send(node_id(2), &numbered_frame(1, 2, 5));
            two.send(node_id(1), &numbered_frame(2, 1, 6));
            sleep(Duration::from_millis(10)).await;
            forward |= has_received(&mut two, 5);
            backward |= has_received(&mut one, 6);
        }
    };
    timeout(TEST_TIMEOUT, exchange).await.expect("a new connection in both directions");
}

/// Both ends replace their connections at the same time.
#[tokio::test]
#[ignore = "depends on real time"]
async fn link_survives_when_both_ends_suspect_it() {
    let ([mut one, mut two], firewalls) = pair(Duration::from_millis(200)).await;
    let replaced = async {
        while firewalls.iter().any(|firewall| firewall.connection_count() < 4) {
            one.transport.mark_suspect(node_id(2));
            two.transport.mark_suspect(node_id(1));
            sleep(Duration::from_millis(5)).await;
            has_received(&mut one, 0);
            has_received(&mut two, 0);
        }
    };
    timeout(TEST_TIMEOUT, replaced).await.expect("three other connections in each direction");
    one.assert_reaches(&mut two).await;
    two.assert_reaches(&mut one).await;
}

/// A second process that claims to be node 2.
fn duplicate_node(base_timeout: Duration, target: &TestNode) -> TestNode {
    let settings =
        TransportConfig { limit: base_timeout, local_proof: false, ..TransportConfig::default() };
    let mut other = TestNode::with_config(identity(2, 22), settings, "127.0.0.1:0");
    other.transport.set_peers(BTreeMap::from([(node_id(1), target.address.to_string())]));
    other
}

/// Simulates a host reboot, after which the old connections are never closed.
#[tokio::test]
#[ignore = "depends on real time"]
async fn idle_process_is_replaced_by_a_new_one_with_its_node_id() {
    let base_timeout = Duration::from_secs(2);
    let ([mut one, two], firewalls) = pair(base_timeout).await;
    firewalls.iter().for_each(drop_connections);
    drop(two);
    let started_at = Instant::now();
    let _next = duplicate_node(base_timeout, &one);
    let next = Incarnation::from_random(22);
    one.wait_for_event(|event| match event {
        TransportEvent::PeerUp { incarnation, .. } => (*incarnation == next).then_some(()),
        _ => None,
    })
    .await;
    // The idle timeout alone would take longer than this.
    assert!(started_at.elapsed() < base_timeout * 2, "{:?}", started_at.elapsed());
}

#[tokio::test]
#[ignore = "depends on real time"]
async fn active_process_is_not_replaced_by_a_duplicate() {
    let base_timeout = Duration::from_secs(1);
    let ([mut one, two], _firewalls) = pair(base_timeout).await;
    let mut other = duplicate_node(base_timeout, &one);
    let started_at = Instant::now();
    let mut rejection_count = 0;
    let competing = async {
        while rejection_count < 3 || started_at.elapsed() < base_timeout {
            two.send(node_id(1), &numbered_frame(2, 1, 1));
            sleep(Duration::from_millis(10)).await;
            // The first node sees no end of its connection: `has_received` would panic.
            has_received(&mut one, 0);
            while let Ok(event) = other.events.try_recv() {
                rejection_count += u32::from(matches!(event, TransportEvent::Rejected { .. }));
            }
        }
    };
    timeout(TEST_TIMEOUT, competing).await.expect("three refusals");
}

/// Simulates a frozen host, whose kernel still accepts connections.
#[tokio::test]
#[ignore = "depends on real time"]
async fn only_one_replacement_connection_is_pending_at_a_time() {
    let ([one, _two], [_other, firewall]) = pair(Duration::from_secs(2)).await;
    firewall.cut_connections(firewall.connection_count()..u32::MAX);
    let suspecting = async {
        loop {
            one.transport.mark_suspect(node_id(2));
            sleep(Duration::from_millis(10)).await;
        }
    };
    let watching = async {
        eventually("another connection", || firewall.connection_count() == 2).await;
        sleep(Duration::from_secs(1)).await;
    };
    tokio::select! {
        () = suspecting => {}
        () = watching => {}
    }
    assert_eq!(firewall.connection_count(), 2);
    assert!(
        one.transport.link(node_id(2)).unwrap().is_up(),
        "the current connection is kept meanwhile"
    );
}
