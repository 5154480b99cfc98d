//! Fallback for elections and locks whose name or value is not valid in a native election. These
//! are implemented on plain keys, like etcd's client libraries do.
//!
//! Each candidate writes the key `NAME/LEASE`, attached to its lease, and the oldest key leads. A waiting
//! candidate watches only the key that was created just before its own.

use core::time::Duration;

use tenure_core::{
    Revision, SessionId,
    ledger::records::{
        Blob, Change, ChangeCursor, Condition, Entry, KeyRange, Operation, Property, Put, Query,
        Relation, SessionBinding, SortBy, Transaction,
    },
};
use tenure_quorum::{
    client::RenewalOutcome,
    wire::{RecordsRequest, RecordsResult},
};

use super::{
    call::ResponseStream,
    campaign_lock::CampaignGuard,
    candidacy::CampaignTarget,
    keys::{key_value, session_of, to_i64},
    messages::{LeaderKey, LeaderResponse},
    port::Port,
    status::{Code, Status},
};

/// How often to check a waiting caller's lease, so that the call ends once the lease has expired.
pub(super) const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// All keys with the prefix `name/`.
fn keys_under(name: &[u8]) -> KeyRange {
    KeyRange::with_prefix(&[name, b"/"].concat())
}

/// Condition: the key still exists with this create revision.
fn has_create_revision(key: &Blob, create_revision: Revision) -> Condition {
    let keys = KeyRange::one(key.clone());
    let property = Property::Created(create_revision);
    Condition::Record { keys, target: property, result: Relation::Equal }
}

impl Port {
    /// Writes the caller's key, and waits until it is the oldest. Until `candidacy` is disarmed, an error or a
    /// disconnect rolls the campaign back.
    pub(super) async fn contend_by_key(
        &self,
        name: &[u8],
        lease: i64,
        is_implicit_lease: bool,
        value: &[u8],
        guard: CampaignGuard,
    ) -> Result<LeaderKey, Status> {
        let session = session_of(lease);
        let key = super::keys::key([name, format!("/{lease:x}").as_bytes()].concat())?;
        let candidacy = self.candidacy_guard(
            session,
            CampaignTarget::Key(key.clone()),
            is_implicit_lease,
            guard,
        );
        let value = Blob::from(value);
        let equals = |property| Condition::Record {
            keys: KeyRange::one(key.clone()),
            target: property,
            result: Relation::Equal,
        };
        let conditions =
            vec![equals(Property::Value(value.clone())), equals(Property::Session(Some(session)))];
        let value = Some(value);
        let binding = SessionBinding::To(session);
        let put = Put { key: key.clone(), value, session: binding, prev_kv: false };
        // An existing key keeps its create revision, and is not rewritten if nothing would change.
        let otherwise = vec![Operation::Put(put)];
        self.transact(Transaction { conditions, otherwise, ..Transaction::default() }).await?;
        let own_entry = self.find_one(key.to_vec()).await?.ok_or_else(Status::no_lease)?;
        tokio::select! {
            result = self.wait_until_oldest(name, own_entry.record.created) => result?,
            status = self.wait_for_lease_loss(session, is_implicit_lease) => return Err(status),
        }
        if !is_implicit_lease {
            self.wait_out_margin(session).await?;
        }
        // The lease may have expired while the caller waited.
        let own_entry = self.find_one(key.to_vec()).await?.ok_or_else(Status::no_lease)?;
        candidacy.disarm();
        let rev = to_i64(own_entry.record.created.get());
        Ok(LeaderKey { name: name.to_vec(), key: key.to_vec(), rev, lease })
    }

    /// Waits until no key with the prefix `name/` has a lower create revision than the given one.
    async fn wait_until_oldest(
        &self,
        name: &[u8],
        create_revision: Revision,
    ) -> Result<(), Status> {
        let previous_revision = Revision::new(create_revision.get().saturating_sub(1));
        let query = Query {
            by: SortBy::Created,
            descending: true,
            limit: Some(1),
            created: (None, Some(previous_revision)),
            ..Query::of(keys_under(name))
        };
        loop {
            let (predecessor, revision) = self.find_first(query.clone()).await?;
            let Some(predecessor) = predecessor else { return Ok(()) };
            self.wait_for_deletion(predecessor.key, revision).await;
        }
    }

    async fn find_first(&self, query: Query) -> Result<(Option<Entry>, Revision), Status> {
        let reply =
            self.request_records(RecordsRequest::Find { query, linearizable: true }).await?;
        self.observe_revision(reply.revision);
        match reply.answer {
            RecordsResult::Found(found) => Ok((found.records.into_iter().next(), reply.revision)),
            _ => Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        }
    }

    /// Waits until the key has been, or may have been, deleted after the given revision.
    async fn wait_for_deletion(&self, key: Blob, revision: Revision) {
        let is_deletion = |change: &Change| change.record.is_none();
        self.hub
            .wait(&self.client, changes_after(revision), &KeyRange::one(key), is_deletion)
            .await;
    }

    /// Updates the leader's key. Returns false if the key was deleted or recreated.
    pub(super) async fn proclaim_by_key(
        &self,
        leader: LeaderKey,
        value: Vec<u8>,
    ) -> Result<bool, Status> {
        let key = super::keys::key(leader.key)?;
        let session = SessionBinding::AsBefore;
        let put = Put { key: key.clone(), value: Some(value.into()), session, prev_kv: false };
        self.apply_if_created_at(&key, leader.rev, Operation::Put(put)).await
    }

    /// Deletes the leader's key, unless it was already deleted or recreated.
    pub(super) async fn resign_by_key(&self, leader: LeaderKey) -> Result<bool, Status> {
        let key = super::keys::key(leader.key)?;
        let delete = Operation::Delete { keys: KeyRange::one(key.clone()), prev_kv: false };
        self.apply_if_created_at(&key, leader.rev, delete).await
    }

    async fn apply_if_created_at(
        &self,
        key: &Blob,
        create_revision: i64,
        operation: Operation,
    ) -> Result<bool, Status> {
        let create_revision = Revision::new(u64::try_from(create_revision).unwrap_or(0));
        let conditions = vec![has_create_revision(key, create_revision)];
        let then = vec![operation];
        let transaction = Transaction { conditions, then, otherwise: Vec::new() };
        Ok(self.transact(transaction).await?.1.held)
    }

    pub(super) async fn leader_by_key(&self, name: &[u8]) -> Result<LeaderResponse, Status> {
        let query = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys_under(name)) };
        let (oldest, revision) = self.find_first(query).await?;
        let oldest = oldest.ok_or_else(|| Status::new(Code::Unknown, "election: no leader"))?;
        Ok(LeaderResponse { header: Some(self.header(revision)), kv: Some(key_value(oldest)) })
    }

    pub(super) async fn observe_by_key(
        &self,
        name: &[u8],
        responses: &ResponseStream,
    ) -> Result<(), Status> {
        let keys = keys_under(name);
        let mut last_sent_revision = None;
        loop {
            let query = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys.clone()) };
            let (oldest, revision) = self.find_first(query).await?;
            if let Some(oldest) =
                oldest.filter(|oldest| last_sent_revision != Some(oldest.record.changed))
            {
                last_sent_revision = Some(oldest.record.changed);
                let header = Some(self.header(revision));
                let response = LeaderResponse { header, kv: Some(key_value(oldest)) };
                responses.send(&response).await;
            }
            self.hub.wait(&self.client, changes_after(revision), &keys, |_| true).await;
        }
    }

    /// Waits until a waiting caller's lease has ended, and returns the error to report. Meanwhile,
    /// renews the lease if it is implicit, which means that this port granted it on the caller's
    /// behalf.
    pub(super) async fn wait_for_lease_loss(
        &self,
        session: SessionId,
        is_implicit_lease: bool,
    ) -> Status {
        loop {
            tokio::time::sleep(LEASE_POLL_INTERVAL).await;
            let has_ended = if is_implicit_lease {
                matches!(self.client.renew(session).await, Ok(RenewalOutcome::Gone))
            } else {
                matches!(self.lease_is_open(session).await, Ok(false))
            };
            // Without a quorum the state of the lease is unknown, so keep waiting.
            if has_ended {
                return Status::no_lease();
            }
        }
    }
}

fn changes_after(revision: Revision) -> ChangeCursor {
    ChangeCursor::Revision(Revision::new(revision.get() + 1))
}
