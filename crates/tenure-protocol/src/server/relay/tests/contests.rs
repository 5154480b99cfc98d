//! What those hear that only contend.

use super::*;

/// Regression: a thousand processes woke for each new leader, while that needed the processor.
#[test]
fn contenders_hear_at_once_of_what_concerns_them_and_of_other_leaders_before_their_renewal() {
    for is_observed in [true, false] {
        let mut scene = Scene::new();
        if is_observed {
            scene.follows(1, Interest::Observes);
        }
        scene.follows(2, Interest::Contends);
        scene.renews(2);
        scene.keep_alive(Vec::new());
        let mut hears = |revision, holder: Option<u64>| {
            let push = Push { holder: holder.map(session), ..led(revision) };
            let frame = match is_observed {
                true => NodeFrame::Push(Box::new(push)),
                false => NodeFrame::Contests(vec![(demo(), push.seen().unwrap())]),
            };
            scene.heard(frame).iter().any(|it| matches!(it, Effect::Contests { client: 2, .. }))
        };
        assert!(!hears(2, Some(4)));
        assert!(hears(3, Some(2)), "it leads");
        assert!(hears(4, None), "it does not lead any more");
        assert!(!hears(6, Some(3)));
        assert!(!hears(5, Some(4)), "the next voter is behind");
        scene.asked(2, 9, Question::Renew { session: session(2) });
        let effects = scene.keep_alive(Vec::new());
        let [.., Effect::Contests { client: 2, contests }, Effect::Answer { number: 9, .. }, _, _] =
            &effects[..]
        else {
            panic!("{effects:?}");
        };
        assert!(contests.iter().map(|(_, seen)| seen.revision).eq([Revision::new(6)]));
    }
}

#[test]
fn each_contender_hears_how_a_contest_stands_last_and_before_what_is_said_later() {
    let mut scene = Scene::new();
    let posted = scene.follows(1, Interest::Contends);
    scene.follows(2, Interest::Contends);
    let seen = |number| Seen {
        revision: Revision::new(number),
        holder: Some((session(1), Token::new(number))),
        handover: false,
        revoked: false,
    };
    let told = |number| (demo(), seen(number));
    scene.relay.heard(NodeFrame::Contests(vec![told(7)]), scene.now);
    scene.relay.heard(NodeFrame::Contests(vec![told(9)]), scene.now);
    let effects = scene.answered(number_of(&posted), Reply::Subscribed);
    let contests = || vec![told(9)];
    let expected = [
        Effect::Contests { client: 1, contests: contests() },
        Effect::Answer { client: 1, number: 1, reply: Reply::Subscribed },
        Effect::Contests { client: 2, contests: contests() },
    ];
    assert_eq!(effects, expected);
}

/// The relay follows the election by one subscription for both clients.
#[test]
fn whoever_contends_hears_of_its_contest_when_the_last_observer_has_gone() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Contends);
    scene.follows(2, Interest::Observes);
    scene.relay.client_down(2, scene.now);
    let posted = scene.effects();
    let [Effect::Post(first), Effect::Post(second)] = &posted[..] else { panic!("{posted:?}") };
    let (elections, interest) = (vec![demo()], Interest::Contends);
    let contends = Question::Subscribe { elections, prefix: None, interest };
    assert_eq!(first.question, contends);
    assert!(matches!(second.question, Question::Unsubscribe { .. }), "{second:?}");
}
