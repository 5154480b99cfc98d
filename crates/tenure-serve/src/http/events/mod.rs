//! Streams of changes.

pub(crate) mod hub;
pub(crate) mod last_leaders;
pub(crate) mod throttle;
