//! Tests for transaction limits.

use super::{version::outcome, *};
use crate::{ForwardedWrite, decode, encode};
use tenure_core::ledger::{
    Outcome,
    records::{
        Condition, KeyRange, MAX_REQUEST_BYTES, MAX_STEPS, Operation, Property, Put, RecordRefusal,
        Relation, SessionBinding, Transaction,
    },
};

/// `count` nested transactions, each the only operation of its parent.
fn nested(count: usize) -> Transaction {
    (0..count).fold(Transaction::default(), |inner, _| Transaction {
        then: vec![Operation::Within(inner)],
        ..Transaction::default()
    })
}

/// Regression: forty levels could not be decoded from a snapshot, nor a few more from the log. All
/// nodes stopped, and none could restart.
#[test]
fn max_depth_transaction_decodes_everywhere_and_deeper_is_rejected() {
    let mut cluster = Cluster::new(2, MS * 50);
    cluster.run(5000);
    let write = |transaction| WriteRequest::Command(Command::Transact(transaction));
    let result = outcome(&mut cluster, 2, write(nested(MAX_STEPS)));
    assert!(matches!(result, Outcome::Transacted(_)), "{result:?}");
    // The ledger caches the response.
    let replica = &cluster.replicas[&id(2)];
    decode::<Ledger>(&encode(replica.ledger())).expect("a state");
    let request = RequestId { process: Incarnation::from_random(1), number: 1 };
    let forwarded =
        ForwardedWrite { request, at: WallTime::default(), write: write(nested(MAX_STEPS)) };
    let frame = replica.build_frame(id(1), PeerBody::Writes(vec![forwarded]), cluster.time());
    decode::<PeerFrame>(&encode(&frame)).expect("a frame");

    // The branch that is too deep would not even run.
    let otherwise = vec![Operation::Within(nested(MAX_STEPS))];
    let deeper = Transaction { otherwise, ..Transaction::default() };
    let refused = Outcome::NotTransacted(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 });
    assert_eq!(outcome(&mut cluster, 2, write(deeper)), refused);
}

/// Regression: a transaction of any size was appended to the log, and only then rejected by every
/// node.
#[test]
fn oversized_transaction_is_rejected_before_the_log() {
    let mut cluster = Cluster::new(2, MS * 50);
    cluster.run(5000);
    let value = Some(vec![0_u8; MAX_REQUEST_BYTES].into());
    let put = Put { key: "a".into(), value, session: SessionBinding::Nothing, prev_kv: false };
    let otherwise = vec![Operation::Put(put)];
    let write = Command::Transact(Transaction { otherwise, ..Transaction::default() });
    cluster.write(2, WriteRequest::Command(write));
    let Some((_, ReplicaResponse::Outcome(Outcome::NotTransacted(refusal)))) =
        cluster.responses.last()
    else {
        panic!("{:?}", cluster.responses.last())
    };
    assert!(refusal.to_string().contains("at most 4194304"), "{refusal}");
}

/// Regression: every node compared each condition with every record, and stalled meanwhile.
#[test]
fn too_many_conditions_are_rejected_before_the_log() {
    let mut cluster = Cluster::new(2, MS * 50);
    cluster.run(5000);
    let with_conditions = |count| {
        let condition = Condition::Record {
            keys: KeyRange::with_prefix(b""),
            target: Property::Version(0),
            result: Relation::Equal,
        };
        Transaction { conditions: vec![condition; count], ..Transaction::default() }
    };
    let write = |transaction| WriteRequest::Command(Command::Transact(transaction));
    let result = outcome(&mut cluster, 2, write(with_conditions(MAX_STEPS)));
    assert!(matches!(result, Outcome::Transacted(_)), "{result:?}");
    let then = vec![Operation::Within(with_conditions(MAX_STEPS))];
    let refused = Outcome::NotTransacted(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 });
    let too_many = Transaction { then, ..with_conditions(1) };
    assert_eq!(outcome(&mut cluster, 2, write(too_many)), refused);
}
