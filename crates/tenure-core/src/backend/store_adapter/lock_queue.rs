//! A waiter for a lock, on a store with [`Controls`](super::super::Controls).
//!
//! If waiters raced, a process that takes a lock in a loop would keep all others out. So a waiter takes a
//! *place*: an announcement that lasts three seconds, which it renews every second. The
//! store refuses a free lock while another place is older than the caller's.
//!
//! An acquisition costs the store more than a read. So between two renewals of its place, a waiter polls by
//! reading, and acquires only when the response shows that its turn has come.
//!
//! **Invariant:** safety does not depend on the queue, which can only refuse a grant.
//!
//! **Invariant:** a place is renewed only after the store has answered an acquisition, and said that nothing
//! but other candidates keeps this one out. So a waiter that cannot take the lock soon blocks nobody.

use super::{
    super::{ElectionState, Queueing},
    StoreAdapter, StoreOperation,
    entry::ElectionEntry,
    waiter::Position,
};
use crate::{ElectionName, Incarnation, Moment};

/// The most places of one process, because each costs the store two requests a second.
const MAX_PLACES: usize = 64;
/// A store without notifications is usually behind a pooler, where requests are not pipelined. The polls of more
/// waiters would delay all others on their connection.
const MAX_PLACES_WITHOUT_HINTS: usize = 8;

impl StoreAdapter {
    /// Sets how the next candidate of this followed election treats the queue.
    pub fn set_queueing(&mut self, election: &ElectionName, mode: Queueing, now: Moment) {
        self.set_position(election, Position::Outside, now);
        self.entry(election).waiter.set_mode(mode);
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
            StoreOperation::Acquire(request) => {
                self.entries.get(&request.election).is_some_and(|it| it.waiter.takes_turns())
            }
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

    /// Records the position that the store has reported, and passes on a place that has become free.
    pub(super) fn set_position(
        &mut self,
        election: &ElectionName,
        position: Position,
        now: Moment,
    ) {
        let Some(ElectionEntry { waiter, .. }) = self.entries.get_mut(election) else { return };
        let wanted_place = waiter.wants_place();
        waiter.set_position(position, now);
        if waiter.wants_place() && !wanted_place {
            self.lock_waiters.push_back(election.clone());
        } else if wanted_place && !waiter.wants_place() {
            let had_place = self.has_place(election);
            self.lock_waiters.retain(|waiter| waiter != election);
            if let Some(next) = self.lock_waiters.get(self.max_places() - 1).filter(|_| had_place) {
                self.timers.set(next, Some(now));
            }
        }
    }

    /// Handles the poll of a waiter with a place. Returns true if an acquisition follows at once, whose
    /// response is reported instead.
    pub(super) fn acquires_after_read(
        &mut self,
        election: &ElectionName,
        state: &ElectionState,
        now: Moment,
    ) -> bool {
        let Some(entry) = self.entries.get(election) else { return false };
        if !entry.is_polling_by_read
            || !entry.waiter.is_listed_with_place()
            || !self.has_place(election)
        {
            return false;
        }
        let may_have_turn = entry.may_have_turn(state);
        let position =
            if may_have_turn { Position::FIRST } else { Position::from_store(state.position) };
        self.set_position(election, position, now);
        if may_have_turn {
            self.entry(election).is_dirty = true;
            self.process_now(election, now);
        }
        may_have_turn
    }
}
