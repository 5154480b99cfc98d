//! The nodes, as clients of etcd know them: where they find another one when this is gone.

use std::time::{Duration, Instant};

use tenure_core::{
    NodeName, Revision,
    ledger::{
        Command,
        records::{
            Blob, Bound, Condition, Keys, Operation, Property, Put, Query, Relation, StepDone,
            Transaction,
        },
    },
};
use tenure_quorum::{
    client::{Client, ClientError},
    wire::{AboutRecords, ClusterView, Question, RecordsAnswer, RecordsReply, Reply},
};
use tokio::time::{sleep, timeout};

use super::{
    hub,
    keys::{OWN, signed},
    messages::{Member, MemberListResponse, Only, StatusResponse},
    port::Port,
    status::{Code, Status},
    users::SECRET,
};

/// The version of etcd whose interface this is, as far as it goes.
pub(super) const VERSION: &str = "3.6.0";
/// Pause before this node's address is written down again.
const AGAIN: Duration = Duration::from_secs(1);
/// Pause between two looks for the quorum, for callers that want to hear when it is gone, and how long it
/// may take to answer. etcd tells them after four seconds, too.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Stands between the addresses of one port.
const BETWEEN: &str = ",";

/// Where the port of a node is written down.
fn address_key(node: &str) -> Vec<u8> {
    [&[OWN][..], b"etcd/", node.as_bytes()].concat()
}

/// Takes back what an earlier start of a node has written down: it has no such port any more, and clients
/// that know it from another node would ask there in vain.
pub async fn withdraw(client: &Client, node: &NodeName) {
    let keys = Keys::one(address_key(node.as_str()));
    let about = AboutRecords::Find { query: Query::of(keys.clone()), present: true };
    let then = vec![Operation::Delete { keys, tell: false }];
    let delete = Command::Transact(Transaction { then, ..Transaction::default() });
    loop {
        let done = match hub::ask(client, about.clone()).await {
            Ok(RecordsReply { answer: RecordsAnswer::Found(found), .. }) if found.count == 0 => {
                return;
            }
            Ok(_) => client.command(delete.clone()).await.map(drop),
            Err(error) => Err(error),
        };
        match done {
            Err(ClientError::Stopped) => return,
            Err(error) => tracing::debug!("the address of an earlier port is still known: {error}"),
            Ok(()) => {}
        }
        sleep(AGAIN).await;
    }
}

impl Port {
    /// Writes down where clients reach this port, for those that ask another node.
    pub(super) async fn announce(&self) {
        let put = Put {
            key: Blob::from(address_key(self.name.as_str())),
            value: Some(Blob::from(&*self.urls.join(BETWEEN))),
            session: Bound::Nothing,
            tell: false,
        };
        let announce = Transaction { then: vec![Operation::Put(put)], ..Transaction::default() };
        while let Err(status) = self.transact(announce.clone()).await {
            tracing::debug!("the address of the port is not written down yet: {}", status.message);
            sleep(AGAIN).await;
        }
    }

    /// What all ports of this cluster make tokens with. Whoever needs it first draws it.
    pub(super) async fn secret(&self) -> Result<Blob, Status> {
        let mut drawn = [0; SECRET];
        getrandom::fill(&mut drawn)
            .map_err(|error| Status::new(Code::Unavailable, error.to_string()))?;
        let key = Blob::from([&[OWN][..], b"etcd-secret"].concat());
        let keys = Keys::one(key.clone());
        let value = Some(Blob::from(&drawn[..]));
        let put = Operation::Put(Put { key, value, session: Bound::Nothing, tell: false });
        let read = Operation::Read(Query::of(keys.clone()));
        let (with, is) = (Property::Created(Revision::default()), Relation::Equal);
        let transaction = Transaction {
            conditions: vec![Condition::Record { keys, with, is }],
            then: vec![put, read.clone()],
            otherwise: vec![read],
        };
        let (_, done) = self.transact(transaction).await?;
        let found = match done.steps.into_iter().next_back() {
            Some(StepDone::Read(found)) => found.records.into_iter().next(),
            _ => None,
        };
        let found = found.map(|entry| entry.record.value);
        found.ok_or_else(|| Status::new(Code::Unknown, "tenure: an unexpected answer"))
    }

    async fn cluster(&self) -> Result<Box<ClusterView>, Status> {
        match self.client.ask(Question::Cluster).await? {
            Reply::Cluster(view) => Ok(view),
            _ => Err(Status::new(Code::Unknown, "tenure: an unexpected answer")),
        }
    }

    /// The nodes that have such a port.
    pub(super) async fn member_list(&self) -> Result<MemberListResponse, Status> {
        let query = Query::of(Keys::beginning_with(&address_key("")));
        let reply = self.ask(AboutRecords::Find { query, present: false }).await?;
        let RecordsAnswer::Found(found) = reply.answer else {
            return Err(Status::new(Code::Unknown, "tenure: an unexpected answer"));
        };
        let urls = |node: &NodeName| -> Option<Vec<String>> {
            // This port's own URLs may not be written down yet.
            if *node == self.name {
                return Some(self.urls.clone());
            }
            let key = address_key(node.as_str());
            let at = found.records.binary_search_by(|entry| entry.key[..].cmp(&key)).ok()?;
            let urls = String::from_utf8_lossy(&found.records[at].record.value);
            Some(urls.split(BETWEEN).map(str::to_owned).collect())
        };
        let view = self.cluster().await?;
        // All nodes of a cluster have certificates, or none has.
        let scheme = if view.certificate.is_some() { "https" } else { "http" };
        let members = view.members.iter().filter_map(|member| {
            Some(Member {
                id: member.id.get(),
                name: member.name.to_string(),
                peer_urls: vec![format!("{scheme}://{}", member.address)],
                client_urls: urls(&member.name)?,
                // Clients leave out those that are: etcd's answer next to nothing, and these everything.
                is_learner: false,
            })
        });
        let members: Vec<_> = members.collect();
        // Go's clients ask nobody any more who have been told of nobody.
        if members.is_empty() {
            return Err(Status::no_leader());
        }
        Ok(MemberListResponse { header: Some(self.header(reply.revision)), members })
    }

    /// How many bytes are in all records, and how many there may be, as this node knows it: without a
    /// quorum, people look at little else than the status.
    async fn room(&self) -> Result<(u64, u64), Status> {
        let reply = self.briefly(false).await?;
        Ok((reply.bytes, reply.limits.together))
    }

    /// Learns how far the quorum is, and returns when all changes of records until then have been told
    /// here.
    pub(super) async fn catch_up(&self) -> Result<(), Status> {
        let reply = self.briefly(true).await?;
        self.hub.reached(reply.next).await;
        self.hub.heard(&reply);
        Ok(())
    }

    /// A short answer: what every one says is enough.
    async fn briefly(&self, present: bool) -> Result<RecordsReply, Status> {
        let query = Query::of(Keys::one(address_key(self.name.as_str())));
        self.ask(AboutRecords::Find { query, present }).await
    }

    /// Numbers for Prometheus.
    pub(super) async fn numbers(&self) -> Result<String, Status> {
        let (view, room) = tokio::try_join!(self.cluster(), self.room())?;
        Ok(self.metrics.text(*view, room))
    }

    pub(super) async fn status(&self) -> Result<StatusResponse, Status> {
        let view = self.cluster().await?;
        let status = &view.status;
        let leader = status.leader.map_or(0, tenure_core::NodeId::get);
        let size = signed(self.room().await?.0);
        let errors = match leader {
            0 => vec![String::from("etcdserver: no leader")],
            _ => Vec::new(),
        };
        Ok(StatusResponse {
            header: Some(self.header(view.revision)),
            version: VERSION.to_owned(),
            db_size: size,
            leader,
            raft_index: status.last_index,
            raft_term: status.term,
            raft_applied_index: status.applied,
            errors,
            db_size_in_use: size,
            is_learner: false,
        })
    }

    /// There are no alarms: what has no room is refused, and nothing else stops for it.
    pub(super) fn alarms(&self) -> Only {
        Only { header: Some(self.header_now()) }
    }

    /// Whether a quorum answers.
    pub(super) async fn is_healthy(&self) -> bool {
        self.client.ask(Question::Confirm).await.is_ok()
    }

    /// Returns when no quorum answers any more. All callers that wait for that share one question.
    pub(super) async fn without_quorum(&self) {
        loop {
            sleep(LOOK_EVERY).await;
            let mut looked = self.looked.lock().await;
            if looked.0.elapsed() >= LOOK_EVERY {
                let answers = timeout(LOOK_EVERY, self.is_healthy()).await.unwrap_or(false);
                *looked = (Instant::now(), answers);
            }
            if !looked.1 {
                return;
            }
        }
    }
}
