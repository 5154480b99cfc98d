//! Deferred logging of peer and role events.

use tenure_core::{Incarnation, NodeId};
use tenure_replica::{RaftRole, Replica};

use super::Driver;

/// An event that is logged only after its messages were sent: writing a log line takes as long as a
/// message between two nodes.
pub(super) enum LogEvent {
    /// A peer's process has died.
    PeerDied {
        peer: NodeId,
        process: Incarnation,
    },
    RoleChanged {
        role: RaftRole,
        term: u64,
        leader: Option<NodeId>,
    },
}

impl Driver {
    pub(super) fn flush_log_events(&mut self) {
        for event in std::mem::take(&mut self.log_events) {
            match event {
                LogEvent::PeerDied { peer, process } => {
                    self.health_log.on_peer_exit(peer, &name_of(&self.replica, peer), process);
                }
                LogEvent::RoleChanged { role, term, leader: Some(leader) } => {
                    let leader = name_of(&self.replica, leader);
                    tracing::info!(target: "tenure_quorum::roles", leader, term, ?role, "Raft leader elected");
                }
                LogEvent::RoleChanged { .. } => {}
            }
        }
    }
}

pub(super) fn name_of(replica: &Replica, id: NodeId) -> String {
    replica.ledger().members().get(id).map_or_else(|| id.to_string(), |node| node.name.to_string())
}
