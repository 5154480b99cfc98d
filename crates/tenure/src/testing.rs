//! Tests of your own code, without a server.
//!
//! `mem://NAME` elects inside the process. Give each test a name of its own, and each instance that
//! the test plays an [`Elector`] of its own: one elector has one campaign for an election.
//!
//! | to play | call | the leader sees |
//! |---|---|---|
//! | a lost lease | [`lose_lease`] | [`Loss::SessionGone`](crate::Loss::SessionGone) |
//! | an operator's hand-over | [`Election::ask_handover`](crate::Election::ask_handover) | [`Lead::stop_asked`](crate::Lead::stop_asked) |
//! | an eviction | [`Election::evict`](crate::Election::evict) | [`Loss::Evicted`](crate::Loss::Evicted) |
//! | `SIGTERM` | a channel as the `stop` of [`run_until`](crate::Candidate::run_until) | [`Lead::stop_asked`](crate::Lead::stop_asked) |
//!
//! When one of the first three returns, the leader knows.
//!
//! # A test that loses its lease
//! ```
//! use tenure::{Elector, Error, testing};
//!
//! # #[tokio::main(flavor = "current_thread")] /*
//! #[tokio::test]
//! async fn the_work_begins_anew_after_a_loss() -> Result<(), Error> {
//! # */ async fn main() -> Result<(), Error> {
//!     let elector = Elector::connect("mem://begins-anew").await?;
//!     let (begun, mut begins) = tokio::sync::mpsc::unbounded_channel();
//!     tokio::spawn(elector.candidate("mailer", "a").run(move |lead| {
//!         begun.send(lead).unwrap();
//!         std::future::pending::<Result<(), Error>>()
//!     }));
//!     let first = begins.recv().await.unwrap();
//!
//!     testing::lose_lease(&elector).await?;
//!
//!     assert!(first.check().is_err());
//!     assert!(begins.recv().await.unwrap().token() > first.token());
//!     Ok(())
//! }
//! ```
//!
//! # A test with paused time
//! With `start_paused`, Tokio moves its clock on whenever all tasks wait. On `mem://` the clock
//! stands still while an election is being decided, so elections take no time at all.
//!
//! ```
//! use std::sync::{Arc, atomic::{AtomicU32, Ordering}};
//! use tenure::{Elector, Error};
//! use tokio::time::{Duration, sleep};
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)] /*
//! #[tokio::test(start_paused = true)]
//! async fn two_instances_report_once_an_hour() -> Result<(), Error> {
//! # */ async fn main() -> Result<(), Error> {
//!     let reports = Arc::new(AtomicU32::new(0));
//!     for id in ["a", "b"] {
//!         let (elector, reports) = (Elector::connect("mem://hourly").await?, reports.clone());
//!         tokio::spawn(elector.candidate("reports", id).run(move |lead| {
//!             let reports = reports.clone();
//!             async move {
//!                 while !lead.is_stop_asked() {
//!                     reports.fetch_add(1, Ordering::SeqCst);
//!                     sleep(Duration::from_secs(3600)).await;
//!                 }
//!                 Ok::<_, Error>(())
//!             }
//!         }));
//!     }
//!     sleep(Duration::from_secs(24 * 3600 - 1)).await;
//!     assert_eq!(reports.load(Ordering::SeqCst), 24);
//!     Ok(())
//! }
//! ```
//!
//! Leases stay in real time: a lease judged by a clock that a program can stop would not be safe.
//! So a day of paused time costs no lease, and [`lose_lease`] plays that instead. Wrap in [`real`]
//! whatever waits for real time: any other store, [`stall_after`](crate::Candidate::stall_after), the
//! [`settle`](crate::Participant::settle) of partitions, and the pause before a fourth lease in a
//! row when three were lost at once.

use std::sync::mpsc;

use tenure_core::backend::ConnectError;

use crate::{Elector, Error, keeper::Order, system::paused_runtime};

/// Plays a lost lease on `mem://`: this elector loses every election that it leads, and every place
/// in a queue. The next candidate leads at once. The elector contends again as after a real loss.
///
/// # Errors
/// [`Error::Store`] at any other store, [`Error::Closed`] when the elector was closed.
///
/// # Cancel safety
/// Dropping the future leaves it unknown whether the lease is lost.
pub async fn lose_lease(elector: &Elector) -> Result<(), Error> {
    let Some(memory) = elector.shared().memory.get() else {
        let store = elector.capabilities().store;
        let why = String::from("only mem:// plays a lost lease; at a quorum, evict the leader");
        return Err(ConnectError::Unusable { store, why }.into());
    };
    real(async {
        memory.settled().await;
        elector.order(Order::LoseLease)?;
        memory.settled().await;
        Ok(())
    })
    .await
}

/// Keeps Tokio's paused clock from moving on by itself until the future is ready, so that no
/// `timeout` around it fires while it waits for another thread or a server. Does nothing when the
/// clock is not paused.
///
/// The future must not wait for that clock, or it waits for ever.
///
/// # Cancel safety
/// As safe as the future.
pub async fn real<T>(future: impl Future<Output = T>) -> T {
    let _held = paused_runtime().map(|runtime| {
        let (held, released) = mpsc::channel::<()>();
        // Tokio moves no clock on while one of its blocking tasks runs.
        runtime.spawn_blocking(move || released.recv());
        held
    });
    future.await
}
