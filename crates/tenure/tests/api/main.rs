//! The library's API and examples, on the stores that need no server.
#![allow(clippy::unwrap_used)] // tests may panic

mod examples;
mod high_level_api;
mod participants;
mod unclaimed;
