//! How the two ends of a connection introduce themselves, and why one is refused.

use serde::{Deserialize, Serialize};
use tenure_core::{
    ClusterId, Incarnation, NodeId, NodeName,
    ledger::{Location, Versions},
};

/// The machine and process at one end of a connection. Two processes whose boot and pid
/// namespace are equal can hold each other's pidfd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// Random id of this boot of the machine.
    pub boot: String,
    /// Inode of the pid namespace.
    pub pid_namespace: u64,
    /// Process id in that namespace; for people only.
    pub pid: u32,
}

/// The process that dials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialler {
    /// A node of the quorum.
    Node {
        /// The node's id.
        id: NodeId,
        /// The node's name.
        name: NodeName,
        /// The number of the node's data directory.
        directory: u64,
        /// Where the others reach it, `host:port`: it may have moved.
        #[serde(default)]
        address: Option<String>,
    },
    /// A relay, which asks for itself and for the processes that it serves.
    Member {
        /// The relay's id.
        id: NodeId,
        /// The relay's name.
        name: NodeName,
        /// The number of the relay's data directory.
        directory: u64,
        /// Where the relay is.
        #[serde(default)]
        at: Location,
    },
    /// A process that contends, watches or operates.
    Client,
}

/// First message of the end that dials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Version of the protocol it speaks.
    pub protocol: u16,
    /// Version of its software.
    pub software: String,
    /// The cluster it means, by cluster id or founding id; a client may not know it yet.
    pub cluster: Option<ClusterId>,
    /// What kind of process dials.
    pub dialler: Dialler,
    /// This start of its process.
    pub incarnation: Incarnation,
    /// Where it runs.
    pub host: Host,
    /// Always false: an older node would send [`NodeFrame::Board`](super::NodeFrame::Board) otherwise.
    #[serde(default)]
    pub reads_boards: bool,
    /// Whether the process understands [`Reply::Part`](super::Reply::Part).
    #[serde(default)]
    pub reads_parts: bool,
    /// The versions of the cluster that it speaks; an older program does not say.
    #[serde(default)]
    pub speaks: Versions,
}

/// Answer to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Greeting {
    /// Go on.
    Welcome(Welcome),
    /// The connection is closed.
    Rejected(Rejected),
}

/// What the node that was dialled says of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// Version of the protocol it speaks.
    pub protocol: u16,
    /// Version of its software.
    pub software: String,
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// This start of its process.
    pub incarnation: Incarnation,
    /// Where it runs.
    pub host: Host,
    /// The node's unix socket, for processes on the same machine.
    pub socket: Option<String>,
    /// Clients that it serves, this one included: if they lose it together, each looks for another
    /// node a little later than the one before it.
    #[serde(default)]
    pub clients: u32,
    /// Whether the node understands [`Question::Unsubscribe`](super::Question::Unsubscribe).
    #[serde(default)]
    pub forgets: bool,
    /// The random id of this founding of the cluster. None before cluster version 4, and while the
    /// node has not caught up that far; see [`Reply::Founding`](super::Reply::Founding).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<ClusterId>,
    /// Always empty, and not read. Nodes of an earlier release name the sockets of their neighbours.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub near: Vec<(String, String)>,
}

/// Why a connection was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Rejected {
    /// The versions have nothing in common. For a node that is too old for the cluster, `ours` is
    /// the version of the cluster, so that older programs understand it, too.
    #[error(
        "version {theirs} is not spoken here, where version {ours} is needed: run the newer tenure on \
         both sides"
    )]
    Protocol {
        /// What the node speaks.
        ours: u16,
        /// What was offered.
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
        /// The one asked for.
        theirs: ClusterId,
        /// Whether the node's cluster took the place of that one.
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
    #[error("node {id} is connected already from another process: two nodes share one id")]
    Duplicate {
        /// The node that dialled.
        id: NodeId,
    },
    /// The node comes with another data directory than it used to.
    #[error(
        "node {id} came back with another data directory: a voter that lost its disk must not \
         vote under its old id. Start {name} with an empty one and `tenure node --join`"
    )]
    Directory {
        /// The node that dialled.
        id: NodeId,
        /// The name of the node that dialled.
        name: NodeName,
    },
    /// Nodes ask those that keep the log.
    #[error("{name} keeps no log: nodes must ask a voter")]
    NoLog {
        /// The node that was dialled.
        name: NodeName,
    },
    /// Connections with this node are encrypted, and this one is not.
    #[error(
        "this node takes encrypted connections only: give certificates with --certs DIR or \
         ?certs=DIR in the URL (`tenure certs issue` makes them)"
    )]
    Unencrypted,
    /// This node has no certificates, and an encrypted connection was begun.
    #[error("this node was started without certificates: its connections are not encrypted")]
    Encrypted,
    /// The certificate names another bearer.
    #[error("the certificate shown is that of {certified}, and cannot speak as {claimed}")]
    Bearer {
        /// The bearer that it names.
        certified: String,
        /// The name that the other end gives.
        claimed: String,
    },
    /// A process of another user of this machine speaks as a node, without a certificate.
    #[error(
        "without certificates, only root and the user of this node may run another node that \
         connects from this machine: use one user for all, or give each a certificate (`tenure certs \
         issue`)"
    )]
    OtherUser,
    /// Too many connections.
    #[error("too many connections ({max})")]
    Full {
        /// How many are allowed.
        max: u32,
    },
}

impl Rejected {
    /// Whether other certificates would help.
    #[must_use]
    pub fn is_distrust(&self) -> bool {
        matches!(self, Self::Unencrypted | Self::Encrypted | Self::Bearer { .. } | Self::OtherUser)
    }
}
