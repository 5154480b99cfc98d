//! A lock for concurrent callers, such as request handlers.

use core::time::Duration;

use tenure_core::{
    ElectionName,
    backend::{Obstacle, Queueing},
};

use super::WITHDRAW_TIMEOUT;
use crate::{
    Candidate, Error, Lead,
    internal::{ANSWER_MARGIN, CandidateExt, ElectorExt, PAUSE_QUERY_TIMEOUT},
    leadership::Role,
};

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
    /// If the store has not answered by the end of the wait, the call goes on for less than a second. So even a
    /// wait of zero gets a free lock. During an outage, the release can take 5 s. The lock is not reentrant: a
    /// call from its own work logs a warning, and then waits like any other.
    ///
    /// # Errors
    /// [`Error::LockTimeout`] if the lock is still busy after `max_wait`, and [`Error::LockUnavailable`] if
    /// anything else is in the way, such as an outage. Otherwise as [`Candidate::run`].
    ///
    /// [`Error::Lost`] if the lease is lost: the work is then dropped, and not repeated. Work that blocks its
    /// thread cannot be dropped. If it returns `Ok` after a loss that it has not seen, the call fails too.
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
        let (election, ..) = self.parse_names()?;
        let queueing = if max_wait.is_zero() { Queueing::Yield } else { Queueing::Join };
        let candidate = self.queueing(queueing);
        let mut acquire = Box::pin(async {
            let turn = candidate.elector.lock_queues.wait_for_turn(&candidate.election).await;
            let mut campaign = candidate.clone().start()?;
            let leadership = candidate.wait_until_elected(&mut campaign).await?;
            Ok::<_, Error>((turn, campaign, leadership))
        });
        let acquired = tokio::select! {
            biased;
            acquired = &mut acquire => Ok(acquired?),
            obstacle = candidate.obstacle_after(max_wait, &election) => Err(obstacle),
        };
        // A caller that gives up leaves the queue before it asks anything else.
        drop(acquire);
        let (_turn, campaign, leadership) = match acquired {
            Ok(acquired) => acquired,
            Err(obstacle) => {
                return Err(candidate.lock_error(obstacle, max_wait, &election).await.into());
            }
        };
        // For the callers that wait for their turn behind this one.
        candidate.elector.shared().obstacles.set(&election, Obstacle::Held);

        let lead = leadership.with_role(Role::Locked);
        let result = leadership.protect(async { lead.clone().scope(work).await }).await;
        let result = match result {
            Ok(Ok(value)) => lead.unless_lost_unseen(value).map(Ok),
            other => other,
        };
        drop(leadership);
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        result.map_err(Error::from)?
    }

    /// Returns at the end of the wait, or within a margin after it as soon as the store has answered.
    async fn obstacle_after(&self, max_wait: Duration, election: &ElectionName) -> Obstacle {
        self.sleep(max_wait).await;
        let mut watch = self.elector.watch_obstacle(election.clone());
        tokio::select! {
            biased;
            obstacle = watch.other_than(&Obstacle::NoResponse) => obstacle,
            () = self.sleep(ANSWER_MARGIN) => Obstacle::NoResponse,
        }
    }

    async fn lock_error(
        &self,
        obstacle: Obstacle,
        max_wait: Duration,
        election: &ElectionName,
    ) -> Error {
        let is_paused = self
            .elector
            .shared()
            .timers
            .timeout(PAUSE_QUERY_TIMEOUT, self.elector.is_paused(election));
        let obstacle = match obstacle {
            _ if obstacle.is_busy() => return Error::LockTimeout(max_wait),
            Obstacle::Vacant if is_paused.await == Some(true) => Obstacle::Paused,
            obstacle => obstacle,
        };
        Error::LockUnavailable { max_wait, obstacle }
    }
}
