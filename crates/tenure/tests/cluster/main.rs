//! Three nodes and two candidates in one process, over real sockets and disks.
#![allow(clippy::unwrap_used)] // tests may panic

mod close;
mod events;
mod runs;

use core::time::Duration;

use tenure::{Elector, Error, Setting, View};
use tenure_core::{
    CandidateId, ElectionName, Incarnation, NodeId, NodeName, RequestId, SessionId, Value,
    ledger::{
        Command, Event, EventKind, Outcome, Precedence,
        records::{ChangeCursor, KeyRange, Operation, Put, SessionBinding, Transaction},
    },
    timing::Ttl,
};
use tenure_quorum::{
    client::{Client, ClientEvent, ClientOptions, Watch, WatchEvent, parse_url},
    node::{Node, NodeConfig, Start},
    wire::{
        ClientFrame, ClientRequest, Interest, NodeFrame, Push, RecordsRequest, RecordsResult, Reply,
    },
};
use tenure_replica::WriteRequest;
use tenure_test_support::{assert_safe, assert_safe_eq, free_address, with_timeout};

fn free_addresses(count: usize) -> Vec<String> {
    (0..count).map(|_| free_address()).collect()
}

async fn start_nodes(count: usize, root: &std::path::Path) -> Vec<Node> {
    let addresses = free_addresses(count);
    let peers: Vec<_> = addresses
        .iter()
        .enumerate()
        .map(|(index, address)| {
            (NodeName::new(format!("n{}", index + 1)).unwrap(), address.clone())
        })
        .collect();
    let mut nodes = Vec::new();
    for (name, address) in &peers {
        let start = Start::Found { peers: peers.clone(), cluster: None };
        let dir = root.join(name.as_str());
        let config = NodeConfig::new(name.clone(), dir, address.clone(), start);
        nodes.push(Node::start(config).await.unwrap());
    }
    nodes
}

#[tokio::test]
async fn successor_is_elected_after_resignation() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(3, root.path()).await;
    let url = format!("tenure://{},{}", nodes[0].address(), nodes[1].address());

    let first =
        with_timeout(Elector::builder().ttl(Duration::from_secs(1)).connect(&url)).await.unwrap();
    let mut one = first.campaign("demo", "one").value("here").start().unwrap();
    let leadership = with_timeout(one.elected()).await.unwrap();
    assert!(leadership.check().is_ok());

    let second = with_timeout(Elector::builder().on_node(&nodes[2])).await.unwrap();
    let mut observer = second.observe("demo").await.unwrap();
    loop {
        let observation = with_timeout(observer.changed()).await.unwrap();
        if let View::Led(leader) = observation.view {
            assert_eq!(leader.token, leadership.token());
            assert_eq!(leader.value.as_str(), "here");
            break;
        }
    }
    let token = leadership.token();
    leadership.resign();
    let mut two = second.campaign("demo", "two").start().unwrap();
    let leadership = with_timeout(two.elected()).await.unwrap();
    assert_safe!(leadership.token() > token);
    let history = first.election("demo").history().await.unwrap();
    assert!(history.iter().map(|past| (past.candidate.as_str(), past.token)).eq([("one", token)]));
}

/// Regression: a withdrawal waited for a response that could not arrive without a quorum.
#[tokio::test]
async fn campaign_without_session_withdraws_without_quorum() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_nodes(3, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let elector = || Elector::builder().ttl(Duration::from_secs(1)).connect(&url);
    let first = with_timeout(elector()).await.unwrap();
    let mut first_campaign = first.campaign("demo", "one").start().unwrap();
    let leadership = with_timeout(first_campaign.elected()).await.unwrap();
    nodes.drain(1..).for_each(Node::stop);
    with_timeout(leadership.lost()).await;
    drop(leadership);
    let second = with_timeout(elector()).await.unwrap();
    let without_session = second.campaign("demo", "two").start().unwrap();
    for campaign in [first_campaign, without_session] {
        with_timeout(campaign.withdraw(Duration::from_secs(3600))).await;
    }
}

/// Regression: the second elector was mistaken for the first, and was reported as leading its
/// election.
#[tokio::test]
async fn electors_on_one_node_are_independent() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let elector = || Elector::builder().on_node(&nodes[0]);
    let first = with_timeout(elector()).await.unwrap();
    let second = with_timeout(elector()).await.unwrap();
    let mut one = first.campaign("one", "first").start().unwrap();
    let leadership = with_timeout(one.elected()).await.unwrap();
    let mut other = second.campaign("other", "second").start().unwrap();
    let other_leadership = with_timeout(other.elected()).await.unwrap();
    assert_safe!(other_leadership.token() > leadership.token());
    assert!(leadership.check().is_ok() && other_leadership.check().is_ok());
}

#[tokio::test]
async fn ttl_of_held_lease_can_shrink_and_grow() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(3, root.path()).await;
    let url = format!("tenure://{},{}", nodes[0].address(), nodes[1].address());
    let short = Duration::from_secs(1);
    let long = Duration::from_secs(3);
    let elector = with_timeout(Elector::builder().ttl(long).connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    assert_eq!(leadership.ttl(), long);
    for ttl in [short, long] {
        let previous_ttl = leadership.ttl();
        elector.set_ttl(ttl..=ttl).unwrap();
        assert_eq!(with_timeout(leadership.ttl_other_than(previous_ttl)).await, ttl);
        assert_eq!(elector.ttl(), ttl);
        // The quorum's TTL changes after ours when it grows, and before ours when it shrinks.
        let ttl_is_visible = async {
            loop {
                let observation = elector.election("demo").leader().await.unwrap();
                if let Some(leader) = observation.view.leader() {
                    assert_eq!(leader.token, leadership.token());
                    if leader.ttl.get() == ttl {
                        return;
                    }
                }
                tokio::task::yield_now().await;
            }
        };
        with_timeout(ttl_is_visible).await;
        assert!(leadership.check().is_ok());
    }
    // Later renewals use the new TTL.
    let extended = async {
        while leadership.remaining().unwrap() < long * 8 / 10 {
            tokio::task::yield_now().await;
        }
    };
    with_timeout(extended).await;
}

/// Regression: an evicted leader's session is still renewed, which extended its time to stop.
#[tokio::test]
async fn evicted_leaders_deadline_passes_before_successor_starts() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let elector = || Elector::builder().ttl(Duration::from_secs(1)).connect(&url);
    let first = with_timeout(elector()).await.unwrap();
    let second = with_timeout(elector()).await.unwrap();
    let mut campaign = first.campaign("demo", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    let mut waiting = second.campaign("demo", "two").start().unwrap();
    let election = ElectionName::new("demo").unwrap();
    let evict = Command::Evict { election, if_token: None, ban: None };
    with_timeout(second.client().unwrap().command(evict)).await.unwrap();
    with_timeout(leadership.lost()).await;
    // The evicted leader never reports that its work has stopped.
    let next = with_timeout(waiting.elected()).await.unwrap();
    assert_safe!(next.token() > leadership.token());
    assert_safe_eq!(leadership.remaining(), None);
}

/// Candidates, observers and recorders see the same change, each with only the detail it subscribed
/// to.
#[tokio::test]
async fn subscribers_receive_updates_matching_their_interest() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let client = || async {
        let endpoints = parse_url(&url).unwrap();
        Client::connect(endpoints, ClientOptions::default()).await.unwrap()
    };
    let contender_client = client().await;
    let observer_client = client().await;
    let recorder_client = client().await;
    let demo = ElectionName::new("demo").unwrap();
    let mut raw = contender_client.subscribe_raw();
    let elections = vec![demo.clone()];
    let interest = Interest::Contends;
    let request = ClientRequest::Subscribe { elections, prefix: None, interest };
    contender_client.post(ClientFrame { number: 1, request }).unwrap();
    let mut observer_watch = observer_client.watch(vec![demo.clone()], None).await.unwrap();
    let mut recorder_watch =
        recorder_client.record(Vec::new(), Some(String::from("de"))).await.unwrap();

    let elector = with_timeout(Elector::builder().connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    let token = leadership.token();
    let shows_leader =
        |push: &Push| push.observation.view.leader().is_some_and(|leader| leader.token == token);
    let holder = loop {
        match with_timeout(raw.recv()).await.unwrap() {
            ClientEvent::Frame(NodeFrame::Contests(batch)) => {
                assert!(batch.iter().all(|(name, _)| *name == demo));
                if let Some(holder) = batch.into_iter().find_map(|(_, seen)| seen.holder) {
                    break holder;
                }
            }
            ClientEvent::Frame(NodeFrame::Push(push)) => panic!("only for observers: {push:?}"),
            _ => {}
        }
    };
    assert_eq!(holder.1, token);
    let mut elected = Vec::new();
    for (watch, is_recorder) in [(&mut observer_watch, false), (&mut recorder_watch, true)] {
        let push = loop {
            match with_timeout(watch.next()).await.unwrap() {
                WatchEvent::Push(push) if shows_leader(&push) => break push,
                _ => {}
            }
        };
        assert_eq!(push.holder, Some(holder.0));
        let grant = |event: &Event| matches!(event.kind, EventKind::Elected { .. });
        elected.push((is_recorder, push.events.iter().any(grant)));
    }
    assert_eq!(elected, [(false, false), (true, true)]);

    // Only the recorder is notified when a candidate joins the queue.
    let other = with_timeout(Elector::builder().connect(&url)).await.unwrap();
    let _waiting = other.campaign("demo", "two").start().unwrap();
    let joined = |event: &Event| match &event.kind {
        EventKind::CandidateJoined { candidate, .. } => candidate.as_str() == "two",
        _ => false,
    };
    while !matches!(with_timeout(recorder_watch.next()).await.unwrap(),
        WatchEvent::Push(push) if push.events.iter().any(joined))
    {}
    leadership.resign();
    let WatchEvent::Push(next) = with_timeout(observer_watch.next()).await.unwrap() else {
        panic!("expected a push, but the connection was lost")
    };
    let leader = next.observation.view.leader().filter(|leader| leader.id.as_str() == "two");
    assert_safe!(leader.expect("the successor").token > token, "{next:?}");
    let ClientEvent::Frame(NodeFrame::Contests(next)) = with_timeout(raw.recv()).await.unwrap()
    else {
        panic!("expected an election update");
    };
    let successor = next[0].1.holder.filter(|(session, _)| *session != holder.0);
    assert_safe!(successor.expect("the successor").1 > token, "{next:?}");
}

/// The quorum leader and its term, as this node sees them.
async fn leader_and_term(node: &Node) -> (Option<NodeId>, u64) {
    match with_timeout(node.client().ask(ClientRequest::Cluster)).await {
        Ok(Reply::Cluster(view)) => (view.status.leader, view.status.term),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn quorum_leader_hands_over_before_stopping() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_nodes(3, root.path()).await;
    let (leader, term) = loop {
        if let (Some(leader), term) = leader_and_term(&nodes[0]).await {
            break (leader, term);
        }
        tokio::task::yield_now().await;
    };
    let index = nodes.iter().position(|node| node.id() == leader).unwrap();
    let old_leader = nodes.remove(index);
    tokio::task::spawn_blocking(move || old_leader.stop()).await.unwrap();
    let survivor_views = [leader_and_term(&nodes[0]).await, leader_and_term(&nodes[1]).await];
    let next = survivor_views.iter().find(|(next, _)| next.is_some_and(|next| next != leader));
    assert!(next.is_some_and(|(_, later)| *later == term + 1), "{term}: {survivor_views:?}");
}

#[tokio::test]
async fn default_ttl_is_the_same_for_quorum_and_mem() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let elector = with_timeout(Elector::builder().on_node(&nodes[0])).await.unwrap();
    assert_eq!(elector.ttl(), Ttl::DEFAULT.get());
    let elector = with_timeout(Elector::connect("mem://usual")).await.unwrap();
    assert_eq!(elector.ttl(), Ttl::DEFAULT.get());
}

#[tokio::test]
async fn invalid_ttl_bounds_are_rejected() {
    let ms = Duration::from_millis;
    let builder = || Elector::builder().adaptive_ttl(ms(300)..=ms(2000));
    let error = with_timeout(builder().connect("mem://fixed")).await.unwrap_err();
    assert!(matches!(error, Error::FixedTtl { .. }), "{error}");
    assert!(error.to_string().contains("tenure://"), "{error}");
    let elector = with_timeout(Elector::connect("mem://fixed")).await.unwrap();
    assert!(matches!(elector.set_ttl(ms(300)..=ms(300)), Err(Error::FixedTtl { .. })));
    let backwards = Elector::builder().adaptive_ttl(ms(500)..=ms(300));
    let error = with_timeout(backwards.connect("mem://fixed")).await.unwrap_err();
    assert!(matches!(error, Error::TtlRange(_)), "{error}");
}

/// One process is connected to two nodes, as happens while it switches between them.
#[tokio::test]
async fn renewal_response_follows_updates_for_campaigns_on_other_nodes() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(3, root.path()).await;
    let process = Incarnation::from_random(7);
    let client = |node: usize| {
        let endpoints = parse_url(&format!("tenure://{}", nodes[node].address())).unwrap();
        let options = ClientOptions { process: Some(process), ..ClientOptions::default() };
        async move { with_timeout(Client::connect(endpoints, options)).await.unwrap() }
    };
    let renewal_client = client(0).await;
    let campaign_client = client(1).await;
    let session = SessionId { process, number: 1 };
    let write_request = |number, command| {
        let request = RequestId { process, number };
        ClientRequest::Write { request, write: WriteRequest::Command(command) }
    };
    let ttl = Ttl::new(Duration::from_secs(10)).unwrap();
    let open = write_request(1, Command::OpenSession { session, ttl, supersedes: None });
    assert_eq!(
        with_timeout(renewal_client.ask(open)).await.unwrap(),
        Reply::Outcome(Outcome::Done)
    );
    let mut raw = renewal_client.subscribe_raw();
    let mut number = 0;
    let mut updates_before_renewal = async || {
        number += 1;
        renewal_client
            .post(ClientFrame { number, request: ClientRequest::Renew { session } })
            .unwrap();
        let mut updates = Vec::new();
        loop {
            match with_timeout(raw.recv()).await.unwrap() {
                ClientEvent::Frame(NodeFrame::Contests(batch)) => updates.extend(batch),
                ClientEvent::Frame(NodeFrame::Answer { reply, .. }) => {
                    assert_eq!(reply, Reply::Renewed);
                    return updates;
                }
                _ => {}
            }
        }
    };
    assert_eq!(updates_before_renewal().await, []);
    let campaign = Command::Campaign {
        session,
        election: ElectionName::new("demo").unwrap(),
        candidate: CandidateId::new("one").unwrap(),
        value: Value::default(),
        precedence: Precedence::default(),
    };
    let outcome = with_timeout(campaign_client.ask(write_request(2, campaign))).await.unwrap();
    let Reply::Outcome(Outcome::Leading { token }) = outcome else { panic!("{outcome:?}") };
    let updates = updates_before_renewal().await;
    assert_eq!(updates[0].1.holder, Some((session, token)), "{updates:?}");
    assert_eq!(updates_before_renewal().await, [], "the update is sent only once");
}

/// There are enough observers for the node to notify them with a single write.
#[tokio::test]
async fn many_observers_see_each_leader_and_quorum_loss() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_nodes(3, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let mut watchers = Vec::new();
    for _ in 0..40 {
        let client =
            with_timeout(Client::connect(parse_url(&url).unwrap(), ClientOptions::default()));
        let client = client.await.unwrap();
        let watch = client.watch(vec![ElectionName::new("demo").unwrap()], None).await.unwrap();
        watchers.push((client, watch));
    }
    let elector = with_timeout(Elector::builder().connect(&url)).await.unwrap();
    for _ in 0..3 {
        let mut campaign = elector.campaign("demo", "one").start().unwrap();
        let leadership = with_timeout(campaign.elected()).await.unwrap();
        let token = leadership.token();
        wait_for_all(&mut watchers, |view| {
            view.leader().is_some_and(|leader| leader.token == token)
        })
        .await;
        leadership.resign();
        wait_for_all(&mut watchers, |view| *view == View::Vacant).await;
    }
    for node in nodes.drain(1..) {
        node.stop();
    }
    wait_for_all(&mut watchers, |view| *view == View::Unknown).await;
}

async fn wait_for_all(watchers: &mut [(Client, Watch)], predicate: impl Fn(&View) -> bool) {
    for (_, watch) in watchers {
        while !matches!(with_timeout(watch.next()).await.unwrap(),
            WatchEvent::Push(push) if predicate(&push.observation.view))
        {}
    }
}

/// A server in the same process, such as the etcd API, outlives the embedded node, and its client
/// must not switch to another node.
#[tokio::test]
async fn client_reconnects_to_restarted_embedded_node() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_nodes(3, root.path()).await;
    let name = |index: usize| NodeName::new(format!("n{}", index + 1)).unwrap();
    let peers =
        nodes.iter().enumerate().map(|(index, node)| (name(index), node.address().to_owned()));
    let founders = Start::Found { peers: peers.collect(), cluster: None };
    let mut node = nodes.remove(0);
    let socket = node.socket().unwrap().into();
    let client = Client::local_again(node.local_end(), socket, node.cluster());
    let dir = root.path().join("n1");
    let address = node.address().to_owned();
    let config = NodeConfig {
        process: Some(client.process()),
        ..NodeConfig::new(name(0), dir, address, founders)
    };
    for _ in 0..3 {
        let responding_node = async {
            loop {
                if let Ok(view) = client.cluster().await {
                    return view.node;
                }
            }
        };
        assert_eq!(with_timeout(responding_node).await, name(0));
        node.stop();
        node = with_timeout(Node::start(config.clone())).await.unwrap();
    }
}

/// The full list exceeds the maximum frame size.
#[tokio::test]
async fn long_election_list_is_paginated() {
    const COUNT: usize = 4200;
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let elector = with_timeout(Elector::builder().ttl(Duration::from_secs(10)).connect(&url));
    let elector = elector.await.unwrap();
    let value = "x".repeat(1000);
    let campaign = |number| elector.campaign(&format!("jobs/{number:05}"), "one").value(&*value);
    let mut campaigns: Vec<_> =
        (0..COUNT).map(|number| campaign(number).start().unwrap()).collect();
    for campaign in &mut campaigns {
        with_timeout(campaign.elected()).await.unwrap().resign();
    }
    let client = with_timeout(Client::connect(parse_url(&url).unwrap(), ClientOptions::default()));
    let client = client.await.unwrap();
    let mut names = Vec::<ElectionName>::new();
    let mut pages = 0;
    loop {
        let after = names.last().cloned();
        let request = ClientRequest::List { prefix: String::from("jobs/"), after, limit: None };
        let Reply::List { lines: summaries, more } =
            with_timeout(client.ask(request)).await.unwrap()
        else {
            panic!("expected a list reply")
        };
        names.extend(summaries.into_iter().map(|summary| summary.election));
        pages += 1;
        if !more {
            break;
        }
    }
    assert!(pages > 1);
    let expected: Vec<_> = (0..COUNT).map(|number| format!("jobs/{number:05}")).collect();
    assert!(names.iter().map(ElectionName::as_str).eq(expected.iter().map(String::as_str)));
}

/// Regression: the deletion is one revision that exceeds the maximum frame size, and record
/// watchers received nothing after it.
#[tokio::test]
async fn large_deletion_is_delivered_in_one_response() {
    const COUNT: usize = 100;
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let client = with_timeout(Client::connect(parse_url(&url).unwrap(), ClientOptions::default()));
    let client = client.await.unwrap();
    let transact = async |operation| {
        let transaction = Transaction { then: vec![operation], ..Transaction::default() };
        match with_timeout(client.command(Command::Transact(transaction))).await.unwrap() {
            Outcome::Transacted(done) => done.revision,
            other => panic!("{other:?}"),
        }
    };
    for number in 0..COUNT {
        let key = format!("k{number}").into();
        let value = Some(vec![0_u8; 60_000].into());
        transact(Operation::Put(Put {
            key,
            value,
            session: SessionBinding::Nothing,
            prev_kv: false,
        }))
        .await;
    }
    let keys = KeyRange::with_prefix(b"k");
    let deleted = transact(Operation::Delete { keys: keys.clone(), prev_kv: false }).await;
    let since = ChangeCursor::Revision(deleted);
    let keys = Some(keys);
    let request = ClientRequest::Records(RecordsRequest::Follow { since, keys });
    let Reply::Records(reply) = with_timeout(client.ask(request)).await.unwrap() else {
        panic!("expected a records reply")
    };
    let RecordsResult::Changed(changed) = reply.answer else { panic!("{:?}", reply.answer) };
    assert_eq!(changed.changes.len(), COUNT);
}

/// Regression: updates for the previous campaign, including its end, were attributed to the new
/// one.
#[tokio::test]
async fn candidate_can_campaign_immediately_after_resigning() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(1, root.path()).await;
    let elector = with_timeout(Elector::builder().on_node(&nodes[0])).await.unwrap();
    let mut last_token = None;
    for _ in 0..50 {
        let mut campaign = elector.campaign("demo", "one").start().unwrap();
        let leadership = with_timeout(campaign.elected()).await.unwrap();
        assert_safe!(last_token < Some(leadership.token()));
        last_token = Some(leadership.token());
        leadership.resign();
    }
    let _withdrawn = elector.campaign("demo", "one").start().unwrap();
}

/// A new cluster needs a moment before it supports settings, and the writer waits for that.
#[tokio::test]
async fn published_setting_reaches_observers() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start_nodes(3, root.path()).await;
    let url = format!("tenure://{}", nodes[1].address());
    let elector = with_timeout(Elector::connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    let other = with_timeout(Elector::builder().on_node(&nodes[2])).await.unwrap();
    let mut observer = other.observe_setting("demo/plan").unwrap();
    assert_eq!(with_timeout(observer.changed()).await.unwrap().value, None);
    for value in ["7", "7", ""] {
        let revision = with_timeout(leadership.publish("demo/plan", value)).await.unwrap();
        let seen = with_timeout(observer.changed()).await.unwrap();
        assert_eq!(seen, Setting { value: Some(value.into()), revision });
    }
    let store = Elector::connect("mem://settings").await.unwrap();
    let refused = store.observe_setting("demo/plan").unwrap_err();
    assert!(matches!(refused, Error::NoSettings { .. }) && !refused.is_retryable());
}
