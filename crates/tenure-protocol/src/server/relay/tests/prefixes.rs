//! Elections below a watched prefix come and go.

use tenure_core::ledger::MAX_ELECTIONS;

use super::*;

fn watching() -> Scene {
    let mut scene = Scene::new();
    let (elections, prefix, interest) = (Vec::new(), Some(String::new()), Interest::Observes);
    let posted = scene.asked(1, 1, Question::Subscribe { elections, prefix, interest });
    scene.answered(number_of(&posted), Reply::Subscribed);
    scene
}

fn named(name: &str, push: Push) -> NodeFrame {
    NodeFrame::Push(Box::new(Push { election: ElectionName::new(name).unwrap(), ..push }))
}

fn vacant(revision: u64) -> Push {
    let mut push = led(revision);
    push.sighting.view = View::Vacant;
    push
}

fn subscriptions(effects: Vec<Effect>) -> Vec<(u64, Vec<ElectionName>)> {
    let subscription = |effect| match effect {
        Effect::Post(ClientFrame { number, question: Question::Subscribe { elections, .. } }) => {
            Some((number, elections))
        }
        _ => None,
    };
    effects.into_iter().filter_map(subscription).collect()
}

/// Regression: an election was given up and forgotten while the relay had no voter. The next voter did
/// not list it, and the relay showed its last leader for good.
#[test]
fn a_relay_asks_for_a_led_election_that_the_next_voter_does_not_list() {
    let mut scene = watching();
    for frame in [push(3), named("stays", led(4)), named("idle", vacant(5))] {
        scene.heard(frame);
    }
    scene.relay.disconnected("cut");
    scene.relay.connected(scene.now);
    let [(listing, _)] = subscriptions(scene.effects())[..] else { panic!() };
    scene.heard(named("stays", led(4)));
    let asked = subscriptions(scene.answered(listing, Reply::Subscribed));
    assert_eq!(asked.into_iter().map(|(_, names)| names).collect::<Vec<_>>(), [[demo()]]);
    assert_eq!(pushed_to(&scene.heard(named("demo", vacant(9)))), [(vec![1], Revision::new(9))]);
}

#[test]
fn of_elections_that_come_and_go_a_relay_keeps_those_that_are_led_or_named() {
    let mut scene = watching();
    scene.follows(2, Interest::Observes);
    scene.heard(named("demo", vacant(1)));
    scene.heard(named("led", led(2)));
    for nth in 0..2 * MAX_ELECTIONS - 2 {
        scene.heard(named(&format!("job-{nth}"), vacant(3)));
    }
    let mut kept: Vec<_> = scene.relay.knowledge.pushes().map(|it| it.election.as_str()).collect();
    kept.sort_unstable();
    assert_eq!(kept, ["demo", "led"]);
}
