//! Polls for changes that send no event: renewals, overdue renewals and clock jumps.

use std::time::Duration;

use tenure_command::output::time;
use tenure_core::{
    Moment, Token, WallTime,
    timing::{RenewalMode, Ttl},
};
use tenure_quorum::clock;

use crate::{budget::Budget, report::Event, store::SharedLease};

/// Smaller wall clock changes are normal corrections.
const MAX_SLEW: Duration = Duration::from_millis(500);
/// Smaller differences between clocks come from reading them at different times.
const MAX_READ_SKEW: Duration = Duration::from_millis(50);

/// Polls the lease and the clocks each time the supervisor wakes.
#[derive(Debug)]
pub(crate) struct LeaseWatch {
    /// The TTL to assume while no lease is held.
    default_ttl: Ttl,
    has_controls: bool,
    report_renewals: bool,
    renewals: Renewals,
    clocks: Clocks,
}

impl LeaseWatch {
    pub(crate) fn new(budget: &Budget, report_renewals: bool, is_logged: bool) -> Self {
        Self {
            default_ttl: budget.ttl,
            has_controls: budget.has_controls,
            report_renewals,
            renewals: Renewals {
                mode: budget.renewal_mode,
                recovery_time: budget.recovery_time,
                is_logged,
                ..Renewals::default()
            },
            clocks: Clocks::default(),
        }
    }

    /// Returns the events to report since the last poll.
    pub(crate) fn poll(&mut self, lease: &SharedLease, token: Option<Token>) -> Vec<Event> {
        let now = clock::moment();
        let deadline = lease.deadline();
        let ttl = lease.ttl().and_then(|ttl| Ttl::new(ttl).ok()).unwrap_or(self.default_ttl);
        let ttl = ttl.for_intervals(self.has_controls);
        let remaining_ms = deadline.map_or(0, |at| time::millis(at.since(now)));
        let renewal = match (self.renewals.poll(deadline, ttl, now), token) {
            (Some(Renewal::Acknowledged), Some(token)) if self.report_renewals => {
                Some(Event::Renewed { token, remaining_ms })
            }
            (Some(Renewal::Overdue), Some(token)) => {
                Some(Event::RenewFailed { token, remaining_ms })
            }
            _ => None,
        };
        let monotonic_time = Moment::from_nanos(clock::monotonic_nanos());
        let jump = self.clocks.poll(ClockReading {
            boot_time: now,
            monotonic_time,
            wall_time: clock::wall_time(),
        });
        let jump = jump.map(|ClockJump { suspended_for, wall_ms }| Event::ClockJump {
            suspended_ms: time::millis(suspended_for),
            wall_ms,
        });
        renewal.into_iter().chain(jump).collect()
    }
}

/// The result of polling the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Renewal {
    /// A renewal was acknowledged.
    Acknowledged,
    /// The next renewal is overdue.
    Overdue,
}

/// The renewals of one tenure.
#[derive(Debug, Default)]
struct Renewals {
    mode: RenewalMode,
    /// How long the store may take to confirm a renewal when none is in flight.
    recovery_time: Duration,
    deadline: Option<Moment>,
    was_renewed: bool,
    /// When the deadline was last seen to advance.
    extended_at: Moment,
    overdue_reported: bool,
    /// False with `--json`.
    is_logged: bool,
}

impl Renewals {
    /// Compares the lease deadline with the previous one. It counts as renewed if it has advanced by more
    /// than a quarter of the renewal interval.
    fn poll(&mut self, deadline: Option<Moment>, ttl: Ttl, now: Moment) -> Option<Renewal> {
        let interval = self.mode.interval(ttl);
        match (self.deadline, deadline) {
            (Some(previous), Some(deadline)) if deadline > previous + interval / 4 => {
                (self.deadline, self.extended_at) = (Some(deadline), now);
                self.was_renewed = true;
                if std::mem::take(&mut self.overdue_reported) && self.is_logged {
                    tracing::warn!("lease renewal succeeded again");
                }
                Some(Renewal::Acknowledged)
            }
            (Some(_), Some(_)) => {
                // A renewal is due after one interval and a round trip. Allow half an interval more, because
                // renewals are noticed only by polling.
                let mut timeout = interval + interval / 2 + Budget::round_trip(ttl);
                // A ZooKeeper ensemble confirms each renewal 3/4 of a tick late, and a lease lasts at least two
                // ticks. Renewals overlap, so only the first one is noticeably late.
                if !self.was_renewed {
                    timeout += self.recovery_time.min(ttl.get() * 3 / 8);
                }
                let overdue = !self.overdue_reported && now >= self.extended_at + timeout;
                self.overdue_reported |= overdue;
                overdue.then_some(Renewal::Overdue)
            }
            (_, deadline) => {
                (self.deadline, self.extended_at, self.overdue_reported) = (deadline, now, false);
                self.was_renewed = false;
                None
            }
        }
    }
}

/// One reading of `CLOCK_BOOTTIME`, `CLOCK_MONOTONIC` and the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ClockReading {
    boot_time: Moment,
    monotonic_time: Moment,
    wall_time: WallTime,
}

/// A jump between two readings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ClockJump {
    suspended_for: Duration,
    /// The wall clock's step in milliseconds; negative if the clock was set back.
    wall_ms: i64,
}

/// Detects jumps by comparing the clocks with their previous reading.
#[derive(Debug, Default)]
struct Clocks(Option<ClockReading>);

impl Clocks {
    fn poll(&mut self, reading: ClockReading) -> Option<ClockJump> {
        let previous = self.0.replace(reading)?;
        let elapsed = reading.boot_time.since(previous.boot_time);
        let suspended_for =
            elapsed.saturating_sub(reading.monotonic_time.since(previous.monotonic_time));
        let micros = |wall_time: WallTime| i64::try_from(wall_time.as_micros()).unwrap_or(i64::MAX);
        let elapsed_us = i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX);
        let wall_ms = (micros(reading.wall_time) - micros(previous.wall_time) - elapsed_us) / 1000;
        let was_stepped = wall_ms.unsigned_abs() > u64::try_from(MAX_SLEW.as_millis()).unwrap_or(0);
        let was_suspended = suspended_for > MAX_READ_SKEW;
        (was_suspended || was_stepped).then_some(ClockJump {
            suspended_for: if was_suspended { suspended_for } else { Duration::ZERO },
            wall_ms: if was_stepped { wall_ms } else { 0 },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_nanos(millis * 1_000_000)
    }

    #[test]
    fn overdue_renewal_is_reported_once() {
        let ttl = Ttl::try_from(1600).unwrap();
        let mut renewals = Renewals::default();
        let mut poll = |deadline, now| renewals.poll(deadline, ttl, at(now));
        assert_eq!(poll(None, 0), None);
        assert_eq!(poll(Some(at(1600)), 10), None);
        assert_eq!(poll(Some(at(2000)), 410), Some(Renewal::Acknowledged));
        assert_eq!(poll(Some(at(2000)), 1000), None);
        assert_eq!(poll(Some(at(2000)), 1100), Some(Renewal::Overdue));
        assert_eq!(poll(Some(at(2000)), 1200), None);
        assert_eq!(poll(Some(at(2800)), 1210), Some(Renewal::Acknowledged));
        assert_eq!(poll(None, 1300), None);
        assert_eq!(poll(Some(at(9000)), 5000), None, "another tenure");
    }

    /// Regression: every election on a ZooKeeper ensemble was followed by the warning.
    #[test]
    fn only_the_first_renewal_may_be_as_late_as_the_store_confirms_it() {
        // In milliseconds: the ttl, the store's recovery time, the confirmations, and the warning.
        for (ttl, recovery_time, confirmed_at, overdue_at) in [
            (8000, 3500, &[2300, 3100, 3900][..], 5500),
            (8000, 3500, &[], 4600),
            (4000, 3500, &[2000], 2950),
            (4000, 3500, &[], 2450),
            (4800, 450, &[500], 1490),
            (4800, 450, &[], 1440),
        ] {
            let recovery_time = Duration::from_millis(recovery_time);
            let mut renewals = Renewals { recovery_time, ..Renewals::default() };
            let lease = Ttl::new(Duration::from_millis(ttl)).unwrap();
            // The second tenure starts afresh.
            for _ in 0..2 {
                let first_warning = (0..ttl).step_by(10).find(|&now| {
                    let renewed_at = confirmed_at.iter().rfind(|&&time| time <= now).unwrap_or(&0);
                    renewals.poll(Some(at(renewed_at + ttl)), lease, at(now))
                        == Some(Renewal::Overdue)
                });
                assert_eq!(first_warning, Some(overdue_at), "{ttl} {confirmed_at:?}");
                renewals.poll(None, lease, at(ttl));
            }
        }
    }

    #[test]
    fn detects_suspend_and_wall_clock_steps() {
        let mut clocks = Clocks::default();
        let mut poll = |boot_time, monotonic_time, wall_time: u64| {
            let wall_time = WallTime::from_micros(wall_time * 1000);
            clocks.poll(ClockReading {
                boot_time: at(boot_time),
                monotonic_time: at(monotonic_time),
                wall_time,
            })
        };
        assert_eq!(poll(100, 100, 50_000), None);
        assert_eq!(poll(200, 200, 50_099), None);
        let suspend_jump = ClockJump { suspended_for: Duration::from_secs(60), wall_ms: 0 };
        assert_eq!(poll(60_300, 300, 110_199), Some(suspend_jump));
        assert_eq!(poll(60_400, 400, 107_000).unwrap().wall_ms, -3299);
        assert_eq!(poll(60_500, 500, 107_101), None);
    }
}
