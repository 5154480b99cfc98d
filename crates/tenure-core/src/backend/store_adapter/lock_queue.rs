//! A waiter for a lock, on a store with [`Controls`](super::super::Controls).
//!
//! If waiters raced, a process that takes a lock in a loop would keep all others out. So a waiter takes a
//! *place*: an announcement that lasts [`Announcement::PLACE_LIFETIME`], which it renews every second. The
//! store refuses a free lock while another place is older than the caller's.
//!
//! An acquisition costs the store more than a read. So between two renewals of its place, a waiter polls by
//! reading, and acquires only when the response shows that its turn has come.
//!
//! **Invariant:** safety does not depend on the queue, which can only refuse a grant.
//!
//! **Invariant:** a place is renewed only after the store has answered an acquisition, and said that nothing
//! but other candidates keeps this one out. So a waiter that cannot take the lock soon blocks nobody.

use core::time::Duration;

use super::{
    super::{Announcement, ElectionState, Queueing},
    StoreAdapter, StoreOperation,
    entry::ElectionEntry,
};
use crate::{ElectionName, Incarnation, Moment};

/// A third of a place's lifetime, so that the place survives one lost renewal. This is also the longest time
/// between two polls.
pub(super) const PLACE_RENEW_INTERVAL: Duration =
    Announcement::PLACE_LIFETIME.checked_div(3).unwrap();
/// The least time that a holder needs for its turn: about two requests to a nearby store.
const MIN_TURN: Duration = Duration::from_millis(5);
/// The most places of one process, because each costs the store two requests a second.
const MAX_PLACES: usize = 64;
/// A store without notifications is usually behind a pooler, where requests are not pipelined. The polls of more
/// waiters would delay all others on their connection.
const MAX_PLACES_WITHOUT_HINTS: usize = 8;

/// What an election's candidate knows of the queue.
#[derive(Debug, Default)]
pub(super) struct QueueState {
    mode: Queueing,
    /// The position that the store last reported. `None` if the candidate does not wait, or if something
    /// other than the queue keeps it out.
    position: Option<u32>,
    /// When the wait began, or the lock last changed hands.
    pub(super) changed_at: Moment,
}

impl QueueState {
    /// Whether the store refuses this candidate only because others hold the lock, or go first.
    pub(super) fn is_behind_others(&self) -> bool {
        self.position.is_some()
    }

    pub(super) fn is_first(&self) -> bool {
        self.position == Some(1)
    }

    fn wants_place(&self) -> bool {
        self.mode == Queueing::Join && self.position.is_some()
    }

    /// Frequent polls load the store, and rare ones leave a released lock unused. So the delay follows the
    /// length of a turn: if the lock has been held for 400 ms, the first waiter polls after 100 ms, and the
    /// third after 300 ms.
    pub(super) fn poll_delay(&self, now: Moment) -> Duration {
        (now.since(self.changed_at) / 4).max(MIN_TURN).saturating_mul(self.position.unwrap_or(1))
    }

    /// All waiters are notified of a release at once, but only the first has to act at once.
    pub(super) fn delay_after_hint(&self) -> Duration {
        MIN_TURN.saturating_mul(self.position.unwrap_or(1) - 1)
    }
}

impl ElectionEntry {
    /// Whether a waiter should follow up this result of a read with an acquisition.
    ///
    /// A read does not show whom a handover names, so any waiter tries if it sees the same vacancy twice.
    fn may_have_turn(&self, state: &ElectionState) -> bool {
        match &state.holder {
            Some((holder, _)) => self
                .candidacy
                .acquire
                .as_ref()
                .is_some_and(|it| it.session.process == holder.process),
            None if state.position == 1 => true,
            None => self
                .reports
                .last_state()
                .is_some_and(|last| last.holder.is_none() && last.revision == state.revision),
        }
    }
}

impl StoreAdapter {
    /// Sets how the next candidate of this followed election treats the queue.
    pub fn set_queueing(&mut self, election: &ElectionName, mode: Queueing, now: Moment) {
        self.set_position(election, None, now);
        self.entry(election).queue.mode = mode;
    }

    /// Says whether the store reports a release by itself.
    pub fn set_notified(&mut self, is_notified: bool) {
        self.is_notified = is_notified;
    }

    fn max_places(&self) -> usize {
        if self.is_notified { MAX_PLACES } else { MAX_PLACES_WITHOUT_HINTS }
    }

    /// This process, if the operation must consider its place: the caller then runs it with
    /// [`Controls::acquire_in_turn`](super::super::Controls::acquire_in_turn) or
    /// [`Controls::look_in_turn`](super::super::Controls::look_in_turn).
    #[must_use]
    pub fn waiter_of(&self, operation: &StoreOperation) -> Option<Incarnation> {
        let is_in_turn = match operation {
            StoreOperation::Acquire(request) => self
                .entries
                .get(&request.election)
                .is_some_and(|it| it.queue.mode != Queueing::Ignore),
            StoreOperation::Look(elections) => elections.iter().any(|it| self.has_place(it)),
            _ => false,
        };
        self.session_id().map(|session| session.process).filter(|_| is_in_turn)
    }

    /// Whether this waiter has a place in its lock's queue. Only the oldest `max_places` waiters of this
    /// process do. The others get one as those leave.
    pub(super) fn has_place(&self, election: &ElectionName) -> bool {
        self.lock_waiters.iter().take(self.max_places()).any(|waiter| waiter == election)
    }

    /// Records the position that the store has reported, or `None` if the candidate stops waiting.
    pub(super) fn set_position(
        &mut self,
        election: &ElectionName,
        position: Option<u32>,
        now: Moment,
    ) {
        let Some(ElectionEntry { queue, .. }) = self.entries.get_mut(election) else { return };
        let wanted_place = queue.wants_place();
        queue.position = position.filter(|_| queue.mode != Queueing::Ignore);
        if queue.wants_place() && !wanted_place {
            queue.changed_at = now;
            self.lock_waiters.push_back(election.clone());
        } else if wanted_place && !queue.wants_place() {
            let had_place = self.has_place(election);
            self.lock_waiters.retain(|waiter| waiter != election);
            if let Some(next) = self.lock_waiters.get(self.max_places() - 1).filter(|_| had_place) {
                self.timers.set(next, Some(now));
            }
        }
    }

    /// Handles the poll of a waiter with a place. Returns true if an acquisition follows at once.
    ///
    /// The state is then not reported. It would say that the lock is free, and a caller that gives up at that
    /// moment would blame the store, although the lock was busy for its whole wait.
    pub(super) fn acquires_after_read(
        &mut self,
        election: &ElectionName,
        state: &ElectionState,
        now: Moment,
    ) -> bool {
        let Some(entry) = self.entries.get(election) else { return false };
        if !entry.is_polling_by_read || !entry.is_listed_with_place() || !self.has_place(election) {
            return false;
        }
        let may_have_turn = entry.may_have_turn(state);
        self.set_position(election, Some(if may_have_turn { 1 } else { state.position }), now);
        if may_have_turn {
            self.entry(election).is_dirty = true;
            self.process_now(election, now);
        }
        may_have_turn
    }
}
