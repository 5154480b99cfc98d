//! Ends the access of open connections when their credential ends.
//!
//! A port reads its files again every [`CHECK_INTERVAL`], and each connection compares its
//! credential with them just as often. So a stream outlives its credential by two intervals at most.

use std::{convert::Infallible, time::Duration};

use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Calls `reload` for ever, because a port may have open connections and no new ones.
pub(crate) async fn keep_reloading<F: Future<Output = ()>>(reload: impl Fn() -> F) -> Infallible {
    loop {
        sleep(CHECK_INTERVAL).await;
        reload().await;
    }
}

/// Tells one connection when to close.
#[derive(Debug, Default)]
pub(crate) struct Revocation(Notify);

impl Revocation {
    /// Returns once `is_valid` is false, or a request has called [`Self::close_connection`].
    pub(crate) async fn wait(&self, is_valid: impl Fn() -> bool) {
        while timeout(CHECK_INTERVAL, self.0.notified()).await.is_err() && is_valid() {}
    }

    /// Closes the connection in place of a response, and never returns. A client presents its
    /// renewed certificate only on a new connection, and it would take a refusal as final.
    pub(crate) async fn close_connection(&self) {
        self.0.notify_one();
        std::future::pending::<()>().await;
    }
}
