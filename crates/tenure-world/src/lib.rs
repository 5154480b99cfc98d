//! Building blocks for deterministic simulation: an event queue, drifting clocks and a seeded RNG.
//!
//! True time is a number of nanoseconds. Each simulator brings its own network model, because they
//! test different faults.
//!
//! **Invariant:** everything is determined by the seed.

mod clock;
mod compat;
mod rng;
mod schedule;

pub use clock::Clock;
pub use rng::{Rng, mixed};
pub use schedule::Schedule;

#[doc(hidden)]
pub use crate::compat::root::*;
