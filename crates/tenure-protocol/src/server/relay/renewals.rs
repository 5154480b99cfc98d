//! Batches renewals into keepalives. One keepalive is in flight at a time, and the next carries the
//! renewals that arrived in the meantime.

use std::collections::{BTreeMap, VecDeque};

use core::time::Duration;
use tenure_core::{Moment, SessionId, ledger::MAX_SESSIONS};

use crate::wire::{ClientFrame, ClientRequest};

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
    pub(super) sent_at: Moment,
    pub(super) renewals: Vec<Renewal>,
}

impl KeepAlive {
    fn frame(&self) -> ClientFrame {
        let mut sessions: Vec<_> = self.renewals.iter().map(|renewal| renewal.session).collect();
        sessions.sort_unstable();
        sessions.dedup();
        ClientFrame { number: self.number, request: ClientRequest::KeepAlive { sessions } }
    }
}

/// The queued renewals and the keepalive in flight.
#[derive(Debug)]
pub(super) struct Renewals {
    /// Maximum interval between keepalives.
    interval: Duration,
    /// Queued renewals by client and session: each has its arrival sequence number and request
    /// number, oldest first.
    batch: BTreeMap<(u64, SessionId), VecDeque<(u64, u64)>>,
    arrival_seq: u64,
    pub(super) in_flight: Option<KeepAlive>,
    next_keepalive_at: Moment,
    /// When the pending response is next reported as late.
    late_at: Moment,
    /// The earliest time at which a short lease with a queued renewal is at risk.
    short_lease_deadline: Option<Moment>,
}

impl Renewals {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval,
            batch: BTreeMap::new(),
            arrival_seq: 0,
            in_flight: None,
            next_keepalive_at: Moment::default(),
            late_at: Moment::default(),
            short_lease_deadline: None,
        }
    }

    /// Queues a renewal. Returns the number of the client's request that was dropped for lack of room.
    pub(super) fn add(&mut self, renewal: &Renewal, late_at: Option<Moment>) -> Option<u64> {
        let key = (renewal.client, renewal.session);
        if self.batch.len() >= MAX_SESSIONS && !self.batch.contains_key(&key) {
            return Some(renewal.number);
        }
        self.short_lease_deadline = self.short_lease_deadline.into_iter().chain(late_at).min();
        let queued = self.batch.entry(key).or_default();
        let dropped = if queued.len() >= MAX_PER_SESSION { queued.pop_front() } else { None };
        self.arrival_seq += 1;
        queued.push_back((self.arrival_seq, renewal.number));
        dropped.map(|(_, number)| number)
    }

    pub(super) fn remove_client(&mut self, client: u64) {
        self.batch.retain(|(sender, _), _| *sender != client);
    }

    fn take_batch(&mut self) -> Vec<Renewal> {
        let mut by_arrival = BTreeMap::new();
        for ((client, session), queued) in std::mem::take(&mut self.batch) {
            for (arrival, number) in queued {
                by_arrival.insert(arrival, Renewal { client, number, session });
            }
        }
        by_arrival.into_values().collect()
    }

    /// Whether no keepalive is in flight, and either renewals are queued or the interval has
    /// elapsed.
    pub(super) fn are_due(&self, now: Moment) -> bool {
        self.in_flight.is_none() && (!self.batch.is_empty() || now >= self.next_keepalive_at)
    }

    /// Builds a keepalive from all queued renewals.
    pub(super) fn send(&mut self, number: u64, now: Moment) -> ClientFrame {
        debug_assert!(self.in_flight.is_none(), "one keepalive is in flight at a time");
        (self.next_keepalive_at, self.late_at) = (now + self.interval, now + self.interval / 2);
        self.short_lease_deadline = None;
        let renewals = self.take_batch();
        self.in_flight.insert(KeepAlive { number, sent_at: now, renewals }).frame()
    }

    /// Resends the keepalive after a reconnect or lost frames. The keepalive gets a new number,
    /// because only the response to this copy follows all the state that the voter resends, and so
    /// proves that state current.
    pub(super) fn resend(&mut self, number: u64, now: Moment) -> Option<ClientFrame> {
        (self.next_keepalive_at, self.late_at) = (now, now + self.interval / 2);
        let keepalive = self.in_flight.as_mut()?;
        (keepalive.number, keepalive.sent_at) = (number, now);
        Some(keepalive.frame())
    }

    pub(super) fn take_in_flight(&mut self, number: u64) -> Option<KeepAlive> {
        self.in_flight.take_if(|keepalive| keepalive.number == number)
    }

    /// Whether the response has been pending for half a keepalive interval. Returns true again
    /// after each further half interval.
    pub(super) fn are_late(&mut self, now: Moment) -> bool {
        let are_late = self.in_flight.is_some() && now >= self.late_at;
        if are_late {
            self.late_at = now + self.interval / 2;
        }
        are_late
    }

    /// Whether a renewal is pending for a session without a process (an etcd lease).
    pub(super) fn has_pending_lease_renewal(&self) -> bool {
        let in_flight = self.in_flight.iter().flat_map(|keepalive| &keepalive.renewals);
        let batched = self.batch.keys().map(|(_, session)| *session);
        batched.chain(in_flight.map(|renewal| renewal.session)).any(SessionId::is_lease)
    }

    /// Whether a short lease has waited too long for a voter. Returns true once per renewal.
    pub(super) fn short_lease_overdue(&mut self, now: Moment) -> bool {
        self.short_lease_deadline.take_if(|deadline| *deadline <= now).is_some()
    }

    /// When [`Self::short_lease_overdue`] becomes true.
    pub(super) fn short_lease_deadline(&self) -> Option<Moment> {
        self.short_lease_deadline
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if self.in_flight.is_some() { self.late_at } else { self.next_keepalive_at }
    }

    pub(super) fn into_pending(mut self) -> impl Iterator<Item = Renewal> {
        let batched = self.take_batch();
        let in_flight = self.in_flight.into_iter().flat_map(|keepalive| keepalive.renewals);
        batched.into_iter().chain(in_flight)
    }
}
