//! Reads the *overview* of an external store: all its leaders and recorded work, and only the number of its
//! idle names if there are many.
//!
//! Even counting a million idle names can take longer than a scrape of the metrics may. So one scan of the
//! whole store at a time runs in a task, and goes on after its request has given up. If idle names made it
//! slow, its result is kept as a *fallback* for later requests:
//!
//! | there is | a request |
//! |---|---|
//! | no fallback | reads for itself, and fails after [`LIST_TIMEOUT`] |
//! | a fallback | reads for itself, and gets the fallback after [`FALLBACK_DELAY`] |
//! | a fallback, and a running scan | the same, but reads nothing unless it has a prefix |

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure::{Elector, internal::ElectorExt};
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, sleep, timeout},
};

use crate::{
    health::{
        self,
        store::{Overview, SLOW_LIST_ADVICE},
    },
    http::wire::{ErrorCode, Problem},
};

/// How long a request waits for a list: as long as for any other read.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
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

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct OverviewReader {
    latest: Arc<Mutex<Latest>>,
    /// The task that scans the whole store holds this lock. Nobody waits for it.
    scan_lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct Latest {
    /// The number of idle names that the latest read omitted. `None` before the first read.
    omitted: Option<usize>,
    /// The latest result and its time, if that read was slow.
    fallback: Option<(Overview, Instant)>,
}

impl OverviewReader {
    /// Whether the latest read omitted more than `MAX_STREAMED` idle names. If there was none yet, this makes
    /// one.
    pub(super) async fn has_too_many_to_stream(&self, elector: &Elector) -> bool {
        if self.latest.lock().omitted.is_none() {
            let _ = self.read(elector, "").await;
        }
        self.latest.lock().omitted.is_some_and(|omitted| omitted > MAX_STREAMED)
    }

    /// The overview of the names with this prefix.
    pub(crate) async fn read(&self, elector: &Elector, prefix: &str) -> Result<Overview, Problem> {
        let fallback = self.latest.lock().fallback.clone().filter(|(_, at)| at.elapsed() < MAX_AGE);
        let Some((mut fallback, _)) = fallback else {
            return with_list_timeout(self.read_fresh(elector, prefix)).await?;
        };
        let is_scan_running = self.scan_lock.try_lock().is_err();
        if is_scan_running && prefix.is_empty() {
            // A second scan would only slow the first one down. The delay keeps a client that asks in a
            // loop from doing so at full speed.
            sleep(FALLBACK_DELAY).await;
        } else if let Ok(fresh) = timeout(FALLBACK_DELAY, self.read_fresh(elector, prefix)).await {
            return fresh;
        }
        fallback.list.retain(|entry| entry.name().as_str().starts_with(prefix));
        Ok(fallback)
    }

    async fn read_fresh(&self, elector: &Elector, prefix: &str) -> Result<Overview, Problem> {
        // Only a list of all names can serve other requests, and only stores with controls count idle names.
        let may_become_fallback = prefix.is_empty() && elector.has_controls();
        if may_become_fallback && let Ok(guard) = Arc::clone(&self.scan_lock).try_lock_owned() {
            let task = tokio::spawn(self.clone().scan(elector.clone(), guard));
            return task.await.map_err(Problem::no_quorum)?;
        }
        health::store::overview(elector, prefix).await.map_err(Problem::no_quorum)
    }

    /// Reads the whole store, and keeps the result as the fallback if that was slow.
    async fn scan(
        self,
        elector: Elector,
        _guard: OwnedMutexGuard<()>,
    ) -> Result<Overview, Problem> {
        let started_at = Instant::now();
        let result = timeout(MAX_AGE, health::store::overview(&elector, "")).await;
        let mut latest = self.latest.lock();
        // After a failure, requests must report the outage, and not an old list.
        latest.fallback = None;
        let overview = result.map_err(|_| list_timed_out())?.map_err(Problem::no_quorum)?;
        // Without idle names to blame, a slow read is a fault of the store, which a fallback would hide.
        let is_slow = overview.omitted > 0 && started_at.elapsed() > SLOW_READ;
        *latest = Latest {
            omitted: Some(overview.omitted),
            fallback: is_slow.then(|| (overview.clone(), Instant::now())),
        };
        Ok(overview)
    }
}

pub(super) async fn with_list_timeout<T>(request: impl Future<Output = T>) -> Result<T, Problem> {
    timeout(LIST_TIMEOUT, request).await.map_err(|_| list_timed_out())
}

fn list_timed_out() -> Problem {
    Problem {
        code: ErrorCode::SlowList,
        hint: SLOW_LIST_ADVICE.into(),
        ..Problem::no_quorum("the store did not list its elections in time")
    }
}
