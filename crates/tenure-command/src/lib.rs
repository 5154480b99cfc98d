//! What every command of `tenure` stands on: the flags that all have, what goes out, what is said
//! when something fails, and [where an election is](place).
//!
//! This crate is a part of the program `tenure`, and promises nobody else a stable interface.

pub mod args;
pub mod ask;
pub mod check;
pub mod cluster;
pub mod command_line;
pub mod dirs;
pub mod error;
pub mod given;
pub mod global;
pub mod help;
pub mod http;
pub mod log;
pub mod name;
pub mod node;
pub mod output;
pub mod place;
pub mod process;
pub mod realtime;
pub mod runtime;
pub mod service;
pub mod store;
pub mod web;
