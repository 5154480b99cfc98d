//! Clients of etcd that contend by keys, and candidates that contend by name, for one election.

use proptest::prelude::*;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Revision, SessionId, Token, Value, WallTime,
    ledger::{
        Command, EventKind, Ledger, Outcome, SessionEnd, Standing, Tenure, Versions,
        records::{
            Bound, Condition, Entry, Keys, Operation, Property, Put, Query, Relation, SortBy,
            StepDone, Transaction,
        },
    },
    timing::Ttl,
};

const NAME: &str = "jobs/nightly";

/// A client of etcd contends under its lease, a process under its own id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Who {
    Lease(u64),
    Process(u64),
}

#[derive(Debug, Clone)]
enum Op {
    Enter(Who),
    /// Resigns or withdraws.
    Leave(Who),
    /// The contender's session ends.
    Close(Who),
    /// The leader is evicted, and it is over.
    Evict,
    Pause(bool),
    /// A record of somebody else below the election's name.
    Foreign(bool),
    /// The ledger is written and read.
    Restart,
    /// The cluster has its last version from now on, and an eviction that this begins is confirmed.
    Raise,
}

fn op() -> impl Strategy<Value = Op> {
    let lease = || prop_oneof![9..11_u64, (-18..-16_i64).prop_map(i64::cast_unsigned)];
    let who =
        || prop_oneof![3 => lease().prop_map(Who::Lease), 2 => (1..4_u64).prop_map(Who::Process)];
    prop_oneof![
        8 => who().prop_map(Op::Enter),
        4 => who().prop_map(Op::Leave),
        2 => who().prop_map(Op::Close),
        1 => Just(Op::Evict),
        1 => any::<bool>().prop_map(Op::Pause),
        1 => any::<bool>().prop_map(Op::Foreign),
        1 => Just(Op::Restart),
        1 => Just(Op::Raise),
    ]
}

#[derive(Default)]
struct Desk {
    ledger: Ledger,
    /// How many sessions each process has had.
    sessions: [u32; 4],
    /// The highest token so far.
    token: Token,
}

impl Desk {
    fn ask(&mut self, command: Command) -> Outcome {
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
        self.ask(Command::Transact(Transaction { conditions, then, otherwise: Vec::new() }));
    }

    fn session(&self, who: Who) -> SessionId {
        match who {
            Who::Lease(number) => SessionId::lease(number),
            Who::Process(number) => SessionId {
                process: Incarnation::from_random(number),
                number: self.sessions[usize::try_from(number).unwrap()],
            },
        }
    }

    fn open(&mut self, who: Who) {
        if self.ledger.session(self.session(who)).is_some() {
            return;
        }
        if let Who::Process(number) = who {
            self.sessions[usize::try_from(number).unwrap()] += 1;
        }
        let (session, ttl) = (self.session(who), Ttl::try_from(1000).unwrap());
        assert_eq!(
            self.ask(Command::OpenSession { session, ttl, supersedes: None }),
            Outcome::Done
        );
    }

    fn apply(&mut self, op: &Op) {
        let election = || ElectionName::new(NAME).unwrap();
        let tenure = || self.ledger.election(&election())?.tenure().cloned();
        match *op {
            Op::Enter(who) => {
                self.open(who);
                let session = self.session(who);
                let Who::Process(number) = who else {
                    let put = put(&key(session), Bound::To(session));
                    return self.transact(vec![is_new(&key(session))], put);
                };
                let candidate = CandidateId::new(format!("p{number}")).unwrap();
                let (value, standing) = (Value::default(), Standing::default());
                let election = election();
                self.ask(Command::Campaign { session, election, candidate, value, standing });
            }
            Op::Leave(who @ Who::Lease(_)) => {
                let keys = Keys::one(key(self.session(who)));
                self.transact(Vec::new(), Operation::Delete { keys, tell: false });
            }
            Op::Leave(who) => {
                let (session, election) = (self.session(who), election());
                self.ask(match tenure().filter(|tenure| tenure.session == session) {
                    Some(tenure) => Command::Resign { session, election, token: tenure.token },
                    None => Command::Withdraw { session, election },
                });
            }
            Op::Close(who) => {
                let (session, reason) = (self.session(who), SessionEnd::Closed);
                self.ask(Command::CloseSession { session, reason });
            }
            Op::Evict => {
                let Some(token) = tenure().map(|tenure| tenure.token) else { return };
                self.ask(Command::Evict { election: election(), if_token: None, ban: None });
                self.ask(Command::FinishEviction { election: election(), token });
            }
            Op::Pause(true) => _ = self.ask(Command::Pause { election: election() }),
            Op::Pause(false) => _ = self.ask(Command::Resume { election: election() }),
            Op::Foreign(true) => {
                self.transact(Vec::new(), put(&format!("{NAME}/plan"), Bound::Nothing));
            }
            Op::Foreign(false) => {
                let keys = Keys::one(format!("{NAME}/plan"));
                self.transact(Vec::new(), Operation::Delete { keys, tell: false });
            }
            Op::Restart => {
                let written = serde_json::to_string(&self.ledger).expect("it can be written");
                let read: Ledger = serde_json::from_str(&written).expect("it can be read");
                assert_eq!(read, self.ledger);
                self.ledger = read;
            }
            Op::Raise => {
                let raise = self.ledger.members().raise_to(Versions::HERE.most);
                self.ask(Command::Member(raise));
                let tenure = self.ledger.election(&election()).and_then(|it| it.tenure().cloned());
                if let Some(Tenure { token, revoked: Some(_), .. }) = tenure {
                    self.ask(Command::FinishEviction { election: election(), token });
                }
            }
        }
    }

    /// Before its third version, the cluster does not know that those contend whose key has a sign.
    fn is_blind(&self) -> bool {
        let signed = Keys::beginning_with(format!("{NAME}/-").as_bytes());
        self.ledger.version() < 3 && self.ledger.records().find(&Query::of(signed)).count > 0
    }

    /// The client that believes that it leads, because its key is the oldest below the election.
    fn believer(&self) -> Option<SessionId> {
        let oldest = self.oldest()?;
        (oldest.key == key(oldest.record.session?).into()).then_some(oldest.record.session?)
    }

    fn oldest(&self) -> Option<Entry> {
        let keys = Keys::beginning_with(format!("{NAME}/").as_bytes());
        let query = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys) };
        let found = self.ledger.records().find(&query).records.into_iter().next();
        found.filter(|entry| !entry.record.leads)
    }
}

/// As Go writes it.
fn key(session: SessionId) -> String {
    let number = session.process.get().cast_signed();
    format!("{NAME}/{}{:x}", if number < 0 { "-" } else { "" }, number.unsigned_abs())
}

fn put(key: &str, session: Bound) -> Operation {
    let value = Some("here\nand there".into());
    Operation::Put(Put { key: key.into(), value, session, tell: false })
}

fn is_new(key: &str) -> Condition {
    let (with, is) = (Property::Created(Revision::default()), Relation::Equal);
    Condition::Record { keys: Keys::one(key), with, is }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    /// Whatever happens, a client whose key is the oldest leads, nobody else does, and nobody is
    /// forgotten.
    #[test]
    fn whose_key_is_the_oldest_leads_and_nobody_else(ops in proptest::collection::vec(op(), 1..60)) {
        let mut desk = Desk::default();
        let name = ElectionName::new(NAME).unwrap();
        for op in &ops {
            desk.apply(op);
            if desk.is_blind() {
                continue;
            }
            let election = desk.ledger.election(&name);
            let leader = election.and_then(|it| it.tenure()).map(|tenure| tenure.session);
            let believer = desk.believer();
            if believer.is_some() {
                prop_assert_eq!(leader, believer, "after {:?}", op);
            }
            let Some(election) = election else { continue };
            let by_key = election.waiting().iter().filter(|candidate| candidate.key.is_some()).count();
            if leader.is_none() && by_key > 0 {
                // The candidate waits for a record that does not contend, as it would at etcd.
                let oldest = desk.oldest().expect("its own key is there");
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
fn a_leader_without_a_key_is_seen_in_the_step_that_contends() {
    let mut desk = Desk::default();
    desk.apply(&Op::Enter(Who::Process(1)));
    let late = Who::Lease(10);
    desk.open(late);
    let session = desk.session(late);
    let keys = Keys::beginning_with(format!("{NAME}/").as_bytes());
    let oldest = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys) };
    let then = vec![put(&key(session), Bound::To(session)), Operation::Read(oldest)];
    let transaction = Transaction { then, ..Transaction::default() };
    let Outcome::Transacted(told) = desk.ask(Command::Transact(transaction)) else {
        panic!("refused")
    };
    let Some(StepDone::Read(found)) = told.done.as_ref().and_then(|done| done.steps.last()) else {
        panic!("{told:?}")
    };
    assert!(found.records[0].record.leads, "{found:?}");
}

/// What people see of it.
#[test]
fn a_client_that_contends_by_a_key_is_a_candidate_like_others() {
    let mut desk = Desk::default();
    let name = ElectionName::new(NAME).unwrap();
    let (first, native, second) = (Who::Lease(10), Who::Process(1), Who::Lease(11));
    for who in [first, native, second] {
        desk.apply(&Op::Enter(who));
    }
    let election = desk.ledger.election(&name).expect("it is known");
    assert_eq!(election.tenure().map(|tenure| tenure.candidate.as_str()), Some("a"));
    let waiting: Vec<_> = election.waiting().iter().map(|it| it.id.to_string()).collect();
    assert_eq!(waiting, ["b", "p1"]);
    let (view, _) = desk.ledger.view(&name);
    assert!(
        matches!(view, tenure_core::View::Led(leader) if leader.value.as_str() == r"here\nand there")
    );
    desk.apply(&Op::Leave(first));
    desk.apply(&Op::Close(second));
    let election = desk.ledger.election(&name).expect("it is known");
    assert_eq!(election.tenure().map(|tenure| tenure.candidate.as_str()), Some("p1"));
    let past: Vec<_> = election.history().map(|past| past.candidate.to_string()).collect();
    assert_eq!(past, ["a", "b"]);
}

/// Regression: the client led, and so did a process.
#[test]
fn a_lease_with_a_negative_number_contends_however_its_client_writes_it() {
    let name = ElectionName::new(NAME).unwrap();
    for number in ["-4d", "-77", "ffffffffffffffb3", "18446744073709551539"] {
        let mut desk = Desk::default();
        let (client, process) = (Who::Lease((-77_i64).cast_unsigned()), Who::Process(1));
        let tenure = |desk: &Desk| desk.ledger.election(&name)?.tenure().cloned();
        let enter = |desk: &mut Desk| {
            desk.open(client);
            let session = Bound::To(desk.session(client));
            desk.transact(Vec::new(), put(&format!("{NAME}/{number}"), session));
            desk.apply(&Op::Enter(process));
        };
        // Nodes of the second version must come to the same, whatever program they run.
        let raise = desk.ledger.members().raise_to(2);
        desk.ask(Command::Member(raise));
        enter(&mut desk);
        let leads = if number.starts_with('-') { process } else { client };
        assert_eq!(tenure(&desk).unwrap().session, desk.session(leads), "{number}");
        // From the third on, whoever has led beside the client has to stop first.
        let raise = desk.ledger.members().raise_to(3);
        desk.ask(Command::Member(raise));
        let Tenure { session, token, revoked, .. } = tenure(&desk).unwrap();
        assert_eq!(
            (session, revoked.is_some()),
            (desk.session(leads), leads == process),
            "{number}"
        );
        desk.ask(Command::FinishEviction { election: name.clone(), token });
        assert_eq!(tenure(&desk).unwrap().session, desk.session(client), "{number}");

        desk.apply(&Op::Close(client));
        desk.apply(&Op::Close(process));
        assert_eq!(tenure(&desk), None, "{number}");
        enter(&mut desk);
        assert_eq!(tenure(&desk).unwrap().session, desk.session(client), "{number}");
    }
}
