//! A client that contends, from its request to its release.
//!
//! A candidate is one HTTP connection: it contends for as long as the connection lives. This process
//! holds and renews the lease. The client does the work, and may act until the *deadline* that this
//! port has promised it. It gets a later deadline with each *check*, a request on a second connection.
//!
//! A client asks for one of three things. A *campaign* contends until its client leaves, and may be elected
//! many times. A *lock* is elected once, or fails after a limited wait. A *job* is a lock that must also take a
//! *slot*, such as today's date, so that it runs only once for that slot. Locks and jobs are *single attempts*.
//!
//! ```text
//!            PUT                                                           request.rs
//!             │
//!             v
//!          Admitting ─── a queue is full, or its id is in use ──> error    admission.rs
//!             │ admitted
//!             v
//!          Starting ──── no response from the store; a lock or ──> error   start.rs, attempt.rs
//!             │          job is not elected in time; slot taken
//!             │ the response starts
//!             v
//!  ┌─────> Waiting ───── the client exits; a refusal, ─────┐               task.rs
//!  │          │          an outage or a shutdown           │
//!  │          │ elected, as a lock or job already is       │
//!  │          v                                            │
//!  │       Leading                                         │               leading.rs
//!  │          │ the client exits, or the lease is lost     │
//!  │          v                                            v
//!  └─ (1) ─ Ending ───── the work has stopped, or its ──> Leaving          ending.rs, task.rs
//!             │          last deadline has passed         withdraws at the store, and frees the id
//!             │ the client has a ticket, and may still be working
//!             v
//!         Abandoned: stops renewing without a release, and frees the id
//!
//! (1) only a campaign without a ticket that has lost its lease, and whose client is still there
//! ```
//!
//! A client *exits* when it releases, dies, disconnects, stops checking, or lingers after reporting a crash
//! (`client.rs`). Only a release, or the death of a process that this port watches, proves that its work
//! has stopped. After any other exit it may still be working, so `Ending` goes on renewing the lease.
//!
//! **Invariant:** a tenure is released only after its work has stopped, or after the latest deadline
//! that its client was promised.
//!
//! On a quorum, a client can ask for a *ticket*, with which it resumes its tenure at another port if
//! this one fails. That port may promise a later deadline.
//!
//! **Invariant:** once a client may have a ticket, only its release or its death releases the tenure.
//! Otherwise this port stops renewing, and the lease expires unless another port has taken it over.
//!
//! The library provides that. Normally, dropping a `Leadership` releases the tenure, and dropping a
//! `Campaign` withdraws the candidate. But once an elector has issued a ticket, or was started with one,
//! dropping them only stops its renewals. Only `Leadership::resign` then releases. So to *abandon* a
//! tenure is to drop it without that call.
//!
//! # When a leader's client fails
//!
//! | the client | is noticed by | without a ticket | with a ticket |
//! |---|---|---|---|
//! | dies, and its process is watched | its pidfd | released at once | released at once |
//! | dies otherwise, or disconnects | its closed connection | released at its deadline | abandoned |
//! | freezes, or is cut off | its missing checks | released after its hang timeout | abandoned |
//! | is cut off, and never sent checks | a TCP timeout of 30 s | released at its deadline | tickets need checks |
//! | freezes, and never sent checks | only a full buffer | keeps its tenure for many minutes | tickets need checks |
//!
//! The last two rows are why the client libraries always send checks.

mod admission;
mod attempt;
mod client;
mod ending;
mod error;
mod give_up;
mod id_queue;
mod keyed_queue;
mod leading;
pub(super) mod port_id;
mod promise;
mod registration;
mod registry;
mod request;
mod result_delivery;
mod run_recorder;
pub(super) mod run_result;
pub(super) mod shutdown;
mod slot;
mod start;
mod state;
mod task;
mod terms;
mod timing;
mod work_recorder;

pub(super) use admission::{StartPriority, try_reserve_connection};
pub(super) use error::CandidateError;
pub(super) use request::{CandidateKey, CandidateRequest};
pub(super) use start::contend;
pub(super) use state::Candidates;
pub(super) use terms::choose_ttl;
pub(super) use timing::{WITHDRAW_TIMEOUT, with_store_deadline};
