//! The gate of one election. Combines [`Admission`] with the high-water mark (the highest token
//! seen) on disk, and makes requests wait.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure::fence::{FileMark, MarkStorage};
use tenure_core::{ElectionName, Token};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, sleep_until},
};

use super::{
    admission::{Admission, Decision, Stage},
    rejection::Rejection,
};

/// Admission control for one resource.
#[derive(Debug)]
pub(crate) struct Gate {
    election: ElectionName,
    mark: Arc<FileMark>,
    admission: Mutex<Admission>,
    /// A copy of the newest token in `admission`, for tasks that wait for it to rise.
    newest_token: watch::Sender<Token>,
    /// Notified whenever a request in flight reaches another stage or finishes.
    progress: Notify,
    drain_timeout: Duration,
}

/// An admitted request. Requests with a newer token wait until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    gate: Arc<Gate>,
    id: u64,
    token: Token,
}

impl Gate {
    /// Loads the high-water mark, creating the file if needed.
    pub(crate) fn open(
        path: PathBuf,
        election: ElectionName,
        drain_timeout: Duration,
    ) -> io::Result<Self> {
        let mark = FileMark::open(path)?;
        // Raising the mark to zero only reads it.
        let newest_token = mark.raise(Token::default())?;
        Ok(Self {
            election,
            mark: Arc::new(mark),
            admission: Mutex::new(Admission::new(newest_token)),
            newest_token: watch::Sender::new(newest_token),
            progress: Notify::new(),
            drain_timeout,
        })
    }

    pub(crate) fn election(&self) -> &ElectionName {
        &self.election
    }

    pub(crate) fn newest_token(&self) -> Token {
        self.admission.lock().newest_token()
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.admission.lock().in_flight()
    }

    /// Admits a request, once no request with an older token can take effect after it.
    pub(crate) async fn enter(self: &Arc<Self>, token: Token) -> Result<Permit, Rejection> {
        let drain_deadline = Instant::now() + self.drain_timeout;
        let mut newest_token = self.newest_token.subscribe();
        loop {
            // Register before checking, so that no wakeup is missed.
            let progress = self.progress.notified();
            let mut progress = std::pin::pin!(progress);
            progress.as_mut().enable();
            newest_token.borrow_and_update();
            let is_draining = Instant::now() < drain_deadline;
            let decision = self.admission.lock().admit(token, is_draining);
            match decision {
                Decision::Admit(id) => {
                    return Ok(Permit { gate: Arc::clone(self), id, token });
                }
                Decision::Stale(newest_token) => {
                    return Err(Rejection::Stale { presented_token: token, newest_token });
                }
                Decision::RaiseMark => self.raise(token).await?,
                Decision::Wait if !is_draining => {
                    return Err(Rejection::Busy { presented_token: token });
                }
                Decision::Wait => tokio::select! {
                    () = progress => {}
                    _ = newest_token.changed() => {}
                    () = sleep_until(drain_deadline) => {}
                },
            }
        }
    }

    /// Persists the high-water mark. Older tokens are rejected from then on, even after a crash.
    pub(crate) async fn raise(&self, token: Token) -> Result<(), Rejection> {
        let mark = Arc::clone(&self.mark);
        let raised = tokio::task::spawn_blocking(move || mark.raise(token)).await;
        let newest_token =
            raised.map_err(io::Error::from).and_then(|raised| raised).map_err(|error| {
                if error.kind() == io::ErrorKind::TimedOut {
                    return Rejection::Busy { presented_token: token };
                }
                tracing::error!(election = %self.election, %error, "cannot store the high-water mark");
                Rejection::MarkStorage { reason: error.to_string() }
            })?;
        self.admission.lock().on_mark_raised(newest_token);
        self.newest_token.send_if_modified(|current| {
            let is_raised = newest_token > *current;
            *current = newest_token.max(*current);
            is_raised
        });
        Ok(())
    }
}

impl Permit {
    pub(crate) fn advance(&self, stage: Stage) {
        self.gate.admission.lock().advance(self.id, stage);
        // Wake waiters: after their drain timeout, an answered request no longer blocks them.
        self.gate.progress.notify_waiters();
    }

    /// Completes when a newer token requires this request to be aborted, and returns the rejection.
    pub(crate) async fn wait_for_abort(&self) -> Rejection {
        let newest_token = self.wait_until_superseded().await;
        if !self.gate.admission.lock().should_abort(self.id) {
            // The upstream has the complete request, so it can no longer be aborted.
            std::future::pending::<()>().await;
        }
        Rejection::Superseded { presented_token: self.token, newest_token }
    }

    /// Completes when the response's delivery must be aborted: a newer token has arrived, the drain timeout has
    /// passed since, and the upstream has responded.
    pub(crate) async fn wait_for_drain_timeout(&self) {
        self.wait_until_superseded().await;
        sleep(self.gate.drain_timeout).await;
        loop {
            let progress = self.gate.progress.notified();
            let mut progress = std::pin::pin!(progress);
            progress.as_mut().enable();
            if self.gate.admission.lock().has_response(self.id) {
                return;
            }
            progress.await;
        }
    }

    async fn wait_until_superseded(&self) -> Token {
        let mut newest_token = self.gate.newest_token.subscribe();
        let superseded = newest_token.wait_for(|newest_token| *newest_token > self.token).await;
        let newest_token = superseded.ok().map(|newest_token| *newest_token);
        match newest_token {
            Some(newest_token) => newest_token,
            // Unreachable: `self` keeps the gate, and so the sender, alive.
            None => std::future::pending().await,
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.gate.admission.lock().finish(self.id);
        self.gate.progress.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gate(dir: &tempfile::TempDir, drain_timeout: Duration) -> Arc<Gate> {
        let election = ElectionName::new("e").unwrap();
        Arc::new(Gate::open(dir.path().join("mark"), election, drain_timeout).unwrap())
    }

    #[tokio::test]
    async fn newer_token_waits_for_in_flight_request_and_blocks_older_ones() {
        let dir = tempfile::tempdir().unwrap();
        let gate = gate(&dir, Duration::from_secs(60));
        let old = gate.enter(Token::new(1)).await.unwrap();
        old.advance(Stage::Sent);
        let newer = tokio::spawn({
            let gate = Arc::clone(&gate);
            async move { gate.enter(Token::new(2)).await.map(|permit| permit.token) }
        });
        // This completes only after the new mark is on disk.
        assert_eq!(old.wait_until_superseded().await, Token::new(2));
        assert!(matches!(gate.enter(Token::new(1)).await, Err(Rejection::Stale { .. })));
        assert!(!newer.is_finished());
        drop(old);
        assert_eq!(newer.await.unwrap().unwrap(), Token::new(2));
    }

    #[tokio::test]
    async fn drain_timeout_returns_busy() {
        let dir = tempfile::tempdir().unwrap();
        let gate = gate(&dir, Duration::from_millis(1));
        let old = gate.enter(Token::new(1)).await.unwrap();
        old.advance(Stage::Sent);
        assert!(matches!(gate.enter(Token::new(2)).await, Err(Rejection::Busy { .. })));
        // A response that the client does not read must not block the newer token.
        old.advance(Stage::Responded);
        gate.enter(Token::new(2)).await.unwrap();
        old.wait_for_drain_timeout().await;
    }

    #[tokio::test]
    async fn high_water_mark_survives_reopen() {
        let dir = tempfile::tempdir().unwrap();
        let first = gate(&dir, Duration::ZERO);
        first.enter(Token::new(7)).await.unwrap();
        let reopened = gate(&dir, Duration::ZERO);
        assert_eq!(reopened.newest_token(), Token::new(7));
        assert!(matches!(reopened.enter(Token::new(6)).await, Err(Rejection::Stale { .. })));
    }
}
