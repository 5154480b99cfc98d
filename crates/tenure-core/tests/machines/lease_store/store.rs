//! A simulated lease store, like Redis or a PostgreSQL table.

use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, Leader, Moment, Revision, SessionId, Token, WallTime,
    backend::{Bid, Hold, Holding, StoreOperation, StoreResponse},
    timing::Ttl,
};
use tenure_world::Clock;

use super::Bug;

#[derive(Debug)]
struct Lease {
    session: SessionId,
    leader: Leader,
    expiry: Moment,
}

#[derive(Debug)]
pub(super) struct Store {
    pub(super) clock: Clock,
    leases: BTreeMap<ElectionName, Lease>,
    last: BTreeMap<ElectionName, u64>,
    /// Changed elections for which no hint has been sent yet.
    pub(super) changed: Vec<ElectionName>,
    bug: Option<Bug>,
}

impl Store {
    pub(super) fn new(clock: Clock, bug: Option<Bug>) -> Self {
        let leases = BTreeMap::new();
        let last = BTreeMap::new();
        Self { clock, leases, last, changed: Vec::new(), bug }
    }

    pub(super) fn run(&mut self, step: &StoreOperation, now: u64) -> StoreResponse {
        let moment = self.clock.at(now);
        self.leases.retain(|_, lease| lease.expiry > moment);
        match step {
            StoreOperation::Open { .. } | StoreOperation::Withdraw { .. } => StoreResponse::Done,
            StoreOperation::Close { session } => {
                self.leases.retain(|_, lease| lease.session != *session);
                StoreResponse::Done
            }
            StoreOperation::Acquire(bid) => StoreResponse::Stood(vec![self.acquire(bid, moment)]),
            StoreOperation::Renew { holds, .. } => {
                let lapsed = holds.iter().filter(|hold| !self.renew(hold, moment));
                let lapsed: Vec<_> = lapsed.map(|hold| hold.election.clone()).collect();
                StoreResponse::Lapsed(lapsed)
            }
            StoreOperation::Release { hold, .. } => {
                let held = self.is_held(hold);
                if held {
                    self.leases.remove(&hold.election);
                    self.changed.push(hold.election.clone());
                }
                StoreResponse::Released(held)
            }
            StoreOperation::Look(elections) => StoreResponse::Stood(
                elections.iter().map(|name| self.holding(name, moment)).collect(),
            ),
        }
    }

    fn expiry(&self, moment: Moment, ttl: Ttl) -> Moment {
        let length = ttl.get();
        moment + if self.bug == Some(Bug::ShortLeases) { length * 9 / 10 } else { length }
    }

    fn is_held(&self, hold: &Hold) -> bool {
        self.leases
            .get(&hold.election)
            .is_some_and(|lease| lease.session == hold.session && lease.leader.token == hold.token)
    }

    fn renew(&mut self, hold: &Hold, moment: Moment) -> bool {
        let held = self.is_held(hold);
        let expiry = self.expiry(moment, hold.ttl);
        if let Some(lease) = self.leases.get_mut(&hold.election).filter(|_| held) {
            lease.expiry = lease.expiry.max(expiry);
        }
        held
    }

    fn acquire(&mut self, bid: &Bid, moment: Moment) -> Holding {
        let expiry = self.expiry(moment, bid.ttl);
        // A campaign under a newer session implies that nothing runs under the process's previous
        // one.
        let former = |lease: &Lease| {
            lease.session.process == bid.session.process
                && lease.session.number < bid.session.number
        };
        if self.leases.get(&bid.election).is_some_and(former) {
            self.leases.remove(&bid.election);
        }
        match self.leases.get_mut(&bid.election) {
            Some(lease) if lease.session == bid.session => lease.expiry = lease.expiry.max(expiry),
            Some(_) => {}
            None => {
                let last = self.last.entry(bid.election.clone()).or_default();
                *last = if self.bug == Some(Bug::TokensForgotten) { 1 } else { *last + 1 };
                let leader = Leader {
                    id: bid.candidate.clone(),
                    value: bid.value.clone(),
                    token: Token::new(*last),
                    ttl: bid.ttl,
                    since: WallTime::default(),
                };
                let lease = Lease { session: bid.session, leader, expiry };
                self.leases.insert(bid.election.clone(), lease);
                self.changed.push(bid.election.clone());
            }
        }
        self.holding(&bid.election, moment)
    }

    fn holding(&self, election: &ElectionName, moment: Moment) -> Holding {
        let lease = self.leases.get(election);
        Holding {
            holder: lease.map(|lease| (lease.session, lease.leader.clone())),
            revision: Revision::new(self.last.get(election).copied().unwrap_or_default()),
            position: 1,
            again: lease.map(|lease| lease.expiry.since(moment)),
        }
    }
}
