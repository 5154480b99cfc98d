//! Visits every state that the shipped state machines can reach within small bounds.
//!
//! A [`Model`] connects real machines through queues and a virtual clock, and holds no rule of its
//! own. [`explore`] searches breadth first, so the first violation comes with a shortest trace.

mod fingerprint;
mod search;

pub use self::fingerprint::{Shared, fingerprint_debug, fingerprint_hash};
pub use self::search::{Counterexample, Model, Statistics, catch_panic, explore};

/// The number of faults per run: `TENURE_EXPLORE_FAULTS`, which `cargo xtask explore` sets, or else
/// `gate_default`.
///
/// # Panics
/// If the variable is not a small number.
pub fn max_faults(gate_default: u8) -> u8 {
    std::env::var("TENURE_EXPLORE_FAULTS").map_or(gate_default, |value| {
        value.parse().expect("TENURE_EXPLORE_FAULTS must be a number from 0 to 255")
    })
}
