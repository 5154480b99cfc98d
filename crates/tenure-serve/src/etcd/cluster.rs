//! The cluster and maintenance API. etcd clients use the member list to fail over to another node.

use std::time::{Duration, Instant};

use tenure_core::{
    NodeName, Revision,
    ledger::{
        Command,
        records::{
            Blob, Condition, KeyRange, Operation, OperationResult, Property, Put, Query, Relation,
            SessionBinding, Transaction,
        },
    },
};
use tenure_quorum::{
    client::{Client, ClientError},
    wire::{ClientRequest, ClusterView, RecordsReply, RecordsRequest, RecordsResult, Reply},
};
use tokio::time::{sleep, timeout};

use super::{
    hub,
    keys::{RESERVED_PREFIX, to_i64},
    messages::{HeaderOnlyResponse, Member, MemberListResponse, StatusResponse},
    port::Port,
    status::{Code, Status},
    users::SECRET_LEN,
};

/// The etcd version whose API this port partly implements.
pub(super) const VERSION: &str = "3.6.0";
/// Delay before retrying to publish or withdraw this node's address.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval and timeout of the quorum check for callers that require a leader. Like etcd, this
/// reports a lost quorum after four seconds.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Separates the client URLs of one port.
const URL_SEPARATOR: &str = ",";

/// The key that holds a node's client URLs.
fn address_key(node: &str) -> Vec<u8> {
    [&[RESERVED_PREFIX][..], b"etcd/", node.as_bytes()].concat()
}

/// Removes the client URLs that an earlier run of this node published. The node no longer has an
/// etcd port, so clients that found those URLs in another node's member list would fail to connect.
pub async fn withdraw(client: &Client, node: &NodeName) {
    let keys = KeyRange::one(address_key(node.as_str()));
    let request = RecordsRequest::Find { query: Query::of(keys.clone()), linearizable: true };
    let then = vec![Operation::Delete { keys, prev_kv: false }];
    let delete = Command::Transact(Transaction { then, ..Transaction::default() });
    loop {
        let result = match hub::request_records(client, request.clone()).await {
            Ok(RecordsReply { answer: RecordsResult::Found(found), .. }) if found.count == 0 => {
                return;
            }
            Ok(_) => client.command(delete.clone()).await.map(drop),
            Err(error) => Err(error),
        };
        match result {
            Err(ClientError::Stopped) => return,
            Err(error) => tracing::debug!("cannot remove the previous etcd address yet: {error}"),
            Ok(()) => {}
        }
        sleep(RETRY_DELAY).await;
    }
}

impl Port {
    /// Publishes this port's client URLs, so that other nodes include it in their member list.
    pub(super) async fn publish_address(&self) {
        let put = Put {
            key: Blob::from(address_key(self.node_name.as_str())),
            value: Some(Blob::from(&*self.urls.join(URL_SEPARATOR))),
            session: SessionBinding::Nothing,
            prev_kv: false,
        };
        let transaction = Transaction { then: vec![Operation::Put(put)], ..Transaction::default() };
        while let Err(status) = self.transact(transaction.clone()).await {
            tracing::debug!("cannot publish the etcd address yet: {}", status.message);
            sleep(RETRY_DELAY).await;
        }
    }

    /// The cluster-wide key for signing auth tokens. The first port that needs it generates it.
    pub(super) async fn token_signing_key(&self) -> Result<Blob, Status> {
        let mut random = [0; SECRET_LEN];
        getrandom::fill(&mut random)
            .map_err(|error| Status::new(Code::Unavailable, error.to_string()))?;
        let key = Blob::from([&[RESERVED_PREFIX][..], b"etcd-secret"].concat());
        let keys = KeyRange::one(key.clone());
        let value = Some(Blob::from(&random[..]));
        let put =
            Operation::Put(Put { key, value, session: SessionBinding::Nothing, prev_kv: false });
        let read = Operation::Read(Query::of(keys.clone()));
        // A create revision of 0 means that the key does not exist.
        let property = Property::Created(Revision::default());
        let relation = Relation::Equal;
        let transaction = Transaction {
            conditions: vec![Condition::Record { keys, target: property, result: relation }],
            then: vec![put, read.clone()],
            otherwise: vec![read],
        };
        let (_, result) = self.transact(transaction).await?;
        let found = match result.steps.into_iter().next_back() {
            Some(OperationResult::Read(found)) => found.records.into_iter().next(),
            _ => None,
        };
        let found = found.map(|entry| entry.record.value);
        found.ok_or_else(|| Status::new(Code::Unknown, "tenure: unexpected response"))
    }

    async fn cluster_view(&self) -> Result<Box<ClusterView>, Status> {
        match self.client.ask(ClientRequest::Cluster).await? {
            Reply::Cluster(view) => Ok(view),
            _ => Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        }
    }

    /// Lists the nodes that have an etcd port.
    pub(super) async fn member_list(&self) -> Result<MemberListResponse, Status> {
        let query = Query::of(KeyRange::with_prefix(&address_key("")));
        let reply =
            self.request_records(RecordsRequest::Find { query, linearizable: false }).await?;
        let RecordsResult::Found(found) = reply.answer else {
            return Err(Status::new(Code::Unknown, "tenure: unexpected response"));
        };
        let urls = |node: &NodeName| -> Option<Vec<String>> {
            // This port's own URLs may not be published yet.
            if *node == self.node_name {
                return Some(self.urls.clone());
            }
            let key = address_key(node.as_str());
            let index = found.records.binary_search_by(|entry| entry.key[..].cmp(&key)).ok()?;
            let urls = String::from_utf8_lossy(&found.records[index].record.value);
            Some(urls.split(URL_SEPARATOR).map(str::to_owned).collect())
        };
        let view = self.cluster_view().await?;
        // Either all nodes of a cluster use TLS, or none does.
        let scheme = if view.certificate.is_some() { "https" } else { "http" };
        let members = view.members.iter().filter_map(|member| {
            Some(Member {
                id: member.id.get(),
                name: member.name.to_string(),
                peer_urls: vec![format!("{scheme}://{}", member.address)],
                client_urls: urls(&member.name)?,
                // Clients skip learners, because an etcd learner serves almost no calls. A Tenure
                // learner serves every call.
                is_learner: false,
            })
        });
        let members: Vec<_> = members.collect();
        // After an empty member list, Go clients have no endpoints left and never recover.
        if members.is_empty() {
            return Err(Status::no_leader());
        }
        Ok(MemberListResponse { header: Some(self.header(reply.revision)), members })
    }

    /// Bytes used by all records, and the quota. This is a local read, because status must keep
    /// working without a quorum.
    async fn storage_usage(&self) -> Result<(u64, u64), Status> {
        let reply = self.read_own_address(false).await?;
        Ok((reply.bytes, reply.limits.together))
    }

    /// Reads the quorum's current revision, and waits until the watch hub has received all record
    /// changes up to that revision.
    pub(super) async fn catch_up(&self) -> Result<(), Status> {
        let reply = self.read_own_address(true).await?;
        self.hub.wait_for_change(reply.next).await;
        self.hub.observe_reply(&reply);
        Ok(())
    }

    /// A cheap read, used only for the metadata that every reply carries.
    async fn read_own_address(&self, linearizable: bool) -> Result<RecordsReply, Status> {
        let query = Query::of(KeyRange::one(address_key(self.node_name.as_str())));
        self.request_records(RecordsRequest::Find { query, linearizable }).await
    }

    pub(super) async fn render_metrics(&self) -> Result<String, Status> {
        let (view, usage) = tokio::try_join!(self.cluster_view(), self.storage_usage())?;
        Ok(self.metrics.render(&view, usage))
    }

    pub(super) async fn status(&self) -> Result<StatusResponse, Status> {
        let view = self.cluster_view().await?;
        let status = &view.status;
        let leader = status.leader.map_or(0, tenure_core::NodeId::get);
        let size = to_i64(self.storage_usage().await?.0);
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

    /// There are never any alarms: a write over the quota is refused without affecting other
    /// requests.
    pub(super) fn alarms(&self) -> HeaderOnlyResponse {
        HeaderOnlyResponse { header: Some(self.current_header()) }
    }

    /// Whether a quorum responds.
    pub(super) async fn is_healthy(&self) -> bool {
        self.client.ask(ClientRequest::Confirm).await.is_ok()
    }

    /// Waits until the quorum stops responding. All waiting callers share one check.
    pub(super) async fn wait_for_quorum_loss(&self) {
        loop {
            sleep(QUORUM_CHECK_INTERVAL).await;
            let mut last_check = self.last_quorum_check.lock().await;
            if last_check.0.elapsed() >= QUORUM_CHECK_INTERVAL {
                let is_healthy =
                    timeout(QUORUM_CHECK_INTERVAL, self.is_healthy()).await.unwrap_or(false);
                *last_check = (Instant::now(), is_healthy);
            }
            if !last_check.1 {
                return;
            }
        }
    }
}
