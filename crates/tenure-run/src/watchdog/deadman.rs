//! The deadman thread (a dead man's switch) enforces the lease deadline. It shares only that
//! deadline with the supervisor's loop and the async runtime, so the command is killed even if the
//! loop blocks in a write or hangs on a bug.
//!
//! The kill timer covers the case where this process and its parent, the front process, are both
//! stopped. The kernel's SIGKILL also kills a stopped process, and the command dies with the
//! supervisor.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Condvar, Mutex, PoisonError},
    time::Duration,
};

use nix::{
    sys::{
        signal::{SigEvent, SigevNotify, Signal},
        timer::{Expiration, Timer, TimerSetTimeFlags},
    },
    time::ClockId as Clock,
};
use rustix::{
    thread::clock_nanosleep_absolute,
    time::{ClockId, Timespec},
};
use tenure_command::{
    error::{CliResult, Failure},
    realtime::ThreadHook,
};
use tenure_core::{Backoff, Moment};
use tenure_quorum::clock;

use crate::{
    budget::Budget,
    ipc::shared_deadline::SharedDeadline,
    process::{cgroup, tree},
    store::SharedLease,
};

/// After the deadline, the kill is repeated with exponential backoff from this interval.
const KILL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_secs(1));

/// Handle to the deadman thread. It is armed while anything may run that must die before the lease
/// expires.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deadman(Arc<(Mutex<bool>, Condvar)>);

impl Deadman {
    /// Starts the thread.
    pub(crate) fn start(
        lease: SharedLease,
        shm: SharedDeadline,
        budget: Budget,
        cgroup: Option<PathBuf>,
        realtime: Option<ThreadHook>,
    ) -> CliResult<Self> {
        let deadman = Self::default();
        let watcher = deadman.clone();
        let spawned = std::thread::Builder::new().name("deadman".into()).spawn(move || {
            // Ignore a failure to get real-time priority: it was just checked, and the deadline can
            // be met without it.
            let _ = realtime.map_or(Ok(()), |hook| hook());
            watcher.enforce_deadline(&lease, &shm, budget, cgroup.as_deref());
        });
        spawned
            .map_err(|error| Failure::io("cannot start a thread", &error, "free some memory"))?;
        Ok(deadman)
    }

    pub(crate) fn arm(&self, armed: bool) {
        *self.0.0.lock().unwrap_or_else(PoisonError::into_inner) = armed;
        self.0.1.notify_one();
    }

    fn is_armed(&self) -> bool {
        *self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enforce_deadline(
        &self,
        lease: &SharedLease,
        shm: &SharedDeadline,
        budget: Budget,
        cgroup: Option<&std::path::Path>,
    ) {
        let mut backoff = KILL_BACKOFF;
        loop {
            let armed = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
            drop(self.0.1.wait_while(armed, |armed| !*armed));
            let now = clock::moment();
            match lease.deadline().map(|deadline| budget.deadman_kill_at(deadline)) {
                Some(kill_at) if kill_at > now => {
                    backoff.reset();
                    sleep_until(kill_at);
                }
                _ if self.is_armed() => {
                    // `kill_group` needs the deadline only to log a kill that came too late.
                    let front_kill_at = shm.read().ok().flatten();
                    shm.kill_group(front_kill_at.map(|at| budget.deadline_from_front_kill(at)));
                    if let Some(group) = cgroup {
                        let _ = cgroup::kill(group);
                    }
                    let _ = tree::kill_all(std::process::id(), &[]);
                    sleep_until(now + backoff.next_delay());
                }
                // It was disarmed since the wait above.
                _ => {}
            }
        }
    }
}

/// Sleeps on `CLOCK_BOOTTIME`, which keeps running during suspend.
fn sleep_until(deadline: Moment) {
    // A signal may interrupt the sleep; the caller rechecks the time.
    let _ = clock_nanosleep_absolute(ClockId::Boottime, &timespec(deadline));
}

/// Converts a `CLOCK_BOOTTIME` moment to a `Timespec`.
pub(crate) fn timespec(deadline: Moment) -> Timespec {
    let nanos = deadline.as_nanos();
    Timespec {
        tv_sec: i64::try_from(nanos / 1_000_000_000).unwrap_or(i64::MAX),
        tv_nsec: i64::try_from(nanos % 1_000_000_000).unwrap_or(0),
    }
}

/// A POSIX timer that sends SIGKILL to this process unless it is postponed. It also fires while the
/// process is stopped.
#[derive(Debug)]
pub(crate) struct KillTimer {
    timer: Timer,
    deadline: Option<Moment>,
}

impl KillTimer {
    pub(crate) fn new() -> io::Result<Self> {
        let signal = SigevNotify::SigevSignal { signal: Signal::SIGKILL, si_value: 0 };
        let timer = Timer::new(Clock::CLOCK_BOOTTIME, SigEvent::new(signal))?;
        Ok(Self { timer, deadline: None })
    }

    /// Sets the expiry, or disarms the timer with `None`. A time in the past kills at once.
    pub(crate) fn set(&mut self, deadline: Option<Moment>) {
        if deadline == self.deadline {
            return;
        }
        self.deadline = deadline;
        // Zero would disarm the timer.
        let deadline = deadline
            .map_or(Duration::ZERO, |deadline| Duration::from_nanos(deadline.as_nanos().max(1)));
        let expiration = Expiration::OneShot(deadline.into());
        if let Err(error) = self.timer.set(expiration, TimerSetTimeFlags::TFD_TIMER_ABSTIME) {
            // The deadman thread and the front process still enforce the deadline.
            tracing::error!(%error, "cannot set a timer");
        }
    }
}
