//! Lease ownership, for a port that all local users can reach without authentication.
//!
//! A lease belongs to the user who created it, along with everything attached to it: leaderships,
//! locks and keys. Other users can read all of that and compete with it, but can neither end nor
//! renew it. Keys without a lease have no owner, because programs like Patroni share them across
//! hosts and users. Root and the node's own user may do everything.

use tenure_core::{
    Revision, SessionId,
    ledger::records::{
        Blob, Condition, Entry, KeyRange, Operation, OperationResult, Property, Put, Query,
        Relation, SessionBinding, Transaction, TransactionResult,
    },
};
use tenure_quorum::wire::{RecordsRequest, RecordsResult};

use super::{
    caller::Caller,
    keys::RESERVED_PREFIX,
    port::Port,
    status::{Code, Status},
};

/// The key that records a lease's owner.
fn owner_key(session: SessionId) -> Blob {
    let lease = format!("owner/{:x}", session.process.get());
    Blob::from([&[RESERVED_PREFIX][..], lease.as_bytes()].concat())
}

fn permission_denied() -> Status {
    let message = "tenure: this belongs to a lease of another user: send the request as that user, or as \
         the user that runs the node";
    Status::new(Code::PermissionDenied, message)
}

impl Port {
    /// The owner id includes the boot id, because the same uid on another host is a different user.
    fn owner_id(&self, caller: Caller) -> Option<Blob> {
        if !caller.is_unauthenticated() {
            return None;
        }
        let user = caller.uid.map_or_else(|| String::from("unknown"), |user| user.to_string());
        Some(Blob::from(&*format!("{}/{user}", self.boot_id)))
    }

    /// Records the owner of a new lease, in a key attached to that lease.
    pub(super) async fn record_owner(
        &self,
        session: SessionId,
        caller: Caller,
    ) -> Result<(), Status> {
        let Some(owner) = self.owner_id(caller) else { return Ok(()) };
        let key = owner_key(session);
        let session = SessionBinding::To(session);
        let put = Operation::Put(Put { key, value: Some(owner), session, prev_kv: false });
        let transaction = Transaction { then: vec![put], ..Transaction::default() };
        self.transact(transaction).await.map(drop)
    }

    /// Fails if the lease belongs to another user. A lease without an owner record passes: it was
    /// granted by a port that does not track owners, or by an older node.
    pub(super) async fn check_owner(
        &self,
        caller: Caller,
        session: SessionId,
    ) -> Result<(), Status> {
        if caller.is_privileged() {
            return Ok(());
        }
        let owner = self.find_one(owner_key(session).to_vec()).await?;
        let is_foreign =
            owner.is_some_and(|entry| Some(entry.record.value) != self.owner_id(caller));
        if is_foreign { Err(permission_denied()) } else { Ok(()) }
    }

    /// Runs a transaction, unless it writes or deletes a key attached to another user's lease.
    pub(super) async fn transact_as(
        &self,
        caller: Caller,
        transaction: Transaction,
    ) -> Result<(Revision, TransactionResult), Status> {
        if caller.is_privileged() {
            return self.transact(transaction).await;
        }
        let mut keys = Vec::new();
        let mut sessions = Vec::new();
        collect_writes(&transaction, &mut keys, &mut sessions);
        loop {
            let mut conditions = Vec::new();
            for keys in &keys {
                let query = Query { keys_only: true, ..Query::of(keys.clone()) };
                let reply = self
                    .request_records(RecordsRequest::Find { query, linearizable: true })
                    .await?;
                if let RecordsResult::Found(found) = reply.answer {
                    sessions.extend(found.records.iter().filter_map(|entry| entry.record.session));
                }
                // Commit only if these keys have not changed since the check.
                let keys = keys.clone();
                let next_revision = Revision::new(reply.revision.get() + 1);
                let property = Property::Changed(next_revision);
                let relation = Relation::Less;
                conditions.push(Condition::Record { keys, target: property, result: relation });
            }
            sessions.sort_unstable();
            sessions.dedup();
            for session in &sessions {
                self.check_owner(caller, *session).await?;
            }
            let then = vec![Operation::Within(transaction.clone())];
            let guarded = Transaction { conditions, then, otherwise: Vec::new() };
            let (revision, result) = self.transact(guarded).await?;
            // Without a result, one of the keys has changed since the check. Check again.
            if let Some(OperationResult::Within(result)) = result.steps.into_iter().next() {
                return Ok((revision, result));
            }
        }
    }

    /// Fails if the leader's lease, or the lease attached to its key, belongs to another user.
    pub(super) async fn check_leader(
        &self,
        caller: Caller,
        key: &[u8],
        session: SessionId,
    ) -> Result<(), Status> {
        if caller.is_privileged() {
            return Ok(());
        }
        // No race here: a recreated key would have a different create revision.
        let found = self.find_one(key.to_vec()).await?;
        let attached_session = found.and_then(|Entry { record, .. }| record.session);
        for session in attached_session.into_iter().chain([session]) {
            self.check_owner(caller, session).await?;
        }
        Ok(())
    }
}

/// Collects all keys that a transaction may write or delete, and the sessions that it attaches them
/// to.
fn collect_writes(
    transaction: &Transaction,
    keys: &mut Vec<KeyRange>,
    sessions: &mut Vec<SessionId>,
) {
    for operation in transaction.then.iter().chain(&transaction.otherwise) {
        match operation {
            Operation::Put(Put { key, session, .. }) => {
                keys.push(KeyRange::one(key.clone()));
                if let SessionBinding::To(session) = session {
                    sessions.push(*session);
                }
            }
            Operation::Delete { keys: deleted, .. } => keys.push(deleted.clone()),
            Operation::Within(transaction) => collect_writes(transaction, keys, sessions),
            Operation::Read(_) => {}
        }
    }
}
