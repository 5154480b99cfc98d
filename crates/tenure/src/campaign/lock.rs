//! A lock for concurrent callers, such as request handlers.

use super::WITHDRAW_TIMEOUT;
use crate::{Candidate, Error, Lead};

impl Candidate {
    /// Waits for the lock, runs the work once, and releases the lock. Callers that share an elector
    /// take turns in their order of arrival, so each request handler can call this.
    ///
    /// ```
    /// use std::time::Duration;
    /// use tenure::{Elector, Error};
    ///
    /// async fn refund(elector: &Elector, id: &str, order: u32) -> Result<(), Box<dyn std::error::Error>> {
    ///     let locked = elector.candidate(&format!("orders/{order}"), id).lock(|lead| async move {
    ///         println!("refunding order {order} under token {}", lead.check()?);
    ///         Ok::<_, Error>(())
    ///     });
    ///     Ok(tokio::time::timeout(Duration::from_secs(10), locked).await??)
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
    /// Without the timeout, a request would wait for as long as the store is down. The lock is not
    /// reentrant: work that asks for its own lock again waits forever.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lease is lost: the work is then dropped, and not repeated. Otherwise as
    /// [`Candidate::run`].
    ///
    /// # Cancel safety
    /// As [`Candidate::run`].
    pub async fn lock<T, E, F, W>(self, work: F) -> Result<T, E>
    where
        F: FnOnce(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let locked = async {
            let mut campaign = self.clone().start()?;
            let leadership = self.wait_until_elected(&mut campaign).await?;
            let work = leadership.lead().scope(async { work(leadership.lead()).await });
            let result = leadership.protect(work).await;
            drop(leadership);
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            result.map_err(Error::from)?
        };
        self.elector.lock_queues.in_turn(&self.election, locked).await
    }
}
