//! The handshake messages, and the reasons for rejecting a connection.

use serde::{Deserialize, Serialize};
use tenure_core::{
    ClusterId, Incarnation, NodeId, NodeName,
    ledger::{Location, Versions},
};

/// The host and process at one end of a connection. Two processes with the same boot id and pid
/// namespace can hold each other's pidfd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostIdentity {
    /// The kernel's random boot id.
    pub boot: String,
    /// Inode of the pid namespace.
    pub pid_namespace: u64,
    /// Process id in that namespace. A pidfd is only trusted if it refers to this pid.
    pub pid: u32,
}

/// The kind of process that opens a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiallerKind {
    /// A node of the quorum.
    Node {
        /// The node's id.
        id: NodeId,
        /// The node's name.
        name: NodeName,
        /// The id of the node's data directory.
        directory: u64,
        /// The node's advertised address, `host:port`, which may have changed.
        #[serde(default)]
        address: Option<String>,
    },
    /// A relay, which sends requests for itself and for its clients.
    Member {
        /// The relay's id.
        id: NodeId,
        /// The relay's name.
        name: NodeName,
        /// The id of the relay's data directory.
        directory: u64,
        /// The relay's location.
        #[serde(default)]
        at: Location,
    },
    /// A candidate, observer or operator.
    Client,
}

/// The first message from the dialling end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's protocol version.
    pub protocol: u16,
    /// The sender's software version.
    pub software: String,
    /// The expected cluster, by cluster id or founding id; a client may not know it yet.
    pub cluster: Option<ClusterId>,
    /// The kind of process that is connecting.
    pub dialler: DiallerKind,
    /// Identifies this run of the sender's process.
    pub incarnation: Incarnation,
    /// The sender's host.
    pub host: HostIdentity,
    /// Whether the process understands [`Reply::Part`](super::Reply::Part).
    #[serde(default)]
    pub reads_parts: bool,
    /// The cluster versions that the sender supports; older versions omit this.
    #[serde(rename = "speaks", default)]
    pub versions: Versions,
}

/// The response to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HelloResponse {
    /// The connection is accepted.
    Welcome(Welcome),
    /// The connection is rejected and will be closed.
    Rejected(Rejected),
}

/// The accepting node's description of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The node's protocol version.
    pub protocol: u16,
    /// The node's software version.
    pub software: String,
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// Identifies this run of the node's process.
    pub incarnation: Incarnation,
    /// The node's host.
    pub host: HostIdentity,
    /// The node's Unix socket, for processes on the same host.
    pub socket: Option<String>,
    /// The number of connected clients, including this one. Clients use it to stagger their
    /// reconnects if they all lose the node at once.
    #[serde(default)]
    pub clients: u32,
    /// Whether the node understands
    /// [`ClientRequest::Unsubscribe`](super::ClientRequest::Unsubscribe).
    #[serde(default)]
    pub forgets: bool,
    /// The random id that the cluster got when it was founded. None before cluster version 4, and
    /// while the node has not caught up that far; see [`Reply::Founding`](super::Reply::Founding).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<ClusterId>,
}

/// Why a connection was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Rejected {
    /// No common version. If a node is too old for the cluster, `ours` is the cluster version; this
    /// variant is reused so that older binaries can decode it.
    #[error(
        "version {theirs} is not supported by this node, which requires version {ours}: run the \
         newer tenure on both sides"
    )]
    Protocol {
        /// The version that the node requires.
        ours: u16,
        /// The version that the peer offered.
        theirs: u16,
    },
    /// The two ends belong to different clusters.
    #[error(
        "wrong cluster: this node belongs to {ours}, you asked for {theirs}{}",
        if *.replaced { ", which lost its quorum and was replaced by this one" } else { "" }
    )]
    Cluster {
        /// The node's cluster.
        ours: ClusterId,
        /// The cluster that the peer expected.
        theirs: ClusterId,
        /// Whether the node's cluster replaced the expected one.
        #[serde(default)]
        replaced: bool,
    },
    /// Not a member, or removed.
    #[error("node {id} is not a member of this cluster (never added, or removed)")]
    NotMember {
        /// The node that dialled.
        id: NodeId,
    },
    /// Another process with the same node id is connected.
    #[error("node {id} is already connected from another process: two nodes share one id")]
    Duplicate {
        /// The node that dialled.
        id: NodeId,
    },
    /// The node's data directory id differs from the one on record.
    #[error(
        "node {id} ({name}) came back with a different data directory: a voter that lost its disk must not \
         vote under its old id"
    )]
    Directory {
        /// The node that dialled.
        id: NodeId,
        /// The name of the node that dialled.
        name: NodeName,
    },
    /// The dialled node is a relay. Nodes must connect to a node that keeps the log.
    #[error("{name} keeps no log: nodes must connect to a voter")]
    NoLog {
        /// The node that was dialled.
        name: NodeName,
    },
    /// The node requires TLS, but the connection is plaintext.
    #[error(
        "this node takes encrypted connections only: add ?certs=DIR to the URL, or pass \
         --certs DIR to the tenure command (`tenure certs issue` makes certificates)"
    )]
    Unencrypted,
    /// The peer started a TLS handshake, but this node has no certificates.
    #[error("this node was started without certificates: its connections are not encrypted")]
    Encrypted,
    /// The certificate names a different node or client.
    #[error("the presented certificate belongs to {certified}, and cannot authenticate {claimed}")]
    Bearer {
        /// The identity in the certificate.
        certified: String,
        /// The identity that the peer claims.
        claimed: String,
    },
    /// Another local user's process tried to connect as a node, without a certificate.
    #[error(
        "without certificates, only root and the user of this node may run another node that \
         connects from this machine: use one user for all, or give each a certificate (`tenure certs \
         issue`)"
    )]
    OtherUser,
    /// Too many connections.
    #[error("too many connections ({max} on this port); check the node's ulimit -n")]
    Full {
        /// The limit.
        max: u32,
    },
}

impl Rejected {
    /// Whether different certificates could fix this.
    #[must_use]
    pub fn is_distrust(&self) -> bool {
        matches!(self, Self::Unencrypted | Self::Encrypted | Self::Bearer { .. } | Self::OtherUser)
    }
}
