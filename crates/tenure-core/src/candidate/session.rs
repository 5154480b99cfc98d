//! The session of a contender: opened, renewed, lost.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::length::{Length, Retiming};
use crate::{
    Incarnation, Moment, SessionId,
    timing::{
        Drift, Ttl,
        adaptive::{Pace, TtlRange},
        holder_deadline,
    },
};

/// Renewals that may be under way at once; older ones are forgotten. Their acknowledgements would only
/// tell how slow the store is.
const MAX_RENEWALS: usize = 32;

/// The pause between sessions that are never renewed doubles at most this often.
const LONGEST_PAUSE: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Renewal(pub(super) u64);

#[derive(Debug)]
enum State {
    Closed,
    Refused { retry: Moment },
    Opening { session: SessionId, follows: Option<SessionId>, first_sent: Moment },
    Open(OpenSession),
}

#[derive(Debug, Clone, Copy)]
struct OpenSession {
    session: SessionId,
    deadline: Moment,
    next_renewal: Moment,
    /// When the last renewal that was acknowledged was sent, and when the next one was planned
    /// then.
    confirmed: Moment,
    planned: Moment,
    doubt: Option<Doubt>,
    /// Something has happened that cannot wait for the next renewal.
    hurries: bool,
    patience: Patience,
}

/// The lease has run out by this process's clock. The store may still count with the session, so it
/// is asked on: what cannot be renewed could not be opened anew either.
#[derive(Debug, Clone, Copy)]
struct Doubt {
    /// When the session is given up all the same.
    until: Option<Moment>,
}

/// For how long the store is asked on when the lease has run out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Patience {
    /// Until the store says that the session is gone.
    Endless,
    /// Somebody wants to leave, who would have to wait for the answer.
    Lease,
    /// The store has granted something, and elects nobody else while it counts on this session.
    Renewal,
    /// Nobody contends any more.
    None,
}

/// A renewal under way: when it was sent, and the length that it counts with.
type PendingRenewal = (Renewal, Moment, Ttl);

/// The session and until when it may be believed in.
#[derive(Debug)]
pub(super) struct Lifeline {
    pace: Pace,
    length: Length,
    drift: Drift,
    state: State,
    sessions: u32,
    /// Sessions in a row of which no renewal was acknowledged, the present one included.
    stillborn: u32,
    last: Option<SessionId>,
    renewals: u64,
    under_way: VecDeque<PendingRenewal>,
    /// How long the last renewal took that was acknowledged, until somebody has asked.
    took: Option<Duration>,
}

impl Lifeline {
    pub(super) fn new(range: TtlRange, drift: Drift) -> Self {
        let pace = Pace::begin(range);
        Self {
            length: Length::new(pace.wanted()),
            pace,
            drift,
            state: State::Closed,
            sessions: 0,
            stillborn: 0,
            last: None,
            renewals: 0,
            under_way: VecDeque::new(),
            took: None,
        }
    }

    /// The length that renewals count with.
    pub(super) fn ttl(&self) -> Ttl {
        self.length.counting()
    }

    pub(super) fn set_range(&mut self, range: TtlRange) {
        self.pace.set_range(range);
    }

    pub(super) fn set_reserve(&mut self, reserve: Duration) {
        self.pace.set_reserve(reserve);
    }

    /// A fresh session id, and the one it follows.
    pub(super) fn begin(
        &mut self,
        process: Incarnation,
        now: Moment,
    ) -> (SessionId, Option<SessionId>) {
        self.sessions += 1;
        let session = SessionId { process, number: self.sessions };
        let follows = self.last.replace(session);
        self.state = State::Opening { session, follows, first_sent: now };
        self.under_way.clear();
        self.length = Length::new(self.pace.wanted());
        (session, follows)
    }

    /// The store opened it. False when so much time has passed since the request was first
    /// sent that the lease is over already, or that a fresh session is the better start.
    pub(super) fn opened(&mut self, now: Moment) -> bool {
        let State::Opening { session, first_sent, .. } = self.state else { return false };
        self.stillborn += 1;
        let deadline = holder_deadline(first_sent, self.ttl(), self.drift);
        let confirmed = first_sent;
        let (next_renewal, planned, doubt, hurries) = (now, now, None, false);
        self.state = State::Open(OpenSession {
            session,
            deadline,
            next_renewal,
            confirmed,
            planned,
            doubt,
            hurries,
            patience: Patience::Endless,
        });
        let in_time = deadline > now;
        if !in_time && self.stillborn > 1 {
            // Once, the store may have been away. Twice, it needs so long, and no lease that is shorter
            // would ever begin.
            self.pace.lost(now.since(first_sent));
        }
        // The request waited for the store to come up. A tenure that began under what is left of
        // this lease could end before its first renewal is answered.
        let mostly_spent = now.since(first_sent) > self.ttl().get() / 2;
        in_time && (!mostly_spent || self.stillborn > 1)
    }

    /// Takes over a session that another contender has opened. Nothing is believed until a renewal is
    /// acknowledged, for which it waits a lease.
    pub(super) fn resume(&mut self, session: SessionId, now: Moment) {
        (self.sessions, self.last) = (session.number, Some(session));
        self.state = State::Open(OpenSession {
            session,
            deadline: now,
            next_renewal: now,
            confirmed: now,
            planned: now,
            doubt: Some(Doubt { until: None }),
            hurries: false,
            patience: Patience::Lease,
        });
    }

    /// The store refused to open it, so the one before it is still the last that was open.
    pub(super) fn retry_later(&mut self, now: Moment) {
        if let State::Opening { follows, .. } = self.state {
            self.last = follows;
        }
        self.state = State::Refused { retry: now + self.ttl().renew_interval() };
    }

    /// Takes a fresh session at `now`, or later when the last ones did not live long enough to be
    /// renewed: a store that cannot keep up is not helped by a thousand processes that all ask for
    /// the next one at once. False when it is to be later.
    pub(super) fn may_begin(&mut self, process: Incarnation, now: Moment) -> bool {
        let Some(doublings) = self.stillborn.checked_sub(3) else { return true };
        let longest = self.ttl().renew_interval() * (2 << doublings.min(LONGEST_PAUSE));
        // Each process at another moment of the second half.
        let spread = process.get().rotate_left(self.sessions) % 1024;
        let pause = longest / 2 + longest / 2048 * u32::try_from(spread).unwrap_or(0);
        self.state = State::Refused { retry: now + pause };
        false
    }

    pub(super) fn retry_due(&self, now: Moment) -> bool {
        matches!(self.state, State::Refused { retry } if retry <= now)
    }

    /// True when this ends a doubt.
    pub(super) fn acknowledged(&mut self, renewal: Renewal, now: Moment) -> bool {
        let Some(at) = self.under_way.iter().position(|(known, ..)| *known == renewal) else {
            return false;
        };
        let (_, sent, counted) = self.under_way[at];
        self.under_way.drain(..=at);
        let State::Open(open) = &mut self.state else { return false };
        // A lease that has run out stays lost, whatever arrives afterwards, unless nothing was led
        // under it.
        if open.deadline <= now && open.doubt.is_none() {
            return false;
        }
        // Never longer than was agreed when it was sent, nor than what is agreed by now.
        let ttl = counted.min(self.length.counting());
        let deadline = holder_deadline(sent, ttl, self.drift);
        if deadline.max(open.deadline) <= now {
            self.pace.lost(now.since(sent));
            return false;
        }
        self.stillborn = 0;
        open.deadline = open.deadline.max(deadline);
        open.patience = Patience::Endless;
        let doubt = open.doubt.take();
        self.took = Some(now.since(sent));
        // How long a doubt has lasted was counted when it began.
        let overdue = if doubt.is_some() { Duration::ZERO } else { now.since(open.planned) };
        self.pace.acknowledged(now.since(sent), overdue);
        open.confirmed = open.confirmed.max(sent);
        open.planned = open.confirmed + counted.renew_interval();
        doubt.is_some()
    }

    /// The lease has run out, and nothing was led under it: the store is asked on.
    pub(super) fn doubt(&mut self) {
        if let State::Open(open) = &mut self.state {
            open.doubt = Some(Doubt { until: None });
        }
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        matches!(&self.state, State::Open(OpenSession { doubt: Some(_), .. }))
    }

    /// Whether a doubt may go on.
    pub(super) fn has_patience(&mut self, now: Moment) -> bool {
        let ttl = self.ttl();
        let State::Open(OpenSession { doubt: Some(doubt), patience, .. }) = &mut self.state else {
            return false;
        };
        let left = match patience {
            Patience::Endless => return true,
            Patience::Lease => ttl.get(),
            Patience::Renewal => ttl.renew_interval(),
            Patience::None => return false,
        };
        let until = doubt.until.map_or(now + left, |until| until.min(now + left));
        doubt.until = Some(until);
        now < until
    }

    /// The store is asked at once, and no longer than this, if the lease has run out.
    pub(super) fn hurry(&mut self, patience: Patience) {
        if let State::Open(open) = &mut self.state {
            open.hurries |= patience > open.patience;
            open.patience = patience.max(open.patience);
        }
    }

    pub(super) fn renewal_took(&mut self) -> Option<Duration> {
        self.took.take()
    }

    pub(super) fn renewal_due(&mut self, now: Moment) -> Option<(SessionId, Renewal)> {
        let ttl = self.ttl();
        let State::Open(open) = &mut self.state else { return None };
        let is_due = core::mem::take(&mut open.hurries) || now >= open.next_renewal;
        if !is_due {
            return None;
        }
        open.next_renewal = now + ttl.renew_interval();
        self.renewals += 1;
        let renewal = Renewal(self.renewals);
        if self.under_way.len() >= MAX_RENEWALS {
            self.under_way.pop_front();
        }
        self.under_way.push_back((renewal, now, ttl));
        Some((open.session, renewal))
    }

    /// Time has passed: notes how late this process woke and, when the lease has run out, how long
    /// that was.
    pub(super) fn measure(&mut self, now: Moment) {
        let State::Open(open) = &self.state else { return };
        let in_doubt = open.doubt.is_some();
        let due = if in_doubt { open.next_renewal } else { open.next_renewal.min(open.deadline) };
        let late = now.since(due);
        let ran_out = open.deadline <= now && !in_doubt;
        let ran_out = ran_out.then(|| open.deadline.since(open.confirmed));
        self.pace.woke_late(late);
        if let Some(gap) = ran_out {
            self.pace.lost(gap);
        }
    }

    /// What to ask the store for, when the lease should have another length by now.
    pub(super) fn retiming(&mut self, now: Moment) -> Option<(SessionId, Retiming)> {
        let State::Open(open) = &mut self.state else { return None };
        if open.deadline <= now && open.doubt.is_none() {
            return None;
        }
        let OpenSession { deadline, confirmed, .. } = *open;
        let drift = self.drift;
        // What is believed would be believed with the shorter length as well.
        let covered = |ttl| deadline <= holder_deadline(confirmed, ttl, drift);
        let retiming = self.length.next(self.pace.wanted(), covered);
        // A shorter lease is renewed sooner.
        open.next_renewal = open.next_renewal.min(now + self.length.counting().renew_interval());
        Some((open.session, retiming?))
    }

    /// The store has answered [`Lifeline::retiming`].
    pub(super) fn retimed(&mut self, done: bool) {
        self.length.answered(done);
    }

    pub(super) fn has_expired(&self, now: Moment) -> bool {
        matches!(&self.state, State::Open(open) if open.deadline <= now)
    }

    pub(super) fn lose(&mut self) {
        self.state = State::Closed;
        self.under_way.clear();
    }

    /// Gives the session up and names it, when there is one to close.
    pub(super) fn forget(&mut self) -> Option<SessionId> {
        let session = match self.state {
            State::Closed | State::Refused { .. } => None,
            State::Opening { session, .. } | State::Open(OpenSession { session, .. }) => {
                Some(session)
            }
        };
        self.lose();
        session
    }

    pub(super) fn is_opening(&self) -> bool {
        matches!(self.state, State::Opening { .. })
    }

    pub(super) fn is_current(&self, named: SessionId) -> bool {
        match self.state {
            State::Closed | State::Refused { .. } => false,
            State::Opening { session, .. } | State::Open(OpenSession { session, .. }) => {
                session == named
            }
        }
    }

    pub(super) fn open_session(&self) -> Option<SessionId> {
        self.validity().map(|(session, _)| session)
    }

    pub(super) fn validity(&self) -> Option<(SessionId, Moment)> {
        match self.state {
            State::Open(OpenSession { session, deadline, .. }) => Some((session, deadline)),
            State::Closed | State::Refused { .. } | State::Opening { .. } => None,
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        match self.state {
            State::Open(OpenSession { deadline, next_renewal, doubt, hurries, .. }) => {
                Some(match doubt {
                    None => deadline.min(next_renewal),
                    Some(_) if hurries => deadline,
                    Some(Doubt { until }) => until.map_or(next_renewal, |it| it.min(next_renewal)),
                })
            }
            State::Refused { retry } => Some(retry),
            State::Closed | State::Opening { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_opens_with_less_than_half_its_lease_is_replaced_once() {
        let mut lifeline = Lifeline::new(Ttl::try_from(1_000).unwrap().into(), Drift::default());
        let mut now = Moment::from_nanos(1);
        let mut is_kept = || {
            lifeline.begin(Incarnation::from_random(1), now);
            now = now + Duration::from_millis(900);
            lifeline.opened(now)
        };
        assert!(!is_kept());
        assert!(is_kept(), "a store that is always this slow can still be used");
    }

    #[test]
    fn a_store_that_needs_longer_than_a_lease_to_open_one_is_asked_for_a_longer_one() {
        let ms = Duration::from_millis;
        let [shortest, longest] = [2_000, 5_000].map(|ms| Ttl::try_from(ms).unwrap());
        let range = TtlRange::new(shortest, longest).unwrap();
        let mut lifeline = Lifeline::new(range, Drift::default());
        let mut now = Moment::from_nanos(1);
        let mut opened_after_three_seconds = || {
            lifeline.begin(Incarnation::from_random(1), now);
            let ttl = lifeline.ttl().get();
            now = now + ms(3_000);
            (ttl, lifeline.opened(now))
        };
        assert_eq!(opened_after_three_seconds(), (ms(2_000), false));
        assert_eq!(opened_after_three_seconds(), (ms(2_000), false));
        let (ttl, in_time) = opened_after_three_seconds();
        assert!(ttl > ms(4_000) && in_time, "{ttl:?}");
    }
}
