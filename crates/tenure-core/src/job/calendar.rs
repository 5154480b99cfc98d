//! Computes the start of a period in a time zone.

use alloc::string::{String, ToString};
use core::time::Duration;

use jiff::{SignedDuration, Timestamp, civil, tz::TimeZone};

use crate::WallTime;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The periods of a time zone. The caller looks the zone up, because that reads files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Calendar {
    pub(super) tz: TimeZone,
    /// Nobody has named the zone, so another machine may take another one.
    pub(super) is_from_machine: bool,
}

impl From<TimeZone> for Calendar {
    fn from(tz: TimeZone) -> Self {
        Self { tz, is_from_machine: false }
    }
}

impl Calendar {
    /// The calendar of UTC.
    pub const UTC: Self = Self { tz: TimeZone::UTC, is_from_machine: false };

    /// The calendar of a zone that was taken from the machine.
    #[must_use]
    pub fn of_machine(tz: TimeZone) -> Self {
        Self { tz, is_from_machine: true }
    }

    /// Whether periods of this length begin at fixed times of day.
    pub(super) fn follows_local_time(length: Duration) -> bool {
        let seconds = length.as_secs();
        length.subsec_nanos() == 0
            && seconds > HOUR
            && (seconds.is_multiple_of(DAY) || DAY.is_multiple_of(seconds))
    }

    /// When this zone's clocks show the local time of a [formatted](Self::to_rfc3339) time. `None` if that
    /// time has this zone's offset.
    pub(super) fn same_local_time(&self, text: &str) -> Option<WallTime> {
        let local: civil::DateTime = text.get(.."2026-12-24T03:00:00.000".len())?.parse().ok()?;
        let has_own_offset = self.tz.to_datetime(text.parse().ok()?) == local;
        let at = self.tz.to_timestamp(local).ok().filter(|_| !has_own_offset)?;
        Some(to_wall_time(at.as_microsecond()))
    }

    /// The start of the period of this length that contains `at`. Days and weeks start at midnight,
    /// and weeks on Thursday, like the epoch. Periods that divide a day count from midnight.
    pub(super) fn period_start(&self, length: Duration, at: WallTime) -> WallTime {
        let seconds = length.as_secs();
        let now = to_timestamp(at);
        if !Self::follows_local_time(length) {
            // These periods count elapsed time from the epoch, so the hour that DST repeats is two periods.
            // The others, below, follow the local date and time.
            let utc_offset = if seconds <= HOUR { self.tz.to_offset(now).seconds() } else { 0 };
            let utc_offset = i64::from(utc_offset) * 1_000_000;
            let length = micros(length).max(1);
            let start = (now.as_microsecond() + utc_offset).div_euclid(length) * length;
            return to_wall_time(start - utc_offset);
        }
        let datetime = self.tz.to_datetime(now);
        let start = if seconds.is_multiple_of(DAY) {
            let epoch = civil::date(1970, 1, 1);
            let days = datetime.date().duration_since(epoch).as_hours() / 24;
            let period_days = i64::try_from(seconds / DAY).unwrap_or(i64::MAX);
            let days = days.div_euclid(period_days) * period_days;
            epoch.checked_add(SignedDuration::from_hours(days * 24)).map(|date| date.at(0, 0, 0, 0))
        } else {
            let midnight = datetime.date().at(0, 0, 0, 0);
            let elapsed = datetime.duration_since(midnight).as_secs();
            let length = i64::try_from(seconds).unwrap_or(i64::MAX);
            midnight.checked_add(SignedDuration::from_secs(elapsed / length * length))
        };
        // A time that DST skips maps to the first one after the gap.
        let start = start.and_then(|start| self.tz.to_ambiguous_timestamp(start).compatible());
        start.map_or(at, |start| to_wall_time(start.as_microsecond()).min(at))
    }

    /// The start of the period after the one that contains `at`.
    pub(super) fn period_end(&self, length: Duration, at: WallTime) -> WallTime {
        let is_later = |micros| self.period_start(length, WallTime::from_micros(micros)) > at;
        let end = self.period_start(length, at).after(length);
        if is_later(end.as_micros()) && !is_later(end.as_micros() - 1) {
            return end;
        }
        // The clocks change during this period, so find its end by binary search.
        let mut earlier = at.as_micros();
        let mut later = at.after(length).after(Duration::from_secs(DAY)).as_micros();
        while later - earlier > 1 {
            let middle = earlier.midpoint(later);
            *if is_later(middle) { &mut later } else { &mut earlier } = middle;
        }
        WallTime::from_micros(later)
    }

    /// Formats a time in this zone with a strftime pattern.
    pub(super) fn format(&self, at: WallTime, format: &str) -> String {
        to_timestamp(at).to_zoned(self.tz.clone()).strftime(format).to_string()
    }

    /// Formats a time as RFC 3339 with this zone's offset.
    pub(super) fn to_rfc3339(&self, at: WallTime) -> String {
        let moment = to_timestamp(at);
        if self.tz.to_offset(moment).seconds() == 0 {
            return utc_rfc3339(at);
        }
        self.format(at, "%Y-%m-%dT%H:%M:%S%.3f%:z")
    }

    /// Parses a date or a time. One without an offset is in this zone.
    pub(super) fn parse(&self, text: &str) -> Option<WallTime> {
        parse(text).or_else(|| {
            let at = self.tz.to_timestamp(text.parse().ok()?).ok()?;
            Some(to_wall_time(at.as_microsecond()))
        })
    }
}

/// Formats a time as slot records have it.
pub(super) fn utc_rfc3339(at: WallTime) -> String {
    to_timestamp(at).strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string()
}

fn micros(length: Duration) -> i64 {
    i64::try_from(length.as_micros()).unwrap_or(i64::MAX)
}

fn to_timestamp(at: WallTime) -> Timestamp {
    let micros = i64::try_from(at.as_micros()).unwrap_or(i64::MAX);
    Timestamp::from_microsecond(micros).unwrap_or(Timestamp::MAX)
}

pub(super) fn to_wall_time(micros: i64) -> WallTime {
    WallTime::from_micros(u64::try_from(micros).unwrap_or(0))
}

/// Parses a recorded timestamp.
pub(super) fn parse(text: &str) -> Option<WallTime> {
    text.parse::<Timestamp>().ok().map(|at| to_wall_time(at.as_microsecond()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Berlin's zone, without needing `tzdata`.
    pub(crate) fn berlin() -> Calendar {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap().into()
    }

    pub(crate) fn at(text: &str) -> WallTime {
        parse(text).unwrap()
    }

    #[track_caller]
    fn assert_period_start(zone: &Calendar, hours: u64, moment: &str, expected: &str) {
        let start = zone.period_start(Duration::from_secs(hours * HOUR), at(moment));
        assert_eq!(zone.to_rfc3339(start), expected, "{hours} h, {moment}");
    }

    #[test]
    fn days_follow_local_time_across_dst_changes() {
        let berlin = berlin();
        // 01:30 local time on the nights around the spring change.
        for (moment, day) in [
            ("2027-03-27T00:30:00Z", "2027-03-27T00:00:00.000+01:00"),
            ("2027-03-28T00:30:00Z", "2027-03-28T00:00:00.000+01:00"),
            ("2027-03-28T23:30:00Z", "2027-03-29T00:00:00.000+02:00"),
            // And in autumn.
            ("2027-10-30T23:30:00Z", "2027-10-31T00:00:00.000+02:00"),
            ("2027-10-31T22:59:59Z", "2027-10-31T00:00:00.000+02:00"),
            ("2027-10-31T23:00:00Z", "2027-11-01T00:00:00.000+01:00"),
        ] {
            assert_period_start(&berlin, 24, moment, day);
        }
        assert_period_start(
            &berlin,
            7 * 24,
            "2026-12-16T22:59:59Z",
            "2026-12-10T00:00:00.000+01:00",
        );
        assert_period_start(
            &berlin,
            7 * 24,
            "2026-12-16T23:00:00Z",
            "2026-12-17T00:00:00.000+01:00",
        );
    }

    #[test]
    fn hours_stay_contiguous_across_dst_changes() {
        let berlin = berlin();
        for (moment, hour) in [
            ("2027-03-28T00:59:59Z", "2027-03-28T01:00:00.000+01:00"),
            ("2027-03-28T01:30:00Z", "2027-03-28T03:00:00.000+02:00"),
            ("2027-10-31T00:30:00Z", "2027-10-31T02:00:00.000+02:00"),
            ("2027-10-31T01:30:00Z", "2027-10-31T02:00:00.000+01:00"),
        ] {
            assert_period_start(&berlin, 1, moment, hour);
        }
        assert_period_start(&berlin, 6, "2027-10-31T03:30:00Z", "2027-10-31T00:00:00.000+02:00");
        assert_period_start(&berlin, 6, "2027-10-31T05:00:00Z", "2027-10-31T06:00:00.000+01:00");
        assert_period_start(&berlin, 2, "2027-03-28T01:10:00Z", "2027-03-28T03:00:00.000+02:00");
    }

    #[test]
    fn utc_periods_align_with_the_epoch() {
        let utc = Calendar::UTC;
        for hours in [1, 2, 5, 6, 24, 36, 7 * 24] {
            for moment in ["2026-12-17T21:36:14Z", "2027-03-28T01:00:00Z"] {
                let length = hours * HOUR * 1_000_000;
                let floor = WallTime::from_micros(at(moment).as_micros() / length * length);
                assert_period_start(&utc, hours, moment, &utc_rfc3339(floor));
            }
        }
    }
}
