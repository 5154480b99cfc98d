//! Sessions whose time is over end in the log no faster than this node applies what follows.
//!
//! A renewal is answered once everything is applied that was committed when it came. When a process dies that led
//! 200 000 elections on a hundred sessions, this may take longer than a lease: if all of them ended in the log at
//! once, the next leaders would not be renewed in time.
//!
//! What waits here is forgotten with the quorum leader. The next one is told of the dead again, and gives all others a
//! full lease.
//!
//! **Invariant:** no end of a lease of etcd's clients waits here. They choose its number and may take it again, and a
//! late end would close the new one.
//! **Invariant:** a session whose end waits here is not renewed until there is another quorum leader. Its holder may
//! have asked meanwhile, and the answer would cover a time that no clock here knows of.

use std::collections::VecDeque;

use tenure_core::{
    Moment,
    ledger::{Command, Ledger},
};

use super::{Now, Replica};
use crate::Proposal;

/// Ends of sessions in the order in which they enter the log, and what is on its way.
#[derive(Debug, Default)]
pub(super) struct Endings {
    waiting: VecDeque<Command>,
    /// Where those stand that entered the log, and how many elections they concern.
    under_way: VecDeque<(u64, u64)>,
    /// All these elections.
    changing: u64,
    /// The log took nothing: when it is tried again.
    again_at: Option<Moment>,
}

/// How many elections the ends under way may concern, as a multiple of `Config::changes_at_once`. With far fewer, the
/// quorum would have nothing to do while an entry travels.
const UNDER_WAY: u64 = 8;

impl Endings {
    pub(super) fn may_wait(command: &Command) -> bool {
        matches!(command, Command::CloseSession { session, .. } if !session.is_lease())
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.again_at
    }

    /// The endings that may enter the log now, and how many elections they concern.
    fn take(&mut self, applied: u64, limit: u64, ledger: &Ledger) -> (Vec<Command>, u64) {
        while let Some(&(at, elections)) = self.under_way.front()
            && at <= applied
        {
            self.under_way.pop_front();
            self.changing -= elections;
        }
        let (mut taken, mut changing) = (Vec::new(), 0);
        while self.changing + changing < limit
            && let Some(next) = self.waiting.pop_front()
        {
            changing += elections(ledger, &next);
            taken.push(next);
        }
        (taken, changing)
    }
}

fn elections(ledger: &Ledger, end: &Command) -> u64 {
    let session = end.session().and_then(|session| ledger.session(session));
    session.map_or(0, |session| session.elections().len()).max(1) as u64
}

impl Replica {
    /// Queues these ends behind those that wait, and puts as many into the log as this node can keep up with.
    pub(super) fn end_sessions(&mut self, ends: Vec<Command>, now: Now) {
        let Some(leading) = &mut self.leading else { return };
        leading.endings.waiting.extend(ends);
        if leading.endings.again_at.is_some_and(|at| now.moment < at) {
            return;
        }
        leading.endings.again_at = None;
        let limit = UNDER_WAY * self.config.changes_at_once;
        let applied = self.consensus.applied();
        let (taken, elections) = leading.endings.take(applied, limit, &self.ledger);
        if taken.is_empty() {
            return;
        }
        let proposal = |command: &Command| {
            Proposal { request: None, at: now.wall, command: command.clone() }.encode()
        };
        if let Ok((_, last)) = self.consensus.propose(taken.iter().map(proposal).collect()) {
            leading.endings.under_way.push_back((last, elections));
            leading.endings.changing += elections;
            return;
        }
        // The quorum is being handed over, say.
        leading.endings.again_at = Some(now.moment + self.config.heartbeat);
        taken.into_iter().rev().for_each(|end| leading.endings.waiting.push_front(end));
    }
}
