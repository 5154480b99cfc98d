//! When a client makes which attempt. No attempt is run here, and the clock stands still.

use std::collections::BTreeSet;

use super::*;
use crate::transport::{local_pair, tests::client_hello};

fn endpoint(port: u16) -> Endpoint {
    Endpoint::Tcp(format!("127.0.0.1:{port}"))
}

/// A finder that was given port 7, knows of the voters 1 and 2, and is served at 1 with so many others.
fn served(seeker: Seeker, crowd: u32) -> Finder {
    let second = Duration::from_secs(1);
    let (local_proof, credentials) = (false, None);
    let how = Dialling { deadline: second, silence: second, local_proof, credentials, turn: 0 };
    let mut finder = Finder::new(seeker, vec![endpoint(7)], None, client_hello(), how);
    finder.learn([1, 2].map(|port| endpoint(port).to_string()).to_vec());
    finder.list.note_attempt(endpoint(1));
    connect(&mut finder, endpoint(1));
    finder.set_crowd(crowd);
    finder
}

fn connect(finder: &mut Finder, endpoint: Endpoint) {
    let line = Line::within(local_pair(client_hello().incarnation).0);
    finder.connected(&line, Some(Origin { endpoint, turn: 0 }));
}

/// How long the next attempt waits; none while one is under way, or none is needed.
fn wait(finder: &Finder) -> Option<Duration> {
    finder.next_deadline().map(|at| at - Instant::now())
}

/// Where the attempt goes that is under way.
fn target(finder: &Finder) -> Option<Endpoint> {
    finder.search.as_ref()?.running.as_ref().and_then(|_| finder.list.last_tried())
}

/// Lets time pass until an attempt is under way. Gives how long that took.
async fn until_attempt(finder: &mut Finder) -> Duration {
    let wait = wait(finder).unwrap_or_default();
    tokio::time::advance(wait).await;
    finder.advance();
    wait
}

fn fail(finder: &mut Finder) {
    let dialled =
        Some((Origin { endpoint: target(finder).unwrap(), turn: 0 }, Err(DialError::Closed)));
    finder.search = None;
    finder.take_in(Report { findings: Vec::new(), dialled });
    finder.advance();
}

/// Regression: two hundred relays came back while the next leader was to be elected, which took ten
/// times as long; and a thousand connected once more, again and again, while all answers were late.
#[tokio::test(start_paused = true)]
async fn clients_of_one_node_take_turns_and_leave_the_quorum_the_first_third_of_the_time() {
    let ms = Duration::from_millis;
    let lose: fn(&mut Finder) = |finder| finder.lost(true);
    let doubt: fn(&mut Finder) = Finder::late;
    for (trouble, crowd, all) in [
        (lose, 28, ms(12)),
        (lose, 208, ms(120)),
        (lose, 10_000, ms(250)),
        (doubt, 208, ms(960)),
        (doubt, u32::MAX, ms(2000)),
    ] {
        let turns = [(); 1000].map(|()| {
            let mut finder = served(Seeker::Relay, crowd);
            // An older node does not say how many it serves.
            finder.set_crowd(0);
            trouble(&mut finder);
            wait(&finder).unwrap()
        });
        assert!(turns.iter().all(|turn| (all / 3..=all).contains(turn)), "{crowd}: {turns:?}");
        let early = turns.iter().filter(|turn| **turn < all * 2 / 3).count();
        assert!((300..700).contains(&early), "{crowd}: {early} of them in the first half");
    }
    for trouble in [lose, doubt] {
        let mut finder = served(Seeker::Relay, FEW);
        trouble(&mut finder);
        assert_eq!(target(&finder), Some(endpoint(2)), "nobody waits in a small cluster");
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_node_a_client_waits_for_one_turn_and_then_only_between_two_rounds() {
    let mut finder = served(Seeker::Relay, 1000);
    finder.lost(true);
    let mut waits = Vec::new();
    for _ in 0..30 {
        waits.push(until_attempt(&mut finder).await);
        fail(&mut finder);
    }
    let waited: Vec<_> = (0..30).filter(|nth| !waits[*nth].is_zero()).collect();
    assert_eq!(waited, (0..30).step_by(3).collect::<Vec<_>>());
    let [first, longest] = PAUSES_WITHOUT_NODE;
    assert!(waits[3] <= first && (longest / 2..=longest).contains(&waits[27]), "{waits:?}");
}

/// Regression: a node that took connections and ended them at once was dialled as fast as it could be.
#[tokio::test(start_paused = true)]
async fn hurry_ends_the_wait_for_a_turn_and_no_pause() {
    let mut finder = served(Seeker::Relay, 1000);
    finder.lost(true);
    for _ in 0..3 {
        finder.hurry();
        fail(&mut finder);
    }
    finder.hurry();
    assert_eq!(target(&finder), None);
}

/// Regression: one voter let a relay in and hung up, again and again. The contact that would have served
/// was never asked.
#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_up_without_a_word_counts_as_a_failure() {
    let mut finder = served(Seeker::Relay, 1);
    finder.lost(true);
    let (mut tried, begun) = (BTreeSet::new(), Instant::now());
    for _ in 0..6 {
        let next = target(&finder).unwrap();
        tried.insert(next.clone());
        connect(&mut finder, next);
        finder.lost(false);
        until_attempt(&mut finder).await;
    }
    assert_eq!(tried, [1, 2, 7].map(endpoint).into());
    assert!(Instant::now() > begun, "there was no pause");
}

/// Regression: each late answer counted as an attempt, also weeks later. After some of them, a relay that
/// lost its voter asked a contact first.
#[tokio::test(start_paused = true)]
async fn late_answers_of_long_ago_do_not_lead_a_relay_to_its_contacts() {
    for late in 0..8 {
        let mut finder = served(Seeker::Relay, 1);
        for _ in 0..late {
            finder.late();
            until_attempt(&mut finder).await;
            finder.answered();
        }
        finder.lost(true);
        assert_eq!(target(&finder), Some(endpoint(2)), "after {late}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_goes_on_until_every_doubt_is_gone() {
    let mut finder = served(Seeker::Relay, 1);
    finder.set_knows(false);
    assert!(!until_attempt(&mut finder).await.is_zero(), "the node may know again soon");
    finder.late();
    finder.set_knows(true);
    fail(&mut finder);
    assert!(wait(&finder).is_some());
    finder.answered();
    assert!(finder.search.is_none());
}

#[tokio::test(start_paused = true)]
async fn the_next_late_answer_does_not_wait_for_an_attempt_at_a_host_that_is_gone() {
    let mut finder = served(Seeker::Client, 1);
    finder.late();
    let first = target(&finder).unwrap();
    finder.late();
    assert_eq!(target(&finder), Some(first.clone()), "the attempt has had no time yet");
    tokio::time::advance(PAUSES_BESIDE_NODE[0]).await;
    finder.late();
    assert!(target(&finder).is_some_and(|next| next != first));
}

/// The quorum may be electing its leader, and the next address may be a host that is gone.
#[tokio::test(start_paused = true)]
async fn an_attempt_at_a_quorum_goes_on_when_the_present_node_is_lost() {
    let mut finder = served(Seeker::Client, 1);
    finder.late();
    let line = Line::within(local_pair(client_hello().incarnation).0);
    let dialled = Some((Origin { endpoint: endpoint(7), turn: 0 }, Ok(line)));
    let report = Report { findings: Vec::new(), dialled };
    finder.search.as_mut().unwrap().running = Some(Box::pin(std::future::ready(report)));
    finder.lost(true);
    finder.search.as_mut().unwrap().running = Some(Box::pin(std::future::pending()));
    let found = tokio::time::timeout(Duration::from_secs(1), finder.next()).await;
    assert!(matches!(found, Ok(Discovery::Node(_, origin)) if origin.endpoint == endpoint(7)));
}

#[tokio::test(start_paused = true)]
async fn a_client_whose_answers_are_late_everywhere_moves_less_and_less_often() {
    let mut finder = served(Seeker::Client, 1);
    let mut waited = Duration::ZERO;
    for _ in 0..10 {
        finder.late();
        waited = until_attempt(&mut finder).await;
        let next = target(&finder).unwrap();
        connect(&mut finder, next);
        finder.answered();
    }
    assert!(waited >= PAUSES_BESIDE_NODE[1] / 2, "{waited:?}");
}

/// One name stands for a host nearby, for the one that serves, and for one that never answers.
#[tokio::test(start_paused = true)]
async fn only_a_nearer_node_that_is_new_and_can_be_dialled_ends_the_pause() {
    let mut finder = served(Seeker::Client, 1);
    let Service::Socket(link) = &mut finder.service else { panic!() };
    link.distance = Distance::Elsewhere;
    let cluster = tenure_core::ClusterId::new(1);
    finder.hello.cluster = Some(cluster);
    for (port, ends_pause) in [(1, false), (7, true), (7, false)] {
        finder.for_better.rest();
        let answer = Ok((cluster, Distance::Here));
        let findings = vec![Finding { endpoint: endpoint(port), address: String::new(), answer }];
        finder.take_in(Report { findings, dialled: None });
        assert_eq!(finder.for_better.is_over(), ends_pause, "{port}");
    }
}
