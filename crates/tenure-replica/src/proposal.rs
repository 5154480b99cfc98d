//! What the log carries.

use serde::{Deserialize, Serialize};
use tenure_core::{
    NodeId, NodeName, RequestId, WallTime, Zone,
    ledger::{Command, MemberChange, Versions},
};

use crate::codec;

/// A command on its way into the log, with the wall time of the node that proposed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Names it, so that it can be sent again; the quorum leader's own proposals have none.
    pub request: Option<RequestId>,
    /// The proposer's wall clock.
    pub at: WallTime,
    /// The command.
    pub command: Command,
}

impl Proposal {
    /// As the log holds it: a program that cannot read the command in full refuses it.
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode_for(self.command.needs(), self)
    }
}

/// A wish to change the nodes. The quorum leader turns it into a [`MemberChange`] when its turn
/// comes: one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberWish {
    /// A new node asks to join.
    Add {
        /// The node's name.
        name: NodeName,
        /// Where the other nodes reach it.
        address: String,
        /// The node's data directory.
        directory: u64,
        /// Where it is, if it says so.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zone: Option<Zone>,
        /// The versions of the cluster that it speaks; an older node does not say.
        #[serde(default)]
        speaks: Versions,
    },
    /// An operator wants this node to vote. Without a log it is enrolled first, and asked for
    /// again; [`tenure_core::ledger::Refusal::Later`] says that it has not caught up yet.
    Vote {
        /// The node's name.
        name: NodeName,
        /// The voter that it replaces; without it the quorum leader chooses, if one must give way.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instead_of: Option<NodeName>,
    },
    /// A node is to leave for good.
    Remove {
        /// The node's name.
        name: NodeName,
    },
    /// A relay is to receive the log.
    Enrol {
        /// The relay.
        id: NodeId,
    },
    /// A learner is to vote.
    Promote {
        /// The learner.
        id: NodeId,
    },
}

/// A wish to the quorum leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wish {
    /// A command for the ledger.
    Command(Command),
    /// A change of the nodes.
    Member(MemberWish),
}

impl Wish {
    /// How long it is on its way, in bytes, more or less.
    pub(crate) fn bytes(&self) -> usize {
        // Names and numbers.
        const OTHERWISE: usize = 256;
        match self {
            Self::Command(Command::Transact(transaction)) => OTHERWISE + transaction.bytes(),
            Self::Command(Command::Campaign { value, .. } | Command::Proclaim { value, .. }) => {
                OTHERWISE + value.as_str().len()
            }
            Self::Command(_) | Self::Member(_) => OTHERWISE,
        }
    }
}

/// Content of a membership entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberProposal {
    pub(crate) request: Option<RequestId>,
    pub(crate) at: WallTime,
    pub(crate) change: MemberChange,
}
