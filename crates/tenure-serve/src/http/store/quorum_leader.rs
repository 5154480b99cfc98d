//! Reads from the quorum leader, the only node that knows each lease's remaining time. Concurrent
//! callers of the first page share one request, so a thousand open dashboards cost the leader no more than a single
//! one.

use std::time::{Duration, Instant};

use tenure_core::ElectionName;
use tenure_quorum::{
    client::{Client, LeaderConnector},
    tls::Files,
    wire::ElectionSummary,
};
use tokio::sync::Mutex;

use super::listing::Page;
use crate::http::wire::Problem;

/// How long the first page is reused. The leader then gets at most five requests for it a second, and a
/// dashboard still looks current.
const CACHE_TTL: Duration = Duration::from_millis(200);

/// A connection to the quorum leader, with a cache.
#[derive(Debug)]
pub(crate) struct QuorumLeaderReader {
    connector: LeaderConnector,
    /// The cached first page, and when it was fetched.
    first_page: Mutex<Option<(Instant, Page<ElectionSummary>)>>,
}

impl QuorumLeaderReader {
    pub(super) fn new(certificates: Option<Files>) -> Self {
        Self { connector: LeaderConnector::new(certificates), first_page: Mutex::default() }
    }

    /// A client of the quorum leader, which is discovered through `local_client`.
    pub(crate) async fn connect(&self, local_client: &Client) -> Result<Client, Problem> {
        let leader = self.connector.leader_client(local_client).await;
        leader.ok_or_else(|| Problem::no_quorum("the quorum leader is not responding"))
    }

    /// Elections with this prefix, starting after `after`.
    pub(crate) async fn page(
        &self,
        local_client: &Client,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<Page<ElectionSummary>, Problem> {
        if !prefix.is_empty() || after.is_some() {
            return Ok(self.connect(local_client).await?.page(prefix, after).await?);
        }
        // Concurrent callers wait on the lock and reuse the response.
        let mut cached = self.first_page.lock().await;
        if let Some((fetched_at, (summaries, has_more))) = &*cached
            && fetched_at.elapsed() < CACHE_TTL
        {
            return Ok((subtract_lease_time(summaries, fetched_at.elapsed()), *has_more));
        }
        let page = self.connect(local_client).await?.page("", None).await?;
        *cached = Some((Instant::now(), page.clone()));
        Ok(page)
    }
}

/// Subtracts the elapsed time from each lease, since it may not have been renewed.
fn subtract_lease_time(summaries: &[ElectionSummary], elapsed: Duration) -> Vec<ElectionSummary> {
    let mut summaries = summaries.to_vec();
    for summary in &mut summaries {
        summary.left = summary.left.map(|remaining| remaining.saturating_sub(elapsed));
    }
    summaries
}
