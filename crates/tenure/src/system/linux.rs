//! Linux's own clock and timer, which go on while the machine is suspended.

use core::time::Duration;
use std::{io, os::fd::OwnedFd};

use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
    timerfd_create, timerfd_settime,
};
use tenure_core::Moment;
use tokio::io::{Interest, unix::AsyncFd};

/// The moment by `CLOCK_BOOTTIME`, which goes on while the machine is suspended; the standard
/// library's `Instant` does not.
pub(crate) fn moment() -> Moment {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Moment::from_nanos(seconds * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0))
}

/// A descriptor whose news can be waited for. Needs a runtime.
///
/// The constructor is deprecated because a type could close its descriptor behind the runtime's
/// back; its successor is `unsafe` and asks for just what `OwnedFd` promises.
#[allow(deprecated)]
pub(crate) fn register(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(fd, Interest::READABLE)
}

/// An alarm does not ring more often than this, whatever is overdue.
const PAUSE: Duration = Duration::from_millis(1);

/// The timer of a thread that keeps leases.
///
/// The runtime's own stand still while the machine is suspended, though leases run on. And they wake the
/// thread twice for what is more than 64 ms away.
#[derive(Debug)]
pub(crate) struct Alarm {
    /// None in a sandbox whose kernel has no such timers.
    timer: Option<AsyncFd<OwnedFd>>,
    /// The moment that the timer is set to, until it rings.
    at: Option<Moment>,
    not_before: Moment,
}

impl Alarm {
    /// Needs a runtime.
    pub(crate) fn new() -> Self {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = timerfd_create(TimerfdClockId::Boottime, flags).map_err(io::Error::from);
        let timer = timer.and_then(register);
        let timer = timer.inspect_err(|error| tracing::debug!(%error, "the runtime's timers do"));
        // Zero would turn it off.
        Self { timer: timer.ok(), at: None, not_before: Moment::from_nanos(1) }
    }

    /// Waits until this moment, or for ever. Cancel safe. It may ring earlier, for a moment that was waited for
    /// before.
    pub(crate) async fn rings(&mut self, at: Option<Moment>) {
        let Some(at) = at.map(|at| at.max(self.not_before)) else {
            return core::future::pending().await;
        };
        match &self.timer {
            Some(timer) if self.at == Some(at) || set(timer, at).is_ok() => {
                self.at = Some(at);
                match timer.readable().await {
                    // Nothing is read: each ring is told anew.
                    Ok(mut ready) => ready.clear_ready(),
                    // The runtime ends.
                    Err(_) => core::future::pending().await,
                }
                self.at = None;
            }
            _ => tokio::time::sleep(at.since(moment())).await,
        }
        self.not_before = moment() + PAUSE;
    }
}

fn set(timer: &AsyncFd<OwnedFd>, at: Moment) -> io::Result<()> {
    let nanos = at.as_nanos();
    let it_value = Timespec {
        tv_sec: (nanos / 1_000_000_000).cast_signed(),
        tv_nsec: (nanos % 1_000_000_000).cast_signed(),
    };
    let when = Itimerspec { it_interval: Timespec::default(), it_value };
    timerfd_settime(timer.get_ref(), TimerfdTimerFlags::ABSTIME, &when)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_alarm_rings_whatever_was_waited_for_before() {
        for mut alarm in [Alarm::new(), Alarm { timer: None, ..Alarm::new() }] {
            for before in [0, 1, 2, 3_600_000].map(Duration::from_millis) {
                let before = Some(moment() + before);
                let _ = tokio::time::timeout(Duration::from_millis(1), alarm.rings(before)).await;
                let at = moment() + Duration::from_millis(3);
                while moment() < at {
                    alarm.rings(Some(at)).await;
                }
            }
        }
    }
}
