//! Tests of a voter on one of two real replicas, with scripted clients.

use std::collections::BTreeSet;

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, NodeId, NodeName, RequestId, SessionId, Value,
    WallTime,
    candidate::HolderStatus,
    ledger::{Command, Ledger, Members, Outcome, Precedence, SessionEnd},
    timing::Ttl,
};
use tenure_replica::{Config, Input, Now, Output, Replica, ReplicaRequest, Restored, WriteRequest};

use super::{ClientRegistry, FrameSink, Voter};
use crate::wire::{ClientFrame, ClientRequest, Interest, NodeFrame, Reply};

const PROCESS: Incarnation = Incarnation::from_random(1);
const SESSION: SessionId = SessionId { process: PROCESS, number: 1 };
/// The process, a relay, and a process that only watches.
const CLIENT: u64 = 1;
const RELAY: u64 = 2;
const WATCHER: u64 = 3;
/// A client of another node.
const REMOTE_CLIENT: u64 = 9;

/// Collects frames. A client counts as busy once it has more than a hundred unread frames.
#[derive(Default)]
struct TestSink(Vec<(u64, NodeFrame)>);

impl FrameSink for TestSink {
    fn send(&mut self, client: u64, frame: NodeFrame) {
        self.0.push((client, frame));
    }

    fn is_busy(&self, client: u64) -> bool {
        self.0.iter().filter(|(to, _)| *to == client).nth(100).is_some()
    }
}

struct Fixture {
    replica: Replica,
    peer: Replica,
    voter: Voter<TestSink>,
    now: Now,
    /// Added to the voter's clock but not the replica's, to make the view stale.
    lag: Duration,
    last_request: u64,
}

impl Fixture {
    /// Starts with the session open.
    fn new() -> Self {
        let founders = ["a", "b"].map(|name| (NodeName::new(name).unwrap(), format!("{name}:1")));
        let founding = Ledger::new(Members::founding(founders));
        let now = Now { moment: Moment::from_nanos(1 << 40), wall: WallTime::default() };
        let [replica, peer] = [1, 2].map(|number| {
            let config = Config::new(id(number), number);
            let disk = Restored::default();
            let mut replica =
                Replica::start(config, disk, Some(founding.clone()), number, now).unwrap();
            replica.handle(Input::PeerUp(id(3 - number)), now);
            replica
        });
        let mut voter =
            Voter::new(ClientRegistry::new(TestSink::default()), Duration::from_secs(1));
        voter.client_up(CLIENT, PROCESS, None);
        voter.client_up(RELAY, Incarnation::from_random(2), Some(id(3)));
        voter.client_up(WATCHER, Incarnation::from_random(3), None);
        let mut fixture = Self { replica, peer, voter, now, lag: Duration::ZERO, last_request: 0 };
        fixture.advance(Duration::from_secs(5));
        let ttl = Ttl::new(Duration::from_secs(3600)).unwrap();
        fixture.apply_via_other_node(Command::OpenSession {
            session: SESSION,
            ttl,
            supersedes: None,
        });
        assert!(fixture.voter.is_fresh() && fixture.replica.ledger().session(SESSION).is_some());
        fixture
    }

    fn voter_now(&self) -> Now {
        Now { moment: self.now.moment + self.lag, ..self.now }
    }

    /// Runs both replicas until they are idle. Disk and network have no latency.
    fn run_until_idle(&mut self) {
        let now = self.now;
        let voter_now = self.voter_now();
        self.replica.handle(Input::Tick, now);
        self.peer.handle(Input::Tick, now);
        loop {
            match self.replica.poll() {
                Some(Output::Publish(events)) => {
                    self.voter.published(&self.replica, &events, voter_now);
                }
                Some(Output::Reply { client, number, answer: response }) => {
                    self.voter.on_replica_response(
                        &self.replica,
                        (client, number),
                        response,
                        voter_now.moment,
                    );
                }
                Some(output) => apply_output(output, &mut self.replica, &mut self.peer, now),
                None => match self.peer.poll() {
                    Some(output) => apply_output(output, &mut self.peer, &mut self.replica, now),
                    None => break,
                },
            }
        }
        self.voter.flush(&self.replica, voter_now.moment);
    }

    fn advance(&mut self, time: Duration) {
        let end = self.now.moment + time;
        while self.now.moment < end {
            self.now.moment = self.now.moment + Duration::from_millis(2);
            self.run_until_idle();
        }
    }

    fn make_stale(&mut self) {
        self.lag = Duration::from_secs(60);
        self.run_until_idle();
        assert!(!self.voter.is_fresh());
    }

    /// Applies a command as if submitted through another node. Returns its request.
    fn apply_via_other_node(&mut self, command: Command) -> ClientRequest {
        self.last_request += 1;
        let request = RequestId { process: PROCESS, number: self.last_request };
        let write = WriteRequest::Command(command);
        self.replica.ask(REMOTE_CLIENT, 0, ReplicaRequest::Write(request, write.clone()), self.now);
        self.advance(Duration::from_millis(20));
        ClientRequest::Write { request, write }
    }

    /// Sends a client request, and runs long enough for the node to respond.
    fn request(&mut self, client: u64, message: ClientRequest) {
        self.voter.on_request(
            &mut self.replica,
            client,
            ClientFrame { number: 7, request: message },
            self.now,
        );
        self.advance(Duration::from_millis(200));
    }

    fn read(&mut self, client: u64) -> Vec<NodeFrame> {
        let frames = self.voter.sink().0.extract_if(.., |(to, _)| *to == client);
        frames.map(|(_, frame)| frame).collect()
    }

    /// A client's last response, and the last election state that it received before it.
    fn last_response(&mut self, client: u64) -> (Reply, Option<HolderStatus>) {
        let mut frames = self.read(client);
        let Some(NodeFrame::Answer { reply, .. }) = frames.pop() else { panic!("{frames:?}") };
        (reply, last_notification(&frames))
    }

    /// Reads until this response arrives. Returns the elections that were pushed before it.
    fn read_until(&mut self, client: u64, reply: &Reply) -> BTreeSet<ElectionName> {
        let mut pushed = BTreeSet::new();
        for _ in 0..1000 {
            for frame in self.read(client) {
                match frame {
                    NodeFrame::Push(push) => _ = pushed.insert(push.election),
                    NodeFrame::Answer { reply: received, .. } if received == *reply => {
                        return pushed;
                    }
                    _ => {}
                }
            }
            self.advance(Duration::from_millis(20));
        }
        panic!("{reply:?} was not received");
    }
}

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn apply_output(output: Output, from: &mut Replica, to: &mut Replica, now: Now) {
    match output {
        Output::Persist(batch) => from.handle(Input::Persisted(batch.number), now),
        Output::Send { frame, .. } => to.handle(Input::Peer { link: frame.from, frame }, now),
        _ => {}
    }
}

fn last_notification(frames: &[NodeFrame]) -> Option<HolderStatus> {
    frames.iter().rev().find_map(|frame| match frame {
        NodeFrame::Contests(all) => {
            all.iter().find(|entry| entry.0 == demo_election()).map(|entry| entry.1.clone())
        }
        _ => None,
    })
}

fn demo_election() -> ElectionName {
    ElectionName::new("demo").unwrap()
}

fn names(count: usize) -> Vec<ElectionName> {
    (0..count).map(|number| ElectionName::new(format!("e{number}")).unwrap()).collect()
}

fn campaign(election: ElectionName) -> Command {
    let candidate = CandidateId::new("one").unwrap();
    let value = Value::default();
    Command::Campaign {
        session: SESSION,
        election,
        candidate,
        value,
        precedence: Precedence::default(),
    }
}

fn eviction() -> Command {
    Command::Evict { election: demo_election(), if_token: None, ban: None }
}

fn subscription(interest: Interest) -> ClientRequest {
    ClientRequest::Subscribe { elections: vec![demo_election()], prefix: None, interest }
}

fn subscribe_all(interest: Interest) -> ClientRequest {
    ClientRequest::Subscribe { elections: Vec::new(), prefix: Some(String::new()), interest }
}

fn renewals() -> [(u64, ClientRequest); 3] {
    let renew = ClientRequest::Renew { session: SESSION };
    [
        (CLIENT, renew.clone()),
        (RELAY, renew),
        (RELAY, ClientRequest::KeepAlive { sessions: vec![SESSION] }),
    ]
}

/// Regression: three separate bugs let an evicted leader continue.
#[test]
fn eviction_notice_always_precedes_renewal_ack() {
    let interests = [None, Some(Interest::Contends), Some(Interest::Observes)];
    for (client, renewal) in renewals() {
        for (interest, renewed_before, is_fresh) in interests.into_iter().flat_map(|level| {
            [(level, false, false), (level, false, true), (level, true, false), (level, true, true)]
        }) {
            let mut fixture = Fixture::new();
            interest
                .into_iter()
                .for_each(|interest| fixture.request(client, subscription(interest)));
            if renewed_before {
                fixture.request(client, renewal.clone());
            }
            if !is_fresh {
                fixture.make_stale();
            }
            fixture.apply_via_other_node(campaign(demo_election()));
            fixture.apply_via_other_node(eviction());
            fixture.request(client, renewal.clone());
            let (reply, state) = fixture.last_response(client);
            assert!(matches!(reply, Reply::Renewed | Reply::Alive { .. }), "{reply:?}");
            let case = format!("{renewal:?} {interest:?} {renewed_before} {is_fresh}");
            assert!(state.is_some_and(|state| state.revoked), "{case}");
        }
    }
}

/// Regression: the ledger returned the cached grant, and the client was never notified of the
/// eviction.
#[test]
fn retried_campaign_gets_current_state_before_outcome() {
    for (client, is_fresh) in [(CLIENT, true), (CLIENT, false), (RELAY, true), (RELAY, false)] {
        let mut fixture = Fixture::new();
        // The relay has received all updates, but for another process.
        fixture.request(RELAY, subscription(Interest::Contends));
        let campaign = fixture.apply_via_other_node(campaign(demo_election()));
        fixture.apply_via_other_node(eviction());
        fixture.read(RELAY);
        if !is_fresh {
            fixture.make_stale();
        }
        fixture.request(client, campaign);
        let (reply, state) = fixture.last_response(client);
        assert!(matches!(reply, Reply::Outcome(Outcome::Leading { .. })), "{reply:?}");
        assert!(state.is_some_and(|state| state.revoked), "{client} {is_fresh}");
    }
}

/// Resending a hundred thousand elections at once would overflow a client's queue.
#[test]
fn first_renewal_resends_state_only_through_a_relay() {
    for ((client, renewal), resends) in renewals().into_iter().zip([false, true, false]) {
        let mut fixture = Fixture::new();
        fixture.apply_via_other_node(campaign(demo_election()));
        fixture.request(client, subscription(Interest::Contends));
        assert!(fixture.last_response(client).1.is_some());
        fixture.request(client, renewal);
        assert_eq!(fixture.last_response(client).1.is_some(), resends);
    }
}

#[test]
fn stale_node_defers_notifications_until_current() {
    let mut fixture = Fixture::new();
    fixture.request(CLIENT, subscription(Interest::Contends));
    fixture.read(CLIENT);
    fixture.make_stale();
    fixture.apply_via_other_node(campaign(demo_election()));
    fixture.request(CLIENT, ClientRequest::Ping);
    assert_eq!(fixture.last_response(CLIENT), (Reply::Pong, None));
    fixture.lag = Duration::ZERO;
    fixture.run_until_idle();
    assert!(last_notification(&fixture.read(CLIENT)).is_some_and(|state| state.holder.is_some()));
}

/// Regression: a client that had contended for two hundred thousand elections, one after another,
/// could join no other.
#[test]
fn finished_election_unsubscribes_contenders_after_final_notification() {
    let mut fixture = Fixture::new();
    fixture.apply_via_other_node(campaign(demo_election()));
    fixture.request(CLIENT, subscription(Interest::Contends));
    let (_, token) = fixture.last_response(CLIENT).1.unwrap().holder.unwrap();
    fixture.make_stale();
    fixture.apply_via_other_node(Command::Resign {
        session: SESSION,
        election: demo_election(),
        token,
    });
    fixture.lag = Duration::ZERO;
    fixture.run_until_idle();
    assert!(last_notification(&fixture.read(CLIENT)).is_some_and(|state| state.holder.is_none()));
    fixture.apply_via_other_node(campaign(demo_election()));
    assert_eq!(fixture.read(CLIENT), []);
}

/// Regression: the node had stalled, and regained quorum contact before the next flush.
#[test]
fn watcher_recovers_from_staleness_between_two_flushes() {
    let mut fixture = Fixture::new();
    let stale_now = Now { moment: fixture.now.moment + Duration::from_secs(60), ..fixture.now };
    let frame = ClientFrame { number: 7, request: subscription(Interest::Observes) };
    fixture.voter.on_request(&mut fixture.replica, WATCHER, frame, stale_now);
    fixture.run_until_idle();
    let leader_known = fixture.read(WATCHER).into_iter().filter_map(|frame| match frame {
        NodeFrame::Push(push) => Some(push.seen().is_some()),
        _ => None,
    });
    assert_eq!(leader_known.collect::<Vec<_>>(), [false, true]);
}

#[test]
fn new_leader_is_notified_before_watchers() {
    let mut fixture = Fixture::new();
    fixture.request(WATCHER, subscription(Interest::Observes));
    fixture.request(CLIENT, ClientRequest::Renew { session: SESSION });
    fixture.voter.sink().0.clear();
    fixture.apply_via_other_node(campaign(demo_election()));
    let order: Vec<_> = fixture.voter.sink().0.iter().map(|(client, _)| *client).collect();
    assert_eq!(order, [CLIENT, WATCHER]);
}

/// Regression: the client was disconnected for having too many unread pushes, reconnected, and was
/// disconnected again.
#[test]
fn watch_backlog_does_not_delay_contender_notifications() {
    let mut fixture = Fixture::new();
    fixture.apply_via_other_node(campaign(demo_election()));
    let elections = names(3000);
    let interest = Interest::Observes;
    fixture.request(CLIENT, ClientRequest::Subscribe { elections, prefix: None, interest });
    fixture.request(CLIENT, ClientRequest::Confirm);
    fixture.request(CLIENT, ClientRequest::Renew { session: SESSION });
    let unread = &fixture.voter.sink().0;
    assert!(unread.len() < 110, "{}", unread.len());
    let [.., (_, NodeFrame::Contests(_)), (_, NodeFrame::Answer { reply, .. })] = &unread[..]
    else {
        panic!("{unread:?}")
    };
    assert_eq!(*reply, Reply::Renewed);
    assert_eq!(fixture.read_until(CLIENT, &Reply::Confirmed).len(), 3000);
}

/// Regression: the HTTP port was disconnected, reconnected and requested everything, which starved
/// its node's quorum traffic.
#[test]
fn burst_reaches_relay_immediately_and_recorder_in_batches() {
    let mut fixture = Fixture::new();
    names(1500)
        .into_iter()
        .for_each(|election| _ = fixture.apply_via_other_node(campaign(election)));
    for client in [WATCHER, RELAY] {
        fixture.request(client, subscribe_all(Interest::Records));
        assert_eq!(fixture.read_until(client, &Reply::Subscribed).len(), 1500);
    }
    fixture.apply_via_other_node(Command::CloseSession {
        session: SESSION,
        reason: SessionEnd::Closed,
    });
    fixture.request(RELAY, ClientRequest::KeepAlive { sessions: Vec::new() });
    assert!(fixture.read(RELAY).len() > 1500);
    assert!(fixture.voter.sink().0.len() < 110);
    fixture.request(WATCHER, ClientRequest::Confirm);
    assert_eq!(fixture.read_until(WATCHER, &Reply::Confirmed).len(), 1500);
    // No election changes when the view goes stale, so the relay's pushes are batched too.
    fixture.make_stale();
    assert!(fixture.voter.sink().0.len() < 220);
}
