//! Limits how many candidates start at a time, and starts none while the leaders of a crowded port fall
//! behind with their renewals.
//!
//! The *age* of a lease is the time since its last acknowledged renewal was sent. A leader is *behind* if that
//! age is unusually high, or if this thread runs the leader's timer late. Newcomers then pause. On PostgreSQL
//! and Redis:
//!
//! | lease | renewed every | usual age | behind at an age of | or with a timer late by | pause |
//! |---|---|---|---|---|---|
//! | 5 s | 0.5 s | up to 1 s | 2 s | 0.25 s | 1 s |
//! | 15 s | 1.5 s | up to 3 s | 6 s | 0.75 s | 3 s |
//! | 60 s | 1.5 s | up to 3 s | 15 s | 3 s | 3 s |
//!
//! Lower limits would refuse newcomers during harmless delays. Higher ones would leave the leaders less of
//! their leases in which to recover.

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

/// Enough concurrent starts to keep a store busy, and few enough that a renewal behind them is not late.
pub(super) const MAX_STARTING: usize = 32;
/// This many candidates are too few to cause a delay, so holding newcomers back would not help.
const MAX_UNCROWDED: usize = 2 * MAX_STARTING;
/// A request waits for a permit for this share of its time. With less than the remaining third, it would
/// load the store only to time out there.
const MAX_WAIT_SHARE: f64 = 2.0 / 3.0;
/// This thread is overloaded if it wakes a leader later than this share of the lease. The same delay hits the checks that it serves.
const MAX_WAKEUP_LAG_SHARE: f64 = 1.0 / 20.0;
/// The store is overloaded if a renewal is later than usual by this share of the lease. One slow
/// request does not reach that, and over half of a default lease is still left.
const MAX_RENEWAL_DELAY_SHARE: f64 = 1.0 / 5.0;

/// Who wants to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartPriority {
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
        priority: StartPriority,
        deadline: Instant,
    ) -> Option<OwnedSemaphorePermit> {
        let permit = async {
            if priority == StartPriority::Leader {
                return Arc::clone(&self.leaders).acquire_owned().await;
            }
            let permit = Arc::clone(&self.newcomers).acquire_owned().await;
            // It keeps the permit during a pause, so that newcomers stay in their order.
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
    /// late this thread has woken it, and `candidates` is the number of candidates at this port.
    pub(super) fn on_leader_tick(
        &self,
        ttl: Ttl,
        remaining: Duration,
        lag: Duration,
        candidates: usize,
    ) {
        // A holder deducts a margin for clock drift from its lease. That margin must not count as age.
        // Only the difference is used, so any start time will do.
        let sent_at = Moment::default();
        let full_lease = holder_deadline(sent_at, ttl, self.drift.of_both_sides()).since(sent_at);
        let age = full_lease.saturating_sub(remaining);
        let is_thread_overloaded = lag > ttl.get().mul_f64(MAX_WAKEUP_LAG_SHARE);
        let is_store_overloaded = age > usual_age(ttl) + ttl.get().mul_f64(MAX_RENEWAL_DELAY_SHARE);
        if candidates > MAX_UNCROWDED && (is_thread_overloaded || is_store_overloaded) {
            // A leader that is still behind extends the pause at its next tick.
            let mut paused_until = self.paused_until.lock();
            *paused_until = (*paused_until).max(Instant::now() + usual_age(ttl));
        }
    }
}

/// The age that a lease reaches without any delay. That is two renewal intervals, because a shared elector
/// does not count a renewal that overlaps with a new grant.
fn usual_age(ttl: Ttl) -> Duration {
    // PostgreSQL and Redis renew every lease at least as often as one of 15 s. Other stores renew a
    // long lease less often, which `MAX_RENEWAL_DELAY_SHARE` of that lease still covers.
    2 * ttl.min(Ttl::OF_JOBS).renew_interval()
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
            let permit = limit.acquire(StartPriority::Newcomer, Instant::now()).await;
            assert_eq!(permit.is_some(), is_admitted, "{situation}");
            assert!(
                limit.acquire(StartPriority::Leader, Instant::now()).await.is_some(),
                "{situation}"
            );
        }
    }
}
