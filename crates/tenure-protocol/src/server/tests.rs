//! A voter over one of two real replicas, with clients that are played by hand.

use std::collections::BTreeSet;

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, NodeId, NodeName, RequestId, SessionId, Value,
    WallTime,
    candidate::Seen,
    ledger::{Command, Ledger, Members, Outcome, SessionEnd, Standing},
    timing::Ttl,
};
use tenure_replica::{Ask, Config, Input, Now, Output, Replica, Restored, Wish};

use super::{Audience, Outlet, Voter};
use crate::wire::{ClientFrame, Interest, NodeFrame, Question, Reply};

const PROCESS: Incarnation = Incarnation::from_random(1);
const SESSION: SessionId = SessionId { process: PROCESS, number: 1 };
/// The process, a relay, and a process that only watches.
const CLIENT: u64 = 1;
const RELAY: u64 = 2;
const WATCHER: u64 = 3;
/// Asks through another node.
const ELSEWHERE: u64 = 9;

/// A client is busy with more than a hundred unread frames.
#[derive(Default)]
struct Mail(Vec<(u64, NodeFrame)>);

impl Outlet for Mail {
    fn send(&mut self, client: u64, frame: NodeFrame) {
        self.0.push((client, frame));
    }

    fn is_busy(&self, client: u64) -> bool {
        self.0.iter().filter(|(to, _)| *to == client).nth(100).is_some()
    }
}

struct Scene {
    replica: Replica,
    other: Replica,
    voter: Voter<Mail>,
    now: Now,
    /// The voter is given a time so much later than its replica, so that it does not know.
    lag: Duration,
    numbers: u64,
}

impl Scene {
    /// The session is open.
    fn new() -> Self {
        let founders = ["a", "b"].map(|name| (NodeName::new(name).unwrap(), format!("{name}:1")));
        let founding = Ledger::new(Members::founding(founders));
        let now = Now { moment: Moment::from_nanos(1 << 40), wall: WallTime::default() };
        let [replica, other] = [1, 2].map(|number| {
            let (config, disk) = (Config::new(id(number), number), Restored::default());
            let mut replica =
                Replica::start(config, disk, Some(founding.clone()), number, now).unwrap();
            replica.handle(Input::PeerUp(id(3 - number)), now);
            replica
        });
        let mut voter = Voter::new(Audience::new(Mail::default()), Duration::from_secs(1));
        voter.client_up(CLIENT, PROCESS, None);
        voter.client_up(RELAY, Incarnation::from_random(2), Some(id(3)));
        voter.client_up(WATCHER, Incarnation::from_random(3), None);
        let mut scene = Self { replica, other, voter, now, lag: Duration::ZERO, numbers: 0 };
        scene.pass(Duration::from_secs(5));
        let ttl = Ttl::new(Duration::from_secs(3600)).unwrap();
        scene.elsewhere(Command::OpenSession { session: SESSION, ttl, supersedes: None });
        assert!(scene.voter.knows() && scene.replica.ledger().session(SESSION).is_some());
        scene
    }

    fn later(&self) -> Now {
        Now { moment: self.now.moment + self.lag, ..self.now }
    }

    /// Lets both replicas work until neither has anything to do. Disks and network take no time.
    fn turn(&mut self) {
        let (now, later) = (self.now, self.later());
        self.replica.handle(Input::Tick, now);
        self.other.handle(Input::Tick, now);
        loop {
            match self.replica.poll() {
                Some(Output::Publish(events)) => {
                    self.voter.published(&self.replica, &events, later);
                }
                Some(Output::Reply { client, number, answer }) => {
                    self.voter.answered(&self.replica, (client, number), answer, later.moment);
                }
                Some(output) => carry_out(output, &mut self.replica, &mut self.other, now),
                None => match self.other.poll() {
                    Some(output) => carry_out(output, &mut self.other, &mut self.replica, now),
                    None => break,
                },
            }
        }
        self.voter.flush(&self.replica, later.moment);
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now.moment + time;
        while self.now.moment < end {
            self.now.moment = self.now.moment + Duration::from_millis(2);
            self.turn();
        }
    }

    fn stop_knowing(&mut self) {
        self.lag = Duration::from_secs(60);
        self.turn();
        assert!(!self.voter.knows());
    }

    /// Has a command carried out as if through another node. Gives its request.
    fn elsewhere(&mut self, command: Command) -> Question {
        self.numbers += 1;
        let (request, wish) =
            (RequestId { process: PROCESS, number: self.numbers }, Wish::Command(command));
        self.replica.ask(ELSEWHERE, 0, Ask::Wish(request, wish.clone()), self.now);
        self.pass(Duration::from_millis(20));
        Question::Wish { request, wish }
    }

    /// A client asks, and the node has the time to answer.
    fn ask(&mut self, client: u64, question: Question) {
        self.voter.asked(&mut self.replica, client, ClientFrame { number: 7, question }, self.now);
        self.pass(Duration::from_millis(200));
    }

    fn read(&mut self, client: u64) -> Vec<NodeFrame> {
        let mail = self.voter.outlet().0.extract_if(.., |(to, _)| *to == client);
        mail.map(|(_, frame)| frame).collect()
    }

    /// The last answer that a client can read, and what it has heard of the contest before that.
    fn answer(&mut self, client: u64) -> (Reply, Option<Seen>) {
        let mut frames = self.read(client);
        let Some(NodeFrame::Answer { reply, .. }) = frames.pop() else { panic!("{frames:?}") };
        (reply, last_word(&frames))
    }

    /// Reads on until an answer comes. Gives the elections that were pushed before it.
    fn read_until(&mut self, client: u64, reply: &Reply) -> BTreeSet<ElectionName> {
        let mut pushed = BTreeSet::new();
        for _ in 0..1000 {
            for frame in self.read(client) {
                match frame {
                    NodeFrame::Push(push) => _ = pushed.insert(push.election),
                    NodeFrame::Answer { reply: it, .. } if it == *reply => return pushed,
                    _ => {}
                }
            }
            self.pass(Duration::from_millis(20));
        }
        panic!("{reply:?} never came");
    }
}

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn carry_out(output: Output, from: &mut Replica, to: &mut Replica, now: Now) {
    match output {
        Output::Persist(unit) => from.handle(Input::Persisted(unit.number), now),
        Output::Send { frame, .. } => to.handle(Input::Peer { link: frame.from, frame }, now),
        _ => {}
    }
}

fn last_word(frames: &[NodeFrame]) -> Option<Seen> {
    frames.iter().rev().find_map(|frame| match frame {
        NodeFrame::Contests(all) => all.iter().find(|it| it.0 == demo()).map(|it| it.1.clone()),
        _ => None,
    })
}

fn demo() -> ElectionName {
    ElectionName::new("demo").unwrap()
}

fn names(count: usize) -> Vec<ElectionName> {
    (0..count).map(|number| ElectionName::new(format!("e{number}")).unwrap()).collect()
}

fn campaign(election: ElectionName) -> Command {
    let (candidate, value) = (CandidateId::new("one").unwrap(), Value::default());
    Command::Campaign {
        session: SESSION,
        election,
        candidate,
        value,
        standing: Standing::default(),
    }
}

fn eviction() -> Command {
    Command::Evict { election: demo(), if_token: None, ban: None }
}

fn subscription(interest: Interest) -> Question {
    Question::Subscribe { elections: vec![demo()], prefix: None, interest }
}

fn everything(interest: Interest) -> Question {
    Question::Subscribe { elections: Vec::new(), prefix: Some(String::new()), interest }
}

fn renewals() -> [(u64, Question); 3] {
    let renew = Question::Renew { session: SESSION };
    [
        (CLIENT, renew.clone()),
        (RELAY, renew),
        (RELAY, Question::KeepAlive { sessions: vec![SESSION] }),
    ]
}

/// Regression: an evicted leader went on, in three ways that were found one after the other.
#[test]
fn no_renewal_is_acknowledged_ahead_of_an_eviction_however_the_client_came_to_contend() {
    let interests = [None, Some(Interest::Contends), Some(Interest::Observes)];
    for (client, renewal) in renewals() {
        for (interest, renewed_before, knows) in interests.into_iter().flat_map(|it| {
            [(it, false, false), (it, false, true), (it, true, false), (it, true, true)]
        }) {
            let mut scene = Scene::new();
            interest.into_iter().for_each(|interest| scene.ask(client, subscription(interest)));
            if renewed_before {
                scene.ask(client, renewal.clone());
            }
            if !knows {
                scene.stop_knowing();
            }
            scene.elsewhere(campaign(demo()));
            scene.elsewhere(eviction());
            scene.ask(client, renewal.clone());
            let (reply, seen) = scene.answer(client);
            assert!(matches!(reply, Reply::Renewed | Reply::Alive { .. }), "{reply:?}");
            let case = format!("{renewal:?} {interest:?} {renewed_before} {knows}");
            assert!(seen.is_some_and(|seen| seen.revoked), "{case}");
        }
    }
}

/// Regression: the ledger answered with the grant that it remembered, and nothing told of the eviction.
#[test]
fn whoever_asks_again_for_a_campaign_hears_first_how_that_stands() {
    for (client, knows) in [(CLIENT, true), (CLIENT, false), (RELAY, true), (RELAY, false)] {
        let mut scene = Scene::new();
        // The relay has heard all of it, but for another process.
        scene.ask(RELAY, subscription(Interest::Contends));
        let campaign = scene.elsewhere(campaign(demo()));
        scene.elsewhere(eviction());
        scene.read(RELAY);
        if !knows {
            scene.stop_knowing();
        }
        scene.ask(client, campaign);
        let (reply, seen) = scene.answer(client);
        assert!(matches!(reply, Reply::Outcome(Outcome::Leading { .. })), "{reply:?}");
        assert!(seen.is_some_and(|seen| seen.revoked), "{client} {knows}");
    }
}

/// A hundred thousand contests in one go are more than may wait for a client.
#[test]
fn a_first_renewal_repeats_what_was_heard_only_for_a_process_that_has_come_to_a_relay() {
    for ((client, renewal), repeats) in renewals().into_iter().zip([false, true, false]) {
        let mut scene = Scene::new();
        scene.elsewhere(campaign(demo()));
        scene.ask(client, subscription(Interest::Contends));
        assert!(scene.answer(client).1.is_some());
        scene.ask(client, renewal);
        assert_eq!(scene.answer(client).1.is_some(), repeats);
    }
}

#[test]
fn a_node_that_does_not_know_tells_contenders_nothing_until_it_does() {
    let mut scene = Scene::new();
    scene.ask(CLIENT, subscription(Interest::Contends));
    scene.read(CLIENT);
    scene.stop_knowing();
    scene.elsewhere(campaign(demo()));
    scene.ask(CLIENT, Question::Ping);
    assert_eq!(scene.answer(CLIENT), (Reply::Pong, None));
    scene.lag = Duration::ZERO;
    scene.turn();
    assert!(last_word(&scene.read(CLIENT)).is_some_and(|seen| seen.holder.is_some()));
}

/// Regression: a client that had contended for two hundred thousand elections, one after another,
/// could join no other.
#[test]
fn a_contest_that_is_over_is_forgotten_and_its_contenders_still_hear_how_it_ended() {
    let mut scene = Scene::new();
    scene.elsewhere(campaign(demo()));
    scene.ask(CLIENT, subscription(Interest::Contends));
    let (_, token) = scene.answer(CLIENT).1.unwrap().holder.unwrap();
    scene.stop_knowing();
    scene.elsewhere(Command::Resign { session: SESSION, election: demo(), token });
    scene.lag = Duration::ZERO;
    scene.turn();
    assert!(last_word(&scene.read(CLIENT)).is_some_and(|seen| seen.holder.is_none()));
    scene.elsewhere(campaign(demo()));
    assert_eq!(scene.read(CLIENT), []);
}

/// Regression: the node had stood still, and heard its quorum again before the next flush.
#[test]
fn a_watcher_is_not_left_with_an_unknown_that_lasted_for_less_than_a_turn() {
    let mut scene = Scene::new();
    let late = Now { moment: scene.now.moment + Duration::from_secs(60), ..scene.now };
    let frame = ClientFrame { number: 7, question: subscription(Interest::Observes) };
    scene.voter.asked(&mut scene.replica, WATCHER, frame, late);
    scene.turn();
    let known = scene.read(WATCHER).into_iter().filter_map(|frame| match frame {
        NodeFrame::Push(push) => Some(push.seen().is_some()),
        _ => None,
    });
    assert_eq!(known.collect::<Vec<_>>(), [false, true]);
}

#[test]
fn the_next_leader_hears_before_the_watchers() {
    let mut scene = Scene::new();
    scene.ask(WATCHER, subscription(Interest::Observes));
    scene.ask(CLIENT, Question::Renew { session: SESSION });
    scene.voter.outlet().0.clear();
    scene.elsewhere(campaign(demo()));
    let order: Vec<_> = scene.voter.outlet().0.iter().map(|(client, _)| *client).collect();
    assert_eq!(order, [CLIENT, WATCHER]);
}

/// Regression: the client was dropped because it had not read all those pushes yet, came back, and
/// was dropped again.
#[test]
fn a_client_hears_of_very_many_elections_as_it_reads_and_of_its_contests_at_once() {
    let mut scene = Scene::new();
    scene.elsewhere(campaign(demo()));
    let (elections, interest) = (names(3000), Interest::Observes);
    scene.ask(CLIENT, Question::Subscribe { elections, prefix: None, interest });
    scene.ask(CLIENT, Question::Confirm);
    scene.ask(CLIENT, Question::Renew { session: SESSION });
    let unread = &scene.voter.outlet().0;
    assert!(unread.len() < 110, "{}", unread.len());
    let [.., (_, NodeFrame::Contests(_)), (_, NodeFrame::Answer { reply, .. })] = &unread[..]
    else {
        panic!("{unread:?}")
    };
    assert_eq!(*reply, Reply::Renewed);
    assert_eq!(scene.read_until(CLIENT, &Reply::Confirmed).len(), 3000);
}

/// Regression: the port for HTTP was dropped, came back and asked for everything, and its node had no
/// time for its quorum.
#[test]
fn very_many_changes_at_once_reach_a_relay_at_once_and_a_recorder_in_pieces() {
    let mut scene = Scene::new();
    names(1500).into_iter().for_each(|election| _ = scene.elsewhere(campaign(election)));
    for client in [WATCHER, RELAY] {
        scene.ask(client, everything(Interest::Records));
        assert_eq!(scene.read_until(client, &Reply::Subscribed).len(), 1500);
    }
    scene.elsewhere(Command::CloseSession { session: SESSION, reason: SessionEnd::Closed });
    scene.ask(RELAY, Question::KeepAlive { sessions: Vec::new() });
    assert!(scene.read(RELAY).len() > 1500);
    assert!(scene.voter.outlet().0.len() < 110);
    scene.ask(WATCHER, Question::Confirm);
    assert_eq!(scene.read_until(WATCHER, &Reply::Confirmed).len(), 1500);
    // No election changes when the node ceases to know, so the relay can wait, too.
    scene.stop_knowing();
    assert!(scene.voter.outlet().0.len() < 220);
}
