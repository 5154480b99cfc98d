//! Selects the partitions that a participant should hold: those that the plan assigns to it, and
//! those that stay vacant. The participants take turns at the latter, so work that has failed
//! everywhere reaches one that has recovered.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{Capacity, EligibleSet, PartitionBalancer, Phase};
use crate::partitions::{RETRY_DELAY, eligible, plan, plan::rank};
use crate::{CandidateId, Moment};

/// How long the assigned participant has to take a vacant partition. It may be banned, or run a
/// release that computes another plan.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// The same if it was the last leader.
const RESTART_TIMEOUT: Duration = Duration::from_secs(4);
/// The time between the turns of two participants, and the limit for all turns together.
const TURN: Duration = Duration::from_secs(2);
const MAX_ROUND: Duration = Duration::from_secs(8);

type Participants = BTreeMap<CandidateId, Capacity>;
type Plan = [Option<CandidateId>];

/// Why a participant wants a partition. If it wants more than its maximum, the earlier variants win.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// It leads the partition, which is assigned to it or to a quarantined peer.
    Kept,
    Assigned,
    /// It leads the partition, which is assigned to nobody.
    NoSuccessor,
    TakingOver,
    /// The partition is vacant, and its turn comes at this moment.
    Turn(Moment),
}

impl PartitionBalancer {
    /// The plan that all participants compute.
    pub(super) fn plan(&self, participants: &Participants) -> Vec<Option<CandidateId>> {
        let own_offer = self.offer();
        let others = self.seats.occupants().filter(|it| it.id != self.id);
        let offers = others.map(|it| (&it.id, &it.offer)).chain([(&self.id, &own_offer)]);
        let offers: BTreeMap<_, _> =
            offers.filter_map(|(id, offer)| Some((id, offer.as_ref()?))).collect();
        // A leader that is only retrying a failing partition does not count as its leader here. Otherwise
        // that partition would use up its share, and displace healthy work.
        let leaders = (0..).zip(&self.partitions).map(|(number, state)| {
            let leader = state.current_leader(&self.id)?;
            offers.get(leader).is_none_or(|offer| offer.contains(number)).then(|| leader.clone())
        });
        let leaders: Vec<_> = leaders.collect();
        if offers.is_empty() {
            return plan(participants, &leaders);
        }
        eligible::plan(participants, &offers, &leaders)
    }

    /// The partitions to lead or contend for. Gives each wanted partition a `Reason`, and keeps the best up to
    /// this participant's maximum. Of those, it leaves out the vacant ones whose turn has not come yet.
    pub(super) fn select(&mut self, participants: &Participants, planned: &Plan) -> EligibleSet {
        let quarantined = self.update_timers(participants, planned);
        let own_capacity = participants.get(&self.id).copied().or(self.unseated_capacity);
        let Capacity { weight, max } = own_capacity.unwrap_or(Capacity { weight: 0, max: None });
        let mut wanted = Vec::new();
        for ((number, state), owner) in (0..).zip(&self.partitions).zip(planned) {
            let is_contending =
                state.phase == Phase::Contending && state.current_leader(&self.id).is_none();
            let reason = match owner {
                None if state.is_leading() => Some(Reason::NoSuccessor),
                Some(id) if state.is_leading() => {
                    (*id == self.id || quarantined.contains(id)).then_some(Reason::Kept)
                }
                _ if weight == 0 || !self.may_start(state) => None,
                Some(id) if *id == self.id => Some(Reason::Assigned),
                _ if state.is_paused => None,
                _ if is_contending && (owner.is_none() || *owner == state.taken_from) => {
                    Some(Reason::TakingOver)
                }
                _ => self.turn_at(number as usize, participants).map(Reason::Turn),
            };
            wanted.extend(reason.zip(Some(number)));
        }
        wanted.sort_unstable();
        wanted.truncate(max.map_or(usize::MAX, |max| max as usize));
        let total_weight: usize = participants.values().map(|it| usize::from(it.weight)).sum();
        let share = (planned.len() * usize::from(weight)).div_ceil(total_weight.max(1));
        let is_working = self.partitions.iter().any(|state| state.is_stable(self.now));
        let mut selected = EligibleSet::default();
        self.next_takeover_at = None;
        for (load, (reason, number)) in wanted.into_iter().enumerate() {
            let taken_from = &mut self.partitions[number as usize].taken_from;
            if let Reason::Turn(at) = reason {
                // While no work is stable here, wait one more round before exceeding the fair share.
                // Otherwise partitions that fail everywhere would pile up on one participant.
                let due_at = if is_working || load < share { at } else { at + MAX_ROUND };
                if due_at > self.now {
                    self.next_takeover_at = Some(due_at);
                    break;
                }
                taken_from.clone_from(&planned[number as usize]);
            } else if reason == Reason::Assigned {
                *taken_from = None;
            }
            selected.set(number, true);
        }
        selected
    }

    /// Notes when tenures and vacancies began. Returns the participants that must be handed nothing,
    /// because they have left a partition vacant.
    fn update_timers(
        &mut self,
        participants: &Participants,
        planned: &Plan,
    ) -> BTreeSet<CandidateId> {
        let mut quarantined = BTreeSet::new();
        for (state, owner) in self.partitions.iter_mut().zip(planned) {
            if state.is_leading() {
                if state.led_since.is_none() && state.taken_from.is_some() {
                    self.peer_quarantine.start(self.now);
                }
                state.led_since.get_or_insert(self.now);
                let is_over = self.peer_quarantine.until <= self.now;
                state.taken_from.take_if(|peer| is_over || !participants.contains_key(peer));
                quarantined.extend(state.taken_from.clone());
            } else if state.leader == Some(None) && !state.is_stale && !state.is_paused {
                if state.vacancy.is_none() {
                    state.failures.on_vacated(self.now);
                }
                state.vacancy.take_if(|(previous_owner, _)| previous_owner != owner);
                state.vacancy.get_or_insert_with(|| (owner.clone(), self.now));
            }
        }
        quarantined
    }

    /// When this participant may take a vacant partition that is not assigned to it. The turns go
    /// round a hash ring, starting after the last leader.
    fn turn_at(&self, index: usize, participants: &Participants) -> Option<Moment> {
        let state = &self.partitions[index];
        let (owner, since) = state.vacancy.as_ref()?;
        let timeout = match owner {
            None => RETRY_DELAY,
            _ if *owner == state.last_leader && self.quarantine.until <= self.now => {
                RESTART_TIMEOUT
            }
            _ => START_TIMEOUT,
        };
        let start = state.last_leader.as_ref().map_or(0, |id| rank(id, index).0.wrapping_add(1));
        let distance = |id: &CandidateId| rank(id, index).0.wrapping_sub(start);
        let ahead = participants.keys().filter(|id| distance(id) < distance(&self.id)).count();
        let turn = TURN.min(MAX_ROUND / u32::try_from(participants.len().max(1)).ok()?);
        Some(*since + timeout + turn * u32::try_from(ahead).ok()?)
    }
}
