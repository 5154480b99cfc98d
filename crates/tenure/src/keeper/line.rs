//! The way to the store, whichever it is.

use tenure_core::{
    ElectionName, Moment, RequestId, Revision, SessionId,
    backend::{Slot, StoreError},
    ledger::Command,
};
use tokio::sync::oneshot;

#[cfg(has = "client")]
use super::quorum::QuorumLine;
use super::{Publication, input::Input, store::StoreLine};

/// One ordered stream of wishes to a store, and of news from it.
#[derive(Debug)]
pub(super) enum Line {
    #[cfg(has = "client")]
    Quorum(Box<QuorumLine>),
    Store(Box<StoreLine>),
}

macro_rules! either {
    ($line:expr, $inner:ident => $call:expr) => {
        match $line {
            #[cfg(has = "client")]
            Line::Quorum($inner) => $call,
            Line::Store($inner) => $call,
        }
    };
}

impl Line {
    pub(super) fn is_quorum(&self) -> bool {
        !matches!(self, Self::Store(_))
    }

    /// Whether nothing is under way at a store of leases.
    pub(super) fn is_idle(&self) -> bool {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => true,
            Self::Store(line) => line.is_idle(),
        }
    }

    /// Why a store of leases gives no answer. The client of a quorum knows that itself.
    pub(super) fn trouble(&self) -> String {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => String::new(),
            Self::Store(line) => line.trouble(),
        }
    }

    /// The next news, if what happened is any. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Input> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(line) => line.next().await,
            Self::Store(line) => line.next().await.map(Input::News),
        }
    }

    /// What has arrived already, if anything has; whether it is news or not.
    pub(super) fn next_now(&mut self) -> Option<Option<Input>> {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(line) => line.next_now(),
            Self::Store(_) => None,
        }
    }

    /// A command, until it is answered.
    pub(super) fn ask(&mut self, request: RequestId, command: Command, now: Moment) {
        either!(self, line => line.ask(request, command, now));
    }

    /// Tells a node again what is followed. Without a campaign it would not know.
    pub(super) fn begin_again(&mut self) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(line) => line.begin_again(),
            Self::Store(_) => {}
        }
    }

    /// A renewal, once.
    pub(super) fn renew(&mut self, session: SessionId, renewal: u64) {
        either!(self, line => line.renew(session, renewal));
    }

    /// Takes a slot; the reply comes when the store has answered.
    pub(super) fn take(&self, slot: Slot, reply: oneshot::Sender<Result<Slot, StoreError>>) {
        either!(self, line => line.take(slot, reply));
    }

    /// Writes a setting; the reply comes when the store has answered.
    pub(super) fn publish(
        &self,
        setting: Publication,
        reply: oneshot::Sender<Result<Revision, StoreError>>,
    ) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(line) => line.publish(setting, reply),
            Self::Store(_) => {
                drop(setting);
                let why =
                    "this store keeps no settings: a quorum of Tenure nodes does (tenure://...)";
                // The caller may have gone.
                let _ = reply.send(Err(StoreError::Refused { why: String::from(why) }));
            }
        }
    }

    /// Follows an election that is contended for, or one that an observer wants to see.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub(super) fn follow(&mut self, election: &ElectionName, observed: bool, now: Moment) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(line) => line.follow(election, observed),
            Self::Store(line) => line.follow(election, now),
        }
    }

    pub(super) fn unfollow(&mut self, election: &ElectionName) {
        either!(self, line => line.unfollow(election));
    }

    /// Time has passed. A renewal that is late is looked after at once where somebody leads.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub(super) fn tick(&mut self, now: Moment, leads: impl FnOnce() -> bool) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(line) => line.tick(now, leads),
            Self::Store(line) => line.tick(now),
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        either!(self, line => line.next_deadline())
    }

    /// The session is about to be closed: hand-overs to a candidate leave before.
    #[cfg_attr(not(has = "client"), allow(unused_variables))]
    pub(super) fn let_transfers_leave(&mut self, now: Moment) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(line) => line.let_transfers_leave(now),
            Self::Store(_) => {}
        }
    }

    /// The session is being closed: what has not left yet ends with it.
    pub(super) fn forget_waiting(&mut self) {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(line) => line.forget_waiting(),
            Self::Store(_) => {}
        }
    }

    pub(super) fn has_open_requests(&self) -> bool {
        either!(self, line => line.has_open_requests())
    }
}
