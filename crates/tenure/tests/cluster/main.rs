//! Three nodes and two candidates in one process, over real sockets and disks.
#![allow(clippy::unwrap_used)] // a test stops where it fails

mod runs;
mod told;

use std::net::TcpListener;

use core::time::Duration;
use tenure::{Elector, Error, Setting, View};
use tenure_core::{
    CandidateId, ElectionName, Incarnation, NodeId, NodeName, RequestId, SessionId, Value,
    ledger::{
        Command, Event, EventKind, Outcome, Standing,
        records::{Bound, Keys, Operation, Put, Since, Transaction},
    },
    timing::Ttl,
};
use tenure_quorum::{
    client::{Client, ClientEvent, ClientOptions, Watch, Watched, parse_url},
    node::{Node, NodeConfig, Start},
    wire::{AboutRecords, ClientFrame, Interest, NodeFrame, Push, Question, RecordsAnswer, Reply},
};
use tenure_replica::Wish;

fn free_addresses(count: usize) -> Vec<String> {
    let sockets: Vec<_> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    sockets.iter().map(|socket| socket.local_addr().unwrap().to_string()).collect()
}

async fn start(count: usize, root: &std::path::Path) -> Vec<Node> {
    let addresses = free_addresses(count);
    let peers: Vec<_> = addresses
        .iter()
        .enumerate()
        .map(|(at, address)| (NodeName::new(format!("n{}", at + 1)).unwrap(), address.clone()))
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

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("in time")
}

#[tokio::test]
async fn a_candidate_leads_and_hands_over_when_it_resigns() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(3, root.path()).await;
    let url = format!("tenure://{},{}", nodes[0].address(), nodes[1].address());

    let first = within(Elector::builder().ttl(Duration::from_secs(1)).connect(&url)).await.unwrap();
    let mut one = first.campaign("demo", "one").value("here").start().unwrap();
    let leadership = within(one.elected()).await.unwrap();
    assert!(leadership.check().is_ok());

    let second = within(Elector::builder().on_node(&nodes[2])).await.unwrap();
    let mut observer = second.observe("demo").await.unwrap();
    loop {
        let sighting = within(observer.changed()).await.unwrap();
        if let View::Led(leader) = sighting.view {
            assert_eq!(leader.token, leadership.token());
            assert_eq!(leader.value.as_str(), "here");
            break;
        }
    }
    let token = leadership.token();
    leadership.resign();
    let mut two = second.campaign("demo", "two").start().unwrap();
    let leadership = within(two.elected()).await.unwrap();
    assert!(leadership.token() > token, "SAFETY VIOLATION: the token did not rise");
}

/// Whoever wanted to leave waited for an answer that nobody could give.
#[tokio::test]
async fn without_a_quorum_a_campaign_that_has_no_session_is_left_at_once() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start(3, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let elector = || Elector::builder().ttl(Duration::from_secs(1)).connect(&url);
    let first = within(elector()).await.unwrap();
    let mut led = first.campaign("demo", "one").start().unwrap();
    let leadership = within(led.elected()).await.unwrap();
    nodes.drain(1..).for_each(Node::stop);
    within(leadership.lost()).await;
    drop(leadership);
    let second = within(elector()).await.unwrap();
    let never_began = second.campaign("demo", "two").start().unwrap();
    for campaign in [led, never_began] {
        within(campaign.withdraw(Duration::from_secs(3600))).await;
    }
}

/// The second one was taken for the first: it was told that it leads what that one led.
#[tokio::test]
async fn each_elector_of_a_node_contends_for_itself() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let elector = || Elector::builder().on_node(&nodes[0]);
    let (first, second) = (within(elector()).await.unwrap(), within(elector()).await.unwrap());
    let mut one = first.campaign("one", "first").start().unwrap();
    let leadership = within(one.elected()).await.unwrap();
    let mut other = second.campaign("other", "second").start().unwrap();
    let its = within(other.elected()).await.unwrap();
    assert!(its.token() > leadership.token(), "SAFETY VIOLATION: the token did not rise");
    assert!(leadership.check().is_ok() && its.check().is_ok());
}

#[tokio::test]
async fn a_held_lease_changes_its_length_both_ways() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(3, root.path()).await;
    let url = format!("tenure://{},{}", nodes[0].address(), nodes[1].address());
    let (short, long) = (Duration::from_secs(1), Duration::from_secs(3));
    let elector = within(Elector::builder().ttl(long).connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = within(campaign.elected()).await.unwrap();
    assert_eq!(leadership.ttl(), long);
    for ttl in [short, long] {
        let known = leadership.ttl();
        elector.set_ttl(ttl..=ttl).unwrap();
        assert_eq!(within(leadership.ttl_other_than(known)).await, ttl);
        assert_eq!(elector.ttl(), ttl);
        // What the quorum grants follows when it lengthens, and precedes when it shortens.
        let shown = async {
            loop {
                let sighting = elector.election("demo").leader().await.unwrap();
                if let Some(leader) = sighting.view.leader() {
                    assert_eq!(leader.token, leadership.token());
                    if leader.ttl.get() == ttl {
                        return;
                    }
                }
                tokio::task::yield_now().await;
            }
        };
        within(shown).await;
        assert!(leadership.check().is_ok());
    }
    // The renewals count with it by and by.
    let reaches = async {
        while leadership.remaining().unwrap() < long * 8 / 10 {
            tokio::task::yield_now().await;
        }
    };
    within(reaches).await;
}

/// Regression: an evicted leader's session is still renewed, and that made its time to stop grow.
#[tokio::test]
async fn an_evicted_leader_has_no_longer_to_stop_than_the_next_one_waits() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let elector = || Elector::builder().ttl(Duration::from_secs(1)).connect(&url);
    let (first, second) = (within(elector()).await.unwrap(), within(elector()).await.unwrap());
    let mut campaign = first.campaign("demo", "one").start().unwrap();
    let leadership = within(campaign.elected()).await.unwrap();
    let mut waits = second.campaign("demo", "two").start().unwrap();
    let election = ElectionName::new("demo").unwrap();
    let evict = Command::Evict { election, if_token: None, ban: None };
    within(second.client().unwrap().command(evict)).await.unwrap();
    within(leadership.lost()).await;
    // The evicted leader never says that its work has stopped.
    let next = within(waits.elected()).await.unwrap();
    assert!(next.token() > leadership.token(), "SAFETY VIOLATION: the token did not rise");
    assert_eq!(leadership.remaining(), None);
}

/// Candidates, observers and recorders hear the same change, each no more than it asked for.
#[tokio::test]
async fn everybody_is_told_what_they_follow_for() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let client = || async {
        let endpoints = parse_url(&url).unwrap();
        Client::connect(endpoints, ClientOptions::default()).await.unwrap()
    };
    let (contending, observing, recording) = (client().await, client().await, client().await);
    let demo = ElectionName::new("demo").unwrap();
    let mut raw = contending.subscribe_raw();
    let (elections, interest) = (vec![demo.clone()], Interest::Contends);
    let question = Question::Subscribe { elections, prefix: None, interest };
    contending.post(ClientFrame { number: 1, question }).unwrap();
    let mut observed = observing.watch(vec![demo.clone()], None).await.unwrap();
    let mut recorded = recording.record(Vec::new(), Some(String::from("de"))).await.unwrap();

    let elector = within(Elector::builder().connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = within(campaign.elected()).await.unwrap();
    let token = leadership.token();
    let led = |push: &Push| push.sighting.view.leader().is_some_and(|it| it.token == token);
    let holder = loop {
        match within(raw.recv()).await.unwrap() {
            ClientEvent::Frame(NodeFrame::Contests(contests)) => {
                assert!(contests.iter().all(|(name, _)| *name == demo));
                if let Some(holder) = contests.into_iter().find_map(|(_, seen)| seen.holder) {
                    break holder;
                }
            }
            ClientEvent::Frame(NodeFrame::Push(push)) => panic!("only for observers: {push:?}"),
            _ => {}
        }
    };
    assert_eq!(holder.1, token);
    let mut elected = Vec::new();
    for (watch, records) in [(&mut observed, false), (&mut recorded, true)] {
        let push = loop {
            match within(watch.next()).await.unwrap() {
                Watched::Push(push) if led(&push) => break push,
                _ => {}
            }
        };
        assert_eq!(push.holder, Some(holder.0));
        let grant = |event: &Event| matches!(event.kind, EventKind::Elected { .. });
        elected.push((records, push.events.iter().any(grant)));
    }
    assert_eq!(elected, [(false, false), (true, true)]);

    // A candidate that begins to wait is news for the recorder alone.
    let other = within(Elector::builder().connect(&url)).await.unwrap();
    let _waits = other.campaign("demo", "two").start().unwrap();
    let joined = |event: &Event| match &event.kind {
        EventKind::CandidateJoined { candidate, .. } => candidate.as_str() == "two",
        _ => false,
    };
    while !matches!(within(recorded.next()).await.unwrap(),
        Watched::Push(push) if push.events.iter().any(joined))
    {}
    leadership.resign();
    let Watched::Push(next) = within(observed.next()).await.unwrap() else {
        panic!("a node is there")
    };
    assert!(next.sighting.view.leader().is_some_and(|leader| leader.token > token), "{next:?}");
    let ClientEvent::Frame(NodeFrame::Contests(next)) = within(raw.recv()).await.unwrap() else {
        panic!("it is told how contests stand");
    };
    assert!(next[0].1.holder.is_some_and(|(_, later)| later > token), "{next:?}");
}

/// The quorum leader and its term, as a node has them.
async fn standing(node: &Node) -> (Option<NodeId>, u64) {
    match within(node.client().ask(Question::Cluster)).await {
        Ok(Reply::Cluster(view)) => (view.status.leader, view.status.term),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn when_the_leader_of_the_quorum_has_stopped_another_one_leads_already() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start(3, root.path()).await;
    let (leader, term) = loop {
        if let (Some(leader), term) = standing(&nodes[0]).await {
            break (leader, term);
        }
        tokio::task::yield_now().await;
    };
    let at = nodes.iter().position(|node| node.id() == leader).unwrap();
    let ended = nodes.remove(at);
    tokio::task::spawn_blocking(move || ended.stop()).await.unwrap();
    let others = [standing(&nodes[0]).await, standing(&nodes[1]).await];
    let next = others.iter().find(|(next, _)| next.is_some_and(|next| next != leader));
    assert!(next.is_some_and(|(_, later)| *later == term + 1), "{term}: {others:?}");
}

#[tokio::test]
async fn a_lease_that_nobody_chooses_has_one_length_on_every_store() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let elector = within(Elector::builder().on_node(&nodes[0])).await.unwrap();
    assert_eq!(elector.ttl(), Ttl::USUAL.get());
    let elector = within(Elector::connect("mem://usual")).await.unwrap();
    assert_eq!(elector.ttl(), Ttl::USUAL.get());
}

#[tokio::test]
async fn bounds_that_cannot_be_used_are_refused() {
    let ms = Duration::from_millis;
    let builder = || Elector::builder().adaptive_ttl(ms(300)..=ms(2000));
    let error = within(builder().connect("mem://fixed")).await.unwrap_err();
    assert!(matches!(error, Error::FixedTtl { .. }), "{error}");
    assert!(error.to_string().contains("tenure://"), "{error}");
    let elector = within(Elector::connect("mem://fixed")).await.unwrap();
    assert!(matches!(elector.set_ttl(ms(300)..=ms(300)), Err(Error::FixedTtl { .. })));
    let backwards = Elector::builder().adaptive_ttl(ms(500)..=ms(300));
    let error = within(backwards.connect("mem://fixed")).await.unwrap_err();
    assert!(matches!(error, Error::TtlRange(_)), "{error}");
}

/// Two connections of one process with two nodes, as while it moves from one to the other.
#[tokio::test]
async fn a_renewal_is_answered_after_what_the_session_joined_through_another_node() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(3, root.path()).await;
    let process = Incarnation::from_random(7);
    let client = |node: usize| {
        let endpoints = parse_url(&format!("tenure://{}", nodes[node].address())).unwrap();
        let options = ClientOptions { process: Some(process), ..ClientOptions::default() };
        async move { within(Client::connect(endpoints, options)).await.unwrap() }
    };
    let (renewing, contending) = (client(0).await, client(1).await);
    let session = SessionId { process, number: 1 };
    let wish = |number, command| {
        let request = RequestId { process, number };
        Question::Wish { request, wish: Wish::Command(command) }
    };
    let ttl = Ttl::new(Duration::from_secs(10)).unwrap();
    let open = wish(1, Command::OpenSession { session, ttl, supersedes: None });
    assert_eq!(within(renewing.ask(open)).await.unwrap(), Reply::Outcome(Outcome::Done));
    let mut raw = renewing.subscribe_raw();
    let mut number = 0;
    let mut contests_before_renewal = async || {
        number += 1;
        renewing.post(ClientFrame { number, question: Question::Renew { session } }).unwrap();
        let mut told = Vec::new();
        loop {
            match within(raw.recv()).await.unwrap() {
                ClientEvent::Frame(NodeFrame::Contests(contests)) => told.extend(contests),
                ClientEvent::Frame(NodeFrame::Answer { reply, .. }) => {
                    assert_eq!(reply, Reply::Renewed);
                    return told;
                }
                _ => {}
            }
        }
    };
    assert_eq!(contests_before_renewal().await, []);
    let campaign = Command::Campaign {
        session,
        election: ElectionName::new("demo").unwrap(),
        candidate: CandidateId::new("one").unwrap(),
        value: Value::default(),
        standing: Standing::default(),
    };
    let outcome = within(contending.ask(wish(2, campaign))).await.unwrap();
    let Reply::Outcome(Outcome::Leading { token }) = outcome else { panic!("{outcome:?}") };
    let told = contests_before_renewal().await;
    assert_eq!(told[0].1.holder, Some((session, token)), "{told:?}");
    assert_eq!(contests_before_renewal().await, [], "it is told once");
}

/// So many that the node tells them by one write.
#[tokio::test]
async fn a_crowd_of_observers_hears_of_each_leader_and_that_its_node_does_not_know() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start(3, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let mut crowd = Vec::new();
    for _ in 0..40 {
        let client = within(Client::connect(parse_url(&url).unwrap(), ClientOptions::default()));
        let client = client.await.unwrap();
        let watch = client.watch(vec![ElectionName::new("demo").unwrap()], None).await.unwrap();
        crowd.push((client, watch));
    }
    let elector = within(Elector::builder().connect(&url)).await.unwrap();
    for _ in 0..3 {
        let mut campaign = elector.campaign("demo", "one").start().unwrap();
        let leadership = within(campaign.elected()).await.unwrap();
        let token = leadership.token();
        everybody(&mut crowd, |view| view.leader().is_some_and(|leader| leader.token == token))
            .await;
        leadership.resign();
        everybody(&mut crowd, |view| *view == View::Vacant).await;
    }
    for node in nodes.drain(1..) {
        node.stop();
    }
    everybody(&mut crowd, |view| *view == View::Unknown).await;
}

async fn everybody(crowd: &mut [(Client, Watch)], sees: impl Fn(&View) -> bool) {
    for (_, watch) in crowd {
        while !matches!(within(watch.next()).await.unwrap(),
            Watched::Push(push) if sees(&push.sighting.view))
        {}
    }
}

/// A port of its process outlives the node, and speaks for no other one.
#[tokio::test]
async fn the_node_of_a_process_is_found_again_by_its_socket_file() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start(3, root.path()).await;
    let name = |at: usize| NodeName::new(format!("n{}", at + 1)).unwrap();
    let peers = nodes.iter().enumerate().map(|(at, node)| (name(at), node.address().to_owned()));
    let founders = Start::Found { peers: peers.collect(), cluster: None };
    let mut node = nodes.remove(0);
    let socket = node.socket().unwrap().into();
    let client = Client::local_again(node.local_end(), socket, node.cluster());
    let (dir, address) = (root.path().join("n1"), node.address().to_owned());
    let config = NodeConfig {
        process: Some(client.process()),
        ..NodeConfig::new(name(0), dir, address, founders)
    };
    for _ in 0..3 {
        let answered = async {
            loop {
                if let Ok(view) = client.cluster().await {
                    return view.node;
                }
            }
        };
        assert_eq!(within(answered).await, name(0));
        node.stop();
        node = within(Node::start(config.clone())).await.unwrap();
    }
}

/// All of them together are longer than a frame may be.
#[tokio::test]
async fn a_long_list_comes_in_pieces() {
    const MANY: usize = 4200;
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let elector = within(Elector::builder().ttl(Duration::from_secs(10)).connect(&url));
    let elector = elector.await.unwrap();
    let value = "x".repeat(1000);
    let campaign = |number| elector.campaign(&format!("jobs/{number:05}"), "one").value(&*value);
    let mut held: Vec<_> = (0..MANY).map(|number| campaign(number).start().unwrap()).collect();
    for campaign in &mut held {
        within(campaign.elected()).await.unwrap().resign();
    }
    let client = within(Client::connect(parse_url(&url).unwrap(), ClientOptions::default()));
    let client = client.await.unwrap();
    let (mut names, mut answers) = (Vec::<ElectionName>::new(), 0);
    loop {
        let after = names.last().cloned();
        let question = Question::List { prefix: String::from("jobs/"), after, most: None };
        let Reply::List { lines, more } = within(client.ask(question)).await.unwrap() else {
            panic!("a list was asked for")
        };
        names.extend(lines.into_iter().map(|line| line.election));
        answers += 1;
        if !more {
            break;
        }
    }
    assert!(answers > 1);
    let expected: Vec<_> = (0..MANY).map(|number| format!("jobs/{number:05}")).collect();
    assert!(names.iter().map(ElectionName::as_str).eq(expected.iter().map(String::as_str)));
}

/// All of it is one revision, and longer than a frame may be. Whoever followed records heard nothing
/// more.
#[tokio::test]
async fn a_long_deletion_is_told_as_a_whole() {
    const MANY: usize = 100;
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let client = within(Client::connect(parse_url(&url).unwrap(), ClientOptions::default()));
    let client = client.await.unwrap();
    let transact = async |operation| {
        let transaction = Transaction { then: vec![operation], ..Transaction::default() };
        match within(client.command(Command::Transact(transaction))).await.unwrap() {
            Outcome::Transacted(done) => done.revision,
            other => panic!("{other:?}"),
        }
    };
    for number in 0..MANY {
        let (key, value) = (format!("k{number}").into(), Some(vec![0_u8; 60_000].into()));
        transact(Operation::Put(Put { key, value, session: Bound::Nothing, tell: false })).await;
    }
    let keys = Keys::beginning_with(b"k");
    let deleted = transact(Operation::Delete { keys: keys.clone(), tell: false }).await;
    let (since, keys) = (Since::Revision(deleted), Some(keys));
    let about = Question::Records(AboutRecords::Follow { since, keys });
    let Reply::Records(reply) = within(client.ask(about)).await.unwrap() else {
        panic!("something about records")
    };
    let RecordsAnswer::Changed(changed) = reply.answer else { panic!("{:?}", reply.answer) };
    assert_eq!(changed.changes.len(), MANY);
}

/// What the store says about the former campaign, at last that it is over, was taken for the new
/// one's.
#[tokio::test]
async fn who_has_just_resigned_may_contend_again_at_once() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let elector = within(Elector::builder().on_node(&nodes[0])).await.unwrap();
    let mut last = None;
    for _ in 0..50 {
        let mut campaign = elector.campaign("demo", "one").start().unwrap();
        let leadership = within(campaign.elected()).await.unwrap();
        assert!(last < Some(leadership.token()));
        last = Some(leadership.token());
        leadership.resign();
    }
    let _withdrawn = elector.campaign("demo", "one").start().unwrap();
}

/// A cluster that has just begun takes a moment until it keeps settings: the writer waits for that.
#[tokio::test]
async fn what_a_leader_publishes_everybody_sees() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(3, root.path()).await;
    let url = format!("tenure://{}", nodes[1].address());
    let elector = within(Elector::connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = within(campaign.elected()).await.unwrap();
    let other = within(Elector::builder().on_node(&nodes[2])).await.unwrap();
    let mut observer = other.observe_setting("demo/plan").unwrap();
    assert_eq!(within(observer.changed()).await.unwrap().value, None);
    for value in ["7", "7", ""] {
        let revision = within(leadership.publish("demo/plan", value)).await.unwrap();
        let seen = within(observer.changed()).await.unwrap();
        assert_eq!(seen, Setting { value: Some(value.into()), revision });
    }
    let store = Elector::connect("mem://settings").await.unwrap();
    let refused = store.observe_setting("demo/plan").unwrap_err();
    assert!(matches!(refused, Error::NoSettings { .. }) && !refused.is_retryable());
}

/// The connection ended with the last elector, and nobody but an observer of a quorum noticed.
#[tokio::test]
async fn whoever_observes_needs_no_other_handle_of_the_elector() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let url = format!("tenure://{}", nodes[0].address());
    let observing = within(Elector::connect(&url)).await.unwrap();
    let mut observer = within(observing.observe("demo")).await.unwrap();
    let mut settings = observing.observe_setting("demo/plan").unwrap();
    drop(observing);
    let elector = within(Elector::connect(&url)).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    let leadership = within(campaign.elected()).await.unwrap();
    within(leadership.publish("demo/plan", "7")).await.unwrap();
    while !matches!(within(observer.changed()).await.unwrap().view, View::Led(_)) {}
    while within(settings.changed()).await.unwrap().value.is_none() {}
}

/// Of more than may be under way at once, the rest went to the first in the queue.
#[tokio::test]
async fn an_elector_that_closes_hands_over_to_whom_it_has_named() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let contend = async |id: &str, priority| {
        let elector = within(Elector::builder().on_node(&nodes[0])).await.unwrap();
        let campaign = |number| elector.campaign(&format!("e{number}"), id).priority(priority);
        let campaigns: Vec<_> = (0..200).map(|it| campaign(it).start().unwrap()).collect();
        (elector, campaigns)
    };
    let (first, mut held) = contend("first", 0).await;
    let mut led = Vec::new();
    for campaign in &mut held {
        led.push(within(campaign.elected()).await.unwrap());
    }
    let (_preferred, (_named, mut named)) =
        (contend("preferred", 1).await, contend("named", 0).await);
    let client = nodes[0].client();
    while within(client.list("")).await.unwrap().iter().any(|line| line.candidates < 3) {}
    for leadership in led {
        leadership.transfer(CandidateId::new("named").unwrap());
    }
    first.close();
    for campaign in &mut named {
        within(campaign.elected()).await.unwrap().resign();
    }
}

/// Regression: a campaign was said to be over, and everything else to be worth another try.
#[tokio::test]
async fn an_elector_that_was_closed_says_so() {
    let root = tempfile::tempdir().unwrap();
    let nodes = start(1, root.path()).await;
    let elector = within(Elector::builder().on_node(&nodes[0])).await.unwrap();
    let mut observer = within(elector.observe("demo")).await.unwrap();
    let mut campaign = elector.campaign("demo", "one").start().unwrap();
    elector.close();
    while within(observer.changed()).await.is_some() {}
    let end = loop {
        // The campaign may have been elected just before the elector was closed.
        if let Err(error) = within(campaign.elected()).await {
            break error;
        }
    };
    assert!(matches!(end, Error::Closed), "{end}");
    assert!(matches!(within(elector.observe("demo")).await, Err(Error::Closed)));
    assert!(matches!(within(elector.elections("")).await, Err(Error::Closed)));
}
