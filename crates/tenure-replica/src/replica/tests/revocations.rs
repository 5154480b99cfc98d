//! Tests for etcd leases that expire while their client's revocation is in the log.

use super::*;
use tenure_core::{
    CandidateId, ElectionName, Value,
    ledger::{Precedence, SessionEnd},
};

const LEASE: SessionId = SessionId::lease(7);
/// The duration of a disk write in milliseconds, once `slow_down` was called.
const WRITE_MS: u32 = 200;
const REVOKE: Command = Command::CloseSession { session: LEASE, reason: SessionEnd::Closed };

fn grant(millis: u64) -> Command {
    let ttl = Ttl::try_from(millis).expect("a ttl in range");
    Command::OpenSession { session: LEASE, ttl, supersedes: None }
}

impl Cluster {
    fn submit(&mut self, command: Command) {
        self.write(1, WriteRequest::Command(command));
    }

    /// Sends the write request with this number again.
    fn resubmit(&mut self, number: u64, command: Command) {
        let request = RequestId { process: Incarnation::from_random(99), number };
        self.request(1, ReplicaRequest::Write(request, WriteRequest::Command(command)));
    }

    fn slow_down(&mut self) {
        self.fsync_latency = MS * WRITE_MS;
    }

    fn ledger(&self) -> &Ledger {
        self.replicas[&id(1)].ledger()
    }

    fn has_lease(&self) -> bool {
        self.ledger().session(LEASE).is_some()
    }
}

/// Regression: the old lease's expiry was appended after the new grant, and closed the new lease.
/// Its client had been promised a full TTL.
#[test]
fn expiry_does_not_close_a_new_lease_with_the_same_id() {
    let mut cluster = Cluster::new(1, MS * 50);
    cluster.submit(grant(1000));
    cluster.run(1000 - WRITE_MS / 2);
    cluster.slow_down();
    cluster.submit(REVOKE);
    cluster.submit(grant(3000));

    cluster.run(3000);
    assert!(cluster.has_lease(), "SAFETY VIOLATION: the new lease ended early");
    cluster.run(1000);
    assert!(!cluster.has_lease(), "the new lease expires too");
}

/// A retry of an earlier revocation has no effect, so the expiry must follow it. An evicted lease
/// keeps its tenure until then: a new quorum leader would otherwise renew it beside its successor.
#[test]
fn lease_expires_if_the_revocation_has_no_effect() {
    let mut cluster = Cluster::new(1, MS * 50);
    cluster.submit(grant(1000));
    cluster.submit(REVOKE);
    let revocation = cluster.last_request;
    cluster.submit(grant(1000));
    let election = ElectionName::new("x").expect("a name of letters");
    cluster.submit(Command::Campaign {
        session: LEASE,
        election: election.clone(),
        candidate: CandidateId::new("c").expect("a name of letters"),
        value: Value::default(),
        precedence: Precedence::default(),
    });
    cluster.run(20);
    cluster.submit(Command::Evict { election: election.clone(), if_token: None, ban: None });
    let has_leader = |cluster: &Cluster| {
        cluster.ledger().election(&election).is_some_and(|state| state.tenure().is_some())
    };
    cluster.run(1000 - WRITE_MS / 2);
    assert!(has_leader(&cluster));
    cluster.slow_down();
    cluster.resubmit(revocation, REVOKE);

    for _ in 0..3 * WRITE_MS {
        cluster.run(1);
        assert_eq!(has_leader(&cluster), cluster.has_lease());
    }
    assert!(!cluster.has_lease());
}
