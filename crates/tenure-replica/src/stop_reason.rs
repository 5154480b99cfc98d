//! Why a node stops by itself.

use core::fmt;

use tenure_core::{ClusterId, NodeName};

use crate::JOIN_COMMAND;

/// Why a node stops. Where the remedy is to join again, each command names its own way to do that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopReason {
    /// This node was removed from the cluster. Its id is never reused.
    Removed(NodeName),
    /// The node's cluster lost its quorum and was replaced.
    Replaced {
        /// This node.
        name: NodeName,
        /// The cluster that replaced it.
        successor: ClusterId,
    },
    /// Any other cause, with its remedy.
    Other(String),
}

impl StopReason {
    /// The cause and its remedy, for a user who joins a cluster with `join_command`.
    #[must_use]
    pub fn describe(&self, join_command: &str) -> String {
        match self {
            Self::Removed(name) => format!(
                "{name} was removed from the cluster; its data directory can no longer be used. To \
                 bring this host back, move the directory aside and use {join_command}"
            ),
            Self::Replaced { name, successor } => format!(
                "the cluster of {name} lost its quorum and now runs as cluster {successor}. That \
                 cluster may lack settings and slots that this node has: all of them, if it began \
                 with --founders-missing. To bring this host back, move its data directory aside, \
                 keep it, and use {join_command}"
            ),
            Self::Other(message) => message.clone(),
        }
    }
}

impl From<String> for StopReason {
    fn from(message: String) -> Self {
        Self::Other(message)
    }
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(JOIN_COMMAND))
    }
}
