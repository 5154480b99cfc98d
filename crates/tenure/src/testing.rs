//! Helpers for testing your own code without a server.
//!
//! `mem://NAME` holds elections inside the process. Use a separate name for each test, and a
//! separate [`Elector`] for each simulated instance, because an elector has one campaign per
//! election.
//!
//! | to simulate | call | the leader sees |
//! |---|---|---|
//! | a lost lease | [`lose_lease`] | [`Loss::SessionGone`](crate::Loss::SessionGone) |
//! | an operator's handover | [`Election::ask_handover`](crate::Election::ask_handover) | [`Lead::stop_asked`](crate::Lead::stop_asked) |
//! | an eviction | [`Election::evict`](crate::Election::evict) | [`Loss::Evicted`](crate::Loss::Evicted) |
//! | `SIGTERM` | a channel as the `stop` of [`run_until`](crate::Candidate::run_until) | [`Lead::stop_asked`](crate::Lead::stop_asked) |
//!
//! By the time one of the first three calls returns, the leader has been notified.
//!
//! # A test that loses its lease
//! ```
//! use tenure::{Elector, Error, testing};
//!
//! # #[tokio::main(flavor = "current_thread")] /*
//! #[tokio::test]
//! async fn work_restarts_after_a_loss() -> Result<(), Error> {
//! # */ async fn main() -> Result<(), Error> {
//!     let elector = Elector::connect("mem://begins-anew").await?;
//!     let (lead_tx, mut lead_rx) = tokio::sync::mpsc::unbounded_channel();
//!     tokio::spawn(elector.candidate("mailer", "a").run(move |lead| {
//!         lead_tx.send(lead).unwrap();
//!         std::future::pending::<Result<(), Error>>()
//!     }));
//!     let first = lead_rx.recv().await.unwrap();
//!
//!     testing::lose_lease(&elector).await?;
//!
//!     assert!(first.check().is_err());
//!     assert!(lead_rx.recv().await.unwrap().token() > first.token());
//!     Ok(())
//! }
//! ```
//!
//! # A test with paused time
//! With `start_paused`, Tokio advances its clock whenever all tasks are idle. On `mem://` the clock
//! is held while an election is being decided, so elections take no time.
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
//! Leases always use real time, because a clock that the program can stop would be unsafe. So
//! advancing paused time never expires a lease; use [`lose_lease`] for that. Wrap anything that
//! waits for real time in [`real`]: any other store,
//! [`stall_after`](crate::Candidate::stall_after), the [`settle`](crate::Participant::settle) time
//! of partitions, and the backoff before a fourth lease after three were lost in quick succession.
//! Tokio does not advance its clock while [blocking work](crate::Candidate::spawn_blocking) runs, so
//! test that in real time.
//!
//! # A test of a scheduled job
//! Schedules and the backoff between attempts follow the real clock, so a spawned hourly job never runs
//! in a test. Pass its work to [`run`](crate::job::JobBuilder::run) instead, which starts it now:
//!
//! ```
//! use std::time::Duration;
//! use tenure::{Elector, Error, job::{JobOutcome, JobRun}};
//!
//! async fn report(run: JobRun) -> Result<(), String> {
//!     if run.attempt == 1 { Err(format!("no data for {} yet", run.slot)) } else { Ok(()) }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")] /*
//! #[tokio::test]
//! async fn report_succeeds_on_its_second_attempt() -> Result<(), Error> {
//! # */ async fn main() -> Result<(), Error> {
//!     let elector = Elector::connect("mem://report").await?;
//!     let job = elector.candidate("report", "a").job().once_for("2027-01-31T03:00:00Z");
//!     let job = job.attempts(2).backoff(Duration::ZERO..=Duration::ZERO);
//!     assert_eq!(job.run(report).await?, JobOutcome::Succeeded(()));
//!     Ok(())
//! }
//! ```
//!
//! For a blocking function, write `job.run(|run| async { export(run) })`.

use tenure_core::backend::ConnectError;

pub use crate::system::real;
use crate::{Elector, Error, lease_worker::WorkerCommand};

/// Simulates a lost lease on `mem://`: this elector loses all its tenures and queue positions. The
/// next candidate takes over immediately, and the elector contends again as after a real loss.
///
/// # Errors
/// [`Error::Store`] for any other store, [`Error::Closed`] if the elector is closed.
///
/// # Cancel safety
/// If the future is dropped, the lease may or may not be lost.
pub async fn lose_lease(elector: &Elector) -> Result<(), Error> {
    let Some(mem_store) = elector.shared().mem_store.get() else {
        let store = elector.capabilities().store;
        let reason =
            String::from("only mem:// can simulate a lost lease; at a quorum, evict the leader");
        return Err(ConnectError::Unusable { store, why: reason }.into());
    };
    real(async {
        mem_store.wait_until_idle().await;
        elector.send_command(WorkerCommand::LoseLease)?;
        mem_store.wait_until_idle().await;
        Ok(())
    })
    .await
}
