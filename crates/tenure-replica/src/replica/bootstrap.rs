//! Cluster bootstrap, which only succeeds if all founding nodes are new.
//!
//! A node that lost its disk looks new. If a majority of the founders did, they would bootstrap the
//! cluster again under the same ID and reissue the same tokens. So a founder takes no part in Raft
//! until all others report that they are new too, or one reports that the cluster was bootstrapped
//! with this node's data directory. It first persists the set of founders, so that it need not wait
//! again after a restart.
//!
//! A sole founder has no peers to wait for. If it was a member of a cluster and lost its disk, the
//! other nodes keep dialing it, so it listens for a while first.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_core::{Moment, NodeId};

use super::{Now, Output, Replica};
use crate::REJOIN_ADVICE;

/// The bootstrap state that a founding node reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FounderStatus {
    /// The founder is new.
    New {
        /// The ID of the founder's data directory.
        directory: u64,
    },
    /// Sent to a node that reports itself as new: the cluster is already bootstrapped.
    Founded {
        /// The founders' data directory IDs at that time.
        directories: BTreeMap<NodeId, u64>,
    },
}

/// A founder's view of the other founders.
#[derive(Debug, Default)]
pub(super) struct Founders {
    /// Set until bootstrap completes: the other founders, with the directory IDs of those known to
    /// be new.
    pending_founders: Option<BTreeMap<NodeId, Option<u64>>>,
    /// When a sole founder may bootstrap.
    solo_start_at: Option<Moment>,
    /// The founders' directory IDs at bootstrap.
    directories: BTreeMap<NodeId, u64>,
    /// Nodes that report themselves as new although the cluster is bootstrapped.
    late_founders: BTreeMap<NodeId, u64>,
}

impl Founders {
    /// For a node that has already bootstrapped, or is configured not to wait.
    pub(super) fn bootstrapped(directories: BTreeMap<NodeId, u64>) -> Self {
        Self { directories, ..Self::default() }
    }

    /// Waits for the other founders, `peers`. If there are none, waits until `solo_start_at`, if
    /// given.
    pub(super) fn awaiting(
        peers: impl Iterator<Item = NodeId>,
        solo_start_at: Option<Moment>,
    ) -> Self {
        let pending_founders: BTreeMap<_, _> = peers.map(|id| (id, None)).collect();
        let solo_start_at = solo_start_at.filter(|_| pending_founders.is_empty());
        let pending_founders =
            Some(pending_founders).filter(|peers| !peers.is_empty() || solo_start_at.is_some());
        Self { pending_founders, solo_start_at, ..Self::default() }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.solo_start_at
    }

    /// Whether bootstrap is incomplete, so that Raft must not run yet.
    pub(super) fn is_waiting(&self) -> bool {
        self.pending_founders.is_some()
    }

    /// The founders that have not yet reported that they are new.
    pub(super) fn missing(&self) -> impl Iterator<Item = NodeId> {
        let pending_founders = self.pending_founders.iter().flatten();
        pending_founders.filter(|(_, directory)| directory.is_none()).map(|(id, _)| *id)
    }
}

impl Replica {
    /// The bootstrap state to attach to a frame for this node.
    pub(super) fn founder_status(&self, to: NodeId) -> Option<FounderStatus> {
        let directory = self.config.directory;
        if self.founders.is_waiting() {
            return Some(FounderStatus::New { directory });
        }
        let reported_directory = *self.founders.late_founders.get(&to)?;
        // A node that has just joined has no log yet, and cannot vouch for anyone.
        self.ledger.members().get(to)?;
        let mut directories = self.founders.directories.clone();
        if directories.is_empty() {
            // An older version bootstrapped the cluster. The ledger has the directories registered
            // since.
            let members = self.ledger.members().iter();
            directories =
                members.filter_map(|(id, member)| Some((id, member.directory?))).collect();
        }
        directories.entry(to).or_insert(reported_directory);
        Some(FounderStatus::Founded { directories })
    }

    /// Handles the status in a peer's frame. After bootstrap, this only tracks the peers that still report
    /// being new, so that `founder_status` can answer them. Before that, it finishes the bootstrap once every
    /// founder is known to be new, or a peer confirms this node's directory.
    pub(super) fn on_founder_status(
        &mut self,
        from: NodeId,
        status: Option<FounderStatus>,
        now: Now,
    ) {
        let own_entry = (self.config.id, self.config.directory);
        let Some(pending_founders) = &mut self.founders.pending_founders else {
            if let Some(FounderStatus::New { directory }) = status {
                self.founders.late_founders.insert(from, directory);
                self.ledger.members().retain_known(&mut self.founders.late_founders);
            } else {
                self.founders.late_founders.remove(&from);
            }
            return;
        };
        let directories = match status {
            Some(FounderStatus::New { directory }) => {
                if let Some(entry) = pending_founders.get_mut(&from) {
                    *entry = Some(directory);
                }
                let peer_entries =
                    pending_founders.iter().map(|(id, directory)| Some((*id, (*directory)?)));
                peer_entries.chain([Some(own_entry)]).collect()
            }
            Some(FounderStatus::Founded { directories }) => {
                if directories.get(&own_entry.0) != Some(&own_entry.1) {
                    return self.stop_after_data_loss();
                }
                Some(directories)
            }
            None => None,
        };
        if let Some(directories) = directories {
            self.finish_bootstrap(directories, now);
        }
    }

    fn finish_bootstrap(&mut self, directories: BTreeMap<NodeId, u64>, now: Now) {
        self.founders = Founders::bootstrapped(directories.clone());
        self.outputs.push_back(Output::Founded(directories));
        // Raft ticks start now.
        self.next_tick = now.moment + self.tick_interval();
    }

    /// Bootstraps a single-node cluster once the wait is over.
    pub(super) fn bootstrap_alone_if_due(&mut self, now: Now) {
        if self.founders.solo_start_at.is_some_and(|at| at <= now.moment) {
            self.finish_bootstrap(BTreeMap::from([(self.config.id, self.config.directory)]), now);
            self.consensus.campaign();
        }
    }

    fn stop_after_data_loss(&mut self) {
        let id = self.config.id;
        let member = self.ledger.members().get(id);
        let name = member.map_or_else(|| id.to_string(), |member| member.name.to_string());
        let reason = format!(
            "{name} had a different data directory when this cluster was founded. Its votes and \
             log are lost, so it must not vote under its old id. {REJOIN_ADVICE}"
        );
        self.outputs.push_back(Output::Stop { why: reason.into(), outside: true });
    }
}
