//! Takes over a single partition whose work fails on the participant that the plan assigns it to,
//! its *owner*.
//!
//! The owner steps aside by leaving the partition vacant for a while. That needs no message, and
//! participants of earlier versions still compute the same plan. The owner then returns as an
//! ordinary standby: it may queue for the partition, but is not handed it.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::{Capacity, plan::rank};
use crate::{CandidateId, Moment, work::FailureHistory};

/// How long a vacancy must outlast the settle time before a takeover: by the highest-ranking other
/// participant, which spreads the partitions of one owner; by any other; and if the owner was not
/// the last leader, and so may only be slow to start.
const TAKEOVER_DELAYS: [Duration; 3] =
    [Duration::from_secs(3), Duration::from_secs(6), Duration::from_secs(45)];
/// How much longer than usual the owner waits before it retries a partition that keeps failing.
pub(super) const STEP_ASIDE_DELAY: Duration = Duration::from_secs(10);

/// A partition that this participant leads, or contends for, in place of its owner.
#[derive(Debug)]
struct Takeover {
    owner: CandidateId,
    /// Until then the owner gets no other partition in exchange. Otherwise a partition that fails
    /// everywhere would keep moving healthy ones.
    exchange_at: Moment,
    /// The owner has lost all its partitions. It gets its share back, as after standing aside.
    is_temporary: bool,
}

/// One participant's state as a standby for the partitions of the others.
#[derive(Debug, Default)]
pub(super) struct Standby {
    /// For each vacant partition: its last leader, and when the vacancy would normally end.
    vacancies: BTreeMap<u32, (Option<CandidateId>, Moment)>,
    takeovers: BTreeMap<u32, Takeover>,
}

impl Standby {
    /// Records that the partition is vacant, and should be led again at `expected_at`.
    pub(super) fn on_vacant(
        &mut self,
        partition: u32,
        last_leader: Option<CandidateId>,
        expected_at: Moment,
    ) {
        self.vacancies.entry(partition).or_insert((last_leader, expected_at));
    }

    /// Records that the partition has a leader, or may have one.
    pub(super) fn on_occupied(&mut self, partition: u32) {
        self.vacancies.remove(&partition);
    }

    /// Records that this participant no longer leads the partition.
    pub(super) fn on_ended(&mut self, partition: u32) {
        self.takeovers.remove(&partition);
    }

    /// Amends the plan with the partitions that participant `id` takes over or keeps.
    pub(super) fn amend(
        &mut self,
        planned: &mut [Option<CandidateId>],
        id: &CandidateId,
        participants: &BTreeMap<CandidateId, Capacity>,
        leaders: &[Option<CandidateId>],
        may_take_over: impl Fn(u32) -> bool,
        now: Moment,
    ) {
        let Some(capacity) = participants.get(id).filter(|capacity| capacity.weight > 0) else {
            return self.takeovers.clear();
        };
        self.takeovers.retain(|partition, takeover| {
            takeover.is_temporary |=
                !leaders.iter().flatten().any(|other| *other == takeover.owner);
            leaders[*partition as usize].as_ref().is_none_or(|leader| leader == id)
                && participants.contains_key(&takeover.owner)
                && !(takeover.is_temporary && takeover.exchange_at <= now)
        });
        let mut assigned = planned.iter().flatten().filter(|owner| *owner == id).count();
        let max = capacity.max.map_or(usize::MAX, |max| max as usize);
        // Partitions that it already has come first, so that the maximum holds.
        for ((partition, owner), leader) in (0..).zip(&mut *planned).zip(leaders) {
            let is_kept = self.takeovers.iter().any(|(taken, takeover)| {
                let is_exchange = leader.as_ref() == Some(id) && takeover.exchange_at > now;
                owner.as_ref() == Some(&takeover.owner) && (*taken == partition || is_exchange)
            });
            if is_kept && assigned < max {
                *owner = Some(id.clone());
                assigned += 1;
            }
        }
        let [first_delay, others_delay, start_delay] = TAKEOVER_DELAYS;
        for (&partition, (last_leader, expected_at)) in &self.vacancies {
            let index = partition as usize;
            let Some(owner) = planned[index].as_ref().filter(|owner| *owner != id) else {
                continue;
            };
            let others = participants.keys().filter(|other| *other != owner);
            let delay = if last_leader.as_ref() != Some(owner) {
                start_delay
            } else if others.max_by_key(|other| rank(other, index)) == Some(id) {
                first_delay
            } else {
                others_delay
            };
            if *expected_at + delay <= now && assigned < max && may_take_over(partition) {
                let exchange_at = now + FailureHistory::RECOVERED_AFTER;
                let takeover = Takeover { owner: owner.clone(), exchange_at, is_temporary: false };
                self.takeovers.insert(partition, takeover);
                planned[index] = Some(id.clone());
                assigned += 1;
            }
        }
    }

    /// When the amendments may change without an event.
    pub(super) fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let expected = self.vacancies.values().map(|(_, expected_at)| *expected_at);
        let takeovers = expected.flat_map(|at| TAKEOVER_DELAYS.map(|delay| at + delay));
        let exchanges = self.takeovers.values().map(|takeover| takeover.exchange_at);
        takeovers.chain(exchanges).filter(|deadline| *deadline > now).min()
    }
}
