//! Shared code of all `tenure` commands: global flags, output, error reporting, and [target
//! resolution](targets).
//!
//! This crate is internal to the `tenure` binary and has no stable API.

pub mod args;
pub mod check;
pub mod client_env;
pub mod cluster;
pub mod cluster_client;
pub mod command_line;
pub mod dirs;
pub mod error;
pub mod global;
pub mod help;
pub mod http;
pub mod log;
pub mod login;
pub mod name;
pub mod node;
pub mod output;
pub mod pins;
pub mod process;
pub mod realtime;
pub mod runtime;
pub mod sanitize;
pub mod secret_args;
pub mod service;
pub mod store;
pub mod targets;
pub mod web;
