//! Elections over HTTP: state, events, candidates, probes and the dashboard.
//!
//! All commands with a port (`tenure node`, `dev`, `run`) use this server. It runs on its own
//! thread as an ordinary client of its node; the node's event loop is unaware of it.

mod admission;
mod auth;
mod body;
mod candidate;
mod candidate_queue;
mod candidate_request;
mod candidate_start;
mod candidates;
mod conditions;
mod connection;
mod connection_limit;
mod dashboard;
mod electors;
mod events;
mod jobs;
mod leader_reader;
mod leads;
mod lines;
mod operate;
mod overview;
mod problem;
mod process;
mod render;
mod reports;
mod routes;
mod run_recorder;
mod runs;
mod scrape;
mod server;
mod source;
mod standalone;
mod state;
mod target;
mod token_file;
mod turns;
mod user;
mod vacancies;

pub use leads::Leads;
pub(crate) use leads::OwnTenure;
pub use server::{BindError, BoundServer, ListenConfig, ShutdownHandle};
pub use standalone::StandalonePage;
pub use state::{ServerSetup, StoreAccess};

#[doc(hidden)]
pub use crate::compat::http::*;
