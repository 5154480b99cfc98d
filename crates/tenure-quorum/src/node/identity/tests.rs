//! Tests of how a node determines its identity at startup.

use std::{io::ErrorKind, net::TcpListener, path::Path};

use tenure_core::{ClusterId, NodeId};
use tenure_replica::RaftRole;
use tenure_test_support::free_address;
use tokio::time::timeout;

use super::*;
use crate::{
    node::{Node, Notice},
    storage::replaced_clusters,
    transport::{
        self,
        handshake::{DialError, DialOptions, Target, dial},
        tests::TEST_TIMEOUT,
    },
    wire::Rejected,
};

async fn start(root: &Path, name: &NodeName, listen: &str, start: Start) -> Node {
    let (name, data_dir) = (name.clone(), root.join(name.as_str()));
    Node::start(NodeConfig::new(name, data_dir, listen.to_owned(), start)).await.unwrap()
}

/// Waits for the first matching notice.
async fn wait_for_notice(node: &mut Node, predicate: impl Fn(&Notice) -> bool) -> Notice {
    let mut notices = node.notices().unwrap();
    let matching = async {
        loop {
            let notice = notices.recv().await.unwrap();
            if predicate(&notice) {
                return notice;
            }
        }
    };
    timeout(TEST_TIMEOUT, matching).await.expect("the notice arrives in time")
}

/// Regression: only the recovered node told old nodes that their cluster was replaced. Once it
/// was lost, no node did.
#[tokio::test]
async fn joining_node_learns_replaced_cluster_ids() {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let [one, two] = ["one", "two"].map(|name| NodeName::new(name).unwrap());
    let peers = vec![(one.clone(), address.clone())];
    let replaces = [ClusterId::new(5), ClusterId::new(6)];
    let identity = Identity {
        cluster: cluster_id(&peers, None),
        node: NodeId::new(1).unwrap(),
        name: one.clone(),
        directory: 7,
    };
    let mut directory = DataDir::open(root.path().join("one"), None).unwrap();
    directory.join(identity, &replaces, None).unwrap();
    drop(directory);
    let bootstrap = Start::Found { peers, cluster: None };
    let _first = start(root.path(), &one, &address, bootstrap).await;
    let contacts = vec![address.clone()];
    let _second = start(root.path(), &two, "127.0.0.1:0", Start::Join { contacts }).await;
    assert_eq!(replaced_clusters(&root.path().join("two")), replaces);
}

/// Regression: when all nodes restarted with `--join`, they deadlocked waiting for each other.
#[tokio::test]
async fn restarted_member_with_log_dials_no_contact() {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let one = NodeName::new("one").unwrap();
    let bootstrap = Start::Found { peers: vec![(one.clone(), address.clone())], cluster: None };
    let mut node = start(root.path(), &one, &address, bootstrap).await;
    node.commits().unwrap().recv().await.unwrap();
    node.stop();
    let silent_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    silent_listener.set_nonblocking(true).unwrap();
    let contacts = vec![silent_listener.local_addr().unwrap().to_string()];
    let _restarted = start(root.path(), &one, &address, Start::Join { contacts }).await;
    assert_eq!(silent_listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

/// Builds a two-node cluster, wipes the first node, and returns the second.
async fn cluster_with_wiped_founder(root: &Path, one: &NodeName, address: &str) -> Node {
    let peers = vec![(one.clone(), address.to_owned())];
    let first = start(root, one, address, Start::Found { peers, cluster: None }).await;
    let join_cluster = Start::Join { contacts: vec![address.to_owned()] };
    let mut second = start(root, &NodeName::new("two").unwrap(), "127.0.0.1:0", join_cluster).await;
    // The second node has the log, and a vote.
    wait_for_notice(&mut second, |notice| {
        matches!(notice, Notice::Role { role: RaftRole::Follower, .. })
    })
    .await;
    first.stop();
    std::fs::remove_dir_all(root.join(one.as_str())).unwrap();
    second
}

async fn assert_stops_as_excluded(mut node: Node) {
    let stop_event =
        wait_for_notice(&mut node, |notice| matches!(notice, Notice::Stopped { .. })).await;
    assert!(node.is_outside() && format!("{stop_event:?}").contains("--join"), "{stop_event:?}");
    let why = timeout(TEST_TIMEOUT, node.stopped()).await.ok();
    assert_eq!(stop_event, Notice::Stopped { why });
}

/// Regression: the node founded a second cluster, with the id of the first, and led there.
#[tokio::test]
async fn wiped_founder_does_not_refound_grown_cluster() {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let one = NodeName::new("one").unwrap();
    let second = cluster_with_wiped_founder(root.path(), &one, &address).await;
    let bootstrap = Start::Found { peers: vec![(one.clone(), address.clone())], cluster: None };
    let restarted = start(root.path(), &one, &address, bootstrap).await;
    assert_ne!(restarted.cluster(), second.cluster());
    assert_stops_as_excluded(restarted).await;
}

/// Regression: a cluster founded by mistake, at an address that no node dialled, took
/// precedence over `--join`.
#[tokio::test]
async fn join_stops_node_in_accidentally_founded_cluster() {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let other_address = free_address();
    let one = NodeName::new("one").unwrap();
    let second = cluster_with_wiped_founder(root.path(), &one, &address).await;
    let bootstrap =
        Start::Found { peers: vec![(one.clone(), other_address.clone())], cluster: None };
    let mut accidental_founder = start(root.path(), &one, &other_address, bootstrap).await;
    accidental_founder.commits().unwrap().recv().await.unwrap();
    accidental_founder.stop();
    let join_cluster = Start::Join { contacts: vec![second.address().to_owned()] };
    assert_stops_as_excluded(start(root.path(), &one, &address, join_cluster).await).await;
}

/// Regression: a founder that had lost its disk and rejoined still had `--peers`. It tried to
/// found a cluster in which it had no vote, and failed to start.
#[tokio::test]
async fn rejoined_founder_discovers_peers_from_peer_list() {
    let root = tempfile::tempdir().unwrap();
    let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [one, two] = ["one", "two"].map(|name| NodeName::new(name).unwrap());
    let other_address = other.local_addr().unwrap().to_string();
    let own_address = free_address();
    let peers = vec![(one, other_address), (two.clone(), own_address.clone())];
    let cluster = cluster_id(&peers, None);
    let node = NodeId::new(3).unwrap();
    let name = two.clone();
    let mut data_dir = DataDir::open(root.path().join("two"), None).unwrap();
    data_dir.join(Identity { cluster, node, name, directory: 7 }, &[], None).unwrap();
    drop(data_dir);
    let _restarted =
        start(root.path(), &two, &own_address, Start::Found { peers, cluster: None }).await;
    timeout(TEST_TIMEOUT, other.accept()).await.expect("it asks the other founder").unwrap();
}

/// Regression: the member tried only once. If that failed, it stayed live but never ready, and
/// logged nothing.
#[tokio::test]
async fn member_without_log_retries_discovery() {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let [one, two, three] = ["one", "two", "three"].map(|name| NodeName::new(name).unwrap());
    let bootstrap = || Start::Found { peers: vec![(one.clone(), address.clone())], cluster: None };
    let first = start(root.path(), &one, &address, bootstrap()).await;
    // Both stopped right after joining. They restart at new addresses, so no node can dial
    // them.
    let mut old_listeners = Vec::new();
    for (directory, name) in (1..).zip([&two, &three]) {
        let old_listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let request = MemberRequest::Add {
            name: name.clone(),
            address: old_listener.local_addr().unwrap().to_string(),
            directory,
            zone: None,
            versions: Versions::SUPPORTED,
        };
        let outcome = first.client().write(WriteRequest::Member(request)).await.unwrap();
        let Outcome::Member { id } = outcome else { panic!("{outcome:?}") };
        let cluster = first.cluster();
        let name = name.clone();
        let mut data_dir = DataDir::open(root.path().join(name.as_str()), None).unwrap();
        data_dir.join(Identity { cluster, node: id, name, directory }, &[], None).unwrap();
        old_listeners.push(old_listener);
    }
    first.stop();
    let contacts = vec![address.clone()];
    let second = start(root.path(), &two, "127.0.0.1:0", Start::Join { contacts }).await;
    // The third node's only contact has no log either, until the first node is back.
    let contacts = vec![second.address().to_owned()];
    let third = start(root.path(), &three, "127.0.0.1:0", Start::Join { contacts }).await;
    let _first = start(root.path(), &one, &address, bootstrap()).await;
    for node in &mut [second, third] {
        wait_for_notice(node, |notice| matches!(notice, Notice::Role { leader: Some(_), .. }))
            .await;
    }
}

/// A founder that lost its disk and was restarted with --peers has its old id but no log.
#[tokio::test]
async fn node_without_log_stops_if_voter_or_removed() {
    let root = tempfile::tempdir().unwrap();
    let address = free_address();
    let one = NodeName::new("one").unwrap();
    let bootstrap = Start::Found { peers: vec![(one.clone(), address.clone())], cluster: None };
    let founder = start(root.path(), &one, &address, bootstrap).await;
    let removed = NodeId::new(9).unwrap();
    for (id, expected) in [(founder.id(), "must not vote"), (removed, "was removed")] {
        let node_root = root.path().join(id.to_string());
        let mut data_dir = DataDir::open(node_root.join("one"), None).unwrap();
        data_dir.create_identity(founder.cluster(), id, one.clone(), 7).unwrap();
        drop(data_dir);
        let join_cluster = Start::Join { contacts: vec![address.clone()] };
        let mut node = start(&node_root, &one, "127.0.0.1:0", join_cluster).await;
        let stop_event =
            wait_for_notice(&mut node, |notice| matches!(notice, Notice::Stopped { .. })).await;
        assert!(format!("{stop_event:?}").contains(expected), "{stop_event:?}");
    }
}

/// The node may have forgotten its last vote, and a lagging voter would count a second one.
#[tokio::test]
async fn node_without_log_rejects_peers_until_role_is_known() {
    let root = tempfile::tempdir().unwrap();
    let [own_identity, other_identity] = [("one", 1), ("two", 2)].map(|(name, id)| Identity {
        cluster: ClusterId::new(1),
        node: NodeId::new(id).unwrap(),
        name: NodeName::new(name).unwrap(),
        directory: id,
    });
    let mut data_dir = DataDir::open(root.path().join("one"), None).unwrap();
    data_dir.join(own_identity.clone(), &[], None).unwrap();
    drop(data_dir);
    let silent_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let join_cluster =
        Start::Join { contacts: vec![silent_listener.local_addr().unwrap().to_string()] };
    let node = start(root.path(), &own_identity.name, "127.0.0.1:0", join_cluster).await;
    let hello = transport::NodeIdentity::of(&other_identity).unwrap().hello();
    let dial_options = DialOptions {
        timeout: TEST_TIMEOUT,
        idle_timeout: TEST_TIMEOUT,
        local_proof: false,
        credentials: None,
        address_index: 0,
    };
    let error = dial(Target::Tcp(node.address()), &hello, &dial_options).await.unwrap_err();
    assert!(matches!(error, DialError::Rejected(Rejected::NoLog { .. })), "{error}");
}
