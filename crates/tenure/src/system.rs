//! What is asked of the operating system.

#[cfg_attr(has = "linux", path = "system/linux.rs")]
#[cfg_attr(not(has = "linux"), path = "system/portable.rs")]
mod own;
mod paused;
mod timers;

use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use tenure_core::{Incarnation, WallTime};

pub(crate) use own::*;
pub(crate) use paused::paused_runtime;
pub(crate) use timers::Timers;

/// Microseconds since 1970, for people.
pub(crate) fn wall() -> WallTime {
    let micros = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
    WallTime::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
}

/// A name for one start of something that opens sessions.
pub(crate) fn draw_incarnation() -> io::Result<Incarnation> {
    let drawn = getrandom::u64();
    let drawn = drawn.map_err(|error| {
        io::Error::other(format!("the system gives no random numbers: {error}"))
    })?;
    Ok(Incarnation::from_random(drawn))
}

/// Locks a value that no panic leaves half changed.
pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits until the process is told to end: by Ctrl-C, or by the `SIGTERM` that systemd, Docker and
/// Kubernetes send. Made for [`Candidate::run_until`](crate::Candidate::run_until).
///
/// From the first poll on, these signals no longer end the process by themselves. If the system
/// refuses to deliver them, a warning is logged and the future is never ready.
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
    let heard = tokio::select! {
        heard = tokio::signal::ctrl_c() => heard,
        heard = terminated => heard,
    };
    if let Err(error) = heard {
        tracing::warn!(%error, "the system does not tell this process when it is to end");
        core::future::pending::<()>().await;
    }
}
