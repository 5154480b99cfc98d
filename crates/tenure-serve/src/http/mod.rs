//! Elections over HTTP: state, events, candidates, probes and the dashboard.
//!
//! All commands with a port (`tenure node`, `dev`, `run`) use this server. It runs on its own
//! thread as an ordinary client of its node; the node's event loop is unaware of it.

mod access;
mod api;
mod candidate;
mod events;
mod listener;
mod store;
mod wire;

pub use api::state::{ServerSetup, StoreAccess};
pub use listener::server::{BindError, BoundServer, ListenConfig, ShutdownHandle};
pub use listener::standalone::StandalonePage;
pub use store::leads::Leads;
pub(crate) use store::leads::OwnTenure;

#[doc(hidden)]
pub use crate::compat::http::*;
