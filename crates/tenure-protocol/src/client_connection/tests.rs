//! Tests of the client connection against a scripted node.

use tenure_core::{
    CandidateId, Incarnation, Token, Value,
    ledger::{Precedence, SessionEnd},
    timing::Ttl,
};

use super::*;

const SESSION: SessionId = SessionId { process: Incarnation::from_random(1), number: 1 };
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Fixture {
    connection: ClientConnection,
    now: Moment,
    /// Maps each request to the frame number it was last sent with.
    frames: BTreeMap<u64, u64>,
}

impl Fixture {
    fn submit(&mut self, numbers: impl IntoIterator<Item = u64>, command: impl Fn(u64) -> Command) {
        for number in numbers {
            let request = RequestId { process: SESSION.process, number };
            self.connection.submit(request, WriteRequest::Command(command(number)), self.now);
        }
    }

    fn frames_sent(&mut self) -> Vec<ClientFrame> {
        let mut frames_sent = Vec::new();
        self.connection.send(self.now, |frame| {
            frames_sent.push(frame);
            Ok(())
        });
        frames_sent
    }

    /// The requests that are sent now.
    fn sent_requests(&mut self) -> Vec<u64> {
        let requests = self.frames_sent().into_iter().filter_map(|frame| match frame.request {
            ClientRequest::Write { request, .. } => Some((request.number, frame.number)),
            _ => None,
        });
        let requests: Vec<_> = requests.collect();
        self.frames.extend(requests.iter().copied());
        requests.into_iter().map(|(request, _)| request).collect()
    }

    fn reply(&mut self, request: u64, reply: Reply) -> Option<Outcome> {
        match self.connection.on_response(self.frames[&request], reply, self.now)? {
            ContenderUpdate::Outcome(completed, _, outcome) if completed.number == request => {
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
            next.extend(self.sent_requests());
        }
        next
    }

    /// Completes rounds until the window reaches its maximum.
    fn grow_window(&mut self, mut round: Vec<u64>) -> Vec<u64> {
        while round.len() < 64 {
            round = self.complete(round);
        }
        round
    }

    fn reconnect(&mut self) {
        self.connection.disconnected();
        self.connection.connected(self.now);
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
        precedence: Precedence::default(),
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
    let mut fixture = Fixture::default();
    fixture.submit(1..=10_000, campaign);
    fixture.submit([10_001], resignation);
    assert_eq!(fixture.sent_requests(), [1, 2, 3, 4, 5, 6, 7, 8, 10_001]);
    assert_eq!(fixture.complete([10_001]), []);
    let round = fixture.grow_window((1..=8).collect());
    // Each response releases one request, in FIFO order.
    let first = round[0];
    assert_eq!(round, Vec::from_iter(first..first + 64));
    for number in first..=10_000 {
        let next = Some(number + 64).filter(|next| *next <= 10_000);
        assert_eq!(fixture.complete([number]), Vec::from_iter(next));
    }
    assert_eq!((fixture.connection.open_requests(), fixture.connection.next_deadline()), (0, None));
}

/// Regression: a thousand processes with a hundred elections each lost most of them while
/// campaigning for the rest, because renewals queued behind campaigns.
#[test]
fn late_responses_shrink_the_window() {
    let mut fixture = Fixture::default();
    fixture.submit(1..=10_000, campaign);
    let round = fixture.sent_requests();
    let mut round = fixture.grow_window(round);
    for expected in [32, 16, 8, 4, 4] {
        fixture.now = fixture.now + SECOND;
        // Drain the retransmissions.
        fixture.sent_requests();
        round = fixture.complete(round);
        assert_eq!(round.len(), expected);
    }
    // Neither fast nor late: the window stays the same for a moderately distant or busy quorum.
    fixture.now = fixture.now + SECOND * 3 / 4;
    assert_eq!(fixture.complete([round[0]]).len(), 1);
}

/// Regression: ten thousand stale campaigns were sent before the new session's first.
#[test]
fn campaigns_of_lost_session_are_dropped() {
    let mut fixture = Fixture::default();
    fixture.submit(1..=10_000, campaign);
    fixture.submit([10_001], resignation);
    assert_eq!(fixture.sent_requests().len(), 9);
    let session = SessionId { number: 2, ..SESSION };
    let ttl = Ttl::try_from(1000).unwrap();
    fixture.submit([10_002], |_| Command::OpenSession { session, ttl, supersedes: None });
    fixture.submit([10_003], campaign);
    assert_eq!(fixture.sent_requests(), [10_002, 10_003]);
    assert_eq!(fixture.reply(1, Reply::Outcome(Outcome::Done)), None);
    assert_eq!(fixture.complete(10_001..=10_003), []);
    assert_eq!(fixture.connection.open_requests(), 0);
}

/// Regression: a hundred processes resigning at once kept the quorum from electing its leader.
#[test]
fn resignations_are_windowed_but_session_close_is_immediate() {
    let mut fixture = Fixture::default();
    fixture.submit(1..=10_000, resignation);
    assert_eq!(fixture.sent_requests(), Vec::from_iter(1..=64));
    assert_eq!(fixture.complete([1]), [65]);
    fixture.submit([10_001], close_session);
    assert_eq!(fixture.sent_requests(), [10_001]);
    fixture.connection.drop_queued(fixture.now);
    assert_eq!(fixture.complete((2..=65).chain([10_001])), []);
    assert_eq!(fixture.connection.open_requests(), 0);
}

/// Regression: handovers beyond the window were dropped, so the first in the queue was elected.
#[test]
fn handovers_are_sent_before_session_close() {
    let mut fixture = Fixture::default();
    fixture.submit(1..=100, resignation);
    fixture.submit(101..=2000, |number| {
        let token = Token::new(number);
        let to = CandidateId::new("other").unwrap();
        Command::Transfer { session: SESSION, election: election(number), token, to }
    });
    assert_eq!(fixture.sent_requests(), Vec::from_iter(1..=64));
    fixture.connection.flush_transfers(fixture.now);
    fixture.submit([2001], close_session);
    fixture.connection.drop_queued(fixture.now);
    let last = Vec::from_iter((101..=612).chain([2001]));
    assert_eq!(fixture.sent_requests(), last);
    // After a reconnect, the handovers still precede the session close.
    fixture.reconnect();
    let all = Vec::from_iter((1..=64).chain(last));
    assert_eq!(fixture.sent_requests(), all);
    assert_eq!(fixture.complete(all), []);
    assert_eq!(fixture.connection.open_requests(), 0);
}

#[test]
fn pending_request_is_resent_with_backoff_and_on_reconnect() {
    let mut fixture = Fixture::default();
    fixture.submit([1], campaign);
    assert_eq!(fixture.sent_requests(), [1]);
    for backoff in [1, 2, 4, 8, 8] {
        fixture.now = fixture.now + SECOND * backoff;
        assert_eq!(fixture.connection.next_deadline(), Some(fixture.now));
        assert_eq!(fixture.sent_requests(), [1]);
    }
    fixture.reconnect();
    // The earlier copy may have overtaken the subscriptions, so its response is ignored.
    assert_eq!(fixture.reply(1, Reply::Outcome(Outcome::Done)), None);
    assert_eq!(fixture.sent_requests(), [1]);
    assert_eq!(fixture.connection.next_deadline(), Some(fixture.now + SECOND));
    assert_eq!(fixture.reply(1, Reply::Unavailable { why: String::new() }), None);
    assert_eq!(fixture.connection.next_deadline(), Some(fixture.now + RETRY_DELAY));
}

/// Regression: with slow responses, a thousand processes sent every campaign twice or more.
#[test]
fn slow_responses_increase_retransmit_timeout() {
    let mut fixture = Fixture::default();
    fixture.submit([1], campaign);
    assert_eq!(fixture.sent_requests(), [1]);
    fixture.now = fixture.now + SECOND * 3 / 2;
    fixture.complete([1]);
    fixture.submit([2], campaign);
    assert_eq!(fixture.sent_requests(), [2]);
    assert_eq!(fixture.connection.next_deadline(), Some(fixture.now + SECOND * 3));
}

/// Regression: the campaign was resent ten times a second forever, and the application was never
/// notified.
#[test]
fn denied_campaign_is_refused() {
    let mut fixture = Fixture::default();
    fixture.submit([1], campaign);
    fixture.sent_requests();
    let Some(Outcome::Refused(refusal)) = fixture.reply(1, denied()) else { panic!("no refusal") };
    assert_eq!(refusal, Refusal::Denied { why: String::from("it follows too many") });
    assert_eq!(fixture.connection.open_requests(), 0);
}

/// Regression: the application saw a refusal, so an election that it had won stayed idle until it
/// exited.
#[test]
fn denied_campaign_stays_pending_if_possibly_applied() {
    let mut fixture = Fixture::default();
    fixture.submit([1], campaign);
    fixture.sent_requests();
    fixture.reconnect();
    fixture.sent_requests();
    assert_eq!(fixture.reply(1, denied()), None);
    assert_eq!(fixture.connection.open_requests(), 1);
}

/// Regression: a thousand leaders whose renewals queued behind campaigns all switched nodes, which
/// kept the quorum busy.
#[test]
fn busy_quorum_extends_renewal_timeout() {
    for (is_busy, late_after) in [(false, SECOND / 2), (true, SECOND * 3 / 2)] {
        let mut fixture = Fixture::default();
        fixture.connection.renew(SESSION, 1, fixture.now);
        let number = fixture.frames_sent()[0].number;
        let update = fixture.connection.on_response(number, Reply::Renewed, fixture.now);
        assert_eq!(update, Some(ContenderUpdate::Renewed(SESSION, 1)));
        let sent_at = fixture.now + SECOND;
        fixture.connection.renew(SESSION, 2, sent_at);
        fixture.now = sent_at;
        while !fixture.connection.is_late(fixture.now) {
            fixture.now = fixture.connection.next_deadline().unwrap();
            if is_busy {
                fixture.connection.on_response(0, Reply::Outcome(Outcome::Done), fixture.now);
            }
        }
        assert_eq!(fixture.now, sent_at + late_after);
        assert!(!fixture.connection.is_late(fixture.now + SECOND), "reported only once");
    }
}

#[test]
fn reconnect_subscribes_then_renews_then_resends() {
    let mut fixture = Fixture::default();
    fixture.connection.follow(&election(1), Interest::Contends);
    fixture.submit([1], campaign);
    fixture.connection.renew(SESSION, 1, fixture.now);
    let renewal = fixture.frames_sent()[0].number;
    fixture.reconnect();
    let frames_sent = fixture.frames_sent();
    let requests: Vec<_> = frames_sent.iter().map(|frame| &frame.request).collect();
    assert!(
        matches!(
            requests[..],
            [
                ClientRequest::Subscribe { .. },
                ClientRequest::Renew { .. },
                ClientRequest::Write { .. }
            ]
        ),
        "{frames_sent:?}"
    );
    assert_eq!(fixture.connection.on_response(renewal, Reply::Renewed, fixture.now), None);
    let update = fixture.connection.on_response(frames_sent[1].number, Reply::Gone, fixture.now);
    assert_eq!(update, Some(ContenderUpdate::Gone(SESSION)));
    assert!(!fixture.connection.awaits_renewal());
}

/// Regression: subscriptions were sent once per connection, even if the buffer was full.
#[test]
fn subscriptions_are_retried_after_full_buffer() {
    let mut fixture = Fixture::default();
    (1..=1000).for_each(|number| fixture.connection.follow(&election(number), Interest::Contends));
    fixture.reconnect();
    fixture.connection.send(fixture.now, |_| Err(SendBufferFull));
    assert_eq!(fixture.frames_sent(), []);
    fixture.now = fixture.connection.next_deadline().unwrap();
    let counts = fixture.frames_sent().into_iter().map(|frame| match frame.request {
        ClientRequest::Subscribe { elections, .. } => elections.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(counts.sum::<usize>(), 1000);
    assert_eq!(fixture.connection.next_deadline(), None);
}

/// Regression: a candidate without a session stayed at a node without a quorum for ever.
#[test]
fn retried_request_is_late_unless_quorum_responds_to_others() {
    let mut fixture = Fixture::default();
    fixture.submit([1, 2], campaign);
    fixture.sent_requests();
    fixture.now = fixture.now + SECOND / 2;
    fixture.complete([1]);
    let mut late_flags = Vec::new();
    for _ in 0..3 {
        fixture.now = fixture.connection.next_deadline().unwrap();
        late_flags.push(fixture.connection.is_late(fixture.now));
        assert_eq!(fixture.sent_requests(), [2]);
    }
    assert_eq!(late_flags, [false, true, true]);
    assert!(fixture.connection.awaits_quorum());
    fixture.complete([2]);
    assert!(!fixture.connection.awaits_quorum());
}

/// Regression: the acknowledgement then confirmed an evicted tenure that the previous node had reported.
#[test]
fn renewal_of_a_resumed_session_does_not_overtake_its_subscription() {
    let mut fixture = Fixture::default();
    fixture.connection.follow(&election(1), Interest::Contends);
    fixture.reconnect();
    fixture.connection.renew(SESSION, 1, fixture.now);
    fixture.connection.send(fixture.now, |frame| match frame.request {
        ClientRequest::Subscribe { .. } => Err(SendBufferFull),
        other => panic!("{other:?}"),
    });
    fixture.now = fixture.connection.next_deadline().unwrap();
    let requests: Vec<_> = fixture.frames_sent().into_iter().map(|frame| frame.request).collect();
    assert!(matches!(requests[..], [ClientRequest::Subscribe { .. }, ClientRequest::Renew { .. }]));
}
