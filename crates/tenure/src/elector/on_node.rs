//! Electors that reach the quorum through a node in this process.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tenure_core::Incarnation;
use tenure_quorum::{
    client::{ClientOptions, Endpoint},
    node::Node,
    transport::LocalClient,
};

use super::ElectorBuilder;
use crate::{Elector, Error, lease_worker::ConnectTarget, system};

/// The incarnations (random process ids) of the nodes that already have an elector. That elector
/// numbers sessions and requests under the node's incarnation. A second elector would receive the
/// responses to the first elector's requests, and believe that it holds the first elector's
/// elections. Entries are permanent, because the quorum remembers the numbers.
static CLAIMED_INCARNATIONS: Mutex<BTreeSet<Incarnation>> = Mutex::new(BTreeSet::new());

fn claimed_incarnations() -> MutexGuard<'static, BTreeSet<Incarnation>> {
    CLAIMED_INCARNATIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ElectorBuilder {
    /// Contends through a node in this process, without a socket. Other nodes on this host detect
    /// this process's death immediately, unless [`ElectorBuilder::local_proof`] is off. This applies
    /// to a node's first elector; later electors use the node's socket and have their own leases.
    /// While the node's disk is slow or hung, the elector uses the other voters.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    ///
    /// # Cancel safety
    /// Safe: nothing is held. The next elector of the node may have to use its socket.
    pub async fn on_node(self, node: &Node) -> Result<Elector, Error> {
        self.on_node_or(node, Vec::new()).await
    }

    /// Like [`ElectorBuilder::on_node`], but falls back to `others` while `node` is unavailable. To
    /// switch back to `node`, see [`Client::come_home`](tenure_quorum::client::Client::come_home).
    ///
    /// # Errors
    /// As [`ElectorBuilder::on_node`], and [`Error::Client`] when certificates cannot be used.
    ///
    /// # Cancel safety
    /// As [`ElectorBuilder::on_node`].
    pub async fn on_node_or(self, node: &Node, others: Vec<Endpoint>) -> Result<Elector, Error> {
        if !self.local_proof {
            // Other nodes can prove the death of the node's incarnation, so use another one.
            let process = system::random_incarnation().map_err(Error::Thread)?;
            return self.start_embedded(node.local_end_as(process), node, others).await;
        }
        let local_client = node.local_end();
        let process = local_client.process;
        let is_first = claimed_incarnations().insert(process);
        if !is_first {
            drop(local_client);
            let node_endpoint = match node.socket() {
                Some(path) => Endpoint::Unix(PathBuf::from(path)),
                None => Endpoint::Tcp(node.address().to_owned()),
            };
            let endpoints = core::iter::once(node_endpoint).chain(others).collect();
            return self.cluster(node.cluster()).reach(endpoints).await;
        }
        let elector = self.start_embedded(local_client, node, others).await;
        if elector.is_err() {
            // The failed elector sent nothing under the node's incarnation, so the incarnation can
            // be reused.
            claimed_incarnations().remove(&process);
        }
        elector
    }

    async fn start_embedded(
        self,
        local_client: LocalClient,
        node: &Node,
        fallback_endpoints: Vec<Endpoint>,
    ) -> Result<Elector, Error> {
        let target = if fallback_endpoints.is_empty() {
            ConnectTarget::Node(local_client)
        } else {
            let options = ClientOptions {
                cluster: Some(node.cluster()),
                ..self.client_options(local_client.process)?
            };
            ConnectTarget::NodeWithFallback(local_client, fallback_endpoints, options)
        };
        let elector = self.start_with_quorum(target).await?;
        if let Some(client) = elector.client() {
            node.redirect_while_lagging(client);
        }
        Ok(elector)
    }
}
