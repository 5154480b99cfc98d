//! Why a node could not start.

use std::{io, path::PathBuf};

use tenure_core::NodeName;
use tenure_replica::StartError;

use crate::{
    client::ClientError,
    storage::StorageError,
    tls::{CertIdentity, TlsError},
    transport::BindError,
};

/// Why a node could not start. The data directory's contents are unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// Settings that cannot work together.
    #[error("{0}")]
    Config(String),
    /// The certificates cannot be used.
    #[error("the certificates of {name} cannot be used: {source}")]
    Certificates {
        /// This node.
        name: NodeName,
        /// The cause.
        source: TlsError,
    },
    /// The certificate was issued to a different node or client.
    #[error("{} is the certificate of {bearer}, not of node {name}", .path.display())]
    Bearer {
        /// This node.
        name: NodeName,
        /// The identity in the certificate.
        bearer: CertIdentity,
        /// The file.
        path: PathBuf,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The log cannot be used.
    #[error("the log in {} cannot be used: {source}", .directory.display())]
    Log {
        /// The data directory.
        directory: PathBuf,
        /// The cause.
        source: StartError,
    },
    /// The peer list does not name this node.
    #[error("node {name} is not in its own list of peers ({peers})")]
    NotInPeers {
        /// This node.
        name: NodeName,
        /// The names in the list.
        peers: String,
    },
    /// The node's address has changed, and it has no usable address to advertise.
    #[error(
        "the cluster knows {name} at {known}, which is not this node's address, and other nodes \
         cannot reach it at {address}"
    )]
    Moved {
        /// This node.
        name: NodeName,
        /// The address in the ledger.
        known: String,
        /// The address that the node would advertise.
        address: String,
    },
    /// No contact accepted the join request.
    #[error("could not join through {contacts}: {source}")]
    Join {
        /// Addresses that were tried.
        contacts: String,
        /// The last error.
        source: ClientError,
    },
    /// The cluster refused the node.
    #[error("the cluster refused {name}: {why}")]
    Refused {
        /// This node.
        name: NodeName,
        /// The reason.
        why: String,
    },
    /// The address or the unix socket cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// No thread could be started.
    #[error("cannot start a thread: {source}")]
    Thread {
        /// The cause.
        source: io::Error,
    },
    /// The node's thread ended before it was ready.
    #[error("the node exited before it was ready; see its log")]
    Died,
}

/// Generates a random id for a cluster or a data directory.
pub(super) fn random_id() -> Result<u64, NodeError> {
    getrandom::u64()
        .map_err(|error| NodeError::Config(format!("cannot read random numbers: {error}")))
}
