//! Custom stores: implement [`Backend`], and pass it to
//! [`ElectorBuilder::connect_with`](crate::ElectorBuilder::connect_with).
//!
//! A store only keeps leases. This crate decides when to call it, how long a lease is valid
//! locally, and what to report to the application. The store must provide three guarantees:
//!
//! - It grants an election to one session at a time, atomically.
//! - It keeps a lease for the full TTL from the receipt of each grant or renewal, by its own clock.
//! - Each grant has a higher token than all earlier ones, even after a crash. Tokens and
//!   [revisions](ElectionState::revision) share one sequence: a grant's revision is its token, and the
//!   end of that tenure has a number between it and the next token.
//!
//! `examples/own_store.rs` holds elections in one PostgreSQL table through the application's own
//! client, with five statements.
//!
//! # Reusing an existing client
//!
//! | you have | call on the builder |
//! |---|---|
//! | a `redis::Client` | `connect_redis(client, "")` |
//! | a channel of `tonic` to etcd | `connect_etcd(channel, "etcd://etcd")` |
//! | a `PgPool` of sqlx | `connect(pool.connect_options().to_url_lossy().as_str())` |
//!
//! For PostgreSQL the elector deliberately opens a connection of its own, so that a renewal
//! never waits for a pool that slow queries have exhausted.

pub use tenure_core::{
    Incarnation, SessionId,
    backend::{
        AcquireRequest, Backend, Capabilities, Change, Connect, ConnectError, ElectionState,
        Guarantee, HeldLease, Record, RecordKind, RunRecords, Slot, StoreError, StoreFuture,
        StoreUrl,
    },
};
