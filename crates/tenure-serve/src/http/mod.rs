//! Elections over HTTP: candidates, state, events, probes, metrics and the dashboard.
//!
//! Programs in Python, Node, Go and Java elect through this server, which the code calls a *port*.
//! `tenure agent`, `node`, `dev`, `run` and `cron` all use it. It runs on one thread of its own, as an
//! ordinary client of its node or store.
//!
//! # The parts
//!
//! Each part uses only those below it, and no files import each other in a circle.
//! `cargo xtask tidy` enforces both, and reads the order from this table.
//!
//! | part | its job |
//! |---|---|
//! | `listener/` | binds the addresses, accepts connections, and limits them |
//! | `api/` | one table of routes, and a file for each group of them |
//! | `candidate/` | a client that contends, from its request to its release |
//! | `events/` | streams of changes |
//! | `store/` | reads the quorum or store, and connects electors |
//! | `access/` | who is calling, and what they may do |
//! | `wire/` | URLs, bodies, JSON and error responses |
//!
//! # Words
//!
//! - The *store* is a *quorum* of Tenure's own nodes, or an *external store* such as PostgreSQL or etcd.
//! - An external store has *controls* if it also keeps standbys, a history and an operator's commands. Only
//!   PostgreSQL and Redis do.
//! - A *token* is a tenure's fencing token, except in `access/` and `listener/`, where it is a caller's secret.
//! - A *ticket* lets a client resume its tenure at another port. The HTTP API and its messages call it a *key*.
//! - An *elector* is the library's handle to a session at the store. It renews leases on its own thread.
//! - A *service* is work that runs continuously. It has one election, or one for each of its *partitions*.
//! - An election's *view* says that it is led, vacant or unknown. An *assessment* adds a verdict on its work.
//! - In the types of a node's replies, a *line* is an election's summary.
//! - An *idle* name has no leader and no recorded work. On PostgreSQL and Redis, every lock that was ever
//!   used leaves one behind.
//!
//! # The way of one lock
//!
//! A worker wants the lock `orders`, and will wait for ten seconds:
//!
//! ```text
//! PUT /v1/elections/orders/candidates/worker-1?wait_ms=10000&checks=true&pid=4711
//! ```
//!
//! 1. `listener/server.rs` accepts the connection. On a full port, `listener/connection_limit.rs` closes
//!    a less important one to make room.
//! 2. `api/routes.rs` has `access/auth.rs` authorize the caller, and passes the request to
//!    `api/candidates.rs`.
//! 3. `candidate/request.rs` parses it. With `wait_ms` and no `slot`, it asks for a lock.
//! 4. `candidate/admission.rs` takes it through the port's limits and queues, and registers its id.
//!    On the way, `candidate/terms.rs` chooses its lease, and begins to watch process 4711.
//! 5. `candidate/start.rs` gets an elector from `store/connect.rs`, starts a campaign, and has
//!    `candidate/attempt.rs` wait for the lock. Up to here, a failure is an error response.
//! 6. The response starts, and stays open. `candidate/task.rs` and `candidate/leading.rs` write a line of
//!    JSON for each event, while the elector renews the lease.
//! 7. On a second connection the worker sends `POST .../check`, again and again. Each time,
//!    `candidate/promise.rs` tells it how long it may act, and remembers that promise.
//! 8. The worker finishes, and sends `DELETE`. `api/candidates.rs` marks the candidate as released.
//!    `candidate/ending.rs` then needs no wait, so `candidate/leading.rs` records any result, and resigns.
//! 9. `candidate/task.rs` withdraws the campaign, writes the last line, and frees the id and the permits.
//!
//! If the worker is killed instead, its death takes the place of step 8. If it only falls silent, the lock
//! is released once its checks are overdue, and the last promise of step 7 has run out. `candidate/mod.rs` draws
//! all these states, and `internals/client-protocol.md` has the client's side.

mod access;
mod api;
mod candidate;
mod events;
mod listener;
mod store;
mod wire;

pub use api::ServerSetup;
pub use listener::{BindError, BoundServer, ListenConfig, ShutdownHandle, StandalonePage};
pub use store::{Leads, StoreAccess};
