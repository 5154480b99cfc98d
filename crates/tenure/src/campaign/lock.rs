//! A lock for concurrent callers, such as request handlers.

use core::time::Duration;

use tenure_core::backend::Queueing;

use super::WITHDRAW_TIMEOUT;
use crate::{Candidate, Error, Lead, internal::CandidateExt};

impl Candidate {
    /// Waits up to `max_wait` for the lock, runs the work once, and releases the lock. Callers that share
    /// an elector take turns in their order of arrival, so each request handler can call this. On PostgreSQL
    /// and Redis, as on a quorum, so do those of different processes.
    ///
    /// ```
    /// use std::time::Duration;
    /// use tenure::{Elector, Error};
    ///
    /// async fn refund(elector: &Elector, id: &str, order: u32) -> Result<(), Error> {
    ///     let candidate = elector.candidate(&format!("orders/{order}"), id);
    ///     let locked = candidate.lock(Duration::from_secs(10), |lead| async move {
    ///         println!("refunding order {order} under token {}", lead.check()?);
    ///         Ok(())
    ///     });
    ///     locked.await
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let elector = Elector::connect("mem://refunds").await?;
    /// tokio::try_join!(refund(&elector, "host-a", 7), refund(&elector, "host-a", 7))?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The wait includes the requests to the store, so allow a second even for a free lock. During an outage,
    /// the release can take 5 s more. The lock is not reentrant: a call from its own work logs a warning, and
    /// then waits like any other.
    ///
    /// # Errors
    /// [`Error::LockTimeout`] after `max_wait`. [`Error::Lost`] if the lease is lost: the work is then
    /// dropped, and not repeated. Otherwise as [`Candidate::run`].
    ///
    /// # Cancel safety
    /// The work is dropped, and then the lock is released. A web framework may drop a handler when its
    /// client disconnects, so call this in `tokio::spawn` if the work must not stop halfway.
    pub async fn lock<T, E, F, W>(self, max_wait: Duration, work: F) -> Result<T, E>
    where
        F: FnOnce(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        if Lead::is_held_by_caller(&self.elector, &self.election) {
            tracing::warn!(
                election = self.election,
                "this task is waiting for a lock that it already holds; locks are not reentrant"
            );
        }
        let acquire = async {
            let turn = self.elector.lock_queues.wait_for_turn(&self.election).await;
            let mut campaign = self.clone().queueing(Queueing::Join).start()?;
            let leadership = self.wait_until_elected(&mut campaign).await?;
            Ok::<_, Error>((turn, campaign, leadership))
        };
        let (_turn, campaign, leadership) = tokio::select! {
            biased;
            acquired = acquire => acquired,
            () = self.sleep(max_wait) => Err(Error::LockTimeout(max_wait)),
        }?;
        let result = leadership.protect(async { leadership.lead().scope(work).await }).await;
        drop(leadership);
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        result.map_err(Error::from)?
    }
}
