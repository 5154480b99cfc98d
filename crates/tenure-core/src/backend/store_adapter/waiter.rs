//! A candidate that waits for one election: its entry in the store's list of standbys, its position in the
//! queue for a lock, when it polls, and what keeps it out.

use alloc::string::ToString;
use core::time::Duration;

use super::{
    super::{
        AcquireRequest, Announcement, AnnouncementKind, ElectionState, Obstacle, Queueing,
        StoreError,
    },
    StoreResponse,
};
use crate::Moment;

/// A third of a place's lifetime, so that the place survives one lost renewal. This is also the longest time
/// between two polls.
const PLACE_RENEW_INTERVAL: Duration = Announcement::PLACE_LIFETIME.checked_div(3).unwrap();
/// A standby announces itself with its first poll after this time.
const STANDBY_RENEW_INTERVAL: Duration = Duration::from_secs(25);
/// The least time that a holder needs for its turn: about two requests to a nearby store.
const MIN_TURN: Duration = Duration::from_millis(5);

/// Where a candidate stands in the queue for a lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Position {
    /// It does not wait, or something other than the queue keeps it out.
    #[default]
    Outside,
    /// The store refuses it only because of the holder, and this many other waiters.
    Queued { ahead: u32 },
}

impl Position {
    pub(super) const FIRST: Self = Self::Queued { ahead: 0 };

    /// From the store's number, which starts at 1.
    pub(super) fn from_store(number: u32) -> Self {
        Self::Queued { ahead: number.saturating_sub(1) }
    }

    fn ahead(self) -> u32 {
        match self {
            Self::Outside => 0,
            Self::Queued { ahead } => ahead,
        }
    }
}

/// The candidate that the store lists as a standby.
#[derive(Debug)]
struct Listing {
    request: AcquireRequest,
    is_place: bool,
    renew_at: Moment,
}

#[derive(Debug, Default)]
pub(super) struct Waiter {
    mode: Queueing,
    position: Position,
    /// When the wait began, or the lock last changed hands.
    changed_at: Moment,
    listing: Option<Listing>,
    obstacle: Obstacle,
}

impl Waiter {
    pub(super) fn set_mode(&mut self, mode: Queueing) {
        self.mode = mode;
    }

    /// Whether the store must let earlier waiters go first.
    pub(super) fn takes_turns(&self) -> bool {
        self.mode != Queueing::Ignore
    }

    pub(super) fn set_position(&mut self, position: Position, now: Moment) {
        let wanted_place = self.wants_place();
        self.position = if self.takes_turns() { position } else { Position::Outside };
        if self.wants_place() && !wanted_place {
            self.changed_at = now;
        }
    }

    fn is_queued(&self) -> bool {
        self.position != Position::Outside
    }

    pub(super) fn is_first(&self) -> bool {
        self.position == Position::FIRST
    }

    pub(super) fn wants_place(&self) -> bool {
        self.mode == Queueing::Join && self.is_queued()
    }

    pub(super) fn on_lock_changed(&mut self, now: Moment) {
        self.changed_at = now;
    }

    /// The delay of a listed waiter that has a place, or is about to take one.
    ///
    /// Frequent polls load the store, and rare ones leave a released lock unused. So the delay follows the
    /// length of a turn: if the lock has been held for 400 ms, the first waiter polls after 100 ms, and the
    /// third after 300 ms. One that expects a notification polls only to renew its place.
    pub(super) fn poll_delay(&self, expects_notification: bool, now: Moment) -> Duration {
        let place = self.listing.as_ref().filter(|listing| listing.is_place);
        let renews_in = place.map_or(Duration::ZERO, |place| place.renew_at.since(now));
        if expects_notification {
            return renews_in;
        }
        let turn = (now.since(self.changed_at) / 4).max(MIN_TURN);
        turn.saturating_mul(self.position.ahead() + 1).min(renews_in)
    }

    /// All waiters are notified of a release at once, but only the first has to act at once.
    pub(super) fn delay_after_hint(&self) -> Duration {
        MIN_TURN.saturating_mul(self.position.ahead())
    }

    pub(super) fn on_campaign(&mut self) {
        self.obstacle = Obstacle::NoResponse;
    }

    /// After a handover, the candidate lets others go first without asking the store.
    pub(super) fn on_deferred(&mut self) -> Option<Obstacle> {
        self.set_obstacle(Obstacle::Vacant)
    }

    /// Returns the obstacle if this result of an acquisition changes it. The position must be up to date.
    pub(super) fn on_not_acquired(
        &mut self,
        result: &Result<StoreResponse, StoreError>,
    ) -> Option<Obstacle> {
        self.set_obstacle(match result {
            Err(error) => Self::obstacle_of(error),
            Ok(response) if response.state()?.holder.is_some() => Obstacle::Held,
            Ok(StoreResponse::Blocked(_, obstacle)) => obstacle.clone(),
            Ok(_) if self.is_queued() => Obstacle::KeptForOthers,
            Ok(_) => Obstacle::Vacant,
        })
    }

    /// Returns the obstacle if this result of a read changes it.
    ///
    /// A busy lock is free for a moment between any two holders, and a read does not show why a lock stays
    /// free. Nor does it show whether the store would write. So only an acquisition decides those.
    pub(super) fn on_read(
        &mut self,
        result: Result<&ElectionState, &StoreError>,
    ) -> Option<Obstacle> {
        match result {
            _ if matches!(self.obstacle, Obstacle::NoResponse | Obstacle::Refused(_)) => None,
            Err(error) => self.set_obstacle(Self::obstacle_of(error)),
            Ok(state) if state.holder.is_some() => self.set_obstacle(Obstacle::Held),
            Ok(state) if self.is_queued() && state.position > 1 => {
                self.set_obstacle(Obstacle::KeptForOthers)
            }
            Ok(_) => None,
        }
    }

    fn obstacle_of(error: &StoreError) -> Obstacle {
        match error {
            StoreError::Refused { why } => Obstacle::Refused(why.clone()),
            error => Obstacle::Outage(error.to_string()),
        }
    }

    fn set_obstacle(&mut self, obstacle: Obstacle) -> Option<Obstacle> {
        (core::mem::replace(&mut self.obstacle, obstacle.clone()) != obstacle).then_some(obstacle)
    }

    pub(super) fn is_listed(&self) -> bool {
        self.listing.is_some()
    }

    pub(super) fn is_listed_with_place(&self) -> bool {
        self.listing.as_ref().is_some_and(|listing| listing.is_place)
    }

    pub(super) fn is_announcement_due(&self, has_place: bool, now: Moment) -> bool {
        self.listing.as_ref().is_none_or(|it| it.renew_at <= now || it.is_place != has_place)
    }

    /// Takes or renews the entry in the list, if that is due.
    pub(super) fn announce(
        &mut self,
        request: AcquireRequest,
        kind: AnnouncementKind,
        now: Moment,
    ) -> Option<Announcement> {
        let is_place = kind == AnnouncementKind::Place;
        if !self.is_announcement_due(is_place, now) {
            return None;
        }
        let renew_at = now + if is_place { PLACE_RENEW_INTERVAL } else { STANDBY_RENEW_INTERVAL };
        self.listing = Some(Listing { request: request.clone(), is_place, renew_at });
        Some(Announcement { request, kind })
    }

    pub(super) fn withdraw_place(&mut self) -> Option<Announcement> {
        self.is_listed_with_place().then(|| self.withdraw_unless(None)).flatten()
    }

    /// Removes the entry from the list, unless it is that of the candidate which still waits.
    pub(super) fn withdraw_unless(
        &mut self,
        waiting: Option<&AcquireRequest>,
    ) -> Option<Announcement> {
        let Listing { request, .. } = self.listing.take_if(|it| Some(&it.request) != waiting)?;
        Some(Announcement { request, kind: AnnouncementKind::Withdrawal })
    }
}
