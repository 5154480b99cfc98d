//! Cron expressions as crontab(5) defines them, evaluated by `croner`.

use alloc::{format, string::String, vec::Vec};
use core::cmp::Ordering;

use croner::{
    CivilDate, CivilDateTime, CivilTime, Cron, CronDateTime, CronError, Resolution, Weekday,
    parser::{CronParser, FixedTimeRule, Seconds, Year},
};
use jiff::{SignedDuration, Timestamp, Zoned, civil::DateTime, tz::AmbiguousOffset};

use crate::{
    WallTime,
    job::{Calendar, calendar::to_wall_time},
};

/// Each field's name, its valid values, and the words that it takes.
const FIELDS: [(&str, &str, &str); 5] = [
    ("minute", "0-59", ""),
    ("hour", "0-23", ""),
    ("day of the month", "1-31", ""),
    ("month", "1-12 or jan-dec", "jan feb mar apr may jun jul aug sep oct nov dec"),
    ("day of the week", "0-7 or mon-sun", "mon tue wed thu fri sat sun"),
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Expression(Cron);

impl Expression {
    /// Also returns the text without differences in case and spacing.
    pub(super) fn parse(text: &str) -> Result<(Self, String), String> {
        let lower = text.trim().to_ascii_lowercase();
        let expanded = match lower.as_str() {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            "@yearly" | "@annually" => "0 0 1 1 *",
            other => other,
        };
        let fields: Vec<_> = expanded.split_whitespace().collect();
        let Ok(fields) = <[&str; 5]>::try_from(fields) else {
            return Err(format!(
                "{text:?} is not a schedule: give five fields (minute, hour, day, month, weekday), \
                 or @hourly, @daily, @weekly, @monthly or @yearly"
            ));
        };
        for (index, field) in fields.iter().enumerate() {
            check_field(index, field)?;
        }
        let expression = Self(parse_fields(fields).map_err(|error| format!("{error}"))?);
        if expression.next(&Calendar::UTC, WallTime::default()).is_none() {
            return Err(format!("{text:?} never fires: none of its months has such a day"));
        }
        Ok((expression, fields.join(" ")))
    }

    pub(super) fn next(&self, zone: &Calendar, at: WallTime) -> Option<WallTime> {
        let tick = self.0.find_next_occurrence(&LocalTime::new(zone, at)?, false).ok()?;
        Some(to_wall_time(tick.0.timestamp().as_microsecond()))
    }

    pub(super) fn latest(&self, zone: &Calendar, at: WallTime) -> Option<WallTime> {
        let tick = self.0.find_previous_occurrence(&LocalTime::new(zone, at)?, true).ok()?;
        Some(to_wall_time(tick.0.timestamp().as_microsecond()))
    }
}

fn parse_fields(fields: [&str; 5]) -> Result<Cron, CronError> {
    // Either day field may match, unless one of them begins with `*`.
    let needs_both_days = fields[2].starts_with('*') || fields[4].starts_with('*');
    // The same test decides whether a time is fixed, and so runs once when the clocks change.
    let is_fixed = !fields[0].starts_with('*') && !fields[1].starts_with('*');
    let rule = if is_fixed { FixedTimeRule::All } else { FixedTimeRule::NoWildcard };
    let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
    let parser = parser.dom_and_dow(needs_both_days).fixed_time_rule(rule);
    parser.build().parse(&fields.join(" "))
}

/// Also refuses the library's extensions, such as `L`, which cron does not know.
fn check_field(index: usize, field: &str) -> Result<(), String> {
    let (name, values, words) = FIELDS[index];
    let is_standard = |part: &str| {
        let is_number = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        is_number || part == "*" || words.split_whitespace().any(|word| word == part)
    };
    let mut alone = ["*"; 5];
    alone[index] = field;
    if field.split([',', '-', '/']).all(is_standard) && parse_fields(alone).is_ok() {
        return Ok(());
    }
    Err(format!(
        "{field:?} is not a valid {name}: use {values}, as in *, 1,3, 1-5, */2 or 1-5/2. \
         A range must rise, and a step needs * or a range"
    ))
}

/// Connects `croner` to this version of `jiff`.
#[derive(Clone)]
struct LocalTime(Zoned);

impl LocalTime {
    fn new(zone: &Calendar, at: WallTime) -> Option<Self> {
        let second =
            Timestamp::from_second(i64::try_from(at.as_micros() / 1_000_000).ok()?).ok()?;
        Some(Self(second.to_zoned(zone.tz.clone())))
    }

    fn resolve(&self, at: CivilDateTime) -> Option<Resolution<Self>> {
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()]
                .map(|n| i8::try_from(n).ok());
        let at =
            DateTime::new(at.year().try_into().ok()?, month?, day?, hour?, minute?, second?, 0)
                .ok()?;
        let zone = self.0.time_zone();
        let with = |offset: jiff::tz::Offset| {
            Some(Self(offset.to_timestamp(at).ok()?.to_zoned(zone.clone())))
        };
        Some(match zone.to_ambiguous_timestamp(at).offset() {
            AmbiguousOffset::Unambiguous { offset } => Resolution::Single(with(offset)?),
            AmbiguousOffset::Fold { before, after } => {
                Resolution::Ambiguous(with(before)?, with(after)?)
            }
            AmbiguousOffset::Gap { .. } => Resolution::Gap,
        })
    }
}

impl CronDateTime for LocalTime {
    fn to_civil(&self) -> CivilDateTime {
        let at = &self.0;
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()]
                .map(|n| n.unsigned_abs().into());
        let date = CivilDate::from_parts_unchecked(at.year().into(), month, day);
        CivilDateTime::new(date, CivilTime::from_parts_unchecked(hour, minute, second))
    }

    fn civil_weekday(&self) -> Weekday {
        Weekday::from_days_from_sunday(
            self.0.weekday().to_sunday_zero_offset().unsigned_abs().into(),
        )
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        self.resolve(civil).ok_or(CronError::InvalidTime)
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        self.0.checked_add(SignedDuration::from_secs(seconds)).ok().map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}
