//! The parts of xtask that the benches share: the error type, tool installation, the test tiers,
//! and the check for safety violations.
#![allow(clippy::print_stdout, clippy::print_stderr)]

pub mod failure;
pub mod install;
pub mod tier;
pub mod violations;
