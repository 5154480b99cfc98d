//! The events that the transport sends to the driver, and flow control for them.

use std::sync::Arc;

use tenure_core::{Incarnation, NodeId, WallTime};
use tenure_replica::{NodeInfo, PeerFrame};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::sender::ClientSender;
use crate::wire::{ClientFrame, Rejected};

/// A relay at the other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelayPeer {
    /// The node.
    pub id: NodeId,
    /// The relay's location and versions.
    pub presence: NodeInfo,
}

/// An event on a connection. All events share one channel, and are ordered per connection.
#[derive(Debug)]
pub enum TransportEvent {
    /// The first connection with this node was established, in either direction.
    PeerUp {
        /// The node.
        id: NodeId,
        /// Identifies this run of its process.
        incarnation: Incarnation,
    },
    /// A node dialled this node and advertised its address.
    PeerAt {
        /// The node.
        id: NodeId,
        /// `host:port`.
        address: String,
    },
    /// A node of another cluster dialled this node, expecting it to be a member. Emitted once per
    /// attempt, so twice a second.
    Stranger {
        /// That node's address, `host:port`.
        address: String,
    },
    /// A frame arrived.
    PeerFrame {
        /// The node at the other end of the connection.
        link: NodeId,
        /// The frame, which may be addressed to another node.
        frame: PeerFrame,
        /// Drop this once the frame is processed, so that the connection keeps reading.
        permit: FlowPermit,
    },
    /// The last connection with this process of the node has closed. Follows all its frames.
    PeerDown {
        /// The node.
        id: NodeId,
        /// The run of its process that was connected.
        incarnation: Incarnation,
        /// Whether the process is proved dead. If so, [`TransportEvent::Died`] was already emitted;
        /// if not, it may still follow.
        proven: bool,
    },
    /// A pidfd, obtained race-free, proves that this process is dead. May be emitted more than
    /// once, before or after its connections close. For a client, it is emitted only after the
    /// earlier frames of the same connection have been processed.
    Died {
        /// The process, of a node or of a client.
        process: Incarnation,
        /// When the death was observed.
        observed: WallTime,
    },
    /// A client connected.
    ClientUp {
        /// The connection's key, which is never reused.
        client: u64,
        /// Identifies this run of its process.
        process: Incarnation,
        /// Set if the client is a relay, which also sends requests for others.
        member: Option<RelayPeer>,
        /// Sends responses to the client.
        to: ClientSender,
    },
    /// A client sent a frame.
    ClientFrame {
        /// The key of the connection.
        client: u64,
        /// The frame.
        frame: ClientFrame,
        /// Drop this once the frame is processed, so that the connection keeps reading.
        permit: FlowPermit,
    },
    /// A client's connection closed. Follows all its frames.
    ClientDown {
        /// The key of the connection.
        client: u64,
    },
    /// A dialled node rejected this node. Emitted once per attempt, so twice a second.
    Rejected {
        /// The node that was dialled.
        peer: NodeId,
        /// Why the dialled node refused.
        why: Rejected,
    },
}

/// An event's share of its connection's flow control budget. The connection is not read while the
/// budget is exhausted.
#[derive(Debug)]
pub struct FlowPermit {
    _permit: Option<OwnedSemaphorePermit>,
}

#[cfg(test)]
impl FlowPermit {
    /// A permit that uses no budget.
    pub(crate) fn none() -> Self {
        Self { _permit: None }
    }
}

/// One connection's budget for frames that the driver has not processed yet, in KiB.
#[derive(Debug, Clone)]
pub(crate) struct FlowControl {
    semaphore: Arc<Semaphore>,
    total_kib: u32,
}

impl FlowControl {
    pub(crate) fn new(total_kib: u32) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(total_kib as usize)), total_kib }
    }

    /// Waits for enough budget for `bytes`. A frame larger than the budget waits for all of it.
    /// Cancel safe.
    pub(crate) async fn acquire(&self, bytes: usize) -> FlowPermit {
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX).min(self.total_kib);
        let permit = self.semaphore.clone().acquire_many_owned(kib).await;
        // The semaphore is never closed.
        FlowPermit { _permit: permit.ok() }
    }

    /// Waits until the driver has released all permits. Cancel safe.
    pub(crate) async fn drained(&self) {
        drop(self.acquire(usize::MAX).await);
    }
}
