//! Clients that write records, hold leases and follow changes, in some of the runs.
//!
//! What is drawn for it comes from a stream of its own, so that the other runs stay what they were.
//! These clients speak with a node directly: the contenders already show what networks do to
//! requests.

use std::collections::BTreeMap;

use tenure_core::{
    Incarnation, RequestId, Revision, SessionId,
    ledger::{
        Command,
        records::{
            Blob, Bound, Condition, Keys, Operation, Property, Put, Relation, Since, Transaction,
        },
    },
};
use tenure_replica::{Answer, Ask, Input, Wish};
use tenure_world::Chance;

use super::{World, by_key::Holder};
use crate::{
    event::{Actor, Event},
    faults::Kind,
    mutant::{self, Mutant},
};

/// Apart from every other stream of the same seed.
const STREAM: u64 = 0x7ec0_7d50_0000_0000;
/// Share of the runs that have records, in percent.
const SHARE: u32 = 30;
/// Answers to these clients go to no connection.
pub(super) const CLIENT: u64 = u64::MAX - 1;
/// Keys that they write.
const KEYS: usize = 4;

#[derive(Debug)]
enum OpenQuestion {
    /// A wish, and when it was first sent.
    Wish(RequestId, Wish, u64),
    Renewal(SessionId, u64),
}

/// All of these clients.
#[derive(Debug)]
pub(crate) struct RecordClients {
    chance: Chance,
    process: Incarnation,
    numbers: u64,
    /// What was not answered yet, perhaps never.
    open: BTreeMap<u64, OpenQuestion>,
    /// The lease of the moment.
    lease: SessionId,
    /// Changes that the follower has heard of.
    followed: u64,
    /// The holder of the lease, which contends as clients of etcd do.
    pub(super) holder: Holder,
}

impl World {
    pub(crate) fn begin_records(&mut self, seed: u64) {
        let mut chance = Chance::new(seed ^ STREAM);
        if chance.percent(SHARE) {
            self.records = Some(RecordClients {
                chance,
                process: Incarnation::from_random(u64::MAX),
                numbers: 0,
                open: BTreeMap::new(),
                lease: SessionId::lease(1),
                followed: 0,
                holder: Holder::default(),
            });
            self.after(self.setup.election_ns(), Event::Records);
        }
    }

    pub(crate) fn act_on_records(&mut self) {
        let Some(mut clients) = self.records.take() else { return };
        let wait = clients.chance.below(self.setup.ttl_ns() / 4);
        let at = clients.chance.index(self.nodes.len());
        let is_there = self.nodes[at].replica.is_some() && !self.is_paused(Actor::Node(at));
        let ask = is_there.then(|| self.next_question(at, &mut clients)).flatten();
        let number = clients.numbers;
        self.records = Some(clients);
        if let Some(mut ask) = ask {
            self.counts.add(Kind::RecordsAsked);
            if self.mutated(Mutant::RecordOutlivesSession) {
                mutant::forget_session(&mut ask);
            }
            if self.mutated(Mutant::RecordsNotShared)
                && let Some(answer) = mutant::answered_alone(&self.nodes[at], &ask)
            {
                self.records_answered(number, &answer);
            }
            self.give(at, Input::Asked { client: CLIENT, number, ask });
            self.node_follow(at);
        }
        if !self.calm {
            self.after(wait, Event::Records);
        }
    }

    fn next_question(&mut self, at: usize, clients: &mut RecordClients) -> Option<Ask> {
        let ledger = self.nodes[at].replica.as_ref()?.ledger();
        let chance = &mut clients.chance;
        if chance.percent(30) {
            let mut told = ledger.records().since(Since::Number(clients.followed));
            if let Ok(told) = &mut told
                && self.mutant == Some(Mutant::WatchSkipsChange)
            {
                told.changes.pop();
            }
            self.law.records.followed(self.now, ledger, &told);
            clients.followed = told.map_or(clients.followed, |told| told.next);
            return None;
        }
        let lease = clients.lease;
        let is_open = ledger.session(lease).is_some();
        let key = |index: usize| Blob::from(format!("k{index}"));
        // A request without an answer comes once more, through another node.
        let lost = clients.open.values().filter_map(|asked| match asked {
            OpenQuestion::Wish(request, wish, sent) => Some((*request, wish.clone(), *sent)),
            OpenQuestion::Renewal(..) => None,
        });
        let lost: Vec<_> = lost.collect();
        clients.numbers += 1;
        let number = clients.numbers;
        if !lost.is_empty() && chance.percent(20) {
            let (request, wish, sent) = lost[chance.index(lost.len())].clone();
            clients.open.insert(number, OpenQuestion::Wish(request, wish.clone(), sent));
            return Some(Ask::Wish(request, wish));
        }
        if is_open && chance.percent(40) {
            clients.open.insert(number, OpenQuestion::Renewal(lease, self.now));
            return Some(Ask::Confirm(vec![lease]));
        }
        let command = match chance.below(14) {
            10.. => {
                let election = &self.setup.elections[0];
                clients.holder.next(self.now, number, election, lease, chance.percent(30))
            }
            0 | 1 if !is_open => {
                // The number of a lease may be taken again.
                clients.lease = SessionId::lease(chance.between(1, 3));
                clients.holder.begin_anew(0);
                let (session, ttl) = (clients.lease, self.setup.ttl);
                Command::OpenSession { session, ttl, supersedes: None }
            }
            0 => Command::Transact(Transaction {
                then: vec![Operation::Delete { keys: Keys::beginning_with(b"k"), tell: false }],
                ..Transaction::default()
            }),
            _ => {
                let session = if is_open { Bound::To(lease) } else { Bound::Nothing };
                let value = Some(Blob::from(number.to_string()));
                let put = Put { key: key(chance.index(KEYS)), value, session, tell: false };
                let free = Condition::Record {
                    keys: Keys::one(key(chance.index(KEYS))),
                    with: Property::Created(Revision::default()),
                    is: Relation::Equal,
                };
                let conditions = if chance.percent(30) { vec![free] } else { Vec::new() };
                let then = vec![Operation::Put(put)];
                Command::Transact(Transaction { conditions, then, otherwise: Vec::new() })
            }
        };
        let request = RequestId { process: clients.process, number };
        let wish = Wish::Command(command);
        clients.open.insert(number, OpenQuestion::Wish(request, wish.clone(), self.now));
        Some(Ask::Wish(request, wish))
    }

    pub(super) fn records_answered(&mut self, number: u64, answer: &Answer) {
        let clients = self.records.as_mut();
        let Some(asked) = clients.and_then(|clients| clients.open.remove(&number)) else { return };
        match (asked, answer) {
            (OpenQuestion::Wish(request, wish, sent), Answer::Outcome(outcome)) => {
                if let Some(clients) = &mut self.records {
                    let until = sent + self.setup.ttl_ns();
                    clients.holder.told(clients.lease, request.number, &wish, outcome, until);
                }
                if let Wish::Command(Command::Transact(_)) = &wish {
                    self.law.acknowledged.outcome(self.now, request, &wish, outcome);
                }
                self.law.records.told(self.now, &wish, outcome);
                self.check_one_holder();
            }
            (OpenQuestion::Renewal(session, sent), Answer::Confirmed { gone })
                if gone.is_empty() =>
            {
                let ttl = self.setup.ttl_ns();
                self.law.records.renewed(session, sent, ttl);
                if let Some(clients) = self.records.as_mut().filter(|it| it.lease == session) {
                    clients.holder.renewed(self.now, sent + ttl);
                }
            }
            // What became of it is not known: it may be asked again.
            (asked @ OpenQuestion::Wish(..), _) => {
                if let Some(clients) = &mut self.records {
                    clients.open.insert(number, asked);
                }
            }
            (OpenQuestion::Renewal(..), _) => {}
        }
    }
}
