//! Renews leases, and reads the requests for their leaders.

use std::sync::Arc;

use core::time::Duration;
use futures_util::future::try_join_all;
use tenure_core::{
    SessionId,
    backend::{HeldLease, LeaderRequest, StoreError},
};

use super::{RedisStore, grace_period_error, millis};
use crate::{
    dial::Connection,
    health::{ServerInfo, eviction_error},
    reply::{self, ScriptReply},
};

/// Maximum holds renewed per script call. A full batch blocks Redis for about 2 ms.
const RENEW_BATCH_SIZE: usize = 500;

impl RedisStore {
    /// Renews in concurrent batches of [`RENEW_BATCH_SIZE`]. The connection must already exist when
    /// the renewal is requested. A renewal that waited for a new connection could find a lease that
    /// had since ended and been granted to another candidate, and was then resurrected by a server
    /// that lost its latest writes.
    pub(super) async fn renew(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
        conn: Arc<Connection>,
    ) -> Result<Vec<Option<LeaderRequest>>, StoreError> {
        let batches =
            leases.chunks(RENEW_BATCH_SIZE).chain(leases.is_empty().then_some([].as_slice()));
        let batches = batches.map(|leases| self.renew_batch(session, leases, &conn));
        let requests = try_join_all(batches).await?.concat();
        self.manager.confirm(&conn).await?;
        if requests.contains(&None) {
            warn_of_eviction(&conn).await;
        }
        Ok(requests)
    }

    /// Like [`Self::renew`], but hedges a slow renewal over a second connection, because after a
    /// network stall the kernel retransmits on the old one only seconds later. The second
    /// connection leads to the same run of the server, so its renewal is equivalent to a delayed
    /// packet.
    pub(super) async fn renew_hedged(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
        conn: Arc<Connection>,
    ) -> Result<Vec<Option<LeaderRequest>>, StoreError> {
        let hedged_holds = leases.clone();
        let hedge =
            async { self.renew(session, hedged_holds, self.manager.hedge(&conn).await).await };
        tokio::select! {
            biased;
            result = self.renew(session, leases, Arc::clone(&conn)) => result,
            result = hedge => result,
        }
    }

    async fn renew_batch(
        &self,
        session: SessionId,
        leases: &[HeldLease],
        conn: &Connection,
    ) -> Result<Vec<Option<LeaderRequest>>, StoreError> {
        let ttl = leases.first().map_or(Duration::ZERO, |lease| lease.ttl.get());
        let mut script = self.scripts.renew.prepare_invoke();
        script.key(self.keys.server_run());
        script.arg(&conn.server_id).arg(session.process.get()).arg(session.number).arg(millis(ttl));
        for lease in leases {
            script.key(self.keys.lease(&lease.election)).key(self.keys.record(&lease.election));
            script.arg(lease.token.get());
        }
        let reply = self.manager.run_script(conn, &script).await?;
        match reply::parse_renew(reply).map_err(|error| self.manager.on_error(conn, &error))? {
            ScriptReply::Done(requests) => Ok(requests
                .iter()
                .map(|text| text.as_deref().map(LeaderRequest::from_text))
                .collect()),
            ScriptReply::ServerChanged => Err(self.manager.on_server_changed(conn)),
            ScriptReply::GracePeriod => Err(grace_period_error(conn)),
            ScriptReply::MaxTtlMismatch(their_max_ttl) => {
                Err(self.max_ttl_mismatch_error(their_max_ttl))
            }
            ScriptReply::EvictionEnabled(policy) => Err(eviction_error(&policy).to_store_error()),
        }
    }
}

/// Logs the likely cause of a lost lease, if the server has been set to evict keys.
async fn warn_of_eviction(conn: &Connection) {
    let info =
        redis::cmd("INFO").arg("memory").query_async::<String>(&mut conn.connection.clone()).await;
    if let Ok(Err(error)) = info.map(|info| ServerInfo::parse(&info).check_eviction()) {
        tracing::warn!(why = %error.message, "Redis has lost a lease");
    }
}
