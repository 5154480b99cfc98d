//! Looks up time zones.

use jiff::tz::TimeZone;
use tenure_core::job::Calendar;

/// A time zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Zone {
    calendar: Calendar,
    /// The value of `TZ`, if that zone is unknown on this host.
    unknown_name: Option<String>,
}

impl From<TimeZone> for Zone {
    fn from(tz: TimeZone) -> Self {
        Self { calendar: tz.into(), unknown_name: None }
    }
}

impl Zone {
    /// Looks up a zone by name, such as `Europe/Berlin` or `UTC`.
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

    /// The zone from `TZ`, or else the system's. An unknown zone means UTC, as in other programs.
    pub(crate) fn system() -> Self {
        match TimeZone::try_system() {
            Ok(tz) => Self { calendar: Calendar::of_machine(tz), unknown_name: None },
            Err(_) => {
                let unknown_name = std::env::var("TZ").ok().filter(|name| !is_utc(name));
                Self { calendar: Calendar::of_machine(TimeZone::UTC), unknown_name }
            }
        }
    }

    /// The zone of a schedule: the named one, or else the system's, which must be known.
    pub(crate) fn for_schedule(name: Option<&str>) -> Result<Calendar, String> {
        let system = Self::system();
        let zone =
            name.or(system.unknown_name()).map(|name| Self::named(name.trim())).transpose()?;
        Ok(zone.unwrap_or(system).calendar())
    }

    /// The name in `TZ`, if that zone is unknown and this zone is the UTC fallback.
    pub(crate) fn unknown_name(&self) -> Option<&str> {
        self.unknown_name.as_deref()
    }

    pub(crate) fn calendar(&self) -> Calendar {
        self.calendar.clone()
    }
}

/// These names work without `tzdata`.
fn is_utc(name: &str) -> bool {
    let name = name.trim_start_matches(':').trim_start_matches("Etc/");
    ["UTC", "UCT", "GMT", "Zulu", "Universal"].iter().any(|utc| name.eq_ignore_ascii_case(utc))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utc_needs_no_tzdata_and_an_unknown_zone_is_refused() {
        // Containers without `tzdata` often have these in `TZ`, which needs no warning.
        assert!(["UTC", "Etc/UTC", ":UTC", "GMT"].into_iter().all(is_utc));
        assert!(Zone::named("Europe/Nowhere").unwrap_err().contains("Europe/Berlin"));
    }
}
