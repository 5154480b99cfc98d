//! Elections and locks whose names or values are none that Tenure's own may have: they are held by
//! keys, as the libraries for etcd do it.

use core::time::Duration;

use tenure_core::{
    Revision, SessionId,
    ledger::records::{
        Blob, Bound, Change, Condition, Entry, Keys, Operation, Property, Put, Query, Relation,
        Since, SortBy, Transaction,
    },
};
use tenure_quorum::{
    client::Renewal,
    wire::{AboutRecords, RecordsAnswer},
};

use super::{
    call::Responses,
    candidacy::Target,
    keys::{key_value, session_of, signed},
    messages::{LeaderKey, LeaderResponse},
    port::Port,
    status::{Code, Status},
    turns::Turn,
};

/// How often a waiting caller's lease is looked at: one that is over waits for nothing.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// All keys below a name.
fn below(name: &[u8]) -> Keys {
    Keys::beginning_with(&[name, b"/"].concat())
}

/// The key was created then, and is there still.
fn is_same(key: &Blob, created: Revision) -> Condition {
    let (keys, with) = (Keys::one(key.clone()), Property::Created(created));
    Condition::Record { keys, with, is: Relation::Equal }
}

impl Port {
    pub(super) async fn contend_by_key(
        &self,
        name: &[u8],
        lease: i64,
        own_lease: bool,
        value: &[u8],
        turn: Turn,
    ) -> Result<LeaderKey, Status> {
        let session = session_of(lease);
        let key = super::keys::key([name, format!("/{lease:x}").as_bytes()].concat())?;
        let candidacy = self.candidacy(session, Target::Key(key.clone()), own_lease, turn);
        let value = Blob::from(value);
        let same =
            |with| Condition::Record { keys: Keys::one(key.clone()), with, is: Relation::Equal };
        let conditions =
            vec![same(Property::Value(value.clone())), same(Property::Session(Some(session)))];
        let (value, bound) = (Some(value), Bound::To(session));
        let put = Put { key: key.clone(), value, session: bound, tell: false };
        // A key that is there already keeps its age, and is not written again to say the same.
        let otherwise = vec![Operation::Put(put)];
        self.transact(Transaction { conditions, otherwise, ..Transaction::default() }).await?;
        let mine = self.find_one(key.to_vec()).await?.ok_or_else(Status::no_lease)?;
        tokio::select! {
            first = self.is_first(name, mine.record.created) => first?,
            lost = self.lost(session, own_lease) => return Err(lost),
        }
        // While the caller waited, its lease may have run out.
        let mine = self.find_one(key.to_vec()).await?.ok_or_else(Status::no_lease)?;
        candidacy.keep();
        let rev = signed(mine.record.created.get());
        Ok(LeaderKey { name: name.to_vec(), key: key.to_vec(), rev, lease })
    }

    /// Returns when no older key is below the name.
    async fn is_first(&self, name: &[u8], created: Revision) -> Result<(), Status> {
        let before = Revision::new(created.get().saturating_sub(1));
        let query = Query {
            by: SortBy::Created,
            descending: true,
            limit: Some(1),
            created: (None, Some(before)),
            ..Query::of(below(name))
        };
        loop {
            let (older, seen) = self.first_of(query.clone()).await?;
            let Some(older) = older else { return Ok(()) };
            self.deleted(older.key, seen).await;
        }
    }

    async fn first_of(&self, query: Query) -> Result<(Option<Entry>, Revision), Status> {
        let reply = self.ask(AboutRecords::Find { query, present: true }).await?;
        self.saw(reply.revision);
        match reply.answer {
            RecordsAnswer::Found(found) => Ok((found.records.into_iter().next(), reply.revision)),
            _ => Err(Status::new(Code::Unknown, "tenure: an unexpected answer")),
        }
    }

    /// Returns when a key was deleted after that, or may have been.
    async fn deleted(&self, key: Blob, seen: Revision) {
        let is_deletion = |change: &Change| change.record.is_none();
        self.hub.wait(&self.client, after(seen), &Keys::one(key), is_deletion).await;
    }

    /// Writes the leader's key if it is still the same. False when it is not.
    pub(super) async fn proclaim_by_key(
        &self,
        leader: LeaderKey,
        value: Vec<u8>,
    ) -> Result<bool, Status> {
        let key = super::keys::key(leader.key)?;
        let session = Bound::AsBefore;
        let put = Put { key: key.clone(), value: Some(value.into()), session, tell: false };
        self.if_same(&key, leader.rev, Operation::Put(put)).await
    }

    /// Deletes the leader's key if it is still the same.
    pub(super) async fn resign_by_key(&self, leader: LeaderKey) -> Result<bool, Status> {
        let key = super::keys::key(leader.key)?;
        let delete = Operation::Delete { keys: Keys::one(key.clone()), tell: false };
        self.if_same(&key, leader.rev, delete).await
    }

    async fn if_same(&self, key: &Blob, created: i64, then: Operation) -> Result<bool, Status> {
        let created = Revision::new(u64::try_from(created).unwrap_or(0));
        let (conditions, then) = (vec![is_same(key, created)], vec![then]);
        let transaction = Transaction { conditions, then, otherwise: Vec::new() };
        Ok(self.transact(transaction).await?.1.held)
    }

    pub(super) async fn leader_by_key(&self, name: &[u8]) -> Result<LeaderResponse, Status> {
        let query = Query { by: SortBy::Created, limit: Some(1), ..Query::of(below(name)) };
        let (first, seen) = self.first_of(query).await?;
        let first = first.ok_or_else(|| Status::new(Code::Unknown, "election: no leader"))?;
        Ok(LeaderResponse { header: Some(self.header(seen)), kv: Some(key_value(first)) })
    }

    pub(super) async fn observe_by_key(&self, name: &[u8], told: &Responses) -> Result<(), Status> {
        let (keys, mut last) = (below(name), None);
        loop {
            let query = Query { by: SortBy::Created, limit: Some(1), ..Query::of(keys.clone()) };
            let (first, seen) = self.first_of(query).await?;
            if let Some(first) = first.filter(|first| last != Some(first.record.changed)) {
                last = Some(first.record.changed);
                let header = Some(self.header(seen));
                let response = LeaderResponse { header, kv: Some(key_value(first)) };
                told.tell(&response).await;
            }
            self.hub.wait(&self.client, after(seen), &keys, |_| true).await;
        }
    }

    /// Returns why, when a waiting caller's lease is over. One that was taken for it is renewed.
    pub(super) async fn lost(&self, session: SessionId, own_lease: bool) -> Status {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let gone = match own_lease {
                true => matches!(self.client.renew(session).await, Ok(Renewal::Gone)),
                false => matches!(self.lease_is_open(session).await, Ok(false)),
            };
            // Without a quorum nobody knows.
            if gone {
                return Status::no_lease();
            }
        }
    }
}

fn after(seen: Revision) -> Since {
    Since::Revision(Revision::new(seen.get() + 1))
}
