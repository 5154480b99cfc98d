//! What a voter needs from the replica on its node.

use core::time::Duration;
use tenure_core::{Moment, SessionId, ledger::Ledger};
use tenure_replica::{Input, LogPosition, Now, Replica, ReplicaRequest};

/// The methods of [`Replica`] that a [`Voter`](super::Voter) calls. The exhaustive exploration
/// implements them without Raft, whose state cannot be cloned.
pub trait LocalReplica {
    /// See [`Replica::ask`].
    fn ask(&mut self, client: u64, number: u64, request: ReplicaRequest, now: Now);
    /// See [`Replica::handle`].
    fn handle(&mut self, input: Input, now: Now);
    /// See [`Replica::ledger`].
    fn ledger(&self) -> &Ledger;
    /// See [`Replica::position`].
    fn position(&self) -> LogPosition;
    /// See [`Replica::has_unapplied_entries`].
    fn has_unapplied_entries(&self) -> bool;
    /// See [`Replica::contact_age`].
    fn contact_age(&self, now: Moment) -> Option<Duration>;
    /// See [`Replica::unavailable_reason`].
    fn unavailable_reason(&self, now: Moment) -> String;
    /// See [`Replica::session_left`].
    fn session_left(&self, session: SessionId, now: Moment) -> Option<Duration>;
}

impl LocalReplica for Replica {
    fn ask(&mut self, client: u64, number: u64, request: ReplicaRequest, now: Now) {
        Replica::ask(self, client, number, request, now);
    }

    fn handle(&mut self, input: Input, now: Now) {
        Replica::handle(self, input, now);
    }

    fn ledger(&self) -> &Ledger {
        Replica::ledger(self)
    }

    fn position(&self) -> LogPosition {
        Replica::position(self)
    }

    fn has_unapplied_entries(&self) -> bool {
        Replica::has_unapplied_entries(self)
    }

    fn contact_age(&self, now: Moment) -> Option<Duration> {
        Replica::contact_age(self, now)
    }

    fn unavailable_reason(&self, now: Moment) -> String {
        Replica::unavailable_reason(self, now)
    }

    fn session_left(&self, session: SessionId, now: Moment) -> Option<Duration> {
        Replica::session_left(self, session, now)
    }
}
