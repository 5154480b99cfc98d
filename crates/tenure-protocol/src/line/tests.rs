//! A line whose node is played by hand.

use tenure_core::{
    CandidateId, Incarnation, Token, Value,
    ledger::{SessionEnd, Standing},
    timing::Ttl,
};

use super::*;

const SESSION: SessionId = SessionId { process: Incarnation::from_random(1), number: 1 };
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Scene {
    line: Line,
    now: Moment,
    /// The frame in which each request left last.
    frames: BTreeMap<u64, u64>,
}

impl Scene {
    fn ask(&mut self, numbers: impl IntoIterator<Item = u64>, command: impl Fn(u64) -> Command) {
        for number in numbers {
            let request = RequestId { process: SESSION.process, number };
            self.line.ask(request, Wish::Command(command(number)), self.now);
        }
    }

    fn posted(&mut self) -> Vec<ClientFrame> {
        let mut posted = Vec::new();
        self.line.send(self.now, |frame| {
            posted.push(frame);
            Ok(())
        });
        posted
    }

    /// The requests that leave now.
    fn sent(&mut self) -> Vec<u64> {
        let requests = self.posted().into_iter().filter_map(|frame| match frame.question {
            Question::Wish { request, .. } => Some((request.number, frame.number)),
            _ => None,
        });
        let requests: Vec<_> = requests.collect();
        self.frames.extend(requests.iter().copied());
        requests.into_iter().map(|(request, _)| request).collect()
    }

    fn reply(&mut self, request: u64, reply: Reply) -> Option<Outcome> {
        match self.line.answered(self.frames[&request], reply, self.now)? {
            Verdict::Outcome(answered, _, outcome) if answered.number == request => Some(outcome),
            other => panic!("{other:?}"),
        }
    }

    /// Answers a round. Gives the requests that leave in its place.
    fn answer(&mut self, round: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut next = Vec::new();
        for request in round {
            assert_eq!(self.reply(request, Reply::Outcome(Outcome::Done)), Some(Outcome::Done));
            next.extend(self.sent());
        }
        next
    }

    /// Answers round after round until the window is as wide as it gets.
    fn widen(&mut self, mut round: Vec<u64>) -> Vec<u64> {
        while round.len() < 64 {
            round = self.answer(round);
        }
        round
    }

    fn reconnect(&mut self) {
        self.line.disconnected();
        self.line.connected(self.now);
    }
}

fn election(number: u64) -> ElectionName {
    ElectionName::new(format!("e{number}")).unwrap()
}

fn campaign(number: u64) -> Command {
    Command::Campaign {
        session: SESSION,
        election: election(number),
        candidate: CandidateId::new("me").unwrap(),
        value: Value::default(),
        standing: Standing::default(),
    }
}

fn resignation(number: u64) -> Command {
    Command::Resign { session: SESSION, election: election(number), token: Token::new(number) }
}

fn farewell(_: u64) -> Command {
    Command::CloseSession { session: SESSION, reason: SessionEnd::Closed }
}

fn denied() -> Reply {
    Reply::Denied { why: String::from("it follows too many") }
}

#[test]
fn of_ten_thousand_campaigns_few_are_under_way_and_nothing_else_waits_behind_them() {
    let mut scene = Scene::default();
    scene.ask(1..=10_000, campaign);
    scene.ask([10_001], resignation);
    assert_eq!(scene.sent(), [1, 2, 3, 4, 5, 6, 7, 8, 10_001]);
    assert_eq!(scene.answer([10_001]), []);
    let round = scene.widen((1..=8).collect());
    // Each answer makes room for one, in the order in which they came.
    let first = round[0];
    assert_eq!(round, Vec::from_iter(first..first + 64));
    for number in first..=10_000 {
        let next = Some(number + 64).filter(|next| *next <= 10_000);
        assert_eq!(scene.answer([number]), Vec::from_iter(next));
    }
    assert_eq!((scene.line.open_requests(), scene.line.next_deadline()), (0, None));
}

/// Regression: of a hundred elections that each of a thousand processes held, most were lost while the
/// others were asked for, because renewals waited behind campaigns.
#[test]
fn a_quorum_that_answers_late_is_asked_for_less_at_a_time() {
    let mut scene = Scene::default();
    scene.ask(1..=10_000, campaign);
    let round = scene.sent();
    let mut round = scene.widen(round);
    for expected in [32, 16, 8, 4, 4] {
        scene.now = scene.now + SECOND;
        // The repetitions.
        scene.sent();
        round = scene.answer(round);
        assert_eq!(round.len(), expected);
    }
    // Neither late nor soon: a quorum that is so far away, or so busy, may stay so.
    scene.now = scene.now + SECOND * 3 / 4;
    assert_eq!(scene.answer([round[0]]).len(), 1);
}

/// Regression: ten thousand were asked for in vain before the first of the next session.
#[test]
fn campaigns_of_a_lost_session_are_forgotten() {
    let mut scene = Scene::default();
    scene.ask(1..=10_000, campaign);
    scene.ask([10_001], resignation);
    assert_eq!(scene.sent().len(), 9);
    let (session, ttl) = (SessionId { number: 2, ..SESSION }, Ttl::try_from(1000).unwrap());
    scene.ask([10_002], |_| Command::OpenSession { session, ttl, supersedes: None });
    scene.ask([10_003], campaign);
    assert_eq!(scene.sent(), [10_002, 10_003]);
    assert_eq!(scene.reply(1, Reply::Outcome(Outcome::Done)), None);
    assert_eq!(scene.answer(10_001..=10_003), []);
    assert_eq!(scene.line.open_requests(), 0);
}

/// Regression: a hundred processes that did so at once kept their quorum from electing its leader.
#[test]
fn whoever_gives_up_ten_thousand_elections_says_so_bit_by_bit_and_closes_its_session_at_once() {
    let mut scene = Scene::default();
    scene.ask(1..=10_000, resignation);
    assert_eq!(scene.sent(), Vec::from_iter(1..=64));
    assert_eq!(scene.answer([1]), [65]);
    scene.ask([10_001], farewell);
    assert_eq!(scene.sent(), [10_001]);
    scene.line.forget_waiting(scene.now);
    assert_eq!(scene.answer((2..=65).chain([10_001])), []);
    assert_eq!(scene.line.open_requests(), 0);
}

/// Regression: hand-overs beyond the window were forgotten, and the first in the queue led.
#[test]
fn whoever_closes_its_session_says_before_for_whom_its_elections_are() {
    let mut scene = Scene::default();
    scene.ask(1..=100, resignation);
    scene.ask(101..=2000, |number| {
        let (token, to) = (Token::new(number), CandidateId::new("other").unwrap());
        Command::Transfer { session: SESSION, election: election(number), token, to }
    });
    assert_eq!(scene.sent(), Vec::from_iter(1..=64));
    scene.line.let_transfers_leave(scene.now);
    scene.ask([2001], farewell);
    scene.line.forget_waiting(scene.now);
    let last = Vec::from_iter((101..=612).chain([2001]));
    assert_eq!(scene.sent(), last);
    // The next node, too, gets the hand-overs before the session is closed.
    scene.reconnect();
    let all = Vec::from_iter((1..=64).chain(last));
    assert_eq!(scene.sent(), all);
    assert_eq!(scene.answer(all), []);
    assert_eq!(scene.line.open_requests(), 0);
}

#[test]
fn what_is_not_answered_is_sent_again_later_and_later_and_at_once_on_a_fresh_connection() {
    let mut scene = Scene::default();
    scene.ask([1], campaign);
    assert_eq!(scene.sent(), [1]);
    for pause in [1, 2, 4, 8, 8] {
        scene.now = scene.now + SECOND * pause;
        assert_eq!(scene.line.next_deadline(), Some(scene.now));
        assert_eq!(scene.sent(), [1]);
    }
    scene.reconnect();
    // The earlier copy may have overtaken the subscriptions: its answer does not count.
    assert_eq!(scene.reply(1, Reply::Outcome(Outcome::Done)), None);
    assert_eq!(scene.sent(), [1]);
    assert_eq!(scene.line.next_deadline(), Some(scene.now + SECOND));
    assert_eq!(scene.reply(1, Reply::Unavailable { why: String::new() }), None);
    assert_eq!(scene.line.next_deadline(), Some(scene.now + RETRY));
}

/// Regression: a thousand processes that were answered late asked for every campaign twice or more.
#[test]
fn while_answers_are_late_what_is_under_way_is_repeated_later() {
    let mut scene = Scene::default();
    scene.ask([1], campaign);
    assert_eq!(scene.sent(), [1]);
    scene.now = scene.now + SECOND * 3 / 2;
    scene.answer([1]);
    scene.ask([2], campaign);
    assert_eq!(scene.sent(), [2]);
    assert_eq!(scene.line.next_deadline(), Some(scene.now + SECOND * 3));
}

/// Regression: the campaign was sent ten times a second for good, and the program was never told.
#[test]
fn a_campaign_that_the_node_does_not_take_is_refused() {
    let mut scene = Scene::default();
    scene.ask([1], campaign);
    scene.sent();
    let Some(Outcome::Refused(refusal)) = scene.reply(1, denied()) else { panic!("no refusal") };
    assert_eq!(refusal.to_string(), "it follows too many");
    assert_eq!(scene.line.open_requests(), 0);
}

/// Regression: the program heard that it does not contend, and an election that it had been given
/// stayed without work for as long as it lived.
#[test]
fn a_campaign_that_another_node_may_have_carried_out_is_not_refused() {
    let mut scene = Scene::default();
    scene.ask([1], campaign);
    scene.sent();
    scene.reconnect();
    scene.sent();
    assert_eq!(scene.reply(1, denied()), None);
    assert_eq!(scene.line.open_requests(), 1);
}

/// Regression: a thousand leaders whose renewals waited behind campaigns connected to another node
/// each, which kept the quorum busy.
#[test]
fn while_a_quorum_answers_other_things_no_other_way_is_looked_for() {
    for (is_busy, late_after) in [(false, SECOND / 2), (true, SECOND * 3 / 2)] {
        let mut scene = Scene::default();
        scene.line.renew(SESSION, 1, scene.now);
        let number = scene.posted()[0].number;
        let verdict = scene.line.answered(number, Reply::Renewed, scene.now);
        assert_eq!(verdict, Some(Verdict::Renewed(SESSION, 1)));
        let sent = scene.now + SECOND;
        scene.line.renew(SESSION, 2, sent);
        scene.now = sent;
        while !scene.line.is_late(scene.now) {
            scene.now = scene.line.next_deadline().unwrap();
            if is_busy {
                scene.line.answered(0, Reply::Outcome(Outcome::Done), scene.now);
            }
        }
        assert_eq!(scene.now, sent + late_after);
        assert!(!scene.line.is_late(scene.now + SECOND), "it is said once");
    }
}

#[test]
fn a_fresh_connection_follows_first_and_then_renews_and_asks_again() {
    let mut scene = Scene::default();
    scene.line.follow(&election(1), Interest::Contends);
    scene.ask([1], campaign);
    scene.line.renew(SESSION, 1, scene.now);
    let renewal = scene.posted()[0].number;
    scene.reconnect();
    let posted = scene.posted();
    let questions: Vec<_> = posted.iter().map(|frame| &frame.question).collect();
    assert!(
        matches!(
            questions[..],
            [Question::Subscribe { .. }, Question::Renew { .. }, Question::Wish { .. }]
        ),
        "{posted:?}"
    );
    assert_eq!(scene.line.answered(renewal, Reply::Renewed, scene.now), None);
    let verdict = scene.line.answered(posted[1].number, Reply::Gone, scene.now);
    assert_eq!(verdict, Some(Verdict::Gone(SESSION)));
    assert!(!scene.line.awaits_renewal());
}

/// Regression: a node was asked once for each connection, whether there was room for that or not.
#[test]
fn what_is_followed_is_said_when_there_is_room() {
    let mut scene = Scene::default();
    (1..=1000).for_each(|number| scene.line.follow(&election(number), Interest::Contends));
    scene.reconnect();
    scene.line.send(scene.now, |_| Err(Full));
    assert_eq!(scene.posted(), []);
    scene.now = scene.line.next_deadline().unwrap();
    let named = scene.posted().into_iter().map(|frame| match frame.question {
        Question::Subscribe { elections, .. } => elections.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(named.sum::<usize>(), 1000);
    assert_eq!(scene.line.next_deadline(), None);
}

/// Regression: a candidate without a session stayed at a node without a quorum for ever.
#[test]
fn a_request_that_must_be_retried_is_late_unless_the_quorum_responds_to_others() {
    let mut scene = Scene::default();
    scene.ask([1, 2], campaign);
    scene.sent();
    scene.now = scene.now + SECOND / 2;
    scene.answer([1]);
    let mut late = Vec::new();
    for _ in 0..3 {
        scene.now = scene.line.next_deadline().unwrap();
        late.push(scene.line.is_late(scene.now));
        assert_eq!(scene.sent(), [2]);
    }
    assert_eq!(late, [false, true, true]);
    assert!(scene.line.awaits_quorum());
    scene.answer([2]);
    assert!(!scene.line.awaits_quorum());
}
