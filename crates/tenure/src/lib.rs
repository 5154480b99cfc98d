//! Leader election with fencing tokens: of many processes, exactly one does the work, and another
//! takes over when it ends or is cut off.
//!
//! # One instance runs a task
//! To try this program, start it in two terminals with `TENURE_URL=file:///tmp/demo`, and with
//! `WORKER=a` and `WORKER=b`. For several hosts, give the URL of a [store](#stores) that all reach.
//! It needs `tokio` with its features `macros`, `rt` and `time`.
//!
//! ```
//! use std::{env, time::Duration};
//! use tenure::{Elector, Error, Lead};
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # /*
//!     let url = env::var("TENURE_URL").expect("TENURE_URL says where the election is held");
//!     let id = env::var("WORKER").expect("WORKER is unique, like the name of a host or a pod");
//! # */ let (url, id) = ("mem://demo", "a");
//!     let elector = Elector::connect(&url).await?;
//!     let stop = tenure::shutdown_signal(); // SIGTERM or Ctrl-C
//! #   let stop = async { while elector.lead_of("billing").is_none() { tokio::task::yield_now().await } };
//!
//!     // Waits for its turn, runs `bill` while it leads, and contends again after a loss.
//!     // At `stop` it hands over at once.
//!     elector.candidate("billing", &id).run_until(stop, bill).await?;
//!     Ok(())
//! }
//!
//! /// Dropped where it waits when leadership ends. An error of its own ends `run_until`.
//! async fn bill(lead: Lead) -> Result<(), Error> {
//!     loop {
//!         let token = lead.check()?; // right before each effect; no I/O
//!         println!("billing under fencing token {token}");
//!         tokio::time::sleep(Duration::from_secs(1)).await;
//!     }
//! }
//! ```
//!
//! # Every instance serves, and one writes
//! A request's handler asks [`Elector::lead_of`] whether this instance leads, and
//! [`Observer::latest`] who else does. Neither asks the store.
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
//! // There is no work but to lead. Await this task before `main` ends, so that it hands over.
//! let contends = tokio::spawn(
//!     writer.run_until(tenure::shutdown_signal(), |_| pending::<Result<(), Error>>()),
//! );
//! // Give clones of `elector` and `observer` to your web framework.
//! # while !handle(&elector, &observer).await.starts_with("written") { tokio::task::yield_now().await }
//! # Ok(())
//! # }
//! ```
//!
//! # Other programs
//! | to | use | in `examples/` |
//! |---|---|---|
//! | finish a piece of work before a hand-over | [`Candidate::grace`], [`Lead::stop_asked`] | `scheduler` |
//! | hear of a loss, and of an error after it | [`Candidate::on_lost`] | |
//! | do a job once, and leave | [`Candidate::run`]; [`Lead::take`] for once a day | |
//! | hold leadership as a value, like a lock's guard | [`Candidate::start`], [`Leadership`] | `migration`, `promotion` |
//! | spread partitions over the instances | [`Elector::partitions`] | |
//! | follow who leads, without contending | [`Elector::leader`], [`Observer`] | `observer`, `service` |
//! | make a database refuse a former leader | [`fence`] | `fenced_write` |
//! | record the runs of a job, for `tenure jobs` and alerts | [`work`] | |
//! | publish a setting as the leader | [`Lead::publish`], [`Elector::observe_setting`] | |
//! | do without `async` | [`blocking`] | `blocking` |
//! | test your own code, with losses and paused time | [`testing`] | |
//!
//! A process can be paused between [`Lead::check`] and its effect, and wake when another one leads.
//! Where that would do harm, give the token to the resource, and let it refuse a lower one: [`fence`].
//!
//! # Stores
//! The URL says where the election is held; the program stays the same.
//! [`ElectorBuilder::connect`] has all forms, and [`Elector::capabilities`] what a store promises.
//!
//! | URL | elects among | feature |
//! |---|---|---|
//! | `mem://name` | the tasks of one process | |
//! | `file:///var/lock/jobs` | the processes of one machine | |
//! | `tenure://10.0.0.1:7001,10.0.0.2:7001` | all that reach these nodes of Tenure | `client` |
//! | `tenure://...?certs=/etc/tenure/certs` | the same, with certificates | `tls` |
//! | `postgres://...`, `redis://...`, `etcd://...`, `zk://...`, `k8s://` | all that reach the server | `postgres`, `redis`, `etcd`, `zookeeper`, `kubernetes`; `stores` for all |
//! | none: [a store of your own](store) | | |
//!
//! The default feature, `quorum`, is `tls` and [a node inside your process](quorum). To build less,
//! say `default-features = false, features = ["client"]`.
//!
//! When a host is lost, the next one leads after [the lease](ElectorBuilder::ttl), 4.8 s by default.
//! A thread of the elector renews it, so a blocked runtime does not cost it.
//!
//! # Logs and metrics
//! Each step of a campaign is one line of `tracing` under the target `tenure::elections`, with the
//! fields `event`, `election`, `candidate` and `token`. A loss and a silent store are warnings.
//! [`Elector::events`] gives the same as a stream, and [`EventKind`] lists the steps.
//!
//! # Tests
//! `mem://NAME` needs no server. Give each test a name, and each instance that it plays an
//! [`Elector`], of its own. [`testing`] shows a lost lease, a hand-over and paused time.
//!
//! # Runtimes and systems
//! Any runtime will do, or none; only partitions, a node and [`shutdown_signal`] need Tokio.
#![doc = concat!("It takes Rust ", env!("CARGO_PKG_RUST_VERSION"), " or later.")]
//! On macOS and Windows there is only `mem://`, for development; all other stores need Linux.

pub mod blocking;
mod campaign;
mod election;
mod elector;
mod error;
mod events;
pub mod fence;
mod keeper;
mod leadership;
mod listing;
mod observer;
mod partitions;
#[cfg(has = "client")]
pub mod quorum;
#[cfg(has = "client")]
mod settings;
mod shared;
pub mod store;
mod stores;
mod system;
mod tenure;
pub mod testing;
pub mod work;

pub use campaign::{Campaign, Runner};
pub use election::{Candidate, Election};
pub use elector::{Elector, ElectorBuilder, Refusals, Renewals};
pub use error::{Error, ErrorKind};
pub use events::{Event, EventKind, Events};
pub use leadership::{Lead, Leadership, Lost, Taken};
pub use observer::{Observer, Sightings};
pub use partitions::{Family, Participant, ShareAction, Shares};
#[cfg(has = "client")]
pub use settings::{Setting, SettingObserver};
pub use system::shutdown_signal;

#[doc(hidden)]
pub use tenure_core::candidate::Ticket;
pub use tenure_core::{
    CandidateId, ClusterId, ElectionName, Leader, NameError, Revision, SessionId, Sighting, Token,
    Value, View, WallTime,
    backend::{Capabilities, ConnectError, Guarantee, Slot, StoreError},
    candidate::Loss,
    ledger::{Refusal, Standing},
    timing::{Drift, Ttl, TtlError, adaptive::TtlRangeError},
};

/// Does nothing and succeeds: a process needs no help to let others know of its death.
///
/// # Errors
/// None.
#[deprecated = "it does nothing: leave the call out"]
pub fn free_memory_last() -> std::io::Result<()> {
    Ok(())
}
