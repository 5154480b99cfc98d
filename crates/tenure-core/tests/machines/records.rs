//! Records against a model that keeps every state there ever was.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, NodeName, RequestId, Revision, SessionId, Token, Value,
    WallTime,
    ledger::{
        Command, Ledger, Members, Outcome, SessionEnd, Standing,
        records::{
            Blob, Bound, Change, Condition, Done, Keys, KeysEnd, Operation, Property, Put, Query,
            RecordRefusal, Relation, Since, SortBy, StepDone, Transaction,
        },
    },
    timing::Ttl,
};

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
    /// Writes `key` if `other` was created when the model says; with `fresh`, if there is no
    /// `other`.
    Swap {
        key: u8,
        other: u8,
        fresh: bool,
    },
    /// The last request comes once more.
    Again,
    /// The ledger is written and read.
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
            .prop_map(|(key, other, fresh)| Op::Swap { key, other, fresh }),
        1 => Just(Op::Again),
        1 => Just(Op::Restart),
    ]
}

fn blob(byte: u8) -> Blob {
    Blob::from(&[byte][..])
}

fn put(key: u8, value: u8, lease: Option<u64>) -> Operation {
    let session = lease.map_or(Bound::Nothing, |lease| Bound::To(SessionId::lease(lease)));
    Operation::Put(Put { key: blob(key), value: Some(blob(value)), session, tell: true })
}

fn transaction(then: Vec<Operation>) -> Transaction {
    Transaction { then, ..Transaction::default() }
}

fn command(op: &Op, state: &State) -> Option<Command> {
    Some(match op {
        Op::Open(lease) => {
            let (session, ttl) = (SessionId::lease(*lease), Ttl::try_from(1000).unwrap());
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
            let keys = Keys { first: blob(*from), end: KeysEnd::Below(blob(*to)) };
            Command::Transact(transaction(vec![Operation::Delete { keys, tell: true }]))
        }
        Op::Swap { key, other, fresh } => {
            let created = state.get(other).map_or(Revision::default(), |it| it.0);
            let created = if *fresh { Revision::default() } else { created };
            let condition = Condition::Record {
                keys: Keys::one(blob(*other)),
                with: Property::Created(created),
                is: Relation::Equal,
            };
            Command::Transact(Transaction {
                conditions: vec![condition],
                then: vec![put(*key, 1, None), Operation::Read(Query::of(Keys::one(blob(*key))))],
                otherwise: vec![Operation::Read(Query::of(Keys::one(blob(*other))))],
            })
        }
        Op::Again | Op::Restart => return None,
    })
}

/// What the model says: the state after it.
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
            open.retain(|it| it != lease);
            next.retain(|_, record| record.4 != Some(*lease));
        }
        Op::Put { key, value, lease } if lease.is_none_or(|lease| open.contains(&lease)) => {
            write(&mut next, *key, *value, *lease);
        }
        Op::Delete { from, to } => next.retain(|key, _| !(*from..*to).contains(key)),
        Op::Swap { key, other, fresh } if !fresh || !state.contains_key(other) => {
            write(&mut next, *key, 1, None);
        }
        _ => {}
    }
    next
}

fn state_of(ledger: &Ledger) -> State {
    let keys = Keys { first: Blob::default(), end: KeysEnd::Open };
    let found = ledger.records().find(&Query::of(keys));
    let records = found.records.into_iter().map(|entry| {
        let record = entry.record;
        let lease = record.session.map(|session| session.process.get());
        (entry.key[0], (record.created, record.changed, record.version, record.value[0], lease))
    });
    records.collect()
}

/// Builds the state that `state_of` gives, from the changes that a follower was told.
fn follow(state: &mut State, changes: Vec<Change>) {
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

    /// Records are what the model says, through repeated requests and restarts, and a follower that
    /// asks now and then hears of every change once, in order, and ends with the same records.
    #[test]
    fn records_are_what_the_model_says(ops in proptest::collection::vec((op(), any::<bool>()), 1..80)) {
        let mut ledger = Ledger::default();
        let (mut state, mut open) = (State::new(), Vec::new());
        let (mut followed, mut next, mut told) = (State::new(), 0, Vec::<(Revision, Blob)>::new());
        let mut last: Option<(u64, Command, Outcome)> = None;
        for (number, (op, looks)) in ops.into_iter().enumerate() {
            let before = ledger.revision();
            match (&op, command(&op, &state)) {
                (Op::Restart, _) => {
                    let written = serde_json::to_string(&ledger).expect("it can be written");
                    let read: Ledger = serde_json::from_str(&written).expect("it can be read");
                    prop_assert_eq!(&read, &ledger);
                    ledger = read;
                }
                (_, Some(command)) => {
                    let number = number as u64 + 1;
                    let at = WallTime::default();
                    let applied = ledger.apply(Some(request(number)), at, command.clone());
                    // All that a command changes has one revision, and the answer says which.
                    state = expected(&op, &state, &mut open, ledger.revision());
                    if let Outcome::Transacted(transacted) = &applied.outcome {
                        prop_assert_eq!(transacted.revision, ledger.revision());
                        prop_assert!(ledger.revision().get() - before.get() <= 1);
                    }
                    last = Some((number, command, applied.outcome));
                }
                _ => if let Some((number, command, outcome)) = &last {
                    let at = WallTime::default();
                    let again = ledger.apply(Some(request(*number)), at, command.clone());
                    prop_assert_eq!(&again.outcome, outcome);
                    prop_assert!(again.events.is_empty());
                }
            }
            prop_assert_eq!(&state_of(&ledger), &state, "after {:?}", op);
            if looks {
                let changed = ledger.records().since(Since::Number(next)).expect("all are known");
                next = changed.next;
                told.extend(changed.changes.iter().map(|it| (it.revision, it.key.clone())));
                follow(&mut followed, changed.changes);
                prop_assert_eq!(&followed, &state);
            }
        }
        prop_assert!(told.is_sorted_by(|one, next| one.0 <= next.0 && one != next));
    }
}

struct Desk {
    ledger: Ledger,
    asked: u64,
}

impl Desk {
    fn new() -> Self {
        Self { ledger: Ledger::default(), asked: 0 }
    }

    fn ask(&mut self, command: Command) -> Outcome {
        self.asked += 1;
        self.ledger.apply(Some(request(self.asked)), WallTime::default(), command).outcome
    }

    fn transact(&mut self, then: Vec<Operation>) -> Result<Done, RecordRefusal> {
        match self.ask(Command::Transact(transaction(then))) {
            Outcome::Transacted(it) => Ok(it.done.expect("a short answer")),
            Outcome::NotTransacted(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    fn open(&mut self, lease: u64) {
        let (session, ttl) = (SessionId::lease(lease), Ttl::try_from(1000).unwrap());
        let opened = self.ask(Command::OpenSession { session, ttl, supersedes: None });
        assert_eq!(opened, Outcome::Done);
    }
}

fn plain(key: &str, value: Vec<u8>) -> Operation {
    let (key, value) = (Blob::from(key), Some(Blob::from(value)));
    Operation::Put(Put { key, value, session: Bound::Nothing, tell: false })
}

#[test]
fn what_has_no_room_is_refused_as_a_whole_and_says_why() {
    let mut desk = Desk::new();
    let long = desk.transact(vec![plain("a", vec![1]), plain("b", vec![0; 65_537])]);
    let Err(RecordRefusal::TooLong { length: 65_537, .. }) = long else {
        panic!("{long:?}");
    };
    assert!(desk.ledger.records().is_empty());
    let mut full = Ok(());
    for number in 0..2000 {
        full = desk.transact(vec![plain(&format!("k{number}"), vec![0; 65_000])]).map(|_| ());
        if full.is_err() {
            break;
        }
    }
    assert!(matches!(full, Err(RecordRefusal::Full { .. })), "{full:?}");
    assert!(desk.ledger.records().bytes() <= 64 << 20);
    // What is there can still be written shorter, and deleted.
    desk.transact(vec![plain("k0", vec![1])]).expect("it is shorter");
    let keys = Keys::beginning_with(b"k");
    let deleted = desk.transact(vec![Operation::Delete { keys, tell: false }]).expect("deleted");
    assert!(matches!(deleted.steps[..], [StepDone::Deleted { count: 1000.., .. }]), "{deleted:?}");
    assert_eq!(desk.ledger.records().bytes(), 0);
    let twice = desk.transact(vec![plain("a", vec![1]), plain("a", vec![2])]);
    assert!(matches!(twice, Err(RecordRefusal::Twice { .. })), "{twice:?}");
}

#[test]
fn what_is_equal_comes_in_the_order_of_the_keys() {
    let mut desk = Desk::new();
    desk.transact(["a", "b", "c"].map(|key| plain(key, vec![1])).to_vec()).expect("written");
    desk.transact(vec![plain("b", vec![2])]).expect("written");
    for (by, descending, expected) in [
        (SortBy::Key, true, ["c", "b", "a"]),
        (SortBy::Created, true, ["a", "b", "c"]),
        (SortBy::Version, true, ["b", "a", "c"]),
        (SortBy::Version, false, ["a", "c", "b"]),
    ] {
        let query = Query { by, descending, ..Query::of(Keys::beginning_with(b"")) };
        let found = desk.ledger.records().find(&query).records;
        let keys: Vec<_> = found.into_iter().map(|entry| entry.key).collect();
        assert_eq!(keys, expected.map(Blob::from), "{by:?}, descending: {descending}");
    }
}

#[test]
fn whoever_follows_from_too_long_ago_is_told_so() {
    let mut desk = Desk::new();
    for number in 0..10_100_u32 {
        desk.transact(vec![plain("a", number.to_be_bytes().to_vec())]).expect("written");
    }
    let records = desk.ledger.records();
    let late = records.since(Since::Revision(Revision::new(50))).expect_err("long ago");
    let changed = records.since(Since::Revision(late.first)).expect("still known");
    assert_eq!(changed.changes[0].revision, late.first);
    assert!(records.since(Since::Number(0)).is_err());
    assert!(records.since(Since::Number(changed.next)).is_ok());
}

/// A node could not send a revision that was longer than a message may be. Whoever followed records
/// heard nothing any more until it was forgotten.
#[test]
fn a_revision_that_is_too_long_for_an_answer_comes_in_parts() {
    const MOST: usize = 200_000;
    let mut desk = Desk::new();
    for number in 0..100 {
        let written = vec![plain(&format!("k{number:02}"), vec![0; 10_000])];
        desk.transact(written).expect("written");
    }
    let begun = desk.ledger.records().next_change();
    let keys = Keys::beginning_with(b"k");
    desk.transact(vec![Operation::Delete { keys, tell: false }]).expect("deleted");
    let records = desk.ledger.records();
    let ask =
        |next, keys| records.since_within(Since::Number(next), keys, MOST).expect("all are known");
    // What was before it is whole.
    let (before, goes_on) = ask(begun - 2, None);
    assert_eq!((before.changes.len(), before.next, goes_on), (2, begun, false));
    let (mut next, mut told, mut parts) = (begun, Vec::new(), 0);
    loop {
        let (part, goes_on) = ask(next, None);
        assert!(part.changes.iter().map(Change::most_bytes).sum::<usize>() <= MOST);
        told.extend(part.changes);
        (next, parts) = (part.next, parts + 1);
        if !goes_on {
            break;
        }
    }
    assert_eq!(parts, 6);
    assert_eq!(records.since(Since::Number(begun)).expect("known").changes, told);
    let some = Keys::beginning_with(b"k5");
    let (changed, goes_on) = ask(begun, Some(&some));
    assert_eq!((changed.changes.len(), changed.next, goes_on), (10, next, false));
}

#[test]
fn a_request_that_was_overtaken_by_thousands_is_not_carried_out_again() {
    let mut desk = Desk::new();
    for number in 0..5000_u32 {
        desk.transact(vec![plain("a", number.to_be_bytes().to_vec())]).expect("written");
    }
    let first = Command::Transact(transaction(vec![plain("a", vec![0; 4])]));
    let again = desk.ledger.apply(Some(request(1)), WallTime::default(), first);
    assert_eq!(again.outcome, Outcome::NotTransacted(RecordRefusal::Overtaken));
    assert_eq!(desk.ledger.records().get(b"a").expect("there").value[..], 4999_u32.to_be_bytes());
}

#[test]
fn an_election_led_by_a_lease_is_a_record_that_a_transaction_can_compare() {
    let mut desk = Desk::new();
    let name = ElectionName::new("jobs/nightly").unwrap();
    let campaign = |lease| Command::Campaign {
        session: SessionId::lease(lease),
        election: name.clone(),
        candidate: CandidateId::new(format!("{lease:x}")).unwrap(),
        value: Value::new(format!("at {lease}")).unwrap(),
        standing: Standing::default(),
    };
    desk.open(10);
    desk.open(11);
    let Outcome::Leading { token } = desk.ask(campaign(10)) else { panic!("it leads") };
    assert_eq!(desk.ask(campaign(11)), Outcome::Waiting { position: 1 });
    let record = desk.ledger.records().get(b"jobs/nightly/a").expect("a record").clone();
    assert_eq!(Token::new(record.created.get()), token);
    assert_eq!(record.value, Blob::from("at 10"));
    // Only the ledger writes it.
    let write = desk.transact(vec![plain("jobs/nightly/a", vec![])]);
    assert!(matches!(write, Err(RecordRefusal::Leads { .. })), "{write:?}");
    let keys = Keys::beginning_with(b"jobs");
    let delete = desk.transact(vec![Operation::Delete { keys, tell: false }]);
    assert!(matches!(delete, Err(RecordRefusal::Leads { .. })), "{delete:?}");
    // A write under a token that is over is refused.
    let fenced = |token| {
        let leads = Condition::Leads { election: name.clone(), token };
        Command::Transact(Transaction {
            conditions: vec![leads],
            then: vec![plain("setting", vec![1])],
            otherwise: Vec::new(),
        })
    };
    let held = |outcome| match outcome {
        Outcome::Transacted(it) => it.done.expect("short").held,
        other => panic!("{other:?}"),
    };
    assert!(held(desk.ask(fenced(token))));
    let session = SessionId::lease(10);
    desk.ask(Command::CloseSession { session, reason: SessionEnd::Closed });
    assert!(!held(desk.ask(fenced(token))));
    let records = desk.ledger.records();
    assert!(records.get(b"jobs/nightly/a").is_none());
    let next = records.get(b"jobs/nightly/b").expect("the next one leads");
    assert!(next.created.get() > token.get());
    // The number of a lease that is over may be taken again.
    desk.open(10);
}

#[test]
fn a_ledger_without_records_is_written_as_before_there_were_any() {
    let written = serde_json::to_string(&Ledger::default()).expect("it can be written");
    assert!(!written.contains("records"), "{written}");
}

#[test]
fn records_of_sessions_end_when_a_ledger_begins_anew() {
    let name = |name: &str| NodeName::new(name).unwrap();
    let founders = ["a", "b"].map(|node| (name(node), format!("{node}:1")));
    let mut ledger = Ledger::new(Members::founding(founders));
    let (id, member) = ledger.members().iter().next().map(|(id, it)| (id, it.clone())).unwrap();
    let state = State::new();
    for op in [Op::Open(1), Op::Put { key: 1, value: 7, lease: Some(1) }] {
        let applied = ledger.apply(None, WallTime::default(), command(&op, &state).unwrap());
        assert!(!matches!(applied.outcome, Outcome::Refused(_)), "{applied:?}");
    }
    ledger.apply(None, WallTime::default(), Command::Transact(transaction(vec![put(2, 8, None)])));
    assert_eq!(ledger.records().len(), 2);
    let next = ledger.records().next_change();

    let above = Revision::new(1 << 40);
    ledger.begin_anew(id, member, above, WallTime::default());
    let records = ledger.records();
    assert_eq!((records.get(&[1]), records.len()), (None, 1));
    // Followers of records hear of it.
    assert_eq!((records.next_change(), records.latest_change()), (next + 1, above));
}
