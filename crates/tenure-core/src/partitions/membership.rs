//! Decides when a participant campaigns for a seat and for the partition count.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Action, Capacity, MAX_SEATS, PartitionBalancer, RETRY_DELAY};
use crate::{Moment, Value};

/// How long a leaving participant waits for others to queue for its partitions.
const HANDOVER_DELAY: Duration = Duration::from_millis(250);
/// How long changes of the offer are collected before they are published together.
const PUBLISH_DELAY: Duration = Duration::from_millis(250);

/// What the caller must acquire and hold for as long as [`Membership::claims`] lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Claim {
    /// Acquired once every partition, of any count, has been seen vacant.
    Drain,
    /// The count election, with this value.
    Count(Value),
    /// This seat, with this value.
    Seat(u32, Value),
}

/// This participant's part in the count election. To publish a new count, it goes through `Draining`,
/// `Drained` and `Campaigning`: it first waits until every partition was seen vacant. If its count is already
/// in effect, it campaigns at once.
#[derive(Debug, Clone, Copy)]
enum CountPhase {
    Idle,
    Draining,
    Drained,
    Campaigning,
    Backoff(Moment),
}

/// All decisions of one participant: its claims, and through its balancer its partitions.
#[derive(Debug)]
pub struct Membership {
    /// Takes the caller's observations, grants and check results.
    pub balancer: PartitionBalancer,
    count: CountPhase,
    held_seat: Option<(u32, Value)>,
    /// Most stores cannot change a leader's value, so a new value takes another seat. The old one
    /// is kept until then: otherwise this participant would lose its share.
    pending_seat: Option<(u32, Value)>,
    /// No seat is claimed before then. `None` until an eligibility check has passed.
    claim_seat_at: Option<Moment>,
    seat_value: Value,
    /// When to bring `seat_value` up to date.
    publish_at: Option<Moment>,
    leave_at: Option<Moment>,
}

impl Membership {
    /// With `has_checks`, the participant leads only partitions whose eligibility check has passed.
    #[must_use]
    pub fn new(mut balancer: PartitionBalancer, capacity: Capacity, has_checks: bool) -> Self {
        (balancer.capacity, balancer.has_checks) = (Some(capacity), has_checks);
        Self {
            count: CountPhase::Idle,
            held_seat: None,
            pending_seat: None,
            claim_seat_at: (!has_checks).then(Moment::default),
            seat_value: balancer.offer_value(),
            publish_at: None,
            leave_at: None,
            balancer,
        }
    }

    /// Returns the actions to take now, and updates [`Self::claims`] and [`Self::seat_count`].
    pub fn decide(&mut self, now: Moment) -> Vec<Action> {
        if self.leave_at.is_some_and(|at| at <= now) {
            self.balancer.leave();
        }
        self.balancer.seats.grow();
        self.update_count(now);
        let wants_seat = self.balancer.division().is_joined() && self.leave_at.is_none();
        if !wants_seat {
            (self.held_seat, self.pending_seat) = (None, None);
        }
        let must_wait =
            self.held_seat.is_none() && self.balancer.participants().len() >= MAX_SEATS as usize;
        let unseated_capacity = self.balancer.capacity.filter(|_| wants_seat && must_wait);
        self.balancer.set_unseated_capacity(unseated_capacity);
        self.balancer.set_seated(self.held_seat.is_some());
        let actions = self.balancer.decide(now);
        self.update_seat_value(now);
        if wants_seat && !must_wait && self.claim_seat_at.is_some_and(|at| at <= now) {
            self.update_seat();
        }
        actions
    }

    fn update_count(&mut self, now: Moment) {
        let count = self.balancer.division();
        let contends = self.balancer.count_to_publish(now).is_some() && self.leave_at.is_none();
        self.count = match self.count {
            _ if count.is_foreign() => CountPhase::Idle,
            CountPhase::Campaigning => return,
            CountPhase::Backoff(until) if until > now || count.is_published() => return,
            _ if !contends => CountPhase::Idle,
            CountPhase::Drained => CountPhase::Campaigning,
            _ if count.is_joined() => CountPhase::Campaigning,
            _ => CountPhase::Draining,
        };
    }

    fn update_seat_value(&mut self, now: Moment) {
        let value = self.balancer.offer_value();
        if value == self.seat_value {
            self.publish_at = None;
        } else if *self.publish_at.get_or_insert(now + PUBLISH_DELAY) <= now {
            (self.seat_value, self.publish_at) = (value, None);
            self.claim_seat_at.get_or_insert(now);
        }
    }

    /// Picks a free seat to campaign for: if none is held, if the held one has an outdated value, or if this
    /// participant should move. First drops a pending seat that another participant has taken.
    fn update_seat(&mut self) {
        let PartitionBalancer { seats, id, .. } = &self.balancer;
        self.pending_seat.take_if(|(seat, _)| seats.get(*seat).is_some_and(|it| it.id != *id));
        let held = self.held_seat.as_ref();
        let is_wanted = |free: &u32| {
            held.is_none_or(|(seat, value)| {
                seat != free && (*value != self.seat_value || seats.should_move(*seat, *free))
            })
        };
        if self.pending_seat.is_none() {
            self.pending_seat = seats.free(id).find(is_wanted).zip(Some(self.seat_value.clone()));
        }
    }

    /// When [`Self::decide`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let backoff = if let CountPhase::Backoff(until) = self.count { Some(until) } else { None };
        let timers = [backoff, self.claim_seat_at, self.publish_at, self.leave_at].into_iter();
        timers.flatten().filter(|at| *at > now).chain(self.balancer.next_deadline(now)).min()
    }

    /// How many seats the caller must observe. The number only grows.
    #[must_use]
    pub fn seat_count(&self) -> u32 {
        self.balancer.seats.count()
    }

    /// The claims that this participant should have.
    #[must_use]
    pub fn claims(&self) -> Vec<Claim> {
        let count = match self.count {
            CountPhase::Draining => Some(Claim::Drain),
            CountPhase::Campaigning => Some(Claim::Count(self.balancer.division().value().clone())),
            _ => None,
        };
        let seats = self.held_seat.iter().chain(&self.pending_seat);
        seats.map(|(seat, value)| Claim::Seat(*seat, value.clone())).chain(count).collect()
    }

    /// Records that a claim was acquired or lost. The campaign of a lost claim continues.
    pub fn set_held(&mut self, claim: &Claim, is_held: bool) {
        match claim {
            Claim::Drain => self.count = CountPhase::Drained,
            Claim::Count(_) => {}
            Claim::Seat(..) if is_held => self.held_seat = self.pending_seat.take(),
            Claim::Seat(..) => {
                self.pending_seat = self.pending_seat.take().or(self.held_seat.take());
            }
        }
    }

    /// Records that a pending claim was refused, or replaced by another participant of the same
    /// elector. Without a backoff the two would replace each other forever.
    pub fn refused(&mut self, claim: &Claim, now: Moment) {
        if let Claim::Seat(..) = claim {
            (self.pending_seat, self.claim_seat_at) = (None, Some(now + RETRY_DELAY));
        } else {
            self.count = CountPhase::Backoff(now + RETRY_DELAY);
        }
    }

    /// Records the end of a campaign or tenure. With `pause`, the next one starts after a delay.
    pub fn ended(&mut self, partition: u32, pause: bool, now: Moment) {
        let delay = RETRY_DELAY.min(self.balancer.settle_time);
        self.balancer.now = now;
        self.balancer.ended(partition, pause.then(|| now + delay));
    }

    /// Records that the work has failed. Returns the length of the quarantine, if this starts one.
    pub fn failed(&mut self, partition: u32, is_repeated: bool, now: Moment) -> Option<Duration> {
        let previous_end = self.balancer.quarantine.until;
        self.balancer.failed(partition, now + RETRY_DELAY, now);
        if is_repeated {
            self.balancer.step_aside(partition, now);
        }
        let quarantine = &self.balancer.quarantine;
        (previous_end..quarantine.until).contains(&now).then_some(quarantine.period)
    }

    /// Gives up the seat, and shortly afterwards hands over all partitions.
    pub fn leave(&mut self, now: Moment) {
        self.leave_at = Some(now + HANDOVER_DELAY.min(self.balancer.settle_time));
    }
}
