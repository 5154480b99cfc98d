//! An elector that connects in the background, so that a server can start before its store.

use core::time::Duration;
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{Elector, ElectorBuilder, builder::CONNECT_RETRY_DELAY};
use crate::{Error, ErrorKind, Lead};

/// How long the caller waits for the first attempt, so that a wrong URL or login fails the deploy.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Frequent attempts with a wrong password could lock the account.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(10);

/// An [`Elector`] that may not be connected yet. Cheap to clone. Its candidates can only be
/// [spawned](crate::Candidate::spawn), and contend once it is connected.
#[derive(Debug, Clone)]
pub struct BackgroundElector(watch::Receiver<Option<Elector>>);

impl ElectorBuilder {
    /// Like [`ElectorBuilder::connect`], but returns within a second even if the store is down. A
    /// Tokio task then keeps trying, and logs each failure.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`], if the URL, the settings or the login are rejected within
    /// that second. An unavailable store is no error.
    ///
    /// # Panics
    /// Outside of a Tokio runtime with timers.
    ///
    /// # Cancel safety
    /// Safe: nothing is held, and no further attempt is made.
    pub async fn connect_in_background(self, url: &str) -> Result<BackgroundElector, Error> {
        let (builder, url) = (self.wait_for_store(false), url.to_owned());
        let (elector_tx, elector_rx) = watch::channel(None);
        let (rejection_tx, rejection_rx) = oneshot::channel();
        tokio::spawn(async move {
            let mut rejection_tx = Some(rejection_tx);
            while !elector_tx.is_closed() {
                match (builder.clone().connect(&url).await, rejection_tx.take()) {
                    (Ok(elector), _) => return drop(elector_tx.send(Some(elector))),
                    (Err(error), _) if error.kind() == ErrorKind::Unavailable => {
                        tracing::warn!(%error, "store is unavailable, retrying");
                        sleep(CONNECT_RETRY_DELAY).await;
                    }
                    (Err(error), Some(caller)) if !caller.is_closed() => _ = caller.send(error),
                    (Err(error), _) => {
                        tracing::error!(%error, "cannot use the store, retrying");
                        sleep(REFUSAL_RETRY_DELAY).await;
                    }
                }
            }
        });
        match timeout(FIRST_ATTEMPT_TIMEOUT, rejection_rx).await {
            Ok(Ok(error)) => Err(error),
            _ => Ok(BackgroundElector(elector_rx)),
        }
    }
}

impl BackgroundElector {
    /// Returns the elector, or `None` until it has connected. After that it reconnects by itself.
    #[must_use]
    pub fn get(&self) -> Option<Elector> {
        self.0.borrow().clone()
    }

    /// Waits until the elector has connected.
    ///
    /// # Errors
    /// [`Error::Closed`] if the runtime that was connecting has shut down.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn connected(&self) -> Result<Elector, Error> {
        let _ = self.0.clone().wait_for(Option::is_some).await;
        self.get().ok_or(Error::Closed)
    }

    /// See [`Elector::lead_of`].
    #[must_use]
    pub fn lead_of(&self, election: &str) -> Option<Lead> {
        self.0.borrow().as_ref()?.lead_of(election)
    }
}

impl From<Elector> for BackgroundElector {
    fn from(elector: Elector) -> Self {
        Self(watch::channel(Some(elector)).1)
    }
}
