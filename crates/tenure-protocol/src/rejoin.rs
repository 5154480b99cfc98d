//! Decides whether a node with a peer list and no data joins a cluster that already exists.
//!
//! Such a node has forgotten its votes and acknowledgements, so it never gets its old id back. It
//! asks to be added, and the remaining voters commit the removal of the old id without its help.
//! This decision therefore only has to pick the right cluster: another one may have been founded
//! with the same peers, and a stale DNS record may lead there.

use core::time::Duration;
use tenure_core::{ClusterId, NodeName};
use tenure_replica::Status;

use crate::wire::{ClusterView, MemberView};

/// A peer counts as part of a quorum for this long after its last contact with one.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(2);

/// What the node at one of the listed addresses reports.
#[derive(Debug, Clone)]
pub struct PeerReport {
    /// The responding node.
    pub node: NodeName,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The clusters that its cluster replaced.
    pub replaces: Vec<ClusterId>,
    /// Its cluster's founding id, if it knows one.
    pub founding: Option<ClusterId>,
    /// The members in its ledger.
    pub members: Vec<MemberView>,
    /// The status of its replica.
    pub status: Status,
}

impl From<ClusterView> for PeerReport {
    fn from(view: ClusterView) -> Self {
        let ClusterView { node, cluster, replaces, founding, members, status, .. } = view;
        Self { node, cluster, replaces, founding, members, status }
    }
}

/// A node without data, as its configuration describes it.
#[derive(Debug, Clone)]
pub struct EmptyNode {
    /// The node's name.
    pub name: NodeName,
    /// The address that it advertises.
    pub address: String,
    /// The other nodes in its peer list.
    pub peers: Vec<NodeName>,
    /// The id of the cluster that it would found.
    pub cluster: ClusterId,
    /// Whether the operator named the cluster, to tell it from others at the same addresses.
    pub has_cluster_name: bool,
}

/// What an [`EmptyNode`] does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// No peer reports a founded cluster. Bootstrap still needs every peer to say that it is new.
    Bootstrap,
    /// Join the cluster with this founding id, and no other.
    Join(ClusterId),
    /// A cluster exists, but the node cannot join it now.
    Wait(WaitReason),
    /// The node's cluster was recovered as this one, without the node.
    Replaced(ClusterId),
}

/// Why an [`EmptyNode`] cannot join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitReason {
    /// The peers report different founding ids, and none has a majority.
    TwoClusters,
    /// Too few peers report the cluster, or it has no quorum.
    NoQuorum,
    /// The cluster has another name, or no member with this name and address.
    NotListed,
    /// The member with this name is running.
    StillRunning,
}

impl EmptyNode {
    /// Decides from the reports of the peers that responded.
    #[must_use]
    pub fn decide(&self, reports: &[PeerReport]) -> Decision {
        // Count nodes, not addresses: two addresses may lead to one node.
        let report_of = |peer: &NodeName| reports.iter().find(|report| report.node == *peer);
        let mut reports: Vec<_> = self.peers.iter().filter_map(report_of).collect();
        // A peer's cluster has replaced ours, and no peer lists this node as a member.
        if let Some(successor) = reports.iter().find(|peer| peer.replaces.contains(&self.cluster))
            && !reports.iter().any(|peer| peer.founding.is_some() && self.entry_in(peer).is_some())
        {
            return Decision::Replaced(successor.cluster);
        }
        // Pick the cluster that most peers report, and ignore the other reports.
        let ids: Vec<_> = reports.iter().filter_map(|peer| peer.founding).collect();
        let count = |id: &ClusterId| ids.iter().filter(|other| *other == id).count();
        let Some(founding) = ids.iter().copied().max_by_key(count) else {
            return Decision::Bootstrap;
        };
        reports.retain(|peer| peer.founding == Some(founding));

        // A majority of the whole peer list, which includes this node.
        let is_majority = |count: usize| count * 2 > self.peers.len() + 1;
        let has_quorum =
            |peer: &&PeerReport| peer.status.contact_age.is_some_and(|age| age <= MAX_CONTACT_AGE);
        let reaches_member = |peer: &&PeerReport| {
            let id = self.entry_in(peer).map(|member| member.id);
            peer.status.peers.iter().any(|other| Some(other.id) == id && other.reachable)
        };
        Decision::Wait(if !is_majority(reports.len()) && reports.len() < ids.len() {
            WaitReason::TwoClusters
        } else if !is_majority(reports.len()) || !reports.iter().any(has_quorum) {
            WaitReason::NoQuorum
        } else if !is_majority(reports.iter().filter_map(|peer| self.entry_in(peer)).count()) {
            WaitReason::NotListed
        } else if reports.iter().any(reaches_member) {
            WaitReason::StillRunning
        } else {
            return Decision::Join(founding);
        })
    }

    /// The member that this node would replace. The cluster id may differ from the node's, because
    /// the peer list can be edited after the founding.
    fn entry_in<'a>(&self, peer: &'a PeerReport) -> Option<&'a MemberView> {
        let is_same = peer.cluster == self.cluster || peer.replaces.contains(&self.cluster);
        let member = peer.members.iter().find(|member| member.name == self.name)?;
        (member.address == self.address && (is_same || !self.has_cluster_name)).then_some(member)
    }
}

#[cfg(test)]
mod tests;
