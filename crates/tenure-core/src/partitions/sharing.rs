//! One participant's part in sharing a family: what to contend for and what to hand over.

use alloc::{collections::BTreeMap, vec, vec::Vec};
use core::time::Duration;

use super::{Appetite, Division, fitness::Fitness, plan, seats};
use crate::{CandidateId, Moment, Token, Value};

/// What the shell must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Contend for this partition; report [`Sharing::granted`] and [`Sharing::ended`].
    Contend(u32),
    /// Contend for it no longer. It is not led; nothing need be reported.
    Leave(u32),
    /// Stop its work, then give it to this participant, or to nobody; report [`Sharing::ended`].
    HandOver(u32, Option<CandidateId>),
    /// Tell people: this participant divides the family into another number of partitions, so this
    /// one does nothing until the last of that number has gone. Comes before what follows from it.
    Wait(CandidateId, Value),
}

/// What this participant does about a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    None,
    /// The store refused; not again before this moment.
    Later(Moment),
    Contends,
    Leads,
    /// Leads what another should, since this moment.
    Surplus(Moment),
    HandsOver,
}

/// One participant's part in sharing a family.
#[derive(Debug)]
pub struct Sharing {
    me: CandidateId,
    settle: Duration,
    /// This very process has a seat: its name on one may be of an earlier start.
    seated: bool,
    leaving: bool,
    division: Division,
    /// What people are to be told.
    word: Option<Action>,
    /// The participant on each seat, as far as it was told at all.
    seats: Vec<Option<Option<(CandidateId, Appetite)>>>,
    /// The leader of each partition, as far as it was told at all.
    leaders: Vec<Option<Option<CandidateId>>>,
    parts: Vec<Part>,
    fitness: Fitness,
}

impl Sharing {
    /// Nothing is known yet. A partition is given away when its plan has been the same for
    /// `settle`: then participants that start one after the other move less.
    #[must_use]
    pub fn new(me: CandidateId, partitions: u32, settle: Duration) -> Self {
        let count = usize::try_from(partitions).unwrap_or(usize::MAX);
        let seats = usize::try_from(seats(partitions)).unwrap_or(usize::MAX);
        Self {
            me,
            settle,
            seated: false,
            leaving: false,
            division: Division::new(partitions, settle),
            word: None,
            seats: vec![None; seats],
            leaders: vec![None; count],
            parts: vec![Part::None; count],
            fitness: Fitness::default(),
        }
    }

    /// The participant on this seat, if any. Not called while that is not known: then the last word
    /// counts.
    pub fn sits(&mut self, seat: u32, who: Option<(CandidateId, Appetite)>) {
        if let Some(known) = self.seats.get_mut(at(seat)) {
            *known = Some(who);
        }
    }

    /// The leader of this partition, if any; the same goes for what is not known.
    pub fn led(&mut self, partition: u32, who: Option<CandidateId>) {
        if let Some(known) = self.leaders.get_mut(at(partition)) {
            *known = Some(who);
        }
    }

    /// Like [`Self::led`], with the leader's token: how long a tenure lasts says how the work goes.
    pub fn shown(&mut self, partition: u32, who: Option<(CandidateId, Token)>, now: Moment) {
        self.fitness.shown(partition, who.as_ref().map(|(_, token)| *token), now);
        self.led(partition, who.map(|(who, _)| who));
    }

    /// Nobody can say at present who leads this partition. The last word counts, but no work is
    /// known to go on.
    pub fn unseen(&mut self, partition: u32) {
        self.fitness.unseen(partition);
    }

    /// This participant leads the partition. False when the participant has left meanwhile: then
    /// the partition must be given back.
    pub fn granted(&mut self, partition: u32) -> bool {
        let Some(part) = self.parts.get_mut(at(partition)) else { return false };
        if *part == Part::Contends {
            *part = Part::Leads;
        }
        *part == Part::Leads
    }

    /// This participant no longer leads the partition, or no longer contends for it. With `retry`,
    /// the partition is not contended for again before that moment.
    pub fn ended(&mut self, partition: u32, retry: Option<Moment>) {
        if let Some(part) = self.parts.get_mut(at(partition)) {
            *part = retry.map_or(Part::None, Part::Later);
            self.fitness.ended(partition);
        }
    }

    /// Like [`Self::ended`], when the work has failed: that may be a reason to stand aside.
    pub fn failed(&mut self, partition: u32, retry: Moment, now: Moment) {
        if let Some(part) = self.parts.get_mut(at(partition)) {
            *part = Part::Later(retry);
            self.fitness.failed(partition, retry, now);
        }
    }

    /// Whether this participant leaves its share to others for now, because it cannot do its work.
    /// Then it must not have a seat. It comes back when its time is over, and when it is needed.
    pub fn stands_aside(&mut self, now: Moment) -> bool {
        if self.fitness.aside(now).is_some() {
            if !self.is_spared() || self.fitness.is_missed(now) {
                self.fitness.come_back(now);
            }
        } else if self.seated && self.fitness.is_at_fault(self.has(), now) && self.is_spared() {
            self.fitness.stand_aside(now);
        }
        self.fitness.aside(now).is_some()
    }

    /// Of each partition, whether this participant leads it, contends for it or is about to.
    fn has(&self) -> impl Iterator<Item = (u32, bool)> {
        (0..).zip(self.parts.iter().map(|part| *part != Part::None))
    }

    /// Whether the others take all partitions without this participant.
    fn is_spared(&self) -> bool {
        let mut others = self.participants();
        others.remove(&self.me);
        let takes = others.values().filter(|appetite| appetite.weight > 0);
        let most = takes.map(|appetite| appetite.max.map_or(u64::MAX, u64::from));
        most.fold(0, u64::saturating_add) >= self.parts.len() as u64
    }

    /// This participant has a seat, or has none any more: then it takes nothing, but leads on until
    /// others take what it leads.
    pub fn seated(&mut self, seated: bool) {
        self.seated = seated;
    }

    /// Everything is given away now, to nobody if there is nobody.
    pub fn leave(&mut self) {
        (self.seated, self.leaving, self.settle) = (false, true, Duration::ZERO);
    }

    /// The leader of the number of partitions and what it says, if there is one. While that is
    /// another number than this participant's, everything is given back at once, to nobody.
    pub fn counted(&mut self, who: Option<(CandidateId, Value)>, now: Moment) {
        if self.division.told(who.as_ref().map(|(_, says)| says), now) {
            self.word = who.map(|(who, says)| Action::Wait(who, says));
        }
    }

    /// How this participant stands to the number of partitions.
    #[must_use]
    pub fn division(&self) -> &Division {
        &self.division
    }

    /// What to say as the leader of the number, when that is to be contended for.
    #[must_use]
    pub fn count_to_say(&self, now: Moment) -> Option<&Value> {
        let free = |who: &Option<(CandidateId, Appetite)>| {
            who.as_ref().is_none_or(|(who, _)| *who == self.me)
        };
        let empty = self.seats.iter().all(|seat| seat.as_ref().is_some_and(free));
        self.division.contends(empty, now).then(|| self.division.value())
    }

    /// A seat that is free, as far as is known. Each participant looks from another seat on, so
    /// that those that come at the same time do not all want the same.
    #[must_use]
    pub fn free_seat(&self) -> Option<u32> {
        let count = self.seats.len();
        let first = self
            .me
            .as_str()
            .bytes()
            .fold(7_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(usize::from(byte)));
        let seats = (0..count).map(|step| (first % count + step) % count);
        let mut free = seats.filter(|seat| self.seats[*seat] == Some(None));
        free.next().and_then(|seat| u32::try_from(seat).ok())
    }

    /// The participants, and how much they take.
    #[must_use]
    pub fn participants(&self) -> BTreeMap<CandidateId, Appetite> {
        let mut participants: BTreeMap<_, _> =
            self.seats.iter().flatten().flatten().cloned().collect();
        if !self.seated {
            participants.remove(&self.me);
        }
        participants
    }

    /// Partitions that this participant leads.
    pub fn leads(&self) -> impl Iterator<Item = u32> {
        let leads = |part: &Part| matches!(part, Part::Leads | Part::Surplus(_) | Part::HandsOver);
        let parts = self.parts.iter().enumerate().filter(move |(_, part)| leads(part));
        parts.filter_map(|(at, _)| u32::try_from(at).ok())
    }

    /// When [`Sharing::decide`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let due = self.parts.iter().filter_map(|part| match part {
            Part::Later(at) => Some(*at),
            Part::Surplus(since) => Some(*since + self.patience()),
            _ => None,
        });
        let own = self.has().filter_map(|(number, has)| has.then_some(number));
        let due = due.chain(self.fitness.next_deadline(own, now));
        due.chain(self.division.next_deadline(now)).min()
    }

    /// What is to be done now. Nothing, before every seat and partition is known: knowing half,
    /// this participant would take what others lead.
    pub fn decide(&mut self, now: Moment) -> Vec<Action> {
        let mut actions: Vec<_> = self.word.take().into_iter().collect();
        if self.seats.iter().any(Option::is_none) || self.leaders.iter().any(Option::is_none) {
            return actions;
        }
        let foreign = self.division.is_foreign();
        let planned = match foreign {
            false => plan(&self.participants(), &self.present()),
            true => vec![None; self.leaders.len()],
        };
        let (patience, to_nobody) = (self.patience(), self.leaving || foreign);
        for (number, (part, planned)) in (0..).zip(self.parts.iter_mut().zip(planned)) {
            let mine = planned.as_ref() == Some(&self.me);
            let (next, action) = match *part {
                Part::None if mine => (Part::Contends, Some(Action::Contend(number))),
                Part::Later(at) if mine && at <= now => {
                    (Part::Contends, Some(Action::Contend(number)))
                }
                Part::Later(at) if at <= now => (Part::None, None),
                Part::Contends if !mine => (Part::None, Some(Action::Leave(number))),
                Part::Leads if !mine => (Part::Surplus(now), None),
                Part::Surplus(_) if mine => (Part::Leads, None),
                // While nobody else is to take it, this participant leads on.
                Part::Surplus(since)
                    if since + patience <= now && (planned.is_some() || to_nobody) =>
                {
                    (Part::HandsOver, Some(Action::HandOver(number, planned)))
                }
                Part::Surplus(since) if since + patience <= now => (Part::Surplus(now), None),
                same => (same, None),
            };
            *part = next;
            if let Some(Action::Contend(_)) = action {
                self.fitness.tried(number, now);
            }
            actions.extend(action);
        }
        actions
    }

    /// How long a plan must be the same before something moves that is led.
    fn patience(&self) -> Duration {
        if self.division.is_foreign() { Duration::ZERO } else { self.settle }
    }

    /// The leader of each partition. About itself a participant knows better than the store, whose
    /// word may be about a tenure that is over.
    fn present(&self) -> Vec<Option<CandidateId>> {
        let told = self.leaders.iter().zip(&self.parts).map(|(told, part)| match part {
            Part::Leads | Part::Surplus(_) => Some(self.me.clone()),
            _ => told.clone().flatten().filter(|leader| *leader != self.me),
        });
        told.collect()
    }
}

fn at(number: u32) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
