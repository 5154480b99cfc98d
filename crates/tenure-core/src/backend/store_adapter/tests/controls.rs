//! The adapter on a store with controls: quiet standbys, announcements and requests.

use super::*;
use crate::backend::AnnouncementKind;
use crate::backend::LeaderRequest;

const TOKEN: Token = Token::new(7);

struct Standby {
    adapter: StoreAdapter,
    session: SessionId,
    election: ElectionName,
    now: Moment,
}

impl Standby {
    /// Its first acquisition is in flight.
    fn start() -> Self {
        let now = Moment::from_nanos(1);
        let (adapter, session) = open_adapter(Ttl::DEFAULT, now);
        let election = ElectionName::new("x").expect("a name of letters");
        let mut standby = Self { adapter: adapter.with_controls(), session, election, now };
        standby.submit(campaign(session, &standby.election));
        standby
    }

    fn submit(&mut self, command: Command) {
        self.adapter.submit(
            RequestId { process: self.session.process, number: 2 },
            command,
            self.now,
        );
    }

    fn acquisition(&mut self) -> u64 {
        find_operation(&effects(&mut self.adapter), |step| {
            matches!(step, StoreOperation::Acquire(_))
        })
    }

    fn respond(&mut self, operation: u64, is_granted: bool) -> Vec<AdapterEffect> {
        let number = if is_granted { self.session.number } else { 99 };
        let state = held_state(SessionId { number, ..self.session }, TOKEN);
        self.adapter.on_result(operation, Ok(StoreResponse::States(Vec::from([state]))), self.now);
        effects(&mut self.adapter)
    }

    fn poll_after(&mut self, seconds: u64, is_granted: bool) {
        self.now = self.now + Duration::from_secs(seconds);
        self.adapter.tick(self.now);
        let operation = self.acquisition();
        self.respond(operation, is_granted);
    }

    /// The number of tenures in the renewal, if one is sent.
    fn renew(&mut self, number: u64) -> Option<usize> {
        self.adapter.renew(self.session, number);
        effects(&mut self.adapter).into_iter().find_map(|effect| match effect {
            AdapterEffect::Run { step: StoreOperation::Renew { leases, .. }, .. } => {
                Some(leases.len())
            }
            _ => None,
        })
    }

    /// For each announcement, whether it lists the standby.
    fn announcements(&mut self) -> Vec<bool> {
        announce_all(&mut self.adapter, self.now)
            .into_iter()
            .map(|it| it.kind != AnnouncementKind::Withdrawal)
            .collect()
    }

    /// The flags `handover` and `revoked` that the contender gets.
    fn request(&mut self, token: Token, request: LeaderRequest) -> Option<(bool, bool)> {
        self.adapter.on_request(&self.election, token, request, self.now);
        effects(&mut self.adapter).into_iter().find_map(|effect| match effect {
            AdapterEffect::Say(StoreEvent::Seen(update)) => {
                update.seen.map(|it| (it.handover, it.revoked))
            }
            _ => None,
        })
    }
}

#[test]
fn grant_acknowledges_only_the_renewals_before_its_request() {
    let mut standby = Standby::start();
    let first = standby.acquisition();
    standby.respond(first, false);
    assert_eq!(standby.renew(1), None);
    standby.adapter.changed(Change::Everything, standby.now);
    let second = standby.acquisition();
    assert_eq!(standby.renew(2), None);
    let granted = standby.respond(second, true);
    let is_renewed =
        |it: &&AdapterEffect| matches!(it, AdapterEffect::Say(StoreEvent::Renewed(..)));
    assert_eq!(granted[0], AdapterEffect::Say(StoreEvent::Renewed(standby.session, 1)));
    assert_eq!(granted.iter().filter(is_renewed).count(), 1);
    assert_eq!(standby.renew(3), Some(1));
}

#[test]
fn renewals_resume_when_a_poll_is_late() {
    let mut standby = Standby::start();
    let sent: Vec<_> = (1..=7).filter(|number| standby.renew(*number).is_some()).collect();
    assert_eq!(sent, [6, 7]);
}

#[test]
fn standby_is_announced_twice_a_minute_until_it_leads_or_leaves() {
    let mut standby = Standby::start();
    standby.poll_after(0, false);
    assert_eq!(standby.announcements(), [true]);
    let renewals = (0..20).flat_map(|_| {
        standby.poll_after(3, false);
        standby.announcements()
    });
    assert_eq!(Vec::from_iter(renewals), [true, true]);
    standby.poll_after(3, true);
    assert_eq!(standby.announcements(), [false]);

    let mut standby = Standby::start();
    standby.poll_after(0, false);
    assert_eq!(standby.announcements(), [true]);
    standby
        .submit(Command::Withdraw { session: standby.session, election: standby.election.clone() });
    assert_eq!(standby.announcements(), [false]);

    let mut uncontended = Standby::start();
    uncontended.poll_after(0, true);
    assert!(uncontended.announcements().is_empty());
}

#[test]
fn eviction_is_final_and_ends_the_renewals_of_its_own_tenure() {
    let mut leader = Standby::start();
    leader.poll_after(0, true);
    assert_eq!(leader.request(Token::new(6), LeaderRequest::Evict), None);
    assert_eq!(leader.request(TOKEN, LeaderRequest::Handover(None)), Some((true, false)));
    assert_eq!(leader.renew(1), Some(1));
    assert_eq!(leader.request(TOKEN, LeaderRequest::Evict), Some((false, true)));
    assert_eq!(leader.request(TOKEN, LeaderRequest::Handover(None)), None);
    assert!((2..10).all(|number| leader.renew(number) != Some(1)));
}

#[test]
fn release_reserves_the_election_for_the_requested_successor() {
    let mut leader = Standby::start();
    leader.poll_after(0, true);
    let to = CandidateId::new("q").ok();
    let request = LeaderRequest::Handover(to.clone());
    leader.request(TOKEN, LeaderRequest::from_text(&alloc::format!("{request}")));
    leader.submit(Command::Yield {
        session: leader.session,
        election: leader.election.clone(),
        token: TOKEN,
    });
    let successor = effects(&mut leader.adapter).into_iter().find_map(|effect| match effect {
        AdapterEffect::Run { step: StoreOperation::Release { successor, .. }, .. } => successor,
        _ => None,
    });
    assert_eq!(successor, to);
}

#[test]
fn grant_that_a_renewal_has_overtaken_counts_only_once_it_is_renewed() {
    let is_renewal = |step: &StoreOperation| matches!(step, StoreOperation::Renew { .. });
    for is_held in [true, false] {
        let mut standby = Standby::start();
        let acquisition = standby.acquisition();
        (1..=6).for_each(|number| standby.adapter.renew(standby.session, number));
        let renewal = find_operation(&effects(&mut standby.adapter), is_renewal);
        standby.adapter.on_result(renewal, Ok(StoreResponse::Lapsed(Vec::new())), standby.now);
        let granted = standby.respond(acquisition, true);
        assert_eq!(outcomes(&granted), []);
        let lapsed = Vec::from_iter((!is_held).then(|| standby.election.clone()));
        standby.adapter.on_result(
            find_operation(&granted, is_renewal),
            Ok(StoreResponse::Lapsed(lapsed)),
            standby.now,
        );
        assert_eq!(outcomes(&effects(&mut standby.adapter)).len(), usize::from(is_held));
    }
}

#[test]
fn campaign_needs_no_read_before_its_acquisition() {
    let mut standby = Standby::start();
    standby.acquisition();
    let election = ElectionName::new("y").expect("a name of letters");
    standby.adapter.follow_lazily(&election, standby.now);
    standby.submit(campaign(standby.session, &election));
    standby.acquisition();
}

/// Regression: an agent's locks cost its services one renewal interval of their lease.
#[test]
fn grant_does_not_hold_back_the_renewal_of_other_tenures() {
    let is_renewal = |step: &StoreOperation| matches!(step, StoreOperation::Renew { .. });
    let mut leader = Standby::start();
    leader.poll_after(0, true);
    leader.submit(campaign(leader.session, &ElectionName::new("y").expect("a name of letters")));
    let acquisition = leader.acquisition();
    leader.adapter.renew(leader.session, 1);
    let renewal = find_operation(&effects(&mut leader.adapter), is_renewal);
    let granted = leader.respond(acquisition, true);
    let renewed = Ok(StoreResponse::Lapsed(Vec::new()));
    leader.adapter.on_result(renewal, renewed.clone(), leader.now);
    let acknowledgement = AdapterEffect::Say(StoreEvent::Renewed(leader.session, 1));
    assert!(effects(&mut leader.adapter).contains(&acknowledgement));
    assert_eq!(outcomes(&granted), []);
    // On a slow store, some later renewal is always in flight.
    leader.renew(2);
    leader.adapter.on_result(find_operation(&granted, is_renewal), renewed, leader.now);
    assert_eq!(outcomes(&effects(&mut leader.adapter)).len(), 1);
}

/// Regression: a failover that lost the last grant of one lock stopped an agent's services.
#[test]
fn election_that_is_behind_ends_other_tenures_only_if_its_holder_outlasts_a_lease() {
    for (holder_ttl, ends) in [(None, false), (Some(Ttl::OF_JOBS), false), (Some(Ttl::MIN), true)] {
        let mut leader = Standby::start();
        leader.poll_after(0, true);
        leader
            .submit(campaign(leader.session, &ElectionName::new("y").expect("a name of letters")));
        let (first, rival) = (leader.acquisition(), SessionId { number: 99, ..leader.session });
        let newer = Vec::from([held_state(rival, Token::new(9))]);
        leader.adapter.on_result(first, Ok(StoreResponse::States(newer)), leader.now);
        leader.poll_after(3, false);
        leader.now = leader.now + Duration::from_secs(6);
        leader.adapter.tick(leader.now);
        let last = leader.acquisition();
        let end = AdapterEffect::Say(StoreEvent::Gone(leader.session));
        let mut older = held_state(rival, TOKEN);
        older.holder = (older.holder.zip(holder_ttl))
            .map(|((session, holder), ttl)| (session, Leader { ttl, ..holder }));
        leader.adapter.on_result(last, Ok(StoreResponse::States(Vec::from([older]))), leader.now);
        assert_eq!(effects(&mut leader.adapter).contains(&end), ends, "{holder_ttl:?}");
    }
}

/// Regression: after a stall, a job took its slot under a lease that ended before its first renewal.
#[test]
fn grant_with_less_than_half_its_lease_left_counts_only_once_it_is_renewed() {
    let half_lease = Ttl::DEFAULT.get() / 2;
    let interval = Ttl::DEFAULT.for_intervals(true).renew_interval();
    for renewals in 0..10 {
        let mut standby = Standby::start();
        let acquisition = standby.acquisition();
        (1..=renewals).for_each(|number| _ = standby.renew(number.into()));
        let is_reported = !outcomes(&standby.respond(acquisition, true)).is_empty();
        assert_eq!(is_reported, interval * renewals < half_lease, "after {renewals} renewals");
    }
}

/// Regression: a client led under the id and the address of one that had left.
#[test]
fn late_grant_to_a_former_candidate_is_given_back_instead_of_adopted() {
    for (id, value) in [("former", ""), ("p", "http://former")] {
        let mut standby = Standby::start();
        let acquisition = standby.acquisition();
        let mut state = held_state(standby.session, TOKEN);
        let (_, leader) = state.holder.as_mut().expect("a holder");
        leader.id = CandidateId::new(id).expect("a name of letters");
        leader.value = Value::new(value).expect("a short value");
        let response = Ok(StoreResponse::States(Vec::from([state])));
        standby.adapter.on_result(acquisition, response, standby.now);
        let responded = effects(&mut standby.adapter);
        assert_eq!(outcomes(&responded), [], "the lock is neither won nor busy");
        let withdrawal =
            find_operation(&responded, |step| matches!(step, StoreOperation::Withdraw { .. }));
        // A withdrawal ends whatever the session holds, so no acquisition may overlap with it.
        standby.adapter.changed(Change::Everything, standby.now);
        assert_eq!(effects(&mut standby.adapter), []);
        standby.adapter.on_result(withdrawal, Ok(StoreResponse::Done), standby.now);
        standby.poll_after(1, true);
        assert_eq!(standby.renew(1), Some(1));
    }
}
