//! The announcements that wait to be sent.
//!
//! At a distant store, places can be due faster than they can be written. If all those announcements were
//! kept, they would go on renewing a place long after its waiter had left.
//!
//! **Invariant:** an election has at most one announcement in flight, and behind it one withdrawal and its
//! newest listing. The withdrawal is not merged with that listing, or the new wait would inherit the old place.

use alloc::collections::{BTreeMap, BTreeSet};

use super::super::{Announcement, AnnouncementKind};
use crate::ElectionName;

/// More would delay renewals, which share the connection.
const MAX_IN_FLIGHT: usize = 8;

/// The order of sending. Withdrawals go first, because other waiters are held up until they arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    Withdrawal(u64),
    Listing(u64),
}

/// The announcements of one election.
#[derive(Debug, Default)]
struct Lane {
    in_flight: Option<AnnouncementKind>,
    withdrawal: Option<(Turn, Announcement)>,
    listing: Option<(Turn, Announcement)>,
    /// A listing was sent since the last withdrawal, so there may be something to withdraw.
    is_listed: bool,
}

impl Lane {
    fn ready_turn(&self) -> Option<Turn> {
        let (turn, _) = self.withdrawal.as_ref().or(self.listing.as_ref())?;
        self.in_flight.is_none().then_some(*turn)
    }

    fn is_empty(&self) -> bool {
        self.in_flight.is_none() && self.ready_turn().is_none() && !self.is_listed
    }
}

#[derive(Debug, Default)]
pub(super) struct AnnouncementQueue {
    lanes: BTreeMap<ElectionName, Lane>,
    /// The lanes that have something to send, and nothing in flight.
    ready: BTreeSet<(Turn, ElectionName)>,
    in_flight: usize,
    pushed: u64,
}

impl AnnouncementQueue {
    pub(super) fn push(&mut self, announcement: Announcement) {
        self.pushed += 1;
        let (number, election) = (self.pushed, announcement.request.election.clone());
        self.update(&election, |lane| {
            let replaced = lane.listing.take();
            if announcement.kind != AnnouncementKind::Withdrawal {
                // It keeps the turn of the one that it replaces, or it might never be sent.
                let turn = replaced.map_or(Turn::Listing(number), |(turn, _)| turn);
                lane.listing = Some((turn, announcement));
            } else if core::mem::take(&mut lane.is_listed) {
                lane.withdrawal = Some((Turn::Withdrawal(number), announcement));
            }
        });
    }

    /// The next announcement, if there is room for it.
    pub(super) fn start_next(&mut self) -> Option<Announcement> {
        let (_, election) = self.ready.first().filter(|_| self.in_flight < MAX_IN_FLIGHT)?.clone();
        self.in_flight += 1;
        self.update(&election, |lane| {
            let (_, announcement) = lane.withdrawal.take().or_else(|| lane.listing.take())?;
            lane.in_flight = Some(announcement.kind);
            lane.is_listed = announcement.kind != AnnouncementKind::Withdrawal;
            Some(announcement)
        })
    }

    pub(super) fn on_done(&mut self, election: &ElectionName) {
        if self.update(election, |lane| lane.in_flight.take()).is_some() {
            self.in_flight -= 1;
        }
    }

    /// Whether a withdrawal has yet to be sent, or answered.
    pub(super) fn is_withdrawing(&self, election: &ElectionName) -> bool {
        self.lanes.get(election).is_some_and(|lane| {
            lane.withdrawal.is_some() || lane.in_flight == Some(AnnouncementKind::Withdrawal)
        })
    }

    /// Changes a lane, and keeps `ready` in step with it.
    fn update<T>(&mut self, election: &ElectionName, change: impl FnOnce(&mut Lane) -> T) -> T {
        let mut lane = self.lanes.remove(election).unwrap_or_default();
        if let Some(turn) = lane.ready_turn() {
            self.ready.remove(&(turn, election.clone()));
        }
        let result = change(&mut lane);
        self.ready.extend(lane.ready_turn().map(|turn| (turn, election.clone())));
        if !lane.is_empty() {
            self.lanes.insert(election.clone(), lane);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, string::String};

    use super::*;
    use crate::{CandidateId, Incarnation, SessionId, Value, backend::AcquireRequest, timing::Ttl};

    /// Runs steps such as `+a`, which renews the place for `a`, `-a`, which withdraws it, and `=a`, which
    /// answers its announcement. Returns those that are sent.
    fn run(queue: &mut AnnouncementQueue, steps: &str) -> String {
        let mut sent = String::new();
        for (action, name) in steps.split(' ').map(|step| step.split_at(1)) {
            let request = AcquireRequest {
                session: SessionId { process: Incarnation::from_random(1), number: 1 },
                election: ElectionName::new(name).unwrap(),
                candidate: CandidateId::new("c").unwrap(),
                value: Value::default(),
                ttl: Ttl::DEFAULT,
            };
            match action {
                "+" => queue.push(Announcement { request, kind: AnnouncementKind::Place }),
                "-" => queue.push(Announcement { request, kind: AnnouncementKind::Withdrawal }),
                _ => queue.on_done(&request.election),
            }
            while let Some(Announcement { request, kind }) = queue.start_next() {
                let sign = if kind == AnnouncementKind::Place { '+' } else { '-' };
                sent += &format!("{sign}{} ", request.election);
            }
        }
        sent.trim_end().into()
    }

    #[test]
    fn only_the_newest_listing_is_sent_and_a_withdrawal_is_never_merged() {
        for (steps, expected) in [
            ("+a +a +a +a =a =a", "+a +a"),
            ("+a +a +a -a =a =a", "+a -a"),
            ("+a -a +a +a =a =a =a", "+a -a +a"),
            ("+a -a +a -a +a -a =a =a", "+a -a"),
        ] {
            assert_eq!(run(&mut AnnouncementQueue::default(), steps), expected, "{steps}");
        }
    }

    #[test]
    fn full_queue_sends_withdrawals_first_and_then_the_oldest_listing() {
        for (steps, expected) in [
            ("+a +b +a =1 =2 =3", "+a +b"),
            ("+a +b -x =1 =2 =3", "-x +a +b"),
            ("+a +b -a =1 =2", "+b"),
        ] {
            let mut queue = AnnouncementQueue::default();
            run(&mut queue, "+x =x +1 +2 +3 +4 +5 +6 +7 +8");
            assert_eq!(run(&mut queue, steps), expected, "{steps}");
        }
    }

    #[test]
    fn nothing_remains_of_a_waiter_that_has_left() {
        let mut queue = AnnouncementQueue::default();
        run(&mut queue, "+a +a -a =a =a");
        assert!(queue.lanes.is_empty() && queue.ready.is_empty() && queue.in_flight == 0);
    }
}
