//! Fallback for elections and locks whose name or value is not valid in a native election. These
//! are implemented on plain keys, like etcd's client libraries do.

use core::time::Duration;

use tenure_core::{
    Revision, SessionId,
    ledger::records::{
        Blob, Change, Condition, Entry, KeyRange, Operation, Property, Put, Query, Relation,
        SessionBinding, Since, SortBy, Transaction,
    },
};
use tenure_quorum::{
    client::Renewal,
    wire::{RecordsRequest, RecordsResult},
};

use super::{
    call::ResponseStream,
    campaign_lock::CampaignGuard,
    candidacy::CampaignTarget,
    keys::{key_value, session_of, signed},
    messages::{LeaderKey, LeaderResponse},
    port::Port,
    status::{Code, Status},
};

/// How often to check a waiting caller's lease, so that the call ends once the lease has expired.
pub(super) const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// All keys with the prefix `name/`.
fn keys_under(name: &[u8]) -> KeyRange {
    KeyRange::beginning_with(&[name, b"/"].concat())
}

/// Condition: the key still exists with this create revision.
fn created_at(key: &Blob, created: Revision) -> Condition {
    let keys = KeyRange::one(key.clone());
    let with = Property::Created(created);
    Condition::Record { keys, with, is: Relation::Equal }
}

impl Port {
    pub(super) async fn contend_by_key(
        &self,
        name: &[u8],
        lease: i64,
        own_lease: bool,
        value: &[u8],
        guard: CampaignGuard,
    ) -> Result<LeaderKey, Status> {
        let session = session_of(lease);
        let key = super::keys::key([name, format!("/{lease:x}").as_bytes()].concat())?;
        let candidacy = self.candidacy(session, CampaignTarget::Key(key.clone()), own_lease, guard);
        let value = Blob::from(value);
        let equals = |with| Condition::Record {
            keys: KeyRange::one(key.clone()),
            with,
            is: Relation::Equal,
        };
        let conditions =
            vec![equals(Property::Value(value.clone())), equals(Property::Session(Some(session)))];
        let value = Some(value);
        let bound = SessionBinding::To(session);
        let put = Put { key: key.clone(), value, session: bound, tell: false };
        // An existing key keeps its create revision, and is not rewritten if nothing would change.
        let otherwise = vec![Operation::Put(put)];
        self.transact(Transaction { conditions, otherwise, ..Transaction::default() }).await?;
        let own_entry = self.find_one(key.to_vec()).await?.ok_or_else(Status::no_lease)?;
        tokio::select! {
            first = self.wait_until_oldest(name, own_entry.record.created) => first?,
            status = self.wait_for_lease_loss(session, own_lease) => return Err(status),
        }
        // The lease may have expired while the caller waited.
        let own_entry = self.find_one(key.to_vec()).await?.ok_or_else(Status::no_lease)?;
        candidacy.disarm();
        let rev = signed(own_entry.record.created.get());
        Ok(LeaderKey { name: name.to_vec(), key: key.to_vec(), rev, lease })
    }

    /// Waits until no older key exists under the name.
    async fn wait_until_oldest(&self, name: &[u8], created: Revision) -> Result<(), Status> {
        let before = Revision::new(created.get().saturating_sub(1));
        let query = Query {
            by: SortBy::Created,
            descending: true,
            limit: Some(1),
            created: (None, Some(before)),
            ..Query::of(keys_under(name))
        };
        loop {
            let (older, revision) = self.find_first(query.clone()).await?;
            let Some(older) = older else { return Ok(()) };
            self.wait_for_deletion(older.key, revision).await;
        }
    }

    async fn find_first(&self, query: Query) -> Result<(Option<Entry>, Revision), Status> {
        let reply = self.request_records(RecordsRequest::Find { query, present: true }).await?;
        self.observe_revision(reply.revision);
        match reply.answer {
            RecordsResult::Found(found) => Ok((found.records.into_iter().next(), reply.revision)),
            _ => Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        }
    }

    /// Waits until the key has been, or may have been, deleted after the given revision.
    async fn wait_for_deletion(&self, key: Blob, revision: Revision) {
        let is_deletion = |change: &Change| change.record.is_none();
        self.hub.wait(&self.client, since_after(revision), &KeyRange::one(key), is_deletion).await;
    }

    /// Updates the leader's key. Returns false if the key was deleted or recreated.
    pub(super) async fn proclaim_by_key(
        &self,
        leader: LeaderKey,
        value: Vec<u8>,
    ) -> Result<bool, Status> {
        let key = super::keys::key(leader.key)?;
        let session = SessionBinding::AsBefore;
        let put = Put { key: key.clone(), value: Some(value.into()), session, tell: false };
        self.apply_if_created_at(&key, leader.rev, Operation::Put(put)).await
    }

    /// Deletes the leader's key, unless it was already deleted or recreated.
    pub(super) async fn resign_by_key(&self, leader: LeaderKey) -> Result<bool, Status> {
        let key = super::keys::key(leader.key)?;
        let delete = Operation::Delete { keys: KeyRange::one(key.clone()), tell: false };
        self.apply_if_created_at(&key, leader.rev, delete).await
    }

    async fn apply_if_created_at(
        &self,
        key: &Blob,
        created: i64,
        then: Operation,
    ) -> Result<bool, Status> {
        let created = Revision::new(u64::try_from(created).unwrap_or(0));
        let conditions = vec![created_at(key, created)];
        let then = vec![then];
        let transaction = Transaction { conditions, then, otherwise: Vec::new() };
        Ok(self.transact(transaction).await?.1.held)
    }

    pub(super) async fn leader_by_key(&self, name: &[u8]) -> Result<LeaderResponse, Status> {
        let query = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys_under(name)) };
        let (first, revision) = self.find_first(query).await?;
        let first = first.ok_or_else(|| Status::new(Code::Unknown, "election: no leader"))?;
        Ok(LeaderResponse { header: Some(self.header(revision)), kv: Some(key_value(first)) })
    }

    pub(super) async fn observe_by_key(
        &self,
        name: &[u8],
        responses: &ResponseStream,
    ) -> Result<(), Status> {
        let keys = keys_under(name);
        let mut last = None;
        loop {
            let query = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys.clone()) };
            let (first, revision) = self.find_first(query).await?;
            if let Some(first) = first.filter(|first| last != Some(first.record.changed)) {
                last = Some(first.record.changed);
                let header = Some(self.header(revision));
                let response = LeaderResponse { header, kv: Some(key_value(first)) };
                responses.send(&response).await;
            }
            self.hub.wait(&self.client, since_after(revision), &keys, |_| true).await;
        }
    }

    /// Waits until a waiting caller's lease has ended, and returns the error to report. Meanwhile,
    /// renews the lease if this port granted it on the caller's behalf.
    pub(super) async fn wait_for_lease_loss(&self, session: SessionId, own_lease: bool) -> Status {
        loop {
            tokio::time::sleep(LEASE_POLL_INTERVAL).await;
            let gone = if own_lease {
                matches!(self.client.renew(session).await, Ok(Renewal::Gone))
            } else {
                matches!(self.lease_is_open(session).await, Ok(false))
            };
            // Without a quorum the state of the lease is unknown, so keep waiting.
            if gone {
                return Status::no_lease();
            }
        }
    }
}

fn since_after(revision: Revision) -> Since {
    Since::Revision(Revision::new(revision.get() + 1))
}
