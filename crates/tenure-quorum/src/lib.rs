//! Sockets, disk and clocks around a Tenure replica, and the client of a quorum.
//!
//! Without the `node` feature only the client is built, and without `tls` it rejects certificates.
//! The client also runs on macOS and Windows, over TCP; a node needs Linux.
//!
//! This is an inner crate of Tenure: its API as of 0.1.2 is kept (a renamed item keeps a hidden
//! alias), but anything added later is not stable unless the `tenure` crate re-exports it.
// The client shares its modules with the node, and uses only a part of each.
#![cfg_attr(not(node), allow(dead_code))]

pub mod client;
pub mod clock;
mod compat;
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
