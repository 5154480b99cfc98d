//! Electors that reach the quorum through a node in this process.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tenure_core::{ClusterId, Incarnation};
use tenure_quorum::{
    client::{ClientOptions, Endpoint},
    node::Node,
    transport::LocalClient,
};

use super::ElectorBuilder;
use crate::{Elector, Error, keeper::Reach};

/// Starts of nodes that have an elector. It numbers sessions and requests in the node's name: a
/// second one that did so would be given the answers to the first one's, and believe that it leads
/// what that one leads. They stay for good, since the quorum remembers the numbers.
static SPOKEN_FOR: Mutex<BTreeSet<Incarnation>> = Mutex::new(BTreeSet::new());

fn spoken_for() -> MutexGuard<'static, BTreeSet<Incarnation>> {
    SPOKEN_FOR.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ElectorBuilder {
    /// Contends through a node in this process: no socket in between, and the death of the
    /// process is proved to the other nodes on this machine. That goes for the first elector of a
    /// node; later ones use the node's socket, and have leases of their own.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    ///
    /// # Cancel safety
    /// Safe: nothing is held. The next elector of the node may have to use its socket.
    pub async fn on_node(self, node: &Node) -> Result<Elector, Error> {
        self.on_node_or(node, Vec::new()).await
    }

    /// Like [`ElectorBuilder::on_node`], and contends through `others` while `node` is away; see
    /// [`Client::come_home`](tenure_quorum::client::Client::come_home).
    ///
    /// # Errors
    /// As [`ElectorBuilder::on_node`], and [`Error::Client`] when certificates cannot be used.
    ///
    /// # Cancel safety
    /// As [`ElectorBuilder::on_node`].
    pub async fn on_node_or(self, node: &Node, others: Vec<Endpoint>) -> Result<Elector, Error> {
        let end = node.local_end();
        let process = end.process;
        let is_first = spoken_for().insert(process);
        if !is_first {
            drop(end);
            let own = match node.socket() {
                Some(path) => Endpoint::Unix(PathBuf::from(path)),
                None => Endpoint::Tcp(node.address().to_owned()),
            };
            let endpoints = core::iter::once(own).chain(others).collect();
            return self.cluster(node.cluster()).reach(endpoints).await;
        }
        let elector = self.speak_for(end, node.cluster(), others).await;
        if elector.is_err() {
            // The failed elector has said nothing in the name of the node's process.
            spoken_for().remove(&process);
        }
        elector
    }

    async fn speak_for(
        self,
        end: LocalClient,
        cluster: ClusterId,
        others: Vec<Endpoint>,
    ) -> Result<Elector, Error> {
        if others.is_empty() {
            return self.start_at_quorum(Reach::Node(end)).await;
        }
        let options = ClientOptions { cluster: Some(cluster), ..self.options(end.process)? };
        self.start_at_quorum(Reach::NodeOr(end, others, options)).await
    }
}
