//! The commands on external stores.

mod conformance;
mod databases;
mod features;
mod footprint;
pub(crate) mod kubernetes;
mod maintenance;
mod operate;
pub(crate) mod outages;
mod programs;
mod sentinel;
mod services;
mod shared_database;
mod switchover;
mod verdicts;
mod wrong_clock;
