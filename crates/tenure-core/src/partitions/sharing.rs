//! One participant's state machine: which partitions to contend for, and which to hand over.
//!
//! The participant's *offer* is the set of partitions that the plan may assign to it. Failing work
//! and failing checks have one effect: they shrink the offer, which is published with the seat.

mod selection;

use alloc::{collections::BTreeMap, vec, vec::Vec};
use core::time::Duration;

use super::{
    Capacity, EligibleSet, PROBATION_CHECKS, count_value,
    failures::{Failures, Quarantine},
    partition::{Partition, Phase},
    seating::Seats,
};
use crate::{Agreement, CandidateId, Moment, Value};

/// When the ready check of a vacant partition passes again here, this participant hands nothing over for this
/// long. The others' checks may be about to pass too. Until they do, the plan gives this participant too many
/// partitions, and would move its healthy work away.
const PEER_RECOVERY_TIME: Duration = Duration::from_secs(8);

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

/// One participant's state for a family of partitions.
#[derive(Debug)]
pub struct PartitionBalancer {
    pub(super) id: CandidateId,
    pub(super) settle_time: Duration,
    /// If `None`, the capacity is read from this participant's seat.
    pub(super) capacity: Option<Capacity>,
    unseated_capacity: Option<Capacity>,
    pub(super) has_checks: bool,
    /// This process holds a seat. A seat with its id may also belong to an earlier incarnation.
    is_seated: bool,
    is_leaving: bool,
    partition_count: Agreement,
    /// A pending notice for the user.
    notice: Option<Action>,
    pub(super) seats: Seats,
    partitions: Vec<Partition>,
    pub(super) quarantine: Quarantine,
    /// Applies to the participants whose partitions this one had to take over.
    peer_quarantine: Quarantine,
    next_takeover_at: Option<Moment>,
    /// The settle time begins no earlier: see [`PEER_RECOVERY_TIME`].
    peers_ready_at: Moment,
    holds_handovers: bool,
    /// The latest time that the caller has passed.
    pub(super) now: Moment,
}

impl PartitionBalancer {
    /// Creates the initial state. A partition is handed over once its assignment has been stable
    /// for `settle_time`, so that participants starting one after another cause fewer moves.
    #[must_use]
    pub fn new(id: CandidateId, partitions: u32, settle_time: Duration) -> Self {
        Self {
            id,
            settle_time,
            capacity: None,
            unseated_capacity: None,
            has_checks: false,
            is_seated: false,
            is_leaving: false,
            partition_count: Agreement::new(count_value(partitions), settle_time),
            notice: None,
            seats: Seats::new(partitions),
            partitions: vec![Partition::default(); partitions as usize],
            quarantine: Quarantine::default(),
            peer_quarantine: Quarantine::default(),
            next_takeover_at: None,
            peers_ready_at: Moment::default(),
            holds_handovers: false,
            now: Moment::default(),
        }
    }

    /// Records the participant on this seat and its value, if any. Do not call this while the
    /// seat's holder is unknown: the last report stays in effect.
    pub fn observe_seat_value(&mut self, seat: u32, participant: Option<(CandidateId, Value)>) {
        self.seats.observe(seat, participant);
    }

    /// Records the result of a partition's eligibility check, and returns whether it has changed.
    /// From the first call on, this participant contends only for partitions whose check passed. It
    /// stays eligible for those that it leads. After a relapse, a pass counts only while the
    /// partition is vacant, until there are [`PROBATION_CHECKS`] in a row.
    pub fn set_eligible(&mut self, partition: u32, passed: bool) -> bool {
        self.has_checks = true;
        let Some(state) = self.partitions.get_mut(partition as usize) else { return false };
        if passed {
            state.passes_needed = state.passes_needed.saturating_sub(1);
        } else if state.is_eligible || state.passes_needed > 0 {
            state.passes_needed = PROBATION_CHECKS;
        }
        let pass_counts = state.passes_needed == 0 || state.leader == Some(None);
        let is_eligible = state.is_leading() || (passed && pass_counts);
        core::mem::replace(&mut state.is_eligible, is_eligible) != is_eligible
    }

    /// A participant that is not ready keeps its partitions, but takes no others.
    pub fn set_ready(&mut self, is_ready: bool) {
        self.set_ready_for(|_| is_ready);
    }

    /// Like [`Self::set_ready`], with an answer for each partition.
    pub fn set_ready_for(&mut self, is_ready: impl Fn(u32) -> bool) {
        for (number, state) in (0..).zip(&mut self.partitions) {
            let was_unready = core::mem::replace(&mut state.is_unready, !is_ready(number));
            if was_unready && !state.is_unready && state.leader == Some(None) {
                self.peers_ready_at = self.now + PEER_RECOVERY_TIME;
            }
        }
    }

    /// While this is set, the participant begins no handover for the sake of balance.
    pub fn hold_handovers(&mut self, holds: bool) {
        self.holds_handovers = holds;
    }

    fn may_start(&self, state: &Partition) -> bool {
        !state.is_unready && (state.is_eligible || !self.has_checks)
    }

    /// The partitions that the plan may assign to this participant, unless it may assign all.
    fn offer(&self) -> Option<EligibleSet> {
        let mut offer = EligibleSet::default();
        let mut is_limited = self.has_checks;
        for (number, state) in (0..).zip(&self.partitions) {
            let is_healthy = state.failures.excluded_until <= self.now || state.is_stable(self.now);
            let may_take = self.may_start(state) && self.quarantine.until <= self.now;
            offer.set(number, is_healthy && (state.is_leading() || may_take));
            is_limited |= !offer.contains(number);
        }
        is_limited.then_some(offer)
    }

    /// The value for this participant's seat.
    pub(super) fn offer_value(&self) -> Value {
        let capacity = self.capacity.unwrap_or_default();
        self.offer().map_or_else(|| capacity.to_value(), |offer| offer.to_value(capacity))
    }

    /// A seat's value with only the results of the checks, for callers that publish nothing else.
    #[must_use]
    pub fn seat_value(&self, capacity: Capacity) -> Value {
        let mut set = EligibleSet::default();
        (0..).zip(&self.partitions).for_each(|(number, state)| set.set(number, state.is_eligible));
        if self.has_checks { set.to_value(capacity) } else { capacity.to_value() }
    }

    /// Sets the capacity with which this participant leads partitions for which no seated one is
    /// eligible. Pass it while this participant waits for a seat, and otherwise `None`.
    pub fn set_unseated_capacity(&mut self, capacity: Option<Capacity>) {
        self.unseated_capacity = capacity;
    }

    /// Records this partition's leader, if any. Do not call this while the leader is unknown.
    pub fn set_leader(&mut self, partition: u32, leader: Option<CandidateId>) {
        let Some(state) = self.partitions.get_mut(partition as usize) else { return };
        if leader.is_some() {
            (state.last_leader, state.vacancy, state.is_paused) = (leader.clone(), None, false);
        }
        (state.leader, state.is_stale) = (Some(leader), false);
    }

    /// Records whether a vacant partition is paused. If so, only its assigned participant waits for it.
    pub fn set_paused(&mut self, partition: u32, is_paused: bool) {
        let Some(state) = self.partitions.get_mut(partition as usize) else { return };
        state.is_paused = is_paused && state.leader == Some(None);
        state.vacancy.take_if(|_| is_paused);
    }

    /// The partitions that were last reported to have no leader.
    pub fn vacant(&self) -> impl Iterator<Item = u32> {
        (0..)
            .zip(&self.partitions)
            .filter(|(_, it)| it.leader == Some(None))
            .map(|(number, _)| number)
    }

    /// Whether the partition was last reported to be paused, or to be led by another participant.
    #[must_use]
    pub fn is_blocked(&self, partition: u32) -> bool {
        self.partitions.get(partition as usize).is_some_and(|state| {
            state.is_paused || matches!(&state.leader, Some(Some(leader)) if *leader != self.id)
        })
    }

    /// Records that this partition's leader is unknown. The last report stays in effect, but the
    /// partition does not move.
    pub fn mark_leader_unknown(&mut self, partition: u32) {
        let Some(state) = self.partitions.get_mut(partition as usize) else { return };
        (state.is_stale, state.last_leader, state.vacancy) = (true, None, None);
    }

    /// Records that this participant leads the partition. Returns false if it has stopped
    /// contending meanwhile; the partition must then be released.
    pub fn granted(&mut self, partition: u32) -> bool {
        let Some(state) = self.partitions.get_mut(partition as usize) else { return false };
        if state.phase == Phase::Contending {
            state.phase = Phase::Leading;
        }
        state.phase == Phase::Leading
    }

    /// This participant no longer leads the partition, or no longer contends for it. With `retry_at`,
    /// the partition is not contended for again before that moment.
    pub fn ended(&mut self, partition: u32, retry_at: Option<Moment>) {
        let Some(state) = self.partitions.get_mut(partition as usize) else { return };
        if retry_at.is_some() && state.is_stable(self.now) {
            state.failures = Failures::default();
        }
        state.end(retry_at);
    }

    /// Like [`Self::ended`], after the work has failed. The third failure calls [`Self::step_aside`].
    pub fn failed(&mut self, partition: u32, retry_at: Moment, now: Moment) {
        let Some(state) = self.partitions.get_mut(partition as usize) else { return };
        let run_time = now.since(state.led_since.unwrap_or(now));
        state.end(Some(retry_at));
        state.last_leader = Some(self.id.clone());
        if state.failures.record(run_time, now) {
            self.step_aside(partition, now);
        }
    }

    /// Leaves a partition that keeps failing to the others, and quarantines this participant.
    pub fn step_aside(&mut self, partition: u32, now: Moment) {
        let Some(state) = self.partitions.get_mut(partition as usize) else { return };
        // Retries of a partition that fails everywhere must not keep everybody in quarantine.
        if state.failures.excluded_until <= now {
            self.quarantine.start(now);
        }
        state.failures.excluded_until = now + self.quarantine.period;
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
    pub fn division(&self) -> &Agreement {
        &self.partition_count
    }

    /// The value to campaign with, if this participant should contend for the count election.
    #[must_use]
    pub fn count_to_publish(&self, now: Moment) -> Option<&Value> {
        let no_seats_taken =
            self.seats.are_known() && self.seats.occupants().all(|it| it.id == self.id);
        self.partition_count.contends(no_seats_taken, now).then(|| self.partition_count.value())
    }

    /// The participants and their capacities.
    #[must_use]
    pub fn participants(&self) -> BTreeMap<CandidateId, Capacity> {
        let seated = self.seats.occupants().map(|it| (it.id.clone(), it.capacity));
        let own = self.capacity.map(|capacity| (self.id.clone(), capacity));
        seated.chain(own).filter(|(id, _)| self.is_seated || *id != self.id).collect()
    }

    /// Partitions that this participant leads.
    pub fn leads(&self) -> impl Iterator<Item = u32> {
        (0..).take(self.partitions.len()).filter(|partition| self.is_leading(*partition))
    }

    /// Whether this participant leads the partition.
    #[must_use]
    pub fn is_leading(&self, partition: u32) -> bool {
        self.partitions.get(partition as usize).is_some_and(Partition::is_leading)
    }

    /// When [`PartitionBalancer::decide`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let phases = self.partitions.iter().filter_map(|state| match state.phase {
            Phase::Backoff(retry_at) => Some(retry_at),
            Phase::Surplus(since) => Some(since + self.settle_time),
            _ => None,
        });
        let excluded = self.partitions.iter().filter(|state| state.failures.excluded_until > now);
        let timers = excluded
            .flat_map(|state| state.stable_at().into_iter().chain([state.failures.excluded_until]))
            .chain([self.quarantine.until, self.peer_quarantine.until])
            .chain(self.next_takeover_at);
        timers.filter(|at| *at > now).chain(phases).chain(self.division().next_deadline(now)).min()
    }

    /// Returns the actions to take now. Waits until every seat and partition has been reported:
    /// with a partial view, this participant would contend for partitions that others lead.
    pub fn decide(&mut self, now: Moment) -> Vec<Action> {
        let mut actions: Vec<_> = self.notice.take().into_iter().collect();
        self.now = now;
        if !self.seats.are_known() || self.partitions.iter().any(|state| state.leader.is_none()) {
            return actions;
        }
        let is_foreign = self.partition_count.is_foreign();
        let must_release = self.is_leaving || is_foreign;
        let participants = if is_foreign { BTreeMap::new() } else { self.participants() };
        let planned = self.plan(&participants);
        let selected = self.select(&participants, &planned);
        for ((number, state), owner) in (0..).zip(&mut self.partitions).zip(planned) {
            let is_mine = selected.contains(number) && !must_release;
            // In an outage all seats disappear, so the plan assigns nothing. Keep the partition anyway: its
            // release would be lost, and it would stay blocked for a whole lease afterwards.
            let keeps = is_mine || (state.is_stale && !must_release);
            // First the changes of phase that need no action, and then those that do. A partition that is led
            // here but no longer wanted is `Surplus` for the settle time, before it is handed over.
            state.phase = match state.phase {
                Phase::Backoff(retry_at) if retry_at <= now => Phase::Idle,
                Phase::Leading if self.holds_handovers && !must_release => Phase::Leading,
                Phase::Leading if !keeps => Phase::Surplus(now.max(self.peers_ready_at)),
                Phase::Surplus(_) if keeps => Phase::Leading,
                unchanged => unchanged,
            };
            let (phase, action) = match state.phase {
                Phase::Idle if is_mine => (Phase::Contending, Action::Contend(number)),
                Phase::Contending if !keeps => (Phase::Idle, Action::Leave(number)),
                Phase::Surplus(since) if must_release || since + self.settle_time <= now => {
                    (Phase::HandingOver, Action::HandOver(number, owner))
                }
                _ => continue,
            };
            state.phase = phase;
            actions.push(action);
        }
        actions
    }
}

#[cfg(test)]
mod tests;
