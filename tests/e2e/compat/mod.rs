//! Programs and data of earlier releases.

mod rolling;
mod upgrade;

/// What the releases stored.
const RECORDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released");
