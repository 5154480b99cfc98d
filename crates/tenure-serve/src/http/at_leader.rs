//! What only the quorum leader knows: how long each lease lasts. It is asked once for all callers
//! that want to know at the same time; a thousand open dashboards are one reader to it.

use std::time::{Duration, Instant};

use tenure_core::ElectionName;
use tenure_quorum::{
    client::{Client, ToLeader},
    tls::Files,
    wire::ElectionLine,
};
use tokio::sync::Mutex;

use super::problem::Problem;

/// For so long an answer is good for others, too.
const SHARED: Duration = Duration::from_millis(200);

/// Elections in the order of their names, and whether there are more behind them.
type Page = (Vec<ElectionLine>, bool);

/// The way to the quorum leader.
#[derive(Debug)]
pub(super) struct AtLeader {
    way: ToLeader,
    /// The latest first page, and when it came.
    first: Mutex<Option<(Instant, Page)>>,
}

impl AtLeader {
    pub(super) fn new(certificates: Option<Files>) -> Self {
        Self { way: ToLeader::new(certificates), first: Mutex::default() }
    }

    /// A client of that node, found through the one behind `near`.
    pub(super) async fn reach(&self, near: &Client) -> Result<Client, Problem> {
        let leader = self.way.reach(near).await;
        leader.ok_or_else(|| Problem::no_quorum("the quorum leader does not answer"))
    }

    /// Elections whose name begins with this, behind `after`.
    pub(super) async fn page(
        &self,
        near: &Client,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<Page, Problem> {
        if !prefix.is_empty() || after.is_some() {
            return Ok(self.reach(near).await?.page(prefix, after).await?);
        }
        // Callers that come meanwhile wait for the same answer.
        let mut first = self.first.lock().await;
        if let Some((came, (lines, more))) = &*first
            && came.elapsed() < SHARED
        {
            return Ok((older(lines, came.elapsed()), *more));
        }
        let page = self.reach(near).await?.page("", None).await?;
        *first = Some((Instant::now(), page.clone()));
        Ok(page)
    }
}

/// These lines as they stand after so much time, in which nobody may have renewed anything.
fn older(lines: &[ElectionLine], by: Duration) -> Vec<ElectionLine> {
    let mut lines = lines.to_vec();
    for line in &mut lines {
        line.left = line.left.map(|left| left.saturating_sub(by));
    }
    lines
}
