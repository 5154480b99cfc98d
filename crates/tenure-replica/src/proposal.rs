//! Write requests and the payloads of log entries.

use serde::{Deserialize, Serialize};
use tenure_core::{
    NodeId, NodeName, RequestId, WallTime, Zone,
    ledger::{Command, MemberChange, Versions},
};

use crate::codec;

/// A command to append to the log, with the proposer's wall time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The request ID, which makes retries idempotent. `None` for the quorum leader's own
    /// proposals.
    pub request: Option<RequestId>,
    /// The proposer's wall clock.
    pub at: WallTime,
    /// The command.
    pub command: Command,
}

impl Proposal {
    /// Encodes the proposal for the log. Versions that cannot read the whole command reject it.
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode_for(self.command.min_version(), self)
    }
}

/// A request to change the membership. The quorum leader turns these into [`MemberChange`]s one at
/// a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberRequest {
    /// A new node asks to join.
    Add {
        /// The node's name.
        name: NodeName,
        /// The node's advertised address.
        address: String,
        /// The ID of the node's data directory.
        directory: u64,
        /// The node's zone, if it has one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zone: Option<Zone>,
        /// The cluster versions that the node supports. Older nodes omit this.
        #[serde(rename = "speaks", default)]
        versions: Versions,
    },
    /// An operator asks to make this node a voter. A relay first becomes a learner, and the request
    /// must be retried. [`tenure_core::ledger::Refusal::Later`] means that the node has not caught
    /// up yet.
    Vote {
        /// The node's name.
        name: NodeName,
        /// The voter to replace. If `None`, the quorum leader picks one when necessary.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instead_of: Option<NodeName>,
    },
    /// Remove a node permanently.
    Remove {
        /// The node's name.
        name: NodeName,
    },
    /// Make a relay a learner.
    Enrol {
        /// The relay.
        id: NodeId,
    },
    /// Make a learner a voter.
    Promote {
        /// The learner.
        id: NodeId,
    },
}

/// A write request for the quorum leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteRequest {
    /// A command for the ledger.
    Command(Command),
    /// A membership change.
    Member(MemberRequest),
}

impl WriteRequest {
    /// Approximate encoded size, in bytes.
    pub(crate) fn approx_size(&self) -> usize {
        // Allowance for names and integers.
        const OVERHEAD: usize = 256;
        match self {
            Self::Command(Command::Transact(transaction)) => OVERHEAD + transaction.bytes(),
            Self::Command(Command::Campaign { value, .. } | Command::Proclaim { value, .. }) => {
                OVERHEAD + value.as_str().len()
            }
            Self::Command(_) | Self::Member(_) => OVERHEAD,
        }
    }
}

/// Content of a membership entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProposal {
    pub(crate) request: Option<RequestId>,
    pub(crate) at: WallTime,
    pub(crate) change: MemberChange,
}
