//! A waiting candidate on a store with [`Controls`](super::super::Controls). It announces itself and polls.
//! While the process holds no lease, its polls stand in for renewals. `lock_queue.rs` adds the rules for a
//! lock.

use core::time::Duration;

use super::{
    super::{Announcement, AnnouncementKind},
    StoreAdapter,
    entry::ElectionEntry,
    waiter::Position,
};
use crate::{ElectionName, Moment, timing::Ttl};

/// With more elections than this, standbys and observers poll together.
const MAX_SEPARATE_POLLS: usize = 16;

impl StoreAdapter {
    /// For a store with [`Controls`](super::super::Controls). Its caller must drain
    /// [`StoreAdapter::poll_announcement`], and report to [`StoreAdapter::on_request`].
    #[must_use]
    pub fn with_controls(self) -> Self {
        let poll_interval = self.poll_interval.min(Ttl::MAX.for_intervals(true).get() / 2);
        Self { policy: self.policy.with_controls(), poll_interval, ..self }
    }

    /// Returns the next announcement. Send it before the effects and without retries, and then call
    /// [`StoreAdapter::on_announced`].
    pub fn poll_announcement(&mut self) -> Option<Announcement> {
        self.announcements.start_next()
    }

    /// Handles the end of an election's announcement, whether or not it has succeeded.
    pub fn on_announced(&mut self, election: &ElectionName, now: Moment) {
        self.announcements.on_done(election);
        let deferred = self.entries.get_mut(election).and_then(|entry| entry.deferred_end.take());
        if let Some((acquire, response)) = deferred {
            self.on_end_result(acquire, Ok(response), now);
        }
    }

    /// Whether a renewal without tenures can be skipped, because the next poll stands in for it. That poll is
    /// due within half a lease. In case it is late, a real renewal must go out by five eighths of the lease.
    pub(super) fn may_skip_renewal(&self, ttl: Ttl) -> bool {
        let ttl = ttl.for_intervals(true);
        // The age of the lease at the next renewal: one interval for each pending renewal, one for this one,
        // and one until the next.
        let intervals = u32::try_from(self.renewals.pending_count() + 2).unwrap_or(u32::MAX);
        self.policy.has_standbys && ttl.renew_interval() * intervals <= ttl.get() * 5 / 8
    }

    /// Whether this standby or observer polls together with the others, because reads that are due together
    /// are one request.
    fn polls_together(&self, entry: &ElectionEntry) -> bool {
        let is_observer = self.policy.has_standbys && entry.candidacy.acquire.is_none();
        (entry.waiter.is_listed() || is_observer) && self.entries.len() > MAX_SEPARATE_POLLS
    }

    /// The longest time until the next poll.
    pub(super) fn poll_delay(&self, election: &ElectionName, now: Moment) -> Duration {
        let interval = self.poll_interval;
        match self.entries.get(election) {
            Some(entry) if entry.waiter.is_listed() && self.has_place(election) => {
                // Only a holder notifies. Nobody does when a waiter leaves, for which a free lock was kept.
                let expects_notification = self.is_notified && entry.is_held_by_other_process();
                entry.waiter.poll_delay(expects_notification, now).min(interval)
            }
            // Polls are aligned to a quarter of their interval, so that they are due together.
            Some(entry) if self.polls_together(entry) => {
                let step = u64::try_from(interval.as_nanos() / 4).unwrap_or(u64::MAX);
                interval.saturating_sub(Duration::from_nanos(now.as_nanos() % step))
            }
            _ => interval,
        }
    }

    /// Whether the next poll can be a read, which is cheaper, because an acquisition would be refused.
    ///
    /// If the store's clock is set back, a lease lasts too long, and only an acquisition shortens it. So a
    /// standby still sends one before each announcement.
    pub(super) fn may_poll_by_reading(&self, election: &ElectionName, now: Moment) -> bool {
        let Some(entry) = self.entries.get(election) else { return false };
        let has_place = self.has_place(election);
        let expects_refusal = if has_place {
            !(entry.is_dirty && entry.waiter.is_first())
        } else {
            self.polls_together(entry) && entry.is_held_by_other_process() && !entry.is_dirty
        };
        expects_refusal
            && entry.candidacy.pending_campaign.is_none()
            && !entry.waiter.is_announcement_due(has_place, now)
    }

    /// Lists this process as a standby while it waits, and removes it once it leads or leaves.
    pub(super) fn update_announcement(&mut self, election: &ElectionName, now: Moment) {
        let Some(entry) = self.entries.get_mut(election) else { return };
        let is_waiting = self.policy.has_standbys && entry.is_waiting();
        let waiting = entry.candidacy.acquire.clone().filter(|_| is_waiting);
        if let Some(withdrawal) = entry.waiter.withdraw_unless(waiting.as_ref()) {
            self.announcements.push(withdrawal);
        }
        let Some(request) = waiting else {
            return self.set_position(election, Position::Outside, now);
        };
        let kind = if self.has_place(election) {
            AnnouncementKind::Place
        } else {
            AnnouncementKind::Standby(Announcement::USUAL_LIFETIME + self.poll_interval * 2)
        };
        if let Some(listing) = self.entry(election).waiter.announce(request, kind, now) {
            self.announcements.push(listing);
        }
    }
}
