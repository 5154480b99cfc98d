//! The commands on external stores.

mod agents;
mod blocking_work;
mod conformance;
mod cost;
mod databases;
pub(crate) mod failover;
mod features;
mod footprint;
pub(crate) mod kubernetes;
mod library;
mod load;
mod long_leases;
mod maintenance;
mod migration_tools;
mod old_names;
mod operate;
pub(crate) mod outages;
mod programs;
mod random_faults;
mod resets;
pub(crate) mod schemas;
mod sentinel;
mod services;
mod shared_database;
mod switchover;
mod verdicts;
mod wrong_clock;
