//! The wire protocol: its messages and framing.
//!
//! A connection starts with the four bytes of [`MAGIC`] and a [`Hello`], and the peer responds with
//! a [`HelloResponse`]. With certificates, this already runs inside TLS. After that, a node connection
//! carries [`tenure_replica::PeerFrame`]s in one direction (each node sends on the connection that
//! it dialled), and a client connection carries [`ClientFrame`]s one way and [`NodeFrame`]s the
//! other. Every message is a big-endian `u32` length followed by that many bytes in the versioned
//! encoding of [`tenure_replica::encode`].

mod greeting;

use core::time::Duration;

pub use greeting::{DiallerKind, Hello, HelloResponse, HostIdentity, Rejected, Welcome};
pub use tenure_protocol::wire::*;

/// First bytes of every connection.
pub const MAGIC: [u8; 4] = *b"TNR1";
/// The protocol version; both ends must support it.
pub const PROTOCOL: u16 = 1;
/// Maximum size of the first message, in bytes. Bounds the memory used before admission.
pub const MAX_HELLO: u32 = 4 << 10;
/// Maximum size of a message from or to a client, in bytes.
pub const MAX_CLIENT_FRAME: u32 = 4 << 20;
/// Maximum size of a message between nodes, in bytes; a snapshot must fit.
pub const MAX_PEER_FRAME: u32 = 256 << 20;
/// A connection that has not sent its [`Hello`] within this time is closed.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// Wraps a response in a reply with default metadata.
#[cfg(test)]
pub(crate) fn bare_reply(result: RecordsResult) -> RecordsReply {
    let (revision, limits) = Default::default();
    RecordsReply { revision, changed: revision, next: 0, bytes: 0, limits, term: 0, answer: result }
}
