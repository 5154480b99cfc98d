//! Limits how many candidates start at a time, and starts none while the leaders of a crowded port fall
//! behind with their renewals.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure_core::{
    Moment,
    timing::{Drift, Ttl, holder_deadline},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until, timeout},
};

/// With up to this many candidates, twice as many as may start at once, a delay has another cause than
/// their number. Holding newcomers back would then not help.
const MIN_CROWD: usize = 64;
/// A request waits for a permit for this share of its time. With less than the remaining third, it would
/// load the store only to time out there.
const MAX_WAIT_SHARE: f64 = 2.0 / 3.0;
/// This thread is overloaded if it wakes a leader later than this share of the lease, which is half a
/// renewal interval. The same delay hits the checks that it serves.
const MAX_WAKEUP_LAG_SHARE: f64 = 1.0 / 20.0;
/// The store is overloaded if a renewal is later than usual by this share of the lease. That is two
/// renewal intervals, so one slow request does not count, and over half of the lease is left.
const MAX_RENEWAL_DELAY_SHARE: f64 = 1.0 / 5.0;

/// Who wants to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    Newcomer,
    /// A leader that moves here from another port. Its work is running, so it waits only for other such
    /// leaders, and never for a pause.
    Leader,
}

/// Hands out start permits in the order of arrival.
#[derive(Debug)]
pub(super) struct StartLimit {
    pub(super) newcomers: Arc<Semaphore>,
    pub(super) leaders: Arc<Semaphore>,
    paused_until: Mutex<Instant>,
    drift: Drift,
}

impl StartLimit {
    /// Each priority gets this many permits.
    pub(super) fn new(permits: usize, drift: Drift) -> Self {
        let [newcomers, leaders] = [permits; 2].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { newcomers, leaders, paused_until: Mutex::new(Instant::now()), drift }
    }

    /// Returns `None` if no permit becomes free well before the deadline.
    pub(super) async fn acquire(
        &self,
        priority: Priority,
        deadline: Instant,
    ) -> Option<OwnedSemaphorePermit> {
        let permit = async {
            if priority == Priority::Leader {
                return Arc::clone(&self.leaders).acquire_owned().await;
            }
            let permit = Arc::clone(&self.newcomers).acquire_owned().await;
            while let Some(end) = self.pause_end() {
                sleep_until(end).await;
            }
            permit
        };
        timeout((deadline - Instant::now()).mul_f64(MAX_WAIT_SHARE), permit).await.ok()?.ok()
    }

    fn pause_end(&self) -> Option<Instant> {
        Some(*self.paused_until.lock()).filter(|end| *end > Instant::now())
    }

    /// Pauses newcomers if a leader has fallen behind. `remaining` is the rest of its lease, `lag` is how
    /// late this thread has woken it, and `candidates` is their number at this port.
    pub(super) fn on_leader_tick(
        &self,
        ttl: Ttl,
        remaining: Duration,
        lag: Duration,
        candidates: usize,
    ) {
        // The age of a lease is the time since its last acknowledged renewal was sent. A fresh lease is
        // valid for less than its TTL, by the margin for drift, and that margin is no delay.
        let origin = Moment::default();
        let fresh_validity = holder_deadline(origin, ttl, self.drift.of_both_sides()).since(origin);
        let age = fresh_validity.saturating_sub(remaining);
        // While grants keep arriving, a shared elector learns of a renewal one interval late.
        let usual_age = 2 * ttl.for_intervals(true).renew_interval();
        let is_behind = lag > ttl.get().mul_f64(MAX_WAKEUP_LAG_SHARE)
            || age > usual_age + ttl.get().mul_f64(MAX_RENEWAL_DELAY_SHARE);
        if is_behind && candidates > MIN_CROWD {
            // The pause gives the late renewals time to arrive. Each leader that is still behind extends it.
            let mut paused_until = self.paused_until.lock();
            *paused_until = (*paused_until).max(Instant::now() + usual_age);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn newcomers_wait_only_while_a_crowd_falls_behind() {
        let seconds = Duration::from_secs;
        for (situation, ttl, drift_percent, remaining, lag, candidates, is_admitted) in [
            ("on time", 15, 1, 12, 0, 1000, true),
            ("late renewals", 15, 1, 8, 0, 1000, false),
            ("a busy thread", 15, 1, 14, 1, 1000, false),
            ("both, without a crowd", 15, 1, 8, 1, 10, true),
            ("on time, with a wide margin for drift", 600, 10, 470, 0, 1000, true),
            ("late with that margin", 600, 10, 300, 0, 1000, false),
        ] {
            let limit = StartLimit::new(1, Drift::from_ppm(drift_percent * 10_000));
            let ttl = Ttl::new(seconds(ttl)).unwrap();
            limit.on_leader_tick(ttl, seconds(remaining), seconds(lag), candidates);
            let permit = limit.acquire(Priority::Newcomer, Instant::now()).await;
            assert_eq!(permit.is_some(), is_admitted, "{situation}");
            assert!(limit.acquire(Priority::Leader, Instant::now()).await.is_some(), "{situation}");
        }
    }
}
