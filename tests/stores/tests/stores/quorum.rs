//! Tenure's own quorum: three nodes in this process.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use tenure_core::NodeName;
use tenure_quorum::node::{Node, NodeConfig, Start};
use tenure_testkit::{
    proxy::Proxy,
    servers::free_port,
    suite::{
        Group, a_thousand_elections_on_one_session, check_conformance,
        many_candidates_lead_one_at_a_time, network_faults_cause_no_second_leader,
    },
};

use crate::store;

/// The nodes' listen and advertised addresses.
#[derive(Clone)]
struct NodeAddresses {
    listen: BTreeMap<NodeName, String>,
    advertise: BTreeMap<NodeName, String>,
    /// The proxy between the two, if they differ.
    proxy: Option<Arc<Proxy>>,
}

fn ports() -> BTreeMap<NodeName, u16> {
    let name = |index| NodeName::new(format!("n{index}")).expect("a name");
    (1..=3).map(|index| (name(index), free_port().expect("a port"))).collect()
}

fn addresses(ports: &BTreeMap<NodeName, u16>) -> BTreeMap<NodeName, String> {
    ports.iter().map(|(name, port)| (name.clone(), format!("127.0.0.1:{port}"))).collect()
}

fn plain() -> NodeAddresses {
    let listen = addresses(&ports());
    NodeAddresses { advertise: listen.clone(), listen, proxy: None }
}

/// Clients reach all nodes through one fault-injecting proxy, and the nodes advertise only its
/// ports. The nodes connect to each other directly.
fn behind_proxy() -> NodeAddresses {
    let ports = ports();
    let first = ports.values().next().expect("a node");
    let proxy = Proxy::start(*first).expect("a proxy");
    let add_port = |port| proxy.add_upstream(port).expect("a port");
    let proxy_port = |port: u16| if port == *first { proxy.port() } else { add_port(port) };
    let proxy_ports = ports.iter().map(|(name, port)| (name.clone(), proxy_port(*port))).collect();
    NodeAddresses {
        listen: addresses(&ports),
        advertise: addresses(&proxy_ports),
        proxy: Some(Arc::new(proxy)),
    }
}

async fn start(root: &Path, addrs: &NodeAddresses) -> Vec<Node> {
    let peers: Vec<_> = addrs.advertise.clone().into_iter().collect();
    let mut nodes = Vec::new();
    for (name, listen) in &addrs.listen {
        let start = Start::Found { peers: peers.clone(), cluster: None };
        let config = NodeConfig {
            advertise: addrs.advertise.get(name).cloned(),
            dial: addrs.listen.clone(),
            ..NodeConfig::new(name.clone(), root.join(name.as_str()), listen.clone(), start)
        };
        nodes.push(Node::start(config).await.expect("a node"));
    }
    nodes
}

/// Runs the nodes on a background thread until the test ends, because the suite blocks its own
/// thread. Returns the quorum's URL.
fn run(root: &Path, addrs: &NodeAddresses) -> String {
    let (sender, receiver) = std::sync::mpsc::channel();
    let root = root.to_owned();
    let addrs = addrs.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let nodes = start(&root, &addrs).await;
            let addresses: Vec<_> = nodes.iter().map(|node| node.address().to_owned()).collect();
            sender.send(format!("tenure://{}", addresses.join(","))).expect("a test that waits");
            core::future::pending::<()>().await;
        });
    });
    receiver.recv().expect("nodes that start")
}

conformance_tests!(a_quorum_conforms);

async fn a_quorum_conforms(group: Group) {
    let root = tempfile::tempdir().expect("a directory");
    let url = run(root.path(), &plain());
    // Every grant waits for the disk, which other tests keep busy.
    let ttl = Duration::from_millis(1500);
    let store = store(url, ttl);
    check_conformance(&store, group).await;
}

#[tokio::test]
async fn a_crowd_at_a_quorum() {
    let root = tempfile::tempdir().expect("a directory");
    let url = run(root.path(), &plain());
    let store = store(url, Duration::from_secs(4));
    many_candidates_lead_one_at_a_time(&store, 200).await;
    a_thousand_elections_on_one_session(&store).await;
}

#[test]
fn network_faults_with_quorum() {
    // Long enough for the latency that a proxy and a busy disk add.
    let ttl = Duration::from_secs(2);
    let root = tempfile::tempdir().expect("a directory");
    let addrs = behind_proxy();
    let url = run(root.path(), &addrs);
    let store = store(url, ttl);
    let proxy = addrs.proxy.as_ref().expect("a line");
    network_faults_cause_no_second_leader(&store, "bad-line", proxy);
}
