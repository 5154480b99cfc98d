//! The library of the workspace's driver, which the benches use too: its error type, the
//! installation of tools, and the gate's check for safety violations.
#![allow(clippy::print_stdout, clippy::print_stderr)]

pub mod failure;
pub mod install;
pub mod violations;
