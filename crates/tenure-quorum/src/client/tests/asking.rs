//! Questions and wishes over all that can happen to a connection.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tenure_core::{
    ClusterId, Incarnation, RequestId, Revision, SessionId, View,
    ledger::{
        Command, Location, Outcome, Refusal,
        records::{Change, Changed, Keys, Since},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{Answering, connect, election, helpful, pause, push, quick, replying};
use crate::{
    client::{Client, ClientError, ClientEvent, ClientOptions, Connected, Endpoint, Fate, Renewal},
    transport::{
        Identity, TransportEvent, local_pair,
        tests::{CLUSTER, PATIENCE, Rig, eventually, identity},
    },
    wire::{
        AboutRecords, ClientFrame, Dialler, NodeFrame, Question, RecordsAnswer, Rejected, Reply,
    },
};

#[tokio::test]
async fn a_question_is_answered_over_the_socket_file_of_the_same_machine() {
    let node = Answering::start(1, helpful());
    let client = connect(&[&node], quick()).await;
    let connected = client.connected().unwrap();
    assert!(connected.local && connected.cluster == CLUSTER);
    assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
    assert_eq!(client.wish(pause()).await.unwrap(), Outcome::Done);
    let session = SessionId { process: client.process(), number: 1 };
    assert_eq!(client.renew(session).await.unwrap(), Renewal::Renewed);
}

#[tokio::test]
async fn a_socket_file_and_plain_tcp_serve_as_well() {
    let node = Answering::start(1, helpful());
    let by_file = vec![Endpoint::Unix(node.socket.clone().into())];
    let client = Client::connect(by_file, quick()).await.unwrap();
    assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
    let client = connect(&[&node], ClientOptions { local_proof: false, ..quick() }).await;
    assert!(!client.connected().unwrap().local);
    assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
}

#[tokio::test]
async fn a_question_in_flight_moves_to_the_next_node_when_its_node_stops() {
    let (deaf, node) = (Answering::start(1, replying([])), Answering::start(2, helpful()));
    let client = connect(&[&deaf, &node], quick()).await;
    let asking = tokio::spawn({
        let client = client.clone();
        async move { client.wish(pause()).await }
    });
    eventually("the wish", || deaf.heard().len() == 1).await;
    let asked = deaf.heard();
    let begun = Instant::now();
    deaf.stop().await;
    assert_eq!(asking.await.unwrap().unwrap(), Outcome::Done);
    assert!(begun.elapsed() < Duration::from_millis(500), "{:?}", begun.elapsed());
    assert_eq!(asked, node.heard(), "the same request was repeated");
}

/// Regression: a client knew the nodes only as of its connection, and after weeks all of them could have
/// been replaced. A node without a log knew nobody, and was not asked again for a minute.
#[tokio::test]
async fn a_client_knows_where_the_nodes_are_that_came_while_it_was_served() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gone = vec![silent.local_addr().unwrap().to_string()];
    // With the second silence, the usual pause is longer than this test waits.
    for (told, silence) in [(gone, Duration::from_millis(50)), (Vec::new(), PATIENCE / 40)] {
        let second = Answering::start(2, helpful());
        let asked = Arc::new(AtomicUsize::new(0));
        let (mut answers, address, count) = (helpful(), second.address.clone(), asked.clone());
        let first = Answering::start(
            1,
            Box::new(move |frame, to| match frame.question {
                Question::Voters if count.fetch_add(1, Ordering::Relaxed) == 0 => {
                    Some(Reply::Voters(told.clone()))
                }
                Question::Voters => Some(Reply::Voters(vec![address.clone()])),
                _ => answers(frame, to),
            }),
        );
        let options = ClientOptions { silence, timeout: PATIENCE, ..quick() };
        let client = connect(&[&first], options).await;
        eventually("another question", || asked.load(Ordering::Relaxed) > 1).await;
        first.stop().await;
        assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
        assert_eq!(client.connected().unwrap().id.get(), 2);
    }
}

/// The process that leads next may have lost its voter together with hundreds of others, or one whose lease
/// does not last until its turn comes.
#[tokio::test]
async fn whoever_is_in_a_hurry_does_not_wait_for_its_turn_among_all_that_have_lost_a_node() {
    let crowd = Reply::Alive { gone: Vec::new(), role: None, version: 1, clients: 1_000_000 };
    let mut answers = helpful();
    let node = Answering::start(
        1,
        Box::new(move |frame, to| match frame.question {
            Question::KeepAlive { .. } => Some(crowd.clone()),
            _ => answers(frame, to),
        }),
    );
    // The client's turn would come after minutes.
    let options = ClientOptions { attempt: PATIENCE * 100, timeout: PATIENCE, ..quick() };
    let client = connect(&[&node], options).await;
    let hurries: [fn(&Client); 2] = [Client::hurry, |client| client.set_late(true)];
    for hurry in hurries {
        client.ask(Question::KeepAlive { sessions: Vec::new() }).await.unwrap();
        let mut events = client.subscribe_raw();
        node.hang_up();
        while !matches!(events.recv().await.unwrap(), ClientEvent::Disconnected { .. }) {}
        hurry(&client);
        assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
    }
}

/// A leader's node is cut off, which serves a thousand others, too. It may have begun to lead after an answer
/// had been late: it waited for the end of a turn that it no longer needed.
#[tokio::test]
async fn a_leader_does_not_wait_for_its_turn_to_look_for_a_way_round_its_node() {
    let crowd = Reply::Alive { gone: Vec::new(), role: None, version: 1, clients: 1_000_000 };
    // The client's turn would come after an hour.
    let options = ClientOptions { attempt: PATIENCE * 100, timeout: PATIENCE, ..quick() };
    for was_answered in [false, true] {
        let crowd = crowd.clone();
        let node = Answering::start(1, Box::new(move |_, _| Some(crowd.clone())));
        let other = Answering::start(2, helpful());
        let client = connect(&[&node, &other], options.clone()).await;
        client.ask(Question::KeepAlive { sessions: Vec::new() }).await.unwrap();
        client.set_late_in_calm();
        if was_answered {
            client.set_late(false);
        }
        client.set_late(true);
        let is_there = || client.connected().is_some_and(|it| it.id.get() == 2);
        eventually("the other node", is_there).await;
    }
}

#[tokio::test]
async fn a_node_that_falls_silent_without_closing_is_left() {
    let deaf = Answering::start(1, Box::new(|_, _| None));
    let node = Answering::start(2, helpful());
    let client = connect(&[&deaf, &node], quick()).await;
    assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
    assert_eq!(client.connected().unwrap().id.get(), 2);
}

/// Lets everything through to a node at once, and little at a time of what that says.
async fn slow_line(node: &Answering) -> Endpoint {
    let (listener, node) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), node.address.clone());
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut asked, mut told) = client.into_split();
            let (mut says, mut hears) = TcpStream::connect(&node).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut asked, &mut hears).await });
            tokio::spawn(async move {
                let mut piece = vec![0; 8 << 10];
                while let Ok(count @ 1..) = says.read(&mut piece).await {
                    if told.write_all(&piece[..count]).await.is_err() {
                        return;
                    }
                    sleep(Duration::from_millis(5)).await;
                }
            });
        }
    });
    Endpoint::Tcp(address)
}

/// Regression: a node was given up in the middle of its answer, and then asked again.
#[tokio::test]
async fn a_node_is_not_silent_while_a_long_answer_is_on_its_way() {
    let mut sighting = push("e", 1, View::Vacant).sighting;
    sighting.reason = Some("x".repeat(1 << 20));
    let long = Reply::View(sighting);
    let answer = long.clone();
    let node = Answering::start(
        1,
        Box::new(move |frame, _| match frame.question {
            Question::View { .. } => Some(answer.clone()),
            _ => None,
        }),
    );
    let options = ClientOptions { timeout: PATIENCE, local_proof: false, ..quick() };
    let client = Client::connect(vec![slow_line(&node).await], options).await.unwrap();
    let told = client.ask(Question::View { election: election("e") }).await.unwrap();
    assert!(told == long, "another answer");
    assert_eq!(node.heard().len(), 1);
}

#[tokio::test]
async fn a_restarted_node_is_found_again() {
    let node = Answering::start(1, helpful());
    let address = node.address.clone();
    let client = connect(&[&node], quick()).await;
    node.stop().await;
    let _node = Answering::at(1, &address, helpful());
    assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
}

#[tokio::test]
async fn a_wish_without_an_answer_is_unknown_and_a_question_is_unavailable() {
    let node = Answering::start(1, replying([]));
    let client = connect(&[&node], quick()).await.with_timeout(Duration::from_millis(100));
    let error = client.wish(pause()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unknown { .. }), "{error}");
    assert_eq!(error.fate(), Fate::Unknown);
    let error = client.ask(Question::Confirm).await.unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
}

#[tokio::test]
async fn a_wish_that_never_left_is_known_not_to_have_been_sent() {
    let node = Answering::start(1, helpful());
    let client = connect(&[&node], quick()).await.with_timeout(Duration::from_millis(100));
    node.stop().await;
    eventually("the end", || client.connected().is_none()).await;
    let error = client.wish(pause()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert_eq!(error.fate(), Fate::NotSent);
}

#[tokio::test]
async fn a_wish_is_repeated_while_there_is_no_quorum() {
    let none = || Reply::Unavailable { why: String::from("no quorum: 1 of 3") };
    let node = Answering::start(1, replying([none(), none(), Reply::Outcome(Outcome::Done)]));
    let client = connect(&[&node], quick()).await;
    assert_eq!(client.wish(pause()).await.unwrap(), Outcome::Done);
    let heard = node.heard();
    assert_eq!(heard.len(), 3);
    assert!(heard.iter().all(|question| *question == heard[0]), "under one request id");
    let node = Answering::start(1, replying(std::iter::repeat_n(none(), 100)));
    let client = connect(&[&node], quick()).await.with_timeout(Duration::from_millis(300));
    let error = client.wish(pause()).await.unwrap_err();
    assert!(error.to_string().contains("no quorum: 1 of 3"), "{error}");
    assert_eq!(error.fate(), Fate::Unknown);
}

#[tokio::test]
async fn a_hand_over_of_the_quorum_is_never_sent_twice() {
    let (one, two) = (Answering::start(1, replying([])), Answering::start(2, helpful()));
    let client = connect(&[&one, &two], quick()).await;
    let asking = tokio::spawn({
        let client = client.clone();
        async move { client.ask(Question::TransferQuorum { to: None }).await }
    });
    eventually("the question", || one.heard().len() == 1).await;
    one.stop().await;
    let error = asking.await.unwrap().unwrap_err();
    assert!(matches!(error, ClientError::Unknown { .. }), "{error}");
    eventually("the other node", || client.connected().is_some()).await;
    assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
    assert_eq!(two.heard(), [Question::Confirm]);
}

#[tokio::test]
async fn a_denied_question_is_refused_with_the_reason() {
    let denied = Reply::Denied { why: String::from("not yours") };
    let node = Answering::start(1, replying([denied]));
    let client = connect(&[&node], quick()).await;
    let request = RequestId { process: Incarnation::from_random(1), number: 1 };
    let error = client.wish_as(request, pause()).await.unwrap_err();
    assert_eq!(error, ClientError::Refused { why: String::from("not yours") });
    assert_eq!(error.fate(), Fate::Refused);
}

/// Another user's node, say, or one through which this client follows too much.
#[tokio::test]
async fn what_one_node_may_have_carried_out_is_unknown_when_the_next_one_denies_it() {
    let denied = Reply::Denied { why: String::from("not yours") };
    let (one, two) = (Answering::start(1, replying([])), Answering::start(2, replying([denied])));
    let client = connect(&[&one, &two], quick()).await;
    let asking = tokio::spawn({
        let client = client.clone();
        async move { client.wish(pause()).await }
    });
    eventually("the wish", || one.heard().len() == 1).await;
    one.stop().await;
    let error = asking.await.unwrap().unwrap_err();
    assert_eq!(error.fate(), Fate::Unknown, "{error}");
    assert!(error.to_string().contains("not yours"), "{error}");
}

/// Regression: each attempt had a number of its own. What one node had carried out before the next one
/// said "not yet" was done twice: an eviction hit the next leader as well.
#[tokio::test]
async fn what_a_cluster_does_not_take_yet_is_asked_for_again_as_the_same_request() {
    let later = Refusal::Later { why: String::from("not yet") };
    let replies = [Outcome::Refused(later), Outcome::Done].map(Reply::Outcome);
    let node = Answering::start(1, replying(replies));
    let client = connect(&[&node], quick()).await;
    let command = Command::Pause { election: election("e") };
    assert_eq!(client.command(command).await, Ok(Outcome::Done));
    let heard = node.heard();
    assert_eq!(heard.len(), 2);
    assert_eq!(heard[0], heard[1]);
}

#[tokio::test]
async fn another_cluster_is_refused_at_once_and_nobody_at_all_after_the_timeout() {
    let node = Answering::start(1, helpful());
    let theirs = ClusterId::new(5);
    let options = ClientOptions { cluster: Some(theirs), ..quick() };
    let begun = Instant::now();
    let error = Client::connect(vec![node.endpoint()], options).await.unwrap_err();
    let why = Rejected::Cluster { ours: CLUSTER, theirs, replaced: false };
    assert!(matches!(&error, ClientError::Rejected { why: told, .. } if *told == why), "{error}");
    assert!(begun.elapsed() < Duration::from_millis(700));

    let options = ClientOptions { timeout: Duration::from_millis(300), ..quick() };
    let nobody = vec![Endpoint::Tcp(String::from("127.0.0.1:1"))];
    let error = Client::connect(nobody, options).await.unwrap_err();
    assert!(error.to_string().contains("127.0.0.1:1"), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
    assert_eq!(Client::connect(Vec::new(), quick()).await.unwrap_err(), ClientError::NoEndpoint);
}

#[tokio::test]
async fn a_blackholed_endpoint_costs_one_attempt() {
    // Listens and never accepts: the kernel makes the connection, and nobody speaks.
    let hole = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Answering::start(1, helpful());
    let endpoints = vec![Endpoint::Tcp(hole.local_addr().unwrap().to_string()), node.endpoint()];
    let options = ClientOptions {
        attempt: Duration::from_millis(200),
        timeout: Duration::from_secs(10),
        ..quick()
    };
    let client = Client::connect(endpoints, options).await.unwrap();
    assert_eq!(client.connected().unwrap().id.get(), 1);
}

/// A relay writes the voters down, to find one after a restart.
#[tokio::test]
async fn a_relay_hears_where_the_voters_are_without_asking() {
    let voters = Reply::Voters(vec![String::from("127.0.0.1:1")]);
    let say = voters.clone();
    let node = Answering::start(
        1,
        Box::new(move |frame, _| matches!(frame.question, Question::Voters).then(|| say.clone())),
    );
    let Identity { id, name, directory, .. } = identity(9, 9);
    let dialler = Dialler::Member { id, name, directory, at: Location::default() };
    let (contacts, options) = (vec![node.address.clone()], quick());
    let client = Client::for_relay(contacts, Vec::new(), dialler, &options).unwrap();
    let mut events = client.subscribe_raw();
    let told = async {
        while let Some(event) = events.recv().await {
            if let ClientEvent::Frame(NodeFrame::Answer { reply, .. }) = event {
                return Some(reply);
            }
        }
        None
    };
    assert_eq!(timeout(PATIENCE, told).await.unwrap(), Some(voters));
}

#[tokio::test]
async fn posted_frames_and_their_answers_pass_by_the_own_questions() {
    let node = Answering::start(1, helpful());
    let client = connect(&[&node], quick()).await;
    let mut events = client.subscribe_raw();
    let mut next = async || timeout(PATIENCE, events.recv()).await.unwrap().unwrap();
    assert!(matches!(next().await, ClientEvent::Connected(_)));
    let session = SessionId { process: client.process(), number: 1 };
    client.post(ClientFrame { number: 7, question: Question::Renew { session } }).unwrap();
    client.ask(Question::Confirm).await.unwrap();
    let answer = NodeFrame::Answer { number: 7, reply: Reply::Renewed };
    assert_eq!(next().await, ClientEvent::Frame(answer));
    node.hang_up();
    assert!(matches!(next().await, ClientEvent::Disconnected { .. }));
    assert!(matches!(next().await, ClientEvent::Connected(_)));
    let reserved = ClientFrame { number: u64::MAX, question: Question::Ping };
    assert!(matches!(client.post(reserved), Err(ClientError::Refused { .. })));
    node.stop().await;
    assert!(matches!(next().await, ClientEvent::Disconnected { .. }));
    let error = client.post(ClientFrame { number: 8, question: Question::Ping }).unwrap_err();
    assert_eq!(error.fate(), Fate::NotSent);
}

#[tokio::test]
async fn a_client_in_the_process_of_its_node_needs_no_socket() {
    let mut rig = Rig::start(1);
    let (end, ends) = local_pair(rig.transport.identity().incarnation);
    let client = Client::local(end);
    rig.transport.attach(ends);
    let node = tokio::spawn(async move {
        let mut to = None;
        for _ in 0..3 {
            match rig.next().await {
                TransportEvent::ClientUp { to: sender, .. } => to = Some(sender),
                TransportEvent::ClientFrame { frame, .. } => {
                    let number = frame.number;
                    let sender: &crate::transport::ClientSender = to.as_ref().unwrap();
                    sender.send(NodeFrame::Answer { number, reply: Reply::Confirmed });
                }
                other => panic!("{other:?}"),
            }
        }
        rig
    });
    assert_eq!(client.ask(Question::Confirm).await.unwrap(), Reply::Confirmed);
    let mut raw = client.subscribe_raw();
    client.post(ClientFrame { number: 1, question: Question::Confirm }).unwrap();
    let answer = NodeFrame::Answer { number: 1, reply: Reply::Confirmed };
    assert_eq!(raw.recv().await, Some(ClientEvent::Frame(answer)));
    drop(node.await.unwrap());
    assert!(matches!(raw.recv().await, Some(ClientEvent::Disconnected { .. })));
    let late = client.with_timeout(Duration::from_millis(50));
    assert_eq!(late.wish(pause()).await.unwrap_err().fate(), Fate::NotSent);
}

/// Regression: the question was refused at once, and its caller asked again as fast as it could, for as
/// long as the process lived.
#[tokio::test]
async fn a_question_waits_for_the_node_of_the_process_to_be_started_again() {
    let mut rig = Rig::start(1);
    let who = rig.transport.identity().clone();
    let (end, gone) = local_pair(who.incarnation);
    let client = Client::local(end);
    let mut raw = client.subscribe_raw();
    drop(gone);
    assert!(matches!(raw.recv().await, Some(ClientEvent::Disconnected { .. })));
    let (end, ends) = local_pair(who.incarnation);
    rig.transport.attach(ends);
    let node = tokio::spawn(async move {
        let TransportEvent::ClientUp { to, .. } = rig.next().await else { panic!("a client") };
        loop {
            if let TransportEvent::ClientFrame { frame, .. } = rig.next().await
                && frame.question == Question::Confirm
            {
                to.send(NodeFrame::Answer { number: frame.number, reply: Reply::Confirmed });
                return rig;
            }
        }
    });
    let (cluster, id, name, incarnation) = (who.cluster, who.id, who.name, who.incarnation);
    let about = Connected { cluster, id, name, incarnation, local: true };
    let (answer, ()) =
        tokio::join!(client.ask(Question::Confirm), async { client.come_home(end, about) });
    assert_eq!(answer.unwrap(), Reply::Confirmed);
    drop(node.await.unwrap());
}

#[tokio::test]
async fn a_revision_that_comes_in_parts_is_put_together() {
    let told = |keys: &[&str], next| {
        let revision = Revision::new(7);
        let change =
            |key: &&str| Change { revision, key: (*key).into(), record: None, before: None };
        let changes = keys.iter().map(change).collect();
        Box::new(crate::wire::bare_reply(RecordsAnswer::Changed(Changed { changes, next })))
    };
    let replies = [
        Reply::Part(told(&["a", "b"], 2)),
        Reply::Part(told(&["c"], 3)),
        Reply::Records(told(&["d"], 4)),
    ];
    let node = Answering::start(1, replying(replies));
    let client = connect(&[&node], quick()).await;
    let follow = |next| {
        let (since, keys) = (Since::Number(next), Some(Keys::one("a")));
        Question::Records(AboutRecords::Follow { since, keys })
    };
    let whole = client.ask(follow(0)).await.unwrap();
    assert_eq!(whole, Reply::Records(told(&["a", "b", "c", "d"], 4)));
    assert_eq!(node.heard(), [follow(0), follow(2), follow(3)]);
}

/// Regression: the question was repeated until its time was up, and the error spoke of a missing node.
#[tokio::test]
async fn a_question_that_is_too_long_is_refused_with_the_limit() {
    let node = Answering::start(1, helpful());
    let client = connect(&[&node], quick()).await;
    let prefix = "x".repeat(5 << 20);
    let error = client.ask(Question::List { prefix, after: None, most: None }).await.unwrap_err();
    assert!(matches!(&error, ClientError::Refused { why } if why.contains("4194304")), "{error}");
}

#[tokio::test]
async fn a_withdrawn_question_leaves_nothing_behind() {
    let node = Answering::start(1, replying([]));
    let client = connect(&[&node], quick()).await;
    let withdrawn = timeout(Duration::from_millis(50), client.wish(pause())).await;
    assert!(withdrawn.is_err());
    node.hang_up();
    let mut raw = client.subscribe_raw();
    while !matches!(raw.recv().await, Some(ClientEvent::Connected(_))) {}
    let kept = timeout(Duration::from_millis(100), client.ask(Question::Confirm)).await;
    assert!(kept.is_err());
    let wishes = node.heard().iter().filter(|it| matches!(it, Question::Wish { .. })).count();
    assert_eq!(wishes, 1, "it is not sent again");
}
