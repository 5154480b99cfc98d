//! The lease worker's connection to either kind of store.

use core::time::Duration;
use tenure_core::{
    ElectionName, Moment, RequestId, Revision, SessionId, Token,
    backend::{Slot, StoreError},
    ledger::{Command, EndReason},
};
use tokio::sync::oneshot;

#[cfg(has = "client")]
use super::quorum::QuorumConnection;
use super::{SettingWrite, external::StoreConnection, input::StoreInput};

/// An ordered stream of requests to a store, and of events from it.
#[derive(Debug)]
pub(super) enum Connection {
    #[cfg(has = "client")]
    Quorum(Box<QuorumConnection>),
    Store(Box<StoreConnection>),
}

macro_rules! dispatch {
    ($connection:expr, $inner:ident => $call:expr) => {
        match $connection {
            #[cfg(has = "client")]
            Connection::Quorum($inner) => $call,
            Connection::Store($inner) => $call,
        }
    };
}

impl Connection {
    pub(super) fn is_quorum(&self) -> bool {
        !matches!(self, Self::Store(_))
    }

    /// The connection, if the store is PostgreSQL or Redis. Those have `Controls`, which keep pauses,
    /// handover requests and standbys beside each lease.
    pub(super) fn with_controls(&mut self) -> Option<&mut StoreConnection> {
        match self {
            Self::Store(connection) if connection.has_controls() => Some(connection),
            _ => None,
        }
    }

    /// Whether an external store has no operations in flight.
    pub(super) fn is_idle(&self) -> bool {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => true,
            Self::Store(connection) => connection.is_idle(),
        }
    }

    /// Why an external store is not responding. For a quorum, the client tracks this.
    pub(super) fn last_error(&self) -> String {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => String::new(),
            Self::Store(connection) => connection.last_error(),
        }
    }

    /// Waits for activity, and returns the resulting input, if any. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<StoreInput> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => connection.next().await,
            Self::Store(connection) => connection.next().await.map(StoreInput::Event),
        }
    }

    /// Non-blocking version of `next`. The outer `None` means that nothing has arrived.
    pub(super) fn try_next(&mut self) -> Option<Option<StoreInput>> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => connection.try_next(),
            Self::Store(_) => None,
        }
    }

    /// Submits a command, which is retried until it has a response.
    pub(super) fn submit(&mut self, request: RequestId, command: Command, now: Moment) {
        dispatch!(self, connection => connection.submit(request, command, now));
    }

    /// Resends the subscriptions. A resumed tenure sends no campaign request, so the node would not
    /// otherwise learn them.
    pub(super) fn resubscribe(&mut self) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => connection.resubscribe(),
            Self::Store(_) => {}
        }
    }

    pub(super) fn limit_poll_interval(&mut self, max: Duration) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => {}
            Self::Store(connection) => connection.limit_poll_interval(max),
        }
    }

    /// Sends a renewal, without retries. Returns false if a standby leaves it to its next poll.
    pub(super) fn renew(&mut self, session: SessionId, renewal: u64) -> bool {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => {
                connection.renew(session, renewal);
                true
            }
            Self::Store(connection) => connection.renew(session, renewal),
        }
    }

    /// The duration of the last operation, if that was an acquisition. A standby's poll can acknowledge a
    /// renewal that it skipped earlier. The contender's own measurement would then include the wait for that
    /// poll.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => None,
            Self::Store(connection) => connection.round_trip(),
        }
    }

    /// At a grant of an external store: the tenure before it, if that was seen to end without an outage.
    pub(super) fn take_predecessor(
        &mut self,
        election: &ElectionName,
        now: Moment,
    ) -> Option<Token> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => None,
            Self::Store(connection) => connection.predecessors.take(election, now),
        }
    }

    /// Enters the end of a service's tenure in its history, once the tenure is released. A quorum
    /// does that by itself.
    pub(super) fn record_end(&mut self, election: &ElectionName, token: Token, reason: EndReason) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => {}
            Self::Store(connection) => connection.record_end(election, token, reason),
        }
    }

    /// Takes a slot, and replies when the store has responded.
    pub(super) fn take_slot(&self, slot: Slot, reply: oneshot::Sender<Result<Slot, StoreError>>) {
        dispatch!(self, connection => connection.take_slot(slot, reply));
    }

    /// Writes a setting, and replies when the store has responded.
    pub(super) fn publish(
        &self,
        setting: SettingWrite,
        reply: oneshot::Sender<Result<Revision, StoreError>>,
    ) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => connection.publish(setting, reply),
            Self::Store(_) => {
                drop(setting);
                let reason = "this store does not support settings: use a quorum of Tenure nodes (tenure://...)";
                // The caller may have been cancelled.
                let _ = reply.send(Err(StoreError::Refused { why: String::from(reason) }));
            }
        }
    }

    /// Follows an election for a campaign or an observer.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub(super) fn follow(&mut self, election: &ElectionName, is_observer: bool, now: Moment) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => connection.follow(election, is_observer),
            Self::Store(connection) => connection.follow(election, now),
        }
    }

    pub(super) fn refresh(&mut self, election: &ElectionName, now: Moment) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => {}
            Self::Store(connection) => connection.refresh(election, now),
        }
    }

    pub(super) fn unfollow(&mut self, election: &ElectionName) {
        dispatch!(self, connection => connection.unfollow(election));
    }

    /// Processes timers. If a quorum's response is late, a leader looks for another node at once, while
    /// standbys stagger their attempts.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub(super) fn tick(&mut self, now: Moment, is_leader: impl FnOnce() -> bool) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => connection.tick(now, is_leader),
            Self::Store(connection) => connection.tick(now),
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        dispatch!(self, connection => connection.next_deadline())
    }

    /// Sends pending transfers to named successors before the session is closed.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub(super) fn flush_transfers(&mut self, now: Moment) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => connection.flush_transfers(now),
            Self::Store(_) => {}
        }
    }

    /// Discards unsent requests, because the session is closing.
    pub(super) fn discard_unsent(&mut self) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(connection) => connection.discard_unsent(),
            Self::Store(_) => {}
        }
    }

    pub(super) async fn retry_releases(self) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => {}
            Self::Store(mut connection) => connection.retry_releases().await,
        }
    }

    pub(super) fn has_pending_requests(&self) -> bool {
        dispatch!(self, connection => connection.has_pending_requests())
    }
}
