//! A relay between clients and a voter that are played by hand.

mod contests;
mod prefixes;
mod queue;

use tenure_core::{
    CandidateId, Leader, RequestId, Revision, Sighting, Token, Value, View,
    ledger::{Outcome, Standing, records::Transaction},
    timing::Ttl,
};

use super::*;
use crate::requests::RELAY_WINDOW as CAMPAIGNS;

/// All that a relay puts out.
#[derive(Debug, PartialEq)]
enum Effect {
    Answer { client: u64, number: u64, reply: Reply },
    Push { clients: Vec<u64>, push: Push },
    Contests { client: u64, contests: Vec<(ElectionName, Seen)> },
    Post(ClientFrame),
    Voters(Vec<String>),
    Role(Option<Role>),
    Late(bool),
}

impl Outlet for Vec<Effect> {
    fn send(&mut self, client: u64, frame: NodeFrame) {
        self.extend([match frame {
            NodeFrame::Answer { number, reply } => Effect::Answer { client, number, reply },
            NodeFrame::Contests(contests) => Effect::Contests { client, contests },
            other => panic!("{other:?}"),
        }]);
    }

    fn push(&mut self, clients: &[u64], push: Push) {
        self.extend([Effect::Push { clients: clients.to_vec(), push }]);
    }
}

const MS: Duration = Duration::from_millis(1);
const PACE: Pace = Pace {
    every: Duration::from_millis(500),
    limit: Duration::from_secs(2),
    patience: Duration::from_secs(5),
};

struct Scene {
    relay: Relay<Vec<Effect>>,
    now: Moment,
}

impl Scene {
    /// With a voter, and clients 1 and 2.
    fn new() -> Self {
        let mut relay = Relay::new(Vec::new(), PACE);
        let now = Moment::from_nanos(1_000_000_000_000);
        relay.client_up(1, process(1));
        relay.client_up(2, process(2));
        relay.connected(now);
        let mut scene = Self { relay, now };
        scene.effects();
        scene
    }

    fn effects(&mut self) -> Vec<Effect> {
        self.relay.audience.flush();
        let mut effects = std::mem::take(self.relay.outlet());
        effects.extend(std::iter::from_fn(|| self.relay.poll()).map(|effect| match effect {
            super::Effect::Post(frame) => Effect::Post(frame),
            super::Effect::Voters(addresses) => Effect::Voters(addresses),
            super::Effect::Role(role) => Effect::Role(role),
            super::Effect::Late(is_late) => Effect::Late(is_late),
        }));
        effects
    }

    fn asked(&mut self, client: u64, number: u64, question: Question) -> Vec<Effect> {
        self.relay.asked(client, ClientFrame { number, question }, self.now);
        self.effects()
    }

    fn heard(&mut self, frame: NodeFrame) -> Vec<Effect> {
        self.relay.heard(frame, self.now);
        self.effects()
    }

    fn answered(&mut self, number: u64, reply: Reply) -> Vec<Effect> {
        self.heard(NodeFrame::Answer { number, reply })
    }

    fn pass(&mut self, time: Duration) -> Vec<Effect> {
        self.now = self.now + time;
        self.relay.flush(self.now);
        self.effects()
    }

    /// Answers the keepalive that is under way.
    fn keep_alive(&mut self, gone: Vec<SessionId>) -> Vec<Effect> {
        let number =
            self.relay.renewals.under_way.as_ref().expect("a keepalive is under way").number;
        let role = Some(Role::Relay);
        self.answered(number, Reply::Alive { gone, role, version: 1, clients: 1 })
    }

    fn follows(&mut self, client: u64, interest: Interest) -> Vec<Effect> {
        let question = Question::Subscribe { elections: vec![demo()], prefix: None, interest };
        self.asked(client, 1, question)
    }

    /// The client has renewed its session once.
    fn renews(&mut self, client: u64) {
        let posted = self.asked(client, 1, Question::Renew { session: session(client) });
        self.answered(number_of(&posted), Reply::Renewed);
    }
}

fn process(number: u64) -> Incarnation {
    Incarnation::from_random(number)
}

fn session(client: u64) -> SessionId {
    SessionId { process: process(client), number: 1 }
}

fn demo() -> ElectionName {
    ElectionName::new("demo").unwrap()
}

fn led(revision: u64) -> Push {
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
        election: demo(),
        sighting: Sighting { view, revision, age: Duration::ZERO, reason: None },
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
    NodeFrame::Push(Box::new(led(revision)))
}

/// The number under which the only question in here was posted.
fn number_of(effects: &[Effect]) -> u64 {
    let posted = effects.iter().filter_map(|effect| match effect {
        Effect::Post(frame) => Some(frame.number),
        _ => None,
    });
    let posted: Vec<_> = posted.collect();
    assert_eq!(posted.len(), 1, "{effects:?}");
    posted[0]
}

fn answers(effects: &[Effect]) -> Vec<(u64, u64, &Reply)> {
    let answer = |effect| match effect {
        &Effect::Answer { client, number, ref reply } => Some((client, number, reply)),
        _ => None,
    };
    effects.iter().filter_map(answer).collect()
}

fn pushed_to(effects: &[Effect]) -> Vec<(Vec<u64>, Revision)> {
    let pushed = |effect: &Effect| match effect {
        Effect::Push { clients, push } => Some((clients.clone(), push.sighting.revision)),
        _ => None,
    };
    effects.iter().filter_map(pushed).collect()
}

#[test]
fn renewals_gather_while_a_keepalive_is_under_way_and_leave_together() {
    let mut scene = Scene::new();
    scene.renews(1);
    scene.renews(2);
    scene.keep_alive(Vec::new());
    let first = scene.asked(1, 7, Question::Renew { session: session(1) });
    let Effect::Post(frame) = &first[0] else { panic!("{first:?}") };
    assert_eq!(frame.question, Question::KeepAlive { sessions: vec![session(1)] });
    assert_eq!(scene.asked(2, 8, Question::Renew { session: session(2) }), []);
    assert_eq!(scene.asked(1, 9, Question::Renew { session: session(1) }), []);
    let effects = scene.keep_alive(Vec::new());
    assert_eq!(answers(&effects), [(1, 7, &Reply::Renewed)]);
    let Some(Effect::Post(frame)) = effects.last() else { panic!("{effects:?}") };
    let Question::KeepAlive { sessions } = &frame.question else { panic!("{frame:?}") };
    assert_eq!(sessions.len(), 2);
    let effects = scene.keep_alive(vec![session(2)]);
    assert_eq!(answers(&effects), [(2, 8, &Reply::Gone), (1, 9, &Reply::Renewed)]);
}

#[test]
fn whoever_came_over_from_another_node_hears_how_its_elections_stand_before_it_is_renewed() {
    let mut scene = Scene::new();
    let posted = scene.follows(1, Interest::Observes);
    assert_eq!(pushed_to(&scene.heard(push(9))), [(vec![1], Revision::new(9))]);
    scene.answered(number_of(&posted), Reply::Subscribed);
    // Another client follows the election already, so a shared keepalive would say nothing.
    let posted = scene.asked(2, 5, Question::Renew { session: session(2) });
    let number = number_of(&posted);
    assert_eq!(pushed_to(&scene.heard(push(9))), [(vec![1], Revision::new(9))]);
    let seen = led(9).seen().expect("it is known");
    let told = Effect::Contests { client: 2, contests: vec![(demo(), seen)] };
    let answer = Effect::Answer { client: 2, number: 5, reply: Reply::Renewed };
    assert_eq!(scene.answered(number, Reply::Renewed), [told, answer]);
}

#[test]
fn what_is_open_is_asked_again_on_the_next_connection() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Observes);
    scene.heard(push(9));
    scene.keep_alive(Vec::new());
    scene.pass(600 * MS);
    scene.relay.disconnected("killed");
    scene.asked(
        2,
        3,
        Question::Subscribe {
            elections: Vec::new(),
            prefix: Some("x/".into()),
            interest: Interest::Observes,
        },
    );
    assert_eq!(scene.pass(600 * MS), []);
    scene.relay.connected(scene.now);
    let posted: Vec<_> = scene.effects();
    let asks = |wanted: &Question| {
        posted.iter().any(|it| matches!(it, Effect::Post(frame) if frame.question == *wanted))
    };
    assert!(
        asks(&Question::Subscribe {
            elections: vec![demo()],
            prefix: None,
            interest: Interest::Observes
        }),
        "{posted:?}"
    );
    assert!(asks(&Question::Subscribe {
        elections: Vec::new(),
        prefix: Some("x/".into()),
        interest: Interest::Observes
    }));
    assert!(asks(&Question::KeepAlive { sessions: Vec::new() }));
    // What the keepalive proves is as old as its second sending.
    scene.now = scene.now + 100 * MS;
    scene.keep_alive(Vec::new());
    let shown = scene.asked(1, 2, Question::View { election: demo() });
    let [(1, 2, Reply::View(sighting))] = answers(&shown)[..] else { panic!("{shown:?}") };
    assert_eq!(sighting.age, 100 * MS);
}

#[test]
fn where_the_voters_are_is_written_down_when_the_connection_has_asked_for_it() {
    let mut scene = Scene::new();
    let voters = vec![String::from("a:1"), String::from("b:1")];
    let told = scene.answered(u64::MAX, Reply::Voters(voters.clone()));
    assert_eq!(told, [Effect::Voters(voters)]);
}

#[test]
fn knowledge_that_grows_old_is_unknown_and_says_why() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Observes);
    scene.heard(push(9));
    scene.pass(MS);
    scene.relay.disconnected("no route");
    assert_eq!(scene.pass(1900 * MS), []);
    let effects = scene.pass(200 * MS);
    let [Effect::Push { push, .. }] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!((&push.sighting.view, push.sighting.revision), (&View::Unknown, Revision::new(9)));
    assert!(push.sighting.reason.as_ref().unwrap().contains("no route"));
    let shown = scene.asked(2, 2, Question::View { election: demo() });
    let [(2, 2, Reply::View(sighting))] = answers(&shown)[..] else { panic!("{shown:?}") };
    assert_eq!(sighting.view, View::Unknown);
    assert!(answers(&scene.pass(5000 * MS)).iter().any(|(.., reply)| {
        matches!(reply, Reply::Unavailable { why } if why.contains("no route"))
    }));
    scene.relay.connected(scene.now);
    scene.effects();
    let back = scene.keep_alive(Vec::new());
    assert_eq!(pushed_to(&back), [(vec![1], Revision::new(9))]);
}

/// Otherwise the process would hear that it leads only when it is its relay's turn, among hundreds
/// that have lost the same voter.
#[test]
fn a_relay_knows_that_a_process_here_is_next_after_its_voter() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Observes);
    for (led, next, expected) in [(7, 2, true), (7, 3, false), (8, 2, false)] {
        let (holder, next) = (Some(session(led)), Some(session(next)));
        scene.heard(NodeFrame::Push(Box::new(Push { holder, next, ..self::led(9) })));
        assert_eq!(scene.relay.is_next_after(process(7)), expected);
    }
}

/// Otherwise the relay would take its time to find a way round its voter, while a lease runs out.
#[test]
fn a_relay_knows_whether_a_leadership_depends_on_it() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Observes);
    assert!(!scene.relay.may_lead());
    for (led, next, expected) in [(7, 8, false), (1, 8, true), (7, 2, true), (7, 8, false)] {
        let (holder, next) = (Some(session(led)), Some(session(next)));
        scene.heard(NodeFrame::Push(Box::new(Push { holder, next, ..self::led(9) })));
        assert_eq!(scene.relay.may_lead(), expected, "{led} {next:?}");
    }
    // Of what nobody observes, only those that contend are told.
    for (led, expected) in [(1, true), (7, false)] {
        let holder = Some((session(led), Token::new(9)));
        let seen = Seen { revision: Revision::new(9), holder, handover: false, revoked: false };
        scene.follows(1, Interest::Contends);
        scene.heard(NodeFrame::Contests(vec![(demo(), seen)]));
        assert_eq!(scene.relay.may_lead(), expected, "{led}");
    }
    // The lease of an etcd client, which may lead by it.
    scene.asked(1, 2, Question::Renew { session: SessionId::lease(7) });
    assert!(scene.relay.may_lead());
    scene.keep_alive(Vec::new());
    scene.keep_alive(Vec::new());
    assert!(!scene.relay.may_lead());
    scene.relay.disconnected("killed");
    assert!(scene.relay.may_lead());
}

/// Regression: a relay waited for its turn among hundreds that had lost the same voter, however
/// short the leases were.
#[test]
fn a_short_lease_does_not_wait_until_it_is_this_nodes_turn_to_look_for_a_voter() {
    let mut scene = Scene::new();
    scene.renews(1);
    scene.keep_alive(Vec::new());
    scene.relay.disconnected("killed");
    assert_eq!(scene.pass(100 * MS), []);
    assert_eq!(scene.asked(1, 2, Question::Renew { session: session(1) }), []);
    assert_eq!(scene.relay.next_deadline(), Some(scene.now + 50 * MS));
    assert_eq!(scene.pass(49 * MS), []);
    assert_eq!(scene.pass(MS), [Effect::Late(true)]);
    assert_eq!(scene.pass(PACE.every), []);
    // A lease that is renewed so seldom is long enough.
    assert_eq!(scene.asked(1, 3, Question::Renew { session: session(1) }), []);
    assert_eq!(scene.pass(PACE.every), []);
}

/// A voter that is cut off from the others keeps its connection, and answers pings.
#[test]
fn a_voter_that_answers_no_keepalive_is_late_again_and_again_until_it_does() {
    let mut scene = Scene::new();
    let patience = PACE.every / 2;
    for _ in 0..3 {
        assert_eq!(scene.relay.next_deadline(), Some(scene.now + patience));
        assert_eq!(scene.pass(patience - MS), []);
        assert_eq!(scene.pass(MS), [Effect::Late(true)]);
    }
    assert!(scene.keep_alive(Vec::new()).contains(&Effect::Late(false)));
    // On the way to the next one nobody can be late.
    scene.relay.disconnected("another one serves better");
    assert_eq!(scene.pass(patience * 2), []);
    scene.relay.connected(scene.now);
    scene.effects();
    assert_eq!(scene.pass(patience - MS), []);
}

#[test]
fn a_voter_that_is_behind_does_not_take_views_back() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Observes);
    scene.heard(push(9));
    assert_eq!(pushed_to(&scene.heard(push(7))), [(vec![1], Revision::new(9))]);
}

/// Regression: the election stayed unknown for as long as the same candidate led.
#[test]
fn what_was_known_counts_again_when_a_voter_that_is_behind_says_the_same() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Observes);
    let word = |revision, view, reason| {
        let sighting = Sighting { view, revision: Revision::new(revision), age: MS, reason };
        NodeFrame::Push(Box::new(Push { sighting, ..led(4) }))
    };
    let view = |scene: &mut Scene| {
        let shown = scene.asked(1, 2, Question::View { election: demo() });
        let [(1, 2, Reply::View(sighting))] = answers(&shown)[..] else { panic!("{shown:?}") };
        sighting.view.clone()
    };
    let known = led(4).sighting.view;
    scene.heard(word(9, known.clone(), None));
    scene.heard(word(12, View::Unknown, Some(String::from("no quorum"))));
    assert_eq!(view(&mut scene), View::Unknown);
    let told = scene.heard(word(6, known.clone(), None));
    assert_eq!(pushed_to(&told), [(vec![1], Revision::new(9))]);
    assert_eq!(view(&mut scene), known);
}

#[test]
fn nobody_speaks_for_another_process() {
    let mut scene = Scene::new();
    let open = Command::OpenSession {
        session: session(2),
        ttl: Ttl::new(Duration::from_secs(1)).unwrap(),
        supersedes: None,
    };
    let request = RequestId { process: process(1), number: 1 };
    let wish = Question::Wish { request, wish: Wish::Command(open) };
    let denied = scene.asked(1, 1, wish);
    assert!(matches!(answers(&denied)[..], [(1, 1, Reply::Denied { .. })]), "{denied:?}");
    for question in [
        Question::KeepAlive { sessions: vec![session(2)] },
        Question::Died { process: process(2), observed: WallTime::default() },
    ] {
        let denied = scene.asked(1, 1, question);
        assert!(matches!(answers(&denied)[..], [(1, 1, Reply::Denied { .. })]), "{denied:?}");
    }
}

/// Regression: the wish was refused, as if nothing had been done. But the node that was asked
/// before may have carried it out.
#[test]
fn a_node_that_has_just_begun_does_not_say_that_the_version_is_too_low() {
    let mut scene = Scene::new();
    let mut wishes = || {
        let request = RequestId { process: process(1), number: 1 };
        let wish = Wish::Command(Command::Transact(Transaction::default()));
        let effects = scene.asked(1, 1, Question::Wish { request, wish });
        let [(1, 1, reply)] = answers(&effects)[..] else { panic!("{effects:?}") };
        let reply = reply.clone();
        scene.keep_alive(Vec::new());
        scene.pass(PACE.every);
        reply
    };
    assert!(matches!(wishes(), Reply::Unavailable { .. }));
    assert!(matches!(wishes(), Reply::Outcome(Outcome::Refused(_))));
}

#[test]
fn a_client_that_left_is_forgotten() {
    let mut scene = Scene::new();
    scene.renews(1);
    scene.keep_alive(Vec::new());
    let posted = scene.follows(1, Interest::Observes);
    scene.relay.client_down(1, scene.now);
    scene.effects();
    assert_eq!(scene.heard(push(9)), []);
    assert_eq!(answers(&scene.answered(number_of(&posted), Reply::Subscribed)), []);
}

/// The voter went on telling, and this node remembering, whatever anybody had ever watched.
#[test]
fn what_nobody_watches_any_more_is_forgotten_here_and_by_the_voter() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Observes);
    scene.follows(2, Interest::Observes);
    scene.heard(push(9));
    let end = || Question::Unsubscribe { elections: vec![demo()], prefix: None };
    let effects = scene.asked(1, 2, end());
    assert_eq!(effects, [Effect::Answer { client: 1, number: 2, reply: Reply::Accepted }]);
    scene.relay.client_down(2, scene.now);
    let posted = scene.effects();
    let number = number_of(&posted);
    assert_eq!(posted, [Effect::Post(ClientFrame { number, question: end() })]);
    // What is still on its way would count as current, and the voter does not tell what changes then.
    assert_eq!(scene.follows(1, Interest::Observes), []);
    assert_eq!(scene.heard(push(10)), []);
    assert_eq!(scene.pass(MS), []);
    assert!(!scene.relay.knowledge.can_show(&demo()));
    let posted = scene.answered(number, Reply::Accepted);
    let [Effect::Post(frame)] = &posted[..] else { panic!("{posted:?}") };
    assert!(matches!(frame.question, Question::Subscribe { .. }), "{frame:?}");
    assert_eq!(pushed_to(&scene.heard(push(11))), [(vec![1], Revision::new(11))]);
    assert!(scene.relay.knowledge.can_show(&demo()));
}

/// The next voter is only asked to push elections with followers. What the one before it pushed of
/// others grows old, however fresh the connection is.
#[test]
fn what_nobody_observes_any_more_is_asked_and_not_remembered() {
    let mut scene = Scene::new();
    scene.follows(1, Interest::Observes);
    scene.heard(push(9));
    scene.relay.client_down(1, scene.now);
    scene.relay.disconnected("killed");
    scene.relay.connected(scene.now);
    scene.effects();
    scene.keep_alive(Vec::new());
    let asked = scene.asked(2, 2, Question::View { election: demo() });
    assert!(matches!(&asked[..], [Effect::Post(_)]), "{asked:?}");
}

fn opens(client: u64, number: u64) -> Question {
    let ttl = Ttl::new(Duration::from_secs(1)).unwrap();
    let open = Command::OpenSession { session: session(client), ttl, supersedes: None };
    let request = RequestId { process: process(client), number };
    Question::Wish { request, wish: Wish::Command(open) }
}

#[test]
fn neither_renewals_nor_new_sessions_wait_behind_a_mass_of_campaigns() {
    let mut scene = Scene::new();
    scene.renews(1);
    scene.keep_alive(Vec::new());
    let campaign = |number| Question::Wish {
        request: RequestId { process: process(1), number },
        wish: Wish::Command(Command::Campaign {
            session: session(1),
            election: ElectionName::new(format!("e{number}")).unwrap(),
            candidate: CandidateId::new("c").unwrap(),
            value: Value::default(),
            standing: Standing::default(),
        }),
    };
    let mut posted = Vec::new();
    for number in 0..2000 {
        posted.extend(scene.asked(1, number, campaign(number)));
    }
    assert_eq!(posted.len(), CAMPAIGNS);
    let renewed = scene.asked(1, 5000, Question::Renew { session: session(1) });
    assert!(matches!(&renewed[..], [Effect::Post(_)]), "{renewed:?}");
    let opened = scene.asked(2, 1, opens(2, 1));
    assert!(matches!(&opened[..], [Effect::Post(_)]), "{opened:?}");
    // Each answer makes room for one; on another connection it begins anew.
    let Effect::Post(first) = &posted[0] else { panic!("{:?}", posted[0]) };
    let effects = scene.answered(first.number, Reply::Accepted);
    assert!(matches!(&effects[..], [Effect::Answer { number: 0, .. }, Effect::Post(_)]));
    scene.relay.disconnected("killed");
    scene.relay.connected(scene.now);
    let campaigns = |effect: &Effect| match effect {
        Effect::Post(ClientFrame { question: Question::Wish { wish, .. }, .. }) => {
            matches!(wish, Wish::Command(Command::Campaign { .. }))
        }
        _ => false,
    };
    assert_eq!(scene.effects().iter().filter(|effect| campaigns(effect)).count(), CAMPAIGNS);
}

/// Regression: a client that had followed two hundred thousand elections, one after another, could
/// join no other.
#[test]
fn whoever_has_left_a_contest_hears_no_more_of_it_unless_it_joins_again() {
    let mut scene = Scene::new();
    let wish = |number, command| Question::Wish {
        request: RequestId { process: process(1), number },
        wish: Wish::Command(command),
    };
    let campaign = || Command::Campaign {
        session: session(1),
        election: demo(),
        candidate: CandidateId::new("c").unwrap(),
        value: Value::default(),
        standing: Standing::default(),
    };
    let withdraw = || Command::Withdraw { session: session(1), election: demo() };
    let follows = |scene: &Scene| scene.relay.audience.subscriptions.contends(1, &demo());
    let done = || Reply::Outcome(Outcome::Done);
    scene.asked(1, 1, wish(1, campaign()));
    let first = number_of(&scene.asked(1, 2, wish(2, withdraw())));
    let copy = number_of(&scene.asked(1, 2, wish(2, withdraw())));
    assert!(follows(&scene));
    scene.answered(first, done());
    assert!(!follows(&scene));
    scene.asked(1, 3, wish(3, campaign()));
    scene.answered(copy, done());
    assert!(follows(&scene));
}

/// Otherwise each of a hundred sessions that begin together would be told of all that is granted to
/// the others meanwhile.
#[test]
fn whoever_opens_its_session_here_has_missed_nothing_and_is_renewed_with_the_others() {
    let mut scene = Scene::new();
    scene.keep_alive(Vec::new());
    let posted = scene.asked(2, 1, opens(2, 1));
    scene.answered(number_of(&posted), Reply::Outcome(Outcome::Done));
    let renewed = scene.asked(2, 2, Question::Renew { session: session(2) });
    let [Effect::Post(frame)] = &renewed[..] else { panic!("{renewed:?}") };
    assert_eq!(frame.question, Question::KeepAlive { sessions: vec![session(2)] });
    scene.follows(1, Interest::Observes);
    assert_eq!(pushed_to(&scene.heard(push(9))), [(vec![1], Revision::new(9))]);
}
