//! The cluster version, which the quorum leader raises once all nodes support a newer one.
//!
//! Supported versions are not stored in the log, because older nodes could not read such entries.
//! Instead each node reports them to the quorum leader once a second while it supports a newer
//! version than the cluster's, and voters also report for their relays. A node that does not
//! report, because it is down or older, blocks the upgrade: no node may come back to a log that it
//! cannot read.

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{
    Moment, NodeId, NodeName,
    ledger::{Command, Members, Refusal, Versions},
};

use super::{Now, Output, Replica};

/// A report expires after this long, since the node may have restarted with an older build.
const REPORT_TTL: Duration = Duration::from_secs(5);
/// Delay before a version raise that was not applied is proposed again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The versions that nodes have reported to the quorum leader.
#[derive(Debug, Default)]
pub(super) struct PeerVersions {
    reported: BTreeMap<NodeId, (Versions, Moment)>,
    /// The version that was proposed, and when.
    pending_raise: Option<(u16, Moment)>,
}

impl PeerVersions {
    pub(super) fn record(
        &mut self,
        id: NodeId,
        supported: Versions,
        members: &Members,
        now: Moment,
    ) {
        if self.reported.insert(id, (supported, now)).is_none() {
            members.retain_known(&mut self.reported);
        }
    }

    pub(super) fn get(&self, id: NodeId, now: Moment) -> Option<Versions> {
        let (supported, at) = self.reported.get(&id)?;
        (now.since(*at) < REPORT_TTL).then_some(*supported)
    }
}

impl Replica {
    /// Proposes the highest version that every node supports, if it is above the cluster's.
    pub(super) fn raise_version(&mut self, now: Now) {
        let members = self.ledger.members();
        let Some(leader_state) =
            self.leader_state.as_mut().filter(|leader_state| leader_state.has_applied_own_term)
        else {
            return;
        };
        // A joining node has passed the version check, and its predecessor is being removed. Raising the
        // version now could get the node refused after that removal.
        if leader_state.is_replacing_member() {
            return;
        }
        let peer_versions = &mut leader_state.peer_versions;
        let max_version = |id| peer_versions.get(id, now.moment).unwrap_or_default().max;
        let common_version =
            members.iter().map(|(id, _)| max_version(id)).min().unwrap_or_default();
        if common_version <= members.version() {
            peer_versions.pending_raise = None;
            return;
        }
        let is_in_flight = |(version, at): (u16, Moment)| {
            version == common_version && now.moment.since(at) < RETRY_DELAY
        };
        if !peer_versions.pending_raise.is_some_and(is_in_flight) {
            peer_versions.pending_raise = Some((common_version, now.moment));
            let change = members.raise_to(common_version);
            self.propose(None, now.wall, Command::Member(change));
        }
    }

    /// Checks that a node that supports these versions may join.
    pub(super) fn check_join_version(
        &self,
        name: &NodeName,
        supported: Versions,
    ) -> Result<(), Refusal> {
        let pending_raise = self
            .leader_state
            .as_ref()
            .and_then(|leader_state| leader_state.peer_versions.pending_raise);
        let version = self.ledger.version().max(pending_raise.map_or(0, |(version, _)| version));
        match version_mismatch(supported, version) {
            Some(reason) => Err(Refusal::Member { why: format!("{name} cannot join: {reason}") }),
            None => Ok(()),
        }
    }

    /// Stops this node if it cannot read the entries that the log may contain from now on.
    pub(super) fn stop_if_version_unsupported(&mut self) {
        if let Some(reason) = version_mismatch(self.config.versions, self.ledger.version()) {
            self.outputs.push_back(Output::Stop { why: reason.into(), outside: false });
        }
    }
}

/// Returns the reason, if any, why a build that supports these versions cannot run at this cluster
/// version.
pub(super) fn version_mismatch(supported: Versions, version: u16) -> Option<String> {
    let Versions { min, max } = supported;
    if version > max {
        return Some(format!(
            "its build supports cluster versions up to {max}, and the cluster has version \
             {version}: start a newer tenure there. Its data is intact"
        ));
    }
    (version < min).then(|| {
        format!(
            "its build supports cluster versions from {min} on, and the cluster has version \
             {version}: upgrade every node to an intermediate release first"
        )
    })
}
