//! Logs rejected requests, and the outages of the upstream.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use tenure_core::ElectionName;

use super::rejection::Rejection;

/// The minimum time between two lines about the same kind of rejection. The metrics count them all.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct RequestLog {
    logged_at: BTreeMap<(Option<ElectionName>, &'static str), Instant>,
    is_upstream_down: bool,
}

impl RequestLog {
    pub(super) fn on_response(&mut self) {
        if std::mem::take(&mut self.is_upstream_down) {
            tracing::warn!("upstream is available again");
        }
    }

    pub(super) fn on_rejection(&mut self, election: Option<&ElectionName>, rejection: &Rejection) {
        let key = (election.cloned(), rejection.code());
        if self.logged_at.get(&key).is_some_and(|at| at.elapsed() < MIN_INTERVAL) {
            return tracing::debug!(?rejection, "rejected request");
        }
        self.logged_at.insert(key, Instant::now());
        let has_failed = matches!(rejection.status().as_u16(), 502 | 504);
        self.is_upstream_down |= has_failed;
        let message = if has_failed { "upstream is unavailable" } else { "rejected request" };
        let (election, code) = (election.map(ElectionName::as_str), rejection.code());
        tracing::warn!(election, error = code, reason = rejection.detail(), "{message}");
    }
}
