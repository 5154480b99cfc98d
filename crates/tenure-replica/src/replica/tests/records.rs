//! Transactions that are too much for a node.

use super::{version::outcome, *};
use crate::{NamedWish, decode, encode};
use tenure_core::ledger::{
    Outcome,
    records::{
        Bound, Condition, Keys, MAX_SENT, MAX_STEPS, Operation, Property, Put, RecordRefusal,
        Relation, Transaction,
    },
};

/// So many within another one, each the only step of the one around it.
fn nested(many: usize) -> Transaction {
    (0..many).fold(Transaction::default(), |inner, _| Transaction {
        then: vec![Operation::Within(inner)],
        ..Transaction::default()
    })
}

/// No node could read forty of them in a snapshot, or a few more in the log: all stopped, and none
/// could start again.
#[test]
fn the_deepest_transaction_is_read_wherever_it_goes_and_a_deeper_one_goes_nowhere() {
    let mut cluster = Cluster::new(2, MS * 50);
    cluster.run(5000);
    let wish = |transaction| Wish::Command(Command::Transact(transaction));
    let done = outcome(&mut cluster, 2, wish(nested(MAX_STEPS)));
    assert!(matches!(done, Outcome::Transacted(_)), "{done:?}");
    // The answer is remembered there.
    let replica = &cluster.replicas[&id(2)];
    decode::<Ledger>(&encode(replica.ledger())).expect("a state");
    let request = RequestId { process: Incarnation::from_random(1), number: 1 };
    let named = NamedWish { request, at: WallTime::default(), wish: wish(nested(MAX_STEPS)) };
    let frame = replica.frame(id(1), PeerBody::Wishes(vec![named]), cluster.time());
    decode::<PeerFrame>(&encode(&frame)).expect("a frame");

    // Nothing of it would be carried out.
    let otherwise = vec![Operation::Within(nested(MAX_STEPS))];
    let deeper = Transaction { otherwise, ..Transaction::default() };
    let refused = Outcome::NotTransacted(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 });
    assert_eq!(outcome(&mut cluster, 2, wish(deeper)), refused);
}

/// Regression: a transaction went into the log however long it was, and every node refused it then.
#[test]
fn a_transaction_that_is_far_too_long_is_refused_where_it_is_asked_for() {
    let mut cluster = Cluster::new(2, MS * 50);
    cluster.run(5000);
    let value = Some(vec![0_u8; MAX_SENT].into());
    let put = Put { key: "a".into(), value, session: Bound::Nothing, tell: false };
    let otherwise = vec![Operation::Put(put)];
    let wish = Command::Transact(Transaction { otherwise, ..Transaction::default() });
    cluster.wish(2, Wish::Command(wish));
    let Some((_, Answer::Outcome(Outcome::NotTransacted(refusal)))) = cluster.answers.last() else {
        panic!("{:?}", cluster.answers.last())
    };
    assert!(refusal.to_string().contains("at most 4194304"), "{refusal}");
}

/// Every node compared them all, each with every record, and nothing else happened meanwhile.
#[test]
fn very_many_conditions_are_refused_where_they_are_asked_for() {
    let mut cluster = Cluster::new(2, MS * 50);
    cluster.run(5000);
    let with = |many| {
        let condition = Condition::Record {
            keys: Keys::beginning_with(b""),
            with: Property::Version(0),
            is: Relation::Equal,
        };
        Transaction { conditions: vec![condition; many], ..Transaction::default() }
    };
    let wish = |transaction| Wish::Command(Command::Transact(transaction));
    let done = outcome(&mut cluster, 2, wish(with(MAX_STEPS)));
    assert!(matches!(done, Outcome::Transacted(_)), "{done:?}");
    let then = vec![Operation::Within(with(MAX_STEPS))];
    let refused = Outcome::NotTransacted(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 });
    let more = Transaction { then, ..with(1) };
    assert_eq!(outcome(&mut cluster, 2, wish(more)), refused);
}
