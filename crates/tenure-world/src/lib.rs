//! Building blocks for deterministic simulation: an event queue, drifting clocks and a seeded RNG.
//!
//! True time is a number of nanoseconds. Each simulator brings its own network model, because they
//! test different faults.
//!
//! **Invariant:** everything is determined by the seed.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

mod clock;
mod rng;
mod schedule;

pub use clock::Clock;
pub use rng::{Rng, mix64};
pub use schedule::Schedule;
