//! Work that runs comes first: only a few candidates start at a time, and none while the leaders of
//! a crowded port fall behind. Checks and releases need no admission.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure_core::{
    Moment,
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_quorum::transport::descriptors::Reservation;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until, timeout},
};

use crate::http::wire::problem::Problem;

/// Maximum number of candidates that wait for the store's first response.
const MAX_STARTING: usize = 32;
/// Fewer candidates are not the cause of a delay, so holding newcomers back would not help.
const MIN_CROWD: usize = 2 * MAX_STARTING;
/// File descriptors of a candidate's elector, including the node's end of its connection.
pub(crate) const DESCRIPTORS_PER_CANDIDATE: usize = 8;

/// Admits the candidates of one port in their order of arrival.
#[derive(Debug)]
pub(crate) struct Admission {
    newcomers: Arc<Semaphore>,
    /// Leaders that resume their tenures here wait only for each other.
    resumers: Arc<Semaphore>,
    paused_until: Mutex<Instant>,
    drift: Drift,
}

/// Lets one candidate start. Drop it when the candidate leads or has to wait.
#[derive(Debug)]
pub(crate) struct Admitted {
    _permit: OwnedSemaphorePermit,
    /// Until they are open. Concurrent requests would otherwise all find the same free.
    pub(crate) descriptors: Option<Reservation>,
}

impl Admission {
    pub(crate) fn new(drift: Drift) -> Self {
        let permits = || Arc::new(Semaphore::new(MAX_STARTING));
        let paused_until = Mutex::new(Instant::now());
        Self { newcomers: permits(), resumers: permits(), paused_until, drift }
    }

    /// Waits for a place. Fails before the deadline, so that no start is wasted for lack of time.
    pub(crate) async fn admit(
        &self,
        is_resume: bool,
        deadline: Instant,
    ) -> Result<Admitted, Problem> {
        let place = async {
            let permits = if is_resume { &self.resumers } else { &self.newcomers };
            let permit = Arc::clone(permits).acquire_owned().await.ok();
            while let Some(end) = self.pause().filter(|_| !is_resume) {
                sleep_until(end).await;
            }
            permit
        };
        let permit = timeout((deadline - Instant::now()) * 2 / 3, place).await.ok().flatten();
        // Only this code tells the packages that no slot was taken.
        let permit = permit.ok_or_else(|| Problem {
            title: String::from("this port is overloaded, or its store is slow or down"),
            hint: String::from("retry in a moment; if it lasts, run tenure doctor, or spread the candidates over more ports"),
            ..Problem::no_quorum("its leaders and earlier requests come first")
        })?;
        let descriptors = Reservation::new(DESCRIPTORS_PER_CANDIDATE).ok_or_else(|| {
            Problem::full("candidates", "the server is short of file descriptors")
        })?;
        Ok(Admitted { _permit: permit, descriptors: Some(descriptors) })
    }

    fn pause(&self) -> Option<Instant> {
        Some(*self.paused_until.lock()).filter(|end| *end > Instant::now())
    }

    /// Each leader calls this once per renewal interval, with the rest of its lease, and with how late
    /// this thread has woken it.
    pub(crate) fn on_leader_tick(
        &self,
        ttl: Ttl,
        remaining: Duration,
        lag: Duration,
        candidates: usize,
    ) {
        // While grants keep arriving, a renewal is acknowledged one interval late.
        let usual_age = 2 * ttl.for_intervals(true).renew_interval();
        let sent_at = Moment::default();
        let validity = holder_deadline(sent_at, ttl, self.drift.of_both_sides()).since(sent_at);
        let age = validity.saturating_sub(remaining);
        let is_behind = lag > ttl.get() / 20 || age > usual_age + ttl.get() / 5;
        if is_behind && candidates > MIN_CROWD {
            let mut paused_until = self.paused_until.lock();
            *paused_until = (*paused_until).max(Instant::now() + usual_age);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn admit(admission: &Admission, is_resume: bool) -> Result<Admitted, Problem> {
        admission.admit(is_resume, Instant::now()).await
    }

    #[tokio::test]
    async fn newcomer_beyond_the_limit_is_refused_and_a_resumer_is_not() {
        let (admission, mut starting) = (Admission::new(Drift::default()), Vec::new());
        for _ in 0..MAX_STARTING {
            starting.push(admit(&admission, false).await.unwrap());
        }
        let refusal = admit(&admission, false).await.unwrap_err();
        assert!(refusal.retryable && refusal.title.contains("overloaded"), "{refusal:?}");
        admit(&admission, true).await.unwrap();
        starting.pop();
        admit(&admission, false).await.unwrap();
    }

    #[tokio::test]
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
            let admission = Admission::new(Drift::from_ppm(drift_percent * 10_000));
            let ttl = Ttl::new(seconds(ttl)).unwrap();
            admission.on_leader_tick(ttl, seconds(remaining), seconds(lag), candidates);
            assert_eq!(admit(&admission, false).await.is_ok(), is_admitted, "{situation}");
            admit(&admission, true).await.unwrap();
        }
    }
}
