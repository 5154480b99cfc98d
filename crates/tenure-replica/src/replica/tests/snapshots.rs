//! Tests for encoding and transferring snapshots.

use super::*;
use crate::{DecodedSnapshot, Membership, PendingSnapshot, RaftMessage, Snapshot};

/// A single voter with a disk. The test decides when its snapshots are encoded.
struct SingleVoter {
    replica: Replica,
    now: Moment,
    pending_snapshots: Vec<PendingSnapshot>,
    disk: Restored,
    last_request: u64,
}

fn config() -> Config {
    Config { snapshot_every: 10, log_tail: 0, ..Config::new(id(1), 1) }
}

fn at(moment: Moment) -> Now {
    Now { moment, wall: WallTime::default() }
}

impl SingleVoter {
    fn new() -> Self {
        let now = Moment::from_nanos(1_000_000_000);
        let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
        let replica = Replica::start(config(), Restored::default(), Some(founding), 1, at(now));
        let replica = replica.expect("an empty disk");
        let disk = Restored::default();
        let mut voter = Self { replica, now, pending_snapshots: Vec::new(), disk, last_request: 0 };
        voter.drain();
        voter
    }

    fn input(&mut self, input: Input) {
        self.replica.handle(input, at(self.now));
        self.drain();
    }

    fn drain(&mut self) {
        while let Some(output) = self.replica.poll() {
            match output {
                Output::Persist(batch) => {
                    let number = batch.number;
                    self.disk.apply(batch);
                    self.replica.handle(Input::Persisted(number), at(self.now));
                }
                Output::Encode(snapshot) => self.pending_snapshots.push(*snapshot),
                _ => {}
            }
        }
    }

    fn open_sessions(&mut self, count: u64) {
        for _ in 0..count {
            self.last_request += 1;
            let process = Incarnation::from_random(self.last_request);
            let session = SessionId { process, number: 1 };
            let ttl = Ttl::new(Duration::from_secs(1)).expect("in range");
            let write =
                WriteRequest::Command(Command::OpenSession { session, ttl, supersedes: None });
            let ask = ReplicaRequest::Write(RequestId { process, number: 1 }, write);
            self.input(Input::Asked { client: 1, number: self.last_request, ask });
        }
    }
}

/// Without this limit, a replica whose writes outpace encoding would do little but take snapshots.
#[test]
fn one_snapshot_is_encoded_at_a_time_and_the_log_after_it_stays() {
    let mut voter = SingleVoter::new();
    voter.open_sessions(100);
    assert_eq!(voter.pending_snapshots.len(), 1);
    let snapshot = voter.pending_snapshots.remove(0).encode();
    let index = snapshot.index;
    voter.input(Input::Encoded(snapshot));
    let on_disk = voter.disk.snapshot.as_ref().expect("the snapshot is on disk");
    assert_eq!((on_disk.index, voter.disk.entries[0].index), (index, index + 1));
    // The entries applied in the meantime trigger the next snapshot.
    assert_eq!(voter.pending_snapshots.len(), 1);
    let restarted = Replica::start(config(), voter.disk.clone(), None, 2, at(voter.now));
    let mut restarted = restarted.expect("what was written can be read");
    while restarted.poll().is_some() {}
    assert_eq!(restarted.ledger().sessions().count(), 100);
}

/// Chunks of 100 bytes. All nodes support version 2.
fn small_chunks(_: u64, config: Config) -> Config {
    Config { voters: 1, snapshot_every: 10, log_tail: 0, piece: 100, ..config }
}

/// A node that is disconnected mid-transfer gets only the rest, while the cluster keeps writing.
#[test]
fn chunked_snapshot_resumes_after_a_disconnect() {
    let mut cluster = Cluster::with_settings(2, MS * 50, small_chunks);
    cluster.run(3000);
    let version = cluster.replicas[&id(1)].ledger().version();
    assert!(version >= 2, "{version}");
    cluster.partitioned.insert(id(2));
    cluster.run(2000);
    for number in 1..=50 {
        let process = Incarnation::from_random(number);
        let session = SessionId { process, number: 1 };
        let ttl = Ttl::new(Duration::from_secs(60)).expect("in range");
        let open = Command::OpenSession { session, ttl, supersedes: None };
        cluster.write(1, WriteRequest::Command(open));
    }
    let progress =
        |cluster: &Cluster| cluster.replicas[&id(1)].status(cluster.now).peers[0].snapshot;
    let sessions = |cluster: &Cluster| cluster.replicas[&id(2)].ledger().sessions().count();
    cluster.chunks = (0, 20);
    cluster.partitioned.clear();
    cluster.run(200);
    let partial = progress(&cluster).expect("a transfer is in progress");
    assert!(partial.received == 2000 && partial.total > 4000, "{partial:?}");
    // Disconnect briefly while the cluster keeps writing, so that there is a newer snapshot.
    cluster.partitioned.insert(id(2));
    cluster.run(300);
    for _ in 0..30 {
        let election = tenure_core::ElectionName::new("x").expect("a name");
        let pause = Command::Pause { election };
        cluster.write(1, WriteRequest::Command(pause));
    }
    assert_eq!(sessions(&cluster), 0);
    cluster.chunks = (0, u32::MAX);
    cluster.partitioned.clear();
    cluster.run(3000);
    assert_eq!((sessions(&cluster), progress(&cluster)), (50, None));
    let remaining_chunks = (partial.total - partial.received).div_ceil(100);
    // Chunks in flight at the disconnect are resent.
    assert!(
        u64::from(cluster.chunks.0) <= remaining_chunks + 8,
        "{:?} after {partial:?}",
        cluster.chunks
    );
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(1), revision(2));
}

/// Regression: a decoded snapshot stayed in memory until the next one arrived, possibly forever.
#[test]
fn obsolete_decoded_snapshot_is_dropped() {
    let mut cluster = Cluster::new(2, MS * 50);
    let term = cluster.replicas[&id(1)].status(cluster.now).term;
    let membership = Membership { voters: vec![id(1)], learners: vec![id(2)] };
    let snapshot = Snapshot { index: 1, term: 1, membership, data: Vec::new().into() };
    let message = RaftMessage::with_snapshot(id(1), id(2), term, snapshot);
    let decoded = DecodedSnapshot { message, ledger: Ok(Ledger::default()) };
    cluster.input(id(2), Input::Opened(Box::new(decoded)));
    assert!(cluster.replicas[&id(2)].decoded_snapshot.is_none());
    cluster.deliver();
}
