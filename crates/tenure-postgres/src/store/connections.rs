//! Keeps the main connection alive, and decides when a second one is needed.

// The warning about `max_connections` counts the connections whose `application_name` is `tenure`
// or the same as the command's own.

use std::{
    pin::pin,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use tenure_core::{
    Moment,
    backend::{ConnectError, StoreError},
};
use tokio_postgres::{Row, types::Type};

use super::StoreState;
use crate::{
    Mode,
    connection::NotifySupport,
    error::{QueryError, ignore_denial},
    reconnect::{Lane, ReconnectingClient},
    schema,
};

/// Well below the idle timeouts of load balancers. It also limits the clock jump that can pass for
/// drift to 50 ms.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

impl StoreState {
    /// Runs an idempotent request on the main connection. If it has no response after `delay` and
    /// `should_hedge` agrees, also runs it on the spare connection. The first success wins.
    ///
    /// A shared connection counts as held up only if it answers none of its statements. Sending
    /// everything twice would not relieve one that is busy.
    pub(super) async fn hedge<'a, F: Future<Output = Result<Vec<Row>, QueryError>>>(
        &'a self,
        delay: Duration,
        should_hedge: impl FnOnce() -> bool,
        request: impl Fn(&'a ReconnectingClient) -> F,
    ) -> F::Output {
        let mut first = pin!(request(&self.client));
        loop {
            match tokio::time::timeout(delay, &mut first).await {
                Ok(result) => return result,
                Err(_) if self.dialer.is_shared && self.client.has_responded_within(delay) => {}
                Err(_) => break,
            }
        }
        if !should_hedge() {
            return first.await;
        }
        let mut second = pin!(request(&self.spare_client));
        tokio::select! {
            biased;
            result = &mut first => if result.is_ok() { result } else { second.await.or(result) },
            result = &mut second => if result.is_ok() { result } else { first.await },
        }
    }

    /// With `should_count_connections`, the first heartbeat makes up for that check at the start.
    pub(crate) fn start_heartbeat(self: &Arc<Self>, mut should_count_connections: bool) {
        let state = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                let Some(state) = Weak::upgrade(&state) else { return };
                state.spare_client.disconnect_if_idle(HEARTBEAT_INTERVAL / 2);
                // A failure closes the connection, and the next statement reconnects.
                if state.heartbeat().await.is_some()
                    && std::mem::take(&mut should_count_connections)
                {
                    state.warn_of_connection_usage().await;
                }
            }
        });
    }

    async fn heartbeat(&self) -> Option<()> {
        let row = self.sample_clock().await.ok()??;
        if row.get("may_subscribe") {
            let rows = self.client.query_untracked(&self.sql.subscription, &[]).await.ok();
            if let Err(error) = self.dialer.refuse_subscriber(Ok(rows.unwrap_or_default())) {
                tracing::warn!(%error, "PostgreSQL has become a subscriber, looking for the primary");
                self.client.disconnect().await;
                return None;
            }
        }
        // Wait at first: whoever has dropped the tables may be about to load them again.
        let damaged_at =
            self.dialer.damaged_at.lock().take_if(|at| at.elapsed() >= HEARTBEAT_INTERVAL);
        if damaged_at.is_some()
            && self.writer_ttl.is_some()
            && let Err(error) = self.repair().await
        {
            tracing::warn!("cannot repair Tenure's tables yet: {error}");
        }
        // An idle process starts the grace period too. Otherwise the next job would have to wait for all of it.
        let (recorded_lineage, _) = self.recorded_lineage.lock().clone().unwrap_or_default();
        if let Some(ttl) = self.writer_ttl
            && row.get::<_, Option<&str>>("lineage")? != recorded_lineage
        {
            let _ = self.record_lineage(ttl).await;
        }
        if row.get("synchronous") || self.lacks_standby.load(Ordering::Relaxed) {
            self.check_standbys().await.ok()?;
        }
        Some(())
    }

    /// Creates what a reset has removed. A migration is a transaction of several statements, so it
    /// gets a connection of its own.
    async fn repair(&self) -> Result<(), ConnectError> {
        let (connection, former_ttl) = (self.dialer.dial().await?, *self.longest_ttl.lock());
        let tables = schema::Tables::find(&self.dialer, &connection, Mode::Normal).await?;
        tables.prepare(Some(former_ttl)).await?;
        *self.recorded_lineage.lock() = None;
        Ok(())
    }

    /// Returns the row of `heartbeat.sql`.
    pub(crate) async fn sample_clock(&self) -> Result<Option<Row>, ConnectError> {
        let sql = &self.sql;
        let statement = self.writer_ttl.map_or(&sql.heartbeat, |_| &sql.heartbeat_with_lineage);
        let sent_at = tenure_clock::now();
        let rows = self.client.query_untracked(statement, &[]).await;
        let row = rows.map_err(|error| self.dialer.to_connect_error(error))?.pop();
        Ok(row.inspect(|row| self.check_clock(row, sent_at)))
    }

    /// Fails while commits wait for a synchronous standby, and logs when that begins and ends.
    pub(crate) async fn check_standbys(&self) -> Result<(), StoreError> {
        let rows = ignore_denial(self.client.query_untracked(&self.sql.standbys, &[]).await)?;
        let problem = self.standby_problem(rows.first()).await;
        match (self.lacks_standby.swap(problem.is_some(), Ordering::Relaxed), &problem) {
            (false, Some(why)) => tracing::warn!(%why, "PostgreSQL cannot commit"),
            (true, None) => tracing::info!("PostgreSQL can commit again"),
            _ => {}
        }
        problem.map_or(Ok(()), |why| Err(StoreError::Refused { why }))
    }

    async fn standby_problem(&self, row: Option<&Row>) -> Option<String> {
        let earlier_commits = self.test_commits.lock().take();
        let row = row?;
        let names: &str = row.get("names");
        let (connected, required): (i64, i64) = (row.get("connected"), row.get("required"));
        let is_down = row.get("is_stalled")
            || connected < required
                && !(row.get("may_write") && self.can_commit(earlier_commits).await);
        is_down.then(|| {
            format!(
                "commits wait for a synchronous standby that is missing or does not respond \
                 ({connected} connected, {required} required by synchronous_standby_names = \
                 '{names}'); restore the standby, or change that setting"
            )
        })
    }

    /// Tests a commit, because a server need not list its standbys. One success may be an accident
    /// of timing, so each counts only for as long as the successes before it have lasted.
    async fn can_commit(&self, earlier: Option<(Moment, Moment)>) -> bool {
        let now = tenure_clock::now();
        if earlier.is_some_and(|(first, last)| now < last + last.since(first)) {
            *self.test_commits.lock() = earlier;
            return true;
        }
        let params = [(&self.lock_timeout as _, Type::TEXT)];
        // If it hangs, it must not hold up the reads on the main connection.
        let commit = self.spare_client.query_once(Lane::Renewal, &self.sql.test_commit, &params);
        let result = tokio::time::timeout(self.dialer.timeout / 4, commit).await;
        let has_committed = matches!(result, Ok(Ok(_)));
        *self.test_commits.lock() =
            has_committed.then(|| (earlier.map_or(now, |(first, _)| first), now));
        has_committed
    }

    /// `None` behind a transaction pooler, where a client needs no connection of its own to the server.
    pub(crate) async fn free_connections(&self) -> Option<usize> {
        let support = *self.dialer.notify_support.lock();
        let is_pooled = match support {
            // There was no probe, so a session pool counts too.
            Some(NotifySupport::Disabled) => self.client.connection().await.ok()?.server.is_pooled,
            support => support == Some(NotifySupport::NotDelivered),
        };
        if is_pooled {
            return None;
        }
        let rows = self.client.query(include_str!("../../sql/free_connections.sql"), &[]).await;
        Some(usize::try_from(rows.ok()?.pop()?.get::<_, i64>("free")).unwrap_or(0))
    }

    pub(crate) async fn warn_of_connection_usage(&self) {
        static HAS_WARNED: std::sync::OnceLock<()> = std::sync::OnceLock::new();
        // An administrator may have revoked access to the statistics.
        let rows = self.client.query(include_str!("../../sql/connections.sql"), &[]).await;
        let Some(row) = rows.unwrap_or_default().pop() else { return };
        let connections: i64 = row.get("connections");
        let max_connections: i64 = row.get("max_connections");
        if connections * 2 > max_connections && HAS_WARNED.set(()).is_ok() {
            tracing::warn!(
                connections,
                max_connections,
                "Tenure holds over half of the database server's connections; raise \
                 max_connections or use PgBouncer: see docs/stores/postgres.md"
            );
        }
    }
}
