//! The fixed seeds and scenarios that the gate runs.

mod mutants;
mod partitions;
mod recovery;
mod scale;
mod seeds;
