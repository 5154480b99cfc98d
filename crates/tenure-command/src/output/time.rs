//! Times and durations as text.

use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;
use tenure_core::{Span, WallTime};
pub use tenure_serve::json::{millis, rfc3339};

/// Rounds down to milliseconds.
pub fn whole_millis(length: Duration) -> Duration {
    Duration::from_millis(u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}

/// The timestamp of an output line: wall time, and a monotonic time that is comparable across
/// processes on one host.
#[derive(Debug, Serialize)]
pub struct LineTimestamp {
    /// Wall time.
    pub at: String,
    /// CLOCK_MONOTONIC in nanoseconds.
    mono_ns: u64,
}

impl LineTimestamp {
    /// The current time.
    pub fn now() -> Self {
        let at = tenure_quorum::clock::wall_time();
        let mono_ns = tenure_quorum::clock::monotonic_nanos();
        Self { at: rfc3339(at), mono_ns }
    }
}

/// Formats the UTC time of day, with the date if it is 12 hours or more in the past.
pub fn format_utc(at: WallTime, now: WallTime) -> String {
    let format =
        if now.since(at) < Duration::from_hours(12) { "%H:%M:%SZ" } else { "%F %H:%M:%SZ" };
    to_timestamp(at).strftime(format).to_string()
}

/// Extracts the time of day, with milliseconds, from the output of [`rfc3339`].
pub fn time_of_day(at: &str) -> &str {
    at.get(11..23).unwrap_or(at)
}

fn to_timestamp(at: WallTime) -> Timestamp {
    let micros = i64::try_from(at.as_micros()).unwrap_or(i64::MAX);
    Timestamp::from_microsecond(micros).unwrap_or(Timestamp::MAX)
}

/// Formats a duration for humans.
pub fn span(length: Duration) -> String {
    Span(length).to_string()
}

/// Like [`span`], for the fractional milliseconds used in JSON.
pub fn span_of_millis(millis: f64) -> String {
    span(Duration::try_from_secs_f64(millis / 1e3).unwrap_or_default())
}

/// Converts a duration to fractional milliseconds.
#[allow(clippy::cast_precision_loss)] // microseconds of a measurement fit
pub fn precise_millis(length: Duration) -> f64 {
    length.as_micros() as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_utc_with_milliseconds() {
        let at = WallTime::from_micros(1_795_240_990_214_567);
        assert_eq!(rfc3339(at), "2026-11-21T06:03:10.214Z");
        let later = WallTime::from_micros(at.as_micros() + 1_000_000);
        assert_eq!(format_utc(at, later), "06:03:10Z");
        let much_later = WallTime::from_micros(at.as_micros() + 86_400_000_000);
        assert_eq!(format_utc(at, much_later), "2026-11-21 06:03:10Z");
        assert_eq!(rfc3339(WallTime::from_micros(0)), "1970-01-01T00:00:00.000Z");
        assert!(rfc3339(WallTime::from_micros(u64::MAX)).starts_with("9999"));
    }

    #[test]
    fn measurements_are_truncated() {
        assert_eq!(precise_millis(Duration::from_nanos(2_345_678)), 2.345);
        assert_eq!(span_of_millis(4236.4), "4.2 s");
    }
}
