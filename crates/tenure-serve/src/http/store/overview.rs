//! Reads all work of an external store. If old lock names make that slower than a scrape may take, the
//! read goes on in the background, and its result serves the next request.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure::Elector;
use tokio::time::{Instant, timeout};

use crate::health::{
    self,
    store::{Overview, SLOW_LIST_ADVICE},
};
use crate::http::wire::problem::Problem;

/// How long a request waits for a list.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits if there is an earlier result: almost as long as a scrape may take.
const FALLBACK_DELAY: Duration = Duration::from_millis(2750);
/// After a read that took this long, the next one may be too late.
const SLOW_READ: Duration = Duration::from_secs(2);
/// The longest that a read may take, and that its result may be used.
const MAX_AGE: Duration = Duration::from_secs(150);
/// With more idle names, event streams omit them too.
const MAX_STREAMED: usize = 50_000;

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct OverviewReader {
    latest: Arc<Mutex<Latest>>,
    /// Locked during the read in the background.
    background: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct Latest {
    /// `None` before the first read.
    omitted: Option<usize>,
    /// The result and its time, if the read was slow.
    slow: Option<(Overview, Instant)>,
}

impl OverviewReader {
    pub(crate) async fn has_too_many_to_stream(&self, elector: &Elector) -> bool {
        if self.latest.lock().omitted.is_none() {
            drop(self.read(elector, "").await);
        }
        self.latest.lock().omitted > Some(MAX_STREAMED)
    }

    pub(crate) async fn read(&self, elector: &Elector, prefix: &str) -> Result<Overview, Problem> {
        let earlier = self.latest.lock().slow.clone().filter(|(_, at)| at.elapsed() < MAX_AGE);
        let guard = Arc::clone(&self.background).try_lock_owned().ok();
        let read = async {
            match guard.filter(|_| prefix.is_empty() && elector.has_controls()) {
                Some(guard) => {
                    let task = tokio::spawn(self.clone().refresh(elector.clone(), guard));
                    task.await.map_err(Problem::no_quorum)?
                }
                // A second scan would only slow down the first.
                None if earlier.is_some() && prefix.is_empty() => std::future::pending().await,
                None => health::store::overview(elector, prefix).await.map_err(Problem::no_quorum),
            }
        };
        let result = timeout(if earlier.is_some() { FALLBACK_DELAY } else { TIMEOUT }, read).await;
        result.unwrap_or_else(|_| {
            let (mut overview, _) = earlier.ok_or_else(list_timed_out)?;
            overview.list.retain(|entry| entry.name().as_str().starts_with(prefix));
            Ok(overview)
        })
    }

    async fn refresh(self, elector: Elector, _guard: impl Sized) -> Result<Overview, Problem> {
        let started_at = Instant::now();
        let result = timeout(MAX_AGE, health::store::overview(&elector, "")).await;
        let mut latest = self.latest.lock();
        latest.slow = None;
        let overview = result.map_err(|_| list_timed_out())?.map_err(Problem::no_quorum)?;
        let is_slow = overview.omitted > 0 && started_at.elapsed() > SLOW_READ;
        *latest = Latest {
            omitted: Some(overview.omitted),
            slow: is_slow.then(|| (overview.clone(), Instant::now())),
        };
        Ok(overview)
    }
}

pub(crate) fn list_timed_out() -> Problem {
    Problem {
        hint: SLOW_LIST_ADVICE.into(),
        ..Problem::no_quorum("the store did not list its elections in time")
    }
}
