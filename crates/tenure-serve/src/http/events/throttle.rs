//! Throttles the requests with which streams list all elections.
//!
//! When very many elections change at once, all streams miss events and list everything, page by
//! page. For each page the node scans all its elections, on the thread that renews leases.
//!
//! So after each page but the last, the node gets a pause of three times as long. However many streams there
//! are, long listings then take about a quarter of its time.

use std::sync::Arc;

use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

/// After a page of a long listing, the next request waits this many times as long as that page took.
/// That leaves three quarters of the time to other work.
const COOLDOWN_FACTOR: u32 = 3;

/// Runs one request at a time, in arrival order.
#[derive(Debug, Default)]
pub(super) struct ListThrottle(Arc<Mutex<()>>);

impl ListThrottle {
    /// Waits for the earlier requests, then runs this one. `has_more` says whether more pages
    /// follow its response.
    pub(super) async fn run<T>(
        &self,
        request: impl Future<Output = T>,
        has_more: impl FnOnce(&T) -> bool,
    ) -> T {
        let guard = Arc::clone(&self.0).lock_owned().await;
        let started_at = Instant::now();
        let response = request.await;
        if has_more(&response) {
            let cooldown = sleep(started_at.elapsed() * COOLDOWN_FACTOR);
            tokio::spawn(async move {
                cooldown.await;
                drop(guard);
            });
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn long_requests_are_serialized_with_a_cooldown() {
        let throttle = Arc::new(ListThrottle::default());
        let mut readers = JoinSet::new();
        for _ in 0..5 {
            let throttle = Arc::clone(&throttle);
            let request = async {
                let started_at = Instant::now();
                sleep(Duration::from_millis(2)).await;
                (started_at, Instant::now())
            };
            readers.spawn(async move { throttle.run(request, |_| true).await });
        }
        let mut intervals = readers.join_all().await;
        intervals.sort();
        for ((started_at, ended_at), (next, _)) in intervals.iter().zip(&intervals[1..]) {
            assert!(*next >= *ended_at + (*ended_at - *started_at) * 3, "{intervals:?}");
        }
    }
}
