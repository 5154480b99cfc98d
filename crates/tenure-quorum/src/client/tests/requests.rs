//! Reads and writes under connection failures.

use std::time::Duration;

use tenure_core::{
    ClusterId, Incarnation, RequestId, Revision, SessionId, View,
    ledger::{
        Command, Location, Outcome, Refusal,
        records::{Change, ChangeBatch, ChangeCursor, KeyRange},
    },
};
use tenure_test_support::{free_address, with_timeout};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{
    MockNode, connect, election, patient_options, pause_request, push, replying, responsive,
};
use crate::{
    client::{
        Client, ClientError, ClientEvent, ClientOptions, Connected, DeliveryStatus, Endpoint,
        RenewalOutcome,
    },
    transport::{
        NodeIdentity, TransportEvent, local_pair,
        tests::{CLUSTER, HOUR, TEST_TIMEOUT, TestNode, eventually, identity},
    },
    wire::{
        ClientFrame, ClientRequest, DiallerKind, NodeFrame, RecordsRequest, RecordsResult,
        Rejected, Reply,
    },
};

#[tokio::test]
async fn local_client_upgrades_to_unix_socket() {
    let node = MockNode::start(1, responsive());
    let client = connect(&[&node], patient_options()).await;
    let connected = client.connected().unwrap();
    assert!(connected.local && connected.cluster == CLUSTER);
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
    assert_eq!(client.write(pause_request()).await.unwrap(), Outcome::Done);
    let session = SessionId { process: client.process(), number: 1 };
    assert_eq!(client.renew(session).await.unwrap(), RenewalOutcome::Renewed);
}

#[tokio::test]
async fn requests_work_over_unix_socket_and_tcp() {
    let node = MockNode::start(1, responsive());
    let unix_endpoints = vec![Endpoint::Unix(node.socket.clone().into())];
    let client = Client::connect(unix_endpoints, patient_options()).await.unwrap();
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
    let client = connect(&[&node], ClientOptions { local_proof: false, ..patient_options() }).await;
    assert!(!client.connected().unwrap().local);
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
}

#[tokio::test]
async fn in_flight_request_fails_over_when_node_stops() {
    let unresponsive = MockNode::start(1, replying([]));
    // This node confirms no quorum, so the client cannot move to it just because a response is late.
    let node = MockNode::start(2, replying([Reply::Outcome(Outcome::Done)]));
    let client = connect(&[&unresponsive, &node], patient_options()).await;
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.write(pause_request()).await }
    });
    eventually("the write request", || unresponsive.requests().len() == 1).await;
    let sent = unresponsive.requests();
    unresponsive.stop().await;
    assert_eq!(call.await.unwrap().unwrap(), Outcome::Done);
    assert_eq!(sent, node.requests(), "the same request was repeated");
}

/// The next leader, or a process whose lease would not survive the stagger delay, may lose its
/// voter together with hundreds of other clients.
#[tokio::test]
async fn urgent_reconnect_skips_stagger_delay() {
    let busy_reply = Reply::Alive { gone: Vec::new(), role: None, version: 1, clients: 1_000_000 };
    let mut respond = responsive();
    let node = MockNode::start(
        1,
        Box::new(move |frame, to| match frame.request {
            ClientRequest::KeepAlive { .. } => Some(busy_reply.clone()),
            _ => respond(frame, to),
        }),
    );
    // The stagger delay would be minutes.
    let options = ClientOptions { attempt: TEST_TIMEOUT * 100, ..patient_options() };
    let client = connect(&[&node], options).await;
    let triggers: [fn(&Client); 2] = [Client::reconnect_now, |client| client.set_late(true)];
    for trigger in triggers {
        client.ask(ClientRequest::KeepAlive { sessions: Vec::new() }).await.unwrap();
        let mut events = client.subscribe_raw();
        node.disconnect_all();
        while !matches!(events.recv().await.unwrap(), ClientEvent::Disconnected { .. }) {}
        trigger(&client);
        assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
    }
}

/// Regression: a leader's node, with a thousand other clients, is partitioned. If the client became
/// leader after a response was already late, it still waited out the stagger delay.
#[tokio::test]
async fn leader_failover_skips_stagger_delay() {
    let busy_reply = Reply::Alive { gone: Vec::new(), role: None, version: 1, clients: 1_000_000 };
    // The stagger delay would be an hour.
    let options = ClientOptions { attempt: TEST_TIMEOUT * 100, ..patient_options() };
    for got_response in [false, true] {
        let busy_reply = busy_reply.clone();
        let node = MockNode::start(1, Box::new(move |_, _| Some(busy_reply.clone())));
        let other = MockNode::start(2, responsive());
        let client = connect(&[&node, &other], options.clone()).await;
        client.ask(ClientRequest::KeepAlive { sessions: Vec::new() }).await.unwrap();
        client.set_late_in_calm();
        if got_response {
            client.set_late(false);
        }
        client.set_late(true);
        let has_failed_over = || client.connected().is_some_and(|item| item.id.get() == 2);
        eventually("the other node", has_failed_over).await;
    }
}

#[tokio::test]
async fn client_leaves_unresponsive_node() {
    let unresponsive = MockNode::start(1, Box::new(|_, _| None));
    let node = MockNode::start(2, responsive());
    let options = ClientOptions { silence: Duration::from_millis(100), ..patient_options() };
    let client = connect(&[&unresponsive, &node], options).await;
    eventually("the other node", || client.connected().is_some_and(|node| node.id.get() == 2))
        .await;
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
}

/// A proxy that forwards requests immediately and throttles responses.
async fn throttled_proxy(node: &MockNode) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = node.address.clone();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut from_client, mut to_client) = client.into_split();
            let (mut from_node, mut to_node) =
                TcpStream::connect(&node).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_node).await });
            tokio::spawn(async move {
                let mut chunk = vec![0; 8 << 10];
                while let Ok(count @ 1..) = from_node.read(&mut chunk).await {
                    if to_client.write_all(&chunk[..count]).await.is_err() {
                        return;
                    }
                    sleep(Duration::from_millis(5)).await;
                }
            });
        }
    });
    Endpoint::Tcp(address)
}

/// Regression: the client disconnected in the middle of a response and retried.
#[tokio::test]
#[ignore = "depends on real time"]
async fn slow_large_response_does_not_trigger_idle_timeout() {
    let mut observation = push("e", 1, View::Vacant).observation;
    observation.reason = Some("x".repeat(1 << 20));
    let large_reply = Reply::View(observation);
    let response = large_reply.clone();
    let node = MockNode::start(
        1,
        Box::new(move |frame, _| match frame.request {
            ClientRequest::View { .. } => Some(response.clone()),
            _ => None,
        }),
    );
    let options = ClientOptions {
        silence: Duration::from_millis(400),
        local_proof: false,
        ..patient_options()
    };
    let client = Client::connect(vec![throttled_proxy(&node).await], options).await.unwrap();
    let received = client.ask(ClientRequest::View { election: election("e") }).await.unwrap();
    assert!(received == large_reply, "the response differs");
    assert_eq!(node.requests().len(), 1);
}

#[tokio::test]
async fn client_reconnects_to_restarted_node() {
    let node = MockNode::start_at(1, &free_address(), responsive());
    let address = node.address.clone();
    let client = connect(&[&node], patient_options()).await;
    node.stop().await;
    let _node = MockNode::start_at(1, &address, responsive());
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
}

#[tokio::test]
async fn unsent_write_reports_not_sent() {
    let node = MockNode::start_at(1, &free_address(), responsive());
    let client =
        connect(&[&node], patient_options()).await.with_timeout(Duration::from_millis(100));
    node.stop().await;
    eventually("the disconnect", || client.connected().is_none()).await;
    let error = client.write(pause_request()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert_eq!(error.delivery_status(), DeliveryStatus::NotSent);
}

#[tokio::test]
async fn write_is_retried_without_quorum() {
    let no_quorum = || Reply::Unavailable { why: String::from("no quorum: 1 of 3") };
    let node =
        MockNode::start(1, replying([no_quorum(), no_quorum(), Reply::Outcome(Outcome::Done)]));
    let client = connect(&[&node], patient_options()).await;
    assert_eq!(client.write(pause_request()).await.unwrap(), Outcome::Done);
    let requests = node.requests();
    assert_eq!(requests.len(), 3);
    assert!(requests.iter().all(|request| *request == requests[0]), "under one request id");
}

#[tokio::test]
async fn quorum_handover_is_never_resent() {
    let one = MockNode::start(1, replying([]));
    let two = MockNode::start(2, responsive());
    let client = connect(&[&one, &two], patient_options()).await;
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.ask(ClientRequest::TransferQuorum { to: None }).await }
    });
    eventually("the request", || one.requests().len() == 1).await;
    one.stop().await;
    let error = call.await.unwrap().unwrap_err();
    assert!(matches!(error, ClientError::Unknown { .. }), "{error}");
    eventually("the other node", || client.connected().is_some()).await;
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
    assert_eq!(two.requests(), [ClientRequest::Confirm]);
}

#[tokio::test]
async fn denied_request_reports_reason() {
    let denied = Reply::Denied { why: String::from("not yours") };
    let node = MockNode::start(1, replying([denied]));
    let client = connect(&[&node], patient_options()).await;
    let request = RequestId { process: Incarnation::from_random(1), number: 1 };
    let error = client.write_as(request, pause_request()).await.unwrap_err();
    assert_eq!(error, ClientError::Refused { why: String::from("not yours") });
    assert_eq!(error.delivery_status(), DeliveryStatus::Refused);
}

/// For example, the second node belongs to another user, or the client exceeds its watch limit
/// there.
#[tokio::test]
async fn write_denied_after_failover_is_unknown() {
    let denied = Reply::Denied { why: String::from("not yours") };
    let one = MockNode::start(1, replying([]));
    let two = MockNode::start(2, replying([denied]));
    let client = connect(&[&one, &two], patient_options()).await;
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.write(pause_request()).await }
    });
    eventually("the write request", || one.requests().len() == 1).await;
    one.stop().await;
    let error = call.await.unwrap().unwrap_err();
    assert_eq!(error.delivery_status(), DeliveryStatus::Unknown, "{error}");
    assert!(error.to_string().contains("not yours"), "{error}");
}

/// Regression: each retry had a new request id. A command that one node applied before the next one
/// deferred it ran twice, so an eviction also hit the next leader.
#[tokio::test]
async fn deferred_command_is_retried_with_same_request_id() {
    let not_ready = Refusal::Later { why: String::from("not yet") };
    let replies = [Outcome::Refused(not_ready), Outcome::Done].map(Reply::Outcome);
    let node = MockNode::start(1, replying(replies));
    let client = connect(&[&node], patient_options()).await;
    let command = Command::Pause { election: election("e") };
    assert_eq!(client.command(command).await, Ok(Outcome::Done));
    let requests = node.requests();
    assert_eq!(requests.len(), 2);
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test]
async fn wrong_cluster_fails_fast_and_unreachable_node_times_out() {
    let node = MockNode::start(1, responsive());
    let wrong_cluster = ClusterId::new(5);
    let options =
        ClientOptions { cluster: Some(wrong_cluster), timeout: HOUR, ..patient_options() };
    let error = with_timeout(Client::connect(vec![node.endpoint()], options)).await.unwrap_err();
    let reason = Rejected::Cluster { ours: CLUSTER, theirs: wrong_cluster, replaced: false };
    assert!(
        matches!(&error, ClientError::Rejected { why: actual, .. } if *actual == reason),
        "{error}"
    );

    let options = ClientOptions { timeout: Duration::from_millis(100), ..patient_options() };
    let unreachable = vec![Endpoint::Tcp(String::from("127.0.0.1:1"))];
    let error = with_timeout(async {
        loop {
            let error = Client::connect(unreachable.clone(), options.clone()).await.unwrap_err();
            // A stall can use up the timeout before the first attempt ends.
            if !error.to_string().contains("still connecting") {
                break error;
            }
        }
    })
    .await;
    assert!(error.to_string().contains("127.0.0.1:1"), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
    assert_eq!(
        Client::connect(Vec::new(), patient_options()).await.unwrap_err(),
        ClientError::NoEndpoint
    );
}

#[tokio::test]
async fn a_blackholed_endpoint_costs_one_attempt() {
    // Never accepts: the kernel completes the TCP handshake, but nothing responds.
    let blackhole = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = MockNode::start(1, responsive());
    let endpoints =
        vec![Endpoint::Tcp(blackhole.local_addr().unwrap().to_string()), node.endpoint()];
    let options = ClientOptions { attempt: Duration::from_millis(200), ..patient_options() };
    let client = Client::connect(endpoints, options).await.unwrap();
    assert_eq!(client.connected().unwrap().id.get(), 1);
}

/// A relay persists the voter addresses, to reconnect after a restart.
#[tokio::test]
async fn relay_receives_voter_addresses_automatically() {
    let voters = Reply::Voters(vec![String::from("127.0.0.1:1")]);
    let scripted = voters.clone();
    let node = MockNode::start(
        1,
        Box::new(move |frame, _| {
            matches!(frame.request, ClientRequest::Voters).then(|| scripted.clone())
        }),
    );
    let NodeIdentity { id, name, directory, .. } = identity(9, 9);
    let dialler = DiallerKind::Member { id, name, directory, at: Location::default() };
    let contacts = vec![node.address.clone()];
    let options = patient_options();
    let client = Client::for_relay(contacts, Vec::new(), None, dialler, &options).unwrap();
    let mut events = client.subscribe_raw();
    let first_reply = async {
        while let Some(event) = events.recv().await {
            if let ClientEvent::Frame(NodeFrame::Answer { reply, .. }) = event {
                return Some(reply);
            }
        }
        None
    };
    assert_eq!(timeout(TEST_TIMEOUT, first_reply).await.unwrap(), Some(voters));
}

#[tokio::test]
async fn posted_frames_are_separate_from_client_requests() {
    let node = MockNode::start_at(1, &free_address(), responsive());
    let client = connect(&[&node], patient_options()).await;
    let mut events = client.subscribe_raw();
    let mut next = async || timeout(TEST_TIMEOUT, events.recv()).await.unwrap().unwrap();
    assert!(matches!(next().await, ClientEvent::Connected(_)));
    let session = SessionId { process: client.process(), number: 1 };
    client.post(ClientFrame { number: 7, request: ClientRequest::Renew { session } }).unwrap();
    client.ask(ClientRequest::Confirm).await.unwrap();
    let response = NodeFrame::Answer { number: 7, reply: Reply::Renewed };
    assert_eq!(next().await, ClientEvent::Frame(response));
    node.disconnect_all();
    assert!(matches!(next().await, ClientEvent::Disconnected { .. }));
    assert!(matches!(next().await, ClientEvent::Connected(_)));
    let reserved = ClientFrame { number: u64::MAX, request: ClientRequest::Ping };
    assert!(matches!(client.post(reserved), Err(ClientError::Refused { .. })));
    node.stop().await;
    assert!(matches!(next().await, ClientEvent::Disconnected { .. }));
    let error = client.post(ClientFrame { number: 8, request: ClientRequest::Ping }).unwrap_err();
    assert_eq!(error.delivery_status(), DeliveryStatus::NotSent);
}

#[tokio::test]
async fn in_process_client_needs_no_socket() {
    let mut test_node = TestNode::start(1);
    let (client_end, node_end) = local_pair(test_node.transport.identity().incarnation);
    let client = Client::local(client_end).with_timeout(TEST_TIMEOUT);
    test_node.transport.attach(node_end);
    let node = tokio::spawn(async move {
        let mut to = None;
        for _ in 0..3 {
            match test_node.next().await {
                TransportEvent::ClientUp { to: sender, .. } => to = Some(sender),
                TransportEvent::ClientFrame { frame, .. } => {
                    let number = frame.number;
                    let sender: &crate::transport::ClientSender = to.as_ref().unwrap();
                    sender.send(NodeFrame::Answer { number, reply: Reply::Confirmed });
                }
                other => panic!("{other:?}"),
            }
        }
        test_node
    });
    assert_eq!(client.ask(ClientRequest::Confirm).await.unwrap(), Reply::Confirmed);
    let mut events = client.subscribe_raw();
    client.post(ClientFrame { number: 1, request: ClientRequest::Confirm }).unwrap();
    let response = NodeFrame::Answer { number: 1, reply: Reply::Confirmed };
    assert_eq!(events.recv().await, Some(ClientEvent::Frame(response)));
    drop(node.await.unwrap());
    assert!(matches!(events.recv().await, Some(ClientEvent::Disconnected { .. })));
    let short_timeout_client = client.with_timeout(Duration::from_millis(50));
    assert_eq!(
        short_timeout_client.write(pause_request()).await.unwrap_err().delivery_status(),
        DeliveryStatus::NotSent
    );
}

/// Regression: the request failed immediately, so its caller retried in a busy loop forever.
#[tokio::test]
async fn request_waits_for_in_process_node_restart() {
    let mut test_node = TestNode::start(1);
    let identity = test_node.transport.identity().clone();
    let (client_end, old_node_end) = local_pair(identity.incarnation);
    let client = Client::local(client_end).with_timeout(TEST_TIMEOUT);
    let mut events = client.subscribe_raw();
    drop(old_node_end);
    assert!(matches!(events.recv().await, Some(ClientEvent::Disconnected { .. })));
    let (client_end, node_end) = local_pair(identity.incarnation);
    test_node.transport.attach(node_end);
    let node = tokio::spawn(async move {
        let TransportEvent::ClientUp { to, .. } = test_node.next().await else {
            panic!("a client")
        };
        loop {
            if let TransportEvent::ClientFrame { frame, .. } = test_node.next().await
                && frame.request == ClientRequest::Confirm
            {
                to.send(NodeFrame::Answer { number: frame.number, reply: Reply::Confirmed });
                return test_node;
            }
        }
    });
    let cluster = identity.cluster;
    let id = identity.id;
    let name = identity.name;
    let incarnation = identity.incarnation;
    let node_info = Connected { cluster, id, name, incarnation, local: true };
    let (response, ()) = tokio::join!(client.ask(ClientRequest::Confirm), async {
        client.come_home(client_end, node_info);
    });
    assert_eq!(response.unwrap(), Reply::Confirmed);
    drop(node.await.unwrap());
}

#[tokio::test]
async fn multipart_revision_is_reassembled() {
    let part = |keys: &[&str], next| {
        let revision = Revision::new(7);
        let change =
            |key: &&str| Change { revision, key: (*key).into(), record: None, before: None };
        let changes = keys.iter().map(change).collect();
        Box::new(crate::wire::bare_reply(RecordsResult::Changed(ChangeBatch { changes, next })))
    };
    let replies = [
        Reply::Part(part(&["a", "b"], 2)),
        Reply::Part(part(&["c"], 3)),
        Reply::Records(part(&["d"], 4)),
    ];
    let node = MockNode::start(1, replying(replies));
    let client = connect(&[&node], patient_options()).await;
    let follow = |next| {
        let since = ChangeCursor::Number(next);
        let keys = Some(KeyRange::one("a"));
        ClientRequest::Records(RecordsRequest::Follow { since, keys })
    };
    let reassembled = client.ask(follow(0)).await.unwrap();
    assert_eq!(reassembled, Reply::Records(part(&["a", "b", "c", "d"], 4)));
    assert_eq!(node.requests(), [follow(0), follow(2), follow(3)]);
}

/// Regression: the request was retried until it timed out, and the error blamed a missing node.
#[tokio::test]
async fn oversized_request_is_refused_with_limit() {
    let node = MockNode::start(1, responsive());
    let client = connect(&[&node], patient_options()).await;
    let prefix = "x".repeat(5 << 20);
    let error =
        client.ask(ClientRequest::List { prefix, after: None, limit: None }).await.unwrap_err();
    assert!(
        matches!(&error, ClientError::Refused { why: reason } if reason.contains("4194304")),
        "{error}"
    );
}

#[tokio::test]
async fn cancelled_request_is_not_resent() {
    let node = MockNode::start(1, replying([]));
    let client = connect(&[&node], patient_options()).await;
    tokio::select! {
        result = client.write(pause_request()) => panic!("{result:?}"),
        () = eventually("the write request", || node.requests().len() == 1) => {}
    }
    let mut events = client.subscribe_raw();
    node.disconnect_all();
    while !matches!(events.recv().await.unwrap(), ClientEvent::Disconnected { .. }) {}
    // A resent write would arrive before this request.
    tokio::select! {
        result = client.ask(ClientRequest::Confirm) => panic!("{result:?}"),
        () = eventually("the read", || node.requests().contains(&ClientRequest::Confirm)) => {}
    }
    let writes =
        node.requests().iter().filter(|item| matches!(item, ClientRequest::Write { .. })).count();
    assert_eq!(writes, 1, "the cancelled write must not be resent");
}
