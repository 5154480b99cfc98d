//! Operating system services: timers, randomness and signals.

mod paused;
#[cfg_attr(has = "linux", path = "system/linux.rs")]
#[cfg_attr(not(has = "linux"), path = "system/portable.rs")]
mod platform;
#[cfg(test)]
pub(crate) mod simulation;
mod timers;
mod wait;

use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
};

#[cfg(not(test))]
pub(crate) use tenure_clock::now as moment;
pub(crate) use tenure_clock::wall_time;
use tenure_core::Incarnation;

#[cfg(not(test))]
pub(crate) use paused::paused_runtime;
pub(crate) use platform::*;
#[cfg(test)]
pub(crate) use simulation::{LeaseTimer, moment, paused_runtime};
pub(crate) use timers::Timers;
pub(crate) use wait::wait_within;
pub use wait::{real, wait};

/// Generates the unique id under which an elector opens sessions.
pub(crate) fn random_incarnation() -> io::Result<Incarnation> {
    let random = getrandom::u64();
    #[cfg(test)]
    let random = simulation::random().map_or(random, Ok);
    let random =
        random.map_err(|error| io::Error::other(format!("cannot read random numbers: {error}")))?;
    Ok(Incarnation::from_random(random))
}

/// Locks a mutex and ignores poisoning. Only for values that a panic cannot leave inconsistent.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for a shutdown signal: Ctrl-C, or the `SIGTERM` that systemd, Docker and Kubernetes send.
/// Intended for [`Candidate::run_until`](crate::Candidate::run_until).
///
/// After the first poll, these signals no longer terminate the process. If the handlers cannot be
/// installed, a warning is logged and the future never completes.
///
/// # Panics
/// Outside of a Tokio runtime with I/O.
pub async fn shutdown_signal() {
    #[cfg(unix)]
    let terminated = async {
        use tokio::signal::unix::{SignalKind, signal};
        signal(SignalKind::terminate())?.recv().await;
        Ok(())
    };
    #[cfg(not(unix))]
    let terminated = core::future::pending::<io::Result<()>>();
    let result = tokio::select! {
        result = tokio::signal::ctrl_c() => result,
        result = terminated => result,
    };
    if let Err(error) = result {
        tracing::warn!(%error, "cannot listen for shutdown signals");
        core::future::pending::<()>().await;
    }
}
