//! The interface to external stores that only provide leases: Redis, etcd, ZooKeeper, PostgreSQL,
//! Kubernetes and the file system.
//!
//! A store crate implements [`Backend`]. Its required methods acquire, renew, release and read
//! leases, and are safe to retry. The others have defaults, and add features such as the records of
//! jobs. None contains policy: two state machines, shared by all stores, decide what to send, how
//! to interpret responses and how long a lease is valid. They are the contender
//! ([`crate::candidate`]) and the [`StoreAdapter`], which executes the contender's commands on a
//! store that has no queue, session table or log.

mod capabilities;
mod controls;
mod diagnostics;
pub mod expiry_tracker;
mod hints;
mod obstacle;
mod pem;
mod profile;
mod record;
mod store_adapter;
mod upkeep;
mod url;

use alloc::{boxed::Box, string::String, vec::Vec};
use core::{fmt, future::Future, num::NonZeroUsize, pin::Pin, time::Duration};

pub use crate::slot::Slot;
pub use capabilities::{Capabilities, Guarantee};
pub use controls::{
    Announcement, AnnouncementKind, Attempt, Controls, LeaderRequest, MAX_QUEUE_LEN, MAX_STANDBYS,
    MarkWrite, Marks, Queueing,
};
pub use diagnostics::Diagnostics;
pub use hints::Hints;
pub use obstacle::Obstacle;
pub use pem::{PemKind, decode_text, normalize_pem, tls_error_hint};
pub use profile::{StoreKind, StoreProfile};
pub use record::Record;
pub use store_adapter::{AdapterEffect, StoreAdapter, StoreOperation, StoreResponse};
pub use upkeep::{Survey, Sweep, Upkeep};
pub use url::{Host, Login, Secret, StoreUrl, UrlParts};

use crate::{
    CandidateId, ElectionName, Incarnation, Leader, Observation, RequestId, Revision, SessionId,
    Token, Value,
    candidate::HolderStatus,
    ledger::Outcome,
    timing::{RenewalMode, Ttl},
};

/// The future returned by a store operation.
///
/// Cancel safety: if it is dropped, the outcome is unknown, but the operation is never half
/// applied.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// The kinds of opaque record that a store keeps for an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordKind {
    /// The runs of a job.
    Runs,
    /// The state of a service.
    Service,
}

/// Elections, each with its record or the reason why the store cannot read that record.
pub type RunRecords = Vec<(ElectionName, Result<Vec<u8>, StoreError>)>;

const DEFAULT_READ_BATCH: NonZeroUsize = NonZeroUsize::new(256).unwrap();

/// A store that can hold elections.
///
/// Operations may run concurrently: a renewal must never wait for another response. Every operation
/// may be retried, and may take effect after its future was dropped.
///
/// **A session that is not renewed must expire.** A contender forgets a session even if the store
/// did not confirm the close, and a crashed process sends nothing. Whatever they leave behind (a
/// lease, a queue entry) must expire about one ttl after its last renewal.
///
/// **An abandoned tenure must not stay held.** An acquisition may take effect after the candidate
/// has left the election. If a tenure is not renewed individually, but lasts as long as its session
/// or process, it would block all other candidates. The crate of such a store must prevent that or
/// release the tenure.
pub trait Backend: fmt::Debug + Send + Sync {
    /// The guarantees of this store, as configured.
    fn capabilities(&self) -> &Capabilities;

    /// The timeout for operations that write, if it should differ from [`Connect::timeout`]: for a
    /// store whose writes can be slow while it is healthy. No operation gets longer than the ttl.
    fn write_timeout(&self) -> Option<Duration> {
        None
    }

    /// How this store processes renewals.
    fn renewal_mode(&self) -> RenewalMode {
        RenewalMode::Pipelined
    }

    /// Opens a session. The store keeps it for at least `ttl` after receiving the request.
    fn open(&self, session: SessionId, ttl: Ttl) -> StoreFuture<'_, ()>;

    /// Closes a session, releasing its tenures and queue entries. All its work has stopped.
    fn close(&self, session: SessionId) -> StoreFuture<'_, ()>;

    /// Acquires the election if it is free, and joins its queue if the store has one. If the
    /// session already holds it, returns the same token and extends the lease to at least one ttl
    /// from receipt of the request. A store with [`Controls`] may leave a lease unchanged that the
    /// session holds under another id or value. The caller then withdraws, and tries again.
    fn acquire(&self, request: AcquireRequest) -> StoreFuture<'_, ElectionState>;

    /// Leaves the queue of an election that this session does not hold.
    fn withdraw(&self, session: SessionId, election: ElectionName) -> StoreFuture<'_, ()>;

    /// Extends the session and these tenures to at least one ttl from receipt of the request.
    /// Returns the elections that the session does not hold.
    fn renew(
        &self,
        session: SessionId,
        leases: Vec<HeldLease>,
    ) -> StoreFuture<'_, Vec<ElectionName>>;

    /// Releases a tenure whose work has stopped, to `successor` if the store supports that. Returns
    /// false if the session did not hold it with this token.
    fn release(&self, lease: HeldLease, successor: Option<CandidateId>) -> StoreFuture<'_, bool>;

    /// Releases the tenure of another process that is proven dead. The other tenures of that
    /// session may end as well. A store without this operation does nothing, and the lease expires.
    fn bury(&self, _hold: HeldLease) -> StoreFuture<'_, ()> {
        Box::pin(core::future::ready(Ok(())))
    }

    /// Reads the state of these elections, in the same order.
    fn look(&self, elections: Vec<ElectionName>) -> StoreFuture<'_, Vec<ElectionState>>;

    /// The most elections that [`Backend::look`] is given. One timeout covers them all, so the store
    /// must read that many in a few round trips.
    #[doc(hidden)]
    fn max_read_batch(&self) -> NonZeroUsize {
        DEFAULT_READ_BATCH
    }

    /// Lists the elections with this name prefix, including vacant ones, in any order.
    fn list(&self, _prefix: String) -> StoreFuture<'_, Vec<ElectionName>> {
        let reason = alloc::format!("{} does not list its elections", self.capabilities().store);
        Box::pin(core::future::ready(Err(StoreError::Refused { why: reason })))
    }

    /// Claims a slot for a leader: records it durably, unless an equal or later slot (in byte
    /// order) is recorded. Returns the slot recorded afterwards. If that has the caller's slot name
    /// and token, the claim succeeded, so retries are safe.
    fn take(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        let reason = alloc::format!("{} cannot record {}", self.capabilities().store, slot.name);
        Box::pin(core::future::ready(Err(StoreError::Refused { why: reason })))
    }

    /// Like [`Backend::take`], but adds the result of a past tenure while the election is vacant.
    /// Only a store whose `take` checks the holder needs to implement it.
    fn amend_slot(&self, slot: Slot) -> StoreFuture<'_, Slot> {
        self.take(slot)
    }

    /// Reads the recorded slot without leading. Returns `None` if no slot was ever claimed.
    ///
    /// The default writes, so a store with read-only users must override it.
    fn slot(&self, election: ElectionName) -> StoreFuture<'_, Option<Slot>> {
        // Sorts before every other name, so it is recorded only if there is no slot yet.
        let name = Value::new("!").unwrap_or_default();
        let probe = Slot { election, name, token: Token::default() };
        Box::pin(async move { Ok(Some(self.take(probe).await?).filter(Slot::is_claimed)) })
    }

    /// An election's record of this kind, if one is stored. Its content is opaque to the store.
    fn read_record(
        &self,
        _kind: RecordKind,
        _election: ElectionName,
    ) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(core::future::ready(Ok(None)))
    }

    /// The records of all elections with this name prefix, in any order. The default sends a request
    /// for every election, including locks; a store should enumerate the records themselves.
    fn list_records(&self, kind: RecordKind, prefix: String) -> StoreFuture<'_, RunRecords> {
        Box::pin(async move {
            let mut records = Vec::new();
            for election in self.list(prefix).await? {
                match self.read_record(kind, election.clone()).await.transpose() {
                    Some(Err(error @ StoreError::Unavailable { .. })) => return Err(error),
                    record => records.extend(record.map(|record| (election, record))),
                }
            }
            Ok(records)
        })
    }

    /// Compare-and-swap: if the stored record is still `expected`, replaces it, or removes it if
    /// `record` is `None`. Returns whether it did. A record outlives the tenure and does not expire.
    ///
    /// A run record must be durable on return. The write of a service record must not delay a
    /// renewal or a release, and may be concurrent with either.
    fn swap_record(
        &self,
        _kind: RecordKind,
        _election: ElectionName,
        _expected: Option<Vec<u8>>,
        _record: Option<String>,
    ) -> StoreFuture<'_, bool> {
        let reason = alloc::format!("{} keeps no such records", self.capabilities().store);
        Box::pin(core::future::ready(Err(StoreError::Refused { why: reason })))
    }

    /// False if the store serves reads, but would not commit anyone's write. A store that knows why
    /// fails with [`StoreError::Refused`] instead. Changes nothing.
    fn accepts_writes(&self) -> StoreFuture<'_, bool> {
        Box::pin(core::future::ready(Ok(true)))
    }

    /// The number of servers that the URL names and the number that it should name, if it lacks some.
    fn missing_servers(&self) -> StoreFuture<'_, Option<(usize, usize)>> {
        Box::pin(core::future::ready(Ok(None)))
    }

    /// Records a handover request for the current holder, unless the holder's token differs from
    /// `if_token`. The future yields the holder's token, if there is a holder. Returns `None` if
    /// the store does not support handover requests.
    fn request_handover(
        &self,
        _election: ElectionName,
        _if_token: Option<Token>,
    ) -> Option<StoreFuture<'_, Option<Token>>> {
        None
    }

    /// The token of the last tenure for which a handover was requested in this followed election.
    /// [`Backend::changed`] names the election when that token changes.
    fn handover_requested(&self, _election: &ElectionName) -> Option<Token> {
        None
    }

    /// The operations for an operator's commands, if the store has them.
    #[doc(hidden)]
    fn controls(&self) -> Option<&dyn Controls> {
        None
    }

    /// The operations for many names and candidates, if the store has them.
    #[doc(hidden)]
    fn upkeep(&self) -> Option<&dyn Upkeep> {
        None
    }

    /// The checks of the store's setup, if it has any.
    #[doc(hidden)]
    fn diagnostics(&self) -> Option<&dyn Diagnostics> {
        None
    }

    /// The permissions that a candidate of this election would lack, if the store can tell.
    fn missing_permissions(&self, _election: ElectionName) -> StoreFuture<'_, Vec<String>> {
        Box::pin(core::future::ready(Ok(Vec::new())))
    }

    /// Subscribes to this election's changes, see [`Backend::changed`].
    fn follow(&self, election: ElectionName);

    /// Unsubscribes from this election's changes.
    fn unfollow(&self, election: &ElectionName);

    /// Waits for the next hint that something may have changed. Never completes if the store cannot
    /// push notifications; polling still finds every change, only later.
    ///
    /// Cancel safety: safe. A hint that arrives between calls is returned by the next one.
    fn changed(&self) -> Pin<Box<dyn Future<Output = Change> + Send + '_>>;
}

/// A request to acquire an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquireRequest {
    /// The candidate's session.
    pub session: SessionId,
    /// The election.
    pub election: ElectionName,
    /// The candidate's id.
    pub candidate: CandidateId,
    /// The value published to observers.
    pub value: Value,
    /// The lease duration.
    pub ttl: Ttl,
}

/// A tenure that a session holds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeldLease {
    /// The session that holds it.
    pub session: SessionId,
    /// The election.
    pub election: ElectionName,
    /// The tenure's fencing token.
    pub token: Token,
    /// The lease duration.
    pub ttl: Ttl,
}

/// The state of an election in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectionState {
    /// The election's holder, if there is one.
    pub holder: Option<(SessionId, Leader)>,
    /// Never decreases, and is never below the token of a current or past tenure.
    pub revision: Revision,
    /// The requesting session's position in the queue, from 1. Always 1 without a queue.
    pub position: u32,
    /// The delay until the next poll, for example until the lease expires. `None` if the store
    /// pushes every change.
    pub again: Option<Duration>,
}

impl ElectionState {
    /// The token, if this session holds the election.
    #[must_use]
    pub fn token_of(&self, session: SessionId) -> Option<Token> {
        self.holder
            .as_ref()
            .filter(|(holder, _)| *holder == session)
            .map(|(_, leader)| leader.token)
    }

    /// Whether the holder has the session, the id and the value of this request.
    #[doc(hidden)]
    #[must_use]
    pub fn is_held_for(&self, request: &AcquireRequest) -> bool {
        self.holder.as_ref().is_some_and(|(session, leader)| {
            (session, &leader.id, &leader.value)
                == (&request.session, &request.candidate, &request.value)
        })
    }
}

/// A change notification from the store. It is only a hint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// These elections may have changed.
    Elections(Vec<ElectionName>),
    /// Any election may have changed; hints may have been missed.
    Everything,
    /// The session has ended.
    Gone(SessionId),
}

/// Why a store operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The request could not be sent, or no response arrived. The outcome is unknown. Operations on
    /// slots and run records also report a temporary rejection in this way, so that they are retried.
    #[error("the store is unavailable: {why}")]
    Unavailable {
        /// The reason.
        why: String,
    },
    /// The store rejected the request. Nothing was changed.
    #[error("the store refused the request: {why}")]
    Refused {
        /// The store's error, its cause and how to fix it.
        why: String,
    },
    /// The store reports that this session has ended. Everything it held is lost.
    #[error("the store does not know session {session}")]
    NoSession {
        /// The session.
        session: SessionId,
    },
}

/// Options for connecting to a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connect {
    /// The store's URL: `redis://...`, `file:///...`.
    pub url: StoreUrl,
    /// The id of this process.
    pub process: Incarnation,
    /// The requested session ttl. [`Capabilities::lease`] returns the effective one.
    pub ttl: Ttl,
    /// The timeout of one request.
    pub timeout: Duration,
    /// Read-only: the connection is only used to observe, so the ttl is irrelevant.
    pub only_looks: bool,
}

/// How an elector uses its store. Most stores connect in the same way for all modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectMode {
    /// A connection of its own, which listens for notifications.
    Normal,
    /// The candidates of this process with the same URL share a few connections.
    Shared,
    /// For a candidate that is usually elected at once: it listens only if it has to wait. That holds up its
    /// other requests, so it should contend for one election.
    Lazy,
    /// Only reads, and does not listen for notifications.
    OneShot,
    /// Tests the connection and a candidate's permissions, without leaving anything in the store.
    DryRun,
}

/// Why connecting to a store failed. Nothing is held.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The URL cannot be used.
    #[error("{what}: {why}")]
    Url {
        /// The URL without its secrets.
        what: String,
        /// What is wrong, with an example of a valid URL.
        why: String,
    },
    /// The store did not respond. A retry may succeed.
    #[error("{store} is unavailable: {why}")]
    Unavailable {
        /// The store's name.
        store: String,
        /// The reason.
        why: String,
    },
    /// The store responds, but cannot be used.
    #[error("{store} cannot be used: {why}")]
    Unusable {
        /// The store's name.
        store: String,
        /// The reason, and how to fix it.
        why: String,
    },
}

/// An event from any kind of store, for the contender and for observers.
#[derive(Debug, Clone, PartialEq)]
pub enum StoreEvent {
    /// The outcome of a request.
    Outcome(RequestId, Outcome),
    /// The renewal with this number was acknowledged.
    Renewed(SessionId, u64),
    /// The session is not open.
    Gone(SessionId),
    /// The current state of an election.
    Seen(Box<ElectionUpdate>),
    /// What now keeps this process from leading an election that it contends for.
    Obstructed(ElectionName, Obstacle),
}

/// The state of one election, as reported by the store.
#[derive(Debug, Clone, PartialEq)]
pub struct ElectionUpdate {
    /// The election.
    pub election: ElectionName,
    /// The state for observers: the view of who leads, with its revision and age.
    pub observation: Observation,
    /// The state for the contender. `None` if the contender must not act on this update.
    pub seen: Option<HolderStatus>,
}
