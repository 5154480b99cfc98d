//! A waiting candidate on a store with [`Controls`](super::super::Controls): it announces itself,
//! and sends no renewals that renew nothing.

use core::time::Duration;

use super::{super::Announcement, StoreAdapter};
use crate::{ElectionName, Moment, timing::Ttl};

/// A standby announces itself with its first poll after this time.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(25);
/// With two poll intervals added, an announcement outlasts the loss of the next one.
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(55);

impl StoreAdapter {
    /// For a store with [`Controls`](super::super::Controls). Its caller must drain
    /// [`StoreAdapter::poll_announcement`], and report to [`StoreAdapter::on_request`].
    #[must_use]
    pub fn with_controls(self) -> Self {
        let poll_interval = self.poll_interval.min(Ttl::MAX.for_intervals(true).get() / 2);
        Self { has_controls: true, poll_interval, ..self }
    }

    /// Returns the next announcement. Send them in order, before the effects, and without retries.
    pub fn poll_announcement(&mut self) -> Option<Announcement> {
        self.announcements.pop_front()
    }

    /// Whether a renewal without tenures can wait for the next poll, which is due within half a
    /// lease. If that poll is late, renewals resume while three eighths of the lease are left.
    pub(super) fn may_skip_renewal(&self, ttl: Ttl) -> bool {
        let ttl = ttl.for_intervals(self.has_controls);
        let intervals = u32::try_from(self.renewals.pending_count() + 2).unwrap_or(u32::MAX);
        self.has_controls && ttl.renew_interval() * intervals <= ttl.get() * 5 / 8
    }

    /// Lists this process as a standby while it waits, and removes it once it leads or leaves.
    pub(super) fn update_announcement(&mut self, election: &ElectionName, now: Moment) {
        let Some(entry) = self.entries.get_mut(election) else { return };
        let is_waiting =
            self.has_controls && entry.held_tenure.is_none() && entry.pending_end.is_none();
        let waiting = entry.acquire.as_ref().filter(|_| is_waiting);
        if let Some((request, _)) =
            entry.announced.take_if(|(request, _)| Some(&*request) != waiting)
        {
            self.announcements.push_back(Announcement { request, lifetime: Duration::ZERO });
        }
        let is_due = entry.announced.as_ref().is_none_or(|(_, at)| *at + ANNOUNCE_INTERVAL <= now);
        if let Some(request) = waiting.filter(|_| is_due).cloned() {
            entry.announced = Some((request.clone(), now));
            let lifetime = ANNOUNCEMENT_LIFETIME + self.poll_interval * 2;
            self.announcements.push_back(Announcement { request, lifetime });
        }
    }
}
