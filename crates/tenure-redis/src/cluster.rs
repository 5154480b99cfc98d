//! Which node of a Redis Cluster owns the keys, according to a majority of the nodes in the URL.
//!
//! Those nodes play the part of the sentinels (see [`crate::sentinel`] for why that is safe): a
//! node never goes back to an older configuration, a connection is used only after a majority has
//! named its server, and a grant or renewal counts only if a majority names it afterwards.
//!
//! A node names the owner by its response to a read of one of the keys: `-MOVED`, or a result if
//! it is the owner itself. That needs no permission for `CLUSTER`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use core::time::Duration;
use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::aio::MultiplexedConnection;
use tokio::{sync::Mutex, time::timeout};

use crate::{
    connector::Connector,
    error::{Failure, FailureKind, classify},
    health::ServerInfo,
    url::{Address, Login},
};

#[derive(Debug)]
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    connector: Arc<Connector>,
    login: Option<Login>,
    /// A key in the slot of the elections.
    key: String,
    timeout: Duration,
}

#[derive(Debug)]
struct Node {
    address: Address,
    /// The connection, and the run id of the server behind it.
    connection: Mutex<Option<(MultiplexedConnection, String)>>,
}

/// One node's view of who owns the slot.
struct Vote {
    run_id: String,
    /// None if the node owns the slot itself.
    moved_to: Option<Address>,
}

impl Cluster {
    /// Connects to nothing yet.
    pub(crate) fn new(
        addresses: &[Address],
        connector: Arc<Connector>,
        login: Option<Login>,
        key: String,
        timeout: Duration,
    ) -> Self {
        let node =
            |address: &Address| Node { address: address.clone(), connection: Mutex::default() };
        Self { nodes: addresses.iter().map(node).collect(), connector, login, key, timeout }
    }

    /// Whether the URL names only this server, whose own response is then the majority.
    pub(crate) fn is_only(&self, address: &Address) -> bool {
        matches!(&self.nodes[..], [node] if node.address == *address)
    }

    /// The address to try. The owner's own vote has no address that can be compared with those of
    /// the others, so only [`Self::confirm`] is exact.
    pub(crate) async fn owner(&self) -> Result<Address, Failure> {
        let mut votes_by_owner = BTreeMap::<Address, usize>::new();
        let mut own_vote = 0;
        self.poll(|vote| {
            match vote.moved_to {
                Some(address) => *votes_by_owner.entry(address).or_default() += 1,
                None => own_vote = 1,
            }
            let winner =
                votes_by_owner.iter().find(|(_, votes)| self.is_majority(**votes + own_vote));
            winner.map(|(address, _)| address.clone())
        })
        .await
    }

    /// Checks that a majority names the server with this address and run id.
    pub(crate) async fn confirm(&self, address: &Address, run_id: &str) -> Result<(), Failure> {
        if self.is_only(address) {
            return Ok(());
        }
        // By run id, so that a node that the URL names twice counts once.
        let mut agreeing = BTreeSet::new();
        self.poll(|vote| {
            if vote.moved_to.map_or(vote.run_id == run_id, |owner| owner == *address) {
                agreeing.insert(vote.run_id);
            }
            self.is_majority(agreeing.len()).then_some(())
        })
        .await
    }

    fn is_majority(&self, votes: usize) -> bool {
        votes > self.nodes.len() / 2
    }

    /// Queries all nodes concurrently until `count` returns a result.
    async fn poll<T>(&self, mut count: impl FnMut(Vote) -> Option<T>) -> Result<T, Failure> {
        let query = |node| async move { (node, timeout(self.timeout * 2, self.vote(node)).await) };
        let mut pending: FuturesUnordered<_> = self.nodes.iter().map(query).collect();
        let mut errors = Vec::new();
        let mut unusable = 0;
        while let Some((node, vote)) = pending.next().await {
            match vote.unwrap_or_else(|_| Err(Failure::no_response("no response in time"))) {
                Ok(vote) => {
                    if let Some(result) = count(vote) {
                        return Ok(result);
                    }
                }
                Err(error) => {
                    unusable += usize::from(error.kind == FailureKind::Unusable);
                    errors.push(format!("; {}: {}", node.address, error.message));
                }
            }
        }
        errors.sort();
        let why = format!(
            "no majority of the {} nodes in the URL names one owner of the keys{}",
            self.nodes.len(),
            errors.concat()
        );
        let is_transient = self.is_majority(self.nodes.len() - unusable);
        Err(if is_transient { Failure::no_response(why) } else { Failure::unusable(why) })
    }

    async fn vote(&self, node: &Node) -> Result<Vote, Failure> {
        let (mut connection, run_id) = self.connect(node).await?;
        let response =
            redis::cmd("EXISTS").arg(&self.key).query_async::<i64>(&mut connection).await;
        let moved_to = match response {
            Ok(_) => None,
            // The node still owns a slot that it is migrating.
            Err(error) if error.code() == Some("ASK") => None,
            Err(error) => {
                match error.redirect_node().and_then(|(to, _)| parse_redirect(to, &node.address)) {
                    Some(address) => Some(address),
                    None => {
                        *node.connection.lock().await = None;
                        return Err(classify(&error).0);
                    }
                }
            }
        };
        Ok(Vote { run_id, moved_to })
    }

    async fn connect(&self, node: &Node) -> Result<(MultiplexedConnection, String), Failure> {
        let mut cached = node.connection.lock().await;
        if let Some(connected) = &*cached {
            return Ok(connected.clone());
        }
        let failed = |error| classify(&error).0;
        let logins = Login::attempts(self.login.as_ref());
        let (_, mut connection) =
            self.connector.connect(&node.address, &logins, 0).await.map_err(failed)?;
        let info: String = redis::cmd("INFO").query_async(&mut connection).await.map_err(failed)?;
        let health = ServerInfo::parse(&info);
        if !health.is_in_cluster() {
            return Err(Failure::unusable(
                "it is not in a Redis Cluster. Name only the primary, or the sentinels: \
                 redis+sentinel://host:port,host:port/name",
            ));
        }
        Ok(cached.insert((connection, health.run_id().to_owned())).clone())
    }
}

/// Parses the `HOST:PORT` of a redirection. An empty host is that of the node that sent it.
fn parse_redirect(text: &str, sender: &Address) -> Option<Address> {
    let (host, port) = text.rsplit_once(':')?;
    let host = if host.is_empty() { &sender.host } else { host.trim_matches(['[', ']']) };
    Some(Address { host: host.to_owned(), port: port.parse().ok()? })
}
