//! Tests of elections that come and go under a watched prefix.

use tenure_core::ledger::MAX_ELECTIONS;

use super::*;

fn watching() -> Fixture {
    let mut scene = Fixture::new();
    let elections = Vec::new();
    let prefix = Some(String::new());
    let interest = Interest::Observes;
    let sent = scene.request(1, 1, ClientRequest::Subscribe { elections, prefix, interest });
    scene.respond(number_of(&sent), Reply::Subscribed);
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

fn subscriptions(effects: Vec<Output>) -> Vec<(u64, Vec<ElectionName>)> {
    let subscription = |effect| match effect {
        Output::Send(ClientFrame {
            number,
            question: ClientRequest::Subscribe { elections, .. },
        }) => Some((number, elections)),
        _ => None,
    };
    effects.into_iter().filter_map(subscription).collect()
}

/// Regression: an election was released and removed while the relay had no voter. The next voter
/// did not list it, and the relay showed its last leader forever.
#[test]
fn relay_requests_led_election_omitted_by_next_voter() {
    let mut scene = watching();
    for frame in [push(3), named("stays", led(4)), named("idle", vacant(5))] {
        scene.receive(frame);
    }
    scene.relay.disconnected("cut");
    scene.relay.connected(scene.now);
    let [(listing, _)] = subscriptions(scene.effects())[..] else { panic!() };
    scene.receive(named("stays", led(4)));
    let requested = subscriptions(scene.respond(listing, Reply::Subscribed));
    assert_eq!(requested.into_iter().map(|(_, names)| names).collect::<Vec<_>>(), [[demo()]]);
    assert_eq!(pushed_to(&scene.receive(named("demo", vacant(9)))), [(vec![1], Revision::new(9))]);
}

#[test]
fn cache_eviction_keeps_led_and_named_elections() {
    let mut scene = watching();
    scene.subscribe(2, Interest::Observes);
    scene.receive(named("demo", vacant(1)));
    scene.receive(named("led", led(2)));
    for nth in 0..2 * MAX_ELECTIONS - 2 {
        scene.receive(named(&format!("job-{nth}"), vacant(3)));
    }
    let mut kept: Vec<_> = scene.relay.cache.pushes().map(|push| push.election.as_str()).collect();
    kept.sort_unstable();
    assert_eq!(kept, ["demo", "led"]);
}
