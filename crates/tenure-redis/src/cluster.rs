//! Determines which node of a Redis Cluster owns the keys, by a majority vote of the nodes in the
//! URL.
//!
//! Those nodes have the same role as sentinels (see [`crate::sentinel`] for why that is safe): a
//! node never reverts to an older configuration, a connection is used only after a majority has
//! voted for its server, and a grant or renewal counts only if a majority votes for that server
//! afterwards.
//!
//! A node's vote is its response to a read of one of the keys: `-MOVED`, or a result if the node
//! itself is the owner. This needs no permission for `CLUSTER`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use core::time::Duration;
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use redis::RedisError;
use tokio::{sync::Mutex, time::timeout};

use crate::{
    connector::{CommandConnection, Connector},
    error::{Failure, FailureKind, classify},
    health::ServerInfo,
    url::{Address, Login},
};

#[derive(Debug)]
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    connector: Arc<Connector>,
    login: Option<Login>,
    /// A key in the hash slot that holds the elections.
    key: String,
    timeout: Duration,
}

#[derive(Debug)]
struct Node {
    address: Address,
    /// The connection, and the run id of the server behind it.
    connection: Mutex<Option<(CommandConnection, String)>>,
}

/// One node's view of who owns the slot.
struct Vote {
    run_id: String,
    /// None if the node owns the slot itself.
    moved_to: Option<Address>,
}

impl Cluster {
    /// Connections are opened lazily.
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
    pub(crate) fn is_sole_node(&self, address: &Address) -> bool {
        matches!(&self.nodes[..], [node] if node.address == *address)
    }

    /// Returns the probable owner's address. A node that owns the slot itself names no address, so its vote
    /// (`own_vote`) is counted for whichever address the others name. That may be wrong, so only
    /// [`Self::confirm`] is exact.
    pub(crate) async fn find_owner(&self) -> Result<Address, Failure> {
        let mut votes_by_owner = BTreeMap::<Address, usize>::new();
        let mut own_vote = 0;
        self.collect_votes(|vote| {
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

    /// Checks that a majority votes for the server with this address and run id.
    pub(crate) async fn confirm(&self, address: &Address, run_id: &str) -> Result<(), Failure> {
        if self.is_sole_node(address) {
            return Ok(());
        }
        // Count by run id, so that a node that appears twice in the URL counts once.
        let mut agreeing_run_ids = BTreeSet::new();
        self.collect_votes(|vote| {
            if vote.moved_to.map_or(vote.run_id == run_id, |owner| owner == *address) {
                agreeing_run_ids.insert(vote.run_id);
            }
            self.is_majority(agreeing_run_ids.len()).then_some(())
        })
        .await
    }

    /// The nodes that give no vote.
    pub(crate) async fn unreachable(&self) -> Vec<Address> {
        let probes = self.nodes.iter().map(|node| async move {
            let vote = timeout(self.timeout, self.request_vote(node)).await;
            (!matches!(vote, Ok(Ok(_)))).then(|| node.address.clone())
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    fn is_majority(&self, votes: usize) -> bool {
        votes > self.nodes.len() / 2
    }

    /// Queries all nodes concurrently until `on_vote` returns a result.
    async fn collect_votes<T>(
        &self,
        mut on_vote: impl FnMut(Vote) -> Option<T>,
    ) -> Result<T, Failure> {
        let query =
            |node| async move { (node, timeout(self.timeout * 2, self.request_vote(node)).await) };
        let mut pending: FuturesUnordered<_> = self.nodes.iter().map(query).collect();
        let mut errors = Vec::new();
        let mut unusable_count = 0;
        while let Some((node, vote)) = pending.next().await {
            match vote.unwrap_or_else(|_| Err(Failure::no_response("the request timed out"))) {
                Ok(vote) => {
                    if let Some(result) = on_vote(vote) {
                        return Ok(result);
                    }
                }
                Err(error) => {
                    unusable_count += usize::from(error.kind == FailureKind::Unusable);
                    errors.push(format!("; {}: {}", node.address, error.message));
                }
            }
        }
        errors.sort();
        let message = format!(
            "no majority of the {} nodes in the URL names one owner of the keys{}",
            self.nodes.len(),
            errors.concat()
        );
        // Retrying can help only if a majority is left without the nodes that are misconfigured.
        let is_transient = self.is_majority(self.nodes.len() - unusable_count);
        Err(if is_transient { Failure::no_response(message) } else { Failure::unusable(message) })
    }

    async fn request_vote(&self, node: &Node) -> Result<Vote, Failure> {
        let (mut connection, run_id) = self.connect(node).await?;
        match self.redirect(&mut connection, &node.address).await {
            Ok(moved_to) => Ok(Vote { run_id, moved_to }),
            Err(error) => {
                *node.connection.lock().await = None;
                Err(classify(&error).0)
            }
        }
    }

    /// Where the node at `address` redirects the keys, or `None` if it owns them.
    pub(crate) async fn redirect(
        &self,
        connection: &mut CommandConnection,
        address: &Address,
    ) -> Result<Option<Address>, RedisError> {
        match redis::cmd("EXISTS").arg(&self.key).query_async::<i64>(connection).await {
            Ok(_) => Ok(None),
            // The node still owns a slot that it is migrating.
            Err(error) if error.code() == Some("ASK") => Ok(None),
            Err(error) => {
                let owner = error.redirect_node().and_then(|(to, _)| parse_redirect(to, address));
                owner.map(Some).ok_or(error)
            }
        }
    }

    async fn connect(&self, node: &Node) -> Result<(CommandConnection, String), Failure> {
        let mut cached = node.connection.lock().await;
        if let Some(connected) = &*cached {
            return Ok(connected.clone());
        }
        let to_failure = |error| classify(&error).0;
        let logins = Login::attempts(self.login.as_ref());
        let (_, mut connection) =
            self.connector.connect(&node.address, &logins, 0).await.map_err(to_failure)?;
        let info: String =
            redis::cmd("INFO").query_async(&mut connection).await.map_err(to_failure)?;
        let server_info = ServerInfo::parse(&info);
        if !server_info.is_in_cluster() {
            return Err(Failure::unusable(
                "it is not in a Redis Cluster. Name only the primary, or the sentinels: \
                 redis+sentinel://host:port,host:port/name",
            ));
        }
        Ok(cached.insert((connection, server_info.run_id().to_owned())).clone())
    }
}

/// Parses the `HOST:PORT` of a redirection. An empty host means the sender's host, and `?` that the
/// sender does not know it.
fn parse_redirect(text: &str, sender: &Address) -> Option<Address> {
    let (host, port) = text.rsplit_once(':').filter(|(host, _)| *host != "?")?;
    let host = if host.is_empty() { &sender.host } else { host.trim_matches(['[', ']']) };
    Some(Address { host: host.to_owned(), port: port.parse().ok()? })
}
