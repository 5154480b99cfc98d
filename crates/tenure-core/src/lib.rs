//! Tenure's leader-election logic, free of clocks and I/O.
//!
//! - [`ledger`]: the deterministic state machine that defines the semantics of an election.
//! - [`candidate`]: the client state machine: whether this process leads, and until when.
//! - [`backend`]: the interface to external stores that only provide leases.
//! - [`job`]: the state machine of a job: slots, attempts, and the recording of results.
//! - [`partitions`]: assignment of a family of elections to its participants.
//! - [`timing`]: lease deadlines and clock drift margins.
//! - [`work`]: job runs and service states, as reported by leaders.
//! - shared types: names, ids, tokens, timestamps and views.
//!
//! **Invariant:** nothing in this crate reads a clock, generates random numbers or does I/O. Times
//! and ids are arguments, and effects are returned as values. The crate is `no_std` so that the
//! compiler enforces this.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.
#![no_std]

extern crate alloc;

mod agreement;
pub mod backend;
mod backoff;
mod by_name;
pub mod candidate;
pub mod hash;
mod history;
mod identity;
pub mod job;
pub mod ledger;
mod name;
mod number;
pub mod partitions;
mod slot;
mod span;
#[cfg(feature = "std")]
mod system_time;
mod time;
pub mod timing;
mod view;
pub mod work;

pub use agreement::Agreement;
pub use backoff::Backoff;
pub use by_name::ByName;
pub use identity::{ClusterId, Incarnation, NodeId, RequestId, SessionId};
pub use name::{CandidateId, ElectionName, NameError, NodeName, Value, Zone};
pub use number::{Revision, Token};
pub use span::Span;
pub use time::{Moment, WallTime};
pub use view::{Leader, Observation, View};
