//! The client-node protocol, and the state machines at both ends.
//!
//! | module | contents |
//! |---|---|
//! | [`wire`] | the messages |
//! | [`client_connection`] | the client side, for a contending process |
//! | [`finder`] | when a client switches nodes, and to which address |
//! | [`requests`] | pending requests, retried until they get a response |
//! | `rejoin` | whether a node without data joins the cluster at its peers' addresses |
//! | `server` | the node side: a voter or a relay; behind the default feature of that name |
//!
//! Real processes, the simulator and the lab all run these state machines. An I/O shell feeds them
//! frames and the current time, and sends the frames they produce.
//!
//! **Invariant:** no clock, no randomness, no socket and no async runtime in this crate's tree.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

pub mod client_connection;
pub mod finder;
#[cfg(feature = "server")]
pub mod rejoin;
// Some functions of this module are used only by a relay.
#[cfg_attr(not(feature = "server"), allow(dead_code))]
pub mod requests;
#[cfg(feature = "server")]
pub mod server;
pub mod wire;
