//! Tests of the Raft wrapper with a simulated network, disk and clock.

mod chaos;
mod divergence;
mod elections;
mod garbage;
mod membership;
mod net;
mod partitions;
mod persistence;
