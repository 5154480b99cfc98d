//! Clients that do not read, and full queues.

use tenure_core::{
    ElectionName, NodeName, Observation, Revision, View, WallTime,
    ledger::{Event, EventKind, Outcome, Refusal},
};

use super::{
    RawClient, TestNode, client_hello, eventually, framed, node_id, number_of, numbered_frame,
    run_blocking,
};
use crate::{
    transport::{
        BroadcastFrame, ClientSender, Reason, TransportEvent, local_pair,
        sender::CLIENT_QUEUE_LIMIT,
    },
    wire::{ClientFrame, ClientRequest, HelloResponse, NodeFrame, Push, Reply},
};

async fn wait_for_client(test_node: &mut TestNode) -> (u64, ClientSender) {
    test_node
        .wait_for_event(|event| match event {
            TransportEvent::ClientUp { client, to: sender, .. } => Some((*client, sender.clone())),
            _ => None,
        })
        .await
}

fn push(number: u64) -> NodeFrame {
    NodeFrame::Push(Box::new(Push {
        election: ElectionName::new(format!("e{number}")).unwrap(),
        observation: Observation {
            view: View::Vacant,
            revision: Revision::new(number),
            age: std::time::Duration::ZERO,
            reason: Some("x".repeat(4096)),
        },
        holder: None,
        next: None,
        handover: false,
        revoked: false,
        candidates: 0,
        events: Vec::new(),
        mono_ns: 0,
    }))
}

#[tokio::test]
async fn slow_client_is_dropped_without_affecting_others() {
    let mut test_node = TestNode::start(1);
    let address = test_node.address;
    let connect = move || {
        let mut raw_client = RawClient::connect(address);
        raw_client.hello(&client_hello());
        assert!(matches!(raw_client.greeting(), HelloResponse::Welcome(_)));
        raw_client
    };
    let _slow = run_blocking(connect).await;
    let (slow_key, slow) = wait_for_client(&mut test_node).await;
    let mut fast_client = run_blocking(connect).await;
    let (_, fast_sender) = wait_for_client(&mut test_node).await;
    for number in 0..6000 {
        slow.send(push(number));
    }
    let down = test_node
        .wait_for_event(|event| match event {
            TransportEvent::ClientDown { client } => Some(*client),
            _ => None,
        })
        .await;
    assert_eq!(down, slow_key);
    assert_eq!(test_node.transport.refusals().count(Reason::SlowClient), 1);
    fast_sender.push(&BroadcastFrame::new(push(1)));
    fast_sender.flush();
    run_blocking(move || {
        let frame: NodeFrame = tenure_replica::decode(&fast_client.message()).unwrap();
        assert_eq!(frame, push(1));
    })
    .await;
}

/// Regression: nothing was sent, so the client retried indefinitely.
#[tokio::test]
async fn oversized_frames_are_replaced_by_fallbacks() {
    let mut test_node = TestNode::start(1);
    let address = test_node.address;
    let connecting = run_blocking(move || {
        let mut raw_client = RawClient::connect(address);
        raw_client.hello(&client_hello());
        raw_client.greeting();
        raw_client
    });
    let mut raw_client = connecting.await;
    let (_, sender) = wait_for_client(&mut test_node).await;
    let oversized_text = || "x".repeat(5 << 20);
    let refusal = Refusal::Member { why: oversized_text() };
    let replies =
        [Reply::Voters(vec![oversized_text()]), Reply::Outcome(Outcome::Refused(refusal))];
    for (number, reply) in (1..).zip(replies) {
        sender.send(NodeFrame::Answer { number, reply });
    }
    let NodeFrame::Push(mut update) = push(3) else { panic!("a push") };
    let id = node_id(1);
    let name = NodeName::new("n1").unwrap();
    let kind = EventKind::MemberAdded { id, name, address: oversized_text() };
    update.events = vec![Event { revision: Revision::new(3), at: WallTime::default(), kind }];
    sender.send(NodeFrame::Push(update));
    run_blocking(move || {
        let mut next = || tenure_replica::decode::<NodeFrame>(&raw_client.message()).unwrap();
        let frame = next();
        let NodeFrame::Answer { number: 1, reply: Reply::Denied { why } } = &frame else {
            panic!("{frame:?}")
        };
        assert!(why.contains("4194304"), "{why}");
        // The write was applied, so the response must not look like a refusal.
        let frame = next();
        assert!(matches!(frame, NodeFrame::Answer { number: 2, reply: Reply::Unavailable { .. } }));
        assert_eq!(next(), push(3));
    })
    .await;
}

#[tokio::test]
async fn a_client_gets_every_frame_when_it_reads() {
    let mut test_node = TestNode::start(1);
    let address = test_node.address;
    let reading = tokio::spawn(run_blocking(move || {
        let mut raw_client = RawClient::connect(address);
        raw_client.hello(&client_hello());
        raw_client.greeting();
        for number in 0..2000 {
            let frame: NodeFrame = tenure_replica::decode(&raw_client.message()).unwrap();
            assert_eq!(frame, push(number));
        }
    }));
    let (_, sender) = wait_for_client(&mut test_node).await;
    for number in 0..2000 {
        sender.send(push(number));
        if number % 500 == 0 {
            tokio::time::sleep(std::time::Duration::from_millis(30)).await;
        }
    }
    reading.await.unwrap();
}

#[tokio::test]
async fn invalid_frame_after_the_handshake_drops_the_client() {
    let mut test_node = TestNode::start(1);
    let address = test_node.address;
    run_blocking(move || {
        let mut raw_client = RawClient::connect(address);
        raw_client.hello(&client_hello());
        raw_client.greeting();
        raw_client.send(&framed(&ClientFrame { number: 1, request: ClientRequest::Ping }));
        raw_client.send(&[0xff; 8]);
        raw_client.wait_for_close();
    })
    .await;
    let (key, _) = wait_for_client(&mut test_node).await;
    let event = test_node.next().await;
    assert!(matches!(event, TransportEvent::ClientFrame { client, .. } if client == key));
    assert!(
        matches!(test_node.next().await, TransportEvent::ClientDown { client } if client == key)
    );
    assert_eq!(test_node.transport.refusals().count(Reason::Oversized), 1);
}

#[tokio::test]
async fn a_full_link_loses_the_oldest_frames_and_keeps_the_order() {
    let (one, mut two) = TestNode::pair().await;
    // Nothing is read while this loop runs, so the socket and then the queue fill up.
    let count = 60_000;
    for number in 0..count {
        one.send(node_id(2), &numbered_frame(1, 2, number));
    }
    let mut last = None;
    let mut received_count = 0;
    while last != Some(count - 1) {
        let number = match two.next().await {
            TransportEvent::PeerFrame { frame, .. } => number_of(&frame),
            _ => continue,
        };
        assert!(last < Some(number), "{last:?} then {number}");
        last = Some(number);
        received_count += 1;
    }
    assert!(received_count < count, "no frame was dropped although the queue was full");
}

#[tokio::test]
async fn a_snapshot_longer_than_the_queue_gets_through() {
    let (one, mut two) = TestNode::pair().await;
    let mut huge = numbered_frame(1, 2, 0);
    huge.body = tenure_replica::PeerBody::Writes(vec![tenure_replica::ForwardedWrite {
        request: tenure_core::RequestId {
            process: tenure_core::Incarnation::from_random(1),
            number: 1,
        },
        at: WallTime::from_micros(0),
        write: tenure_replica::WriteRequest::Member(tenure_replica::MemberRequest::Add {
            name: NodeName::new("x").unwrap(),
            address: "a".repeat(40 << 20),
            directory: 1,
            zone: None,
            versions: tenure_core::ledger::Versions::SUPPORTED,
        }),
    }]);
    one.send(node_id(2), &huge);
    one.send(node_id(2), &numbered_frame(1, 2, 5));
    let arrived = two
        .wait_for_event(|event| match event {
            TransportEvent::PeerFrame { frame, .. } => Some(frame.clone()),
            _ => None,
        })
        .await;
    assert!(arrived == huge);
    assert_eq!(two.next_frame_number().await, 5);
}

#[tokio::test]
async fn in_process_client_exchanges_the_same_frames() {
    let mut test_node = TestNode::start(1);
    let (mut client_end, node_end) = local_pair(test_node.transport.identity().incarnation);
    test_node.transport.attach(node_end);
    let (key, sender) = wait_for_client(&mut test_node).await;
    let frame = ClientFrame { number: 5, request: ClientRequest::Ping };
    client_end.requests.send(frame.clone()).await.unwrap();
    match test_node.next().await {
        TransportEvent::ClientFrame { client, frame: received, .. } => {
            assert_eq!((client, received), (key, frame));
        }
        other => panic!("{other:?}"),
    }
    let response = NodeFrame::Answer { number: 5, reply: Reply::Pong };
    sender.send(response.clone());
    assert_eq!(client_end.frames.recv().await, Some(response.clone()));
    // The client does not read: its channel ends after what was sent.
    for _ in 0..70_000 {
        sender.send(response.clone());
    }
    let mut received = 0;
    while client_end.frames.recv().await.is_some() {
        received += 1;
    }
    assert_eq!(received, CLIENT_QUEUE_LIMIT.packets);
    drop(client_end);
    let down = test_node.next().await;
    assert!(matches!(down, TransportEvent::ClientDown { client } if client == key), "{down:?}");
    eventually("the count", || test_node.transport.refusals().count(Reason::SlowClient) == 1).await;
}
