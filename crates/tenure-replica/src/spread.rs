//! Voter placement: spreads voters across zones, so that losing a zone loses as few as possible.
//!
//! Nodes without a zone count as one shared zone, since they are not known to be independent.

use std::collections::BTreeMap;

use tenure_core::{NodeId, Zone};

/// A node and its zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ZonedNode<'a> {
    pub(crate) id: NodeId,
    pub(crate) zone: Option<&'a Zone>,
}

/// A swap that improves the spread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoteMove {
    /// The voter to demote.
    pub(crate) from: NodeId,
    /// The node to promote.
    pub(crate) to: NodeId,
}

type VotesByZone<'a> = BTreeMap<Option<&'a Zone>, usize>;

fn votes_by_zone<'a>(voters: &[ZonedNode<'a>]) -> VotesByZone<'a> {
    let mut votes = VotesByZone::new();
    for voter in voters {
        *votes.entry(voter.zone).or_default() += 1;
    }
    votes
}

/// The next candidate to promote: the first in the zone with the fewest voters. Repeating this
/// spreads voters as evenly as the candidates allow.
pub(crate) fn next_voter<'a>(
    voters: &[ZonedNode<'a>],
    candidates: &[ZonedNode<'a>],
) -> Option<NodeId> {
    let votes = votes_by_zone(voters);
    let votes_in_zone = |node: &&ZonedNode<'a>| votes.get(&node.zone).copied().unwrap_or_default();
    candidates.iter().min_by_key(votes_in_zone).map(|node| node.id)
}

/// The voter that `new_voter` should replace: one from the zone that would then have the most
/// voters. Ties prefer the new voter's own zone, then a node other than `leader`, then the last in
/// the given order.
pub(crate) fn voter_to_replace(
    voters: &[ZonedNode<'_>],
    new_voter: ZonedNode<'_>,
    leader: NodeId,
) -> Option<NodeId> {
    let mut votes = votes_by_zone(voters);
    *votes.entry(new_voter.zone).or_default() += 1;
    let weight =
        |node: &&ZonedNode<'_>| (votes[&node.zone], node.zone == new_voter.zone, node.id != leader);
    voters.iter().max_by_key(weight).map(|node| node.id)
}

/// Returns a move that improves the spread. `None` if any voter has no zone, because the spread is
/// then unknown.
///
/// The largest zone has at least two more voters than the receiving zone. Each move therefore
/// lowers the sum of squares of the zone sizes by at least 2, which bounds the number of moves for
/// a fixed set of nodes to half of that sum.
pub(crate) fn rebalance(
    voters: &[ZonedNode<'_>],
    candidates: &[ZonedNode<'_>],
    leader: NodeId,
) -> Option<VoteMove> {
    if voters.iter().any(|node| node.zone.is_none()) {
        return None;
    }
    let zoned_candidates: Vec<_> =
        candidates.iter().filter(|node| node.zone.is_some()).copied().collect();
    let votes = votes_by_zone(voters);
    let votes_in_zone = |zone| votes.get(&zone).copied().unwrap_or_default();
    let to = next_voter(voters, &zoned_candidates)?;
    let min_votes =
        zoned_candidates.iter().find(|node| node.id == to).map(|node| votes_in_zone(node.zone))?;
    let (largest_zone, max_votes) = votes.iter().max_by_key(|(_, votes)| **votes)?;
    if *max_votes < min_votes + 2 {
        return None;
    }
    let from = voters.iter().rev().find(|node| node.zone == *largest_zone && node.id != leader)?;
    Some(VoteMove { from: from.id, to })
}

/// The zone that has a majority of the votes, and how many.
pub(crate) fn majority_zone<'a>(voters: &[ZonedNode<'a>]) -> Option<(&'a Zone, usize)> {
    let all = votes_by_zone(voters);
    all.into_iter().find_map(|(zone, votes)| (votes * 2 > voters.len()).then_some((zone?, votes)))
}

/// Whether a change of voters concentrates them in fewer zones.
pub(crate) fn is_worse(before: &[ZonedNode<'_>], after: &[ZonedNode<'_>]) -> bool {
    let sum_of_squares =
        |voters| votes_by_zone(voters).values().map(|votes| votes * votes).sum::<usize>();
    sum_of_squares(after) > sum_of_squares(before)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn zones() -> Vec<Zone> {
        (0..5).map(|index| Zone::new(format!("z{index}")).expect("a name")).collect()
    }

    /// Builds one node per zone index, numbered from `first`.
    fn nodes_in<'a>(zones: &'a [Zone], zone_indexes: &[usize], first: usize) -> Vec<ZonedNode<'a>> {
        let id = |number: usize| NodeId::new(number as u64 + 1).expect("not zero");
        let zoned = |(offset, zone): (usize, &usize)| ZonedNode {
            id: id(first + offset),
            zone: Some(&zones[*zone]),
        };
        zone_indexes.iter().enumerate().map(zoned).collect()
    }

    /// The minimum possible number of voters in the largest zone.
    fn optimal_largest_zone(voters: &[usize], candidates: &[usize], target_count: usize) -> usize {
        let count = |zone_indexes: &[usize], zone| {
            zone_indexes.iter().filter(|node| **node == zone).count()
        };
        let fits = |max_votes: usize| {
            let capacity_of = |zone| {
                let existing = count(voters, zone);
                existing.max((existing + count(candidates, zone)).min(max_votes))
            };
            (0..5).map(capacity_of).sum::<usize>() >= target_count
        };
        let min_votes = (0..5).map(|zone| count(voters, zone)).max().unwrap_or(0);
        (min_votes..)
            .find(|max_votes| fits(*max_votes) || *max_votes > target_count)
            .expect("a number")
    }

    fn largest_zone(voters: &[ZonedNode<'_>]) -> usize {
        votes_by_zone(voters).into_values().max().unwrap_or(0)
    }

    proptest! {
        /// Whichever voters survive a failure, replacing the others one by one gives an optimal
        /// spread.
        #[test]
        fn replacements_are_spread_optimally(
            survivors in proptest::collection::vec(0usize..5, 0..7),
            spare in proptest::collection::vec(0usize..5, 0..12),
            target_count in 1usize..8,
        ) {
            let zones = zones();
            let mut voters = nodes_in(&zones, &survivors, 0);
            let mut candidates = nodes_in(&zones, &spare, survivors.len());
            while voters.len() < target_count {
                let Some(id) = next_voter(&voters, &candidates) else { break };
                let position = candidates.iter().position(|node| node.id == id).expect("one of them");
                voters.push(candidates.remove(position));
            }
            let target_count = voters.len();
            prop_assert_eq!(largest_zone(&voters), optimal_largest_zone(&survivors, &spare, target_count));
        }

        /// Rebalancing ends after few moves with no improvement left, and the leader stays a voter.
        #[test]
        fn rebalancing_terminates_at_an_optimum(
            voter_zones in proptest::collection::vec(0usize..5, 1..8),
            spare in proptest::collection::vec(0usize..5, 0..12),
            leader in 0usize..7,
        ) {
            let zones = zones();
            let mut voters = nodes_in(&zones, &voter_zones, 0);
            let mut candidates = nodes_in(&zones, &spare, voter_zones.len());
            let leader = voters[leader % voters.len()].id;
            let mut moves = 0;
            while let Some(VoteMove { from, to }) = rebalance(&voters, &candidates, leader) {
                let before = voters.clone();
                prop_assert_ne!(from, leader);
                let from = voters.iter().position(|node| node.id == from).expect("a voter");
                let to = candidates.iter().position(|node| node.id == to).expect("a candidate");
                // A demoted voter can be promoted again.
                std::mem::swap(&mut voters[from], &mut candidates[to]);
                prop_assert!(!is_worse(&before, &voters));
                moves += 1;
                prop_assert!(moves <= voters.len() * voters.len() / 2);
            }
            let votes = votes_by_zone(&voters);
            let max_votes = largest_zone(&voters);
            for spare in &candidates {
                prop_assert!(votes.get(&spare.zone).copied().unwrap_or(0) + 2 > max_votes);
            }
        }

        /// No other choice gives a better spread, and the leader is only chosen if there is no
        /// equivalent.
        #[test]
        fn replaced_voter_comes_from_the_largest_zone(
            voter_zones in proptest::collection::vec(0usize..5, 2..8), zone in 0usize..5, leader in 0usize..7,
        ) {
            let zones = zones();
            let voters = nodes_in(&zones, &voter_zones, 0);
            let new_voter = nodes_in(&zones, &[zone], voter_zones.len())[0];
            let leader = voters[leader % voters.len()].id;
            let replaced = voter_to_replace(&voters, new_voter, leader).expect("one of them");
            let after_replacing = |without: NodeId| {
                let rest = voters.iter().filter(|node| node.id != without).copied();
                rest.chain([new_voter]).collect::<Vec<_>>()
            };
            for other in &voters {
                prop_assert!(!is_worse(&after_replacing(other.id), &after_replacing(replaced)));
                let is_same_zone = voters.iter().any(|node| node.id == replaced && node.zone == other.zone);
                prop_assert!(replaced != leader || other.id == leader || !is_same_zone);
            }
        }
    }

    #[test]
    fn no_rebalancing_while_a_voter_has_no_zone() {
        let zones = zones();
        let mut voters = nodes_in(&zones, &[0, 0, 0], 0);
        let spare = nodes_in(&zones, &[1], 3);
        let leader = voters[0].id;
        let vote_move = rebalance(&voters, &spare, leader);
        assert_eq!(vote_move, Some(VoteMove { from: voters[2].id, to: spare[0].id }));
        assert_eq!(majority_zone(&voters), Some((&zones[0], 3)));
        voters[1].zone = None;
        assert_eq!(rebalance(&voters, &spare, leader), None);
        assert_eq!(next_voter(&voters, &spare), Some(spare[0].id));
    }
}
