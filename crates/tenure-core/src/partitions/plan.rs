//! Assigns partitions to participants, given who is present and who leads now.

use alloc::{collections::BTreeMap, vec, vec::Vec};

use crate::{CandidateId, hash};

/// How many of a family's partitions a participant takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// The participant's share is proportional to this. With 0 it hands over all its partitions.
    pub weight: u16,
    /// The maximum number of partitions that the participant leads.
    pub max: Option<u32>,
}

impl Default for Capacity {
    fn default() -> Self {
        Self { weight: 1, max: None }
    }
}

/// Returns the participant that should lead each partition, or `None` if all are at capacity.
/// `leaders` has the current leader of each.
///
/// - Each share is proportional to the weight, rounded up or down, and capped at the maximum.
/// - As few partitions as possible move: a participant within its share keeps all it leads.
/// - The plan is deterministic, and planning again after executing it changes nothing.
///
/// A partition goes to the highest-ranking participant that has not reached its share (rendezvous
/// hashing: D. Thaler, C. Ravishankar, 1996), so a crashed participant's load spreads over all
/// others.
#[must_use]
pub fn plan(
    participants: &BTreeMap<CandidateId, Capacity>,
    leaders: &[Option<CandidateId>],
) -> Vec<Option<CandidateId>> {
    let mut remaining = shares(participants, leaders);
    let mut plan: Vec<Option<CandidateId>> = vec![None; leaders.len()];
    for (participant, remaining) in &mut remaining {
        let held = (0..leaders.len()).filter(|index| leaders[*index].as_ref() == Some(participant));
        let mut held: Vec<usize> = held.collect();
        held.sort_by_key(|index| core::cmp::Reverse(rank(participant, *index)));
        held.truncate(usize::try_from(*remaining).unwrap_or(usize::MAX));
        for index in held {
            plan[index] = Some((*participant).clone());
            *remaining -= 1;
        }
    }
    for (index, planned) in plan.iter_mut().enumerate() {
        if planned.is_none() {
            let below_share = remaining.iter_mut().filter(|(_, remaining)| **remaining > 0);
            let Some((participant, remaining)) =
                below_share.max_by_key(|(participant, _)| rank(participant, index))
            else {
                break;
            };
            *remaining -= 1;
            *planned = Some((*participant).clone());
        }
    }
    plan
}

/// The target number of partitions for each participant.
fn shares<'a>(
    participants: &'a BTreeMap<CandidateId, Capacity>,
    leaders: &[Option<CandidateId>],
) -> BTreeMap<&'a CandidateId, u64> {
    let mut shares = BTreeMap::new();
    let mut remaining_count = leaders.len() as u64;
    let mut uncapped: Vec<_> =
        participants.iter().filter(|(_, capacity)| capacity.weight > 0).collect();
    // A participant whose maximum is below its share gets the maximum. The others share the rest.
    let total_weight = loop {
        let total_weight: u64 =
            uncapped.iter().map(|(_, capacity)| u64::from(capacity.weight)).sum();
        let cap = |capacity: &Capacity| {
            let max = capacity.max.map_or(u64::MAX, u64::from);
            (max.saturating_mul(total_weight) < remaining_count * u64::from(capacity.weight))
                .then_some(max)
        };
        let (capped, rest): (Vec<_>, Vec<_>) =
            uncapped.into_iter().partition(|(_, capacity)| cap(capacity).is_some());
        uncapped = rest;
        if capped.is_empty() {
            break total_weight;
        }
        for (participant, capacity) in capped {
            let max = capacity.max.map_or(remaining_count, u64::from).min(remaining_count);
            remaining_count -= max;
            shares.insert(participant, max);
        }
    };
    if total_weight == 0 {
        return shares;
    }
    let mut rounded: Vec<_> = uncapped
        .into_iter()
        .map(|(participant, capacity)| {
            let weighted_count = remaining_count * u64::from(capacity.weight);
            (participant, weighted_count / total_weight, weighted_count % total_weight)
        })
        .collect();
    let mut leftover = remaining_count - rounded.iter().map(|(_, share, _)| share).sum::<u64>();
    let led_count = |participant: &CandidateId| {
        leaders.iter().filter(|leader| leader.as_ref() == Some(participant)).count() as u64
    };
    // Round up first for participants that already lead the extra partition, so that it need not
    // move.
    rounded.sort_by_cached_key(|(participant, share, remainder)| {
        (led_count(participant) <= *share, core::cmp::Reverse(*remainder), (*participant).clone())
    });
    for (participant, share, remainder) in rounded {
        let round_up = u64::from(leftover > 0 && remainder > 0);
        leftover -= round_up;
        shares.insert(participant, share + round_up);
    }
    shares
}

/// The participant's rendezvous hash for this partition.
pub(super) fn rank(participant: &CandidateId, partition: usize) -> (u64, &CandidateId) {
    let bytes = participant.as_str().bytes().chain((partition as u64).to_le_bytes());
    (hash::mix64(hash::fnv1a(bytes)), participant)
}

#[cfg(test)]
mod tests {
    extern crate std;

    use super::*;
    use proptest::prelude::*;

    fn id(number: usize) -> CandidateId {
        CandidateId::new(alloc::format!("m{number}")).expect("a name")
    }

    fn moves(before: &[Option<CandidateId>], after: &[Option<CandidateId>]) -> usize {
        before.iter().zip(after).filter(|(old, new)| old.is_some() && old != new).count()
    }

    fn led_count(plan: &[Option<CandidateId>], participant: &CandidateId) -> u64 {
        plan.iter().filter(|leader| leader.as_ref() == Some(participant)).count() as u64
    }

    fn equal_participants(count: usize) -> BTreeMap<CandidateId, Capacity> {
        (0..count).map(|number| (id(number), Capacity::default())).collect()
    }

    #[test]
    fn a_member_that_joins_gets_its_share_and_nothing_else_moves() {
        let first = plan(&equal_participants(4), &vec![None; 64]);
        let joined = plan(&equal_participants(5), &first);
        assert_eq!(led_count(&joined, &id(4)), 12);
        assert_eq!(moves(&first, &joined), 12);
        let after_leave = plan(&equal_participants(4), &joined);
        assert_eq!(moves(&joined, &after_leave), 12);
        assert!((0..4).all(|number| led_count(&after_leave, &id(number)) == 16));
    }

    #[test]
    fn partitions_of_a_dead_member_spread_over_all() {
        let first = plan(&equal_participants(10), &vec![None; 1000]);
        let mut participants = equal_participants(10);
        participants.remove(&id(3));
        let next = plan(&participants, &first);
        let gains = (0..10)
            .filter(|number| *number != 3)
            .map(|number| led_count(&next, &id(number)) - led_count(&first, &id(number)));
        assert!(
            gains.clone().all(|gain| (10..=12).contains(&gain)),
            "{:?}",
            gains.collect::<Vec<_>>()
        );
    }

    #[test]
    fn zero_weight_gives_up_all_partitions() {
        let mut participants = equal_participants(3);
        let first = plan(&participants, &vec![None; 9]);
        participants.get_mut(&id(1)).expect("a participant").weight = 0;
        let next = plan(&participants, &first);
        assert_eq!((led_count(&next, &id(1)), moves(&first, &next)), (0, 3));
    }

    fn participants() -> impl Strategy<Value = BTreeMap<CandidateId, Capacity>> {
        let capacity = (0u16..5, proptest::option::of(0u32..40));
        let capacity = capacity.prop_map(|(weight, max)| Capacity { weight, max });
        proptest::collection::btree_map((0usize..12).prop_map(id), capacity, 0..9)
    }

    proptest! {
        #[test]
        fn plan_respects_shares_and_minimizes_moves(
            participants in participants(),
            leaders in proptest::collection::vec(proptest::option::of((0usize..12).prop_map(id)), 0..70),
        ) {
            let planned = plan(&participants, &leaders);
            let shares = shares(&participants, &leaders);
            let remaining: u64 = participants.values().filter(|capacity| capacity.weight > 0)
                .map(|capacity| capacity.max.map_or(u64::MAX, u64::from)).fold(0, u64::saturating_add);
            let assigned = planned.iter().flatten().count() as u64;
            prop_assert_eq!(assigned, remaining.min(leaders.len() as u64));
            let mut required_moves = 0;
            for participant in (0..12).map(id) {
                let share = shares.get(&participant).copied().unwrap_or(0);
                prop_assert!(led_count(&planned, &participant) <= share);
                let max = participants.get(&participant).and_then(|capacity| capacity.max);
                prop_assert!(max.is_none_or(|max| share <= u64::from(max)));
                required_moves += led_count(&leaders, &participant).saturating_sub(share);
            }
            // Only partitions beyond a participant's share move.
            let moved = leaders.iter().zip(&planned).filter(|(current, target)| current.is_some() && current != target);
            prop_assert_eq!(moved.count() as u64, required_moves);
            prop_assert_eq!(&plan(&participants, &planned), &planned);
        }

        /// Without maxima, each share is proportional to the weight, rounded.
        #[test]
        fn shares_follow_the_weights(weights in proptest::collection::vec(1u16..9, 1..12), count in 0usize..200) {
            let participants: BTreeMap<_, _> = weights.iter().enumerate()
                .map(|(number, weight)| (id(number), Capacity { weight: *weight, max: None })).collect();
            let planned = plan(&participants, &vec![None; count]);
            let total_weight: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
            for (participant, capacity) in &participants {
                let exact = count as u64 * u64::from(capacity.weight);
                let led_count = led_count(&planned, participant);
                prop_assert!(led_count == exact / total_weight || led_count == exact.div_ceil(total_weight));
            }
        }

        /// Replanning after any subset of a plan's moves does not increase the number of moves.
        #[test]
        fn replanning_midway_adds_no_moves(
            participants in participants(),
            leaders in proptest::collection::vec(proptest::option::of((0usize..12).prop_map(id)), 0..40),
            is_moved in proptest::collection::vec(any::<bool>(), 40),
        ) {
            let planned = plan(&participants, &leaders);
            let partial: Vec<_> = leaders.iter().zip(&planned).zip(&is_moved)
                .map(|((current, target), is_moved)| if *is_moved { target.clone() } else { current.clone() }).collect();
            let remaining_count = moves(&partial, &plan(&participants, &partial));
            prop_assert!(remaining_count <= moves(&leaders, &planned));
        }
    }
}
