//! Lists the services, jobs and locks of an external store.
//!
//! Every lock name that was ever used stays in the store, so a list can take longer than a scrape of
//! the metrics may. The read then goes on in the background, and its result serves the next request.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure::Elector;
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout},
};

use crate::{
    health::{
        self,
        store::{Overview, SLOW_LIST_ADVICE},
    },
    http::wire::{ErrorCode, Problem},
};

/// How long a request waits for a list: as long as for any other read.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits before it falls back to an earlier result. A scrape allows 3 s for its reads.
const FALLBACK_DELAY: Duration = Duration::from_millis(2750);
/// A read that took this long is close to that limit, so its result is kept as a fallback.
const SLOW_READ: Duration = Duration::from_secs(2);
/// The longest that a read may take, and that its result may be used. This outlasts the interval
/// between two scrapes, which is rarely over two minutes.
const MAX_AGE: Duration = Duration::from_secs(150);
/// Event streams list the store every few seconds. With more idle names than this, they leave those
/// out as the overview does, or they would keep the store busy.
const MAX_STREAMED: usize = 50_000;

/// Reads the overview: a list that only counts the idle names if there are many. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct OverviewReader {
    latest: Arc<Mutex<Latest>>,
    /// Locked during the read in the background.
    background: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct Latest {
    /// The number of idle names that the latest read omitted. `None` before the first read.
    omitted: Option<usize>,
    /// The latest result and its time, if that read was slow.
    fallback: Option<(Overview, Instant)>,
}

impl OverviewReader {
    pub(super) async fn has_too_many_to_stream(&self, elector: &Elector) -> bool {
        if self.latest.lock().omitted.is_none() {
            drop(self.read(elector, "").await);
        }
        self.latest.lock().omitted > Some(MAX_STREAMED)
    }

    pub(crate) async fn read(&self, elector: &Elector, prefix: &str) -> Result<Overview, Problem> {
        let fallback = self.latest.lock().fallback.clone().filter(|(_, at)| at.elapsed() < MAX_AGE);
        let guard = Arc::clone(&self.background).try_lock_owned().ok();
        let read = async {
            match guard.filter(|_| prefix.is_empty() && elector.has_controls()) {
                // In a task, so that the read continues after this request has given up.
                Some(guard) => {
                    let task = tokio::spawn(self.clone().refresh(elector.clone(), guard));
                    task.await.map_err(Problem::no_quorum)?
                }
                // Another request's scan is under way, and a second one would only slow it down.
                None if fallback.is_some() && prefix.is_empty() => std::future::pending().await,
                None => health::store::overview(elector, prefix).await.map_err(Problem::no_quorum),
            }
        };
        let result = timeout(if fallback.is_some() { FALLBACK_DELAY } else { TIMEOUT }, read).await;
        result.unwrap_or_else(|_| {
            let (mut overview, _) = fallback.ok_or_else(list_timed_out)?;
            overview.list.retain(|entry| entry.name().as_str().starts_with(prefix));
            Ok(overview)
        })
    }

    async fn refresh(
        self,
        elector: Elector,
        _guard: OwnedMutexGuard<()>,
    ) -> Result<Overview, Problem> {
        let started_at = Instant::now();
        let result = timeout(MAX_AGE, health::store::overview(&elector, "")).await;
        let mut latest = self.latest.lock();
        latest.fallback = None;
        let overview = result.map_err(|_| list_timed_out())?.map_err(Problem::no_quorum)?;
        let is_slow = overview.omitted > 0 && started_at.elapsed() > SLOW_READ;
        *latest = Latest {
            omitted: Some(overview.omitted),
            fallback: is_slow.then(|| (overview.clone(), Instant::now())),
        };
        Ok(overview)
    }
}

pub(super) fn list_timed_out() -> Problem {
    Problem {
        code: ErrorCode::SlowList,
        hint: SLOW_LIST_ADVICE.into(),
        ..Problem::no_quorum("the store did not list its elections in time")
    }
}
