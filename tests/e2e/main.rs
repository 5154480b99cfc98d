//! End-to-end tests: real processes, real signals, real disks and sockets.
//!
//! One scenario per file. On drop, each cluster checks that no two processes held the same election
//! at once and that tokens only increased (`support/exclusivity.rs`). Tests wait for events, and
//! express time limits relative to the cluster's TTL or election timeout.
//!
//! Run them with `cargo test --workspace --test e2e`: without `--workspace`, they do not compile.
// Test helpers may unwrap and print, like tests.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod cli;
mod cluster;
mod compat;
mod etcd;
mod http;
mod run;
mod stores;
mod support;
mod system;
