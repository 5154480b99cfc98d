//! The main process of an instance: the shell around the shipped state machine.

use std::{collections::BTreeMap, time::Duration};

use tenure_core::{
    CandidateId, Moment, Value,
    partitions::{Action, Capacity, Claim, Membership, PROBATION_CHECKS, PartitionBalancer},
};

use super::{Event, FamilyMutant, Key, SECOND, World, holder::Holder};

const CHECK_INTERVAL: u64 = 2 * SECOND;

/// What outlasts a restart. The masks have one bit for each partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Host {
    pub(super) capacity: Capacity,
    pub(super) unready: u32,
    pub(super) eligible: u32,
    pub(super) failing: u32,
    pub(super) banned: u32,
}

struct ActiveClaim {
    claim: Claim,
    campaign: u64,
    is_held: bool,
}

pub(super) struct Instance {
    pub(super) id: CandidateId,
    pub(super) count: u32,
    pub(super) host: Host,
    /// `None` once the main process has exited.
    pub(super) membership: Option<Membership>,
    pub(super) holders: BTreeMap<u32, Holder>,
    pub(super) is_leaving: bool,
    pub(super) is_cut_off: bool,
    pub(super) wake_at: Option<u64>,
    claims: BTreeMap<Key, ActiveClaim>,
    /// The partitions that a drain has not yet seen vacant.
    undrained: u32,
    observed_seats: u32,
    /// Checks are simulated only while their results can change something.
    checks_left: u32,
}

impl Instance {
    pub(super) fn is_running(&self) -> bool {
        self.membership.is_some() && !self.is_leaving
    }

    /// The number and value of its campaign for this election.
    pub(super) fn campaign_for(&self, key: Key) -> Option<(u64, Value)> {
        if let Key::Partition(number) = key {
            return Some((self.holders.get(&number)?.active_campaign()?, Value::default()));
        }
        let active = self.claims.get(&key)?;
        let (Claim::Count(value) | Claim::Seat(_, value)) = &active.claim else { return None };
        Some((active.campaign, value.clone()))
    }

    fn keys(&self) -> impl Iterator<Item = Key> + use<> {
        let seats = (0..self.observed_seats).map(Key::Seat);
        (0..self.count).map(Key::Partition).chain(seats).chain([Key::Count])
    }
}

impl World {
    pub(super) fn start(&mut self, id: CandidateId, host: Host) {
        let (index, count) = (self.instances.len(), self.config.count);
        let balancer =
            PartitionBalancer::new(id.clone(), count, Duration::from_nanos(self.config.settle));
        self.instances.push(Instance {
            id,
            count,
            host,
            membership: Some(Membership::new(balancer, host.capacity, self.config.has_checks)),
            holders: BTreeMap::new(),
            is_leaving: false,
            is_cut_off: false,
            wake_at: None,
            claims: BTreeMap::new(),
            undrained: 0,
            observed_seats: 0,
            checks_left: 0,
        });
        self.log(index, || format!("started with {count} partitions on {host:x?}"));
        self.resume_checks(index);
        self.reconnect(index);
    }

    /// Ends the main process. Its claims are released at once, and its holders stop.
    pub(super) fn exit(&mut self, index: usize) {
        self.instances[index].membership = None;
        self.set_claims(index, Vec::new());
        for number in 0..self.instances[index].count {
            self.stop_holder(index, number);
        }
    }

    pub(super) fn decide(&mut self, index: usize) {
        let now = Moment::from_nanos(self.now);
        loop {
            let Some(membership) = &mut self.instances[index].membership else { return };
            let actions = membership.decide(now);
            let (claims, seat_count) = (membership.claims(), membership.seat_count());
            let wake_at = membership.next_deadline(now).map(Moment::as_nanos);
            assert!(wake_at.is_none_or(|at| at > self.now), "busy loop");
            if std::mem::replace(&mut self.instances[index].wake_at, wake_at) != wake_at
                && let Some(at) = wake_at
            {
                self.schedule.plan(at, (index, Event::Timer));
            }
            for seat in self.instances[index].observed_seats..seat_count {
                self.send(index, Event::Observe(Key::Seat(seat)));
            }
            self.instances[index].observed_seats = seat_count;
            self.set_claims(index, claims);
            if actions.is_empty() {
                break;
            }
            for action in &actions {
                self.apply(index, action);
            }
        }
        if self.instances[index].is_leaving && self.instances[index].holders.is_empty() {
            self.exit(index);
        }
    }

    fn apply(&mut self, index: usize, action: &Action) {
        self.log(index, || format!("{action:?}"));
        match *action {
            Action::Contend(number) => self.start_holder(index, number),
            Action::HandOver(..)
                if self.has(FamilyMutant::KeepsSurplus) && !self.instances[index].is_leaving => {}
            Action::HandOver(number, _) | Action::Leave(number) => {
                self.check_interruption(index, number);
                self.stop_holder(index, number);
            }
            Action::Wait(..) => {}
        }
    }

    fn set_claims(&mut self, index: usize, claims: Vec<Claim>) {
        let mut previous = std::mem::take(&mut self.instances[index].claims);
        if self.has(FamilyMutant::ReleasesSeatFirst)
            && let [held @ Claim::Seat(..), Claim::Seat(..), ..] = &claims[..]
            && let Some(membership) = &mut self.instances[index].membership
        {
            membership.set_held(held, false);
        }
        for claim in claims {
            let key = if let Claim::Seat(seat, _) = claim { Key::Seat(seat) } else { Key::Count };
            let active =
                previous.remove(&key).filter(|it| it.claim == claim).unwrap_or_else(|| {
                    self.campaigns += 1;
                    self.send(index, Event::Request(key));
                    if claim == Claim::Drain {
                        let skips = self.has(FamilyMutant::SkipsDrain);
                        self.instances[index].undrained = if skips { 0 } else { u32::MAX };
                        self.send(index, Event::Response(key));
                    }
                    ActiveClaim { claim, campaign: self.campaigns, is_held: false }
                });
            self.instances[index].claims.insert(key, active);
        }
        for key in previous.into_keys() {
            self.send(index, Event::Request(key));
        }
    }

    pub(super) fn on_claim_response(&mut self, index: usize, key: Key) {
        let Some(active) = self.instances[index].claims.get(&key) else { return };
        if active.claim == Claim::Drain {
            self.instances[index].undrained &= self.led_partitions();
            if self.instances[index].undrained != 0 {
                return self.after(SECOND / 10, index, Event::Response(key));
            }
        } else if !self.has_won(key, active.campaign) {
            return;
        }
        self.set_held(index, key, true);
    }

    fn set_held(&mut self, index: usize, key: Key, is_held: bool) {
        if let Instance { membership: Some(membership), claims, .. } = &mut self.instances[index]
            && let Some(active) = claims.get_mut(&key).filter(|it| it.is_held != is_held)
        {
            active.is_held = is_held;
            membership.set_held(&active.claim, is_held);
        }
    }

    pub(super) fn observe(&mut self, index: usize, key: Key) {
        let mut leader =
            self.leader(key).map(|it| (self.instances[it.instance].id.clone(), it.value.clone()));
        if self.has(FamilyMutant::MisreadsWeights) && key != Key::Count {
            leader = leader.map(|(id, _)| (id, Capacity { weight: 9, max: None }.to_value()));
        }
        let Some(Membership { balancer, .. }) = &mut self.instances[index].membership else {
            return;
        };
        match key {
            Key::Count => {
                if leader.is_some() {
                    self.rules.missed_count.remove(&index);
                }
                balancer.observe_count(leader, Moment::from_nanos(self.now));
            }
            Key::Seat(seat) => balancer.observe_seat_value(seat, leader),
            Key::Partition(number) => {
                let leader = leader.map(|(id, _)| id);
                balancer.set_leader(number, leader.clone());
                if let Some(leader) = leader {
                    self.on_leader_shown(index, number, &leader);
                }
            }
        }
    }

    pub(super) fn resume_checks(&mut self, index: usize) {
        if std::mem::replace(&mut self.instances[index].checks_left, PROBATION_CHECKS + 1) == 0 {
            let delay = self.rng.below(CHECK_INTERVAL);
            self.after(delay, index, Event::Check);
        }
    }

    pub(super) fn run_checks(&mut self, index: usize) {
        let hides_readiness = self.has(FamilyMutant::HidesReadiness);
        let instance = &mut self.instances[index];
        let Some(Membership { balancer, .. }) = &mut instance.membership else { return };
        balancer
            .set_ready_for(|number| instance.host.unready & 1 << number == 0 || hides_readiness);
        for number in 0..instance.count {
            if self.config.has_checks && !balancer.is_leading(number) {
                balancer.set_eligible(number, instance.host.eligible & 1 << number != 0);
            }
        }
        instance.checks_left -= 1;
        if instance.checks_left > 0 {
            self.after(CHECK_INTERVAL, index, Event::Check);
        }
        self.decide(index);
    }

    /// The leases of an instance that is cut off end: first locally, and then in the store.
    pub(super) fn expire(&mut self, index: usize) {
        self.log(index, || "lost its leases".into());
        self.rules.expired.insert(index);
        for key in self.instances[index].keys() {
            if let Key::Partition(number) = key {
                self.on_partition_lost(index, number);
            }
            self.set_held(index, key, false);
            self.set_campaign(index, key, None);
        }
    }

    pub(super) fn reconnect(&mut self, index: usize) {
        self.instances[index].is_cut_off = false;
        for key in self.instances[index].keys() {
            for event in [Event::Request, Event::Response, Event::Observe] {
                self.send(index, event(key));
            }
        }
    }
}
