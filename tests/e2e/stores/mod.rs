//! The commands on external stores.

mod conformance;
mod databases;
pub(crate) mod kubernetes;
mod maintenance;
pub(crate) mod outages;
mod sentinel;
