//! Whose a lease is, where every user of this machine reaches the port and none says who he is.
//!
//! A lease belongs to the user who took it, and so does what ends with it: leaderships, locks, keys. Others see
//! all of that and contend beside it, but they end none of it, and keep none of it alive. What ends with no
//! lease belongs to nobody: programs like Patroni share such keys between machines and users. Root, and the user
//! of the node, may do everything.

use tenure_core::{
    Revision, SessionId,
    ledger::records::{
        Blob, Bound, Condition, Done, Entry, Keys, Operation, Property, Put, Query, Relation,
        StepDone, Transaction,
    },
};
use tenure_quorum::wire::{AboutRecords, RecordsAnswer};

use super::{
    caller::Caller,
    keys::OWN,
    port::Port,
    status::{Code, Status},
};

/// Where it is written down whose a lease is.
fn owner_key(session: SessionId) -> Blob {
    let lease = format!("owner/{:x}", session.process.get());
    Blob::from([&[OWN][..], lease.as_bytes()].concat())
}

fn refused() -> Status {
    let message = "tenure: this belongs to a lease of another user: ask as that one, or as the user of the node";
    Status::new(Code::PermissionDenied, message)
}

impl Port {
    /// A caller's name as an owner includes the boot id: the same user on another machine is
    /// somebody else.
    fn name_of(&self, caller: Caller) -> Option<Blob> {
        if !caller.is_unknown() {
            return None;
        }
        let user = caller.user.map_or_else(|| String::from("unknown"), |user| user.to_string());
        Some(Blob::from(&*format!("{}/{user}", self.boot)))
    }

    /// Writes down whose a new lease is, for as long as it lasts.
    pub(super) async fn give(&self, session: SessionId, caller: Caller) -> Result<(), Status> {
        let Some(owner) = self.name_of(caller) else { return Ok(()) };
        let (key, session) = (owner_key(session), Bound::To(session));
        let put = Operation::Put(Put { key, value: Some(owner), session, tell: false });
        let transaction = Transaction { then: vec![put], ..Transaction::default() };
        self.transact(transaction).await.map(drop)
    }

    /// Refuses what would touch another user's lease. One of which nobody knows whose it is was taken where
    /// that does not matter, or at an older node.
    pub(super) async fn check(&self, caller: Caller, session: SessionId) -> Result<(), Status> {
        if caller.may_all() {
            return Ok(());
        }
        let owner = self.find_one(owner_key(session).to_vec()).await?;
        let is_others = owner.is_some_and(|it| Some(it.record.value) != self.name_of(caller));
        if is_others { Err(refused()) } else { Ok(()) }
    }

    /// Carries a transaction out, if it writes and deletes nothing that ends with another user's lease.
    pub(super) async fn transact_for(
        &self,
        caller: Caller,
        transaction: Transaction,
    ) -> Result<(Revision, Done), Status> {
        if caller.may_all() {
            return self.transact(transaction).await;
        }
        let (mut keys, mut sessions) = (Vec::new(), Vec::new());
        touched(&transaction, &mut keys, &mut sessions);
        loop {
            let mut conditions = Vec::new();
            for keys in &keys {
                let query = Query { keys_only: true, ..Query::of(keys.clone()) };
                let reply = self.ask(AboutRecords::Find { query, present: true }).await?;
                if let RecordsAnswer::Found(found) = reply.answer {
                    sessions.extend(found.records.iter().filter_map(|it| it.record.session));
                }
                // Nothing may have changed there since.
                let (keys, later) = (keys.clone(), Revision::new(reply.revision.get() + 1));
                let (with, is) = (Property::Changed(later), Relation::Less);
                conditions.push(Condition::Record { keys, with, is });
            }
            sessions.sort_unstable();
            sessions.dedup();
            for session in &sessions {
                self.check(caller, *session).await?;
            }
            let then = vec![Operation::Within(transaction.clone())];
            let guarded = Transaction { conditions, then, otherwise: Vec::new() };
            let (revision, done) = self.transact(guarded).await?;
            if let Some(StepDone::Within(done)) = done.steps.into_iter().next() {
                return Ok((revision, done));
            }
        }
    }

    /// Refuses to speak for a leader whose key, created then, ends with another user's lease.
    pub(super) async fn check_leader(
        &self,
        caller: Caller,
        key: &[u8],
        session: SessionId,
    ) -> Result<(), Status> {
        if caller.may_all() {
            return Ok(());
        }
        // No other record will ever have been created at the same revision.
        let found = self.find_one(key.to_vec()).await?;
        let bound = found.and_then(|Entry { record, .. }| record.session);
        for session in bound.into_iter().chain([session]) {
            self.check(caller, session).await?;
        }
        Ok(())
    }
}

/// All keys that a transaction may write or delete, and the sessions that it binds them to.
fn touched(transaction: &Transaction, keys: &mut Vec<Keys>, sessions: &mut Vec<SessionId>) {
    for operation in transaction.then.iter().chain(&transaction.otherwise) {
        match operation {
            Operation::Put(Put { key, session, .. }) => {
                keys.push(Keys::one(key.clone()));
                if let Bound::To(session) = session {
                    sessions.push(*session);
                }
            }
            Operation::Delete { keys: deleted, .. } => keys.push(deleted.clone()),
            Operation::Within(transaction) => touched(transaction, keys, sessions),
            Operation::Read(_) => {}
        }
    }
}
