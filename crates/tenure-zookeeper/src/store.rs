//! The `Backend` implementation for ZooKeeper.

use core::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering},
};
use std::collections::BTreeSet;

use parking_lot::Mutex;
use tenure_core::{
    CandidateId, ElectionName, SessionId,
    backend::{
        AcquireRequest, Backend, Capabilities, Change, ElectionState, HeldLease, RecordKind,
        RunRecords, Slot, StoreError, StoreFuture,
    },
    timing::Ttl,
};
use tokio::time::sleep;
use zookeeper_client::{Acl, Acls, Client, CreateMode, Error, Permission};

use crate::{
    claims::{Claims, NodeState},
    ensemble::{Ensemble, to_store_error, with_retries},
    nodes::{Paths, belongs_to},
    parents::GracePeriod,
    watches::Watches,
};

/// Name prefix of the nodes that test write access. No election's node starts with it.
pub(crate) const PROBE_PREFIX: &str = "!probe-";
/// Maximum number of held leases whose nodes are verified per renewal.
const MAX_HOLDS_CHECKED: usize = 64;

/// Elections on ZooKeeper.
#[derive(Debug)]
pub(crate) struct ZooKeeper {
    pub(crate) ensemble: Ensemble,
    pub(crate) paths: Paths,
    pub(crate) claims: Mutex<Claims>,
    pub(crate) watches: Mutex<Watches>,
    pub(crate) grace_period: Mutex<GracePeriod>,
    followed: Mutex<BTreeSet<ElectionName>>,
    capabilities: Capabilities,
    /// Index of the first hold that the next renewal verifies.
    check_cursor: AtomicUsize,
}

/// Converts a zxid, which is never negative.
pub(crate) fn to_unsigned(zxid: i64) -> u64 {
    u64::try_from(zxid).unwrap_or(0)
}

/// Treats deleting a missing node as success.
pub(crate) fn ignore_missing(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(Error::NoNode) => Ok(()),
        result => result,
    }
}

impl ZooKeeper {
    pub(crate) fn new(ensemble: Ensemble, paths: Paths, capabilities: Capabilities) -> Self {
        Self {
            ensemble,
            paths,
            claims: Mutex::default(),
            watches: Mutex::default(),
            grace_period: Mutex::default(),
            followed: Mutex::default(),
            capabilities,
            check_cursor: AtomicUsize::new(0),
        }
    }

    pub(crate) fn follows(&self, election: &ElectionName) -> bool {
        self.followed.lock().contains(election)
    }

    /// Lists the elections that have a node under one of `parents`.
    pub(crate) async fn list(
        &self,
        parents: &[String],
        prefix: &str,
    ) -> Result<Vec<ElectionName>, StoreError> {
        let client = self.ensemble.shared_client().await?;
        let mut elections = BTreeSet::new();
        for parent in parents {
            let nodes = with_retries!(self.ensemble, None, async {
                client.sync(parent).await?;
                match client.list_children(parent).await {
                    Err(Error::NoNode) => Ok(Vec::new()),
                    nodes => nodes,
                }
            })?;
            let nodes = nodes.iter().filter(|node| !node.starts_with(PROBE_PREFIX));
            let names = nodes.filter_map(|node| Paths::election_of(node));
            elections.extend(names.filter(|election| election.as_str().starts_with(prefix)));
        }
        Ok(elections.into_iter().collect())
    }

    /// The ACL for a new node. With a login, that is its creator and the users to whom an operator
    /// has opened `BASE/elections`: readers, or the same user with a new password. ZooKeeper itself
    /// does not inherit ACLs.
    pub(crate) async fn new_node_acl(&self, client: &Client) -> Result<Vec<Acl>, Error> {
        if !self.ensemble.has_login() {
            return Ok(Acls::anyone_all().to_vec());
        }
        let mut acl = match client.get_acl(&self.paths.elections()).await {
            Err(Error::NoNode | Error::NoAuth) => Vec::new(),
            result => result?.0,
        };
        // Do not copy write access for everyone: a client without a login may have created that node.
        acl.retain(|entry| entry.scheme() != "world" || entry.permission() == Permission::READ);
        acl.extend_from_slice(&Acls::creator_all());
        Ok(acl)
    }

    async fn open_session(&self, session: SessionId, ttl: Ttl) -> Result<(), StoreError> {
        self.grace_period.lock().observe_ttl(ttl.get());
        self.grace_period.lock().check()?;
        let client = self.ensemble.open(session, ttl.get()).await?;
        let path = self.paths.session(session);
        with_retries!(self.ensemble, Some(session), async {
            let acl = self.new_node_acl(&client).await?;
            let options = CreateMode::Ephemeral.with_acls(Acls::new(&acl));
            // Pipeline the requests. No session survives a loss of data, so one check for each is enough.
            let created = client.create(&path, &[], &options);
            let parent = client.check_stat(&self.paths.sessions());
            match (created.await, parent.await?) {
                (Ok(_) | Err(Error::NodeExists), Some(parent)) => {
                    self.grace_period.lock().observe_parent(&parent);
                    Ok(())
                }
                (Err(Error::NoNode), _) | (_, None) => {
                    self.ensure_parents(&client).await?;
                    // The next attempt creates the node.
                    Err(Error::NoNode)
                }
                (Err(error), _) => Err(error),
            }
        })?;
        self.grace_period.lock().check()
    }

    async fn close_session(&self, session: SessionId) -> Result<(), StoreError> {
        self.claims.lock().remove_session(session);
        self.ensemble.close(session).await
    }

    /// Renews the session in a way that survives any server failure.
    ///
    /// A read reaches the server that this process is connected to. If that is a follower, its next
    /// report passes the activity on to the leader, whose clock decides expiry. A later write takes
    /// the same path, in order, and is committed by a quorum. That proves that the report has
    /// arrived, and that any later leader of the ensemble starts its timer after the read. A ping
    /// response proves neither: a follower that is cut off from its leader keeps answering pings
    /// for many ticks.
    async fn confirm_session(&self, session: SessionId, client: &Client) -> Result<(), StoreError> {
        let path = self.paths.session(session);
        let no_session = || StoreError::NoSession { session };
        with_retries!(self.ensemble, Some(session), async {
            let report_delay = self.ensemble.report_delay(session);
            if !report_delay.is_zero() {
                client.check_stat(&path).await?;
                sleep(report_delay).await;
            }
            match client.set_data(&path, &[], None).await {
                Ok(_) => Ok(true),
                Err(Error::NoNode) => Ok(false),
                Err(error) => Err(error),
            }
        })?
        .then_some(())
        .ok_or_else(no_session)
    }

    /// Picks the holds that this renewal verifies, round-robin if there are too many.
    fn holds_to_check(&self, leases: &[HeldLease]) -> Vec<HeldLease> {
        let count = leases.len().min(MAX_HOLDS_CHECKED);
        let start = self.check_cursor.fetch_add(count, Ordering::Relaxed);
        let rotation = leases.iter().cycle().skip(start % leases.len().max(1));
        rotation.take(count).cloned().collect()
    }

    /// The path of a tenure that this session won.
    fn path_of(&self, lease: &HeldLease) -> Option<String> {
        let claims = self.claims.lock();
        match &claims.get(lease.session, &lease.election)?.node {
            NodeState::Created(own_node) if to_unsigned(own_node.czxid) == lease.token.get() => {
                Some(format!("{}/{}", self.paths.election(&lease.election), own_node.name))
            }
            _ => None,
        }
    }

    /// Returns the elections of those held tenures whose nodes are gone or belong to another
    /// session.
    async fn find_lapsed(
        &self,
        client: &Client,
        leases: &[HeldLease],
    ) -> Result<Vec<ElectionName>, StoreError> {
        let mut lapsed_elections = Vec::new();
        let owner = client.session_id().0;
        // Pipeline the requests.
        let mut pending = Vec::new();
        for lease in leases {
            match self.path_of(lease) {
                Some(path) => pending.push((lease, client.check_stat(&path))),
                None => lapsed_elections.push(lease.election.clone()),
            }
        }
        for (lease, stat) in pending {
            let stat = stat.await.map_err(|error| {
                self.ensemble.close_if_expired(to_store_error(&error, Some(lease.session)))
            })?;
            let still_held = stat.is_some_and(|stat| {
                stat.ephemeral_owner == owner && to_unsigned(stat.czxid) == lease.token.get()
            });
            if !still_held {
                self.claims.lock().remove(lease.session, &lease.election);
                lapsed_elections.push(lease.election.clone());
            }
        }
        Ok(lapsed_elections)
    }

    async fn renew_session(
        &self,
        session: SessionId,
        leases: &[HeldLease],
    ) -> Result<Vec<ElectionName>, StoreError> {
        let client = self.ensemble.client_for_renewal(session)?;
        self.confirm_session(session, &client).await?;
        // This server has applied our write, so its reads reflect all earlier deletions.
        self.find_lapsed(&client, leases).await
    }

    async fn leave_queue(
        &self,
        session: SessionId,
        election: &ElectionName,
    ) -> Result<(), StoreError> {
        let node = self.claims.lock().get(session, election).map(|claim| claim.node.clone());
        let Some(node) = node else { return Ok(()) };
        let client = self.ensemble.client(session)?;
        let parent = self.paths.election(election);
        with_retries!(self.ensemble, Some(session), async {
            let names = match &node {
                NodeState::None => Vec::new(),
                NodeState::Created(own_node) => vec![own_node.name.clone()],
                NodeState::Unknown => self.session_nodes(&client, session, election).await?,
            };
            for name in names {
                ignore_missing(client.delete(&format!("{parent}/{name}"), None).await)?;
            }
            Ok(())
        })?;
        self.claims.lock().remove(session, election);
        Ok(())
    }

    /// Deletes the node of another process's tenure. The path includes the sequence number, so a
    /// later candidacy is not affected.
    async fn delete_tenure_node(&self, lease: &HeldLease) -> Result<(), StoreError> {
        let client = self.ensemble.shared_client().await?;
        let parent = self.paths.election(&lease.election);
        with_retries!(self.ensemble, None, async {
            for name in self.session_nodes(&client, lease.session, &lease.election).await? {
                let path = format!("{parent}/{name}");
                let stat = client.check_stat(&path).await?;
                if stat.is_some_and(|stat| to_unsigned(stat.czxid) == lease.token.get()) {
                    ignore_missing(client.delete(&path, None).await)?;
                }
            }
            Ok(())
        })
    }

    /// Lists the nodes that earlier attempts of the session created. The leader handles `sync` in
    /// order, so the read reflects all earlier requests on this connection.
    pub(crate) async fn session_nodes(
        &self,
        client: &Client,
        session: SessionId,
        election: &ElectionName,
    ) -> Result<Vec<String>, Error> {
        let parent = self.paths.election(election);
        let sync = client.sync(&parent);
        let children = client.list_children(&parent);
        sync.await?;
        match children.await {
            Ok(children) => {
                Ok(children.into_iter().filter(|child| belongs_to(child, session)).collect())
            }
            Err(Error::NoNode) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

impl Backend for ZooKeeper {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn open(&self, session: SessionId, ttl: Ttl) -> StoreFuture<'_, ()> {
        Box::pin(self.open_session(session, ttl))
    }

    fn close(&self, session: SessionId) -> StoreFuture<'_, ()> {
        Box::pin(self.close_session(session))
    }

    fn acquire(&self, request: AcquireRequest) -> StoreFuture<'_, ElectionState> {
        Box::pin(async move { self.acquire_election(&request).await })
    }

    fn withdraw(&self, session: SessionId, election: ElectionName) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.leave_queue(session, &election).await })
    }

    fn renew(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<ElectionName>> {
        let checked_holds = self.holds_to_check(&leases);
        Box::pin(async move { self.renew_session(session, &checked_holds).await })
    }

    fn release(&self, lease: HeldLease, _successor: Option<CandidateId>) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let held = self.path_of(&lease).is_some();
            if held {
                self.leave_queue(lease.session, &lease.election).await?;
            }
            Ok(held)
        })
    }

    fn bury(&self, lease: HeldLease) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.delete_tenure_node(&lease).await })
    }

    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>> {
        Box::pin(async move { self.read_elections(&elections).await })
    }

    fn list(&self, prefix: String) -> StoreFuture<'_, Vec<ElectionName>> {
        let parents = [
            self.paths.elections(),
            self.paths.slots(),
            self.paths.records(RecordKind::Runs),
            self.paths.records(RecordKind::Service),
        ];
        Box::pin(async move { self.list(&parents, &prefix).await })
    }

    fn read_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
    ) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(self.read_record(kind, election))
    }

    fn list_records(&self, kind: RecordKind, prefix: String) -> StoreFuture<'_, RunRecords> {
        Box::pin(self.list_records(kind, prefix))
    }

    fn swap_record(
        &self,
        kind: RecordKind,
        election: ElectionName,
        expected: Option<Vec<u8>>,
        record: Option<String>,
    ) -> StoreFuture<'_, bool> {
        Box::pin(self.swap_record(kind, election, expected, record))
    }

    fn slot(&self, election: ElectionName) -> StoreFuture<'_, Option<Slot>> {
        Box::pin(self.read_slot(election))
    }

    fn take(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        Box::pin(self.take_slot(slot))
    }

    fn follow(&self, election: ElectionName) {
        self.followed.lock().insert(election);
    }

    fn unfollow(&self, election: &ElectionName) {
        self.followed.lock().remove(election);
        self.watches.lock().forget(election);
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>> {
        Box::pin(poll_fn(|cx| self.ensemble.hints.lock().poll(cx)))
    }
}
