//! Watches across reconnects: revisions never decrease, and outages are reported.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{Incarnation, Revision, View};
use tenure_test_support::free_address;
use tokio::{sync::mpsc, time::timeout};

use super::{Behaviour, MockNode, connect, election, patient_options, push, view_with_leader};
use crate::{
    client::{Client, ClientOptions, Watch, WatchEvent},
    clock,
    transport::{
        LocalClient, local_pair,
        tests::{TEST_TIMEOUT, TestNode, eventually, identity, patient_config},
    },
    wire::{ClientRequest, NodeFrame, Push, Reply},
};

/// For the tests that wait for a ping or for the report of an outage.
const IDLE_TIMEOUT: Duration = Duration::from_millis(200);

fn short_idle_options() -> ClientOptions {
    ClientOptions { silence: IDLE_TIMEOUT, ..patient_options() }
}

/// A node, and a client that dials it only after it has stopped. An in-process connection has no
/// idle timeout, so a stall cannot cause an outage.
fn node_with_local_client(behaviour: Behaviour) -> (MockNode, Client) {
    let test_node = TestNode::with_config(identity(1, 10), patient_config(), &free_address());
    let (client_end, node_end) = local_pair(Incarnation::from_random(1));
    test_node.transport.attach(node_end);
    let node = MockNode::serve(test_node, behaviour);
    let client = Client::local_or(client_end, vec![node.endpoint()], &short_idle_options());
    (node, client.unwrap())
}

/// Responds to pings, and to subscriptions with these pushes.
fn pushing(pushes: Vec<Push>) -> Behaviour {
    Box::new(move |frame, sender| match frame.request {
        ClientRequest::Ping => Some(Reply::Pong),
        ClientRequest::Subscribe { .. } => {
            for push in &pushes {
                sender.send(NodeFrame::Push(Box::new(push.clone())));
            }
            Some(Reply::Subscribed)
        }
        _ => None,
    })
}

/// Like [`pushing`], for a node with a quorum.
fn confirming(pushes: Vec<Push>) -> Behaviour {
    let mut respond = pushing(pushes);
    Box::new(move |frame, sender| match frame.request {
        ClientRequest::Confirm => Some(Reply::Confirmed),
        _ => respond(frame, sender),
    })
}

fn send_push(node: &MockNode, push: Push) {
    let clients = node.clients.lock().unwrap();
    clients.last().unwrap().send(NodeFrame::Push(Box::new(push)));
}

async fn next(watch: &mut Watch) -> WatchEvent {
    timeout(TEST_TIMEOUT, watch.next()).await.expect("an event in time").expect("a client")
}

async fn next_push(watch: &mut Watch) -> Push {
    match next(watch).await {
        WatchEvent::Push(push) => Arc::unwrap_or_clone(push),
        lost @ WatchEvent::Lost { .. } => panic!("{lost:?}"),
    }
}

#[tokio::test]
async fn watch_yields_initial_state_then_changes() {
    let node = MockNode::start(1, pushing(vec![push("e", 3, view_with_leader(3))]));
    let client = connect(&[&node], patient_options()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await, push("e", 3, view_with_leader(3)));
    send_push(&node, push("other", 4, view_with_leader(4)));
    send_push(&node, push("e", 5, View::Vacant));
    assert_eq!(next_push(&mut watch).await, push("e", 5, View::Vacant));
}

#[tokio::test]
async fn prefix_watch_includes_new_elections() {
    let node = MockNode::start(1, pushing(Vec::new()));
    let client = connect(&[&node], patient_options()).await;
    let mut watch = client.watch(Vec::new(), Some(String::from("jobs/"))).await.unwrap();
    eventually("the subscription", || !node.requests().is_empty()).await;
    send_push(&node, push("other", 4, view_with_leader(4)));
    send_push(&node, push("jobs/a", 5, view_with_leader(5)));
    assert_eq!(next_push(&mut watch).await.election, election("jobs/a"));
}

#[tokio::test]
async fn revision_never_decreases_after_reconnect() {
    let leading_node = MockNode::start(1, pushing(vec![push("e", 9, view_with_leader(9))]));
    let lagging_node = MockNode::start(2, pushing(vec![push("e", 4, view_with_leader(4))]));
    let client = connect(&[&leading_node, &lagging_node], patient_options()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await.observation.revision, Revision::new(9));
    leading_node.stop().await;
    eventually("the new subscription", || lagging_node.requests().len() == 1).await;
    // The lagging node's older state is ignored, but its `Unknown` is still delivered.
    send_push(&lagging_node, push("e", 5, View::Unknown));
    let unknown = next_push(&mut watch).await;
    assert_eq!(unknown.observation.view, View::Unknown);
    assert_eq!(unknown.observation.revision, Revision::new(9));
    send_push(&lagging_node, push("e", 6, View::Vacant));
    send_push(&lagging_node, push("e", 9, view_with_leader(9)));
    assert_eq!(next_push(&mut watch).await, push("e", 9, view_with_leader(9)));
    send_push(&lagging_node, push("e", 10, View::Vacant));
    assert_eq!(next_push(&mut watch).await, push("e", 10, View::Vacant));
}

/// Regression: a watch showed `Unknown` until the leader changed, because observers are not
/// notified when other candidates come and go.
#[tokio::test]
async fn lagging_node_with_same_leader_restores_known_state() {
    let leading_node = MockNode::start(1, pushing(vec![push("e", 9, view_with_leader(4))]));
    let lagging_node = MockNode::start(2, pushing(vec![push("e", 6, View::Unknown)]));
    let client = connect(&[&leading_node, &lagging_node], patient_options()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await, push("e", 9, view_with_leader(4)));
    leading_node.stop().await;
    assert_eq!(next_push(&mut watch).await, push("e", 9, View::Unknown));
    send_push(&lagging_node, push("e", 6, view_with_leader(4)));
    assert_eq!(next_push(&mut watch).await, push("e", 9, view_with_leader(4)));
    // A node that has lost its quorum may have applied more than the next node that has a quorum.
    send_push(&lagging_node, push("e", 12, View::Unknown));
    assert_eq!(next_push(&mut watch).await, push("e", 9, View::Unknown));
    send_push(&lagging_node, push("e", 11, view_with_leader(11)));
    assert_eq!(next_push(&mut watch).await, push("e", 11, view_with_leader(11)));
}

#[tokio::test]
async fn watch_leaves_node_without_quorum() {
    let unknown = push("e", 9, View::Unknown);
    let stale_then_current =
        vec![push("e", 4, view_with_leader(4)), push("e", 12, view_with_leader(12))];
    let nodes = [
        MockNode::start(1, pushing(vec![push("e", 9, view_with_leader(9))])),
        MockNode::start(2, pushing(vec![unknown.clone()])),
        MockNode::start(3, confirming(stale_then_current)),
    ];
    let client = connect(&[&nodes[0], &nodes[1], &nodes[2]], patient_options()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await, push("e", 9, view_with_leader(9)));
    send_push(&nodes[0], unknown.clone());
    assert_eq!(next_push(&mut watch).await, unknown);
    assert_eq!(next_push(&mut watch).await, push("e", 12, view_with_leader(12)));
    assert_eq!(client.connected().unwrap().id.get(), 3);
}

/// The node has no election under the prefix, so it cannot push `Unknown` by itself.
#[tokio::test]
async fn empty_prefix_watch_leaves_node_without_quorum() {
    let mut respond = pushing(Vec::new());
    let without_quorum: Behaviour = Box::new(move |frame, sender| match frame.request {
        ClientRequest::View { .. } => Some(Reply::View(push("e", 9, View::Unknown).observation)),
        _ => respond(frame, sender),
    });
    let first = push("jobs/a", 5, view_with_leader(5));
    let nodes =
        [MockNode::start(1, without_quorum), MockNode::start(2, confirming(vec![first.clone()]))];
    let client = connect(&[&nodes[0], &nodes[1]], short_idle_options()).await;
    let mut watch = client.watch(Vec::new(), Some(String::from("jobs/"))).await.unwrap();
    // A stall may be reported as an outage first.
    let received = loop {
        if let WatchEvent::Push(push) = next(&mut watch).await {
            break push;
        }
    };
    assert_eq!(*received, first);
}

#[tokio::test]
async fn failover_backs_off_while_no_node_has_quorum() {
    let without_quorum = || pushing(vec![push("e", 9, View::Unknown)]);
    let nodes = [MockNode::start(1, without_quorum()), MockNode::start(2, without_quorum())];
    let options = ClientOptions { attempt: Duration::from_millis(100), ..patient_options() };
    let client = connect(&[&nodes[0], &nodes[1]], options).await;
    let first_node = client.connected().unwrap();
    let started = Instant::now();
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await.observation.view, View::Unknown);
    let attempts = || nodes.iter().map(MockNode::failover_attempts).sum::<usize>();
    eventually("four attempts", || attempts() >= 4).await;
    // Jitter at most halves the delays of 250, 500, 500 and 500 ms.
    assert!(started.elapsed() >= Duration::from_millis(875), "{:?}", started.elapsed());
    assert_eq!(client.connected(), Some(first_node));
}

#[tokio::test]
async fn watch_reports_outage_and_recovery() {
    let (node, client) = node_with_local_client(pushing(vec![push("e", 3, view_with_leader(3))]));
    let address = node.address.clone();
    let elections = vec![election("e"), election("never-heard-of")];
    let mut watch = client.watch(elections, None).await.unwrap();
    assert_eq!(next_push(&mut watch).await.observation.view, view_with_leader(3));
    let stopped_at = clock::monotonic_nanos();
    node.stop().await;
    let mut unknown = BTreeMap::new();
    for _ in 0..2 {
        let push = next_push(&mut watch).await;
        assert_eq!(push.observation.view, View::Unknown);
        assert!(push.observation.reason.as_ref().unwrap().contains("no response for"));
        assert!(push.mono_ns > stopped_at, "the push must be newer than the node's stop");
        unknown.insert(push.election.to_string(), push.observation);
    }
    assert_eq!(unknown["e"].revision, Revision::new(3));
    assert!(unknown["e"].age >= IDLE_TIMEOUT * 3 / 4, "{:?}", unknown["e"].age);
    assert_eq!(unknown["never-heard-of"].revision, Revision::new(0));
    assert!(matches!(next(&mut watch).await, WatchEvent::Lost { .. }));
    let mut late_watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut late_watch).await.observation.view, View::Unknown);
    let _node = MockNode::start_at(1, &address, pushing(vec![push("e", 3, view_with_leader(3))]));
    assert_eq!(next_push(&mut watch).await, push("e", 3, view_with_leader(3)));
}

/// Regression: each connection counted as a response, and the node was redialled without backoff.
#[tokio::test]
async fn watch_reports_outage_when_node_drops_connections() {
    let hang_up: Behaviour = Box::new(|_, sender| {
        sender.close();
        None
    });
    let node = MockNode::start(1, hang_up);
    let client = connect(&[&node], short_idle_options()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await.observation.view, View::Unknown);
    assert!(matches!(next(&mut watch).await, WatchEvent::Lost { .. }));
    let connections = node.clients.lock().unwrap().len();
    assert!(connections < 50, "{connections}");
}

#[tokio::test]
async fn maximum_age_does_not_overflow_on_outage() {
    let mut never_confirmed = push("e", 0, View::Unknown);
    never_confirmed.observation.age = Duration::MAX;
    let (node, client) = node_with_local_client(pushing(vec![never_confirmed.clone()]));
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await, never_confirmed);
    node.stop().await;
    assert_eq!(next_push(&mut watch).await.observation.age, Duration::MAX);
}

#[tokio::test]
async fn slow_reader_gets_latest_state_with_buffered_events() {
    let node = MockNode::start(1, pushing(Vec::new()));
    let client = connect(&[&node], patient_options()).await;
    let mut watch = client.watch(vec![election("e"), election("end")], None).await.unwrap();
    let mut other = client.watch(vec![election("end")], None).await.unwrap();
    eventually("the subscriptions", || node.requests().len() == 2).await;
    for revision in 1..=600 {
        let mut push = push("e", revision, view_with_leader(revision));
        push.events = vec![tenure_core::ledger::Event {
            revision: Revision::new(revision),
            at: tenure_core::WallTime::from_micros(1),
            kind: tenure_core::ledger::EventKind::Paused { election: election("e") },
        }];
        send_push(&node, push);
    }
    send_push(&node, push("end", 601, View::Vacant));
    next_push(&mut other).await;
    let push = next_push(&mut watch).await;
    assert_eq!(push.observation.revision, Revision::new(600));
    let revisions: Vec<_> = push.events.iter().map(|event| event.revision.get()).collect();
    assert_eq!(revisions, (345..=600).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_watch_ends_with_its_client() {
    let node = MockNode::start(1, pushing(Vec::new()));
    let client = connect(&[&node], patient_options()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    drop(client);
    assert_eq!(timeout(TEST_TIMEOUT, watch.next()).await.unwrap(), None);
}

/// Regression: dropped watches stayed subscribed until the process exited, and after two hundred
/// thousand it could watch nothing new.
#[tokio::test]
async fn dropped_watch_unsubscribes() {
    let node = MockNode::start(1, pushing(Vec::new()));
    let client = connect(&[&node], patient_options()).await;
    let one = client.watch(vec![election("a"), election("b")], None).await.unwrap();
    let jobs = Some(String::from("jobs/"));
    let other = client.watch(vec![election("b")], jobs.clone()).await.unwrap();
    drop(one);
    let unsubscribe =
        |name, prefix| ClientRequest::Unsubscribe { elections: vec![election(name)], prefix };
    let first = unsubscribe("a", None);
    eventually("the first unsubscribe", || node.requests().last() == Some(&first)).await;
    drop(other);
    let second = unsubscribe("b", jobs);
    eventually("the second unsubscribe", || node.requests().last() == Some(&second)).await;
}

/// Regression: the request was lost, and the watch waited forever.
#[tokio::test]
async fn subscription_is_retried_when_queue_is_full() {
    let (requests, mut requests_rx) = mpsc::channel(1);
    let (_responses, frames) = mpsc::channel(1);
    let process = Incarnation::from_random(1);
    let client = Client::local(LocalClient { process, requests, frames });
    let mut watches = Vec::new();
    for name in ["a", "b"] {
        watches.push(client.watch(vec![election(name)], None).await.unwrap());
    }
    for name in ["a", "b"] {
        let frame =
            timeout(TEST_TIMEOUT, requests_rx.recv()).await.expect("a request in time").unwrap();
        let ClientRequest::Subscribe { elections, .. } = &frame.request else {
            panic!("{frame:?}")
        };
        assert_eq!(*elections, [election(name)]);
    }
}

/// Regression: nothing was sent, and the watch never received anything.
#[tokio::test]
async fn large_subscription_is_split_into_frames() {
    let node = MockNode::start(1, pushing(Vec::new()));
    let client = connect(&[&node], patient_options()).await;
    let names: Vec<_> = (0..17_000).map(|number| election(&format!("{number:0>250}"))).collect();
    let count = names.len();
    let _watch = client.watch(names, None).await.unwrap();
    let subscribed_count = || {
        let counts = node.requests().into_iter().map(|request| match request {
            ClientRequest::Subscribe { elections, .. } => elections.len(),
            _ => 0,
        });
        counts.sum::<usize>()
    };
    eventually("a subscription to each election", || subscribed_count() >= count).await;
}

/// Regression: the accepted part stayed subscribed and used up the limit for other watches.
#[tokio::test]
async fn denied_watch_unsubscribes_accepted_part() {
    let last = election("last");
    let mut respond = pushing(Vec::new());
    let at_watch_limit: Behaviour = Box::new(move |frame, sender| match &frame.request {
        ClientRequest::Subscribe { elections, .. } if elections.contains(&last) => {
            Some(Reply::Denied { why: String::from("it follows too many") })
        }
        _ => respond(frame, sender),
    });
    let node = MockNode::start(1, at_watch_limit);
    let client = connect(&[&node], patient_options()).await;
    let mut names: Vec<_> = (0..2000).map(|number| election(&format!("e{number}"))).collect();
    names.push(election("last"));
    let count = names.len();
    let _watch = client.watch(names, None).await.unwrap();
    let unsubscribed_count = || {
        let counts = node.requests().into_iter().map(|request| match request {
            ClientRequest::Unsubscribe { elections, .. } => elections.len(),
            _ => 0,
        });
        counts.sum::<usize>()
    };
    eventually("an unsubscribe from each election", || unsubscribed_count() == count).await;
}

/// Regression: an election was vacated and forgotten while the watcher was stopped. The next node
/// did not list it, so the watch showed its last leader forever.
#[tokio::test]
async fn watch_reports_election_forgotten_between_connections() {
    let remaining_push = push("jobs/stays", 6, view_with_leader(6));
    let first = MockNode::start(
        1,
        pushing(vec![push("jobs/gone", 5, view_with_leader(5)), remaining_push.clone()]),
    );
    let mut by_prefix = pushing(vec![remaining_push]);
    let mut by_name = pushing(vec![push("jobs/gone", 9, View::Vacant)]);
    let second = MockNode::start(
        2,
        Box::new(move |frame, sender| match &frame.request {
            ClientRequest::Subscribe { prefix: None, .. } => by_name(frame, sender),
            _ => by_prefix(frame, sender),
        }),
    );
    let client = connect(&[&first, &second], patient_options()).await;
    let mut watch = client.watch(Vec::new(), Some(String::from("jobs/"))).await.unwrap();
    for _ in 0..2 {
        next_push(&mut watch).await;
    }
    first.stop().await;
    assert_eq!(next_push(&mut watch).await, push("jobs/gone", 9, View::Vacant));
}
