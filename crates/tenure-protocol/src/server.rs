//! How a node serves its clients.
//!
//! A [`Voter`] responds from its replica, and a [`Relay`] from what a voter has sent it. Both send
//! through a [`ClientRegistry`], which alone decides which client receives what, and when.

mod authorization;
mod backlog;
mod client_registry;
mod local_replica;
mod relay;
mod subscriptions;
#[cfg(test)]
mod tests;
mod voter;
mod voter_addresses;

pub use client_registry::{ClientRegistry, FrameSink};
pub use local_replica::LocalReplica;
pub use relay::{Relay, RelayEffect, RelayTimeouts};
pub use voter::Voter;

/// Maximum number of elections per frame. Even with the longest names, this is far below the frame
/// size limit.
const MAX_ELECTIONS_PER_FRAME: usize = 1024;
