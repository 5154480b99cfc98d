//! One participant's state machine: which partitions to contend for, and which to hand over.
//!
//! A *seat* is a separate election through which a participant announces its presence and capacity.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec,
    vec::Vec,
};
use core::time::Duration;

use super::{
    Capacity, EligibleSet, PROBATION_CHECKS, PartitionCount, eligible,
    health::HealthTracker,
    plan, seats,
    standby::{STEP_ASIDE_DELAY, Standby},
};
use crate::{CandidateId, Moment, Token, Value};

/// An action that the caller must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Contend for this partition; report [`PartitionBalancer::granted`] and [`PartitionBalancer::ended`].
    Contend(u32),
    /// Stop contending for this partition. It is not led, so nothing needs to be reported.
    Leave(u32),
    /// Stop the partition's work, then hand it to this participant or release it; report
    /// [`PartitionBalancer::ended`].
    HandOver(u32, Option<CandidateId>),
    /// Notify the user that the named participant uses a different partition count, so this one
    /// waits until all participants with that count have left. Precedes the resulting actions.
    Wait(CandidateId, Value),
}

/// This participant's state for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartitionState {
    None,
    /// Do not contend again before this moment.
    Backoff(Moment),
    Contending,
    Leading,
    /// Leading, but assigned to another participant since this moment.
    Surplus(Moment),
    HandingOver,
}

/// One participant's state for a family of partitions.
#[derive(Debug)]
pub struct PartitionBalancer {
    id: CandidateId,
    settle_time: Duration,
    /// This process holds a seat. A seat with its id may also belong to an earlier incarnation.
    is_seated: bool,
    unseated_capacity: Option<Capacity>,
    is_leaving: bool,
    partition_count: PartitionCount,
    /// A pending notice for the user.
    notice: Option<Action>,
    /// The participant on each seat. The outer `None` means not yet reported.
    seats: Vec<Option<Option<(CandidateId, Capacity)>>>,
    /// The sets that participants have published, by seat.
    published_sets: BTreeMap<usize, EligibleSet>,
    /// The partitions that this participant may lead, unless it may lead all.
    eligible: Option<EligibleSet>,
    /// For partitions whose check has failed after passing: the passes that are still needed.
    probation: BTreeMap<u32, u32>,
    /// The leader of each partition. The outer `None` means not yet reported.
    leaders: Vec<Option<Option<CandidateId>>>,
    /// The partitions whose last report is out of date, as during an outage.
    unknown: BTreeSet<u32>,
    states: Vec<PartitionState>,
    health: HealthTracker,
    standby: Standby,
}

impl PartitionBalancer {
    /// Creates the initial state. A partition is handed over once its assignment has been stable
    /// for `settle_time`, so that participants starting one after another cause fewer moves.
    #[must_use]
    pub fn new(id: CandidateId, partitions: u32, settle_time: Duration) -> Self {
        let count = usize::try_from(partitions).unwrap_or(usize::MAX);
        let seats = usize::try_from(seats(partitions)).unwrap_or(usize::MAX);
        Self {
            id,
            settle_time,
            is_seated: false,
            unseated_capacity: None,
            is_leaving: false,
            partition_count: PartitionCount::new(partitions, settle_time),
            notice: None,
            seats: vec![None; seats],
            published_sets: BTreeMap::new(),
            eligible: None,
            probation: BTreeMap::new(),
            leaders: vec![None; count],
            unknown: BTreeSet::new(),
            states: vec![PartitionState::None; count],
            health: HealthTracker::default(),
            standby: Standby::default(),
        }
    }

    /// Records the participant on this seat, if any. Do not call this while the seat's holder is
    /// unknown: the last report stays in effect.
    pub fn observe_seat(&mut self, seat: u32, participant: Option<(CandidateId, Capacity)>) {
        if let Some(entry) = self.seats.get_mut(index(seat)) {
            *entry = Some(participant);
            self.published_sets.remove(&index(seat));
        }
    }

    /// Like [`Self::observe_seat`], with the value that the participant has published.
    pub fn observe_seat_value(&mut self, seat: u32, participant: Option<(CandidateId, Value)>) {
        let set = participant.as_ref().and_then(|(_, value)| EligibleSet::from_value(value));
        self.observe_seat(seat, participant.map(|(id, value)| (id, Capacity::from_value(&value))));
        self.published_sets.extend(set.map(|set| (index(seat), set)));
    }

    /// Records the result of a partition's eligibility check, and returns whether it has changed.
    /// From the first call on, this participant contends only for partitions whose check passed. It
    /// stays eligible for those that it leads. After a relapse, a pass counts only while the
    /// partition is vacant, until there are [`PROBATION_CHECKS`] in a row.
    pub fn set_eligible(&mut self, partition: u32, passed: bool) -> bool {
        let is_leading = self.is_leading(partition);
        let is_vacant = self.leaders.get(index(partition)) == Some(&Some(None));
        let set = self.eligible.get_or_insert_default();
        let needed = match self.probation.remove(&partition) {
            Some(needed) if passed => needed - 1,
            needed if !passed && (needed.is_some() || set.contains(partition)) => PROBATION_CHECKS,
            _ => 0,
        };
        self.probation.extend((needed > 0).then_some((partition, needed)));
        let is_eligible = is_leading || (passed && (needed == 0 || is_vacant));
        let has_changed = set.contains(partition) != is_eligible;
        set.set(partition, is_eligible);
        has_changed
    }

    /// The value for this participant's seat.
    #[must_use]
    pub fn seat_value(&self, capacity: Capacity) -> Value {
        self.eligible.as_ref().map_or_else(|| capacity.to_value(), |set| set.to_value(capacity))
    }

    /// Sets the capacity with which this participant leads partitions for which no seated one is
    /// eligible. Pass it while this participant waits for a seat, and otherwise `None`.
    pub fn set_unseated_capacity(&mut self, capacity: Option<Capacity>) {
        self.unseated_capacity = capacity;
    }

    /// The published sets, by participant.
    fn eligible_sets(&self) -> BTreeMap<&CandidateId, &EligibleSet> {
        let occupant = |seat: &usize| Some(&self.seats.get(*seat)?.as_ref()?.as_ref()?.0);
        self.published_sets.iter().filter_map(|(seat, set)| Some((occupant(seat)?, set))).collect()
    }

    /// Records this partition's leader, if any. Do not call this while the leader is unknown.
    pub fn set_leader(&mut self, partition: u32, leader: Option<CandidateId>) {
        if let Some(entry) = self.leaders.get_mut(index(partition)) {
            *entry = Some(leader);
            self.unknown.remove(&partition);
        }
    }

    /// Like [`Self::set_leader`], with the leader's token: the length of a tenure indicates health.
    pub fn observe_leader(
        &mut self,
        partition: u32,
        leader: Option<(CandidateId, Token)>,
        now: Moment,
    ) {
        self.health.observe(partition, leader.as_ref().map(|(_, token)| *token), now);
        if leader.is_some() {
            self.standby.on_occupied(partition);
        } else if let Some(previous) = self.leaders.get(index(partition)) {
            self.standby.on_vacant(partition, previous.clone().flatten(), now + self.settle_time);
        }
        self.set_leader(partition, leader.map(|(leader, _)| leader));
    }

    /// Records that this partition's leader is unknown. The last report stays in effect, but the
    /// partition no longer counts as stable, and does not move.
    pub fn mark_leader_unknown(&mut self, partition: u32) {
        self.unknown.insert(partition);
        self.health.mark_unknown(partition);
        self.standby.on_occupied(partition);
    }

    /// Records that this participant leads the partition. Returns false if it has stopped
    /// contending meanwhile; the partition must then be released.
    pub fn granted(&mut self, partition: u32) -> bool {
        let Some(state) = self.states.get_mut(index(partition)) else { return false };
        if *state == PartitionState::Contending {
            *state = PartitionState::Leading;
        }
        *state == PartitionState::Leading
    }

    /// This participant no longer leads the partition, or no longer contends for it. With `retry_at`,
    /// the partition is not contended for again before that moment.
    pub fn ended(&mut self, partition: u32, retry_at: Option<Moment>) {
        if let Some(state) = self.states.get_mut(index(partition)) {
            *state = retry_at.map_or(PartitionState::None, PartitionState::Backoff);
            self.health.on_ended(partition);
            self.standby.on_ended(partition);
        }
    }

    /// Like [`Self::ended`], after the work has failed. After repeated failures the participant may
    /// leave the partition to others, or its whole share: see [`Self::stands_aside`].
    pub fn failed(&mut self, partition: u32, retry_at: Moment, now: Moment) {
        if let Some(state) = self.states.get_mut(index(partition)) {
            *state = PartitionState::Backoff(retry_at);
            self.health.on_failed(partition, retry_at, now);
            self.standby.on_ended(partition);
            if self.health.is_failing(partition, now) {
                self.step_aside(partition, now);
            }
        }
    }

    /// Delays the retry of a failed partition, so that another participant can take it over. Does
    /// nothing unless another participant's work runs.
    pub fn step_aside(&mut self, partition: u32, now: Moment) {
        if self.ownership().any(|(other, is_own)| !is_own && self.health.is_stable(other, now))
            && let Some(PartitionState::Backoff(retry_at)) = self.states.get_mut(index(partition))
        {
            *retry_at = (*retry_at).max(now + self.settle_time + STEP_ASIDE_DELAY);
        }
    }

    /// Whether this participant currently leaves its share to others because its work fails. If so,
    /// it must not hold a seat. It returns after a fixed time, or earlier if it is needed.
    pub fn stands_aside(&mut self, now: Moment) -> bool {
        if self.health.aside_deadline(now).is_some() {
            if !self.others_have_capacity() || self.health.is_needed(now) {
                self.health.return_early(now);
            }
        } else if self.is_seated
            && self.health.is_at_fault(self.ownership(), now)
            && self.others_have_capacity()
        {
            self.health.stand_aside(now);
            // If it is needed again, it returns without delay.
            for state in &mut self.states {
                if let PartitionState::Backoff(_) = state {
                    *state = PartitionState::None;
                }
            }
        }
        self.health.aside_deadline(now).is_some()
    }

    /// For each partition, whether this participant leads it, contends for it or is about to.
    fn ownership(&self) -> impl Iterator<Item = (u32, bool)> {
        (0..).zip(self.states.iter().map(|state| *state != PartitionState::None))
    }

    /// Whether the other participants can lead every partition that this one may lead.
    fn others_have_capacity(&self) -> bool {
        let mut others = self.participants();
        others.remove(&self.id);
        let mut planned = (0..).zip(self.plan(&others, &self.current_leaders()));
        planned.all(|(partition, owner)| owner.is_some() || !allows(&self.eligible, partition))
    }

    /// The plan that all participants compute.
    fn plan(
        &self,
        participants: &BTreeMap<CandidateId, Capacity>,
        leaders: &[Option<CandidateId>],
    ) -> Vec<Option<CandidateId>> {
        match self.eligible_sets() {
            sets if sets.is_empty() => plan(participants, leaders),
            sets => eligible::plan(participants, &sets, leaders),
        }
    }

    /// Sets whether this participant holds a seat. Without one it takes no new partitions, but
    /// keeps leading until others take over.
    pub fn set_seated(&mut self, is_seated: bool) {
        self.is_seated = is_seated;
    }

    /// Hands over all partitions now, or releases them if there is no successor.
    pub fn leave(&mut self) {
        (self.is_seated, self.is_leaving, self.settle_time) = (false, true, Duration::ZERO);
    }

    /// Records the leader of the count election and its value, if any. While that count differs
    /// from this participant's, all partitions are released immediately.
    pub fn observe_count(&mut self, leader: Option<(CandidateId, Value)>, now: Moment) {
        if self.partition_count.observe(leader.as_ref().map(|(_, value)| value), now) {
            self.notice = leader.map(|(leader, value)| Action::Wait(leader, value));
        }
    }

    /// This participant's view of the partition count.
    #[must_use]
    pub fn division(&self) -> &PartitionCount {
        &self.partition_count
    }

    /// The value to campaign with, if this participant should contend for the count election.
    #[must_use]
    pub fn count_to_publish(&self, now: Moment) -> Option<&Value> {
        let is_free = |occupant: &Option<(CandidateId, Capacity)>| {
            occupant.as_ref().is_none_or(|(occupant, _)| *occupant == self.id)
        };
        let no_seats_taken = self.seats.iter().all(|seat| seat.as_ref().is_some_and(is_free));
        self.partition_count.contends(no_seats_taken, now).then(|| self.partition_count.value())
    }

    /// A seat that was last seen free. Each participant starts searching at a different seat, so
    /// that those that start together do not all pick the same one.
    #[must_use]
    pub fn free_seat(&self) -> Option<u32> {
        let count = self.seats.len();
        let first = self
            .id
            .as_str()
            .bytes()
            .fold(7_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(usize::from(byte)));
        let seats = (0..count).map(|step| (first % count + step) % count);
        let mut free = seats.filter(|seat| self.seats[*seat] == Some(None));
        free.next().and_then(|seat| u32::try_from(seat).ok())
    }

    /// The participants and their capacities.
    #[must_use]
    pub fn participants(&self) -> BTreeMap<CandidateId, Capacity> {
        let mut participants: BTreeMap<_, _> =
            self.seats.iter().flatten().flatten().cloned().collect();
        if !self.is_seated {
            participants.remove(&self.id);
        }
        participants
    }

    /// Partitions that this participant leads.
    pub fn leads(&self) -> impl Iterator<Item = u32> {
        (0..).take(self.states.len()).filter(|partition| self.is_leading(*partition))
    }

    /// Whether this participant leads the partition.
    #[must_use]
    pub fn is_leading(&self, partition: u32) -> bool {
        use PartitionState::{HandingOver, Leading, Surplus};
        matches!(self.states.get(index(partition)), Some(Leading | Surplus(_) | HandingOver))
    }

    /// When [`PartitionBalancer::decide`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let deadlines = self.states.iter().filter_map(|state| match state {
            PartitionState::Backoff(retry_at) => Some(*retry_at),
            PartitionState::Surplus(since) => Some(*since + self.handover_delay()),
            _ => None,
        });
        let own_partitions =
            self.ownership().filter_map(|(number, is_own)| is_own.then_some(number));
        let deadlines = deadlines.chain(self.health.next_deadline(own_partitions, now));
        let deadlines = deadlines.chain(self.standby.next_deadline(now));
        deadlines.chain(self.partition_count.next_deadline(now)).min()
    }

    /// Returns the actions to take now. Waits until every seat and partition has been reported:
    /// with a partial view, this participant would contend for partitions that others lead.
    pub fn decide(&mut self, now: Moment) -> Vec<Action> {
        let mut actions: Vec<_> = self.notice.take().into_iter().collect();
        if self.seats.iter().any(Option::is_none) || self.leaders.iter().any(Option::is_none) {
            return actions;
        }
        let is_count_conflicting = self.partition_count.is_foreign();
        let planned = if is_count_conflicting {
            vec![None; self.leaders.len()]
        } else {
            self.amended_plan(now)
        };
        let handover_delay = self.handover_delay();
        let may_release = self.is_leaving || is_count_conflicting;
        for (number, (state, planned)) in (0..).zip(self.states.iter_mut().zip(planned)) {
            // The plan lags behind a check that has just failed.
            let is_mine = planned.as_ref() == Some(&self.id) && allows(&self.eligible, number);
            // An outage takes every participant's seat, and loses a release: the partition would stay
            // blocked for a whole lease afterwards.
            let is_frozen = !may_release && self.unknown.contains(&number);
            let (next, action) = match *state {
                PartitionState::Contending if is_frozen => (PartitionState::Contending, None),
                PartitionState::Leading | PartitionState::Surplus(_) if is_frozen => {
                    (PartitionState::Leading, None)
                }
                PartitionState::None if is_mine => {
                    (PartitionState::Contending, Some(Action::Contend(number)))
                }
                PartitionState::Backoff(retry_at) if is_mine && retry_at <= now => {
                    (PartitionState::Contending, Some(Action::Contend(number)))
                }
                PartitionState::Backoff(retry_at) if retry_at <= now => {
                    (PartitionState::None, None)
                }
                PartitionState::Contending if !is_mine => {
                    (PartitionState::None, Some(Action::Leave(number)))
                }
                PartitionState::Leading if !is_mine => (PartitionState::Surplus(now), None),
                PartitionState::Surplus(_) if is_mine => (PartitionState::Leading, None),
                // Keep leading while no other participant is assigned.
                PartitionState::Surplus(since)
                    if since + handover_delay <= now && (planned.is_some() || may_release) =>
                {
                    (PartitionState::HandingOver, Some(Action::HandOver(number, planned)))
                }
                PartitionState::Surplus(since) if since + handover_delay <= now => {
                    (PartitionState::Surplus(now), None)
                }
                unchanged => (unchanged, None),
            };
            *state = next;
            if let Some(Action::Contend(_)) = action {
                self.health.on_contend(number, now);
            }
            actions.extend(action);
        }
        actions
    }

    /// The common plan, with this participant's takeovers.
    fn amended_plan(&mut self, now: Moment) -> Vec<Option<CandidateId>> {
        let participants = self.participants();
        let leaders = self.current_leaders();
        let mut planned = self.plan(&participants, &leaders);
        if let Some(capacity) = self.unseated_capacity.filter(|_| !self.is_seated) {
            self.fill_gaps(&mut planned, capacity, &leaders);
        }
        // During the outage of a shared dependency nobody's work runs, so nothing moves.
        let is_working = self.leads().any(|partition| self.health.is_stable(partition, now));
        let may_take_over = |partition| {
            is_working
                && allows(&self.eligible, partition)
                && !self.health.has_failed_recently(partition, now)
        };
        self.standby.amend(&mut planned, &self.id, &participants, &leaders, may_take_over, now);
        planned
    }

    /// Assigns to this unseated participant the partitions that no seated one can lead. A family
    /// has no more seats than partitions, so the only eligible participant may get none.
    fn fill_gaps(
        &self,
        planned: &mut [Option<CandidateId>],
        capacity: Capacity,
        leaders: &[Option<CandidateId>],
    ) {
        if capacity.weight == 0 || self.eligible_sets().is_empty() {
            return;
        }
        let max = capacity.max.map_or(usize::MAX, index);
        let is_gap = |partition: &u32| {
            (&planned[index(*partition)], &leaders[index(*partition)]) == (&None, &None)
                && allows(&self.eligible, *partition)
        };
        let gaps = (0..).take(planned.len()).filter(is_gap);
        for partition in Vec::from_iter(gaps.take(max.saturating_sub(self.leads().count()))) {
            planned[index(partition)] = Some(self.id.clone());
        }
    }

    /// How long an assignment must be stable before a led partition is handed over.
    fn handover_delay(&self) -> Duration {
        if self.partition_count.is_foreign() { Duration::ZERO } else { self.settle_time }
    }

    /// The leader of each partition. For this participant, local state overrides the store's
    /// report, which may be about an ended tenure.
    fn current_leaders(&self) -> Vec<Option<CandidateId>> {
        let reported = self.leaders.iter().zip(&self.states).map(|(reported, state)| match state {
            PartitionState::Leading | PartitionState::Surplus(_) => Some(self.id.clone()),
            _ => reported.clone().flatten().filter(|leader| *leader != self.id),
        });
        reported.collect()
    }
}

fn allows(eligible: &Option<EligibleSet>, partition: u32) -> bool {
    eligible.as_ref().is_none_or(|set| set.contains(partition))
}

fn index(number: u32) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
