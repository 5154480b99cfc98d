//! The frames of the wire protocol. A real node handles those that it would receive.

use std::{collections::BTreeMap, fmt::Debug, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use tenure_core::{
    ClusterId,
    ledger::{Location, Versions},
};
use tenure_fuzz::Fuzzer;
use tenure_quorum::{
    transport::framing::{FrameReader, ReadTimeout},
    wire::{
        ClientFrame, ClientRequest, DiallerKind, HELLO_TIMEOUT, Hello, HelloResponse, HostIdentity,
        MAX_CLIENT_FRAME, MAX_HELLO, MAX_PEER_FRAME, NodeFrame, PROTOCOL, Rejected, Welcome,
    },
};
use tenure_replica::{Input, NodeInfo, PeerBody, PeerFrame, Restored, encode};

use crate::{
    assert_round_trip,
    corpus::{self, PROCESS, TTL, node_id},
    node::{self, LEADER, LEARNER, Node, PROCESS_CLIENT, RELAY_CLIENT, disk_with, exchange},
};

/// Reads each input as a connection would, and passes its first message to `handle`.
fn fuzz_frames<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    corpus: &[T],
    max_len: u32,
    quick_inputs: u64,
    mut handle: impl FnMut(T),
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let fuzzer = Fuzzer::new(corpus.iter().map(encode))
        .envelope(|body| [&(body.len() as u32).to_be_bytes(), body].concat());
    fuzzer.quick_inputs(quick_inputs).run(|input| {
        let mut reader = FrameReader::new(input, max_len, ReadTimeout::Whole(HELLO_TIMEOUT));
        let Ok(Some((message, _))) = runtime.block_on(reader.next::<T>()) else { return false };
        assert_round_trip(&message);
        handle(message);
        true
    });
}

fn host() -> HostIdentity {
    HostIdentity { boot: String::from("8c1f"), pid_namespace: 4_026_531_836, pid: 4711 }
}

#[test]
fn fuzz_hello() {
    let id = node_id(2);
    let name = || "n2".parse().unwrap();
    let address = Some(String::from("n2:7001"));
    let at = Location { zone: Some("east".parse().unwrap()), address: address.clone() };
    let diallers = [
        DiallerKind::Client,
        DiallerKind::Node { id, name: name(), directory: 7, address },
        DiallerKind::Member { id, name: name(), directory: 7, at },
    ];
    let corpus = diallers.map(|dialler| Hello {
        protocol: PROTOCOL,
        software: String::from("0.1.2"),
        cluster: Some(ClusterId::new(7)),
        dialler,
        incarnation: PROCESS,
        host: host(),
        reads_parts: true,
        versions: Versions::SUPPORTED,
    });
    fuzz_frames(&corpus, MAX_HELLO, 500, drop);
}

#[test]
fn fuzz_hello_response() {
    let cluster = ClusterId::new(7);
    let welcome = Welcome {
        protocol: PROTOCOL,
        software: String::from("0.1.2"),
        cluster,
        id: node_id(1),
        name: "n1".parse().unwrap(),
        incarnation: PROCESS,
        host: host(),
        socket: Some(String::from("/run/tenure/node.sock")),
        clients: 3,
        forgets: true,
        founding: Some(cluster),
    };
    let corpus = [
        HelloResponse::Welcome(welcome),
        HelloResponse::Rejected(Rejected::Cluster {
            ours: cluster,
            theirs: cluster,
            replaced: true,
        }),
        HelloResponse::Rejected(Rejected::NotMember { id: node_id(2) }),
        HelloResponse::Rejected(Rejected::Unencrypted),
    ];
    fuzz_frames(&corpus, MAX_HELLO, 500, drop);
}

#[test]
fn fuzz_client_frame() {
    let state = node::initial_state();
    let snapshot = state.snapshot();
    let requests = corpus::client_requests(state.ledger());
    let corpus: Vec<_> =
        (0..).zip(requests).map(|(number, request)| ClientFrame { number, request }).collect();
    fuzz_frames(&corpus, MAX_CLIENT_FRAME, 1000, |frame| {
        let mut node = Node::start(LEADER, disk_with(&snapshot)).unwrap();
        // A relay may send more than a process, so it sends what the process was denied.
        node.on_client_frame(PROCESS_CLIENT, frame.clone());
        node.on_client_frame(RELAY_CLIENT, frame);
        // Whatever a client can store must load again.
        assert_round_trip(node.replica.ledger());
        node.advance(2 * TTL);
        node.voter.sink().0.iter().for_each(assert_round_trip);
    });
}

#[test]
fn fuzz_node_frame() {
    let state = node::initial_state();
    let mut node = Node::start(LEADER, disk_with(&state.snapshot())).unwrap();
    for (number, mut request) in (1000..).zip(corpus::client_requests(state.ledger())) {
        if let ClientRequest::Write { request: id, .. } = &mut request {
            id.number = number;
        }
        node.on_client_frame(RELAY_CLIENT, ClientFrame { number, request });
    }
    fuzz_frames::<NodeFrame>(&node.voter.sink().0, MAX_CLIENT_FRAME, 1000, drop);
}

#[test]
fn fuzz_peer_frame() {
    let state = node::initial_state();
    let snapshot = state.snapshot();
    let start = |id| Node::start(id, disk_with(&snapshot)).unwrap();
    let start_empty = || Node::start(LEARNER, Restored::default()).unwrap();
    let settle = |leader: &mut Node, learner: &mut Node| {
        exchange(leader, learner, Duration::from_millis(100))
    };
    // A learner without data receives the snapshot.
    let mut corpus = settle(&mut start(LEADER), &mut start_empty());
    assert!(corpus.iter().any(|frame| matches!(frame.body, PeerBody::Piece(_))));
    // Each request starts from the same state, so that its frames are valid for a new receiver.
    for request in corpus::client_requests(state.ledger()) {
        if !matches!(request, ClientRequest::Write { .. } | ClientRequest::KeepAlive { .. }) {
            continue;
        }
        let mut leader = start(LEADER);
        let mut learner = start(LEARNER);
        let relay = NodeInfo { versions: Versions::SUPPORTED, ..NodeInfo::default() };
        learner.handle(Input::Members(BTreeMap::from([(node_id(9), relay)])));
        learner.on_client_frame(RELAY_CLIENT, ClientFrame { number: 1, request });
        for frame in settle(&mut leader, &mut learner) {
            if !corpus.contains(&frame) {
                corpus.push(frame);
            }
        }
    }
    let base = corpus[0].clone();
    let bodies = [
        PeerBody::Dead { process: PROCESS, observed: corpus::WALL_TIME },
        PeerBody::TransferQuorum { to: Some(node_id(LEARNER)) },
        PeerBody::Diverged,
    ];
    corpus.extend(bodies.map(|body| PeerFrame {
        from: node_id(LEARNER),
        to: node_id(LEADER),
        body,
        ..base.clone()
    }));
    fuzz_frames::<PeerFrame>(&corpus, MAX_PEER_FRAME, 1000, |frame| {
        let (mut receiver, sender) = match frame.body {
            _ if frame.to == node_id(LEADER) => (start(LEADER), LEARNER),
            PeerBody::Piece(_) => (start_empty(), LEADER),
            _ => (start(LEARNER), LEADER),
        };
        receiver.handle(Input::Peer { link: node_id(sender), frame });
        receiver.advance(2 * TTL);
    });
}
