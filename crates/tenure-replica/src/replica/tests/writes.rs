//! Tests for retried and large writes.

use super::*;
use crate::encode;
use tenure_core::{
    ElectionName,
    ledger::records::{Operation, Put, SessionBinding, Transaction},
};

/// Regression: with slow disks half of the log was duplicates, which slowed them further.
#[test]
fn retry_of_an_uncommitted_write_is_not_appended_again() {
    let mut cluster = Cluster::new(2, MS * 50);
    cluster.run(5000);
    let last_index = |cluster: &Cluster| cluster.replicas[&id(1)].status(cluster.now).last_index;
    let before = last_index(&cluster);
    cluster.fsync_latency = MS * 1000;
    let election = ElectionName::new("x").expect("a name of letters");
    cluster.write(2, WriteRequest::Command(Command::Pause { election }));
    // Node 2 retries in the meantime.
    cluster.run(900);
    assert_eq!(last_index(&cluster), before + 1);
    cluster.run(3000);
    assert!(cluster.has_response(cluster.last_request));
}

/// Regression: heartbeats queued behind 32 MB of entries, and frames that overflowed the
/// connection's queue were dropped, so everything was resent.
#[test]
fn bytes_in_flight_to_an_unresponsive_follower_are_bounded() {
    let mut cluster = Cluster::new(2, MS * 50);
    cluster.run(5000);
    let mut now = cluster.time();
    let mut sent_bytes = 0;
    let leader = cluster.replicas.get_mut(&id(1)).expect("it runs");
    for number in 0..100 {
        now.moment = now.moment + MS * 5;
        let value = Some(vec![0_u8; 200 << 10].into());
        let put = Put { key: "a".into(), value, session: SessionBinding::Nothing, prev_kv: false };
        let transaction = Transaction { then: vec![Operation::Put(put)], ..Transaction::default() };
        let request = RequestId { process: Incarnation::from_random(1), number };
        let ask =
            ReplicaRequest::Write(request, WriteRequest::Command(Command::Transact(transaction)));
        leader.handle(Input::Asked { client: 1, number, ask }, now);
        while let Some(output) = leader.poll() {
            match output {
                Output::Persist(batch) => leader.handle(Input::Persisted(batch.number), now),
                Output::Send { frame, .. } => sent_bytes += encode(&frame).len(),
                _ => {}
            }
        }
    }
    assert!((1 << 20..12 << 20).contains(&sent_bytes), "{sent_bytes} bytes");
}
