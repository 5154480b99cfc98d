//! A client that contends as the libraries for etcd do: by a key with its lease, below the
//! election's name. It believes that it leads when its key is the oldest there, as long as its
//! lease is good.

use std::collections::BTreeSet;

use tenure_core::{
    ElectionName, Revision, SessionId, Token,
    ledger::{
        Command, Outcome,
        records::{
            Bound, Condition, Keys, Operation, Property, Put, Query, Relation, SortBy, StepDone,
            Transaction, leader_key,
        },
    },
};
use tenure_replica::Wish;

use super::World;

/// The holder of a lease.
#[derive(Debug, Default)]
pub(super) struct Holder {
    /// Until when the lease is good: counted from the sending of what was acknowledged.
    good_until: u64,
    /// The last question about its key; an answer to an earlier one says nothing any more.
    asked: u64,
    /// The revision of its key, once that was the oldest.
    leads: Option<Token>,
    /// Keys that it has given up. Each may be there for long, since requests overtake each other,
    /// and may be deleted at any moment: whatever became of the lease meanwhile, it proves nothing.
    given_up: BTreeSet<Token>,
}

impl Holder {
    pub(super) fn next(
        &mut self,
        now: u64,
        number: u64,
        election: &ElectionName,
        lease: SessionId,
        gives_up: bool,
    ) -> Command {
        let key = leader_key(election, lease);
        if self.good_until <= now {
            self.leads = None;
        }
        if let Some(led) = self.leads.take_if(|_| gives_up) {
            // The holder has stopped before it says so.
            self.given_up.insert(led);
            // Asked again later, this must not take the key of a later lease with this number.
            let is_that = Condition::Record {
                keys: Keys::one(key.clone()),
                with: Property::Created(Revision::new(led.get())),
                is: Relation::Equal,
            };
            return Command::Transact(Transaction {
                conditions: vec![is_that],
                then: vec![Operation::Delete { keys: Keys::one(key), tell: false }],
                otherwise: Vec::new(),
            });
        }
        self.asked = number;
        let below = Keys::beginning_with(format!("{election}/").as_bytes());
        let oldest = Query { by: SortBy::Created, limit: Some(1), ..Query::of(below) };
        let put = Put {
            key: key.clone(),
            value: Some(number.to_string().into()),
            session: Bound::To(lease),
            tell: false,
        };
        let is_new = Condition::Record {
            keys: Keys::one(key),
            with: Property::Created(Revision::default()),
            is: Relation::Equal,
        };
        Command::Transact(Transaction {
            conditions: vec![is_new],
            then: vec![Operation::Put(put), Operation::Read(oldest.clone())],
            otherwise: vec![Operation::Read(oldest)],
        })
    }

    /// Of its lease, or of one that it takes instead, nothing is known but until when it is good.
    pub(super) fn begin_anew(&mut self, good_until: u64) {
        let given_up = std::mem::take(&mut self.given_up);
        *self = Self { good_until, given_up, ..Self::default() };
    }

    pub(super) fn renewed(&mut self, now: u64, until: u64) {
        if self.good_until <= now {
            // The lease may be another one under the same number.
            self.begin_anew(until);
        }
        self.good_until = self.good_until.max(until);
    }

    pub(super) fn told(
        &mut self,
        lease: SessionId,
        number: u64,
        wish: &Wish,
        outcome: &Outcome,
        until: u64,
    ) {
        match (wish, outcome) {
            (Wish::Command(Command::OpenSession { session, .. }), Outcome::Done)
                if *session == lease =>
            {
                // A new lease has no key yet.
                self.begin_anew(until);
            }
            (Wish::Command(Command::Transact(_)), Outcome::Transacted(told))
                if number == self.asked =>
            {
                let last = told.done.as_ref().and_then(|done| done.steps.last());
                let Some(StepDone::Read(found)) = last else { return };
                let own = found.records.first().map(|entry| &entry.record);
                let own = own.filter(|it| it.session == Some(lease) && !it.leads);
                let key = own.map(|record| Token::new(record.created.get()));
                self.leads = key.filter(|key| !self.given_up.contains(key));
            }
            _ => {}
        }
    }
}

impl World {
    /// The election that the client believes to lead now, and since which revision.
    pub(super) fn believer_by_key(&self) -> Option<(&ElectionName, Token)> {
        let holder = &self.records.as_ref()?.holder;
        let leads = holder.leads.filter(|_| holder.good_until > self.now)?;
        Some((&self.setup.elections[0], leads))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{WallTime, ledger::Ledger, timing::Ttl};

    const LEASE: SessionId = SessionId::lease(1);

    fn carry_out(ledger: &mut Ledger, holder: &mut Holder, number: u64, command: Command) {
        let outcome = ledger.apply(None, WallTime::default(), command.clone()).outcome;
        holder.told(LEASE, number, &Wish::Command(command), &outcome, 0);
    }

    #[test]
    fn a_key_that_was_given_up_is_not_believed_in_while_its_deletion_is_on_its_way() {
        let (mut ledger, mut holder) = (Ledger::default(), Holder::default());
        let election = ElectionName::new("x").unwrap();
        let ttl = Ttl::try_from(1000).unwrap();
        let open = Command::OpenSession { session: LEASE, ttl, supersedes: None };
        ledger.apply(None, WallTime::default(), open);
        holder.renewed(0, 10);
        let ask = holder.next(1, 1, &election, LEASE, false);
        carry_out(&mut ledger, &mut holder, 1, ask);
        assert!(holder.leads.is_some());
        let deletion = holder.next(2, 2, &election, LEASE, true);
        // The lease was renewed all the time, but its holder heard of that too late.
        holder.renewed(20, 30);
        let ask = holder.next(21, 3, &election, LEASE, false);
        carry_out(&mut ledger, &mut holder, 3, ask);
        assert_eq!(holder.leads, None);
        carry_out(&mut ledger, &mut holder, 2, deletion);
        let ask = holder.next(22, 4, &election, LEASE, false);
        carry_out(&mut ledger, &mut holder, 4, ask);
        assert!(holder.leads.is_some());
    }
}
