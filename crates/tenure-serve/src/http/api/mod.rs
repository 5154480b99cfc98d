//! The routes. `routes.rs` has their table, and most other files handle one group of them.
//! `openapi.json` describes every parameter and field for users.

mod candidates;
pub(super) mod capacity;
mod conditions;
pub(super) mod dashboard;
mod elections;
mod jobs;
mod metrics;
mod operator;
mod probes;
mod routes;
mod runs;
mod state;
mod ticket_release;

pub(super) use probes::readiness;
pub(super) use routes::{ListenerState, handle};
pub use state::ServerSetup;
pub(super) use state::ServerState;
