//! Keeps the main connection alive, and decides when a second one is needed.

use std::{
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use tenure_core::backend::{ConnectError, ConnectMode};

use super::StoreState;
use crate::{
    connection::NotifySupport,
    error::QueryError,
    reconnect::{Lane, ReconnectingClient},
    row::Row,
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

    /// Starts the heartbeat task. With `should_count_connections`, the first successful heartbeat also
    /// checks how many connections Tenure uses, which `connect_lazy` skips at startup.
    pub(crate) fn start_heartbeat(self: &Arc<Self>, mut should_count_connections: bool) {
        let state = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                let Some(state) = Weak::upgrade(&state) else { return };
                state.spare_client.disconnect_if_idle(HEARTBEAT_INTERVAL / 2);
                // A failure closes the connection, and the next statement reconnects. That is also how
                // an idle agent works through PgBouncer's dead connections, one in each interval.
                if state.heartbeat().await.is_some()
                    && std::mem::take(&mut should_count_connections)
                {
                    state.warn_of_connection_usage().await;
                }
            }
        });
    }

    /// Samples the server's clock, and then does whatever upkeep is due: leaves a server that has become a
    /// logical subscriber, repairs missing tables, records a failover, and checks the synchronous standbys.
    /// Returns `None` if it stopped early.
    async fn heartbeat(&self) -> Option<()> {
        let row = self.sample_clock().await.ok()??;
        if row.get("may_subscribe").ok()? {
            let rows = self.client.query_in(Lane::Renewal, &self.sql.subscription, &[]).await.ok();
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
        // A changed lineage means a failover. Record it even if this process is idle, so that the grace
        // period starts now. Otherwise the next job would start it, and wait for all of it.
        let recorded_lineage = self.lineage.recorded().0.unwrap_or_default();
        if let Some(ttl) = self.writer_ttl
            && row.get::<Option<&str>>("lineage").ok()?? != recorded_lineage
        {
            let _ = self.record_lineage(ttl).await;
        }
        if row.get::<bool>("synchronous").ok()? || self.standbys.is_failing() {
            self.check_standbys().await.ok()?;
        }
        Some(())
    }

    /// Creates what a reset has removed. A migration is a transaction of several statements, so it
    /// gets a connection of its own.
    async fn repair(&self) -> Result<(), ConnectError> {
        let (connection, former_ttl) = (self.dialer.dial().await?, self.lineage.longest_ttl());
        let tables = schema::Tables::find(&self.dialer, &connection, ConnectMode::Normal).await?;
        tables.prepare(Some(former_ttl)).await?;
        self.lineage.forget();
        Ok(())
    }

    /// Returns the row of `heartbeat.sql`.
    pub(crate) async fn sample_clock(&self) -> Result<Option<Row>, ConnectError> {
        let sql = &self.sql;
        let statement = self.writer_ttl.map_or(&sql.heartbeat, |_| &sql.heartbeat_with_lineage);
        let sent_at = tenure_clock::now();
        let rows = self.client.query_in(Lane::Renewal, statement, &[]).await;
        let row = rows.map_err(|error| self.dialer.to_connect_error(error))?.pop();
        row.iter().try_for_each(|row| self.check_clock(row, sent_at))?;
        Ok(row)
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
        Some(usize::try_from(rows.ok()?.pop()?.get::<i64>("free").ok()?).unwrap_or(0))
    }

    /// Counts the connections whose `application_name` is `tenure`, or the same as our own.
    pub(crate) async fn warn_of_connection_usage(&self) {
        static HAS_WARNED: std::sync::OnceLock<()> = std::sync::OnceLock::new();
        // An administrator may have revoked access to the statistics.
        let rows = self.client.query(include_str!("../../sql/connections.sql"), &[]).await;
        let Some(row) = rows.unwrap_or_default().pop() else { return };
        let Ok(connections) = row.get::<i64>("connections") else { return };
        let Ok(max_connections) = row.get::<i64>("max_connections") else { return };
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
