//! Whole replicas on links without delay and disks without delay: what only shows between them.

mod founding;
mod hand_over;
mod leases;
mod records;
mod removal;
mod snapshots;
mod takeover;
mod version;
mod wishes;
mod witness;
mod zones;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment, NodeId, NodeName, RequestId, SessionId, WallTime,
    ledger::{Command, Ledger, Members, Role, Versions},
    timing::Ttl,
};

use crate::{
    Answer, Ask, Config, Input, MemberWish, Now, Output, PeerBody, PeerFrame, Replica, Restored,
    Wish,
};

const MS: Duration = Duration::from_millis(1);

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("test ids are not zero")
}

fn name(number: u64) -> NodeName {
    NodeName::new(format!("n{number}")).expect("a name of letters")
}

/// Replicas, and a shell that connects them as the real one does: by what the ledger of the
/// dialling node says.
struct Cluster {
    now: Moment,
    heartbeat: Duration,
    replicas: BTreeMap<NodeId, Replica>,
    /// Nodes that are cut off from all others.
    away: BTreeSet<NodeId>,
    /// Nodes that hear nothing, though connections stay.
    deaf: BTreeSet<NodeId>,
    linked: BTreeSet<(NodeId, NodeId)>,
    answers: Vec<(u64, Answer)>,
    /// Nodes that have handed over what they led, and may end.
    ready_to_end: BTreeSet<NodeId>,
    /// Nodes that have found the other founders, with what they found.
    founded: BTreeMap<NodeId, BTreeMap<NodeId, u64>>,
    /// Nodes that stopped, with what they said, where that is no failure of the test.
    stopped: Vec<(NodeId, String)>,
    may_stop: bool,
    /// Pieces of snapshots that were carried, and how many more will be.
    pieces: (u32, u32),
    asked: u64,
    /// How long disks take, and what they write: until when, at which node, and its number.
    flush: Duration,
    /// The disks that take so long; all, if none is named.
    slow: Vec<NodeId>,
    writing: VecDeque<(Moment, NodeId, u64)>,
    /// How long a frame is under way, and those that are: until when, from whom, to whom.
    wire: Duration,
    flying: VecDeque<(Moment, NodeId, NodeId, PeerFrame)>,
    settings: fn(u64, Config) -> Config,
}

impl Cluster {
    /// One founding voter, and learners that have joined. None gets a vote but by wish.
    fn new(nodes: u64, heartbeat: Duration) -> Self {
        Self::with(nodes, heartbeat, |_, config| Config { voters: 1, ..config })
    }

    fn with(nodes: u64, heartbeat: Duration, settings: fn(u64, Config) -> Config) -> Self {
        let mut cluster = Self::empty(heartbeat, settings);
        let founding = Members::founding([(name(1), String::from("a:1"))]);
        cluster.start(1, Some(Ledger::new(founding)));
        for number in 2..=nodes {
            cluster.join(number);
        }
        cluster.run(1000);
        cluster
    }

    fn empty(heartbeat: Duration, settings: fn(u64, Config) -> Config) -> Self {
        Self {
            now: Moment::from_nanos(1_000_000_000),
            heartbeat,
            replicas: BTreeMap::new(),
            away: BTreeSet::new(),
            deaf: BTreeSet::new(),
            linked: BTreeSet::new(),
            answers: Vec::new(),
            ready_to_end: BTreeSet::new(),
            founded: BTreeMap::new(),
            stopped: Vec::new(),
            may_stop: false,
            pieces: (0, u32::MAX),
            asked: 0,
            flush: Duration::ZERO,
            slow: Vec::new(),
            writing: VecDeque::new(),
            wire: Duration::ZERO,
            flying: VecDeque::new(),
            settings,
        }
    }

    fn join(&mut self, number: u64) {
        let (name, address) = (name(number), String::from("a:1"));
        let speaks = Versions::HERE;
        self.change(MemberWish::Add { name, address, directory: number, zone: None, speaks });
        self.start(number, None);
    }

    fn start(&mut self, number: u64, founding: Option<Ledger>) {
        let config = Config {
            heartbeat: self.heartbeat,
            election_timeout: self.heartbeat * 10,
            ..Config::new(id(number), number)
        };
        let config = (self.settings)(number, config);
        let now = self.time();
        let replica = Replica::start(config, Restored::default(), founding, number, now);
        self.replicas.insert(id(number), replica.expect("an empty disk"));
        self.deliver();
    }

    fn time(&self) -> Now {
        Now { moment: self.now, wall: WallTime::default() }
    }

    fn give(&mut self, to: NodeId, input: Input) {
        let now = self.time();
        if let Some(replica) = self.replicas.get_mut(&to) {
            replica.handle(input, now);
        }
    }

    fn run(&mut self, millis: u32) {
        for _ in 0..millis {
            self.now = self.now + MS;
            while let Some((_, at, number)) =
                self.writing.pop_front_if(|(until, ..)| *until <= self.now)
            {
                self.give(at, Input::Persisted(number));
            }
            while let Some((_, from, to, frame)) =
                self.flying.pop_front_if(|(until, ..)| *until <= self.now)
            {
                self.arrive(from, to, frame);
            }
            let due = |(id, replica): (&NodeId, &Replica)| {
                (replica.next_deadline() <= self.now).then_some(*id)
            };
            for id in self.replicas.iter().filter_map(due).collect::<Vec<_>>() {
                self.give(id, Input::Tick);
            }
            self.deliver();
        }
    }

    /// Carries everything out until nothing is left to do.
    fn deliver(&mut self) {
        loop {
            self.connect();
            let ids: Vec<NodeId> = self.replicas.keys().copied().collect();
            let next = |id: &NodeId| {
                let output = self.replicas.get_mut(id).and_then(Replica::poll);
                output.map(|output| (*id, output))
            };
            let Some((at, output)) = ids.iter().find_map(next) else { return };
            match output {
                Output::Persist(unit) if self.flush.is_zero() || !self.is_slow(at) => {
                    self.give(at, Input::Persisted(unit.number));
                }
                Output::Persist(unit) => {
                    self.writing.push_back((self.now + self.flush, at, unit.number));
                }
                Output::Encode(draft) => self.give(at, Input::Encoded(draft.encode())),
                Output::Open(parcel) => self.give(at, Input::Opened(Box::new(parcel.open()))),
                Output::Founded(founders) => _ = self.founded.insert(at, founders),
                Output::Stop { why, .. } if self.may_stop => {
                    self.replicas.remove(&at);
                    self.stopped.push((at, why));
                }
                Output::Send { to, frame } => self.transmit(at, to, frame),
                Output::Reply { number, answer, .. } => self.answers.push((number, answer)),
                Output::HandedOver => _ = self.ready_to_end.insert(at),
                Output::Stop { why, .. } if why.contains("was removed") => {
                    self.replicas.remove(&at);
                }
                Output::Stop { why, .. } => panic!("{at} stops: {why}"),
                Output::Publish(_) | Output::Role { .. } => {}
            }
        }
    }

    fn is_slow(&self, at: NodeId) -> bool {
        self.slow.is_empty() || self.slow.contains(&at)
    }

    fn transmit(&mut self, from: NodeId, to: NodeId, frame: PeerFrame) {
        if let PeerBody::Piece(_) = &frame.body {
            if self.pieces.1 == 0 {
                return;
            }
            self.pieces = (self.pieces.0 + 1, self.pieces.1 - 1);
        }
        match self.wire.is_zero() {
            true => self.arrive(from, to, frame),
            false => self.flying.push_back((self.now + self.wire, from, to, frame)),
        }
    }

    fn arrive(&mut self, from: NodeId, to: NodeId, frame: PeerFrame) {
        if self.linked.contains(&(from, to)) && !self.deaf.contains(&to) {
            self.give(to, Input::Peer { link: from, frame });
        }
    }

    /// Whether a node dials another: one of the two votes, as far as it knows. A node that joins
    /// dials everybody, and a node that is dialled under an id that is new to it dials back.
    fn dials(&self, from: NodeId, to: NodeId) -> bool {
        let members = self.replicas[&from].ledger().members();
        let votes = |id| members.get(id).is_some_and(|member| member.role == Role::Voter);
        let together = !self.away.contains(&from) && !self.away.contains(&to);
        let known = members.get(to).is_some() && (votes(from) || votes(to));
        let is_new = to >= members.next_id() && self.linked.contains(&(to, from));
        from != to && together && (known || is_new || members.iter().len() == 0)
    }

    fn connect(&mut self) {
        let ids: Vec<NodeId> = self.replicas.keys().copied().collect();
        for (from, to) in ids.iter().flat_map(|a| ids.iter().map(|b| (*a, *b))) {
            let was = self.linked.contains(&(from, to)) || self.linked.contains(&(to, from));
            match self.dials(from, to) {
                true => self.linked.insert((from, to)),
                false => self.linked.remove(&(from, to)),
            };
            let is = self.linked.contains(&(from, to)) || self.linked.contains(&(to, from));
            for (at, peer) in [(from, to), (to, from)] {
                match (was, is) {
                    (false, true) => self.give(at, Input::PeerUp(peer)),
                    (true, false) => self.give(at, Input::PeerLost { peer, proven: false }),
                    _ => {}
                }
            }
        }
    }

    fn ask(&mut self, at: u64, ask: Ask) -> u64 {
        self.asked += 1;
        self.give(id(at), Input::Asked { client: 1, number: self.asked, ask });
        self.deliver();
        self.asked
    }

    fn wish(&mut self, at: u64, wish: Wish) {
        let process = Incarnation::from_random(99);
        let request = RequestId { process, number: self.asked + 1 };
        self.ask(at, Ask::Wish(request, wish));
    }

    fn change(&mut self, wish: MemberWish) {
        self.wish(1, Wish::Member(wish));
        self.run(20);
    }

    fn answered(&self, number: u64) -> bool {
        self.answers.iter().any(|(known, _)| *known == number)
    }

    fn leads(&self, number: u64) -> bool {
        self.replicas[&id(number)].status(self.now).leader == Some(id(number))
    }
}

/// The simulator found it (seeds 975 and 1453): two learners keep no connection, and one that
/// had missed that the other got its vote, and leads by now, could not answer it.
#[test]
fn a_learner_that_missed_a_promotion_answers_whom_it_takes_for_a_learner() {
    let mut cluster = Cluster::new(3, MS * 50);
    cluster.away.insert(id(2));
    cluster.run(1000);
    cluster.change(MemberWish::Promote { id: id(3) });
    cluster.run(100);
    cluster.ask(1, Ask::TransferQuorum(Some(id(3))));
    cluster.run(100);
    assert!(cluster.leads(3), "the vote, and then the leadership, went to node 3");
    cluster.away.clear();
    cluster.run(3000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(2), revision(3));
    let role = cluster.replicas[&id(2)].ledger().members().get(id(3)).map(|member| member.role);
    assert_eq!(role, Some(Role::Voter));
}

/// The simulator found it (seed 3657): of three ways to the present quorum leader one was open.
/// Taken in turn, the answers to heartbeats got it, and those to appends never.
#[test]
fn a_learner_answers_a_leader_that_joined_meanwhile_by_the_one_open_way() {
    let mut cluster = Cluster::new(5, MS * 50);
    cluster.away.insert(id(2));
    cluster.run(1000);
    for voter in 3..=5 {
        cluster.change(MemberWish::Promote { id: id(voter) });
        cluster.run(100);
    }
    cluster.ask(1, Ask::TransferQuorum(Some(id(5))));
    cluster.run(100);
    assert!(cluster.leads(5), "the votes, and then the leadership, went to others");
    cluster.away.clear();
    cluster.run(3000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(2), revision(5));
}

/// Every member that it knew is gone, and the quorum needs its vote.
#[test]
fn a_voter_answers_members_that_all_joined_while_it_was_away() {
    let mut cluster = Cluster::with(3, MS * 50, |_, config| config);
    cluster.away.insert(id(2));
    for number in [4, 5] {
        cluster.join(number);
        cluster.run(1000);
    }
    for number in [3, 1] {
        cluster.wish(4, Wish::Member(MemberWish::Remove { name: name(number) }));
        cluster.run(2000);
    }
    assert_eq!(cluster.replicas[&id(4)].voters, [2, 4, 5].map(id));
    cluster.away = [1, 3, 5].map(id).into();
    cluster.run(3000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(2), revision(4));
    assert!(cluster.leads(2) || cluster.leads(4));
}

/// The simulator found it (seed 3483): a lone voter that started with a change of the members
/// still to apply slept until its time-out, took that for an absence, and so counted one tick
/// for each such sleep.
#[test]
fn a_lone_voter_that_nothing_wakes_leads_after_its_time_out() {
    let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let start = |disk: &Restored, moment| {
        let now = Now { moment, wall: WallTime::default() };
        let config = Config::new(id(1), 1);
        Replica::start(config, disk.clone(), Some(founding.clone()), 1, now).expect("its own disk")
    };
    let (mut disk, mut moment) = (Restored::default(), Moment::from_nanos(1_000_000_000));
    let mut replica = start(&disk, moment);
    let process = Incarnation::from_random(99);
    let ttl = Ttl::try_from(1000).expect("a ttl in range");
    let open = |number| {
        let session = SessionId { process, number };
        Wish::Command(Command::OpenSession { session, ttl, supersedes: None })
    };
    let address = String::from("a:1");
    let (second, speaks) = (name(2), Versions::HERE);
    let add = MemberWish::Add { name: second, address, directory: 2, zone: None, speaks };
    let add = Wish::Member(add);
    // What is written after the change says that it is committed.
    let wishes = [add, open(1), open(2)];
    write_all(&mut replica, &mut disk, moment);
    for (number, wish) in (1..).zip(wishes) {
        let ask = Ask::Wish(RequestId { process, number }, wish);
        let now = Now { moment, wall: WallTime::default() };
        replica.handle(Input::Asked { client: 1, number, ask }, now);
        write_all(&mut replica, &mut disk, moment);
    }
    assert!(replica.ledger().members().get(id(2)).is_some());
    for late in [Duration::ZERO, MS * 20] {
        let begun = moment;
        let mut replica = start(&disk, moment);
        let leads = |replica: &Replica, now| replica.status(now).leader == Some(id(1));
        assert!(!leads(&replica, moment), "a change of the members is to be applied first");
        while !leads(&replica, moment) {
            write_all(&mut replica, &mut disk.clone(), moment);
            moment = replica.next_deadline() + late;
            replica.handle(Input::Tick, Now { moment, wall: WallTime::default() });
            let took = moment.since(begun);
            assert!(took <= MS * 1100, "no leader after {took:?}, woken {late:?} late");
        }
    }
}

/// Carries out what a replica without neighbours writes.
fn write_all(replica: &mut Replica, disk: &mut Restored, moment: Moment) {
    while let Some(output) = replica.poll() {
        let Output::Persist(unit) = output else { continue };
        disk.hard_state = unit.hard_state.unwrap_or(disk.hard_state);
        // A later one would cover the change of the members.
        disk.snapshot = disk.snapshot.take().or(unit.snapshot);
        disk.entries.extend(unit.entries);
        let now = Now { moment, wall: WallTime::default() };
        replica.handle(Input::Persisted(unit.number), now);
    }
}

/// Lets a lone voter lead while its disk has not finished anything. Gives the numbers of what is
/// being written.
fn lead_behind_a_slow_disk(replica: &mut Replica, moment: &mut Moment) -> Vec<u64> {
    let mut slow = Vec::new();
    for _ in 0..100 {
        while let Some(output) = replica.poll() {
            match output {
                Output::Persist(unit) => slow.push(unit.number),
                Output::Stop { why, .. } => panic!("{why}"),
                _ => {}
            }
        }
        *moment = *moment + MS * 20;
        replica.handle(Input::Tick, Now { moment: *moment, wall: WallTime::default() });
    }
    slow
}

/// A lease was lengthened, its holder knows, and the node that leads next has not applied that:
/// its disk takes longer over its first entry than the old lease lasts. It must not end it.
#[test]
fn a_new_leader_ends_no_lease_before_it_knows_its_length() {
    let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let (mut disk, mut moment) = (Restored::default(), Moment::from_nanos(1_000_000_000));
    let start = |disk: &Restored, moment| {
        let now = Now { moment, wall: WallTime::default() };
        let config = Config::new(id(1), 1);
        Replica::start(config, disk.clone(), Some(founding.clone()), 1, now).expect("its own disk")
    };
    let mut replica = start(&disk, moment);
    write_all(&mut replica, &mut disk, moment);
    let session = SessionId { process: Incarnation::from_random(99), number: 1 };
    let length = |ms| Ttl::try_from(ms).expect("a ttl in range");
    let (short, long) = (length(100), length(60_000));
    let commands = [
        Command::OpenSession { session, ttl: short, supersedes: None },
        Command::Retime { session, ttl: long, number: 1 },
    ];
    for (number, command) in (1..).zip(commands) {
        let request = RequestId { process: session.process, number };
        let ask = Ask::Wish(request, Wish::Command(command));
        let now = Now { moment, wall: WallTime::default() };
        replica.handle(Input::Asked { client: 1, number, ask }, now);
        write_all(&mut replica, &mut disk, moment);
    }
    let ttl = |replica: &Replica| replica.ledger().session(session).map(|session| session.ttl());
    assert_eq!(ttl(&replica), Some(long));

    // The replica's first writes after the restart, its own first entry among them, take long.
    let mut replica = start(&disk, moment);
    let slow = lead_behind_a_slow_disk(&mut replica, &mut moment);
    let leader = replica.status(moment).leader;
    assert_eq!(
        (leader, ttl(&replica)),
        (Some(id(1)), Some(short)),
        "it leads, and knows the old one"
    );
    for number in slow {
        replica.handle(Input::Persisted(number), Now { moment, wall: WallTime::default() });
    }
    write_all(&mut replica, &mut disk, moment);
    assert_eq!(ttl(&replica), Some(long));
}

/// Renewals come every quarter of a lease. Two of them would wait for one heartbeat where the
/// lease is two heartbeats long, and it would run out between them.
#[test]
fn short_leases_are_renewed_without_waiting_for_a_heartbeat() {
    let heartbeat = MS * 50;
    for (lease, waits) in [(100, false), (350, false), (400, true), (1000, true)] {
        let mut cluster = Cluster::new(2, heartbeat);
        let ttl = Ttl::try_from(lease).expect("a ttl in range");
        let session = SessionId { process: Incarnation::from_random(7), number: 1 };
        let open = Command::OpenSession { session, ttl, supersedes: None };
        cluster.wish(2, Wish::Command(open));
        cluster.run(5);
        // At many points between two heartbeats; a renewal never takes longer than one.
        for at in [1, 2] {
            let mut waited = 0;
            for _ in 0..20 {
                let renewal = cluster.ask(at, Ask::Confirm(vec![session]));
                while !cluster.answered(renewal) {
                    cluster.run(1);
                    waited += 1;
                    assert!(waited <= 20 * 50, "a renewal waits for one heartbeat at most");
                }
                let gone = cluster.answers.iter().find(|(number, _)| *number == renewal);
                let confirmed = Answer::Confirmed { gone: Vec::new() };
                assert_eq!(gone.map(|(_, answer)| answer), Some(&confirmed));
                cluster.run(7);
            }
            assert_eq!(waited > 0, waits, "a lease of {lease} ms, renewed at node {at}");
        }
    }
}

/// A lone voter that applies few changes at once, and has a hundred sessions to open.
fn with_much_to_apply() -> (Replica, Restored, Moment) {
    let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let (mut disk, mut moment) = (Restored::default(), Moment::from_nanos(1_000_000_000));
    let config = Config { changes_at_once: 10, ..Config::new(id(1), 1) };
    let now = |moment| Now { moment, wall: WallTime::default() };
    let replica = Replica::start(config, disk.clone(), Some(founding), 1, now(moment));
    let mut replica = replica.expect("its own disk");
    while replica.status(moment).leader.is_none() {
        write_all(&mut replica, &mut disk, moment);
        moment = replica.next_deadline();
        replica.handle(Input::Tick, now(moment));
    }
    write_all(&mut replica, &mut disk, moment);
    let process = Incarnation::from_random(99);
    let ttl = Ttl::try_from(1000).expect("a ttl in range");
    for number in 1..=100 {
        let session = SessionId { process, number };
        let open = Wish::Command(Command::OpenSession { session, ttl, supersedes: None });
        let number = u64::from(number);
        replica.ask(1, number, Ask::Wish(RequestId { process, number }, open), now(moment));
    }
    replica.handle(Input::Tick, now(moment));
    let writes = core::iter::from_fn(|| replica.poll());
    let writes: Vec<_> = writes
        .filter_map(|output| match output {
            Output::Persist(unit) => Some(unit.number),
            _ => None,
        })
        .collect();
    writes.iter().for_each(|number| replica.handle(Input::Persisted(*number), now(moment)));
    (replica, disk, moment)
}

/// The shell takes in many inputs before it carries out what follows. Each used to apply as many
/// changes as there is time for between two looks: the first of a hundred thousand grants was told,
/// and the log went on to other nodes, when this node had applied the last.
#[test]
fn what_was_applied_is_carried_out_before_more_is_applied() {
    let (mut replica, mut disk, moment) = with_much_to_apply();
    let now = |moment| Now { moment, wall: WallTime::default() };
    let opened = |replica: &Replica| replica.ledger().sessions().count();
    (0..20).for_each(|_| replica.handle(Input::Tick, now(moment)));
    assert!((1..=10).contains(&opened(&replica)), "{}", opened(&replica));
    for _ in 0..20 {
        write_all(&mut replica, &mut disk, moment);
        replica.handle(Input::Tick, now(moment));
    }
    assert_eq!((opened(&replica), replica.has_to_apply()), (100, false));
}

/// The answer came with the next input, which may be a heartbeat away.
#[test]
fn a_question_is_answered_with_the_last_piece_that_it_waits_for() {
    let (mut replica, _, moment) = with_much_to_apply();
    let (now, question) = (Now { moment, wall: WallTime::default() }, 1000);
    replica.ask(1, question, Ask::Confirm(Vec::new()), now);
    replica.handle(Input::Tick, now);
    assert!(replica.has_to_apply());
    let mut answered = false;
    while replica.has_to_apply() {
        replica.handle(Input::Tick, now);
        while let Some(output) = replica.poll() {
            answered |= matches!(output, Output::Reply { number, .. } if number == question);
        }
    }
    assert!(answered);
}
