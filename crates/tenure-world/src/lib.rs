//! Building blocks for deterministic simulation: an event queue, drifting clocks and a seeded RNG.
//!
//! True time is a number of nanoseconds. Each simulator brings its own network model, because they
//! test different faults.
//!
//! **Invariant:** everything is determined by the seed.
//!
//! This is an inner crate of Tenure: its API as of 0.1.2 is kept (a renamed item keeps a hidden
//! alias), but anything added later is not stable unless the `tenure` crate re-exports it.

mod clock;
mod compat;
mod rng;
mod schedule;

pub use clock::Clock;
pub use rng::{Rng, mix64};
pub use schedule::Schedule;

#[doc(hidden)]
pub use crate::compat::root::*;
