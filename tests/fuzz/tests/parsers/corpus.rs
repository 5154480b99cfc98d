//! Valid commands and requests of every kind.

use std::time::Duration;

use tenure_core::{
    ElectionName, Incarnation, NodeId, RequestId, SessionId, Token, WallTime,
    ledger::{
        Command, Ledger, Outage, Precedence, SessionEnd, Versions,
        records::{
            ChangeCursor, Condition, KeyRange, Limits, Operation, Property, Put, Query, Relation,
            SessionBinding, Transaction,
        },
    },
    timing::Ttl,
    work::{ExitStatus, Run, RunResult, ServiceState, ServiceStatus, WorkReport},
};
use tenure_protocol::wire::{ClientRequest, Interest, JobQuery, RecordsRequest};
use tenure_replica::{MemberRequest, WriteRequest};

pub(crate) const PROCESS: Incarnation = Incarnation::from_random(1);
pub(crate) const WALL_TIME: WallTime = WallTime::from_micros(1_798_200_000_000_000);
pub(crate) const TTL: Duration = Duration::from_secs(10);
/// Leads both elections.
const HOLDER: SessionId = SessionId { process: PROCESS, number: 1 };
/// Waits in the election `job`.
const WAITER: SessionId = SessionId { process: Incarnation::from_random(2), number: 1 };
const ETCD_LEASE: SessionId = SessionId::lease(0x77);

pub(crate) fn node_id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn job() -> ElectionName {
    "job".parse().unwrap()
}

fn open_session(session: SessionId, supersedes: Option<SessionId>) -> Command {
    Command::OpenSession { session, ttl: Ttl::new(TTL).unwrap(), supersedes }
}

fn campaign(session: SessionId, election: &str, candidate: &str) -> Command {
    Command::Campaign {
        session,
        election: election.parse().unwrap(),
        candidate: candidate.parse().unwrap(),
        value: "10.0.0.1".parse().unwrap(),
        precedence: Precedence::default(),
    }
}

fn put(key: &[u8], session: SessionBinding) -> Operation {
    Operation::Put(Put { key: key.into(), value: Some(b"v"[..].into()), session, prev_kv: true })
}

fn transaction(then: Vec<Operation>) -> Transaction {
    Transaction { then, ..Transaction::default() }
}

pub(crate) fn run_report(token: Token, result: RunResult) -> WorkReport {
    let run = Run::start("2026-12-25", 1, "host", token, WALL_TIME);
    let run = if result == RunResult::Running { run } else { run.finish(result, WALL_TIME) };
    WorkReport::Run { run, expect_every: Some(Duration::from_secs(3600)) }
}

/// Creates the sessions, elections and records that [`commands`] refer to.
pub(crate) fn setup_commands() -> Vec<Command> {
    let campaign_key = put(b"lock/77", SessionBinding::To(ETCD_LEASE));
    vec![
        open_session(HOLDER, None),
        open_session(WAITER, None),
        open_session(ETCD_LEASE, None),
        campaign(HOLDER, "job", "a"),
        campaign(WAITER, "job", "b"),
        campaign(HOLDER, "web", "a"),
        Command::Transact(transaction(vec![put(b"key", SessionBinding::Nothing), campaign_key])),
    ]
}

/// Commands that each take effect after [`setup_commands`], or after an earlier one of the list.
pub(crate) fn commands(ledger: &Ledger) -> Vec<Command> {
    let token = ledger.view(&job()).0.leader().unwrap().token;
    let session = HOLDER;
    let waiter = || "b".parse().unwrap();
    let all_keys = || KeyRange::with_prefix(b"");
    let nested = Transaction {
        conditions: vec![
            Condition::Record {
                keys: all_keys(),
                target: Property::Version(0),
                result: Relation::Greater,
            },
            Condition::Leads { election: job(), token },
        ],
        then: vec![Operation::Read(Query::of(all_keys())), put(b"key", SessionBinding::AsBefore)],
        otherwise: vec![Operation::Delete { keys: all_keys(), prev_kv: true }],
    };
    let service = ServiceStatus {
        token,
        sequence: 1,
        state: ServiceState::Restarting,
        since: WALL_TIME,
        restarts: 2,
        failures: 1,
        last_exit: Some(ExitStatus::Signal(9)),
    };
    let precedence = Precedence { eligible: true, priority: 5, rank: 7 };
    let inner = Operation::Within(transaction(vec![Operation::Within(nested.clone())]));
    vec![
        Command::Retime { session, ttl: Ttl::new(2 * TTL).unwrap(), number: 1 },
        campaign(WAITER, "web", "b"),
        Command::Proclaim { session, election: job(), token, value: "new".parse().unwrap() },
        Command::Take { election: job(), token, slot: "2026-12-25".parse().unwrap() },
        Command::Report { election: job(), token, report: run_report(token, RunResult::Running) },
        Command::Report { election: job(), token, report: WorkReport::Service(service) },
        Command::Transact(nested),
        Command::Transact(transaction(vec![inner])),
        Command::LimitRecords(Limits::default()),
        Command::RecordOutage(Outage { since: WALL_TIME.before(TTL), until: WALL_TIME }),
        Command::Stand { session: WAITER, election: job(), precedence },
        Command::Preempt { election: job(), candidate: waiter() },
        Command::CancelReserve { election: job() },
        Command::Reserve { election: job(), to: Some(waiter()), if_token: Some(token) },
        Command::Pause { election: job() },
        Command::Evict { election: job(), if_token: Some(token), ban: Some(TTL) },
        Command::Resume { election: job() },
        Command::FinishEviction { election: job(), token },
        Command::LiftBan { election: job(), candidate: "a".parse().unwrap() },
        Command::Yield { session, election: job(), token },
        Command::Transfer { session, election: job(), token, to: waiter() },
        Command::Resign { session, election: job(), token },
        Command::Withdraw { session: WAITER, election: job() },
        open_session(SessionId { number: 2, ..HOLDER }, Some(HOLDER)),
        Command::CloseSession { session: WAITER, reason: SessionEnd::Closed },
        Command::CloseSession { session: ETCD_LEASE, reason: SessionEnd::Expired { silent: TTL } },
        Command::Forget { election: job() },
    ]
}

/// A request to add a node.
pub(crate) fn join(number: u64) -> WriteRequest {
    WriteRequest::Member(MemberRequest::Add {
        name: format!("n{number}").parse().unwrap(),
        address: format!("n{number}:7001"),
        directory: number,
        zone: Some("east".parse().unwrap()),
        versions: Versions::SUPPORTED,
    })
}

pub(crate) fn write_requests(ledger: &Ledger) -> Vec<WriteRequest> {
    let name = || "n2".parse().unwrap();
    let mut writes: Vec<_> = commands(ledger).into_iter().map(WriteRequest::Command).collect();
    writes.push(join(3));
    writes.push(WriteRequest::Member(MemberRequest::Vote { name: name(), instead_of: None }));
    writes.push(WriteRequest::Member(MemberRequest::Remove { name: name() }));
    writes
}

pub(crate) fn client_requests(ledger: &Ledger) -> Vec<ClientRequest> {
    let prefix = || Some(String::from("j"));
    let keys = || KeyRange::with_prefix(b"k");
    let mut requests = vec![
        ClientRequest::Renew { session: HOLDER },
        ClientRequest::KeepAlive { sessions: vec![HOLDER, WAITER] },
        ClientRequest::Died { process: WAITER.process, observed: WALL_TIME },
        ClientRequest::Confirm,
        ClientRequest::Ping,
        ClientRequest::Subscribe {
            elections: vec![job()],
            prefix: prefix(),
            interest: Interest::Contends,
        },
        ClientRequest::Unsubscribe { elections: vec![job()], prefix: prefix() },
        ClientRequest::View { election: job() },
        ClientRequest::List { prefix: String::new(), after: Some(job()), limit: None },
        ClientRequest::List { prefix: String::new(), after: None, limit: Some(1) },
        ClientRequest::Detail { election: job(), after: 0 },
        ClientRequest::Detail { election: job(), after: 1 },
        ClientRequest::Cluster,
        ClientRequest::Voters,
        ClientRequest::TransferQuorum { to: Some("n2".parse().unwrap()) },
        ClientRequest::Records(RecordsRequest::Find {
            query: Query::of(keys()),
            linearizable: true,
        }),
        ClientRequest::Records(RecordsRequest::Follow {
            since: ChangeCursor::Revision(tenure_core::Revision::new(1)),
            keys: Some(keys()),
        }),
        ClientRequest::Records(RecordsRequest::Session {
            session: ETCD_LEASE,
            without_keys: false,
        }),
        ClientRequest::Records(RecordsRequest::Leases),
        ClientRequest::Jobs(JobQuery { limit: Some(5), with_runs: true, ..JobQuery::default() }),
    ];
    let request = RequestId { process: PROCESS, number: 1000 };
    requests.extend(
        write_requests(ledger).into_iter().map(|write| ClientRequest::Write { request, write }),
    );
    requests
}
