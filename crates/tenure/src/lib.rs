//! Leader election with fencing tokens: of many processes, at most one holds the lease and does the
//! work, and another takes over when it exits or becomes unreachable.
//!
//! | task | call | example |
//! |---|---|---|
//! | a service that always runs on one instance | [`Candidate::spawn`] | [billing](#one-instance-runs-a-task) |
//! | a job on a schedule | [`JobBuilder::spawn`](job::JobBuilder::spawn) | [an hourly cleanup](job#on-a-schedule) |
//! | either of them, if it blocks its thread | `spawn_blocking` | [a service](Candidate::spawn_blocking), [a job](job::JobBuilder::spawn_blocking) |
//! | a lock in a request handler | [`Candidate::lock`] | [a refund](Candidate::lock) |
//! | a test | [`Elector::connect`] with `mem://NAME` | [a service](testing#a-test-that-loses-its-lease), [a job](testing#a-test-of-a-scheduled-job) |
//!
//! A server connects once, with [`connect_in_background`](ElectorBuilder::connect_in_background), so
//! that it also starts while the store is down. Its handlers [`get`](BackgroundElector::get) the
//! connected [`Elector`] from that.
//!
//! # One instance runs a task
//! To try this program, start it in two terminals with `TENURE_URL=file:///tmp/demo`, and with
//! `WORKER=a` and `WORKER=b`. For several hosts, give the URL of a [store](#stores) they all reach.
//! It needs `tokio` with its features `macros`, `rt` and `time`.
//!
//! ```
//! use std::{env, time::Duration};
//! use tenure::{Elector, Error, Lead};
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # /*
//!     let url = env::var("TENURE_URL")?;
//!     let id = env::var("WORKER")?; // unique, like the name of a host or a pod
//! # */ let (url, id) = ("mem://demo", "a");
//!     let elector = Elector::builder().connect_in_background(&url).await?;
//!     let billing = elector.candidate("billing", &id).spawn(bill)?;
//! # /*
//!     tenure::shutdown_signal().await; // SIGTERM or Ctrl-C; or run your web server here
//! # */ while elector.lead_of("billing").is_none() { tokio::task::yield_now().await }
//!     billing.stop().await; // hands over at once
//!     Ok(())
//! }
//!
//! /// Runs while this instance leads, and is cancelled when that ends.
//! async fn bill(lead: Lead) -> Result<(), Error> {
//!     loop {
//!         let token = lead.check()?; // right before each effect; no I/O
//!         println!("billing under fencing token {token}");
//!         tokio::time::sleep(Duration::from_secs(1)).await;
//!     }
//! }
//! ```
//!
//! If the work fails or panics, [`Candidate::spawn`] logs that with `tracing`, lets another instance
//! try, and contends again. `tenure check` and the metrics report work that is stopped or keeps failing.
//! The repository's `examples/axum` is a whole service on PostgreSQL, with a fence and a daily job.
//!
//! # Every instance serves, and one writes
//! A request handler calls [`Elector::lead_of`] to find out whether this instance leads, and
//! [`Observer::latest`] to find the leader. Neither contacts the store.
//!
//! ```
//! use std::{future::pending, sync::Arc};
//! use tenure::{Elector, Error, Observer};
//!
//! async fn handle(elector: &Elector, observer: &Observer) -> String {
//!     match (elector.lead_of("web/writer"), observer.latest().view.leader()) {
//!         (Some(lead), _) => format!("written under token {}", lead.token()),
//!         (None, Some(leader)) => format!("ask {}", leader.value),
//!         (None, None) => String::from("try again"),
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Error> {
//! # let (url, id, address) = ("mem://web", "host-a", "10.0.0.1:8080");
//! let elector = Elector::connect(url).await?;
//! let observer = Arc::new(elector.observe("web/writer").await?);
//! let writer = elector.candidate("web/writer", id).value(address);
//! let writer = writer.spawn(|_| pending::<Result<(), Error>>())?; // the only work is to lead
//! // Give clones of `elector` and `observer` to your web framework.
//! # while !handle(&elector, &observer).await.starts_with("written") { tokio::task::yield_now().await }
//! writer.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Other programs
//! | to | use | in `examples/` |
//! |---|---|---|
//! | run a job if it is due, when something else starts the program | [`job::JobBuilder::run`] | `nightly` |
//! | get the work's result, or exit when it fails | [`Candidate::run`], [`Candidate::run_until`] | `scheduler` |
//! | finish a piece of work before a handover | [`Candidate::grace`], [`Lead::stop_asked`] | `scheduler` |
//! | handle a loss, and errors that follow it | [`Candidate::on_lost`] | |
//! | hold leadership as a value, like a lock's guard | [`Candidate::start`], [`Leadership`] | `migration`, `promotion` |
//! | spread partitions over the instances | [`Elector::partitions`] | |
//! | follow who leads, without contending | [`Elector::leader`], [`Observer`] | `observer`, `service` |
//! | pause an election, or read its history | [`Election`] | |
//! | make a database refuse a former leader | [`fence`] | `fenced_write` |
//! | read run records, or write your own | [`work`] | |
//! | publish a setting as the leader | [`Lead::publish`], [`Elector::observe_setting`] | |
//! | work without `async` | [`blocking`] | `blocking` |
//!
//! A process can be paused between [`Lead::check`] and its side effect, and resume after another
//! process has taken over. Where that would do harm, pass the token to the resource and have it
//! reject stale tokens: see [`fence`].
//!
//! # Stores
//! The URL selects the store; the program stays the same. [`ElectorBuilder::connect`] lists all URL
//! forms, and [`Elector::capabilities`] describes a store's guarantees.
//!
//! | URL | elects among | feature |
//! |---|---|---|
//! | `mem://name` | the tasks of one process | |
//! | `file:///var/lock/jobs` | the processes of one host | |
//! | `tenure://10.0.0.1:7001,10.0.0.2:7001` | all that reach these nodes of Tenure | `client` |
//! | `tenure://...?certs=/etc/tenure/certs` | the same, with certificates | `tls` |
//! | `postgres://...`, `redis://...`, `etcd://...`, `zk://...`, `k8s://` | all that reach the server | `postgres`, `redis`, `etcd`, `zookeeper`, `kubernetes`; `stores` for all |
//! | none: [a store of your own](store) | | |
//!
//! The default feature, `quorum`, includes `tls` and [an embedded node](quorum). For a smaller
//! build, name only your store, as in `default-features = false, features = ["postgres"]`.
//!
//! Tenure's TLS enables the `ring` provider of rustls. If your program also has its default
//! provider, rustls no longer picks one, and `ClientConfig::builder()` panics. Choose at the start
//! of `main`: `let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();`
//!
//! When a host fails, a successor takes over after [the lease](ElectorBuilder::ttl) expires, 4.8 s
//! by default. A dedicated thread renews the lease, so a blocked runtime does not lose it.
//!
//! # Logs and metrics
//! Each campaign event is logged with `tracing` under the target `tenure::elections`, with the
//! fields `event`, `election`, `candidate` and `token`. Lost leadership and an unresponsive store
//! are warnings. [`Elector::events`] returns the same events as a stream, and [`EventKind`] lists
//! them.
//!
//! Once an elector contends, a separate thread writes its log and its store driver's, so a blocked
//! subscriber delays no renewal. This does not cover an embedded node, lines about spans, or a
//! driver's lines that go to the `log` crate because there is no subscriber.
//!
//! # Runtimes and systems
//! Works with any runtime, or none. Only a [`Task`], a [`BackgroundElector`], partitions, embedded
//! nodes and [`shutdown_signal`] need Tokio.
#![doc = concat!("Requires Rust ", env!("CARGO_PKG_RUST_VERSION"), " or later.")]
//!
//! macOS and Windows have `tenure://` and the five external stores. Only Linux has `file://`, the
//! file fence, `tenure+unix://`, an embedded node, and [proof of
//! death](ElectorBuilder::local_proof). Other systems have only `mem://`.

// The layers. A module imports only those that this table names before it.
//
// | layer | modules | subject |
// |---|---|---|
// | base | `system`, `error`, `events`, `tenure`, `fence` | clocks, and the types that all layers share |
// | store | `storage` | connecting, `file://`, `mem://`, and every record but the leases |
// | worker | `lease_worker` | the thread that acquires and renews leases |
// | handles | `leadership`, `observer`, `elector`, `election`, `campaign` | what an application holds |
// | queries | `listing`, `settings`, `work` | further methods of those handles |
// | programs | `task`, `job`, `partitions`, `blocking`, `testing` | ways to run work |
//
// `store` and `quorum` only re-export. `internal` declares what only Tenure's own programs call, for all layers.
pub mod blocking;
mod campaign;
mod election;
mod elector;
mod error;
mod events;
pub mod fence;
#[doc(hidden)]
pub mod internal;
pub mod job;
mod leadership;
mod lease_worker;
mod listing;
mod observer;
mod partitions;
#[cfg(has = "client")]
pub mod quorum;
#[cfg(has = "client")]
mod settings;
mod storage;
pub mod store;
mod system;
mod task;
mod tenure;
pub mod testing;
pub mod work;

pub use campaign::{Campaign, Candidate, Runner};
pub use election::Election;
pub use elector::{BackgroundElector, Elector, ElectorBuilder, Refusals, Renewals};
pub use error::{Error, ErrorKind, Lost};
pub use events::{Event, EventKind, Events};
pub use leadership::{Lead, Leadership, SlotOutcome};
pub use observer::{Observations, Observer};
pub use partitions::{Family, Participant, ShareAction, Shares};
#[cfg(has = "client")]
pub use settings::{Setting, SettingObserver};
pub use system::shutdown_signal;
pub use task::Task;

pub use tenure_core::{
    CandidateId, ClusterId, ElectionName, Leader, NameError, Observation, Revision, SessionId,
    Token, Value, View, WallTime,
    backend::{Capabilities, ConnectError, Guarantee, Obstacle, Slot, StoreError},
    candidate::Loss,
    ledger::{EndReason, PastTenure, Precedence, Refusal},
    timing::{Drift, Ttl, TtlError, adaptive::TtlRangeError},
};
