//! A client that campaigns the way etcd's libraries do: it creates a key with its lease under the
//! election's prefix. It acts as leader while its key is the oldest and its lease is valid.

use std::collections::BTreeSet;

use tenure_core::{
    ElectionName, Revision, SessionId, Token,
    ledger::{
        Command, Outcome,
        records::{
            Condition, KeyRange, Operation, OperationResult, Property, Put, Query, Relation,
            SessionBinding, SortBy, Transaction, leader_key,
        },
    },
};
use tenure_replica::WriteRequest;

use super::World;

/// The holder of a lease.
#[derive(Debug, Default)]
pub(super) struct EtcdCandidate {
    /// When the lease expires, counted from when the acknowledged request was sent.
    valid_until: u64,
    /// The number of the latest request about the candidate's key. Responses to earlier requests
    /// are stale.
    last_request: u64,
    /// The create revision of the candidate's key, once that key is the oldest.
    leader_token: Option<Token>,
    /// The create revisions of keys that the candidate has resigned. Requests can be reordered, so
    /// such a key may linger and then be deleted at any moment. It never proves leadership,
    /// whatever has happened to the lease since.
    resigned_tokens: BTreeSet<Token>,
}

impl EtcdCandidate {
    pub(super) fn next_command(
        &mut self,
        now: u64,
        number: u64,
        election: &ElectionName,
        lease: SessionId,
        resigns: bool,
    ) -> Command {
        let key = leader_key(election, lease);
        if self.valid_until <= now {
            self.leader_token = None;
        }
        if let Some(token) = self.leader_token.take_if(|_| resigns) {
            // The holder stops leading before it sends the resignation.
            self.resigned_tokens.insert(token);
            // A late retry must not delete the key of a newer lease with the same id.
            let same_revision = Condition::Record {
                keys: KeyRange::one(key.clone()),
                target: Property::Created(Revision::new(token.get())),
                result: Relation::Equal,
            };
            return Command::Transact(Transaction {
                conditions: vec![same_revision],
                then: vec![Operation::Delete { keys: KeyRange::one(key), prev_kv: false }],
                otherwise: Vec::new(),
            });
        }
        self.last_request = number;
        let prefix = KeyRange::with_prefix(format!("{election}/").as_bytes());
        let oldest = Query { by: SortBy::Created, limit: Some(1), ..Query::of(prefix) };
        let put = Put {
            key: key.clone(),
            value: Some(number.to_string().into()),
            session: SessionBinding::To(lease),
            prev_kv: false,
        };
        let is_new = Condition::Record {
            keys: KeyRange::one(key),
            target: Property::Created(Revision::default()),
            result: Relation::Equal,
        };
        Command::Transact(Transaction {
            conditions: vec![is_new],
            then: vec![Operation::Put(put), Operation::Read(oldest.clone())],
            otherwise: vec![Operation::Read(oldest)],
        })
    }

    /// Forgets everything about the current or replacement lease except its expiry.
    pub(super) fn reset_lease(&mut self, valid_until: u64) {
        let resigned_tokens = std::mem::take(&mut self.resigned_tokens);
        *self = Self { valid_until, resigned_tokens, ..Self::default() };
    }

    pub(super) fn on_renewed(&mut self, now: u64, deadline: u64) {
        if self.valid_until <= now {
            // This may be a different lease with the same id.
            self.reset_lease(deadline);
        }
        self.valid_until = self.valid_until.max(deadline);
    }

    pub(super) fn on_outcome(
        &mut self,
        lease: SessionId,
        number: u64,
        write: &WriteRequest,
        outcome: &Outcome,
        deadline: u64,
    ) {
        match (write, outcome) {
            (WriteRequest::Command(Command::OpenSession { session, .. }), Outcome::Done)
                if *session == lease =>
            {
                // A new lease has no key yet.
                self.reset_lease(deadline);
            }
            (WriteRequest::Command(Command::Transact(_)), Outcome::Transacted(result))
                if number == self.last_request =>
            {
                let last = result.done.as_ref().and_then(|done| done.steps.last());
                let Some(OperationResult::Read(found)) = last else { return };
                let own_record = found.records.first().map(|entry| &entry.record);
                let own_record =
                    own_record.filter(|record| record.session == Some(lease) && !record.leads);
                let key = own_record.map(|record| Token::new(record.created.get()));
                self.leader_token = key.filter(|key| !self.resigned_tokens.contains(key));
            }
            _ => {}
        }
    }
}

impl World {
    /// The election that the etcd client currently acts as leader of, and its key's create
    /// revision.
    pub(super) fn etcd_leader(&self) -> Option<(&ElectionName, Token)> {
        let holder = &self.records.as_ref()?.holder;
        let leader_token = holder.leader_token.filter(|_| holder.valid_until > self.now)?;
        Some((&self.setup.elections[0], leader_token))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{WallTime, ledger::Ledger, timing::Ttl};

    const LEASE: SessionId = SessionId::lease(1);

    fn apply(ledger: &mut Ledger, holder: &mut EtcdCandidate, number: u64, command: Command) {
        let outcome = ledger.apply(None, WallTime::default(), command.clone()).outcome;
        holder.on_outcome(LEASE, number, &WriteRequest::Command(command), &outcome, 0);
    }

    #[test]
    fn resigned_key_does_not_lead_while_its_deletion_is_in_flight() {
        let mut ledger = Ledger::default();
        let mut holder = EtcdCandidate::default();
        let election = ElectionName::new("x").unwrap();
        let ttl = Ttl::try_from(1000).unwrap();
        let open = Command::OpenSession { session: LEASE, ttl, supersedes: None };
        ledger.apply(None, WallTime::default(), open);
        holder.on_renewed(0, 10);
        let campaign = holder.next_command(1, 1, &election, LEASE, false);
        apply(&mut ledger, &mut holder, 1, campaign);
        assert!(holder.leader_token.is_some());
        let deletion = holder.next_command(2, 2, &election, LEASE, true);
        // The lease never expired, but the acknowledgement reached its holder too late.
        holder.on_renewed(20, 30);
        let campaign = holder.next_command(21, 3, &election, LEASE, false);
        apply(&mut ledger, &mut holder, 3, campaign);
        assert_eq!(holder.leader_token, None);
        apply(&mut ledger, &mut holder, 2, deletion);
        let campaign = holder.next_command(22, 4, &election, LEASE, false);
        apply(&mut ledger, &mut holder, 4, campaign);
        assert!(holder.leader_token.is_some());
    }
}
