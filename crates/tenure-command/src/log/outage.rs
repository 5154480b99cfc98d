//! Logs the start and the end of each outage of the store once, whichever part of a process notices.

use std::{
    convert::Infallible,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tenure::Elector;
use tenure_core::View;
use tokio::time::{sleep, timeout};

/// A shorter outage is not logged: the quorum may just be electing a new leader.
const MIN_DURATION: Duration = Duration::from_secs(1);

/// How much of the current outage has been reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reported {
    /// Nothing, or there is no outage.
    Nothing,
    /// That the store is unavailable. Its reason is worth a second report once it is known.
    Outage,
    /// The outage and its reason.
    Reason,
}

impl Reported {
    /// An outage, with or without its reason.
    pub fn outage(has_reason: bool) -> Self {
        if has_reason { Self::Reason } else { Self::Outage }
    }

    /// Records a report. Returns whether it says more than the earlier ones.
    pub fn advance_to(&mut self, report: Self) -> bool {
        let is_new = report > *self;
        *self = report.max(*self);
        is_new
    }
}

/// What this process has logged.
fn logged() -> MutexGuard<'static, Reported> {
    static LOGGED: Mutex<Reported> = Mutex::new(Reported::Nothing);
    LOGGED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records an outage that the caller logs itself. Returns whether it, or its reason, is new.
pub fn record(has_reason: bool) -> bool {
    logged().advance_to(Reported::outage(has_reason))
}

/// Call when the store has failed to respond.
pub fn begin(reason: Option<&str>) {
    if record(reason.is_some()) {
        tracing::warn!(reason, "store is unavailable, retrying");
    }
}

/// Call when the store has responded. A new queue position or cached view does not prove that: both also
/// change when a lease expires locally.
///
/// This logs a warning too, so that no log filter shows the start of an outage without its end.
pub fn end() {
    if std::mem::replace(&mut *logged(), Reported::Nothing) != Reported::Nothing {
        tracing::warn!("store is available again");
    }
}

/// Runs `check` at this interval, and every second while it fails. Only the second failure in a row is
/// logged, so an idle process can miss a short outage.
pub async fn poll<F>(interval: Duration, check: impl Fn() -> F) -> Infallible
where
    F: Future<Output = Result<(), Option<String>>>,
{
    let mut has_failed = false;
    loop {
        let is_down = has_failed || *logged() != Reported::Nothing;
        sleep(if is_down { MIN_DURATION } else { interval }).await;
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
