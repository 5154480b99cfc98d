//! The commands on external stores.

mod databases;
pub(crate) mod kubernetes;
pub(crate) mod outages;
mod sentinel;
