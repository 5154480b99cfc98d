//! Multi-replica tests. Links and disks have no latency unless a test sets one.

mod apply;
mod bootstrap;
mod divergence;
mod handover;
mod lag;
mod leases;
mod records;
mod refusals;
mod removal;
mod revocations;
mod snapshots;
mod takeover;
mod version;
mod witness;
mod writes;
mod zones;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment, NodeId, NodeName, RequestId, SessionId, WallTime,
    ledger::{Command, Ledger, Members, Role, Versions},
    timing::Ttl,
};

use crate::{
    Config, Input, MemberRequest, Now, Output, PeerBody, PeerFrame, Replica, ReplicaRequest,
    ReplicaResponse, Restored, WriteRequest,
};

const MS: Duration = Duration::from_millis(1);

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("test ids are not zero")
}

fn name(number: u64) -> NodeName {
    NodeName::new(format!("n{number}")).expect("a name of letters")
}

/// Replicas and a test I/O layer that connects them as production does: based on the dialing node's
/// ledger.
struct Cluster {
    now: Moment,
    heartbeat: Duration,
    replicas: BTreeMap<NodeId, Replica>,
    /// What each node has written, including writes that are still pending.
    disks: BTreeMap<NodeId, Restored>,
    /// Nodes that are cut off from all others.
    partitioned: BTreeSet<NodeId>,
    /// Nodes whose connections stay open but that receive nothing.
    drop_inbound: BTreeSet<NodeId>,
    linked: BTreeSet<(NodeId, NodeId)>,
    responses: Vec<(u64, ReplicaResponse)>,
    /// Nodes that have finished their handover and may exit.
    ready_to_exit: BTreeSet<NodeId>,
    /// Nodes that have bootstrapped, with the founders' directory IDs.
    founded: BTreeMap<NodeId, BTreeMap<NodeId, u64>>,
    /// Nodes that stopped while `may_stop` was set, with the reason.
    stopped: Vec<(NodeId, String)>,
    may_stop: bool,
    /// Snapshot chunks delivered so far, and how many more may be delivered.
    chunks: (u32, u32),
    last_request: u64,
    /// How long a write takes. `pending_writes` holds the completion time, node and number of each
    /// write.
    fsync_latency: Duration,
    /// The nodes with that latency; all if empty.
    slow_nodes: Vec<NodeId>,
    pending_writes: VecDeque<(Moment, NodeId, u64)>,
    /// The link delay. `in_flight` holds the arrival time, sender and receiver of each frame.
    link_latency: Duration,
    in_flight: VecDeque<(Moment, NodeId, NodeId, PeerFrame)>,
    settings: fn(u64, Config) -> Config,
}

impl Cluster {
    /// One founding voter and joined learners, which are only promoted on request.
    fn new(nodes: u64, heartbeat: Duration) -> Self {
        Self::with_settings(nodes, heartbeat, |_, config| Config { voters: 1, ..config })
    }

    fn with_settings(nodes: u64, heartbeat: Duration, settings: fn(u64, Config) -> Config) -> Self {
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
            disks: BTreeMap::new(),
            partitioned: BTreeSet::new(),
            drop_inbound: BTreeSet::new(),
            linked: BTreeSet::new(),
            responses: Vec::new(),
            ready_to_exit: BTreeSet::new(),
            founded: BTreeMap::new(),
            stopped: Vec::new(),
            may_stop: false,
            chunks: (0, u32::MAX),
            last_request: 0,
            fsync_latency: Duration::ZERO,
            slow_nodes: Vec::new(),
            pending_writes: VecDeque::new(),
            link_latency: Duration::ZERO,
            in_flight: VecDeque::new(),
            settings,
        }
    }

    fn join(&mut self, number: u64) {
        let name = name(number);
        let address = String::from("a:1");
        let versions = Versions::SUPPORTED;
        self.change_members(MemberRequest::Add {
            name,
            address,
            directory: number,
            zone: None,
            versions,
        });
        self.start(number, None);
    }

    fn start(&mut self, number: u64, founding: Option<Ledger>) {
        self.start_with_disk(number, Restored::default(), founding);
    }

    fn start_with_disk(&mut self, number: u64, disk: Restored, founding: Option<Ledger>) {
        self.disks.insert(id(number), disk.clone());
        let config = Config {
            heartbeat: self.heartbeat,
            election_timeout: self.heartbeat * 10,
            ..Config::new(id(number), number)
        };
        let config = (self.settings)(number, config);
        let now = self.time();
        let replica = Replica::start(config, disk, founding, number, now);
        self.replicas.insert(id(number), replica.expect("a valid disk"));
        self.deliver();
    }

    fn time(&self) -> Now {
        Now { moment: self.now, wall: WallTime::default() }
    }

    fn input(&mut self, to: NodeId, input: Input) {
        let now = self.time();
        if let Some(replica) = self.replicas.get_mut(&to) {
            replica.handle(input, now);
        }
    }

    fn run(&mut self, millis: u32) {
        for _ in 0..millis {
            self.now = self.now + MS;
            while let Some((_, at, number)) =
                self.pending_writes.pop_front_if(|(until, ..)| *until <= self.now)
            {
                self.input(at, Input::Persisted(number));
            }
            while let Some((_, from, to, frame)) =
                self.in_flight.pop_front_if(|(until, ..)| *until <= self.now)
            {
                self.arrive(from, to, frame);
            }
            let due = |(id, replica): (&NodeId, &Replica)| {
                (replica.next_deadline() <= self.now).then_some(*id)
            };
            for id in self.replicas.iter().filter_map(due).collect::<Vec<_>>() {
                self.input(id, Input::Tick);
            }
            self.deliver();
        }
    }

    /// Performs all outputs until the cluster is idle.
    fn deliver(&mut self) {
        loop {
            self.connect();
            let ids: Vec<NodeId> = self.replicas.keys().copied().collect();
            let next = |id: &NodeId| {
                let output = self.replicas.get_mut(id).and_then(Replica::poll);
                output.map(|output| (*id, output))
            };
            let Some((at, output)) = ids.iter().find_map(next) else { return };
            if let Output::Persist(batch) = &output {
                self.disks.entry(at).or_default().apply(batch.clone());
            }
            match output {
                Output::Persist(batch) if self.fsync_latency.is_zero() || !self.is_slow(at) => {
                    self.input(at, Input::Persisted(batch.number));
                }
                Output::Persist(batch) => {
                    self.pending_writes.push_back((
                        self.now + self.fsync_latency,
                        at,
                        batch.number,
                    ));
                }
                Output::Encode(snapshot) => self.input(at, Input::Encoded(snapshot.encode())),
                Output::Open(transfer) => self.input(at, Input::Opened(Box::new(transfer.open()))),
                Output::Founded(founders) => _ = self.founded.insert(at, founders),
                Output::Stop { why: reason, .. } if self.may_stop => {
                    self.replicas.remove(&at);
                    self.stopped.push((at, reason.to_string()));
                }
                Output::Send { to, frame } => self.transmit(at, to, frame),
                Output::Reply { number, answer: response, .. } => {
                    self.responses.push((number, response));
                }
                Output::HandedOver => _ = self.ready_to_exit.insert(at),
                Output::Stop { why: crate::StopReason::Removed(_), .. } => {
                    self.replicas.remove(&at);
                }
                Output::Stop { why: reason, .. } => panic!("{at} stops: {reason}"),
                Output::Publish(_) | Output::Role { .. } => {}
            }
        }
    }

    fn is_slow(&self, at: NodeId) -> bool {
        self.slow_nodes.is_empty() || self.slow_nodes.contains(&at)
    }

    fn transmit(&mut self, from: NodeId, to: NodeId, frame: PeerFrame) {
        if let PeerBody::Piece(_) = &frame.body {
            if self.chunks.1 == 0 {
                return;
            }
            self.chunks = (self.chunks.0 + 1, self.chunks.1 - 1);
        }
        if self.link_latency.is_zero() {
            self.arrive(from, to, frame);
        } else {
            self.in_flight.push_back((self.now + self.link_latency, from, to, frame));
        }
    }

    fn arrive(&mut self, from: NodeId, to: NodeId, frame: PeerFrame) {
        if self.linked.contains(&(from, to)) && !self.drop_inbound.contains(&to) {
            self.input(to, Input::Peer { link: from, frame });
        }
    }

    /// Whether one node dials another: it does if its ledger lists either as a voter. A joining
    /// node dials all nodes, and a node that is dialed by an unknown ID dials back.
    fn dials(&self, from: NodeId, to: NodeId) -> bool {
        let members = self.replicas[&from].ledger().members();
        let is_voter = |id| members.get(id).is_some_and(|member| member.role == Role::Voter);
        let is_unpartitioned = !self.partitioned.contains(&from) && !self.partitioned.contains(&to);
        let is_known_peer = members.get(to).is_some() && (is_voter(from) || is_voter(to));
        let is_new = to >= members.next_id() && self.linked.contains(&(to, from));
        from != to && is_unpartitioned && (is_known_peer || is_new || members.iter().len() == 0)
    }

    fn connect(&mut self) {
        let ids: Vec<NodeId> = self.replicas.keys().copied().collect();
        for (from, to) in ids.iter().flat_map(|a| ids.iter().map(|b| (*a, *b))) {
            let was_linked = self.linked.contains(&(from, to)) || self.linked.contains(&(to, from));
            if self.dials(from, to) {
                self.linked.insert((from, to))
            } else {
                self.linked.remove(&(from, to))
            };
            let is_linked = self.linked.contains(&(from, to)) || self.linked.contains(&(to, from));
            for (at, peer) in [(from, to), (to, from)] {
                match (was_linked, is_linked) {
                    (false, true) => self.input(at, Input::PeerUp(peer)),
                    (true, false) => self.input(at, Input::PeerLost { peer, proven: false }),
                    _ => {}
                }
            }
        }
    }

    fn request(&mut self, at: u64, request: ReplicaRequest) -> u64 {
        self.last_request += 1;
        self.input(id(at), Input::Asked { client: 1, number: self.last_request, ask: request });
        self.deliver();
        self.last_request
    }

    fn write(&mut self, at: u64, write: WriteRequest) {
        let process = Incarnation::from_random(99);
        let request = RequestId { process, number: self.last_request + 1 };
        self.request(at, ReplicaRequest::Write(request, write));
    }

    fn change_members(&mut self, request: MemberRequest) {
        self.write(1, WriteRequest::Member(request));
        self.run(20);
    }

    fn has_response(&self, number: u64) -> bool {
        self.responses.iter().any(|(response_number, _)| *response_number == number)
    }

    fn is_leader(&self, number: u64) -> bool {
        self.replicas[&id(number)].status(self.now).leader == Some(id(number))
    }
}

/// Regression (simulator seeds 975 and 1453): learners do not connect to each other, so one that
/// missed the other's promotion and election could not respond to it.
#[test]
fn learner_responds_to_a_leader_whose_promotion_it_missed() {
    let mut cluster = Cluster::new(3, MS * 50);
    cluster.partitioned.insert(id(2));
    cluster.run(1000);
    cluster.change_members(MemberRequest::Promote { id: id(3) });
    cluster.run(100);
    cluster.request(1, ReplicaRequest::TransferQuorum(Some(id(3))));
    cluster.run(100);
    assert!(cluster.is_leader(3), "node 3 was promoted and leads");
    cluster.partitioned.clear();
    cluster.run(3000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(2), revision(3));
    let role = cluster.replicas[&id(2)].ledger().members().get(id(3)).map(|member| member.role);
    assert_eq!(role, Some(Role::Voter));
}

/// Regression (simulator seed 3657): one of three routes to the leader worked. With round-robin,
/// heartbeat responses always took it and append responses never did.
#[test]
fn learner_responds_to_a_new_leader_over_the_only_working_route() {
    let mut cluster = Cluster::new(5, MS * 50);
    cluster.partitioned.insert(id(2));
    cluster.run(1000);
    for voter in 3..=5 {
        cluster.change_members(MemberRequest::Promote { id: id(voter) });
        cluster.run(100);
    }
    cluster.request(1, ReplicaRequest::TransferQuorum(Some(id(5))));
    cluster.run(100);
    assert!(cluster.is_leader(5), "node 5 was promoted and leads");
    cluster.partitioned.clear();
    cluster.run(3000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(2), revision(5));
}

/// Every member that the voter knew is gone, and the quorum needs its vote.
#[test]
fn voter_responds_to_members_that_joined_while_it_was_partitioned() {
    let mut cluster = Cluster::with_settings(3, MS * 50, |_, config| config);
    cluster.partitioned.insert(id(2));
    for number in [4, 5] {
        cluster.join(number);
        cluster.run(1000);
    }
    for number in [3, 1] {
        cluster.write(4, WriteRequest::Member(MemberRequest::Remove { name: name(number) }));
        cluster.run(2000);
    }
    assert_eq!(cluster.replicas[&id(4)].voters, [2, 4, 5].map(id));
    cluster.partitioned = [1, 3, 5].map(id).into();
    cluster.run(3000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(2), revision(4));
    assert!(cluster.is_leader(2) || cluster.is_leader(4));
}

/// Regression (simulator seed 3483): a single voter that started with an unapplied membership
/// change slept until its timeout, mistook that for a stall, and so counted only one tick per
/// sleep.
#[test]
fn idle_single_voter_leads_after_its_election_timeout() {
    let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let start = |disk: &Restored, moment| {
        let now = Now { moment, wall: WallTime::default() };
        let config = Config::new(id(1), 1);
        Replica::start(config, disk.clone(), Some(founding.clone()), 1, now).expect("its own disk")
    };
    let mut disk = Restored::default();
    let mut moment = Moment::from_nanos(1_000_000_000);
    let mut replica = start(&disk, moment);
    let process = Incarnation::from_random(99);
    let ttl = Ttl::try_from(1000).expect("a ttl in range");
    let open = |number| {
        let session = SessionId { process, number };
        WriteRequest::Command(Command::OpenSession { session, ttl, supersedes: None })
    };
    let address = String::from("a:1");
    let second = name(2);
    let versions = Versions::SUPPORTED;
    let add = MemberRequest::Add { name: second, address, directory: 2, zone: None, versions };
    let add = WriteRequest::Member(add);
    // The later writes persist a commit index that covers the change.
    let writes = [add, open(1), open(2)];
    write_all(&mut replica, &mut disk, moment);
    for (number, write) in (1..).zip(writes) {
        let ask = ReplicaRequest::Write(RequestId { process, number }, write);
        let now = Now { moment, wall: WallTime::default() };
        replica.handle(Input::Asked { client: 1, number, ask }, now);
        write_all(&mut replica, &mut disk, moment);
    }
    assert!(replica.ledger().members().get(id(2)).is_some());
    for wakeup_delay in [Duration::ZERO, MS * 20] {
        let started_at = moment;
        let mut replica = start(&disk, moment);
        let is_leader = |replica: &Replica, now| replica.status(now).leader == Some(id(1));
        assert!(!is_leader(&replica, moment), "the membership change must be applied first");
        while !is_leader(&replica, moment) {
            write_all(&mut replica, &mut disk.clone(), moment);
            moment = replica.next_deadline() + wakeup_delay;
            replica.handle(Input::Tick, Now { moment, wall: WallTime::default() });
            let elapsed = moment.since(started_at);
            assert!(
                elapsed <= MS * 1100,
                "no leader after {elapsed:?}, woken {wakeup_delay:?} late"
            );
        }
    }
}

/// Persists the writes of a replica that has no peers.
fn write_all(replica: &mut Replica, disk: &mut Restored, moment: Moment) {
    while let Some(output) = replica.poll() {
        let Output::Persist(batch) = output else { continue };
        disk.hard_state = batch.hard_state.unwrap_or(disk.hard_state);
        // Keep the first snapshot: a later one would cover the membership change.
        disk.snapshot = disk.snapshot.take().or(batch.snapshot);
        disk.entries.extend(batch.entries);
        let now = Now { moment, wall: WallTime::default() };
        replica.handle(Input::Persisted(batch.number), now);
    }
}

/// Lets a single voter become leader while no write completes. Returns the numbers of the pending
/// writes.
fn lead_with_stalled_disk(replica: &mut Replica, moment: &mut Moment) -> Vec<u64> {
    let mut pending_batches = Vec::new();
    for _ in 0..100 {
        while let Some(output) = replica.poll() {
            match output {
                Output::Persist(batch) => pending_batches.push(batch.number),
                Output::Stop { why: reason, .. } => panic!("{reason}"),
                _ => {}
            }
        }
        *moment = *moment + MS * 20;
        replica.handle(Input::Tick, Now { moment: *moment, wall: WallTime::default() });
    }
    pending_batches
}

/// A TTL was extended and the holder knows, but the next leader has not applied that, and its first
/// write takes longer than the old TTL. It must not expire the lease.
#[test]
fn new_leader_expires_no_lease_before_applying_ttl_changes() {
    let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let mut disk = Restored::default();
    let mut moment = Moment::from_nanos(1_000_000_000);
    let start = |disk: &Restored, moment| {
        let now = Now { moment, wall: WallTime::default() };
        let config = Config::new(id(1), 1);
        Replica::start(config, disk.clone(), Some(founding.clone()), 1, now).expect("its own disk")
    };
    let mut replica = start(&disk, moment);
    write_all(&mut replica, &mut disk, moment);
    let session = SessionId { process: Incarnation::from_random(99), number: 1 };
    let ttl_from_ms = |ms| Ttl::try_from(ms).expect("a ttl in range");
    let short = ttl_from_ms(100);
    let long = ttl_from_ms(60_000);
    let commands = [
        Command::OpenSession { session, ttl: short, supersedes: None },
        Command::Retime { session, ttl: long, number: 1 },
    ];
    for (number, command) in (1..).zip(commands) {
        let request = RequestId { process: session.process, number };
        let ask = ReplicaRequest::Write(request, WriteRequest::Command(command));
        let now = Now { moment, wall: WallTime::default() };
        replica.handle(Input::Asked { client: 1, number, ask }, now);
        write_all(&mut replica, &mut disk, moment);
    }
    let ttl = |replica: &Replica| replica.ledger().session(session).map(|session| session.ttl());
    assert_eq!(ttl(&replica), Some(long));

    // After the restart all writes are slow, including the leader's first entry.
    let mut replica = start(&disk, moment);
    let pending_batches = lead_with_stalled_disk(&mut replica, &mut moment);
    let leader = replica.status(moment).leader;
    assert_eq!(
        (leader, ttl(&replica)),
        (Some(id(1)), Some(short)),
        "the node leads but still has the old TTL"
    );
    for number in pending_batches {
        replica.handle(Input::Persisted(number), Now { moment, wall: WallTime::default() });
    }
    write_all(&mut replica, &mut disk, moment);
    assert_eq!(ttl(&replica), Some(long));
}

/// Renewals arrive every quarter of the TTL. With a TTL of two heartbeat intervals, two renewals
/// would wait for the same heartbeat and the lease would expire in between.
#[test]
fn short_leases_are_renewed_without_waiting_for_a_heartbeat() {
    let heartbeat = MS * 50;
    for (lease, should_wait) in [(100, false), (350, false), (400, true), (1000, true)] {
        let mut cluster = Cluster::new(2, heartbeat);
        let ttl = Ttl::try_from(lease).expect("a ttl in range");
        let session = SessionId { process: Incarnation::from_random(7), number: 1 };
        let open = Command::OpenSession { session, ttl, supersedes: None };
        cluster.write(2, WriteRequest::Command(open));
        cluster.run(5);
        // Renew at many offsets between heartbeats. No renewal takes longer than one interval.
        for at in [1, 2] {
            let mut waited = 0;
            for _ in 0..20 {
                let renewal = cluster.request(at, ReplicaRequest::Confirm(vec![session]));
                while !cluster.has_response(renewal) {
                    cluster.run(1);
                    waited += 1;
                    assert!(waited <= 20 * 50, "a renewal waits for one heartbeat at most");
                }
                let found = cluster.responses.iter().find(|(number, _)| *number == renewal);
                let confirmed = ReplicaResponse::Confirmed { gone: Vec::new() };
                assert_eq!(found.map(|(_, response)| response), Some(&confirmed));
                cluster.run(7);
            }
            assert_eq!(waited > 0, should_wait, "a lease of {lease} ms, renewed at node {at}");
        }
    }
}
