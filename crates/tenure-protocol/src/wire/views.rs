//! One node's view of the elections and the cluster.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::{
    CandidateId, ClusterId, ElectionName, NodeId, NodeName, Observation, Revision, Token, Value,
    WallTime, Zone,
    ledger::{Ban, Member, Members, Outage, PastTenure, Role},
    work::Work,
};
use tenure_replica::{RaftRole, Status};

use super::{FailoverTrace, LatencyHistogram};

/// One entry in a list of elections.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ElectionSummary {
    /// The election.
    pub election: ElectionName,
    /// The current leader, with the revision and age of that view.
    #[serde(rename = "sighting")]
    pub observation: Observation,
    /// Number of candidates.
    pub candidates: u32,
    /// Whether the election is paused.
    pub paused: bool,
    /// The time remaining on the leader's lease. Only the quorum leader knows it, and older nodes
    /// omit it.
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

/// The details of one election.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ElectionDetail {
    /// The election's summary.
    pub line: ElectionSummary,
    /// Whether the leader is asked to hand over, and to which candidate, if one is named.
    pub handover: Option<Option<CandidateId>>,
    /// Whether the tenure is revoked.
    pub revoked: bool,
    /// The waiting candidates, the next leader first.
    pub waiting: Vec<WaitingCandidate>,
    /// Whether more candidates are waiting than fit in this response.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub more: bool,
    /// The banned candidates.
    pub banned: Vec<CandidateId>,
    /// The banned candidates with the durations of their bans. Older nodes omit it.
    #[serde(default)]
    pub bans: Vec<Ban>,
    /// How long there was no leader before the current tenure.
    pub gap: Option<Duration>,
    /// The last slot that was claimed, and the tenure that claimed it. Older nodes omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<(Value, Token)>,
    /// Past tenures, oldest first.
    pub history: Vec<PastTenure>,
    /// Timelines of recent leader changes, as the responding node saw them, oldest first. They are
    /// lost on restart, and older nodes omit them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub traces: Vec<FailoverTrace>,
    /// The cluster's latest outages, oldest first. Older nodes omit them.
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
    /// The node's zone, if it reports one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// The node is about to give up its vote, because its replacement already votes.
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
    /// The responding node.
    pub node: NodeName,
    /// The node's process id.
    pub pid: u32,
    /// The node's software version.
    pub software: String,
    /// All nodes.
    pub members: Vec<MemberView>,
    /// The status of the responding node's replica.
    pub status: Status,
    /// Number of the last applied change.
    pub revision: Revision,
    /// Open sessions.
    pub sessions: u64,
    /// Number of elections in the ledger.
    pub elections: u64,
    /// Wall time at the node.
    pub at: WallTime,
    /// Connections refused since the node started, by reason.
    pub refused: Vec<(String, u64)>,
    /// The node's certificate, when it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateView>,
    /// Clients of this node whose certificates expire soon, with the expiry times. Older nodes omit
    /// them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ending_clients: Vec<(String, WallTime)>,
    /// This node's fsync latency. Older nodes omit it.
    #[serde(default)]
    pub flushes: LatencyHistogram,
    /// How long renewals waited here for quorum confirmation. Older nodes omit it.
    #[serde(default)]
    pub renewals: LatencyHistogram,
    /// The clusters that this one replaced. Older nodes omit them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<ClusterId>,
    /// The random ID that the cluster got at bootstrap; `None` before cluster version 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<ClusterId>,
}

impl ClusterView {
    /// Whether the node is, or follows, a quorum leader. Always false for a learner, which does not
    /// notice when the leader is gone.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.status.leader.is_some() && self.status.role != RaftRole::Learner
    }
}

/// The validity of a node's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateView {
    /// When the certificate expires.
    pub until: WallTime,
    /// Whether the certificate is due to be replaced.
    pub ends_soon: bool,
}
