//! Connections with other nodes and with clients.
//!
//! Each node dials every other node. It **sends on the connections that it dialled** and receives
//! on those that it accepted. A dialled connection is also read, to detect a close immediately. All
//! activity is reported as a [`TransportEvent`] on one channel. Reading from a connection pauses
//! while the driver holds too many of its frames.
//!
//! Processes on the same host use the node's Unix socket. The node holds a pidfd, obtained
//! race-free at connect time, for each process connected there and each local node that it dialled,
//! so it has immediate proof when one dies ([`TransportEvent::Died`]). A closed connection alone is
//! only a hint.
//!
//! A firewall can drop a connection silently. When the driver suspects a link
//! ([`Transport::mark_suspect`]), a second connection is opened and replaces the first once it is
//! admitted. The peer infers that its own frames are not arriving, and also opens a second
//! connection. A second process with the identity of a connected node is rejected as long as the
//! first process keeps sending.
//!
//! With certificates, traffic between hosts is encrypted and both ends are authenticated. Without
//! them, other local users may only read (`owner.rs`, `redact.rs`).
//!
//! A connection that is not admitted uses bounded memory until a timeout. It is then counted, and
//! logged with rate limiting ([`RefusalCounters`]).
//!
//! The transport is designed for a single thread: no call blocks, and the only extra threads are
//! the runtime's own, for DNS lookups.
//!
//! **Invariant:** the transport decides nothing about leadership, and knows no lease deadlines or
//! votes.

#[cfg(node)]
mod accept;
#[cfg(node)]
mod admission;
#[cfg(node)]
mod audit;
pub(crate) mod backoff;
#[cfg(node)]
mod client_certs;
#[cfg(node)]
mod client_conn;
pub(crate) mod conn;
#[cfg(node)]
pub mod descriptors;
#[cfg(node)]
mod dialler;
#[cfg(node)]
mod event;
pub mod framing;
pub(crate) mod handshake;
mod host;
#[cfg(node)]
mod listener;
#[cfg(node)]
mod local;
pub(crate) mod outbox;
#[cfg(node)]
mod oversized;
#[cfg(not(portable))]
mod owner;
#[cfg(node)]
mod peer;
#[cfg_attr(portable, path = "portable.rs")]
#[cfg_attr(not(portable), path = "linux.rs")]
mod platform;
#[cfg(not(portable))]
mod proof;
#[cfg(node)]
mod redact;
pub(crate) mod refresh;
#[cfg(node)]
mod refusals;
#[cfg_attr(not(feature = "tls"), path = "never_secure.rs")]
mod secure;
#[cfg(node)]
mod sender;
#[cfg(node)]
mod server;
#[cfg(node)]
mod shared;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(not(portable))]
mod unix;

use tenure_core::Incarnation;
use tokio::sync::mpsc;

#[cfg(node)]
pub use audit::OperatorAction;
pub(crate) use host::distance;
pub use host::{random_incarnation, random_u64, this_host};
#[cfg(not(portable))]
pub use owner::SocketOwner;
#[cfg(node)]
pub use server::*;

use crate::wire::{ClientFrame, NodeFrame};

/// The client's end of an in-process connection. Dropping it closes the connection.
#[derive(Debug)]
pub struct LocalClient {
    /// The process that the client and the node share.
    pub process: Incarnation,
    /// The request channel to the node.
    pub requests: mpsc::Sender<ClientFrame>,
    /// Frames from the node. Closed when the node stops, or drops this client for not reading.
    pub frames: mpsc::Receiver<NodeFrame>,
}
