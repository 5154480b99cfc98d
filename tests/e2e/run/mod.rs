//! `tenure run`: services, jobs and locks.

mod basics;
mod command;
mod cron;
mod deaths;
mod default_store;
mod diagnostics;
mod eligibility;
mod failures;
mod files;
mod job_rules;
mod losses;
mod once;
mod options;
mod partitions;
mod records;
mod semaphores;
mod signals;
mod stores;
mod terminal;
