//! Programs and data of earlier releases.

mod rolling;
mod scene;
mod upgrade;

/// What the releases printed and stored.
const RECORDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released");
