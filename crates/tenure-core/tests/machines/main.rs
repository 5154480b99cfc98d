//! Tests of the core's two state machines, the ledger and the contender, through their public API:
//! snapshot scripts and random command sequences. `tests/sim` runs both together.

// Helpers of tests outside of a `#[test]` function are not seen as tests by these lints.
#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod bounds;
mod by_key;
mod contender_script;
mod ledger_model;
mod ledger_properties;
mod ledger_script;
mod records;
mod script;
mod slow_writes;
