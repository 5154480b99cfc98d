//! Sockets, disk and clocks around a Tenure replica, and the client of a quorum.
//!
//! Without the `node` feature only the client is built, and without `tls` it rejects certificates.
//! The client also runs on macOS and Windows, over TCP; a node needs Linux.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.
// The client shares its modules with the node, and uses only a part of each.
#![cfg_attr(not(node), allow(dead_code))]

pub mod client;
pub mod clock;
#[cfg(node)]
pub mod node;
pub mod secrets;
#[cfg(node)]
pub mod storage;
pub mod tls;
pub mod transport;
pub mod wire;

/// The software version, exchanged in the handshake.
pub const SOFTWARE: &str = env!("CARGO_PKG_VERSION");
