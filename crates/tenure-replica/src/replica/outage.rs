//! Records quorum outages for the history. This is best effort: no decision depends on it.
//!
//! Nothing can be logged during an outage, so the quorum leader works it out afterwards:
//!
//! 1. Every node notes when it last knew that the quorum worked (`track_availability`).
//! 2. A node that is elected, or wakes from a stall as leader, measures the gap (`end_outage`).
//! 3. Once it has applied an entry of its own term, it proposes the outage (`record_outage`).
//!
//! **Invariant:** an outage enters the log before the writes that waited for its end, so that the
//! ledger knows why their tenures ended.

use core::time::Duration;
use tenure_core::{
    Moment, WallTime,
    ledger::{Command, Outage},
};

use super::{Now, Replica};

/// A shorter time without a quorum is an ordinary election.
const MIN_OUTAGE: Duration = Duration::from_secs(2);

/// When this node last knew that the quorum worked.
#[derive(Debug, Default)]
pub(super) struct Availability {
    confirmed_at: Option<Moment>,
    /// The start and end of the latest long gap in contact. A node that was frozen reads old frames
    /// when it wakes, which advance `confirmed_at` although the quorum may still be down. So the gap
    /// is kept until contact has lasted for `min_outage`.
    silence: Option<(Moment, Moment)>,
    /// The value of [`Replica::last_available`] that the previous process saved.
    before_restart: WallTime,
}

impl Replica {
    /// How often to save [`Replica::last_available`].
    pub const AVAILABILITY_SAVE_INTERVAL: Duration = Duration::from_secs(2);

    /// When this node last knew that the quorum worked. Renewals are not logged, so pass this to
    /// [`Replica::restore_last_available`] after a restart, or the outage counts from the last entry.
    #[must_use]
    pub fn last_available(&self, now: Now) -> WallTime {
        let Availability { confirmed_at, before_restart, .. } = self.availability;
        confirmed_at.map_or(before_restart, |at| now.wall.before(now.moment.since(at)))
    }

    /// See [`Replica::last_available`].
    pub fn restore_last_available(&mut self, at: WallTime) {
        self.availability.before_restart = at;
    }

    fn min_outage(&self) -> Duration {
        MIN_OUTAGE.max(2 * self.config.election_timeout)
    }

    pub(super) fn track_availability(&mut self, now: Moment) {
        let Some(at) = self.last_quorum_contact(now).max(self.contact.follower_contact()) else {
            return;
        };
        let min_outage = self.min_outage();
        let Availability { confirmed_at, silence, .. } = &mut self.availability;
        if let Some(previous) = confirmed_at.filter(|previous| at.since(*previous) >= min_outage) {
            *silence = Some((silence.map_or(previous, |(start, _)| start), at));
        }
        silence.take_if(|(_, end)| at.since(*end) >= min_outage);
        *confirmed_at = (*confirmed_at).max(Some(at));
    }

    /// Called on the quorum leader when it is elected, or has been stalled.
    pub(super) fn end_outage(&mut self, now: Now) {
        let Availability { confirmed_at, silence, .. } = self.availability;
        let elapsed =
            silence.map(|(start, _)| start).or(confirmed_at).map(|at| now.moment.since(at));
        // `None` means no contact since this process started. The outage then counts from the last
        // log entry, and `record_outage` may move its start later.
        let is_outage = elapsed.is_none_or(|elapsed| elapsed >= self.min_outage());
        let Some(leader_state) = &mut self.leader_state else { return };
        leader_state.available_since = now.wall;
        if is_outage && leader_state.outage.is_none() {
            let since = elapsed.map_or_else(WallTime::default, |elapsed| now.wall.before(elapsed));
            let since = since.max(self.ledger.last_timestamp());
            leader_state.outage = Some(Outage { since, until: now.wall });
        }
    }

    pub(super) fn record_outage(&mut self, now: Now) {
        let Some(leader_state) =
            self.leader_state.as_mut().filter(|leader_state| leader_state.has_applied_own_term)
        else {
            return;
        };
        // Without sessions, the outage has affected no tenure, so discard it.
        leader_state.outage.take_if(|_| self.ledger.sessions().next().is_none());
        // A cluster that went down right after bootstrap has to raise its version first.
        let is_supported = |outage: &mut Outage| {
            Command::RecordOutage(*outage).min_version() <= self.ledger.version()
        };
        if let Some(Outage { since, until }) = leader_state.outage.take_if(is_supported) {
            // Ignore a saved time that is after the outage: the clock has been set back.
            let restored = Some(self.availability.before_restart).filter(|at| *at < until);
            // The time is only saved periodically, so the quorum may have worked for one more
            // interval, and leaders keep working for most of a lease. Start the outage one interval
            // later, but take off at most half of it, or a short one would not be recorded at all.
            let save_lag = |at: WallTime| Self::AVAILABILITY_SAVE_INTERVAL.min(until.since(at) / 2);
            let since = since.max(restored.map(|at| at.after(save_lag(at))).unwrap_or_default());
            if since < until {
                self.propose(None, now.wall, Command::RecordOutage(Outage { since, until }));
            }
        }
    }
}
