//! Elections over HTTP: state, events, candidates, probes and the dashboard.
//!
//! One server for every command that has a port (`tenure node`, `dev`, `run`). It asks its node as
//! any client does, on a thread of its own; the node's loop knows nothing of it.

mod application;
mod asked;
mod at_leader;
mod beginning;
mod body;
mod candidate;
mod candidates;
mod connection;
mod dashboard;
mod events;
mod guard;
mod jobs;
mod leads;
mod lines;
mod lone;
mod operate;
mod pages;
mod problem;
mod process;
mod runs;
mod scrape;
mod seats;
mod server;
mod shape;
mod source;
mod state;
mod user;

pub use leads::Leads;
pub(crate) use leads::OwnTenure;
pub use lone::LonePage;
pub use server::{BindError, Bound, Farewell, Places};
pub(crate) use shape::NOT_TOLD;
pub use state::{Reach, Setup};
