//! The partitions that a participant may lead, and the plan that respects them.

use alloc::{
    collections::{BTreeMap, VecDeque},
    format,
    string::String,
    vec,
    vec::Vec,
};
use core::cmp::Reverse;

use super::{Capacity, MAX_PARTITIONS, MAX_SEATS, plan::rank};
use crate::{CandidateId, Value};

/// A set of partitions, as a bitmap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EligibleSet(Vec<u8>);

impl EligibleSet {
    /// Whether the set has this partition.
    #[must_use]
    pub fn contains(&self, partition: u32) -> bool {
        self.0.get(partition as usize / 8).is_some_and(|byte| byte & (1 << (partition % 8)) != 0)
    }

    /// Adds or removes a partition.
    pub fn set(&mut self, partition: u32, is_eligible: bool) {
        let index = partition as usize / 8;
        if partition < MAX_PARTITIONS && self.contains(partition) != is_eligible {
            self.0.resize(self.0.len().max(index + 1), 0);
            self.0[index] ^= 1 << (partition % 8);
            // Equal sets have equal bytes.
            while self.0.pop_if(|byte| *byte == 0).is_some() {}
        }
    }

    /// Encodes the set as a seat's value: `weight=1 max=9 eligible=ff01`.
    #[must_use]
    pub fn to_value(&self, capacity: Capacity) -> Value {
        let len = self.0.iter().map(|byte| byte.count_ones()).sum();
        let max = Some(capacity.max.map_or(len, |max| max.min(len)));
        let bitmap: String = self.0.iter().map(|byte| format!("{byte:02x}")).collect();
        // Always valid: the largest bitmap has 1024 digits.
        Value::new(format!("{} eligible={bitmap}", Capacity { max, ..capacity }.to_value()))
            .unwrap_or_default()
    }

    /// Parses a seat's value. `None` if its participant may lead every partition.
    #[must_use]
    pub fn from_value(value: &Value) -> Option<Self> {
        let bitmap = value.as_str().split(' ').find_map(|word| word.strip_prefix("eligible="))?;
        let byte = |digits| u8::from_str_radix(core::str::from_utf8(digits).ok()?, 16).ok();
        bitmap.as_bytes().chunks(2).map(byte).collect::<Option<_>>().map(Self)
    }
}

/// Like [`plan`](super::plan), for participants that may lead only the partitions in their sets.
///
/// - A leader counts as eligible for its own partition.
/// - A partition stays unassigned only if no chain of moves makes room for it.
/// - The shares are as even as the sets allow, and a led partition moves only to improve that.
///
/// This is an optimal semi-matching, found with cost-reducing paths (N. Harvey, R. Ladner,
/// L. Lovász, T. Tamir, 2006).
pub(super) fn plan(
    participants: &BTreeMap<CandidateId, Capacity>,
    sets: &BTreeMap<&CandidateId, &EligibleSet>,
    leaders: &[Option<CandidateId>],
) -> Vec<Option<CandidateId>> {
    let active = participants.iter().filter(|(_, capacity)| capacity.weight > 0);
    let (ids, capacities): (Vec<_>, Vec<Capacity>) = active.take(MAX_SEATS as usize).unzip();
    let sets: Vec<_> = ids.iter().map(|id| sets.get(id)).collect();
    let leaders: Vec<_> =
        leaders.iter().map(|leader| ids.binary_search(&leader.as_ref()?).ok()).collect();
    let candidates = (0..).zip(&leaders).map(|(partition, leader)| {
        let may_lead = |index: &usize| {
            *leader == Some(*index) || sets[*index].is_none_or(|set| set.contains(partition))
        };
        (0..ids.len()).filter(may_lead).fold(0, |mask, index| mask | 1 << index)
    });
    let mut matching = Matching {
        candidates: candidates.collect(),
        shares: vec![Vec::new(); ids.len()],
        capacities,
        leaders,
    };
    matching.assign(&ids);
    // Even out the shares with vacant partitions first. Moving a led one interrupts its work.
    matching.rebalance(false);
    matching.rebalance(true);
    let mut planned = vec![None; matching.leaders.len()];
    for ((id, share), capacity) in ids.iter().zip(&matching.shares).zip(&matching.capacities) {
        for partition in share.iter().take(capacity.max.map_or(usize::MAX, |max| max as usize)) {
            planned[*partition] = Some((*id).clone());
        }
    }
    planned
}

/// An assignment of partitions to participants, both by index.
struct Matching {
    capacities: Vec<Capacity>,
    leaders: Vec<Option<usize>>,
    /// For each partition, one bit for each participant that may lead it.
    candidates: Vec<u128>,
    /// Each participant's partitions. Those that it leads come first.
    shares: Vec<Vec<usize>>,
}

impl Matching {
    /// The cost of a participant's `count`th partition: the Sainte-Laguë quotient `(2 * count - 1) / weight`,
    /// which makes the shares proportional to the weights. It is a fixed-point number with 32 fractional
    /// bits.
    fn cost(&self, participant: usize, count: usize) -> u64 {
        let Capacity { weight, max } = self.capacities[participant];
        if max.is_some_and(|max| count > max as usize) {
            return u64::MAX;
        }
        ((2 * count as u64).saturating_sub(1) << 32) / u64::from(weight)
    }

    fn cost_of_next(&self, participant: usize) -> u64 {
        self.cost(participant, self.shares[participant].len() + 1)
    }

    /// Leaves each partition with its leader, and gives the others to their cheapest candidates.
    fn assign(&mut self, ids: &[&CandidateId]) {
        for (partition, leader) in self.leaders.iter().enumerate() {
            leader.inspect(|leader| self.shares[*leader].push(partition));
        }
        for partition in 0..self.leaders.len() {
            let order = |it: &usize| (self.cost_of_next(*it), Reverse(rank(ids[*it], partition)));
            if self.leaders[partition].is_none()
                && let Some(owner) = bits(self.candidates[partition]).min_by_key(order)
            {
                self.shares[owner].push(partition);
            }
        }
    }

    /// Shifts partitions from the participant with the highest cost, until no shift lowers it.
    fn rebalance(&mut self, may_move_led: bool) {
        let mut open = (0..self.shares.len()).fold(0_u128, |mask, index| mask | 1 << index);
        while let Some(source) =
            bits(open).max_by_key(|index| self.cost(*index, self.shares[*index].len()))
        {
            // If this participant has no path to a cheaper one, neither has any that the search reached. Skip
            // them all.
            if let Err(reached) = self.shift_from(source, open, may_move_led) {
                open &= !reached;
            }
        }
    }

    /// Moves one partition along each step of a shortest path to a cheaper participant. If there is
    /// none, returns the participants that the search has reached.
    fn shift_from(&mut self, source: usize, open: u128, may_move_led: bool) -> Result<(), u128> {
        let saving = self.cost(source, self.shares[source].len());
        let mut reached = 1 << source;
        let mut steps = vec![None; self.shares.len()];
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front() {
            let mut neighbours = 0;
            for (position, &partition) in self.shares[from].iter().enumerate().rev() {
                if may_move_led || self.leaders[partition] != Some(from) {
                    let new = self.candidates[partition] & open & !reached & !neighbours;
                    bits(new).for_each(|to| steps[to] = Some((from, position)));
                    neighbours |= new;
                }
            }
            let cheapest = bits(neighbours).min_by_key(|to| self.cost_of_next(*to));
            if let Some(mut to) = cheapest.filter(|to| self.cost_of_next(*to) < saving) {
                while let Some((from, position)) = steps[to] {
                    let partition = self.shares[from].remove(position);
                    self.shares[to].push(partition);
                    to = from;
                }
                return Ok(());
            }
            reached |= neighbours;
            queue.extend(bits(neighbours));
        }
        Err(reached)
    }
}

/// The positions of the bits that are set.
fn bits(mut mask: u128) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let lowest = (mask != 0).then(|| mask.trailing_zeros())?;
        mask &= mask - 1;
        Some(lowest as usize)
    })
}

#[cfg(test)]
mod tests;
