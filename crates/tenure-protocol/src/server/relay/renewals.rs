//! Renewals, gathered into keepalives: one is under way at a time, and the next one takes along
//! what came meanwhile.

use std::collections::{BTreeMap, VecDeque};

use core::time::Duration;
use tenure_core::{Moment, SessionId, ledger::MAX_SESSIONS};

use crate::wire::{ClientFrame, Question};

/// Maximum number of queued renewals of one session from one client. More than one, because the etcd
/// port is a single client, and several of its callers may renew the same lease at once.
pub(super) const MAX_PER_SESSION: usize = 64;

/// One renewal that waits for a keepalive.
#[derive(Debug)]
pub(super) struct Renewal {
    pub(super) client: u64,
    pub(super) number: u64,
    pub(super) session: SessionId,
}

#[derive(Debug)]
pub(super) struct KeepAlive {
    pub(super) number: u64,
    pub(super) sent: Moment,
    pub(super) renewals: Vec<Renewal>,
}

impl KeepAlive {
    fn frame(&self) -> ClientFrame {
        let mut sessions: Vec<_> = self.renewals.iter().map(|renewal| renewal.session).collect();
        sessions.sort_unstable();
        sessions.dedup();
        ClientFrame { number: self.number, question: Question::KeepAlive { sessions } }
    }
}

/// What gathers, and what is under way.
#[derive(Debug)]
pub(super) struct Renewals {
    /// A keepalive is sent at least this often.
    every: Duration,
    /// By client and session: the order of arrival and the request number, the oldest first.
    gathering: BTreeMap<(u64, SessionId), VecDeque<(u64, u64)>>,
    arrivals: u64,
    pub(super) under_way: Option<KeepAlive>,
    next: Moment,
    /// When the answer that is awaited is late (again).
    late: Moment,
    /// When the first short lease is in danger of those whose renewals gather.
    waits_until: Option<Moment>,
}

impl Renewals {
    pub(super) fn new(every: Duration) -> Self {
        Self {
            every,
            gathering: BTreeMap::new(),
            arrivals: 0,
            under_way: None,
            next: Moment::default(),
            late: Moment::default(),
            waits_until: None,
        }
    }

    /// Queues a renewal. Returns the number of the client's request that was dropped for lack of room.
    pub(super) fn add(&mut self, renewal: &Renewal, late: Option<Moment>) -> Option<u64> {
        let key = (renewal.client, renewal.session);
        if self.gathering.len() >= MAX_SESSIONS && !self.gathering.contains_key(&key) {
            return Some(renewal.number);
        }
        self.waits_until = self.waits_until.into_iter().chain(late).min();
        let queued = self.gathering.entry(key).or_default();
        let dropped = if queued.len() >= MAX_PER_SESSION { queued.pop_front() } else { None };
        self.arrivals += 1;
        queued.push_back((self.arrivals, renewal.number));
        dropped.map(|(_, number)| number)
    }

    pub(super) fn forget(&mut self, client: u64) {
        self.gathering.retain(|(sender, _), _| *sender != client);
    }

    fn take_gathered(&mut self) -> Vec<Renewal> {
        let mut by_arrival = BTreeMap::new();
        for ((client, session), queued) in std::mem::take(&mut self.gathering) {
            for (arrival, number) in queued {
                by_arrival.insert(arrival, Renewal { client, number, session });
            }
        }
        by_arrival.into_values().collect()
    }

    /// Whether something gathered, or the last keepalive is old, and none is under way.
    pub(super) fn are_due(&self, now: Moment) -> bool {
        self.under_way.is_none() && (!self.gathering.is_empty() || now >= self.next)
    }

    /// Everything that gathered leaves.
    pub(super) fn send(&mut self, number: u64, now: Moment) -> ClientFrame {
        (self.next, self.late) = (now + self.every, now + self.every / 2);
        self.waits_until = None;
        let renewals = self.take_gathered();
        self.under_way.insert(KeepAlive { number, sent: now, renewals }).frame()
    }

    /// Another connection begins, or what came over this one was lost: only an answer to this
    /// question, under a number of its own, comes after all that the voter says again, and proves
    /// what is true from now on.
    pub(super) fn send_again(&mut self, number: u64, now: Moment) -> Option<ClientFrame> {
        (self.next, self.late) = (now, now + self.every / 2);
        let keepalive = self.under_way.as_mut()?;
        (keepalive.number, keepalive.sent) = (number, now);
        Some(keepalive.frame())
    }

    pub(super) fn answered(&mut self, number: u64) -> Option<KeepAlive> {
        self.under_way.take_if(|keepalive| keepalive.number == number)
    }

    /// Whether an answer has been awaited for half of the time between two keepalives, or for as long
    /// again since this was last said.
    pub(super) fn are_late(&mut self, now: Moment) -> bool {
        let are_late = self.under_way.is_some() && now >= self.late;
        if are_late {
            self.late = now + self.every / 2;
        }
        are_late
    }

    /// Whether a session without a process waits for its renewal.
    pub(super) fn have_leases(&self) -> bool {
        let under_way = self.under_way.iter().flat_map(|keepalive| &keepalive.renewals);
        let gathered = self.gathering.keys().map(|(_, session)| *session);
        gathered.chain(under_way.map(|renewal| renewal.session)).any(SessionId::is_lease)
    }

    /// Whether a short lease has waited for a voter for too long. Said once, until its next renewal.
    pub(super) fn wait_too_long(&mut self, now: Moment) -> bool {
        self.waits_until.take_if(|until| *until <= now).is_some()
    }

    /// When that will be so.
    pub(super) fn patience(&self) -> Option<Moment> {
        self.waits_until
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if self.under_way.is_some() { self.late } else { self.next }
    }

    pub(super) fn into_open(mut self) -> impl Iterator<Item = Renewal> {
        let gathered = self.take_gathered();
        let under_way = self.under_way.into_iter().flat_map(|keepalive| keepalive.renewals);
        gathered.into_iter().chain(under_way)
    }
}
