//! Tests of the notifications to clients that only contend.

use super::*;

/// Regression: a thousand processes woke up for each new leader, while that leader needed the CPU.
#[test]
fn own_leadership_is_notified_immediately_and_others_before_renewal() {
    for is_observed in [true, false] {
        let mut scene = Fixture::new();
        if is_observed {
            scene.subscribe(1, Interest::Observes);
        }
        scene.subscribe(2, Interest::Contends);
        scene.renew_once(2);
        scene.keep_alive(Vec::new());
        let mut is_notified = |revision, holder: Option<u64>| {
            let push = Push { holder: holder.map(session), ..led(revision) };
            let frame = if is_observed {
                NodeFrame::Push(Box::new(push))
            } else {
                NodeFrame::Contests(vec![(demo(), push.seen().unwrap())])
            };
            scene
                .receive(frame)
                .iter()
                .any(|output| matches!(output, Output::Contests { client: 2, .. }))
        };
        assert!(!is_notified(2, Some(4)));
        assert!(is_notified(3, Some(2)), "it leads");
        assert!(is_notified(4, None), "it does not lead any more");
        assert!(!is_notified(6, Some(3)));
        assert!(!is_notified(5, Some(4)), "the next voter is behind");
        scene.request(2, 9, ClientRequest::Renew { session: session(2) });
        let effects = scene.keep_alive(Vec::new());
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
    let mut scene = Fixture::new();
    let sent = scene.subscribe(1, Interest::Contends);
    scene.subscribe(2, Interest::Contends);
    let seen = |number| Seen {
        revision: Revision::new(number),
        holder: Some((session(1), Token::new(number))),
        handover: false,
        revoked: false,
    };
    let update = |number| (demo(), seen(number));
    scene.relay.on_frame(NodeFrame::Contests(vec![update(7)]), scene.now);
    scene.relay.on_frame(NodeFrame::Contests(vec![update(9)]), scene.now);
    let effects = scene.respond(number_of(&sent), Reply::Subscribed);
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
    let mut scene = Fixture::new();
    scene.subscribe(1, Interest::Contends);
    scene.subscribe(2, Interest::Observes);
    scene.relay.client_down(2, scene.now);
    let sent = scene.effects();
    let [Output::Send(first), Output::Send(second)] = &sent[..] else { panic!("{sent:?}") };
    let elections = vec![demo()];
    let interest = Interest::Contends;
    let contends = ClientRequest::Subscribe { elections, prefix: None, interest };
    assert_eq!(first.question, contends);
    assert!(matches!(second.question, ClientRequest::Unsubscribe { .. }), "{second:?}");
}
