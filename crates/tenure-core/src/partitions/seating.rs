//! One participant's view of the seats.
//!
//! Each observed seat costs a subscription, so a seat is added only when all others are taken. A
//! newcomer does not look beyond a free seat, so the occupant of the last added seat fills any gap.

use alloc::{vec, vec::Vec};

use super::{Capacity, EligibleSet, MAX_SEATS, seats};
use crate::{CandidateId, Value};

#[derive(Debug, Clone)]
pub(super) struct Occupant {
    pub(super) id: CandidateId,
    pub(super) capacity: Capacity,
    pub(super) offer: Option<EligibleSet>,
}

#[derive(Debug)]
pub(super) struct Seats {
    initial_count: u32,
    /// The outer `None` means not yet reported.
    reports: Vec<Option<Option<Occupant>>>,
}

impl Seats {
    pub(super) fn new(partitions: u32) -> Self {
        Self { initial_count: seats(partitions), reports: vec![None; seats(partitions) as usize] }
    }

    pub(super) fn observe(&mut self, seat: u32, leader: Option<(CandidateId, Value)>) {
        let Some(report) = self.reports.get_mut(seat as usize) else { return };
        *report = Some(leader.map(|(id, value)| {
            let (capacity, offer) = (Capacity::from_value(&value), EligibleSet::from_value(&value));
            Occupant { id, capacity, offer }
        }));
    }

    /// Adds a seat if all are taken. A participant holds two while it changes its value.
    pub(super) fn grow(&mut self) {
        if self.occupants().count() == self.reports.len() && self.count() < 2 * MAX_SEATS {
            self.reports.push(None);
        }
    }

    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.reports.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn are_known(&self) -> bool {
        self.reports.iter().take(self.initial_count as usize).all(Option::is_some)
    }

    pub(super) fn get(&self, seat: u32) -> Option<&Occupant> {
        self.reports.get(seat as usize)?.as_ref()?.as_ref()
    }

    pub(super) fn occupants(&self) -> impl Iterator<Item = &Occupant> {
        self.reports.iter().flatten().flatten()
    }

    /// The free seats, added ones last. Each participant starts searching at a different seat, so
    /// that those that start together do not all pick the same one.
    pub(super) fn free(&self, id: &CandidateId) -> impl Iterator<Item = u32> {
        let mix = |hash: u32, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
        let first = id.as_str().bytes().fold(7, mix) % self.initial_count.max(1);
        let order =
            (first..self.initial_count).chain(0..first).chain(self.initial_count..self.count());
        order.filter(|seat| matches!(self.reports[*seat as usize], Some(None)))
    }

    /// Whether the occupant of `seat` is the one to fill the gap at `free`.
    pub(super) fn should_move(&self, seat: u32, free: u32) -> bool {
        let is_last = (seat + 1..self.count()).all(|later| self.get(later).is_none());
        seat >= self.initial_count && free < seat && is_last
    }
}
