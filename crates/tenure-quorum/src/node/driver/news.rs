//! What a node writes to its log about others.

use tenure_core::{Incarnation, NodeId};
use tenure_replica::RaftRole;

use super::Driver;

/// News is logged only when all that follows from it is on its way: writing a line takes as long as
/// a message between two nodes.
pub(super) enum News {
    /// The process of a node.
    Dead {
        peer: NodeId,
        process: Incarnation,
    },
    Role {
        role: RaftRole,
        term: u64,
        leader: Option<NodeId>,
    },
}

impl Driver {
    pub(super) fn log_news(&mut self) {
        for news in self.news.drain(..) {
            match news {
                News::Dead { peer, process } => {
                    tracing::info!(%peer, %process, "the process of a node is dead");
                }
                News::Role { role, term, leader } => {
                    tracing::info!(target: "tenure_quorum::roles", ?role, term, ?leader, "role");
                }
            }
        }
    }
}
