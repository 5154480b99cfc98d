//! Tests of the notifications to clients that only contend.

use super::*;

/// Regression: a thousand processes woke up for each new leader, while that leader needed the CPU.
#[test]
fn own_leadership_is_notified_immediately_and_others_before_renewal() {
    for is_observed in [true, false] {
        let mut fixture = Fixture::new();
        if is_observed {
            fixture.subscribe(1, Interest::Observes);
        }
        fixture.subscribe(2, Interest::Contends);
        fixture.renew_once(2);
        fixture.ack_keepalive(Vec::new());
        let mut is_notified = |revision, holder: Option<u64>| {
            let push = Push { holder: holder.map(session), ..leader_push(revision) };
            let frame = if is_observed {
                NodeFrame::Push(Box::new(push))
            } else {
                NodeFrame::Contests(vec![(demo_election(), push.seen().unwrap())])
            };
            fixture
                .receive(frame)
                .iter()
                .any(|output| matches!(output, Output::Contests { client: 2, .. }))
        };
        assert!(!is_notified(2, Some(4)));
        assert!(is_notified(3, Some(2)), "the client became leader");
        assert!(is_notified(4, None), "the client lost leadership");
        assert!(!is_notified(6, Some(3)));
        assert!(!is_notified(5, Some(4)), "the next voter is behind");
        fixture.request(2, 9, ClientRequest::Renew { session: session(2) });
        let effects = fixture.ack_keepalive(Vec::new());
        let [
            ..,
            Output::Contests { client: 2, contests },
            Output::Response { number: 9, .. },
            _,
            _,
        ] = &effects[..]
        else {
            panic!("{effects:?}");
        };
        assert!(contests.iter().map(|(_, seen)| seen.revision).eq([Revision::new(6)]));
    }
}

#[test]
fn notifications_coalesce_and_precede_later_responses() {
    let mut fixture = Fixture::new();
    let sent = fixture.subscribe(1, Interest::Contends);
    fixture.subscribe(2, Interest::Contends);
    let state_at = |number| HolderStatus {
        revision: Revision::new(number),
        holder: Some((session(1), Token::new(number))),
        handover: false,
        revoked: false,
    };
    let update = |number| (demo_election(), state_at(number));
    fixture.relay.on_frame(NodeFrame::Contests(vec![update(7)]), fixture.now);
    fixture.relay.on_frame(NodeFrame::Contests(vec![update(9)]), fixture.now);
    let effects = fixture.respond(sent_frame_number(&sent), Reply::Subscribed);
    let contests = || vec![update(9)];
    let expected = [
        Output::Contests { client: 1, contests: contests() },
        Output::Response { client: 1, number: 1, reply: Reply::Subscribed },
        Output::Contests { client: 2, contests: contests() },
    ];
    assert_eq!(effects, expected);
}

/// The relay uses one subscription for both clients.
#[test]
fn contender_stays_subscribed_after_last_observer_leaves() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Contends);
    fixture.subscribe(2, Interest::Observes);
    fixture.relay.client_down(2, fixture.now);
    let sent = fixture.effects();
    let [Output::Send(first), Output::Send(second)] = &sent[..] else { panic!("{sent:?}") };
    let elections = vec![demo_election()];
    let interest = Interest::Contends;
    let contends = ClientRequest::Subscribe { elections, prefix: None, interest };
    assert_eq!(first.request, contends);
    assert!(matches!(second.request, ClientRequest::Unsubscribe { .. }), "{second:?}");
}
