//! Detects that commits hang because a synchronous standby is missing.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tenure_core::{Moment, backend::StoreError};
use tokio_postgres::types::Type;

use super::StoreState;
use crate::{
    error::ignore_denial,
    reconnect::Lane,
    row::{Row, RowError},
};

#[derive(Debug, Default)]
pub(crate) struct StandbyCheck {
    /// The result of the last check, so that only a change is logged.
    is_failing: AtomicBool,
    /// The first and the last test commit that succeeded while too few standbys were listed.
    test_commits: Mutex<Option<(Moment, Moment)>>,
}

impl StandbyCheck {
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }
}

impl StoreState {
    /// Fails while commits wait for a synchronous standby, and logs when that begins and ends.
    pub(crate) async fn check_standbys(&self) -> Result<(), StoreError> {
        let rows =
            ignore_denial(self.client.query_in(Lane::Renewal, &self.sql.standbys, &[]).await)?;
        let problem = self.standby_problem(rows.first()).await?;
        match (self.standbys.is_failing.swap(problem.is_some(), Ordering::Relaxed), &problem) {
            (false, Some(why)) => tracing::warn!(%why, "PostgreSQL cannot commit"),
            (true, None) => tracing::info!("PostgreSQL can commit again"),
            _ => {}
        }
        problem.map_or(Ok(()), |why| Err(StoreError::Refused { why }))
    }

    /// `row` is that of `standbys.sql`. A read-only role cannot test a commit, and goes by that alone.
    async fn standby_problem(&self, row: Option<&Row>) -> Result<Option<String>, RowError> {
        let earlier_commits = self.standbys.test_commits.lock().take();
        let Some(row) = row else { return Ok(None) };
        let names: &str = row.get("names")?;
        let (connected, required): (i64, i64) = (row.get("connected")?, row.get("required")?);
        let is_down = row.get::<bool>("is_stalled")?
            || connected < required
                && !(row.get::<bool>("may_write")? && self.can_commit(earlier_commits).await);
        Ok(is_down.then(|| {
            format!(
                "commits wait for a synchronous standby that is missing or does not respond \
                 ({connected} connected, {required} required by synchronous_standby_names = \
                 '{names}'); restore the standby, or change that setting"
            )
        }))
    }

    /// Tests a commit, because some servers do not list their standbys.
    ///
    /// A test at every check would cost such a server a write and a second connection for ever. But
    /// one success proves little, since the standby may have left just after it. So the interval
    /// doubles: if tests have succeeded for the last 40 s, the next one is 40 s later.
    async fn can_commit(&self, earlier: Option<(Moment, Moment)>) -> bool {
        let now = tenure_clock::now();
        if earlier.is_some_and(|(first, last)| now < last + last.since(first)) {
            *self.standbys.test_commits.lock() = earlier;
            return true;
        }
        let params = [(&self.lock_timeout as _, Type::TEXT)];
        // If it hangs, it must not hold up the reads on the main connection.
        let commit = self.spare_client.query_once(Lane::Renewal, &self.sql.test_commit, &params);
        let result = tokio::time::timeout(self.dialer.timeout / 4, commit).await;
        let has_committed = matches!(result, Ok(Ok(_)));
        *self.standbys.test_commits.lock() =
            has_committed.then(|| (earlier.map_or(now, |(first, _)| first), now));
        has_committed
    }
}
