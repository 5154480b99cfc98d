//! Node selection among several addresses.

use std::time::{Duration, Instant};

use tenure_core::ClusterId;
use tenure_test_support::free_address;

use super::{Behaviour, MockNode, connect, patient_options, responsive};
use crate::{
    client::{Client, ClientError, ClientEvent, ClientOptions, Endpoint, RenewalOutcome},
    transport::{
        NodeIdentity,
        tests::{CLUSTER, TEST_TIMEOUT, eventually, identity},
    },
    wire::{ClientRequest, HostIdentity, Reply},
};

const OTHER_CLUSTER: ClusterId = ClusterId::new(0xc2);

fn foreign_node(id: u64, address: &str) -> MockNode {
    let identity = NodeIdentity { cluster: OTHER_CLUSTER, ..identity(id, id * 10) };
    MockNode::with_identity(identity, address, responsive())
}

fn mentions_both_clusters(text: &str) -> bool {
    text.contains(&CLUSTER.to_string()) && text.contains(&OTHER_CLUSTER.to_string())
}

#[tokio::test]
async fn two_clusters_behind_one_url_are_refused_with_both_named() {
    let one = MockNode::start(1, responsive());
    let other = foreign_node(2, "127.0.0.1:0");
    for pair in [[&one, &other], [&other, &one]] {
        let endpoints = pair.map(MockNode::endpoint).to_vec();
        let error = Client::connect(endpoints, patient_options()).await.unwrap_err();
        assert!(matches!(error, ClientError::Url { .. }), "{error}");
        let text = error.to_string();
        assert!(mentions_both_clusters(&text) && text.contains("?cluster="), "{text}");
        assert!(text.contains(&one.address) && text.contains(&other.address), "{text}");
        for cluster in [CLUSTER, OTHER_CLUSTER] {
            let options = ClientOptions { cluster: Some(cluster), ..patient_options() };
            let client = connect(&pair, options).await;
            assert_eq!(client.connected().unwrap().cluster, cluster);
        }
    }
}

#[tokio::test]
async fn minority_foreign_node_is_skipped() {
    let one = MockNode::start(1, responsive());
    let two = MockNode::start(2, responsive());
    let other = foreign_node(3, "127.0.0.1:0");
    let client = connect(&[&other, &one, &two], patient_options()).await;
    assert_eq!(client.connected().unwrap().cluster, CLUSTER);
    one.stop().await;
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
    assert_eq!(client.connected().unwrap().id.get(), 2);
}

#[tokio::test]
async fn late_second_cluster_disconnects_client_until_it_is_gone() {
    let one = MockNode::start(1, responsive());
    let address = free_address();
    let endpoint = Endpoint::Tcp(address.clone());
    let client = Client::connect(vec![one.endpoint(), endpoint], patient_options()).await.unwrap();
    let mut events = client.subscribe_raw();
    let foreign = foreign_node(2, &address);
    let disconnected = tokio::time::timeout(TEST_TIMEOUT, async {
        loop {
            if let Some(ClientEvent::Disconnected { why: reason }) = events.recv().await {
                break reason;
            }
        }
    });
    let reason = disconnected.await.unwrap();
    assert!(mentions_both_clusters(&reason), "{reason}");
    foreign.stop().await;
    eventually("the first cluster", || client.connected().is_some()).await;
    assert_eq!(client.connected().unwrap().cluster, CLUSTER);
}

fn remote_node(id: u64) -> MockNode {
    let host = HostIdentity { boot: String::from("another machine"), pid_namespace: 1, pid: 1 };
    MockNode::with_identity(
        NodeIdentity { host, ..identity(id, id * 10) },
        "127.0.0.1:0",
        responsive(),
    )
}

#[tokio::test]
async fn client_prefers_and_returns_to_local_node() {
    let remote = remote_node(1);
    let local = MockNode::start_at(2, &free_address(), responsive());
    let address = local.address.clone();
    let client = connect(&[&remote, &local], patient_options()).await;
    let connected_id = || client.connected().map(|node| node.id.get());
    assert_eq!(connected_id(), Some(2));
    local.stop().await;
    eventually("the other machine", || connected_id() == Some(1)).await;
    let _local = MockNode::start_at(2, &address, responsive());
    eventually("the return to the local node", || connected_id() == Some(2)).await;
}

/// Responds to pings, but to nothing that needs a quorum.
fn partitioned() -> Behaviour {
    Box::new(|frame, _| matches!(frame.request, ClientRequest::Ping).then_some(Reply::Pong))
}

#[tokio::test]
async fn late_response_fails_over_to_node_with_quorum() {
    let nodes = [
        MockNode::start(1, partitioned()),
        MockNode::start(2, partitioned()),
        MockNode::start(3, responsive()),
    ];
    let client = connect(&[&nodes[0], &nodes[1], &nodes[2]], patient_options()).await;
    let session = tenure_core::SessionId { process: client.process(), number: 1 };
    let renewing = tokio::spawn({
        let client = client.clone();
        async move { client.renew(session).await }
    });
    eventually("the request", || nodes[0].requests().len() == 1).await;
    let started_at = Instant::now();
    while !renewing.is_finished() {
        client.set_late(true);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(
        renewing.await.unwrap().unwrap(),
        RenewalOutcome::Renewed,
        "{:?}",
        started_at.elapsed()
    );
    assert_eq!(client.connected().unwrap().id.get(), 3);
}

/// Packet loss delays some responses, whereas overload delays all of them.
#[tokio::test]
#[ignore = "depends on real time"]
async fn timely_response_resets_failover_backoff() {
    let nodes = [MockNode::start(1, partitioned()), MockNode::start(2, partitioned())];
    let client = connect(&[&nodes[0], &nodes[1]], patient_options()).await;
    let time_until_attempts = async |count: usize| {
        let started_at = Instant::now();
        while nodes.iter().map(MockNode::failover_attempts).sum::<usize>() < count {
            client.set_late(true);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        started_at.elapsed()
    };
    // Attempts back off, to avoid adding load to an overloaded cluster.
    let first_four_attempts = time_until_attempts(4).await;
    assert!(first_four_attempts >= Duration::from_millis(875), "{first_four_attempts:?}");
    // The late response arrives, and the next one is on time.
    client.set_late(false);
    client.set_late(false);
    let fifth_attempt = time_until_attempts(5).await;
    assert!(
        fifth_attempt < first_four_attempts / 2,
        "{fifth_attempt:?} after {first_four_attempts:?}"
    );
}
