//! A conformance suite shared by all election stores.
//!
//! A store is identified by its URL. The [`suite`] runs elections on it through the library's
//! public API, using both in-process electors and candidate processes that can be killed, paused
//! and resumed. [`servers`] starts real servers from Debian's packages, each with its own directory
//! and ports.
//!
//! If a server is not installed, the test fails. Nothing is skipped.
#![cfg(feature = "stores")]

pub mod candidate;
mod scenarios;
pub mod servers;
pub mod suite;

pub use scenarios::run_scenarios;

/// Upper bound on any wait. A test that reaches it has failed.
pub const TEST_TIMEOUT: core::time::Duration = core::time::Duration::from_secs(30);

pub use tenure_test_support::{assert_safe, assert_safe_eq, proxy, safety};
