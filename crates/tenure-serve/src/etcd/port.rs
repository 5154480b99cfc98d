//! What all calls share: the way to the node, and what is said at the head of every answer.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tenure_core::{
    ClusterId, NodeId, NodeName, Revision, SessionId,
    ledger::{
        Command, Outcome,
        records::{Blob, Done, Transaction},
    },
};
use tenure_quorum::{
    client::Client,
    transport::this_host,
    wire::{AboutRecords, RecordsAnswer, RecordsReply},
};
use tokio::sync::Semaphore;

use super::{
    hub::{self, Hub},
    keys::signed,
    messages::Header,
    news::LastNews,
    status::{Code, Status},
    turns::Turns,
    users::Users,
};
use crate::metrics::AsEtcd;

/// Transactions that are under way at once; others wait. The ledger remembers the answers of four
/// times as many, so that one that is sent again is known.
const UNDER_WAY: usize = 1024;
/// Leases whose length is remembered.
const LEASES: usize = 100_000;

/// One port, with the node behind it.
pub(super) struct Port {
    pub(super) client: Client,
    pub(super) hub: Hub,
    pub(super) last_news: LastNews,
    pub(super) users: Users,
    pub(super) turns: Arc<Turns>,
    pub(super) node: NodeId,
    pub(super) name: NodeName,
    /// Where clients reach this port.
    pub(super) urls: Vec<String>,
    /// This process starts its node again when that has stopped.
    pub(super) is_kept: bool,
    pub(super) metrics: AsEtcd,
    cluster: ClusterId,
    /// This boot of the machine.
    pub(super) boot: String,
    /// The last change that somebody was told of here.
    told: AtomicU64,
    leases: Mutex<BTreeMap<SessionId, Lease>>,
    under_way: Semaphore,
    /// When the quorum was last asked for callers that wait for its loss, and whether it answered.
    pub(super) looked: tokio::sync::Mutex<(Instant, bool)>,
}

/// A lease as far as this port knows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lease {
    pub(super) length: Duration,
    /// When this port sent the last grant or renewal of the lease that succeeded.
    pub(super) renewed: Instant,
}

impl Port {
    pub(super) fn new(
        client: Client,
        cluster: ClusterId,
        (node, name): (NodeId, NodeName),
        urls: Vec<String>,
        users: Users,
        is_kept: bool,
    ) -> Self {
        Self {
            client,
            hub: Hub::new(),
            last_news: LastNews::default(),
            users,
            turns: Arc::default(),
            node,
            name,
            urls,
            is_kept,
            metrics: AsEtcd::new(),
            cluster,
            boot: this_host().boot,
            told: AtomicU64::new(0),
            leases: Mutex::default(),
            under_way: Semaphore::new(UNDER_WAY),
            looked: tokio::sync::Mutex::new((Instant::now(), true)),
        }
    }

    /// The head of an answer that takes in everything up to this revision.
    pub(super) fn header(&self, revision: Revision) -> Header {
        self.header_in(self.hub.progress().term, revision)
    }

    pub(super) fn header_in(&self, raft_term: u64, revision: Revision) -> Header {
        self.saw(revision);
        Header {
            cluster_id: self.cluster.get(),
            member_id: self.node.get(),
            revision: signed(revision.get()),
            raft_term,
        }
    }

    /// Somebody was told of this change.
    pub(super) fn saw(&self, revision: Revision) {
        self.told.fetch_max(revision.get(), Ordering::Relaxed);
    }

    /// The last change that somebody was told of here: a watch that begins now begins behind it.
    pub(super) fn latest(&self) -> Revision {
        let told = Revision::new(self.told.load(Ordering::Relaxed));
        told.max(self.hub.progress().revision)
    }

    pub(super) fn header_now(&self) -> Header {
        self.header(self.latest())
    }

    pub(super) async fn wish(&self, command: Command) -> Result<Outcome, Status> {
        match self.client.command(command).await? {
            Outcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok(outcome),
        }
    }

    pub(super) async fn transact(
        &self,
        transaction: Transaction,
    ) -> Result<(Revision, Done), Status> {
        let _turn = self.under_way.acquire().await;
        match self.wish(Command::Transact(transaction)).await? {
            Outcome::Transacted(it) => {
                let lost =
                    "tenure: the transaction was carried out and its answer was lost: read again";
                let done = it.done.ok_or_else(|| Status::new(Code::Unavailable, lost))?;
                Ok((it.revision, done))
            }
            Outcome::NotTransacted(refusal) => Err(refusal.into()),
            other => {
                Err(Status::new(Code::Unknown, format!("tenure: unexpected answer {other:?}")))
            }
        }
    }

    pub(super) async fn ask(&self, about: AboutRecords) -> Result<RecordsReply, Status> {
        let reply = hub::ask(&self.client, about).await?;
        self.hub.heard(&reply);
        Ok(reply)
    }

    /// What is known about a lease, with its keys if they are wanted; none when there is no such
    /// lease.
    pub(super) async fn lease(
        &self,
        session: SessionId,
        with_keys: bool,
    ) -> Result<Option<(Lease, Vec<Blob>)>, Status> {
        let about = AboutRecords::Session { session, without_keys: !with_keys };
        let reply = self.ask(about).await?;
        let RecordsAnswer::Session { ttl: Some(ttl), keys } = reply.answer else {
            self.forget_lease(session);
            return Ok(None);
        };
        let new = Lease { length: ttl.get(), renewed: Instant::now() };
        let lease =
            self.known_lease(session).filter(|known| known.length == ttl.get()).unwrap_or(new);
        Ok(Some((lease, keys)))
    }

    pub(super) fn known_lease(&self, session: SessionId) -> Option<Lease> {
        self.leases().get(&session).copied()
    }

    pub(super) fn note_renewed(&self, session: SessionId, length: Duration, renewed: Instant) {
        let mut leases = self.leases();
        if leases.len() >= LEASES && !leases.contains_key(&session) {
            leases.pop_first();
        }
        leases.insert(session, Lease { length, renewed });
    }

    pub(super) fn forget_lease(&self, session: SessionId) {
        self.leases().remove(&session);
    }

    fn leases(&self) -> std::sync::MutexGuard<'_, BTreeMap<SessionId, Lease>> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
