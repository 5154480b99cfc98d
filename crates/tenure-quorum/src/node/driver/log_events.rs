//! Deferred logging of peer and role events.

use tenure_core::{Incarnation, NodeId};
use tenure_replica::RaftRole;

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
        for event in self.log_events.drain(..) {
            match event {
                LogEvent::PeerDied { peer, process } => {
                    tracing::info!(%peer, %process, "the process of a node is dead");
                }
                LogEvent::RoleChanged { role, term, leader } => {
                    tracing::info!(target: "tenure_quorum::roles", ?role, term, ?leader, "role");
                }
            }
        }
    }
}
