//! One election shared by etcd clients, which contend by key, and native candidates.

use proptest::prelude::*;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Revision, SessionId, Token, Value, WallTime,
    ledger::{
        Command, EventKind, Ledger, Outcome, Precedence, SessionEnd, Tenure, Versions,
        records::{
            Condition, Entry, KeyRange, Operation, OperationResult, Property, Put, Query, Relation,
            SessionBinding, SortBy, Transaction,
        },
    },
    timing::Ttl,
};

const NAME: &str = "jobs/nightly";

/// An etcd client contends under its lease, a process under its own id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Participant {
    Lease(u64),
    Process(u64),
}

#[derive(Debug, Clone)]
enum Op {
    Campaign(Participant),
    /// Resigns or withdraws.
    Leave(Participant),
    /// The contender's session ends.
    Close(Participant),
    /// The leader is evicted, and the eviction is finished.
    Evict,
    Pause(bool),
    /// Creates or deletes an unrelated record under the election's prefix.
    UnrelatedRecord(bool),
    /// Serializes and deserializes the ledger.
    Restart,
    /// Raises the cluster to the latest version, and finishes any eviction that this starts.
    RaiseVersion,
}

fn op() -> impl Strategy<Value = Op> {
    let lease = || prop_oneof![9..11_u64, (-18..-16_i64).prop_map(i64::cast_unsigned)];
    let participant = || prop_oneof![3 => lease().prop_map(Participant::Lease), 2 => (1..4_u64).prop_map(Participant::Process)];
    prop_oneof![
        8 => participant().prop_map(Op::Campaign),
        4 => participant().prop_map(Op::Leave),
        2 => participant().prop_map(Op::Close),
        1 => Just(Op::Evict),
        1 => any::<bool>().prop_map(Op::Pause),
        1 => any::<bool>().prop_map(Op::UnrelatedRecord),
        1 => Just(Op::Restart),
        1 => Just(Op::RaiseVersion),
    ]
}

#[derive(Default)]
struct Fixture {
    ledger: Ledger,
    /// How many sessions each process has had.
    sessions: [u32; 4],
    /// The highest token so far.
    token: Token,
}

impl Fixture {
    fn submit(&mut self, command: Command) -> Outcome {
        let applied = self.ledger.apply(None, WallTime::default(), command);
        for event in &applied.events {
            if let EventKind::Elected { leader, .. } = &event.kind {
                assert!(leader.token > self.token, "{leader:?} after {}", self.token);
                self.token = leader.token;
            }
        }
        applied.outcome
    }

    fn transact(&mut self, conditions: Vec<Condition>, then: Operation) {
        let then = vec![then];
        self.submit(Command::Transact(Transaction { conditions, then, otherwise: Vec::new() }));
    }

    fn session(&self, participant: Participant) -> SessionId {
        match participant {
            Participant::Lease(number) => SessionId::lease(number),
            Participant::Process(number) => SessionId {
                process: Incarnation::from_random(number),
                number: self.sessions[usize::try_from(number).unwrap()],
            },
        }
    }

    fn open(&mut self, participant: Participant) {
        if self.ledger.session(self.session(participant)).is_some() {
            return;
        }
        if let Participant::Process(number) = participant {
            self.sessions[usize::try_from(number).unwrap()] += 1;
        }
        let session = self.session(participant);
        let ttl = Ttl::try_from(1000).unwrap();
        assert_eq!(
            self.submit(Command::OpenSession { session, ttl, supersedes: None }),
            Outcome::Done
        );
    }

    fn apply(&mut self, op: &Op) {
        let election = || ElectionName::new(NAME).unwrap();
        let tenure = || self.ledger.election(&election())?.tenure().cloned();
        match *op {
            Op::Campaign(participant) => {
                self.open(participant);
                let session = self.session(participant);
                let Participant::Process(number) = participant else {
                    let put = put(&key(session), SessionBinding::To(session));
                    return self.transact(vec![key_is_absent(&key(session))], put);
                };
                let candidate = CandidateId::new(format!("p{number}")).unwrap();
                let value = Value::default();
                let precedence = Precedence::default();
                let election = election();
                self.submit(Command::Campaign { session, election, candidate, value, precedence });
            }
            Op::Leave(participant @ Participant::Lease(_)) => {
                self.transact(Vec::new(), delete(&key(self.session(participant))));
            }
            Op::Leave(participant) => {
                let session = self.session(participant);
                let election = election();
                self.submit(match tenure().filter(|tenure| tenure.session == session) {
                    Some(tenure) => Command::Resign { session, election, token: tenure.token },
                    None => Command::Withdraw { session, election },
                });
            }
            Op::Close(participant) => {
                let session = self.session(participant);
                let reason = SessionEnd::Closed;
                self.submit(Command::CloseSession { session, reason });
            }
            Op::Evict => {
                let Some(token) = tenure().map(|tenure| tenure.token) else { return };
                self.submit(Command::Evict { election: election(), if_token: None, ban: None });
                self.submit(Command::FinishEviction { election: election(), token });
            }
            Op::Pause(true) => _ = self.submit(Command::Pause { election: election() }),
            Op::Pause(false) => _ = self.submit(Command::Resume { election: election() }),
            Op::UnrelatedRecord(true) => {
                self.transact(Vec::new(), put(&format!("{NAME}/plan"), SessionBinding::Nothing));
            }
            Op::UnrelatedRecord(false) => {
                self.transact(Vec::new(), delete(&format!("{NAME}/plan")));
            }
            Op::Restart => {
                let json = serde_json::to_string(&self.ledger).expect("serializes");
                let restored: Ledger = serde_json::from_str(&json).expect("deserializes");
                assert_eq!(restored, self.ledger);
                self.ledger = restored;
            }
            Op::RaiseVersion => {
                let raise = self.ledger.members().raise_to(Versions::SUPPORTED.max);
                self.submit(Command::Member(raise));
                let tenure =
                    self.ledger.election(&election()).and_then(|entry| entry.tenure().cloned());
                if let Some(Tenure { token, revoked: Some(_), .. }) = tenure {
                    self.submit(Command::FinishEviction { election: election(), token });
                }
            }
        }
    }

    /// Before cluster version 3, keys with a minus sign are not recognized as contenders.
    fn ignores_negative_keys(&self) -> bool {
        let signed = KeyRange::with_prefix(format!("{NAME}/-").as_bytes());
        self.ledger.version() < 3 && self.ledger.records().find(&Query::of(signed)).count > 0
    }

    /// The client that considers itself the leader, because its key is the oldest under the prefix.
    fn leader_by_key(&self) -> Option<SessionId> {
        let oldest = self.oldest()?;
        (oldest.key == key(oldest.record.session?).into()).then_some(oldest.record.session?)
    }

    fn oldest(&self) -> Option<Entry> {
        let keys = KeyRange::with_prefix(format!("{NAME}/").as_bytes());
        let query = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys) };
        let query_result = self.ledger.records().find(&query).records.into_iter().next();
        query_result.filter(|entry| !entry.record.leads)
    }
}

/// The key as the Go client formats it.
fn key(session: SessionId) -> String {
    let number = session.process.get().cast_signed();
    format!("{NAME}/{}{:x}", if number < 0 { "-" } else { "" }, number.unsigned_abs())
}

/// A write that does not ask for the previous value (`prev_kv` is etcd's `prev_kv`).
fn put(key: &str, session: SessionBinding) -> Operation {
    let value = Some("here\nand there".into());
    Operation::Put(Put { key: key.into(), value, session, prev_kv: false })
}

fn delete(key: &str) -> Operation {
    Operation::Delete { keys: KeyRange::one(key), prev_kv: false }
}

/// etcd's comparison `create_revision(key) = 0`.
fn key_is_absent(key: &str) -> Condition {
    let target = Property::Created(Revision::default());
    let relation = Relation::Equal;
    Condition::Record { keys: KeyRange::one(key), target, result: relation }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    /// After any sequence of operations, only the client with the oldest key leads, and no
    /// candidate is starved.
    #[test]
    fn only_the_oldest_key_leads(ops in proptest::collection::vec(op(), 1..60)) {
        let mut fixture = Fixture::default();
        let name = ElectionName::new(NAME).unwrap();
        for op in &ops {
            fixture.apply(op);
            if fixture.ignores_negative_keys() {
                continue;
            }
            let election = fixture.ledger.election(&name);
            let leader = election.and_then(|entry| entry.tenure()).map(|tenure| tenure.session);
            let leader_by_key = fixture.leader_by_key();
            if leader_by_key.is_some() {
                prop_assert_eq!(leader, leader_by_key, "after {:?}", op);
            }
            let Some(election) = election else { continue };
            let by_key = election.waiting().iter().filter(|candidate| candidate.key.is_some()).count();
            if leader.is_none() && by_key > 0 {
                // The candidate waits for a record that does not contend, as it would at etcd.
                let oldest = fixture.oldest().expect("the candidate's key exists");
                prop_assert!(oldest.key.ends_with(b"/plan"), "{:?} after {:?}", oldest, op);
            } else if leader.is_none() && !election.is_paused() {
                prop_assert_eq!(election.candidates(), 0, "after {:?}", op);
            }
        }
    }
}

/// A client that writes its key and looks for older ones in one step must find a leader without a
/// key.
#[test]
fn native_leader_is_visible_in_the_campaigning_transaction() {
    let mut fixture = Fixture::default();
    fixture.apply(&Op::Campaign(Participant::Process(1)));
    let latecomer = Participant::Lease(10);
    fixture.open(latecomer);
    let session = fixture.session(latecomer);
    let keys = KeyRange::with_prefix(format!("{NAME}/").as_bytes());
    let oldest = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys) };
    let then = vec![put(&key(session), SessionBinding::To(session)), Operation::Read(oldest)];
    let transaction = Transaction { then, ..Transaction::default() };
    let Outcome::Transacted(result) = fixture.submit(Command::Transact(transaction)) else {
        panic!("refused")
    };
    let Some(OperationResult::Read(query_result)) =
        result.done.as_ref().and_then(|done| done.steps.last())
    else {
        panic!("{result:?}")
    };
    assert!(query_result.records[0].record.leads, "{query_result:?}");
}

#[test]
fn key_contender_appears_as_regular_candidate() {
    let mut fixture = Fixture::default();
    let name = ElectionName::new(NAME).unwrap();
    let first = Participant::Lease(10);
    let native = Participant::Process(1);
    let second = Participant::Lease(11);
    for participant in [first, native, second] {
        fixture.apply(&Op::Campaign(participant));
    }
    let election = fixture.ledger.election(&name).expect("the election exists");
    assert_eq!(election.tenure().map(|tenure| tenure.candidate.as_str()), Some("a"));
    let waiting: Vec<_> = election.waiting().iter().map(|entry| entry.id.to_string()).collect();
    assert_eq!(waiting, ["b", "p1"]);
    let (view, _) = fixture.ledger.view(&name);
    assert!(
        matches!(view, tenure_core::View::Led(leader) if leader.value.as_str() == r"here\nand there")
    );
    fixture.apply(&Op::Leave(first));
    fixture.apply(&Op::Close(second));
    let election = fixture.ledger.election(&name).expect("the election exists");
    assert_eq!(election.tenure().map(|tenure| tenure.candidate.as_str()), Some("p1"));
    let past: Vec<_> = election.history().map(|past| past.candidate.to_string()).collect();
    assert_eq!(past, ["a", "b"]);
}

/// Regression: the etcd client and a process led at the same time.
#[test]
fn negative_lease_id_contends_in_any_key_format() {
    let name = ElectionName::new(NAME).unwrap();
    for number in ["-4d", "-77", "ffffffffffffffb3", "18446744073709551539"] {
        let mut fixture = Fixture::default();
        let client = Participant::Lease((-77_i64).cast_unsigned());
        let process = Participant::Process(1);
        let tenure = |fixture: &Fixture| fixture.ledger.election(&name)?.tenure().cloned();
        let campaign_both = |fixture: &mut Fixture| {
            fixture.open(client);
            let session = SessionBinding::To(fixture.session(client));
            fixture.transact(Vec::new(), put(&format!("{NAME}/{number}"), session));
            fixture.apply(&Op::Campaign(process));
        };
        // At cluster version 2, all nodes must reach the same result, whichever release they run.
        let raise = fixture.ledger.members().raise_to(2);
        fixture.submit(Command::Member(raise));
        campaign_both(&mut fixture);
        let expected_leader = if number.starts_with('-') { process } else { client };
        assert_eq!(tenure(&fixture).unwrap().session, fixture.session(expected_leader), "{number}");
        // From version 3 on, a process that led alongside the client is evicted first.
        let raise = fixture.ledger.members().raise_to(3);
        fixture.submit(Command::Member(raise));
        let Tenure { session, token, revoked, .. } = tenure(&fixture).unwrap();
        assert_eq!(
            (session, revoked.is_some()),
            (fixture.session(expected_leader), expected_leader == process),
            "{number}"
        );
        fixture.submit(Command::FinishEviction { election: name.clone(), token });
        assert_eq!(tenure(&fixture).unwrap().session, fixture.session(client), "{number}");

        fixture.apply(&Op::Close(client));
        fixture.apply(&Op::Close(process));
        assert_eq!(tenure(&fixture), None, "{number}");
        campaign_both(&mut fixture);
        assert_eq!(tenure(&fixture).unwrap().session, fixture.session(client), "{number}");
    }
}
