//! Detects jumps of the server's wall clock, which decides when leases expire.
//!
//! After a forward jump, leases look expired although they are still valid for their holders. Every
//! response carries the server's time, which, with the local send and receive times, bounds the
//! offset between the two clocks. If the offset changes faster than drift can explain, the server's
//! clock was stepped. A forward step shortens a lease by at most its own size. So a grant is accepted
//! only once the last lease that was not released has been expired for that long, and until then reads
//! report it as held. This lasts until the longest TTL of any candidate has passed since the step.

use core::time::Duration;

use tenure_core::Moment;

/// An offset change of up to 1/`DRIFT_DIVISOR` of the elapsed time, plus `SLACK_MICROS`, counts as
/// drift.
const DRIFT_DIVISOR: i64 = 100;
const SLACK_MICROS: i64 = 2_000;

/// Bounds on how far the server's clock is ahead of ours, in microseconds.
#[derive(Debug, Clone, Copy)]
struct ClockOffset {
    min: i64,
    max: i64,
    measured_at: Moment,
}

/// Watches the server's clock. A forward step starts a *grace period*, in which a lease that looks expired
/// may still be valid for its holder.
///
/// For example, after a step of 10 s, a lease that expired 4 s ago by the server's clock may have 6 s left.
/// It counts as held for those 6 s, or until the grace period ends if that is sooner.
#[derive(Debug, Default)]
pub(crate) struct ClockJumpDetector {
    offset: Option<ClockOffset>,
    /// The end of the grace period: the last forward step plus the longest TTL, by our clock.
    grace_until: Moment,
    /// A forward jump whose grace period is not known yet, because no response had the longest TTL.
    pending_jump_at: Option<Moment>,
    /// The server's time in the last response before the current or next grace period.
    trusted_micros: i64,
    /// An upper bound on the sum of the forward steps since then.
    stepped_micros: i64,
    /// The server's time in the last response.
    server_micros: i64,
}

fn micros(moment: Moment) -> i64 {
    i64::try_from(moment.as_nanos() / 1000).unwrap_or(i64::MAX)
}

impl ClockJumpDetector {
    /// Records the server time from a response. Returns the size of the jump in microseconds, if
    /// there was one. `max_ttl` is zero if the response does not include it.
    pub(crate) fn observe(
        &mut self,
        server_micros: i64,
        sent_at: Moment,
        received_at: Moment,
        max_ttl: Duration,
    ) -> Option<i64> {
        let jump = self.update_offset(server_micros, sent_at, received_at);
        self.server_micros = server_micros;
        if let Some(jumped_at) = self.pending_jump_at.take_if(|_| !max_ttl.is_zero()) {
            self.grace_until = self.grace_until.max(jumped_at + max_ttl);
        }
        if self.pending_jump_at.is_none() && self.grace_until <= received_at {
            (self.trusted_micros, self.stepped_micros) = (server_micros, 0);
        }
        jump
    }

    /// How much longer the holder may rely on a lease that expired at this server time. `None` if it had
    /// already expired before the step.
    pub(crate) fn lease_grace(&self, expires_micros: i64, now: Moment) -> Option<Duration> {
        self.uncertain_for(expires_micros, now).filter(|_| expires_micros > self.trusted_micros)
    }

    /// How much longer it is uncertain whether this server time has really passed, or only seems to have
    /// because the clock was stepped. `None` if it has certainly passed, or outside a grace period.
    pub(crate) fn uncertain_for(&self, server_micros: i64, now: Moment) -> Option<Duration> {
        let age = self.server_micros.saturating_sub(server_micros);
        let micros = u64::try_from(self.stepped_micros.saturating_sub(age)).ok()?;
        Some(self.grace_remaining(now)?.min(Duration::from_micros(micros)))
    }

    /// The earliest server time that may only seem to have passed, because the clock was stepped.
    pub(crate) fn uncertain_from(&self) -> Option<i64> {
        (self.stepped_micros > 0).then(|| self.server_micros.saturating_sub(self.stepped_micros))
    }

    /// Adds a sample. The server read its clock between `sent_at` and `received_at`, which gives a range
    /// for the offset. If that range misses the previous one by more than the drift, the clock was stepped.
    /// Returns the minimum size of that step, which is negative if it went backwards.
    fn update_offset(
        &mut self,
        server_micros: i64,
        sent_at: Moment,
        received_at: Moment,
    ) -> Option<i64> {
        let sample = ClockOffset {
            min: server_micros.saturating_sub(micros(received_at)),
            max: server_micros.saturating_sub(micros(sent_at)),
            measured_at: received_at,
        };
        let Some(previous) = self.offset else {
            self.offset = Some(sample);
            return None;
        };
        let elapsed =
            i64::try_from(received_at.since(previous.measured_at).as_micros()).unwrap_or(i64::MAX);
        let drift = elapsed / DRIFT_DIVISOR + SLACK_MICROS;
        let forward = sample.min.saturating_sub(previous.max.saturating_add(drift));
        let backward = previous.min.saturating_sub(sample.max.saturating_add(drift));
        if forward > 0 || backward > 0 {
            self.offset = Some(sample);
            if forward > 0 {
                self.pending_jump_at = Some(received_at);
                let max_step = sample.max.saturating_sub(previous.min).saturating_add(drift);
                self.stepped_micros = self.stepped_micros.saturating_add(max_step);
                return Some(forward);
            }
            return Some(-backward);
        }
        // Intersect with the previous bounds, widened by the drift since then.
        let min = sample.min.max(previous.min.saturating_sub(drift));
        let max = sample.max.min(previous.max.saturating_add(drift));
        let measured_at = received_at.max(previous.measured_at);
        self.offset = Some(ClockOffset { min: min.min(max), max, measured_at });
        None
    }

    /// How much longer a lease from before the last forward jump may last.
    fn grace_remaining(&self, now: Moment) -> Option<Duration> {
        let remaining = self.grace_until.since(now);
        (!remaining.is_zero()).then_some(remaining)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(5);

    fn at(millis: u64) -> Moment {
        Moment::from_nanos(millis * 1_000_000)
    }

    /// Simulates a response with a round trip of `rtt` ms from a server whose clock is `offset_ms` ms
    /// ahead.
    fn observe_response(
        detector: &mut ClockJumpDetector,
        sent_at: u64,
        rtt: u64,
        offset_ms: i64,
    ) -> Option<i64> {
        let server_micros = (i64::try_from(sent_at + rtt / 2).unwrap() + offset_ms) * 1000;
        detector.observe(server_micros, at(sent_at), at(sent_at + rtt), LEASE)
    }

    #[test]
    fn slow_responses_and_drift_are_not_jumps() {
        let mut detector = ClockJumpDetector::default();
        assert_eq!(observe_response(&mut detector, 0, 10, 7_000_000), None);
        assert_eq!(observe_response(&mut detector, 100, 2_000, 7_000_000), None);
        assert_eq!(observe_response(&mut detector, 3_000, 2, 7_000_002), None);
        // Half a percent in a hundred seconds.
        assert_eq!(observe_response(&mut detector, 103_000, 2, 7_000_502), None);
        assert_eq!(detector.grace_remaining(at(103_002)), None);
    }

    #[test]
    fn forward_jump_starts_a_grace_period() {
        let mut detector = ClockJumpDetector::default();
        observe_response(&mut detector, 0, 2, 0);
        observe_response(&mut detector, 1_000, 2, 0);
        let jump = observe_response(&mut detector, 2_000, 2, 1_000).unwrap();
        assert!((970_000..=1_000_000).contains(&jump), "{jump}");
        assert_eq!(detector.grace_remaining(at(2_002)), Some(LEASE));
        assert_eq!(observe_response(&mut detector, 3_000, 2, 1_000), None, "reported once");
        assert_eq!(detector.grace_remaining(at(7_001)), Some(Duration::from_millis(1)));
        assert_eq!(detector.grace_remaining(at(7_002)), None);
    }

    #[test]
    fn grace_period_starts_at_the_heartbeat_that_saw_the_jump() {
        let mut detector = ClockJumpDetector::default();
        observe_response(&mut detector, 1_000, 0, 0);
        assert!(detector.observe(62_000_000, at(2_000), at(2_000), Duration::ZERO).is_some());
        observe_response(&mut detector, 3_000, 0, 60_000);
        assert_eq!(detector.lease_grace(9_000_000, at(3_000)), Some(Duration::from_secs(4)));
        assert_eq!(detector.lease_grace(500_000, at(3_000)), None, "it expired before the jump");
        assert_eq!(detector.lease_grace(9_000_000, at(7_000)), None);
    }

    #[test]
    fn grant_waits_for_the_upper_bounds_of_all_steps() {
        let mut detector = ClockJumpDetector::default();
        observe_response(&mut detector, 0, 2, 0);
        // The slow responses hide how large the steps of 300 ms are.
        observe_response(&mut detector, 1_000, 200, 300).unwrap();
        observe_response(&mut detector, 1_200, 200, 600).unwrap();
        let granted_at = 1_900_000;
        observe_response(&mut detector, 1_899, 0, 600);
        assert!(detector.uncertain_for(granted_at, at(1_899)).is_some());
        observe_response(&mut detector, 2_300, 0, 600);
        assert_eq!(detector.uncertain_for(granted_at, at(2_300)), None);
        assert!(detector.uncertain_for(2_900_000, at(2_300)).is_some(), "a later grant waits too");
    }

    #[test]
    fn backward_jump_is_detected_without_a_grace_period() {
        let mut detector = ClockJumpDetector::default();
        observe_response(&mut detector, 0, 2, 60_000);
        assert!(
            observe_response(&mut detector, 1_000, 2, 0).is_some_and(|jump| jump < -59_000_000)
        );
        assert_eq!(detector.grace_remaining(at(1_002)), None);
        assert_eq!(observe_response(&mut detector, 2_000, 2, 0), None);
    }
}
