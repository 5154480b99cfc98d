//! What a client and a node say to each other, and the machines at both ends.
//!
//! | module | what |
//! |---|---|
//! | [`wire`] | the messages |
//! | [`line`](mod@line) | the end of a process that contends |
//! | [`finder`] | when a client looks for another node, and where |
//! | [`requests`] | questions that are sent again until they are answered |
//! | `server` | the end of a node: a voter or a relay; behind the default feature of that name |
//!
//! Real processes, the simulator and the lab all run these machines. A shell gives them frames and
//! the time, and carries their frames away.
//!
//! **Invariant:** no clock, no randomness, no socket and no async runtime in this crate's tree.

pub mod finder;
pub mod line;
// Only a relay needs some of its functions.
#[cfg_attr(not(feature = "server"), allow(dead_code))]
pub mod requests;
#[cfg(feature = "server")]
pub mod server;
pub mod wire;
