//! Reads from the quorum leader, the only node that knows each lease's remaining time. Concurrent
//! callers share one request, so a thousand open dashboards cost the leader as much as one.

use std::time::{Duration, Instant};

use tenure_core::ElectionName;
use tenure_quorum::{
    client::{Client, LeaderConnector},
    tls::Files,
    wire::ElectionSummary,
};
use tokio::sync::Mutex;

use super::problem::Problem;

/// How long a response is reused.
const CACHE_TTL: Duration = Duration::from_millis(200);

/// Elections sorted by name, and whether more follow.
type Page = (Vec<ElectionSummary>, bool);

/// A connection to the quorum leader, with a cache.
#[derive(Debug)]
pub(super) struct LeaderReader {
    connector: LeaderConnector,
    /// The cached first page, and when it was fetched.
    first_page: Mutex<Option<(Instant, Page)>>,
}

impl LeaderReader {
    pub(super) fn new(certificates: Option<Files>) -> Self {
        Self { connector: LeaderConnector::new(certificates), first_page: Mutex::default() }
    }

    /// A client of the quorum leader, which is discovered through `local`.
    pub(super) async fn connect(&self, local: &Client) -> Result<Client, Problem> {
        let leader = self.connector.reach(local).await;
        leader.ok_or_else(|| Problem::no_quorum("the quorum leader does not respond"))
    }

    /// Elections with this prefix, starting after `after`.
    pub(super) async fn page(
        &self,
        local: &Client,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<Page, Problem> {
        if !prefix.is_empty() || after.is_some() {
            return Ok(self.connect(local).await?.page(prefix, after).await?);
        }
        // Concurrent callers wait on the lock and reuse the response.
        let mut cached = self.first_page.lock().await;
        if let Some((fetched_at, (summaries, more))) = &*cached
            && fetched_at.elapsed() < CACHE_TTL
        {
            return Ok((aged(summaries, fetched_at.elapsed()), *more));
        }
        let page = self.connect(local).await?.page("", None).await?;
        *cached = Some((Instant::now(), page.clone()));
        Ok(page)
    }
}

/// Subtracts the elapsed time from each lease, since it may not have been renewed.
fn aged(summaries: &[ElectionSummary], elapsed: Duration) -> Vec<ElectionSummary> {
    let mut summaries = summaries.to_vec();
    for summary in &mut summaries {
        summary.left = summary.left.map(|left| left.saturating_sub(elapsed));
    }
    summaries
}
