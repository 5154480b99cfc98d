//! A store of your own: implement [`Backend`], and give it to
//! [`ElectorBuilder::connect_with`](crate::ElectorBuilder::connect_with).
//!
//! A store only keeps leases. This crate decides when to ask it, how long a leader may believe in an
//! answer, and what the application is told. The store must keep three promises:
//!
//! - It grants an election to one session at a time, atomically.
//! - It keeps a hold for the whole ttl from the receipt of each grant and renewal, by its own clock.
//! - It gives each grant a higher token than all before, also after a crash. Tokens and
//!   [revisions](Holding::revision) are one count: a grant's revision is its token, and the end of
//!   that tenure has a number between it and the next token.
//!
//! `examples/own_store.rs` holds elections in one table of PostgreSQL through the application's own
//! client, with five statements.
//!
//! # A client that your program has already
//!
//! | you have | give the builder |
//! |---|---|
//! | a `redis::Client` | `connect_redis(client, "")` |
//! | a channel of `tonic` to etcd | `connect_etcd(channel, "etcd://etcd")` |
//! | a `PgPool` of sqlx | `connect(pool.connect_options().to_url_lossy().as_str())` |
//!
//! At PostgreSQL the elector makes two connections of its own on purpose: a renewal must not wait for a
//! pool that slow queries have emptied.

pub use tenure_core::{
    Incarnation, SessionId,
    backend::{
        Answer, Backend, Bid, Capabilities, Change, Connect, ConnectError, Guarantee, Hold,
        Holding, Record, Slot, StoreError, StoreUrl,
    },
};
