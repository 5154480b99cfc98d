//! Throttles `CloseSession` proposals to the rate at which this node can apply them.
//!
//! A renewal is acknowledged only after all entries that were committed when it arrived are
//! applied. If a process dies that led 200 000 elections on a hundred sessions, applying the closes
//! can take longer than a lease. If all its sessions were closed at once, the successors would not
//! be renewed in time.
//!
//! The queue is dropped when the quorum leader changes. Deaths are reported again to the next
//! leader, which restarts the timers of all other sessions.
//!
//! **Invariant:** closing an etcd client's lease is never throttled. Those clients choose lease IDs
//! and may reuse them, so a late close would hit the new lease.
//!
//! **Invariant:** a session that is queued here is not renewed until the quorum leader changes. Its
//! holder may have sent a renewal meanwhile, and the response would cover a period that no timer
//! tracks.

use std::collections::VecDeque;

use tenure_core::{
    Moment,
    ledger::{Command, Ledger},
};

use super::{Now, Replica};
use crate::Proposal;

/// Queued and in-flight `CloseSession` commands, in log order.
#[derive(Debug, Default)]
pub(super) struct SessionCloseQueue {
    waiting: VecDeque<Command>,
    /// The last index of each proposed batch, and the number of elections that it affects.
    in_flight: VecDeque<(u64, u64)>,
    /// The total number of elections that in-flight batches affect.
    affected_elections: u64,
    /// When to retry after a rejected proposal.
    retry_at: Option<Moment>,
}

/// Limit on the elections affected by in-flight closes, as a multiple of `Config::changes_at_once`.
/// With a much lower limit the quorum would idle while an entry is replicated.
const IN_FLIGHT_FACTOR: u64 = 8;

impl SessionCloseQueue {
    pub(super) fn is_deferrable(command: &Command) -> bool {
        matches!(command, Command::CloseSession { session, .. } if !session.is_lease())
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.retry_at
    }

    /// Returns the commands that may be proposed now, and the number of elections that they affect.
    fn take_batch(&mut self, applied: u64, limit: u64, ledger: &Ledger) -> (Vec<Command>, u64) {
        while let Some(&(index, elections)) = self.in_flight.front()
            && index <= applied
        {
            self.in_flight.pop_front();
            self.affected_elections -= elections;
        }
        debug_assert!(
            !self.in_flight.is_empty() || self.affected_elections == 0,
            "the total counts only the batches in flight"
        );
        let mut batch = Vec::new();
        let mut affected_elections = 0;
        while self.affected_elections + affected_elections < limit
            && let Some(next) = self.waiting.pop_front()
        {
            affected_elections += election_count(ledger, &next);
            batch.push(next);
        }
        (batch, affected_elections)
    }
}

fn election_count(ledger: &Ledger, command: &Command) -> u64 {
    let session = command.session().and_then(|session| ledger.session(session));
    session.map_or(0, |session| session.elections().len()).max(1) as u64
}

impl Replica {
    /// Queues these commands and proposes as many as the limit allows.
    pub(super) fn close_sessions(&mut self, commands: Vec<Command>, now: Now) {
        let Some(leader_state) = &mut self.leader_state else { return };
        debug_assert!(
            commands.iter().all(|command| SessionCloseQueue::is_deferrable(command)
                && command.session().is_some_and(|session| !leader_state.timers.is_open(session))),
            "a queued session belongs to a process, and is not renewed any more"
        );
        leader_state.close_queue.waiting.extend(commands);
        if leader_state.close_queue.retry_at.is_some_and(|at| now.moment < at) {
            return;
        }
        leader_state.close_queue.retry_at = None;
        // The ledger can blame an outage for the end of a tenure only if the outage is logged
        // first, so the closes wait for it. See `outage.rs`.
        if leader_state.awaits_outage() {
            return;
        }
        let limit = IN_FLIGHT_FACTOR * self.config.changes_at_once;
        let applied = self.consensus.applied();
        let (batch, elections) = leader_state.close_queue.take_batch(applied, limit, &self.ledger);
        if batch.is_empty() {
            return;
        }
        let proposal = |command: &Command| {
            Proposal { request: None, at: now.wall, command: command.clone() }.encode()
        };
        if let Ok((_, last_index)) = self.consensus.propose(batch.iter().map(proposal).collect()) {
            leader_state.close_queue.in_flight.push_back((last_index, elections));
            leader_state.close_queue.affected_elections += elections;
            return;
        }
        // Rejected, for example during a leadership transfer.
        leader_state.close_queue.retry_at = Some(now.moment + self.config.heartbeat);
        batch
            .into_iter()
            .rev()
            .for_each(|command| leader_state.close_queue.waiting.push_front(command));
    }
}
