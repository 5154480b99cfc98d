//! Connections with other nodes and with clients.
//!
//! Each node dials every other one and **sends on the connection that it dialled**; it receives
//! on those that it accepted. A dialled connection is read as well, so that its end is seen at
//! once. Everything that happens becomes a [`TransportEvent`] in one channel; a connection is
//! not read further while the driver holds too many of its frames.
//!
//! Processes of one machine talk over the node's socket file. A node holds the pidfd of each process that
//! is connected there, and of the nodes that it has dialled, taken race-free when the connection was made:
//! a death is proved to it at once ([`TransportEvent::Died`]). The end of a connection alone is a hint, not
//! a proof.
//!
//! A firewall that forgets a connection tells nobody. When the driver doubts a link
//! ([`Transport::doubt`]), another connection is made beside the present one and replaces it once
//! it was let in. The other node concludes that nothing of its own arrives, and does the same. A second
//! process with the identity of one that is here is refused for as long as the first is heard.
//!
//! With certificates, what goes between machines is encrypted, and both ends prove who they are.
//! Without them, other users of this machine may contend and look, and no more (`owner.rs`,
//! `veil.rs`).
//!
//! A stranger costs a bounded amount of memory until a deadline, then a counter and, now and
//! then, a line in the log ([`Refusals`]).
//!
//! Everything here is made for one thread: no call blocks, no helper thread is started except
//! by the runtime itself to look up host names.
//!
//! **Invariant:** nothing here decides anything about leadership; no deadline of a lease and no
//! vote is known here.

#[cfg(feature = "node")]
mod accept;
#[cfg(feature = "node")]
mod admission;
pub(crate) mod backoff;
#[cfg(feature = "node")]
mod client_conn;
pub(crate) mod conn;
#[cfg(feature = "node")]
mod dialler;
#[cfg(feature = "node")]
mod event;
pub mod framing;
pub(crate) mod handshake;
mod host;
#[cfg(feature = "node")]
mod hub;
#[cfg(feature = "node")]
mod listener;
#[cfg(feature = "node")]
mod local;
#[cfg(feature = "node")]
mod long;
pub(crate) mod outbox;
mod owner;
#[cfg(feature = "node")]
mod peer;
mod proof;
#[cfg(feature = "node")]
mod refusals;
#[cfg_attr(not(feature = "tls"), path = "never_secure.rs")]
mod secure;
#[cfg(feature = "node")]
mod sender;
#[cfg(feature = "node")]
mod server;
#[cfg(feature = "node")]
mod shown;
pub(crate) mod term;
#[cfg(test)]
pub(crate) mod tests;
mod unix;
#[cfg(feature = "node")]
mod veil;

use tenure_core::Incarnation;
use tokio::sync::mpsc;

pub(crate) use host::distance;
pub use host::{draw_incarnation, random_u64, this_host};
pub use owner::SocketOwner;
#[cfg(feature = "node")]
pub use server::*;

use crate::wire::{ClientFrame, NodeFrame};

/// The client's end of a connection without a socket. Dropping it ends the connection.
#[derive(Debug)]
pub struct LocalClient {
    /// The process that both share.
    pub process: Incarnation,
    /// Questions to the node.
    pub questions: mpsc::Sender<ClientFrame>,
    /// Frames from the node; ends when the node has stopped or has dropped this client for not
    /// reading.
    pub frames: mpsc::Receiver<NodeFrame>,
}
