//! Tests of records against a reference model.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, NodeName, RequestId, Revision, SessionId, Token, Value,
    WallTime,
    ledger::{
        Command, Ledger, Members, Outcome, Precedence, SessionEnd,
        records::{
            Blob, Change, ChangeCursor, Condition, KeyRange, Operation, OperationResult, Property,
            Put, Query, RangeEnd, RecordRefusal, Relation, SessionBinding, SortBy, Transaction,
            TransactionResult,
        },
    },
    timing::Ttl,
};

/// The model: each key's creation revision, modification revision, version, value and lease.
type State = BTreeMap<u8, (Revision, Revision, u64, u8, Option<u64>)>;

#[derive(Debug, Clone)]
enum Op {
    Open(u64),
    Close(u64),
    Put {
        key: u8,
        value: u8,
        lease: Option<u64>,
    },
    Delete {
        from: u8,
        to: u8,
    },
    /// Writes `key` if the guard key has the creation revision that the model expects or, with
    /// `if_absent`, if the guard key does not exist.
    ConditionalPut {
        key: u8,
        guard_key: u8,
        if_absent: bool,
    },
    /// Retries the last request.
    Retry,
    /// Serializes and deserializes the ledger.
    Restart,
}

fn op() -> impl Strategy<Value = Op> {
    let key = || 0..6_u8;
    let lease = || 1..4_u64;
    prop_oneof![
        2 => lease().prop_map(Op::Open),
        1 => lease().prop_map(Op::Close),
        6 => (key(), any::<u8>(), proptest::option::of(lease()))
            .prop_map(|(key, value, lease)| Op::Put { key, value, lease }),
        2 => (key(), key()).prop_map(|(from, to)| Op::Delete { from, to }),
        2 => (key(), key(), any::<bool>())
            .prop_map(|(key, guard_key, if_absent)| Op::ConditionalPut { key, guard_key, if_absent }),
        1 => Just(Op::Retry),
        1 => Just(Op::Restart),
    ]
}

fn blob(byte: u8) -> Blob {
    Blob::from(&[byte][..])
}

fn put(key: u8, value: u8, lease: Option<u64>) -> Operation {
    let session =
        lease.map_or(SessionBinding::Nothing, |lease| SessionBinding::To(SessionId::lease(lease)));
    Operation::Put(Put { key: blob(key), value: Some(blob(value)), session, prev_kv: true })
}

fn transaction(then: Vec<Operation>) -> Transaction {
    Transaction { then, ..Transaction::default() }
}

fn command(op: &Op, state: &State) -> Option<Command> {
    Some(match op {
        Op::Open(lease) => {
            let session = SessionId::lease(*lease);
            let ttl = Ttl::try_from(1000).unwrap();
            Command::OpenSession { session, ttl, supersedes: None }
        }
        Op::Close(lease) => {
            let session = SessionId::lease(*lease);
            Command::CloseSession { session, reason: SessionEnd::Closed }
        }
        Op::Put { key, value, lease } => {
            Command::Transact(transaction(vec![put(*key, *value, *lease)]))
        }
        Op::Delete { from, to } => {
            let keys = KeyRange { first: blob(*from), end: RangeEnd::Below(blob(*to)) };
            Command::Transact(transaction(vec![Operation::Delete { keys, prev_kv: true }]))
        }
        Op::ConditionalPut { key, guard_key, if_absent } => {
            let created = state.get(guard_key).map_or(Revision::default(), |item| item.0);
            let created = if *if_absent { Revision::default() } else { created };
            let condition = Condition::Record {
                keys: KeyRange::one(blob(*guard_key)),
                target: Property::Created(created),
                result: Relation::Equal,
            };
            Command::Transact(Transaction {
                conditions: vec![condition],
                then: vec![
                    put(*key, 1, None),
                    Operation::Read(Query::of(KeyRange::one(blob(*key)))),
                ],
                otherwise: vec![Operation::Read(Query::of(KeyRange::one(blob(*guard_key))))],
            })
        }
        Op::Retry | Op::Restart => return None,
    })
}

/// The model's state after an operation.
fn expected(op: &Op, state: &State, open: &mut Vec<u64>, now: Revision) -> State {
    let mut next = state.clone();
    let write = |next: &mut State, key: u8, value: u8, lease: Option<u64>| {
        let old = state.get(&key);
        let created = old.map_or(now, |old| old.0);
        next.insert(key, (created, now, old.map_or(0, |old| old.2) + 1, value, lease));
    };
    match op {
        Op::Open(lease) if !open.contains(lease) => open.push(*lease),
        Op::Close(lease) => {
            open.retain(|item| item != lease);
            next.retain(|_, record| record.4 != Some(*lease));
        }
        Op::Put { key, value, lease } if lease.is_none_or(|lease| open.contains(&lease)) => {
            write(&mut next, *key, *value, *lease);
        }
        Op::Delete { from, to } => next.retain(|key, _| !(*from..*to).contains(key)),
        Op::ConditionalPut { key, guard_key, if_absent }
            if !if_absent || !state.contains_key(guard_key) =>
        {
            write(&mut next, *key, 1, None);
        }
        _ => {}
    }
    next
}

fn state_of(ledger: &Ledger) -> State {
    let keys = KeyRange { first: Blob::default(), end: RangeEnd::Open };
    let found = ledger.records().find(&Query::of(keys));
    let records = found.records.into_iter().map(|entry| {
        let record = entry.record;
        let lease = record.session.map(|session| session.process.get());
        (entry.key[0], (record.created, record.changed, record.version, record.value[0], lease))
    });
    records.collect()
}

/// Rebuilds the state that `state_of` returns from the changes that a watcher received.
fn apply_changes(state: &mut State, changes: Vec<Change>) {
    for Change { key, record, .. } in changes {
        match record {
            None => _ = state.remove(&key[0]),
            Some(record) => {
                let lease = record.session.map(|session| session.process.get());
                let value = record.value[0];
                state
                    .insert(key[0], (record.created, record.changed, record.version, value, lease));
            }
        }
    }
}

fn request(number: u64) -> RequestId {
    RequestId { process: Incarnation::from_random(9), number }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Records match the model across retries and restarts. A watcher that polls occasionally
    /// receives every change once, in order, and ends with the same records.
    #[test]
    fn records_match_the_model(ops in proptest::collection::vec((op(), any::<bool>()), 1..80)) {
        let mut ledger = Ledger::default();
        let mut state = State::new();
        let mut open = Vec::new();
        let mut watcher_state = State::new();
        let mut next = 0;
        let mut received = Vec::<(Revision, Blob)>::new();
        let mut last: Option<(u64, Command, Outcome)> = None;
        for (number, (op, polls)) in ops.into_iter().enumerate() {
            let before = ledger.revision();
            match (&op, command(&op, &state)) {
                (Op::Restart, _) => {
                    let json = serde_json::to_string(&ledger).expect("serializes");
                    let read: Ledger = serde_json::from_str(&json).expect("deserializes");
                    prop_assert_eq!(&read, &ledger);
                    ledger = read;
                }
                (_, Some(command)) => {
                    let number = number as u64 + 1;
                    let at = WallTime::default();
                    let applied = ledger.apply(Some(request(number)), at, command.clone());
                    // All changes of a command share one revision, which the response reports.
                    state = expected(&op, &state, &mut open, ledger.revision());
                    if let Outcome::Transacted(transacted) = &applied.outcome {
                        prop_assert_eq!(transacted.revision, ledger.revision());
                        prop_assert!(ledger.revision().get() - before.get() <= 1);
                    }
                    last = Some((number, command, applied.outcome));
                }
                _ => if let Some((number, command, outcome)) = &last {
                    let at = WallTime::default();
                    let retried = ledger.apply(Some(request(*number)), at, command.clone());
                    prop_assert_eq!(&retried.outcome, outcome);
                    prop_assert!(retried.events.is_empty());
                }
            }
            prop_assert_eq!(&state_of(&ledger), &state, "after {:?}", op);
            if polls {
                let changed = ledger.records().since(ChangeCursor::Number(next)).expect("not compacted");
                next = changed.next;
                received.extend(changed.changes.iter().map(|item| (item.revision, item.key.clone())));
                apply_changes(&mut watcher_state, changed.changes);
                prop_assert_eq!(&watcher_state, &state);
            }
        }
        prop_assert!(received.is_sorted_by(|one, next| one.0 <= next.0 && one != next));
    }
}

struct Fixture {
    ledger: Ledger,
    last_request: u64,
}

impl Fixture {
    fn new() -> Self {
        Self { ledger: Ledger::default(), last_request: 0 }
    }

    fn submit(&mut self, command: Command) -> Outcome {
        self.last_request += 1;
        self.ledger.apply(Some(request(self.last_request)), WallTime::default(), command).outcome
    }

    fn transact(&mut self, then: Vec<Operation>) -> Result<TransactionResult, RecordRefusal> {
        match self.submit(Command::Transact(transaction(then))) {
            Outcome::Transacted(item) => Ok(item.done.expect("a full result")),
            Outcome::NotTransacted(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    fn open(&mut self, lease: u64) {
        let session = SessionId::lease(lease);
        let ttl = Ttl::try_from(1000).unwrap();
        let opened = self.submit(Command::OpenSession { session, ttl, supersedes: None });
        assert_eq!(opened, Outcome::Done);
    }
}

fn plain_put(key: &str, value: Vec<u8>) -> Operation {
    let key = Blob::from(key);
    let value = Some(Blob::from(value));
    Operation::Put(Put { key, value, session: SessionBinding::Nothing, prev_kv: false })
}

#[test]
fn oversized_transaction_is_refused_atomically_with_reason() {
    let mut fixture = Fixture::new();
    let too_long = fixture.transact(vec![plain_put("a", vec![1]), plain_put("b", vec![0; 65_537])]);
    let Err(RecordRefusal::TooLong { length: 65_537, .. }) = too_long else {
        panic!("{too_long:?}");
    };
    assert!(fixture.ledger.records().is_empty());
    let mut full = Ok(());
    for number in 0..2000 {
        full =
            fixture.transact(vec![plain_put(&format!("k{number}"), vec![0; 65_000])]).map(|_| ());
        if full.is_err() {
            break;
        }
    }
    assert!(matches!(full, Err(RecordRefusal::Full { .. })), "{full:?}");
    assert!(fixture.ledger.records().bytes() <= 64 << 20);
    // Existing records can still be shrunk or deleted.
    fixture.transact(vec![plain_put("k0", vec![1])]).expect("shrinking is allowed");
    let keys = KeyRange::with_prefix(b"k");
    let deleted =
        fixture.transact(vec![Operation::Delete { keys, prev_kv: false }]).expect("deleted");
    assert!(
        matches!(deleted.steps[..], [OperationResult::Deleted { count: 1000.., .. }]),
        "{deleted:?}"
    );
    assert_eq!(fixture.ledger.records().bytes(), 0);
    let duplicate_put = fixture.transact(vec![plain_put("a", vec![1]), plain_put("a", vec![2])]);
    assert!(matches!(duplicate_put, Err(RecordRefusal::Twice { .. })), "{duplicate_put:?}");
}

#[test]
fn sort_ties_are_broken_by_key() {
    let mut fixture = Fixture::new();
    fixture.transact(["a", "b", "c"].map(|key| plain_put(key, vec![1])).to_vec()).expect("written");
    fixture.transact(vec![plain_put("b", vec![2])]).expect("written");
    for (by, descending, expected) in [
        (SortBy::Key, true, ["c", "b", "a"]),
        (SortBy::Created, true, ["a", "b", "c"]),
        (SortBy::Version, true, ["b", "a", "c"]),
        (SortBy::Version, false, ["a", "c", "b"]),
    ] {
        let query = Query { by, descending, ..Query::of(KeyRange::with_prefix(b"")) };
        let found = fixture.ledger.records().find(&query).records;
        let keys: Vec<_> = found.into_iter().map(|entry| entry.key).collect();
        assert_eq!(keys, expected.map(Blob::from), "{by:?}, descending: {descending}");
    }
}

#[test]
fn polling_compacted_changes_fails() {
    let mut fixture = Fixture::new();
    for number in 0..10_100_u32 {
        fixture.transact(vec![plain_put("a", number.to_be_bytes().to_vec())]).expect("written");
    }
    let records = fixture.ledger.records();
    let compacted =
        records.since(ChangeCursor::Revision(Revision::new(50))).expect_err("compacted");
    let changed = records.since(ChangeCursor::Revision(compacted.first)).expect("not compacted");
    assert_eq!(changed.changes[0].revision, compacted.first);
    assert!(records.since(ChangeCursor::Number(0)).is_err());
    assert!(records.since(ChangeCursor::Number(changed.next)).is_ok());
}

/// Regression: a node could not send a revision larger than the message size limit, so record
/// watchers received nothing until it was compacted.
#[test]
fn oversized_revision_is_returned_in_parts() {
    const MAX_BYTES: usize = 200_000;
    let mut fixture = Fixture::new();
    for number in 0..100 {
        let written = vec![plain_put(&format!("k{number:02}"), vec![0; 10_000])];
        fixture.transact(written).expect("written");
    }
    let first_change = fixture.ledger.records().next_change();
    let keys = KeyRange::with_prefix(b"k");
    fixture.transact(vec![Operation::Delete { keys, prev_kv: false }]).expect("deleted");
    let records = fixture.ledger.records();
    let poll = |next, keys| {
        records.since_within(ChangeCursor::Number(next), keys, MAX_BYTES).expect("not compacted")
    };
    // The revisions before it are returned whole.
    let (before, has_more) = poll(first_change - 2, None);
    assert_eq!((before.changes.len(), before.next, has_more), (2, first_change, false));
    let mut next = first_change;
    let mut received = Vec::new();
    let mut parts = 0;
    loop {
        let (part, has_more) = poll(next, None);
        assert!(part.changes.iter().map(Change::max_bytes).sum::<usize>() <= MAX_BYTES);
        received.extend(part.changes);
        (next, parts) = (part.next, parts + 1);
        if !has_more {
            break;
        }
    }
    assert_eq!(parts, 6);
    assert_eq!(records.since(ChangeCursor::Number(first_change)).expect("known").changes, received);
    let subset = KeyRange::with_prefix(b"k5");
    let (changed, has_more) = poll(first_change, Some(&subset));
    assert_eq!((changed.changes.len(), changed.next, has_more), (10, next, false));
}

#[test]
fn very_late_duplicate_is_not_applied_again() {
    let mut fixture = Fixture::new();
    for number in 0..5000_u32 {
        fixture.transact(vec![plain_put("a", number.to_be_bytes().to_vec())]).expect("written");
    }
    let first = Command::Transact(transaction(vec![plain_put("a", vec![0; 4])]));
    let retried = fixture.ledger.apply(Some(request(1)), WallTime::default(), first);
    assert_eq!(retried.outcome, Outcome::NotTransacted(RecordRefusal::Overtaken));
    assert_eq!(
        fixture.ledger.records().get(b"a").expect("the record exists").value[..],
        4999_u32.to_be_bytes()
    );
}

#[test]
fn an_election_led_by_a_lease_is_a_record_that_a_transaction_can_compare() {
    let mut fixture = Fixture::new();
    let name = ElectionName::new("jobs/nightly").unwrap();
    let campaign = |lease| Command::Campaign {
        session: SessionId::lease(lease),
        election: name.clone(),
        candidate: CandidateId::new(format!("{lease:x}")).unwrap(),
        value: Value::new(format!("at {lease}")).unwrap(),
        precedence: Precedence::default(),
    };
    fixture.open(10);
    fixture.open(11);
    let Outcome::Leading { token } = fixture.submit(campaign(10)) else { panic!("should lead") };
    assert_eq!(fixture.submit(campaign(11)), Outcome::Waiting { position: 1 });
    let record = fixture.ledger.records().get(b"jobs/nightly/a").expect("a record").clone();
    assert_eq!(Token::new(record.created.get()), token);
    assert_eq!(record.value, Blob::from("at 10"));
    // Only the ledger writes it.
    let write = fixture.transact(vec![plain_put("jobs/nightly/a", vec![])]);
    assert!(matches!(write, Err(RecordRefusal::Leads { .. })), "{write:?}");
    let keys = KeyRange::with_prefix(b"jobs");
    let delete = fixture.transact(vec![Operation::Delete { keys, prev_kv: false }]);
    assert!(matches!(delete, Err(RecordRefusal::Leads { .. })), "{delete:?}");
    // A write under a stale token is refused.
    let fenced = |token| {
        let leads = Condition::Leads { election: name.clone(), token };
        Command::Transact(Transaction {
            conditions: vec![leads],
            then: vec![plain_put("setting", vec![1])],
            otherwise: Vec::new(),
        })
    };
    let succeeded = |outcome| match outcome {
        Outcome::Transacted(item) => item.done.expect("a full result").held,
        other => panic!("{other:?}"),
    };
    assert!(succeeded(fixture.submit(fenced(token))));
    let session = SessionId::lease(10);
    fixture.submit(Command::CloseSession { session, reason: SessionEnd::Closed });
    assert!(!succeeded(fixture.submit(fenced(token))));
    let records = fixture.ledger.records();
    assert!(records.get(b"jobs/nightly/a").is_none());
    let next = records.get(b"jobs/nightly/b").expect("the next one leads");
    assert!(next.created.get() > token.get());
    // The id of a closed lease may be reused.
    fixture.open(10);
}

#[test]
fn ledger_without_records_keeps_old_serialization() {
    let json = serde_json::to_string(&Ledger::default()).expect("serializes");
    assert!(!json.contains("records"), "{json}");
}

#[test]
fn session_records_are_deleted_on_cluster_recovery() {
    let name = |name: &str| NodeName::new(name).unwrap();
    let founders = ["a", "b"].map(|node| (name(node), format!("{node}:1")));
    let mut ledger = Ledger::new(Members::founding(founders));
    let (id, member) = ledger.members().iter().next().map(|(id, item)| (id, item.clone())).unwrap();
    let state = State::new();
    for op in [Op::Open(1), Op::Put { key: 1, value: 7, lease: Some(1) }] {
        let applied = ledger.apply(None, WallTime::default(), command(&op, &state).unwrap());
        assert!(!matches!(applied.outcome, Outcome::Refused(_)), "{applied:?}");
    }
    ledger.apply(None, WallTime::default(), Command::Transact(transaction(vec![put(2, 8, None)])));
    assert_eq!(ledger.records().len(), 2);
    let next = ledger.records().next_change();

    let above = Revision::new(1 << 40);
    ledger.force_new_cluster(id, member, above, WallTime::default());
    let records = ledger.records();
    assert_eq!((records.get(&[1]), records.len()), (None, 1));
    // Record watchers see the deletion.
    assert_eq!((records.next_change(), records.latest_change()), (next + 1, above));
}
