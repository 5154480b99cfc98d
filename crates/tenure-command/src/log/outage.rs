//! Logs the start and the end of each outage of the store once, whichever part of a process notices.

// An idle process can miss a short outage: between ticks, `tenure cron` reads the store every five
// seconds, and logs the second failure in a row. The fence proxy logs each kind of rejection at
// most once in five seconds; its metrics count all.

use std::{
    convert::Infallible,
    sync::atomic::{AtomicU8, Ordering::Relaxed},
    time::Duration,
};

use tenure::Elector;
use tenure_core::View;
use tokio::time::{sleep, timeout};

/// A shorter outage may be an election of the quorum.
const MIN_DURATION: Duration = Duration::from_secs(1);

/// 0 while the store is available, 1 during an outage, and 2 once its reason was logged.
static STATE: AtomicU8 = AtomicU8::new(0);

/// Records an outage that the caller logs itself. Returns whether it, or its reason, is new.
pub fn record(has_reason: bool) -> bool {
    let state = 1 + u8::from(has_reason);
    STATE.fetch_max(state, Relaxed) < state
}

/// Call when the store has failed to respond.
pub fn begin(reason: Option<&str>) {
    if record(reason.is_some()) {
        tracing::warn!(reason, "store is unavailable, retrying");
    }
}

/// Call when the store has responded. A queue position or a cached view is no response: it also
/// changes when a lease expires locally. The line is a warning, so that no filter shows only the start.
pub fn end() {
    if STATE.swap(0, Relaxed) > 0 {
        tracing::warn!("store is available again");
    }
}

/// Runs `check` at this interval, and every second while it fails.
pub async fn poll<F>(interval: Duration, check: impl Fn() -> F) -> Infallible
where
    F: Future<Output = Result<(), Option<String>>>,
{
    let mut has_failed = false;
    loop {
        sleep(if has_failed || STATE.load(Relaxed) > 0 { MIN_DURATION } else { interval }).await;
        let result = check().await;
        match &result {
            Ok(()) => end(),
            Err(reason) if has_failed => begin(reason.as_deref()),
            Err(_) => {}
        }
        has_failed = result.is_err();
    }
}

/// Observes an election, whose leader is unknown during an outage.
pub async fn observe(elector: Elector, election: String) -> Option<()> {
    let mut observer = elector.observe(&election).await.ok()?;
    let mut wait_until = async |is_down: bool| {
        while (observer.latest().view == View::Unknown) != is_down {
            observer.changed().await?;
        }
        Some(observer.latest().reason)
    };
    loop {
        wait_until(true).await?;
        if timeout(MIN_DURATION, wait_until(false)).await.is_err() {
            begin(wait_until(true).await?.as_deref());
            wait_until(false).await?;
            end();
        }
    }
}
