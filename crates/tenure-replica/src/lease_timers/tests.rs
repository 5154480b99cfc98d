//! The timers, driven by a real ledger. Times are in seconds, and there is no drift.

use core::time::Duration;
use tenure_core::{
    NodeName, Value,
    ledger::{Members, Precedence},
};

use super::*;

const SESSION: SessionId = SessionId { process: Incarnation::from_random(1), number: 1 };
const TTL: u64 = 60;

fn at(seconds: u64) -> Moment {
    Moment::from_nanos(seconds * 1_000_000_000)
}

fn election() -> ElectionName {
    ElectionName::new("e").unwrap()
}

fn candidate() -> CandidateId {
    CandidateId::new("c").unwrap()
}

fn lift_ban() -> Command {
    Command::LiftBan { election: election(), candidate: candidate() }
}

fn expiry(session: SessionId, silent: u64) -> Command {
    Command::CloseSession {
        session,
        reason: SessionEnd::Expired { silent: Duration::from_secs(silent) },
    }
}

struct Fixture {
    ledger: Ledger,
    timers: LeaseTimers,
    session: SessionId,
}

impl Fixture {
    /// Opens the session at time 0.
    fn new(session: SessionId) -> Self {
        let ledger = Ledger::new(Members::founding([(NodeName::new("n1").unwrap(), "a:1".into())]));
        let timers = LeaseTimers::start(Drift::from_ppm(0), &ledger, at(0), at(0));
        let mut fixture = Self { ledger, timers, session };
        fixture.apply(Command::Member(fixture.ledger.members().raise_to(2)), 0);
        let ttl = Ttl::new(Duration::from_secs(TTL)).unwrap();
        fixture.apply(Command::OpenSession { session, ttl, supersedes: None }, 0);
        fixture
    }

    fn apply(&mut self, command: Command, now: u64) {
        for event in self.ledger.apply(None, WallTime::default(), command).events {
            self.timers.on_event(&self.ledger, &event, at(now));
        }
    }

    fn change_quorum_leader(&mut self, last_contact: u64, now: u64) {
        self.timers =
            LeaseTimers::start(Drift::from_ppm(0), &self.ledger, at(last_contact), at(now));
    }

    /// Elects the session and evicts it. Returns the command that finishes the eviction.
    fn elect_and_evict(&mut self, ban: Option<u64>, now: u64) -> Command {
        let campaign = Command::Campaign {
            session: self.session,
            election: election(),
            candidate: candidate(),
            value: Value::default(),
            precedence: Precedence::default(),
        };
        self.apply(campaign, now);
        let token = self.ledger.election(&election()).unwrap().tenure().unwrap().token;
        let ban = ban.map(Duration::from_secs);
        self.apply(Command::Evict { election: election(), if_token: None, ban }, now);
        Command::FinishEviction { election: election(), token }
    }

    /// Bans the candidate at time 0.
    fn ban(&mut self, length: u64) {
        let finish = self.elect_and_evict(Some(length), 0);
        self.apply(finish, 0);
    }

    #[track_caller]
    fn assert_fires(&mut self, command: &Command, now: u64) {
        assert_eq!(self.timers.poll_expired(at(now) - Duration::from_nanos(1)), []);
        assert_eq!(self.timers.next_deadline(), Some(at(now)));
        assert_eq!(self.timers.poll_expired(at(now)), core::slice::from_ref(command));
    }

    #[track_caller]
    fn assert_renewable(&mut self, expected: bool, now: u64) {
        assert_eq!(self.timers.is_open(self.session), expected);
        assert_eq!(self.timers.renew(self.session, at(now)), expected);
    }
}

#[test]
fn session_expires_one_ttl_after_its_last_renewal() {
    let mut fixture = Fixture::new(SESSION);
    fixture.assert_renewable(true, 10);
    assert_eq!(fixture.timers.remaining(SESSION, at(15)), Some(Duration::from_secs(TTL - 5)));
    fixture.assert_fires(&expiry(SESSION, TTL), 10 + TTL);
    fixture.assert_renewable(false, 10 + TTL);
}

#[test]
fn inherited_lease_counts_from_the_last_contact_but_gets_half_its_ttl() {
    for (elected, expires) in [(110, 100 + TTL), (200, 200 + TTL / 2)] {
        let mut fixture = Fixture::new(SESSION);
        fixture.change_quorum_leader(100, elected);
        fixture.assert_fires(&expiry(SESSION, expires - 100), expires);
    }
}

#[test]
fn eviction_finishes_after_one_ttl_although_the_session_is_renewed() {
    let mut fixture = Fixture::new(SESSION);
    let finish = fixture.elect_and_evict(None, 10);
    fixture.assert_renewable(true, 50);
    fixture.assert_fires(&finish, 10 + TTL);
    fixture.timers.retry_at(finish.clone(), at(80));
    fixture.assert_fires(&finish, 80);
}

/// Otherwise an evicted leader whose work hangs would never be replaced.
#[test]
fn new_quorum_leader_restarts_an_eviction() {
    let mut fixture = Fixture::new(SESSION);
    let finish = fixture.elect_and_evict(None, 10);
    fixture.change_quorum_leader(15, 20);
    fixture.assert_renewable(true, 50);
    fixture.assert_fires(&finish, 20 + TTL);
}

#[test]
fn no_quorum_leader_renews_an_evicted_etcd_lease() {
    let mut fixture = Fixture::new(SessionId::lease(7));
    fixture.elect_and_evict(None, 10);
    fixture.assert_renewable(false, 11);
    fixture.change_quorum_leader(15, 20);
    fixture.assert_renewable(false, 21);
    fixture.assert_fires(&expiry(fixture.session, TTL), 15 + TTL);
}

#[test]
fn expiry_that_could_not_be_proposed_is_retried() {
    let mut fixture = Fixture::new(SESSION);
    fixture.assert_fires(&expiry(SESSION, TTL), TTL);
    fixture.timers.retry_at(expiry(SESSION, TTL), at(TTL + 1));
    assert!(fixture.timers.is_open(SESSION));
    fixture.assert_fires(&expiry(SESSION, TTL + 1), TTL + 1);
}

#[test]
fn new_quorum_leader_restarts_a_ban() {
    let mut fixture = Fixture::new(SESSION);
    fixture.ban(10);
    fixture.change_quorum_leader(1, 5);
    fixture.assert_fires(&lift_ban(), 15);
    fixture.timers.retry_at(lift_ban(), at(16));
    fixture.assert_fires(&lift_ban(), 16);
}

#[test]
fn lifted_ban_is_not_lifted_again() {
    let mut fixture = Fixture::new(SESSION);
    fixture.ban(10);
    fixture.apply(lift_ban(), 1);
    assert_eq!(fixture.timers.poll_expired(at(10)), []);
}

#[test]
fn lifted_ban_does_not_shorten_the_next_ban() {
    let mut fixture = Fixture::new(SESSION);
    fixture.ban(10);
    fixture.apply(lift_ban(), 0);
    fixture.ban(20);
    fixture.assert_fires(&lift_ban(), 20);
}

#[test]
fn shorter_ttl_does_not_cut_an_acknowledged_lease_short() {
    let mut fixture = Fixture::new(SESSION);
    assert!(fixture.timers.renew(SESSION, at(30)));
    fixture.timers.on_ttl_changed(SESSION, Ttl::new(Duration::from_secs(5)).unwrap(), at(31));
    assert_eq!(fixture.timers.poll_expired(at(30 + TTL - 1)), []);
    assert_eq!(fixture.timers.poll_expired(at(30 + TTL)), [expiry(SESSION, TTL)]);
}
