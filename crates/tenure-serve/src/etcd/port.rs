//! State shared by all calls: the client to the node, and the data for response headers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tenure_core::{
    ClusterId, Moment, NodeId, NodeName, Revision, SessionId,
    ledger::{
        Command, Outcome,
        records::{Blob, Transaction, TransactionResult},
    },
};
use tenure_quorum::{
    client::Client,
    clock,
    wire::{RecordsReply, RecordsRequest, RecordsResult},
};
use tokio::sync::Semaphore;

use super::{
    campaign_lock::CampaignLocks,
    hub::{self, WatchHub},
    keys::to_i64,
    messages::Header,
    status::{Code, Status},
    users::Users,
    watch_update::EncodedUpdateCache,
};
use crate::metrics::EtcdMetrics;

/// Maximum number of in-flight transactions; others wait. The ledger remembers four times as many
/// outcomes, so a retry is recognized.
const MAX_IN_FLIGHT: usize = 1024;
/// Maximum number of leases whose TTL is cached.
const MAX_CACHED_LEASES: usize = 100_000;

/// An etcd port and its connection to the node.
pub(super) struct Port {
    pub(super) client: Client,
    pub(super) hub: WatchHub,
    pub(super) update_cache: EncodedUpdateCache,
    pub(super) users: Users,
    pub(super) campaign_locks: Arc<CampaignLocks>,
    pub(super) node_id: NodeId,
    pub(super) node_name: NodeName,
    /// The advertised client URLs.
    pub(super) urls: Vec<String>,
    /// Whether this process restarts its node when the node stops.
    pub(super) restarts_node: bool,
    pub(super) metrics: EtcdMetrics,
    cluster: ClusterId,
    /// The highest revision that this port has reported to any client.
    latest_reported_revision: AtomicU64,
    leases: Mutex<BTreeMap<SessionId, CachedLease>>,
    in_flight: Semaphore,
    /// Time and result of the last quorum check for callers that wait for quorum loss.
    pub(super) last_quorum_check: tokio::sync::Mutex<(Instant, bool)>,
}

/// What this port has cached about a lease.
#[derive(Debug, Clone, Copy)]
pub(super) struct CachedLease {
    /// The session's TTL, which includes the margin that `lease.rs` adds to the client's.
    pub(super) ttl: Duration,
    /// When this port sent the lease's last successful grant or renewal request.
    pub(super) renewed_at: Moment,
    /// When the response to that request arrived.
    pub(super) acked_at: Moment,
}

impl Port {
    pub(super) fn new(
        client: Client,
        cluster: ClusterId,
        (node_id, node_name): (NodeId, NodeName),
        urls: Vec<String>,
        users: Users,
        restarts_node: bool,
    ) -> Self {
        Self {
            client,
            hub: WatchHub::new(),
            update_cache: EncodedUpdateCache::default(),
            users,
            campaign_locks: Arc::default(),
            node_id,
            node_name,
            urls,
            restarts_node,
            metrics: EtcdMetrics::default(),
            cluster,
            latest_reported_revision: AtomicU64::new(0),
            leases: Mutex::default(),
            in_flight: Semaphore::new(MAX_IN_FLIGHT),
            last_quorum_check: tokio::sync::Mutex::new((Instant::now(), true)),
        }
    }

    /// The header of a response that reflects everything up to this revision.
    pub(super) fn header(&self, revision: Revision) -> Header {
        self.header_with_term(self.hub.progress().term, revision)
    }

    pub(super) fn header_with_term(&self, raft_term: u64, revision: Revision) -> Header {
        self.observe_revision(revision);
        Header {
            cluster_id: self.cluster.get(),
            member_id: self.node_id.get(),
            revision: to_i64(revision.get()),
            raft_term,
        }
    }

    /// Records that a client has seen this revision.
    pub(super) fn observe_revision(&self, revision: Revision) {
        self.latest_reported_revision.fetch_max(revision.get(), Ordering::Relaxed);
    }

    /// The highest revision that a client of this port may have seen. A new watch starts after it.
    pub(super) fn latest_revision(&self) -> Revision {
        let latest_reported_revision =
            Revision::new(self.latest_reported_revision.load(Ordering::Relaxed));
        latest_reported_revision.max(self.hub.progress().revision)
    }

    pub(super) fn current_header(&self) -> Header {
        self.header(self.latest_revision())
    }

    pub(super) async fn submit(&self, command: Command) -> Result<Outcome, Status> {
        match self.client.command(command).await? {
            Outcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok(outcome),
        }
    }

    pub(super) async fn transact(
        &self,
        transaction: Transaction,
    ) -> Result<(Revision, TransactionResult), Status> {
        let _permit = self.in_flight.acquire().await;
        match self.submit(Command::Transact(transaction)).await? {
            Outcome::Transacted(transacted) => {
                let message =
                    "tenure: the transaction was applied, but its response was lost: read again";
                let result =
                    transacted.done.ok_or_else(|| Status::new(Code::Unavailable, message))?;
                Ok((transacted.revision, result))
            }
            Outcome::NotTransacted(refusal) => Err(refusal.into()),
            other => {
                Err(Status::new(Code::Unknown, format!("tenure: unexpected response {other:?}")))
            }
        }
    }

    pub(super) async fn request_records(
        &self,
        request: RecordsRequest,
    ) -> Result<RecordsReply, Status> {
        let reply = hub::request_records(&self.client, request).await?;
        self.hub.observe_reply(&reply);
        Ok(reply)
    }

    /// Looks up a lease, optionally with its keys. `None` if it does not exist.
    pub(super) async fn fetch_lease(
        &self,
        session: SessionId,
        with_keys: bool,
    ) -> Result<Option<(CachedLease, Vec<Blob>)>, Status> {
        let request = RecordsRequest::Session { session, without_keys: !with_keys };
        let reply = self.request_records(request).await?;
        let RecordsResult::Session { ttl: Some(ttl), keys } = reply.answer else {
            self.forget_lease(session);
            return Ok(None);
        };
        let now = clock::moment();
        // The node does not say when the lease was last renewed. If this port does not know either, assume now.
        // A cached entry with another TTL is from an earlier lease with the same id.
        let fresh = CachedLease { ttl: ttl.get(), renewed_at: now, acked_at: now };
        let lease =
            self.cached_lease(session).filter(|cached| cached.ttl == ttl.get()).unwrap_or(fresh);
        Ok(Some((lease, keys)))
    }

    pub(super) fn cached_lease(&self, session: SessionId) -> Option<CachedLease> {
        self.leases.lock().get(&session).copied()
    }

    pub(super) fn record_renewal(&self, session: SessionId, ttl: Duration, renewed_at: Moment) {
        let mut leases = self.leases.lock();
        if leases.len() >= MAX_CACHED_LEASES && !leases.contains_key(&session) {
            leases.pop_first();
        }
        leases.insert(session, CachedLease { ttl, renewed_at, acked_at: clock::moment() });
    }

    pub(super) fn forget_lease(&self, session: SessionId) {
        self.leases.lock().remove(&session);
    }
}
