//! A waiting candidate on a store with [`Controls`](super::super::Controls): it announces itself,
//! polls, and sends no renewals that renew nothing.
//!
//! A waiter for a busy lock is *eager*: it repeats a short-lived announcement, and reacts to a release
//! within [`Announcement::TURN`]. So the store can reserve the lock for it.
//!
//! Without notifications, eager waiters leave the lock free too briefly for an ordinary poll. So they *give
//! way* while an ordinary standby waits too: they poll at their usual interval, or earlier behind a holder
//! with a longer lease.

use core::time::Duration;

use super::{
    super::Announcement,
    StoreAdapter,
    entry::{ElectionEntry, LockWait},
};
use crate::{ElectionName, Moment, timing::Ttl};

/// A standby announces itself with its first poll after this time.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(25);
/// A lock that has not changed hands for this long is not worth frequent requests.
const EAGER_TIME: Duration = Duration::from_secs(10);
const EAGER_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// For an eager waiter that gets no notifications. A reserved lock stays unused until its next poll.
const EAGER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Behind a pooler, more would delay the other requests on their connection.
const MAX_EAGER_WAITERS: usize = 8;
/// With more elections than this, standbys poll together.
const MAX_SEPARATE_POLLS: usize = 16;

impl ElectionEntry {
    fn eager_wait(&self, at: Moment) -> Option<LockWait> {
        self.lock_wait.filter(|it| at < it.changed_at + EAGER_TIME)
    }

    fn is_announcement_due(&self, now: Moment) -> bool {
        self.announced.as_ref().is_none_or(|(_, at)| {
            *at + self.eager_wait(*at).map_or(ANNOUNCE_INTERVAL, |_| EAGER_ANNOUNCE_INTERVAL) <= now
        })
    }
}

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

    /// Makes the candidate of this followed election take turns with the other waiters for a lock.
    pub fn wait_for_lock(&mut self, election: &ElectionName, is_notified: bool, now: Moment) {
        let mut eager = self
            .entries
            .values()
            .filter(|it| it.held_tenure.is_none() && it.eager_wait(now).is_some());
        if is_notified || eager.nth(MAX_EAGER_WAITERS - 1).is_none() {
            self.entry(election).lock_wait =
                Some(LockWait { started_at: now, changed_at: now, is_notified, gives_way: false });
        }
    }

    /// Handles the response to an announcement: whether an ordinary standby waits too.
    pub fn on_announced(&mut self, election: &ElectionName, has_slow_rival: bool, now: Moment) {
        let lock_wait = self.entries.get_mut(election).and_then(|it| it.lock_wait.as_mut());
        let Some(lock_wait) = lock_wait.filter(|it| !it.is_notified) else { return };
        if core::mem::replace(&mut lock_wait.gives_way, has_slow_rival) && !has_slow_rival {
            self.timers.set(election, Some(now));
        }
    }

    /// The interval of a standby that polls by reading. Reads that are due together are one request.
    fn read_interval(&self, entry: &ElectionEntry) -> Option<Duration> {
        match entry.eager_wait(entry.announced.as_ref()?.1) {
            Some(LockWait { is_notified: true, .. }) => Some(EAGER_ANNOUNCE_INTERVAL / 2),
            Some(LockWait { gives_way: false, .. }) => Some(EAGER_POLL_INTERVAL),
            _ => (self.entries.len() > MAX_SEPARATE_POLLS).then_some(self.poll_interval),
        }
    }

    /// The longest time until the next poll. Reads are aligned to a quarter of their interval.
    pub(super) fn poll_delay(&self, election: &ElectionName, now: Moment) -> Duration {
        let Some(entry) = self.entries.get(election) else { return self.poll_interval };
        // By default, a longer lease is a command's, which has had its turn. Early polls behind other
        // programs would fill the vacancies that slow waiters need.
        if let Some(wait) = entry.eager_wait(now).filter(|it| it.gives_way)
            && entry.is_held_with_longer_lease(self.ttl)
        {
            return now.since(wait.started_at).max(Announcement::TURN).min(self.poll_interval);
        }
        let Some(interval) = self.read_interval(entry) else { return self.poll_interval };
        let interval = interval.min(self.poll_interval);
        let step = u64::try_from(interval.as_nanos() / 4).unwrap_or(u64::MAX);
        interval.saturating_sub(Duration::from_nanos(now.as_nanos() % step))
    }

    /// A standby still tries to acquire before each announcement, which repairs a lease that a step of
    /// the store's clock has extended.
    pub(super) fn may_poll_by_reading(&self, election: &ElectionName, now: Moment) -> bool {
        self.entries.get(election).is_some_and(|entry| {
            self.read_interval(entry).is_some()
                && entry.is_held_by_other_process()
                && entry.pending_campaign.is_none()
                && !entry.is_dirty
                && !entry.is_announcement_due(now)
        })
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
        if let Some(request) = waiting.filter(|_| entry.is_announcement_due(now)).cloned() {
            entry.announced = Some((request.clone(), now));
            let lifetime = match entry.eager_wait(now) {
                // This gets no reservation, and makes nobody else give way.
                Some(LockWait { gives_way: true, .. }) => {
                    Announcement::EAGER_LIFETIME + self.poll_interval
                }
                Some(_) => Announcement::EAGER_LIFETIME,
                None => Announcement::USUAL_LIFETIME + self.poll_interval * 2,
            };
            self.announcements.push_back(Announcement { request, lifetime });
        }
    }
}
