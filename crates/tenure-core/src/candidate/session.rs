//! A contender's session: opening, renewal and expiry.
//!
//! A session goes from `Closed` through `Opening` to `Open`, and each acknowledged renewal then moves its
//! deadline. If the deadline passes, the contender abandons the session and opens another, after a `Backoff`
//! if that keeps happening. The exception is a process that leads nothing: it may keep renewing the expired
//! session (`LocalExpiry`) for a `GracePeriod`, and so keep its queue positions.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::ttl_change::{TtlChange, TtlState};
use crate::{
    Incarnation, Moment, SessionId,
    timing::{
        Drift, RenewalMode, Ttl,
        adaptive::{TtlEstimator, TtlRange},
        holder_deadline,
    },
};

/// Maximum number of in-flight renewals that are tracked. Acknowledgements of older ones would only
/// show how slow the store is.
const MAX_PENDING_RENEWALS: usize = 32;

/// Limits the backoff between sessions that are never renewed.
const MAX_BACKOFF_DOUBLINGS: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RenewalId(pub(super) u64);

#[derive(Debug, Clone)]
enum State {
    Closed,
    Backoff { retry_at: Moment },
    Opening { session: SessionId, previous: Option<SessionId>, first_sent_at: Moment },
    Open(OpenSession),
}

#[derive(Debug, Clone, Copy)]
struct OpenSession {
    session: SessionId,
    deadline: Moment,
    next_renewal_at: Moment,
    /// When the last acknowledged renewal was sent.
    acked_sent_at: Moment,
    /// When the renewal after that one was scheduled to be sent.
    planned_renewal_at: Moment,
    local_expiry: Option<LocalExpiry>,
    /// Renew immediately instead of waiting for the next interval.
    renew_now: bool,
    grace: GracePeriod,
}

/// The lease has expired by this process's clock. The store may still have the session, so renewals
/// continue: if they fail, opening a new session would fail too.
#[derive(Debug, Clone, Copy)]
struct LocalExpiry {
    /// When the session is abandoned anyway.
    abandon_at: Option<Moment>,
}

/// How long renewals continue after local expiry, from longest to shortest. It only gets shorter, until an
/// acknowledged renewal resets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GracePeriod {
    /// Until the store reports that the session has ended.
    Unlimited,
    /// A contest (this process's state in one election) is leaving, and would have to wait for the
    /// store's response.
    OneTtl,
    /// The store has granted an election, and elects no other candidate while this session is open.
    OneRenewal,
    /// No contest is left.
    None,
}

/// What determines the renewal interval, apart from the ttl.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RenewalSchedule {
    pub(super) mode: RenewalMode,
    pub(super) has_controls: bool,
}

impl RenewalSchedule {
    fn interval(self, ttl: Ttl) -> Duration {
        self.mode.interval(ttl.for_intervals(self.has_controls))
    }
}

/// A renewal in flight, with its send time and the ttl in effect then.
type PendingRenewal = (RenewalId, Moment, Ttl);

/// The session, and until when its lease is valid locally.
#[derive(Debug, Clone)]
pub(super) struct SessionState {
    estimator: TtlEstimator,
    ttl_state: TtlState,
    drift: Drift,
    pub(super) schedule: RenewalSchedule,
    state: State,
    session_count: u32,
    /// Consecutive sessions without an acknowledged renewal, including the current one.
    unrenewed_sessions: u32,
    last_session: Option<SessionId>,
    renewal_count: u64,
    in_flight: VecDeque<PendingRenewal>,
    /// The latency of the last acknowledged renewal, until it is taken.
    last_latency: Option<Duration>,
}

impl SessionState {
    pub(super) fn new(range: TtlRange, drift: Drift) -> Self {
        let estimator = TtlEstimator::begin(range);
        Self {
            ttl_state: TtlState::new(estimator.target()),
            estimator,
            drift,
            schedule: RenewalSchedule::default(),
            state: State::Closed,
            session_count: 0,
            unrenewed_sessions: 0,
            last_session: None,
            renewal_count: 0,
            in_flight: VecDeque::new(),
            last_latency: None,
        }
    }

    /// The ttl used to compute deadlines.
    pub(super) fn ttl(&self) -> Ttl {
        self.ttl_state.effective()
    }

    pub(super) fn set_range(&mut self, range: TtlRange) {
        self.estimator.set_range(range);
    }

    pub(super) fn set_reserve(&mut self, reserve: Duration) {
        self.estimator.set_reserve(reserve);
    }

    /// Starts opening a session. Returns its id and that of the previous session.
    pub(super) fn begin(
        &mut self,
        process: Incarnation,
        now: Moment,
    ) -> (SessionId, Option<SessionId>) {
        debug_assert!(
            matches!(self.state, State::Closed | State::Backoff { .. }),
            "the previous session is abandoned before the next one opens"
        );
        self.session_count += 1;
        let session = SessionId { process, number: self.session_count };
        let previous = self.last_session.replace(session);
        self.state = State::Opening { session, previous, first_sent_at: now };
        self.in_flight.clear();
        self.ttl_state = TtlState::new(self.estimator.target());
        (session, previous)
    }

    /// The store opened the session. Returns false if that took so long that the lease has expired,
    /// or so little is left that a new session is better.
    pub(super) fn on_opened(&mut self, now: Moment) -> bool {
        let State::Opening { session, first_sent_at, .. } = self.state else {
            debug_assert!(false, "only the request that opens a session is answered here");
            return false;
        };
        self.unrenewed_sessions += 1;
        let deadline = holder_deadline(first_sent_at, self.ttl(), self.drift);
        let acked_sent_at = first_sent_at;
        let next_renewal_at = now;
        let planned_renewal_at = now;
        let local_expiry = None;
        let renew_now = false;
        self.state = State::Open(OpenSession {
            session,
            deadline,
            next_renewal_at,
            acked_sent_at,
            planned_renewal_at,
            local_expiry,
            renew_now,
            grace: GracePeriod::Unlimited,
        });
        let is_in_time = deadline > now;
        if !is_in_time && self.unrenewed_sessions > 1 {
            // One late response may be an outage. Two mean that the store is always this slow, and
            // a shorter lease would never start.
            self.estimator.record_expiry(now.since(first_sent_at));
        }
        // If the request had to wait for the store, a tenure that starts on the rest of this lease could
        // expire before the first renewal is acknowledged. So replace such a session, but only once: the
        // store may always be this slow.
        let is_mostly_spent = now.since(first_sent_at) > self.ttl().get() / 2;
        is_in_time && (!is_mostly_spent || self.unrenewed_sessions > 1)
    }

    /// Takes over a session that another contender opened. The lease is not valid until a renewal
    /// is acknowledged, which may take up to one ttl.
    pub(super) fn resume(&mut self, session: SessionId, now: Moment) {
        (self.session_count, self.last_session) = (session.number, Some(session));
        self.state = State::Open(OpenSession {
            session,
            deadline: now,
            next_renewal_at: now,
            acked_sent_at: now,
            planned_renewal_at: now,
            local_expiry: Some(LocalExpiry { abandon_at: None }),
            renew_now: false,
            grace: GracePeriod::OneTtl,
        });
    }

    /// The store refused to open the session, so the previous one is still the last that was open.
    pub(super) fn retry_later(&mut self, now: Moment) {
        debug_assert!(self.is_opening(), "only a session that is opening can be refused");
        if let State::Opening { previous, .. } = self.state {
            self.last_session = previous;
        }
        self.state = State::Backoff { retry_at: now + self.schedule.interval(self.ttl()) };
    }

    /// Returns whether a new session may be opened now. If recent sessions expired before their
    /// first renewal, schedules it with backoff instead, so that a thousand processes do not all
    /// retry at once against an overloaded store.
    pub(super) fn try_begin(&mut self, process: Incarnation, now: Moment) -> bool {
        // Back off from the third such session in a row, for at most 2, 4, 8 and then 16 renewal intervals.
        let Some(doublings) = self.unrenewed_sessions.checked_sub(3) else { return true };
        let max_backoff =
            self.schedule.interval(self.ttl()) * (2 << doublings.min(MAX_BACKOFF_DOUBLINGS));
        // Jitter: each process picks one of 1024 points in the second half of `max_backoff`.
        let jitter = process.get().rotate_left(self.session_count) % 1024;
        let backoff = max_backoff / 2 + max_backoff / 2048 * u32::try_from(jitter).unwrap_or(0);
        self.state = State::Backoff { retry_at: now + backoff };
        false
    }

    pub(super) fn is_retry_due(&self, now: Moment) -> bool {
        matches!(self.state, State::Backoff { retry_at } if retry_at <= now)
    }

    /// Handles a renewal's acknowledgement. Returns true if it recovers the session from local
    /// expiry.
    pub(super) fn on_renewal_ack(&mut self, renewal: RenewalId, now: Moment) -> bool {
        let Some(index) = self.in_flight.iter().position(|(id, ..)| *id == renewal) else {
            return false;
        };
        let (_, sent_at, sent_ttl) = self.in_flight[index];
        self.in_flight.drain(..=index);
        let State::Open(open) = &mut self.state else {
            debug_assert!(false, "renewals are in flight only while the session is open");
            return false;
        };
        // An expired lease stays lost whatever arrives later, unless nothing was led under it.
        if open.deadline <= now && open.local_expiry.is_none() {
            return false;
        }
        // Use the smaller of the ttl at send time and the current one.
        let ttl = sent_ttl.min(self.ttl_state.effective());
        let deadline = holder_deadline(sent_at, ttl, self.drift);
        debug_assert!(deadline <= sent_at + sent_ttl.get(), "a lease counts from its send time");
        if deadline.max(open.deadline) <= now {
            self.estimator.record_expiry(now.since(sent_at));
            return false;
        }
        self.unrenewed_sessions = 0;
        open.deadline = open.deadline.max(deadline);
        open.grace = GracePeriod::Unlimited;
        let local_expiry = open.local_expiry.take();
        self.last_latency = Some(now.since(sent_at));
        // A local expiry was already measured when it began.
        let overdue = if local_expiry.is_some() {
            Duration::ZERO
        } else {
            now.since(open.planned_renewal_at)
        };
        self.estimator.record_ack(now.since(sent_at), overdue);
        open.acked_sent_at = open.acked_sent_at.max(sent_at);
        open.planned_renewal_at = open.acked_sent_at + self.schedule.interval(sent_ttl);
        self.assert_deadline_is_covered();
        self.renew_after_slow_write(now);
        local_expiry.is_some()
    }

    /// Asserts that the store holds the lease at least until the local deadline, whether or not it
    /// has applied a pending ttl change.
    fn assert_deadline_is_covered(&self) {
        let State::Open(open) = &self.state else { return };
        debug_assert!(
            open.deadline
                <= holder_deadline(open.acked_sent_at, self.ttl_state.guaranteed(), self.drift),
            "the deadline is covered by an acknowledged renewal and a ttl that the store grants"
        );
    }

    /// Keeps renewing an expired session under which nothing was led.
    pub(super) fn keep_after_expiry(&mut self) {
        debug_assert!(self.validity().is_some(), "only an open session can expire");
        if let State::Open(open) = &mut self.state {
            open.local_expiry = Some(LocalExpiry { abandon_at: None });
        }
    }

    pub(super) fn is_expired_locally(&self) -> bool {
        matches!(&self.state, State::Open(OpenSession { local_expiry: Some(_), .. }))
    }

    /// Whether a locally expired session may still be kept.
    pub(super) fn within_grace_period(&mut self, now: Moment) -> bool {
        debug_assert!(self.is_expired_locally(), "the grace period starts with the local expiry");
        let ttl = self.ttl();
        let State::Open(OpenSession { local_expiry: Some(expiry), grace, .. }) = &mut self.state
        else {
            return false;
        };
        let remaining = match grace {
            GracePeriod::Unlimited => return true,
            GracePeriod::OneTtl => ttl.get(),
            GracePeriod::OneRenewal => self.schedule.interval(ttl),
            GracePeriod::None => return false,
        };
        let abandon_at =
            expiry.abandon_at.map_or(now + remaining, |abandon_at| abandon_at.min(now + remaining));
        expiry.abandon_at = Some(abandon_at);
        now < abandon_at
    }

    /// Shortens the grace period after local expiry, and if it changed, renews immediately.
    pub(super) fn limit_grace_period(&mut self, grace: GracePeriod) {
        debug_assert!(self.validity().is_some(), "only an open session has a grace period");
        if let State::Open(open) = &mut self.state {
            open.renew_now |= grace > open.grace;
            open.grace = grace.max(open.grace);
        }
    }

    /// Called when a write has completed. Sequential renewals that were sent during a slow write
    /// have conflicted with it, so waiting for the next interval would waste part of the lease.
    pub(super) fn renew_after_slow_write(&mut self, now: Moment) {
        let slow_after = self.schedule.interval(self.ttl()) * 2;
        if let State::Open(open) = &mut self.state
            && self.schedule.mode == RenewalMode::Sequential
            && now.since(open.acked_sent_at) >= slow_after
        {
            open.next_renewal_at = open.next_renewal_at.min(now);
        }
    }

    pub(super) fn take_latency(&mut self) -> Option<Duration> {
        self.last_latency.take()
    }

    pub(super) fn take_due_renewal(&mut self, now: Moment) -> Option<(SessionId, RenewalId)> {
        let ttl = self.ttl();
        let State::Open(open) = &mut self.state else { return None };
        let is_due = core::mem::take(&mut open.renew_now) || now >= open.next_renewal_at;
        if !is_due {
            return None;
        }
        open.next_renewal_at = now + self.schedule.interval(ttl);
        self.renewal_count += 1;
        let renewal = RenewalId(self.renewal_count);
        if self.in_flight.len() >= MAX_PENDING_RENEWALS {
            self.in_flight.pop_front();
        }
        self.in_flight.push_back((renewal, now, ttl));
        Some((open.session, renewal))
    }

    /// Records how late this process woke up and, if the lease has expired, how long it lasted.
    pub(super) fn record_delays(&mut self, now: Moment) {
        let State::Open(open) = &self.state else { return };
        let expired_locally = open.local_expiry.is_some();
        let due_at = if expired_locally {
            open.next_renewal_at
        } else {
            open.next_renewal_at.min(open.deadline)
        };
        let wake_delay = now.since(due_at);
        let has_expired = open.deadline <= now && !expired_locally;
        let expired_lease = has_expired.then(|| open.deadline.since(open.acked_sent_at));
        self.estimator.record_wake_delay(wake_delay);
        if let Some(lease_duration) = expired_lease {
            self.estimator.record_expiry(lease_duration);
        }
    }

    /// The request to send, if the ttl should change now.
    pub(super) fn ttl_change(&mut self, now: Moment) -> Option<(SessionId, TtlChange)> {
        let State::Open(open) = &mut self.state else { return None };
        if open.deadline <= now && open.local_expiry.is_none() {
            return None;
        }
        let OpenSession { deadline, acked_sent_at, .. } = *open;
        let drift = self.drift;
        // Whether the current deadline would also be valid with the shorter ttl.
        let is_covered = |ttl| deadline <= holder_deadline(acked_sent_at, ttl, drift);
        let ttl_change = self.ttl_state.next(self.estimator.target(), is_covered);
        // A shorter lease is renewed sooner.
        open.next_renewal_at =
            open.next_renewal_at.min(now + self.schedule.interval(self.ttl_state.effective()));
        let session = open.session;
        self.assert_deadline_is_covered();
        Some((session, ttl_change?))
    }

    /// Handles the response to [`SessionState::ttl_change`].
    pub(super) fn on_ttl_change_response(&mut self, accepted: bool) {
        self.ttl_state.on_response(accepted);
        self.assert_deadline_is_covered();
    }

    pub(super) fn has_expired(&self, now: Moment) -> bool {
        matches!(&self.state, State::Open(open) if open.deadline <= now)
    }

    pub(super) fn reset(&mut self) {
        self.state = State::Closed;
        self.in_flight.clear();
    }

    /// Abandons the session. Returns its id if there is one to close.
    pub(super) fn abandon(&mut self) -> Option<SessionId> {
        let session = match self.state {
            State::Closed | State::Backoff { .. } => None,
            State::Opening { session, .. } | State::Open(OpenSession { session, .. }) => {
                Some(session)
            }
        };
        self.reset();
        session
    }

    pub(super) fn is_opening(&self) -> bool {
        matches!(self.state, State::Opening { .. })
    }

    pub(super) fn is_current(&self, id: SessionId) -> bool {
        match self.state {
            State::Closed | State::Backoff { .. } => false,
            State::Opening { session, .. } | State::Open(OpenSession { session, .. }) => {
                session == id
            }
        }
    }

    pub(super) fn open_session_id(&self) -> Option<SessionId> {
        self.validity().map(|(session, _)| session)
    }

    pub(super) fn validity(&self) -> Option<(SessionId, Moment)> {
        match self.state {
            State::Open(OpenSession { session, deadline, .. }) => Some((session, deadline)),
            State::Closed | State::Backoff { .. } | State::Opening { .. } => None,
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        match self.state {
            State::Open(OpenSession {
                deadline, next_renewal_at, local_expiry, renew_now, ..
            }) => Some(match local_expiry {
                None => deadline.min(next_renewal_at),
                // This deadline has passed, so the caller ticks at once.
                Some(_) if renew_now => deadline,
                Some(LocalExpiry { abandon_at }) => {
                    abandon_at.map_or(next_renewal_at, |abandon_at| abandon_at.min(next_renewal_at))
                }
            }),
            State::Backoff { retry_at } => Some(retry_at),
            State::Closed | State::Opening { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_opens_with_less_than_half_its_lease_is_replaced_once() {
        let mut state = SessionState::new(Ttl::try_from(1_000).unwrap().into(), Drift::default());
        let mut now = Moment::from_nanos(1);
        let mut is_kept = || {
            state.abandon();
            state.begin(Incarnation::from_random(1), now);
            now = now + Duration::from_millis(900);
            state.on_opened(now)
        };
        assert!(!is_kept());
        assert!(is_kept(), "a store that is always this slow can still be used");
    }

    #[test]
    fn ttl_grows_if_opening_takes_longer_than_the_ttl() {
        let ms = Duration::from_millis;
        let [min, max] = [2_000, 5_000].map(|ms| Ttl::try_from(ms).unwrap());
        let range = TtlRange::new(min, max).unwrap();
        let mut state = SessionState::new(range, Drift::default());
        let mut now = Moment::from_nanos(1);
        let mut opened_after_three_seconds = || {
            state.abandon();
            state.begin(Incarnation::from_random(1), now);
            let ttl = state.ttl().get();
            now = now + ms(3_000);
            (ttl, state.on_opened(now))
        };
        assert_eq!(opened_after_three_seconds(), (ms(2_000), false));
        assert_eq!(opened_after_three_seconds(), (ms(2_000), false));
        let (ttl, is_in_time) = opened_after_three_seconds();
        assert!(ttl > ms(4_000) && is_in_time, "{ttl:?}");
    }
}
