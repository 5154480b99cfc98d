//! Compares well-known election algorithms in a deterministic simulation, with the same network,
//! clocks and faults for each.
//!
//! - [`Algorithm`]: the algorithm. Each is a pure state machine that implements [`port::Machine`],
//!   and cites its source. Raft and leases use the production code.
//! - [`RunConfig`] and [`Action`]: the node count, the seed, and the faults to inject.
//! - [`run`]: runs one simulation and returns a [`Trace`].
//! - [`compare`]: runs every algorithm under the same faults.
//! - [`lesson`]: interactive lessons, and their completion checks.
//! - [`picture`]: renders runs and tables as SVG.
//!
//! **Invariant:** this crate uses no clock, no randomness and no I/O. The same config gives a
//! byte-identical trace, in the terminal and in the browser.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

mod action;
mod algorithms;
pub mod compare;
mod engine;
pub mod lesson;
pub mod picture;
pub mod port;
mod trace;

pub use action::{Action, NodeSelector, ParseActionError, TimedAction, parse_actions};
pub use algorithms::{Algorithm, run};
pub use engine::RunConfig;
pub use trace::{Message, RunStats, StateChange, Trace, Write, WriteOutcome};

/// One millisecond in nanoseconds, the simulation's unit of time.
pub const MS: u64 = 1_000_000;
