//! Tests of the client connection against a scripted node.

use tenure_core::{
    CandidateId, Incarnation, Token, Value,
    ledger::{SessionEnd, Standing},
    timing::Ttl,
};

use super::*;

const SESSION: SessionId = SessionId { process: Incarnation::from_random(1), number: 1 };
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Fixture {
    line: ClientConnection,
    now: Moment,
    /// Maps each request to the frame number it was last sent with.
    frames: BTreeMap<u64, u64>,
}

impl Fixture {
    fn submit(&mut self, numbers: impl IntoIterator<Item = u64>, command: impl Fn(u64) -> Command) {
        for number in numbers {
            let request = RequestId { process: SESSION.process, number };
            self.line.submit(request, WriteRequest::Command(command(number)), self.now);
        }
    }

    fn frames_sent(&mut self) -> Vec<ClientFrame> {
        let mut frames_sent = Vec::new();
        self.line.send(self.now, |frame| {
            frames_sent.push(frame);
            Ok(())
        });
        frames_sent
    }

    /// The requests that are sent now.
    fn sent(&mut self) -> Vec<u64> {
        let requests = self.frames_sent().into_iter().filter_map(|frame| match frame.question {
            ClientRequest::Wish { request, .. } => Some((request.number, frame.number)),
            _ => None,
        });
        let requests: Vec<_> = requests.collect();
        self.frames.extend(requests.iter().copied());
        requests.into_iter().map(|(request, _)| request).collect()
    }

    fn reply(&mut self, request: u64, reply: Reply) -> Option<Outcome> {
        match self.line.on_response(self.frames[&request], reply, self.now)? {
            ContenderUpdate::Outcome(answered, _, outcome) if answered.number == request => {
                Some(outcome)
            }
            other => panic!("{other:?}"),
        }
    }

    /// Completes a round of requests. Returns the requests sent as a result.
    fn complete(&mut self, round: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut next = Vec::new();
        for request in round {
            assert_eq!(self.reply(request, Reply::Outcome(Outcome::Done)), Some(Outcome::Done));
            next.extend(self.sent());
        }
        next
    }

    /// Completes rounds until the window reaches its maximum.
    fn widen(&mut self, mut round: Vec<u64>) -> Vec<u64> {
        while round.len() < 64 {
            round = self.complete(round);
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

fn close_session(_: u64) -> Command {
    Command::CloseSession { session: SESSION, reason: SessionEnd::Closed }
}

fn denied() -> Reply {
    Reply::Denied { why: String::from("it follows too many") }
}

#[test]
fn campaigns_are_windowed_and_do_not_block_other_requests() {
    let mut scene = Fixture::default();
    scene.submit(1..=10_000, campaign);
    scene.submit([10_001], resignation);
    assert_eq!(scene.sent(), [1, 2, 3, 4, 5, 6, 7, 8, 10_001]);
    assert_eq!(scene.complete([10_001]), []);
    let round = scene.widen((1..=8).collect());
    // Each response releases one request, in FIFO order.
    let first = round[0];
    assert_eq!(round, Vec::from_iter(first..first + 64));
    for number in first..=10_000 {
        let next = Some(number + 64).filter(|next| *next <= 10_000);
        assert_eq!(scene.complete([number]), Vec::from_iter(next));
    }
    assert_eq!((scene.line.open_requests(), scene.line.next_deadline()), (0, None));
}

/// Regression: a thousand processes with a hundred elections each lost most of them while
/// campaigning for the rest, because renewals queued behind campaigns.
#[test]
fn late_responses_shrink_the_window() {
    let mut scene = Fixture::default();
    scene.submit(1..=10_000, campaign);
    let round = scene.sent();
    let mut round = scene.widen(round);
    for expected in [32, 16, 8, 4, 4] {
        scene.now = scene.now + SECOND;
        // Drain the retransmissions.
        scene.sent();
        round = scene.complete(round);
        assert_eq!(round.len(), expected);
    }
    // Neither fast nor late: the window stays the same for a moderately distant or busy quorum.
    scene.now = scene.now + SECOND * 3 / 4;
    assert_eq!(scene.complete([round[0]]).len(), 1);
}

/// Regression: ten thousand stale campaigns were sent before the new session's first.
#[test]
fn campaigns_of_lost_session_are_dropped() {
    let mut scene = Fixture::default();
    scene.submit(1..=10_000, campaign);
    scene.submit([10_001], resignation);
    assert_eq!(scene.sent().len(), 9);
    let session = SessionId { number: 2, ..SESSION };
    let ttl = Ttl::try_from(1000).unwrap();
    scene.submit([10_002], |_| Command::OpenSession { session, ttl, supersedes: None });
    scene.submit([10_003], campaign);
    assert_eq!(scene.sent(), [10_002, 10_003]);
    assert_eq!(scene.reply(1, Reply::Outcome(Outcome::Done)), None);
    assert_eq!(scene.complete(10_001..=10_003), []);
    assert_eq!(scene.line.open_requests(), 0);
}

/// Regression: a hundred processes resigning at once kept the quorum from electing its leader.
#[test]
fn resignations_are_windowed_but_session_close_is_immediate() {
    let mut scene = Fixture::default();
    scene.submit(1..=10_000, resignation);
    assert_eq!(scene.sent(), Vec::from_iter(1..=64));
    assert_eq!(scene.complete([1]), [65]);
    scene.submit([10_001], close_session);
    assert_eq!(scene.sent(), [10_001]);
    scene.line.forget_waiting(scene.now);
    assert_eq!(scene.complete((2..=65).chain([10_001])), []);
    assert_eq!(scene.line.open_requests(), 0);
}

/// Regression: handovers beyond the window were dropped, so the first in the queue was elected.
#[test]
fn handovers_are_sent_before_session_close() {
    let mut scene = Fixture::default();
    scene.submit(1..=100, resignation);
    scene.submit(101..=2000, |number| {
        let token = Token::new(number);
        let to = CandidateId::new("other").unwrap();
        Command::Transfer { session: SESSION, election: election(number), token, to }
    });
    assert_eq!(scene.sent(), Vec::from_iter(1..=64));
    scene.line.flush_transfers(scene.now);
    scene.submit([2001], close_session);
    scene.line.forget_waiting(scene.now);
    let last = Vec::from_iter((101..=612).chain([2001]));
    assert_eq!(scene.sent(), last);
    // After a reconnect, the handovers still precede the session close.
    scene.reconnect();
    let all = Vec::from_iter((1..=64).chain(last));
    assert_eq!(scene.sent(), all);
    assert_eq!(scene.complete(all), []);
    assert_eq!(scene.line.open_requests(), 0);
}

#[test]
fn pending_request_is_resent_with_backoff_and_on_reconnect() {
    let mut scene = Fixture::default();
    scene.submit([1], campaign);
    assert_eq!(scene.sent(), [1]);
    for backoff in [1, 2, 4, 8, 8] {
        scene.now = scene.now + SECOND * backoff;
        assert_eq!(scene.line.next_deadline(), Some(scene.now));
        assert_eq!(scene.sent(), [1]);
    }
    scene.reconnect();
    // The earlier copy may have overtaken the subscriptions, so its response is ignored.
    assert_eq!(scene.reply(1, Reply::Outcome(Outcome::Done)), None);
    assert_eq!(scene.sent(), [1]);
    assert_eq!(scene.line.next_deadline(), Some(scene.now + SECOND));
    assert_eq!(scene.reply(1, Reply::Unavailable { why: String::new() }), None);
    assert_eq!(scene.line.next_deadline(), Some(scene.now + RETRY_DELAY));
}

/// Regression: with slow responses, a thousand processes sent every campaign twice or more.
#[test]
fn slow_responses_increase_retransmit_timeout() {
    let mut scene = Fixture::default();
    scene.submit([1], campaign);
    assert_eq!(scene.sent(), [1]);
    scene.now = scene.now + SECOND * 3 / 2;
    scene.complete([1]);
    scene.submit([2], campaign);
    assert_eq!(scene.sent(), [2]);
    assert_eq!(scene.line.next_deadline(), Some(scene.now + SECOND * 3));
}

/// Regression: the campaign was resent ten times a second forever, and the application was never
/// notified.
#[test]
fn denied_campaign_is_refused() {
    let mut scene = Fixture::default();
    scene.submit([1], campaign);
    scene.sent();
    let Some(Outcome::Refused(refusal)) = scene.reply(1, denied()) else { panic!("no refusal") };
    assert_eq!(refusal.to_string(), "it follows too many");
    assert_eq!(scene.line.open_requests(), 0);
}

/// Regression: the application saw a refusal, so an election that it had won stayed idle until it
/// exited.
#[test]
fn denied_campaign_stays_pending_if_possibly_applied() {
    let mut scene = Fixture::default();
    scene.submit([1], campaign);
    scene.sent();
    scene.reconnect();
    scene.sent();
    assert_eq!(scene.reply(1, denied()), None);
    assert_eq!(scene.line.open_requests(), 1);
}

/// Regression: a thousand leaders whose renewals queued behind campaigns all switched nodes, which
/// kept the quorum busy.
#[test]
fn busy_quorum_extends_renewal_timeout() {
    for (is_busy, late_after) in [(false, SECOND / 2), (true, SECOND * 3 / 2)] {
        let mut scene = Fixture::default();
        scene.line.renew(SESSION, 1, scene.now);
        let number = scene.frames_sent()[0].number;
        let update = scene.line.on_response(number, Reply::Renewed, scene.now);
        assert_eq!(update, Some(ContenderUpdate::Renewed(SESSION, 1)));
        let sent = scene.now + SECOND;
        scene.line.renew(SESSION, 2, sent);
        scene.now = sent;
        while !scene.line.is_late(scene.now) {
            scene.now = scene.line.next_deadline().unwrap();
            if is_busy {
                scene.line.on_response(0, Reply::Outcome(Outcome::Done), scene.now);
            }
        }
        assert_eq!(scene.now, sent + late_after);
        assert!(!scene.line.is_late(scene.now + SECOND), "reported only once");
    }
}

#[test]
fn reconnect_subscribes_then_renews_then_resends() {
    let mut scene = Fixture::default();
    scene.line.follow(&election(1), Interest::Contends);
    scene.submit([1], campaign);
    scene.line.renew(SESSION, 1, scene.now);
    let renewal = scene.frames_sent()[0].number;
    scene.reconnect();
    let frames_sent = scene.frames_sent();
    let requests: Vec<_> = frames_sent.iter().map(|frame| &frame.question).collect();
    assert!(
        matches!(
            requests[..],
            [
                ClientRequest::Subscribe { .. },
                ClientRequest::Renew { .. },
                ClientRequest::Wish { .. }
            ]
        ),
        "{frames_sent:?}"
    );
    assert_eq!(scene.line.on_response(renewal, Reply::Renewed, scene.now), None);
    let update = scene.line.on_response(frames_sent[1].number, Reply::Gone, scene.now);
    assert_eq!(update, Some(ContenderUpdate::Gone(SESSION)));
    assert!(!scene.line.awaits_renewal());
}

/// Regression: subscriptions were sent once per connection, even if the buffer was full.
#[test]
fn subscriptions_are_retried_after_full_buffer() {
    let mut scene = Fixture::default();
    (1..=1000).for_each(|number| scene.line.follow(&election(number), Interest::Contends));
    scene.reconnect();
    scene.line.send(scene.now, |_| Err(Full));
    assert_eq!(scene.frames_sent(), []);
    scene.now = scene.line.next_deadline().unwrap();
    let counts = scene.frames_sent().into_iter().map(|frame| match frame.question {
        ClientRequest::Subscribe { elections, .. } => elections.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(counts.sum::<usize>(), 1000);
    assert_eq!(scene.line.next_deadline(), None);
}

/// Regression: a candidate without a session stayed at a node without a quorum for ever.
#[test]
fn retried_request_is_late_unless_quorum_responds_to_others() {
    let mut scene = Fixture::default();
    scene.submit([1, 2], campaign);
    scene.sent();
    scene.now = scene.now + SECOND / 2;
    scene.complete([1]);
    let mut late = Vec::new();
    for _ in 0..3 {
        scene.now = scene.line.next_deadline().unwrap();
        late.push(scene.line.is_late(scene.now));
        assert_eq!(scene.sent(), [2]);
    }
    assert_eq!(late, [false, true, true]);
    assert!(scene.line.awaits_quorum());
    scene.complete([2]);
    assert!(!scene.line.awaits_quorum());
}
