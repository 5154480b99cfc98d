//! The timer of a node's loop.
//!
//! The runtime's own sorts what is more than 64 ms away again shortly before, and wakes the thread for
//! that: a node at rest, which waits for the next heartbeat, would wake twice as often.

use std::{io, os::fd::OwnedFd, time::Duration};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tenure_core::Moment;
use tokio::io::{Interest, unix::AsyncFd};

use crate::clock;

const SECOND: u64 = 1_000_000_000;
/// The alarm does not ring more often than this, whatever is overdue.
const PAUSE: Duration = Duration::from_millis(1);

/// Rings once for each moment that it is set to.
#[derive(Debug)]
pub(super) struct Alarm {
    timer: AsyncFd<OwnedFd>,
    /// The moment that the alarm is set to, until it rings.
    at: Option<Moment>,
    not_before: Moment,
}

impl Alarm {
    /// Needs a runtime.
    pub(super) fn new() -> io::Result<Self> {
        // The clock of all moments.
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = timerfd_create(TimerfdClockId::Boottime, flags)?;
        // The successor of `with_interest` is `unsafe`, and asks for just what `OwnedFd` promises.
        #[allow(deprecated)]
        let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
        // Zero would turn the timer off.
        Ok(Self { timer, at: None, not_before: Moment::from_nanos(1) })
    }

    /// Lets the alarm ring at this moment, or soon when that has passed, in place of the one
    /// before. An error is why the node must stop.
    pub(super) fn set(&mut self, at: Moment) -> Result<(), String> {
        let at = at.max(self.not_before);
        if self.at == Some(at) {
            return Ok(());
        }
        let nanos = at.as_nanos();
        let it_value = Timespec {
            tv_sec: (nanos / SECOND).cast_signed(),
            tv_nsec: (nanos % SECOND).cast_signed(),
        };
        let when = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::ABSTIME, &when)
            .map_err(|error| format!("the system gives no timer: {error}"))?;
        self.at = Some(at);
        Ok(())
    }

    /// Waits until it rings. Cancel safe. It may ring for an earlier moment that nobody waited for any
    /// more.
    ///
    /// No moment is slept over, although nobody reads the timer. A ring that the runtime knows of stays
    /// with it until it is heard here. One that it does not know of is taken back when another moment is
    /// set, and that one rings at once if it has passed.
    pub(super) async fn rings(&mut self) {
        match self.timer.readable().await {
            Ok(mut ready) => ready.clear_ready(),
            // The runtime ends.
            Err(_) => std::future::pending().await,
        }
        self.at = None;
        self.not_before = clock::moment() + PAUSE;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_rings_at_its_moment_and_never_before() {
        let mut alarm = Alarm::new().unwrap();
        // What has passed, and what has not.
        for wait in [0, 1, 100, 0, 3].map(Duration::from_millis) {
            let at = clock::moment() + wait;
            alarm.set(at).unwrap();
            alarm.rings().await;
            assert!(clock::moment() >= at);
        }
        // What is long overdue.
        alarm.set(Moment::default()).unwrap();
        alarm.rings().await;
    }

    #[tokio::test]
    async fn the_last_moment_counts() {
        let mut alarm = Alarm::new().unwrap();
        let begun = clock::moment();
        alarm.set(begun + Duration::from_hours(1)).unwrap();
        let soon = begun + Duration::from_millis(5);
        alarm.set(soon).unwrap();
        alarm.set(soon).unwrap();
        alarm.rings().await;
        assert!(clock::moment() >= soon);
    }

    /// As in a node's loop: something else happens while it waits, and the next moment is set when the
    /// last one has not come, has passed, or was told to the runtime and not heard.
    #[tokio::test]
    async fn no_moment_is_slept_over_when_something_else_happens() {
        let micros = Duration::from_micros;
        let mut alarm = Alarm::new().unwrap();
        for round in 0..300 {
            alarm.set(clock::moment() + micros(500 * (round % 4))).unwrap();
            tokio::select! {
                biased;
                () = tokio::time::sleep(micros(1000 * (round % 3))) => {}
                () = alarm.rings(), if round % 2 == 0 => {}
            }
            // The node's thread is busy, and its runtime sees nothing.
            std::thread::sleep(micros(400 * (round % 5)));
            let at = clock::moment() + micros(300 * (round % 7));
            let rings = async {
                loop {
                    alarm.set(at).unwrap();
                    alarm.rings().await;
                    if clock::moment() >= at {
                        break;
                    }
                }
            };
            tokio::time::timeout(Duration::from_secs(10), rings).await.expect("it rings");
        }
    }
}
