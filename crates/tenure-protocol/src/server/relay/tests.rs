//! Tests of a relay between scripted clients and a scripted voter.

mod contests;
mod prefixes;
mod queue;
mod sessions;

use tenure_core::{
    CandidateId, Leader, Observation, RequestId, Revision, Token, Value, View,
    ledger::{Outcome, Precedence, records::Transaction},
    timing::Ttl,
};

use super::*;
use crate::requests::RELAY_WINDOW as CAMPAIGNS;

/// Everything that a relay outputs.
#[derive(Debug, PartialEq)]
enum Output {
    Response { client: u64, number: u64, reply: Reply },
    Push { clients: Vec<u64>, push: Push },
    Contests { client: u64, contests: Vec<(ElectionName, HolderStatus)> },
    Send(ClientFrame),
    Voters(Vec<String>),
    Role(Option<Role>),
    Late(bool),
}

impl FrameSink for Vec<Output> {
    fn send(&mut self, client: u64, frame: NodeFrame) {
        self.extend([match frame {
            NodeFrame::Answer { number, reply } => Output::Response { client, number, reply },
            NodeFrame::Contests(contests) => Output::Contests { client, contests },
            other => panic!("{other:?}"),
        }]);
    }

    fn push(&mut self, clients: &[u64], push: Push) {
        self.extend([Output::Push { clients: clients.to_vec(), push }]);
    }
}

const MS: Duration = Duration::from_millis(1);
const TIMEOUTS: RelayTimeouts = RelayTimeouts {
    every: Duration::from_millis(500),
    limit: Duration::from_secs(2),
    request_timeout: Duration::from_secs(5),
};

struct Fixture {
    relay: Relay<Vec<Output>>,
    now: Moment,
}

impl Fixture {
    /// With a voter, and clients 1 and 2.
    fn new() -> Self {
        let mut relay = Relay::new(Vec::new(), TIMEOUTS);
        let now = Moment::from_nanos(1_000_000_000_000);
        relay.client_up(1, process(1));
        relay.client_up(2, process(2));
        relay.connected(now);
        let mut fixture = Self { relay, now };
        fixture.effects();
        fixture
    }

    fn effects(&mut self) -> Vec<Output> {
        self.relay.registry.flush();
        let mut effects = std::mem::take(self.relay.sink());
        effects.extend(std::iter::from_fn(|| self.relay.poll()).map(|effect| match effect {
            RelayEffect::Post(frame) => Output::Send(frame),
            RelayEffect::Voters(addresses) => Output::Voters(addresses),
            RelayEffect::Role(role) => Output::Role(role),
            RelayEffect::Late(is_late) => Output::Late(is_late),
        }));
        effects
    }

    fn request(&mut self, client: u64, number: u64, message: ClientRequest) -> Vec<Output> {
        self.relay.on_request(client, ClientFrame { number, request: message }, self.now);
        self.effects()
    }

    fn receive(&mut self, frame: NodeFrame) -> Vec<Output> {
        self.relay.on_frame(frame, self.now);
        self.effects()
    }

    fn respond(&mut self, number: u64, reply: Reply) -> Vec<Output> {
        self.receive(NodeFrame::Answer { number, reply })
    }

    fn advance(&mut self, time: Duration) -> Vec<Output> {
        self.now = self.now + time;
        self.relay.flush(self.now);
        self.effects()
    }

    /// Responds to the keepalive in flight.
    fn ack_keepalive(&mut self, closed_sessions: Vec<SessionId>) -> Vec<Output> {
        let number =
            self.relay.renewals.in_flight.as_ref().expect("a keepalive is in flight").number;
        let role = Some(Role::Relay);
        self.respond(number, Reply::Alive { gone: closed_sessions, role, version: 1, clients: 1 })
    }

    fn subscribe(&mut self, client: u64, interest: Interest) -> Vec<Output> {
        let message =
            ClientRequest::Subscribe { elections: vec![demo_election()], prefix: None, interest };
        self.request(client, 1, message)
    }

    /// Completes the first renewal of the client's session.
    fn renew_once(&mut self, client: u64) {
        let sent = self.request(client, 1, ClientRequest::Renew { session: session(client) });
        self.respond(sent_frame_number(&sent), Reply::Renewed);
    }
}

fn process(number: u64) -> Incarnation {
    Incarnation::from_random(number)
}

fn session(client: u64) -> SessionId {
    SessionId { process: process(client), number: 1 }
}

fn demo_election() -> ElectionName {
    ElectionName::new("demo").unwrap()
}

fn leader_push(revision: u64) -> Push {
    let leader = Leader {
        id: CandidateId::new("c").unwrap(),
        value: Value::new("").unwrap(),
        token: Token::new(revision),
        since: WallTime::default(),
        ttl: Ttl::new(Duration::from_secs(1)).unwrap(),
    };
    let view = View::Led(leader);
    let revision = Revision::new(revision);
    Push {
        election: demo_election(),
        observation: Observation { view, revision, age: Duration::ZERO, reason: None },
        holder: None,
        next: None,
        handover: false,
        revoked: false,
        candidates: 1,
        events: Vec::new(),
        mono_ns: 0,
    }
}

fn push(revision: u64) -> NodeFrame {
    NodeFrame::Push(Box::new(leader_push(revision)))
}

/// The frame number of the only request among these outputs.
fn sent_frame_number(effects: &[Output]) -> u64 {
    let sent = effects.iter().filter_map(|effect| match effect {
        Output::Send(frame) => Some(frame.number),
        _ => None,
    });
    let sent: Vec<_> = sent.collect();
    assert_eq!(sent.len(), 1, "{effects:?}");
    sent[0]
}

fn responses(effects: &[Output]) -> Vec<(u64, u64, &Reply)> {
    let response = |effect| match effect {
        &Output::Response { client, number, ref reply } => Some((client, number, reply)),
        _ => None,
    };
    effects.iter().filter_map(response).collect()
}

fn pushed_to(effects: &[Output]) -> Vec<(Vec<u64>, Revision)> {
    let pushed = |effect: &Output| match effect {
        Output::Push { clients, push } => Some((clients.clone(), push.observation.revision)),
        _ => None,
    };
    effects.iter().filter_map(pushed).collect()
}

#[test]
fn renewals_are_batched_while_keepalive_is_in_flight() {
    let mut fixture = Fixture::new();
    fixture.renew_once(1);
    fixture.renew_once(2);
    fixture.ack_keepalive(Vec::new());
    let first = fixture.request(1, 7, ClientRequest::Renew { session: session(1) });
    let Output::Send(frame) = &first[0] else { panic!("{first:?}") };
    assert_eq!(frame.request, ClientRequest::KeepAlive { sessions: vec![session(1)] });
    assert_eq!(fixture.request(2, 8, ClientRequest::Renew { session: session(2) }), []);
    assert_eq!(fixture.request(1, 9, ClientRequest::Renew { session: session(1) }), []);
    let effects = fixture.ack_keepalive(Vec::new());
    assert_eq!(responses(&effects), [(1, 7, &Reply::Renewed)]);
    let Some(Output::Send(frame)) = effects.last() else { panic!("{effects:?}") };
    let ClientRequest::KeepAlive { sessions } = &frame.request else { panic!("{frame:?}") };
    assert_eq!(sessions.len(), 2);
    let effects = fixture.ack_keepalive(vec![session(2)]);
    assert_eq!(responses(&effects), [(2, 8, &Reply::Gone), (1, 9, &Reply::Renewed)]);
}

#[test]
fn moved_client_gets_election_state_before_renewal_ack() {
    let mut fixture = Fixture::new();
    let sent = fixture.subscribe(1, Interest::Observes);
    assert_eq!(pushed_to(&fixture.receive(push(9))), [(vec![1], Revision::new(9))]);
    fixture.respond(sent_frame_number(&sent), Reply::Subscribed);
    // Another client already subscribes to the election, so a batched keepalive would trigger no
    // update.
    let sent = fixture.request(2, 5, ClientRequest::Renew { session: session(2) });
    let number = sent_frame_number(&sent);
    assert_eq!(pushed_to(&fixture.receive(push(9))), [(vec![1], Revision::new(9))]);
    let seen = leader_push(9).seen().expect("the leader is known");
    let update = Output::Contests { client: 2, contests: vec![(demo_election(), seen)] };
    let response = Output::Response { client: 2, number: 5, reply: Reply::Renewed };
    assert_eq!(fixture.respond(number, Reply::Renewed), [update, response]);
}

#[test]
fn pending_requests_are_resent_on_reconnect() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Observes);
    fixture.receive(push(9));
    fixture.ack_keepalive(Vec::new());
    fixture.advance(600 * MS);
    fixture.relay.disconnected("killed");
    fixture.request(
        2,
        3,
        ClientRequest::Subscribe {
            elections: Vec::new(),
            prefix: Some("x/".into()),
            interest: Interest::Observes,
        },
    );
    assert_eq!(fixture.advance(600 * MS), []);
    fixture.relay.connected(fixture.now);
    let sent: Vec<_> = fixture.effects();
    let was_sent = |expected: &ClientRequest| {
        sent.iter()
            .any(|output| matches!(output, Output::Send(frame) if frame.request == *expected))
    };
    assert!(
        was_sent(&ClientRequest::Subscribe {
            elections: vec![demo_election()],
            prefix: None,
            interest: Interest::Observes
        }),
        "{sent:?}"
    );
    assert!(was_sent(&ClientRequest::Subscribe {
        elections: Vec::new(),
        prefix: Some("x/".into()),
        interest: Interest::Observes
    }));
    assert!(was_sent(&ClientRequest::KeepAlive { sessions: Vec::new() }));
    // The age counts from when the keepalive was resent.
    fixture.now = fixture.now + 100 * MS;
    fixture.ack_keepalive(Vec::new());
    let outputs = fixture.request(1, 2, ClientRequest::View { election: demo_election() });
    let [(1, 2, Reply::View(observation))] = responses(&outputs)[..] else { panic!("{outputs:?}") };
    assert_eq!(observation.age, 100 * MS);
}

#[test]
fn voter_addresses_requested_by_transport_are_reported() {
    let mut fixture = Fixture::new();
    let voters = vec![String::from("a:1"), String::from("b:1")];
    let update = fixture.respond(u64::MAX, Reply::Voters(voters.clone()));
    assert_eq!(update, [Output::Voters(voters)]);
}

#[test]
fn stale_cache_is_reported_as_unknown_with_reason() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Observes);
    fixture.receive(push(9));
    fixture.advance(MS);
    fixture.relay.disconnected("no route");
    assert_eq!(fixture.advance(1900 * MS), []);
    let effects = fixture.advance(200 * MS);
    let [Output::Push { push, .. }] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!(
        (&push.observation.view, push.observation.revision),
        (&View::Unknown, Revision::new(9))
    );
    assert!(push.observation.reason.as_ref().unwrap().contains("no route"));
    let outputs = fixture.request(2, 2, ClientRequest::View { election: demo_election() });
    let [(2, 2, Reply::View(observation))] = responses(&outputs)[..] else { panic!("{outputs:?}") };
    assert_eq!(observation.view, View::Unknown);
    assert!(responses(&fixture.advance(5000 * MS)).iter().any(|(.., reply)| {
        matches!(reply, Reply::Unavailable { why: reason } if reason.contains("no route"))
    }));
    fixture.relay.connected(fixture.now);
    fixture.effects();
    let after_reconnect = fixture.ack_keepalive(Vec::new());
    assert_eq!(pushed_to(&after_reconnect), [(vec![1], Revision::new(9))]);
}

/// Without this detection, the process would learn that it leads only after its relay's reconnect
/// delay, among hundreds of relays that lost the same voter.
#[test]
fn relay_detects_local_successor_of_its_voter() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Observes);
    for (leader, next, expected) in [(7, 2, true), (7, 3, false), (8, 2, false)] {
        let holder = Some(session(leader));
        let next = Some(session(next));
        fixture.receive(NodeFrame::Push(Box::new(Push { holder, next, ..leader_push(9) })));
        assert_eq!(fixture.relay.is_next_after(process(7)), expected);
    }
}

/// Without `may_lead`, the relay would be slow to switch voters while a lease runs out.
#[test]
fn may_lead_is_true_while_a_local_process_leads_or_is_next() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Observes);
    assert!(!fixture.relay.may_lead());
    for (leader, next, expected) in [(7, 8, false), (1, 8, true), (7, 2, true), (7, 8, false)] {
        let holder = Some(session(leader));
        let next = Some(session(next));
        fixture.receive(NodeFrame::Push(Box::new(Push { holder, next, ..leader_push(9) })));
        assert_eq!(fixture.relay.may_lead(), expected, "{leader} {next:?}");
    }
    // For an unobserved election, only contenders get updates.
    for (leader, expected) in [(1, true), (7, false)] {
        let holder = Some((session(leader), Token::new(9)));
        let seen =
            HolderStatus { revision: Revision::new(9), holder, handover: false, revoked: false };
        fixture.subscribe(1, Interest::Contends);
        fixture.receive(NodeFrame::Contests(vec![(demo_election(), seen)]));
        assert_eq!(fixture.relay.may_lead(), expected, "{leader}");
    }
    // An etcd client may lead with this lease.
    fixture.request(1, 2, ClientRequest::Renew { session: SessionId::lease(7) });
    assert!(fixture.relay.may_lead());
    fixture.ack_keepalive(Vec::new());
    fixture.ack_keepalive(Vec::new());
    assert!(!fixture.relay.may_lead());
    fixture.relay.disconnected("killed");
    assert!(fixture.relay.may_lead());
}

/// Regression: a relay waited out its stagger among hundreds that had lost the same voter, however
/// short the leases were.
#[test]
fn short_lease_skips_reconnect_stagger() {
    let mut fixture = Fixture::new();
    fixture.renew_once(1);
    fixture.ack_keepalive(Vec::new());
    fixture.relay.disconnected("killed");
    assert_eq!(fixture.advance(100 * MS), []);
    assert_eq!(fixture.request(1, 2, ClientRequest::Renew { session: session(1) }), []);
    assert_eq!(fixture.relay.next_deadline(), Some(fixture.now + 50 * MS));
    assert_eq!(fixture.advance(49 * MS), []);
    assert_eq!(fixture.advance(MS), [Output::Late(true)]);
    assert_eq!(fixture.advance(TIMEOUTS.every), []);
    // A lease that is renewed this rarely does not count as short.
    assert_eq!(fixture.request(1, 3, ClientRequest::Renew { session: session(1) }), []);
    assert_eq!(fixture.advance(TIMEOUTS.every), []);
}

/// A partitioned voter keeps its connection open and responds to pings.
#[test]
fn unanswered_keepalive_is_reported_late_repeatedly() {
    let mut fixture = Fixture::new();
    let timeout = TIMEOUTS.every / 2;
    for _ in 0..3 {
        assert_eq!(fixture.relay.next_deadline(), Some(fixture.now + timeout));
        assert_eq!(fixture.advance(timeout - MS), []);
        assert_eq!(fixture.advance(MS), [Output::Late(true)]);
    }
    assert!(fixture.ack_keepalive(Vec::new()).contains(&Output::Late(false)));
    // Nothing is reported as late while switching voters.
    fixture.relay.disconnected("another one serves better");
    assert_eq!(fixture.advance(timeout * 2), []);
    fixture.relay.connected(fixture.now);
    fixture.effects();
    assert_eq!(fixture.advance(timeout - MS), []);
}

#[test]
fn lagging_voter_does_not_roll_back_views() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Observes);
    fixture.receive(push(9));
    assert_eq!(pushed_to(&fixture.receive(push(7))), [(vec![1], Revision::new(9))]);
}

/// Regression: the election stayed unknown for as long as the same candidate led.
#[test]
fn lagging_voter_with_same_token_revalidates_cache() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Observes);
    let push_frame = |revision, view, reason| {
        let observation = Observation { view, revision: Revision::new(revision), age: MS, reason };
        NodeFrame::Push(Box::new(Push { observation, ..leader_push(4) }))
    };
    let view = |fixture: &mut Fixture| {
        let outputs = fixture.request(1, 2, ClientRequest::View { election: demo_election() });
        let [(1, 2, Reply::View(observation))] = responses(&outputs)[..] else {
            panic!("{outputs:?}")
        };
        observation.view.clone()
    };
    let led_view = leader_push(4).observation.view;
    fixture.receive(push_frame(9, led_view.clone(), None));
    fixture.receive(push_frame(12, View::Unknown, Some(String::from("no quorum"))));
    assert_eq!(view(&mut fixture), View::Unknown);
    let update = fixture.receive(push_frame(6, led_view.clone(), None));
    assert_eq!(pushed_to(&update), [(vec![1], Revision::new(9))]);
    assert_eq!(view(&mut fixture), led_view);
}

#[test]
fn requests_for_another_process_are_denied() {
    let mut fixture = Fixture::new();
    let open = Command::OpenSession {
        session: session(2),
        ttl: Ttl::new(Duration::from_secs(1)).unwrap(),
        supersedes: None,
    };
    let request = RequestId { process: process(1), number: 1 };
    let message = ClientRequest::Write { request, write: WriteRequest::Command(open) };
    let denied = fixture.request(1, 1, message);
    assert!(matches!(responses(&denied)[..], [(1, 1, Reply::Denied { .. })]), "{denied:?}");
    for message in [
        ClientRequest::KeepAlive { sessions: vec![session(2)] },
        ClientRequest::Died { process: process(2), observed: WallTime::default() },
    ] {
        let denied = fixture.request(1, 1, message);
        assert!(matches!(responses(&denied)[..], [(1, 1, Reply::Denied { .. })]), "{denied:?}");
    }
}

/// Regression: the write was refused as if it had no effect, but the previous node may have applied
/// it.
#[test]
fn write_is_not_refused_while_cluster_version_is_unknown() {
    let mut fixture = Fixture::new();
    let mut submit_write = || {
        let request = RequestId { process: process(1), number: 1 };
        let write = WriteRequest::Command(Command::Transact(Transaction::default()));
        let effects = fixture.request(1, 1, ClientRequest::Write { request, write });
        let [(1, 1, reply)] = responses(&effects)[..] else { panic!("{effects:?}") };
        let reply = reply.clone();
        fixture.ack_keepalive(Vec::new());
        fixture.advance(TIMEOUTS.every);
        reply
    };
    assert!(matches!(submit_write(), Reply::Unavailable { .. }));
    assert!(matches!(submit_write(), Reply::Outcome(Outcome::Refused(_))));
}

#[test]
fn disconnected_client_is_removed() {
    let mut fixture = Fixture::new();
    fixture.renew_once(1);
    fixture.ack_keepalive(Vec::new());
    let sent = fixture.subscribe(1, Interest::Observes);
    fixture.relay.client_down(1, fixture.now);
    fixture.effects();
    assert_eq!(fixture.receive(push(9)), []);
    assert_eq!(responses(&fixture.respond(sent_frame_number(&sent), Reply::Subscribed)), []);
}

/// Regression: the voter kept pushing, and this node kept caching, everything that had ever been
/// watched.
#[test]
fn unwatched_election_is_evicted_and_unsubscribed() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Observes);
    fixture.subscribe(2, Interest::Observes);
    fixture.receive(push(9));
    let unsubscribe =
        || ClientRequest::Unsubscribe { elections: vec![demo_election()], prefix: None };
    let effects = fixture.request(1, 2, unsubscribe());
    assert_eq!(effects, [Output::Response { client: 1, number: 2, reply: Reply::Accepted }]);
    fixture.relay.client_down(2, fixture.now);
    let sent = fixture.effects();
    let number = sent_frame_number(&sent);
    assert_eq!(sent, [Output::Send(ClientFrame { number, request: unsubscribe() })]);
    // A push still in flight must not be cached: it would count as current, but get no further
    // updates.
    assert_eq!(fixture.subscribe(1, Interest::Observes), []);
    assert_eq!(fixture.receive(push(10)), []);
    assert_eq!(fixture.advance(MS), []);
    assert!(!fixture.relay.cache.can_serve(&demo_election()));
    let sent = fixture.respond(number, Reply::Accepted);
    let [Output::Send(frame)] = &sent[..] else { panic!("{sent:?}") };
    assert!(matches!(frame.request, ClientRequest::Subscribe { .. }), "{frame:?}");
    assert_eq!(pushed_to(&fixture.receive(push(11))), [(vec![1], Revision::new(11))]);
    assert!(fixture.relay.cache.can_serve(&demo_election()));
}

/// The next voter pushes only elections with subscribers. Other state from the previous voter goes
/// stale, however fresh the connection is.
#[test]
fn unobserved_election_is_not_served_from_cache() {
    let mut fixture = Fixture::new();
    fixture.subscribe(1, Interest::Observes);
    fixture.receive(push(9));
    fixture.relay.client_down(1, fixture.now);
    fixture.relay.disconnected("killed");
    fixture.relay.connected(fixture.now);
    fixture.effects();
    fixture.ack_keepalive(Vec::new());
    let outputs = fixture.request(2, 2, ClientRequest::View { election: demo_election() });
    assert!(matches!(&outputs[..], [Output::Send(_)]), "{outputs:?}");
}

/// Regression: a client that had followed two hundred thousand elections, one after another, could
/// join no other.
#[test]
fn withdrawal_unsubscribes_unless_client_rejoins() {
    let mut fixture = Fixture::new();
    let write = |number, command| ClientRequest::Write {
        request: RequestId { process: process(1), number },
        write: WriteRequest::Command(command),
    };
    let campaign = || Command::Campaign {
        session: session(1),
        election: demo_election(),
        candidate: CandidateId::new("c").unwrap(),
        value: Value::default(),
        precedence: Precedence::default(),
    };
    let withdraw = || Command::Withdraw { session: session(1), election: demo_election() };
    let is_subscribed =
        |fixture: &Fixture| fixture.relay.registry.subscriptions.contends(1, &demo_election());
    let done = || Reply::Outcome(Outcome::Done);
    fixture.request(1, 1, write(1, campaign()));
    let first = sent_frame_number(&fixture.request(1, 2, write(2, withdraw())));
    let duplicate = sent_frame_number(&fixture.request(1, 2, write(2, withdraw())));
    assert!(is_subscribed(&fixture));
    fixture.respond(first, done());
    assert!(!is_subscribed(&fixture));
    fixture.request(1, 3, write(3, campaign()));
    fixture.respond(duplicate, done());
    assert!(is_subscribed(&fixture));
}
