//! Elections and the cluster, as one node shows them.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::{
    CandidateId, ClusterId, ElectionName, NodeId, NodeName, Revision, Sighting, Token, Value,
    WallTime, Zone,
    ledger::{Ban, Member, Members, Outage, PastTenure, Role},
    work::Work,
};
use tenure_replica::{RaftRole, Status};

use super::{Times, Trace};

/// One line of a list of elections.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ElectionLine {
    /// The election.
    pub election: ElectionName,
    /// Who leads.
    pub sighting: Sighting,
    /// How many contend.
    pub candidates: u32,
    /// Whether the election is paused.
    pub paused: bool,
    /// How long the lease of the leader lasts from now on if it is not renewed. Only the quorum
    /// leader knows, and an older node does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left: Option<Duration>,
    /// What its leaders have reported about their work: all of it in an [`ElectionDetail`], and
    /// [`Work::summary`] in a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work: Option<Box<Work>>,
}

/// One waiting candidate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WaitingCandidate {
    /// The candidate's name.
    pub id: CandidateId,
    /// The candidate's value.
    pub value: Value,
    /// Whether the candidate may be granted the election.
    pub eligible: bool,
    /// The candidate's priority.
    pub priority: i32,
    /// The candidate's rank.
    pub rank: u64,
}

/// One election in full.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ElectionDetail {
    /// The election's line in a list.
    pub line: ElectionLine,
    /// Whether the leader is asked to hand over, and to which candidate, if one is named.
    pub handover: Option<Option<CandidateId>>,
    /// Whether the tenure is revoked.
    pub revoked: bool,
    /// The waiting candidates, the next leader first.
    pub waiting: Vec<WaitingCandidate>,
    /// Whether others wait behind them that did not fit into this answer.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub more: bool,
    /// The banned candidates.
    pub banned: Vec<CandidateId>,
    /// The banned candidates with the lengths of their bans; an older node does not say.
    #[serde(default)]
    pub bans: Vec<Ban>,
    /// For how long nobody led before the present tenure.
    pub gap: Option<Duration>,
    /// The last slot of its work that was taken, and the tenure that took it; an older node does not
    /// say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<(Value, Token)>,
    /// Past tenures, oldest first.
    pub history: Vec<PastTenure>,
    /// The latest changes of leaders, step by step, as the node that answers saw them, oldest
    /// first. It forgets them when it ends; an older node does not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub traces: Vec<Trace>,
    /// The cluster's latest outages, oldest first; an older node does not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
}

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberView {
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// The node's address.
    pub address: String,
    /// Whether the node votes.
    pub role: Role,
    /// Where the node is, if it says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// The node is about to give its vote up, because another node has it already.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub retiring: bool,
}

impl MemberView {
    /// All nodes that a ledger lists.
    #[must_use]
    pub fn all(members: &Members) -> Vec<Self> {
        let view = |(id, member): (_, &Member)| Self {
            id,
            name: member.name.clone(),
            address: member.address.clone(),
            role: member.role,
            zone: member.zone.clone(),
            retiring: member.retiring,
        };
        members.iter().map(view).collect()
    }
}

/// The cluster as one node knows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterView {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node that answers.
    pub node: NodeName,
    /// The node's process id.
    pub pid: u32,
    /// The node's software.
    pub software: String,
    /// All nodes.
    pub members: Vec<MemberView>,
    /// The replica of the node that answers.
    pub status: Status,
    /// Number of the last applied change.
    pub revision: Revision,
    /// Open sessions.
    pub sessions: u64,
    /// Elections that are remembered.
    pub elections: u64,
    /// Wall time at the node.
    pub at: WallTime,
    /// Connections refused since the node started, by reason.
    pub refused: Vec<(String, u64)>,
    /// The node's certificate, when it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateView>,
    /// The clients of this node whose certificates end soon, and when; an older node does not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ending_clients: Vec<(String, WallTime)>,
    /// How long this node waited for its disk; an older one does not say.
    #[serde(default)]
    pub flushes: Times,
    /// How long renewals waited here until a quorum had confirmed them; an older node does not say.
    #[serde(default)]
    pub renewals: Times,
    /// The clusters that this one took the place of; an older node does not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<ClusterId>,
    /// The random id of this founding of the cluster; none before cluster version 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<ClusterId>,
}

impl ClusterView {
    /// Whether the node follows, or is, a leader of the quorum. A learner does not say: it does not notice
    /// when that one is gone.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.status.leader.is_some() && self.status.role != RaftRole::Learner
    }
}

/// How long the certificate of a node is good for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateView {
    /// When the certificate expires.
    pub until: WallTime,
    /// Whether the certificate is due to be replaced.
    pub ends_soon: bool,
}
