//! Watches over reconnects: nothing goes back, and nobody is silent.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{Incarnation, Revision, View};
use tokio::{sync::mpsc, time::timeout};

use super::{Answering, Behaviour, connect, election, led, push, quick};
use crate::{
    client::{Client, Watch, Watched},
    clock,
    transport::{
        LocalClient,
        tests::{PATIENCE, eventually},
    },
    wire::{NodeFrame, Push, Question, Reply},
};

/// Answers pings, and subscriptions with these pushes.
fn showing(pushes: Vec<Push>) -> Behaviour {
    Box::new(move |frame, to| match frame.question {
        Question::Ping => Some(Reply::Pong),
        Question::Subscribe { .. } => {
            for push in &pushes {
                to.send(NodeFrame::Push(Box::new(push.clone())));
            }
            Some(Reply::Subscribed)
        }
        _ => None,
    })
}

/// Like [`showing`], with a quorum behind the node.
fn confirming(pushes: Vec<Push>) -> Behaviour {
    let mut shows = showing(pushes);
    Box::new(move |frame, to| match frame.question {
        Question::Confirm => Some(Reply::Confirmed),
        _ => shows(frame, to),
    })
}

fn tell(node: &Answering, push: Push) {
    let clients = node.clients.lock().unwrap();
    clients.last().unwrap().send(NodeFrame::Push(Box::new(push)));
}

async fn next(watch: &mut Watch) -> Watched {
    timeout(PATIENCE, watch.next()).await.expect("news in time").expect("a client")
}

async fn next_push(watch: &mut Watch) -> Push {
    match next(watch).await {
        Watched::Push(push) => Arc::unwrap_or_clone(push),
        lost @ Watched::Lost { .. } => panic!("{lost:?}"),
    }
}

#[tokio::test]
async fn a_watch_shows_how_it_stands_and_then_each_change() {
    let node = Answering::start(1, showing(vec![push("e", 3, led(3))]));
    let client = connect(&[&node], quick()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await, push("e", 3, led(3)));
    tell(&node, push("other", 4, led(4)));
    tell(&node, push("e", 5, View::Vacant));
    assert_eq!(next_push(&mut watch).await, push("e", 5, View::Vacant));
}

#[tokio::test]
async fn a_prefix_covers_elections_that_come_later() {
    let node = Answering::start(1, showing(Vec::new()));
    let client = connect(&[&node], quick()).await;
    let mut watch = client.watch(Vec::new(), Some(String::from("jobs/"))).await.unwrap();
    eventually("the subscription", || !node.heard().is_empty()).await;
    tell(&node, push("other", 4, led(4)));
    tell(&node, push("jobs/a", 5, led(5)));
    assert_eq!(next_push(&mut watch).await.election, election("jobs/a"));
}

#[tokio::test]
async fn after_a_reconnect_a_view_does_not_go_back() {
    let ahead = Answering::start(1, showing(vec![push("e", 9, led(9))]));
    let behind = Answering::start(2, showing(vec![push("e", 4, led(4))]));
    let client = connect(&[&ahead, &behind], quick()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await.sighting.revision, Revision::new(9));
    ahead.stop().await;
    eventually("the new subscription", || behind.heard().len() == 1).await;
    // What the other node showed was older; that it does not know any more is news all the same.
    tell(&behind, push("e", 5, View::Unknown));
    let unknown = next_push(&mut watch).await;
    assert_eq!(unknown.sighting.view, View::Unknown);
    assert_eq!(unknown.sighting.revision, Revision::new(9));
    tell(&behind, push("e", 6, View::Vacant));
    tell(&behind, push("e", 9, led(9)));
    assert_eq!(next_push(&mut watch).await, push("e", 9, led(9)));
    tell(&behind, push("e", 10, View::Vacant));
    assert_eq!(next_push(&mut watch).await, push("e", 10, View::Vacant));
}

/// Regression: a watch showed `Unknown` for as long as the same candidate led, since nobody tells
/// observers that others come and go.
#[tokio::test]
async fn what_was_known_counts_again_when_a_node_that_is_behind_says_the_same() {
    let ahead = Answering::start(1, showing(vec![push("e", 9, led(4))]));
    let behind = Answering::start(2, showing(vec![push("e", 6, View::Unknown)]));
    let client = connect(&[&ahead, &behind], quick()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await, push("e", 9, led(4)));
    ahead.stop().await;
    assert_eq!(next_push(&mut watch).await, push("e", 9, View::Unknown));
    tell(&behind, push("e", 6, led(4)));
    assert_eq!(next_push(&mut watch).await, push("e", 9, led(4)));
    // A node that has lost its quorum may have applied more than the next one that has one.
    tell(&behind, push("e", 12, View::Unknown));
    assert_eq!(next_push(&mut watch).await, push("e", 9, View::Unknown));
    tell(&behind, push("e", 11, led(11)));
    assert_eq!(next_push(&mut watch).await, push("e", 11, led(11)));
}

#[tokio::test]
async fn a_node_that_does_not_know_is_left_for_one_that_has_a_quorum() {
    let unknown = push("e", 9, View::Unknown);
    let late_and_new = vec![push("e", 4, led(4)), push("e", 12, led(12))];
    let nodes = [
        Answering::start(1, showing(vec![push("e", 9, led(9))])),
        Answering::start(2, showing(vec![unknown.clone()])),
        Answering::start(3, confirming(late_and_new)),
    ];
    let client = connect(&[&nodes[0], &nodes[1], &nodes[2]], quick()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await, push("e", 9, led(9)));
    tell(&nodes[0], unknown.clone());
    assert_eq!(next_push(&mut watch).await, unknown);
    assert_eq!(next_push(&mut watch).await, push("e", 12, led(12)));
    assert_eq!(client.connected().unwrap().id.get(), 3);
}

/// The node has no election below the prefix of which it could say so by itself.
#[tokio::test]
async fn a_node_that_does_not_know_is_left_also_by_who_waits_for_the_first_election() {
    let mut shows = showing(Vec::new());
    let lost: Behaviour = Box::new(move |frame, to| match frame.question {
        Question::View { .. } => Some(Reply::View(push("e", 9, View::Unknown).sighting)),
        _ => shows(frame, to),
    });
    let first = push("jobs/a", 5, led(5));
    let nodes = [Answering::start(1, lost), Answering::start(2, confirming(vec![first.clone()]))];
    let client = connect(&[&nodes[0], &nodes[1]], quick()).await;
    let mut watch = client.watch(Vec::new(), Some(String::from("jobs/"))).await.unwrap();
    assert_eq!(next_push(&mut watch).await, first);
}

#[tokio::test]
async fn while_no_node_knows_they_are_asked_less_and_less_often() {
    let lost = || showing(vec![push("e", 9, View::Unknown)]);
    let nodes = [Answering::start(1, lost()), Answering::start(2, lost())];
    let client = connect(&[&nodes[0], &nodes[1]], quick()).await;
    let begun = Instant::now();
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await.sighting.view, View::Unknown);
    let asked = || {
        let heard = nodes.iter().flat_map(Answering::heard);
        heard.filter(|question| *question == Question::Confirm).count()
    };
    eventually("four attempts", || asked() >= 4).await;
    assert!(begun.elapsed() >= Duration::from_millis(1250), "{:?}", begun.elapsed());
    assert_eq!(client.connected().unwrap().id.get(), 1);
}

#[tokio::test]
async fn a_watch_is_told_when_nobody_is_heard_and_when_somebody_is_again() {
    let node = Answering::start(1, showing(vec![push("e", 3, led(3))]));
    let address = node.address.clone();
    let client = connect(&[&node], quick()).await;
    let both = vec![election("e"), election("never-heard-of")];
    let mut watch = client.watch(both, None).await.unwrap();
    assert_eq!(next_push(&mut watch).await.sighting.view, led(3));
    let stopped = clock::monotonic_nanos();
    node.stop().await;
    let mut unknown = BTreeMap::new();
    for _ in 0..2 {
        let push = next_push(&mut watch).await;
        assert_eq!(push.sighting.view, View::Unknown);
        assert!(push.sighting.reason.as_ref().unwrap().contains("no node was heard"));
        assert!(push.mono_ns > stopped, "it was learned after the node was gone");
        unknown.insert(push.election.to_string(), push.sighting);
    }
    assert_eq!(unknown["e"].revision, Revision::new(3));
    assert!(unknown["e"].age >= Duration::from_millis(300), "{:?}", unknown["e"].age);
    assert_eq!(unknown["never-heard-of"].revision, Revision::new(0));
    assert!(matches!(next(&mut watch).await, Watched::Lost { .. }));
    let mut late = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut late).await.sighting.view, View::Unknown);
    let _node = Answering::at(1, &address, showing(vec![push("e", 3, led(3))]));
    assert_eq!(next_push(&mut watch).await, push("e", 3, led(3)));
}

/// Regression: each time the node counted as heard, and was dialled again without a pause.
#[tokio::test]
async fn a_watch_is_told_when_a_node_only_takes_connections_and_ends_them() {
    let hang_up: Behaviour = Box::new(|_, to| {
        to.close();
        None
    });
    let node = Answering::start(1, hang_up);
    let client = connect(&[&node], quick()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await.sighting.view, View::Unknown);
    assert!(matches!(next(&mut watch).await, Watched::Lost { .. }));
    let connections = node.clients.lock().unwrap().len();
    assert!(connections < 50, "{connections}");
}

#[tokio::test]
async fn a_node_that_never_knew_may_vanish() {
    let mut never = push("e", 0, View::Unknown);
    never.sighting.age = Duration::MAX;
    let node = Answering::start(1, showing(vec![never.clone()]));
    let client = connect(&[&node], quick()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    assert_eq!(next_push(&mut watch).await, never);
    node.stop().await;
    assert_eq!(next_push(&mut watch).await.sighting.age, Duration::MAX);
}

#[tokio::test]
async fn a_slow_reader_gets_the_latest_state_with_all_that_changed() {
    let node = Answering::start(1, showing(Vec::new()));
    let client = connect(&[&node], quick()).await;
    let mut watch = client.watch(vec![election("e"), election("end")], None).await.unwrap();
    let mut other = client.watch(vec![election("end")], None).await.unwrap();
    eventually("the subscriptions", || node.heard().len() == 2).await;
    for revision in 1..=600 {
        let mut push = push("e", revision, led(revision));
        push.events = vec![tenure_core::ledger::Event {
            revision: Revision::new(revision),
            at: tenure_core::WallTime::from_micros(1),
            kind: tenure_core::ledger::EventKind::Paused { election: election("e") },
        }];
        tell(&node, push);
    }
    tell(&node, push("end", 601, View::Vacant));
    next_push(&mut other).await;
    let push = next_push(&mut watch).await;
    assert_eq!(push.sighting.revision, Revision::new(600));
    let revisions: Vec<_> = push.events.iter().map(|event| event.revision.get()).collect();
    assert_eq!(revisions, (345..=600).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_watch_ends_with_its_client() {
    let node = Answering::start(1, showing(Vec::new()));
    let client = connect(&[&node], quick()).await;
    let mut watch = client.watch(vec![election("e")], None).await.unwrap();
    drop(client);
    assert_eq!(timeout(PATIENCE, watch.next()).await.unwrap(), None);
}

/// A program that watched one election after another was told of all of them until it ended, and after two
/// hundred thousand it could watch no other.
#[tokio::test]
async fn what_nobody_watches_any_more_the_node_need_not_tell() {
    let node = Answering::start(1, showing(Vec::new()));
    let client = connect(&[&node], quick()).await;
    let one = client.watch(vec![election("a"), election("b")], None).await.unwrap();
    let jobs = Some(String::from("jobs/"));
    let other = client.watch(vec![election("b")], jobs.clone()).await.unwrap();
    drop(one);
    let end = |name, prefix| Question::Unsubscribe { elections: vec![election(name)], prefix };
    let first = end("a", None);
    eventually("the end of the first", || node.heard().last() == Some(&first)).await;
    drop(other);
    let second = end("b", jobs);
    eventually("the end of both", || node.heard().last() == Some(&second)).await;
}

/// Regression: the question was lost, and the watch waited in silence.
#[tokio::test]
async fn a_node_that_takes_no_question_now_is_asked_for_a_watch_later() {
    let (questions, mut asked) = mpsc::channel(1);
    let (_answers, frames) = mpsc::channel(1);
    let process = Incarnation::from_random(1);
    let client = Client::local(LocalClient { process, questions, frames });
    let mut watches = Vec::new();
    for name in ["a", "b"] {
        watches.push(client.watch(vec![election(name)], None).await.unwrap());
    }
    for name in ["a", "b"] {
        let frame = timeout(PATIENCE, asked.recv()).await.expect("a question in time").unwrap();
        let Question::Subscribe { elections, .. } = &frame.question else { panic!("{frame:?}") };
        assert_eq!(*elections, [election(name)]);
    }
}

/// Regression: nothing was asked then, and the watch never heard anything.
#[tokio::test]
async fn more_elections_than_fit_into_one_question_are_followed_all_the_same() {
    let node = Answering::start(1, showing(Vec::new()));
    let client = connect(&[&node], quick()).await;
    let names: Vec<_> = (0..17_000).map(|number| election(&format!("{number:0>250}"))).collect();
    let count = names.len();
    let _watch = client.watch(names, None).await.unwrap();
    let followed = || {
        let named = node.heard().into_iter().map(|question| match question {
            Question::Subscribe { elections, .. } => elections.len(),
            _ => 0,
        });
        named.sum::<usize>()
    };
    eventually("a question about each", || followed() >= count).await;
}

/// Regression: the part that the node had taken stayed, and left no room for other watches.
#[tokio::test]
async fn of_a_watch_that_is_refused_the_node_need_not_tell_a_part() {
    let (last, mut shows) = (election("last"), showing(Vec::new()));
    let full: Behaviour = Box::new(move |frame, to| match &frame.question {
        Question::Subscribe { elections, .. } if elections.contains(&last) => {
            Some(Reply::Denied { why: String::from("it follows too many") })
        }
        _ => shows(frame, to),
    });
    let node = Answering::start(1, full);
    let client = connect(&[&node], quick()).await;
    let mut names: Vec<_> = (0..2000).map(|number| election(&format!("e{number}"))).collect();
    names.push(election("last"));
    let count = names.len();
    let _watch = client.watch(names, None).await.unwrap();
    let ended = || {
        let named = node.heard().into_iter().map(|question| match question {
            Question::Unsubscribe { elections, .. } => elections.len(),
            _ => 0,
        });
        named.sum::<usize>()
    };
    eventually("the end of all of it", || ended() == count).await;
}

/// Regression: an election was given up and forgotten while the watcher was stopped. The next node did not
/// list it, and the watch showed its last leader for good.
#[tokio::test]
async fn a_watch_hears_of_an_election_that_was_forgotten_between_two_connections() {
    let stays = push("jobs/stays", 6, led(6));
    let first = Answering::start(1, showing(vec![push("jobs/gone", 5, led(5)), stays.clone()]));
    let (mut lists, mut says) =
        (showing(vec![stays]), showing(vec![push("jobs/gone", 9, View::Vacant)]));
    let second = Answering::start(
        2,
        Box::new(move |frame, to| match &frame.question {
            Question::Subscribe { prefix: None, .. } => says(frame, to),
            _ => lists(frame, to),
        }),
    );
    let client = connect(&[&first, &second], quick()).await;
    let mut watch = client.watch(Vec::new(), Some(String::from("jobs/"))).await.unwrap();
    for _ in 0..2 {
        next_push(&mut watch).await;
    }
    first.stop().await;
    assert_eq!(next_push(&mut watch).await, push("jobs/gone", 9, View::Vacant));
}
