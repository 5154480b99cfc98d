//! When slots of time begin: days and hours as the clocks on the wall of some place have them.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp, civil, tz::TimeZone};
use tenure_command::output::time;
use tenure_core::WallTime;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// A place with clocks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Zone {
    clocks: TimeZone,
    /// What `TZ` says, if that is not known here.
    unknown: Option<String>,
}

impl From<TimeZone> for Zone {
    fn from(clocks: TimeZone) -> Self {
        Self { clocks, unknown: None }
    }
}

impl Zone {
    /// By its name: `Europe/Berlin`, `UTC`.
    pub(crate) fn named(name: &str) -> Result<Self, String> {
        if is_utc(name) {
            return Ok(TimeZone::UTC.into());
        }
        TimeZone::get(name).map(Self::from).map_err(|_| {
            format!(
                "this machine has no time zone {name:?}: give one like Europe/Berlin or UTC; the names \
                 come with the package tzdata"
            )
        })
    }

    /// The one of this process: `TZ`, else that of the machine. What is not known counts as UTC, as
    /// for every other program.
    pub(crate) fn here() -> Self {
        match TimeZone::try_system() {
            Ok(clocks) => clocks.into(),
            Err(_) => {
                let unknown = std::env::var("TZ").ok().filter(|name| !is_utc(name));
                Self { clocks: TimeZone::UTC, unknown }
            }
        }
    }

    /// The name of a time zone that was meant, and for which this one stands in.
    pub(crate) fn unknown(&self) -> Option<&str> {
        self.unknown.as_deref()
    }

    /// When the slot of this length began in which a moment lies. Days and weeks begin at midnight,
    /// weeks on Thursdays, as 1970 did; what divides a day is counted from midnight.
    pub(crate) fn begin(&self, length: Duration, at: WallTime) -> WallTime {
        let (seconds, now) = (length.as_secs(), stamp(at));
        if length.subsec_nanos() != 0
            || seconds <= HOUR
            || (seconds % DAY != 0 && !DAY.is_multiple_of(seconds))
        {
            // An hour that comes twice in autumn is two hours.
            let local = if seconds <= HOUR { self.clocks.to_offset(now).seconds() } else { 0 };
            let (local, length) = (i64::from(local) * 1_000_000, micros(length).max(1));
            let begun = (now.as_microsecond() + local).div_euclid(length) * length;
            return wall(begun - local);
        }
        let shown = self.clocks.to_datetime(now);
        let begun = if seconds % DAY == 0 {
            let epoch = civil::date(1970, 1, 1);
            let days = shown.date().duration_since(epoch).as_hours() / 24;
            let whole = i64::try_from(seconds / DAY).unwrap_or(i64::MAX);
            let days = days.div_euclid(whole) * whole;
            epoch.checked_add(SignedDuration::from_hours(days * 24)).map(|date| date.at(0, 0, 0, 0))
        } else {
            let midnight = shown.date().at(0, 0, 0, 0);
            let passed = shown.duration_since(midnight).as_secs();
            let length = i64::try_from(seconds).unwrap_or(i64::MAX);
            midnight.checked_add(SignedDuration::from_secs(passed / length * length))
        };
        // A time that the clocks skip in spring is the first one after it.
        let begun = begun.and_then(|begun| self.clocks.to_ambiguous_timestamp(begun).compatible());
        begun.map_or(at, |begun| wall(begun.as_microsecond()).min(at))
    }

    /// A moment as the clocks of this zone show it, as much of it as `format` says.
    pub(crate) fn write(&self, at: WallTime, format: &str) -> String {
        stamp(at).to_zoned(self.clocks.clone()).strftime(format).to_string()
    }

    /// A moment as the clocks there show it.
    pub(crate) fn show(&self, at: WallTime) -> String {
        let moment = stamp(at);
        if self.clocks.to_offset(moment).seconds() == 0 {
            return time::rfc3339(at);
        }
        self.write(at, "%Y-%m-%dT%H:%M:%S%.3f%:z")
    }
}

/// Known also without the package that has the names.
fn is_utc(name: &str) -> bool {
    let name = name.trim_start_matches(':').trim_start_matches("Etc/");
    ["UTC", "UCT", "GMT", "Zulu", "Universal"].iter().any(|utc| name.eq_ignore_ascii_case(utc))
}

fn micros(length: Duration) -> i64 {
    i64::try_from(length.as_micros()).unwrap_or(i64::MAX)
}

fn stamp(at: WallTime) -> Timestamp {
    let micros = i64::try_from(at.as_micros()).unwrap_or(i64::MAX);
    Timestamp::from_microsecond(micros).unwrap_or(Timestamp::MAX)
}

fn wall(micros: i64) -> WallTime {
    WallTime::from_micros(u64::try_from(micros).unwrap_or(0))
}

/// A moment that was written down.
pub(crate) fn read(text: &str) -> Option<WallTime> {
    text.parse::<Timestamp>().ok().map(|at| wall(at.as_microsecond()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Berlin, without the package that has its name.
    pub(crate) fn berlin() -> Zone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap().into()
    }

    pub(crate) fn at(text: &str) -> WallTime {
        read(text).unwrap()
    }

    #[track_caller]
    fn begins(zone: &Zone, hours: u64, moment: &str, expected: &str) {
        let begun = zone.begin(Duration::from_secs(hours * HOUR), at(moment));
        assert_eq!(zone.show(begun), expected, "{hours} h, {moment}");
    }

    #[test]
    fn days_are_those_of_the_place_over_both_changes_of_the_clock() {
        let berlin = berlin();
        // The nights around the change in spring, half past one by the clock on the wall.
        for (moment, day) in [
            ("2027-03-27T00:30:00Z", "2027-03-27T00:00:00.000+01:00"),
            ("2027-03-28T00:30:00Z", "2027-03-28T00:00:00.000+01:00"),
            ("2027-03-28T23:30:00Z", "2027-03-29T00:00:00.000+02:00"),
            // And in autumn.
            ("2027-10-30T23:30:00Z", "2027-10-31T00:00:00.000+02:00"),
            ("2027-10-31T22:59:59Z", "2027-10-31T00:00:00.000+02:00"),
            ("2027-10-31T23:00:00Z", "2027-11-01T00:00:00.000+01:00"),
        ] {
            begins(&berlin, 24, moment, day);
        }
        begins(&berlin, 7 * 24, "2026-12-16T22:59:59Z", "2026-12-10T00:00:00.000+01:00");
        begins(&berlin, 7 * 24, "2026-12-16T23:00:00Z", "2026-12-17T00:00:00.000+01:00");
    }

    #[test]
    fn hours_go_on_while_the_clock_is_changed() {
        let berlin = berlin();
        for (moment, hour) in [
            ("2027-03-28T00:59:59Z", "2027-03-28T01:00:00.000+01:00"),
            ("2027-03-28T01:30:00Z", "2027-03-28T03:00:00.000+02:00"),
            ("2027-10-31T00:30:00Z", "2027-10-31T02:00:00.000+02:00"),
            ("2027-10-31T01:30:00Z", "2027-10-31T02:00:00.000+01:00"),
        ] {
            begins(&berlin, 1, moment, hour);
        }
        begins(&berlin, 6, "2027-10-31T03:30:00Z", "2027-10-31T00:00:00.000+02:00");
        begins(&berlin, 6, "2027-10-31T05:00:00Z", "2027-10-31T06:00:00.000+01:00");
        begins(&berlin, 2, "2027-03-28T01:10:00Z", "2027-03-28T03:00:00.000+02:00");
    }

    #[test]
    fn in_utc_everything_is_as_it_was() {
        let utc = Zone::named("UTC").unwrap();
        for hours in [1, 2, 5, 6, 24, 36, 7 * 24] {
            for moment in ["2026-12-17T21:36:14Z", "2027-03-28T01:00:00Z"] {
                let length = hours * HOUR * 1_000_000;
                let floor = WallTime::from_micros(at(moment).as_micros() / length * length);
                begins(&utc, hours, moment, &time::rfc3339(floor));
            }
        }
        // Containers that lack all names have these in TZ, and that is no reason to warn.
        assert!(["UTC", "Etc/UTC", ":UTC", "GMT"].into_iter().all(is_utc));
        assert!(Zone::named("Europe/Nowhere").unwrap_err().contains("Europe/Berlin"));
    }
}
