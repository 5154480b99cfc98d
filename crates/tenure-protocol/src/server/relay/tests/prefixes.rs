//! Tests of elections that come and go under a watched prefix.

use tenure_core::ledger::MAX_ELECTIONS;

use super::*;

fn fixture_watching_all() -> Fixture {
    let mut fixture = Fixture::new();
    let elections = Vec::new();
    let prefix = Some(String::new());
    let interest = Interest::Observes;
    let sent = fixture.request(1, 1, ClientRequest::Subscribe { elections, prefix, interest });
    fixture.respond(sent_frame_number(&sent), Reply::Subscribed);
    fixture
}

fn push_for(name: &str, push: Push) -> NodeFrame {
    NodeFrame::Push(Box::new(Push { election: ElectionName::new(name).unwrap(), ..push }))
}

fn vacant(revision: u64) -> Push {
    let mut push = leader_push(revision);
    push.observation.view = View::Vacant;
    push
}

fn subscriptions(effects: Vec<Output>) -> Vec<(u64, Vec<ElectionName>)> {
    let subscription = |effect| match effect {
        Output::Send(ClientFrame {
            number,
            request: ClientRequest::Subscribe { elections, .. },
        }) => Some((number, elections)),
        _ => None,
    };
    effects.into_iter().filter_map(subscription).collect()
}

/// Regression: an election was released and removed while the relay had no voter. The next voter
/// did not list it, and the relay showed its last leader forever.
#[test]
fn relay_requests_led_election_omitted_by_next_voter() {
    let mut fixture = fixture_watching_all();
    for frame in [push(3), push_for("stays", leader_push(4)), push_for("idle", vacant(5))] {
        fixture.receive(frame);
    }
    fixture.relay.disconnected("cut");
    fixture.relay.connected(fixture.now);
    let [(subscribe_number, _)] = subscriptions(fixture.effects())[..] else { panic!() };
    fixture.receive(push_for("stays", leader_push(4)));
    let requested = subscriptions(fixture.respond(subscribe_number, Reply::Subscribed));
    assert_eq!(
        requested.into_iter().map(|(_, names)| names).collect::<Vec<_>>(),
        [[demo_election()]]
    );
    assert_eq!(
        pushed_to(&fixture.receive(push_for("demo", vacant(9)))),
        [(vec![1], Revision::new(9))]
    );
}

#[test]
fn cache_eviction_keeps_led_and_named_elections() {
    let mut fixture = fixture_watching_all();
    fixture.subscribe(2, Interest::Observes);
    fixture.receive(push_for("demo", vacant(1)));
    fixture.receive(push_for("led", leader_push(2)));
    for nth in 0..2 * MAX_ELECTIONS - 2 {
        fixture.receive(push_for(&format!("job-{nth}"), vacant(3)));
    }
    let mut cached: Vec<_> =
        fixture.relay.cache.pushes().map(|push| push.election.as_str()).collect();
    cached.sort_unstable();
    assert_eq!(cached, ["demo", "led"]);
}
