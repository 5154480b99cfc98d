//! Changes of elections, as resumable streams of server-sent events.
//!
//! The [`EventHub`] follows the store, and appends each change to one log in memory. Each
//! [`EventStream`] reads that log at its own pace, so a slow client affects only its own connection. A
//! client that reconnects with its last event id resumes after it. If that event is no longer in the
//! log, or came from another process, the client gets `resync` and the current state of all elections.
//!
//! An external store has no events, so the hub has to list it periodically. That is too slow for a stream of
//! one election, which reads the log of a subscription instead: see `subscription.rs`.

mod feed;
mod follow;
mod hub;
mod last_leaders;
mod log;
mod stream;
mod subscription;
mod throttle;

pub(super) use hub::EventHub;
pub(super) use stream::{EventFilter, EventStream};
