//! A real replica and its voter, with a disk and a network that have no latency.

use std::{mem, time::Duration};

use tenure_core::{
    Moment, RequestId,
    ledger::{Ledger, Members, Versions},
};
use tenure_protocol::{
    server::{ClientRegistry, FrameSink, Voter},
    wire::{ClientFrame, ClientRequest, Interest, NodeFrame},
};
use tenure_replica::{
    Config, HardState, Input, Now, Output, PeerFrame, RecoveredState, Replica, ReplicaRequest,
    Restored, Snapshot, StartError, WriteRequest,
};

use crate::corpus::{self, PROCESS, WALL_TIME, node_id};

/// The only voter. A new replica of it is the quorum leader at once.
pub(crate) const LEADER: u64 = 1;
pub(crate) const LEARNER: u64 = 2;

/// The ids of the clients.
pub(crate) const PROCESS_CLIENT: u64 = 1;
pub(crate) const RELAY_CLIENT: u64 = 2;
const WATCHER_CLIENT: u64 = 3;

#[derive(Default)]
pub(crate) struct Outbox(pub(crate) Vec<NodeFrame>);

impl FrameSink for Outbox {
    fn send(&mut self, _client: u64, frame: NodeFrame) {
        self.0.push(frame);
    }

    fn is_busy(&self, _client: u64) -> bool {
        false
    }
}

pub(crate) struct Node {
    pub(crate) replica: Replica,
    pub(crate) voter: Voter<Outbox>,
    pub(crate) disk: Restored,
    peer_frames: Vec<PeerFrame>,
    now: Now,
    has_stopped: bool,
}

impl Node {
    pub(crate) fn start(id: u64, disk: Restored) -> Result<Self, StartError> {
        let is_founder = id == LEADER && disk.snapshot.is_none();
        let founders = [("n1".parse().unwrap(), String::from("n1:7001"))];
        let founding = is_founder.then(|| Ledger::new(Members::founding(founders)));
        let config = Config { voters: 1, ..Config::new(node_id(id), id) };
        let now = Now { moment: Moment::from_nanos(1 << 40), wall: WALL_TIME };
        let replica = Replica::start(config, disk.clone(), founding, id, now)?;
        let mut voter = Voter::new(ClientRegistry::new(Outbox::default()), corpus::TTL);
        voter.client_up(PROCESS_CLIENT, PROCESS, None);
        voter.client_up(RELAY_CLIENT, PROCESS, Some(node_id(9)));
        voter.client_up(WATCHER_CLIENT, PROCESS, None);
        let mut node =
            Self { replica, voter, disk, peer_frames: Vec::new(), now, has_stopped: false };
        node.handle(Input::PeerUp(node_id(LEADER + LEARNER - id)));
        let prefix = Some(String::new());
        let request =
            ClientRequest::Subscribe { elections: Vec::new(), prefix, interest: Interest::Records };
        node.on_client_frame(WATCHER_CLIENT, ClientFrame { number: 1, request });
        Ok(node)
    }

    /// Passes an input to the replica, and performs all outputs.
    pub(crate) fn handle(&mut self, input: Input) {
        if self.has_stopped {
            return;
        }
        let now = self.now;
        self.replica.handle(input, now);
        while let Some(output) = self.replica.poll() {
            match output {
                Output::Persist(batch) => {
                    let number = batch.number;
                    self.disk.apply(batch);
                    self.replica.handle(Input::Persisted(number), now);
                }
                Output::Encode(pending) => {
                    self.replica.handle(Input::Encoded(pending.encode()), now);
                }
                Output::Open(transfer) => {
                    self.replica.handle(Input::Opened(Box::new(transfer.open())), now);
                }
                Output::Send { frame, .. } => self.peer_frames.push(frame),
                Output::Publish(events) => self.voter.published(&self.replica, &events, now),
                Output::Reply { client, number, answer } => {
                    let request = (client, number);
                    self.voter.on_replica_response(&self.replica, request, answer, now.moment);
                }
                Output::Stop { .. } => return self.has_stopped = true,
                _ => {}
            }
        }
        self.voter.flush(&self.replica, now.moment);
    }

    pub(crate) fn on_client_frame(&mut self, client: u64, frame: ClientFrame) {
        self.voter.on_request(&mut self.replica, client, frame, self.now);
        self.handle(Input::Tick);
    }

    /// Submits a write request without authorization.
    pub(crate) fn write(&mut self, number: u64, write: WriteRequest) {
        let ask = ReplicaRequest::Write(RequestId { process: PROCESS, number }, write);
        self.handle(Input::Asked { client: 0, number, ask });
    }

    pub(crate) fn advance(&mut self, duration: Duration) {
        self.now.moment = self.now.moment + duration;
        self.handle(Input::Tick);
    }
}

/// Runs both nodes for a while. Returns the frames that they exchanged.
pub(crate) fn exchange(
    leader: &mut Node,
    learner: &mut Node,
    duration: Duration,
) -> Vec<PeerFrame> {
    const STEP: Duration = Duration::from_millis(10);
    let mut frames = Vec::new();
    for _ in 0..duration.as_millis() / STEP.as_millis() {
        leader.advance(STEP);
        learner.advance(STEP);
        let sent = [mem::take(&mut leader.peer_frames), mem::take(&mut learner.peer_frames)];
        for frame in sent.concat() {
            frames.push(frame.clone());
            let receiver = if frame.to == node_id(LEADER) { &mut *leader } else { &mut *learner };
            receiver.handle(Input::Peer { link: frame.from, frame });
        }
    }
    frames
}

/// The state of a cluster of the newest version after [`corpus::setup_commands`].
pub(crate) fn initial_state() -> RecoveredState {
    let mut leader = Node::start(LEADER, Restored::default()).unwrap();
    let mut learner = Node::start(LEARNER, Restored::default()).unwrap();
    leader.write(1, corpus::join(LEARNER));
    exchange(&mut leader, &mut learner, Duration::from_secs(3));
    assert_eq!(leader.replica.ledger().version(), Versions::SUPPORTED.max);
    for (number, command) in (2..).zip(corpus::setup_commands()) {
        leader.write(number, WriteRequest::Command(command));
    }
    RecoveredState::read(leader.disk).unwrap()
}

/// A disk that holds only this snapshot.
pub(crate) fn disk_with(snapshot: &Snapshot) -> Restored {
    let hard_state = HardState { term: snapshot.term, vote: None, commit: snapshot.index };
    Restored { hard_state, snapshot: Some(snapshot.clone()), entries: Vec::new() }
}
