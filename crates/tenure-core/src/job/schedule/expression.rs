//! Cron expressions as crontab(5) and supercronic define them, evaluated by `croner`.

use alloc::{format, string::String, vec::Vec};
use core::cmp::Ordering;

use croner::{
    CivilDate, CivilDateTime, CivilTime, Cron, CronDateTime, CronError, Resolution, Weekday,
    parser::{CronParser, FixedTimeRule},
};
use jiff::{SignedDuration, Timestamp, Zoned, civil::DateTime, tz::AmbiguousOffset};

use crate::{
    WallTime,
    job::{Calendar, calendar::to_wall_time},
};

/// Each field's name, its valid values, the highest one that a step reaches, and its words.
const FIELDS: [(&str, &str, u16, &str); 7] = [
    ("second", "0-59", 59, ""),
    ("minute", "0-59", 59, ""),
    ("hour", "0-23", 23, ""),
    ("day of the month", "1-31", 31, ""),
    (
        "month",
        "1-12 or jan-dec",
        12,
        "january february march april may june july august september october november december",
    ),
    (
        "day of the week",
        "0-7 or mon-sun",
        6,
        "monday tuesday wednesday thursday friday saturday sunday",
    ),
    ("year", "1970-2099", 2099, ""),
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Expression {
    cron: Cron,
    /// It has seven fields, with a second and a year.
    pub(super) has_seconds: bool,
    has_years: bool,
    /// See [`is_fixed`].
    pub(super) is_fixed: bool,
}

impl Expression {
    /// Also returns the text without differences in spelling.
    pub(super) fn parse(text: &str, may_have_seconds: bool) -> Result<(Self, String), String> {
        let lower = text.trim().to_ascii_lowercase();
        let expanded = match lower.as_str() {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            "@yearly" | "@annually" => "0 0 1 1 *",
            other => other,
        };
        let given: Vec<_> = expanded.split_whitespace().collect();
        let has_seconds = may_have_seconds && given.len() == 7;
        if given.len() != 5 && !has_seconds {
            return Err(format!(
                "{text:?} is not a schedule: give five fields (minute, hour, day, month, weekday), \
                 or @hourly, @daily, @weekly, @monthly or @yearly"
            ));
        }
        let range = if has_seconds { 0..7 } else { 1..6 };
        let mut fields = ["0", "*", "*", "*", "*", "*", "*"].map(String::from);
        for (index, field) in range.clone().zip(given) {
            fields[index] = normalize_field(index, field)?;
        }
        let fields = fields.each_ref().map(String::as_str);
        let cron = parse_fields(fields, has_seconds).map_err(|error| format!("{error}"))?;
        let (has_years, is_fixed) = (fields[6] != "*", is_fixed(fields));
        Ok((Self { cron, has_seconds, has_years, is_fixed }, fields[range].join(" ")))
    }

    /// Whether the expression has any tick. To find none, the library would search until the year 5000. The
    /// calendar repeats within 28 years, so unless the expression names years, start the search in 4960.
    pub(super) fn ever_fires(&self) -> bool {
        let years = if self.has_years { 0 } else { 4960 - 1970 };
        // The average year has 31 556 952 seconds.
        let from = WallTime::from_micros(years * 31_556_952 * 1_000_000);
        self.next(&Calendar::UTC, from).is_some()
    }

    pub(super) fn next(&self, zone: &Calendar, at: WallTime) -> Option<WallTime> {
        let tick = self.cron.find_next_occurrence(&LocalTime::new(zone, at)?, false).ok()?;
        Some(to_wall_time(tick.0.timestamp().as_microsecond()))
    }

    pub(super) fn latest(&self, zone: &Calendar, at: WallTime) -> Option<WallTime> {
        let tick = self.cron.find_previous_occurrence(&LocalTime::new(zone, at)?, true).ok()?;
        Some(to_wall_time(tick.0.timestamp().as_microsecond()))
    }
}

/// A time is fixed unless its second, minute or hour begins with `*`. A fixed time runs once when the
/// clocks change.
fn is_fixed(fields: [&str; 7]) -> bool {
    !fields[..3].iter().any(|field| field.starts_with('*'))
}

fn parse_fields(fields: [&str; 7], has_seconds: bool) -> Result<Cron, CronError> {
    // Normally a day matches if its day of the month or its weekday does. Classic cron requires both if one
    // of these fields begins with `*`. The programs that read seven fields do not.
    let needs_both_days =
        !has_seconds && (fields[3].starts_with('*') || fields[5].starts_with('*'));
    let rule = if is_fixed(fields) { FixedTimeRule::All } else { FixedTimeRule::NoWildcard };
    let parser = CronParser::builder().dom_and_dow(needs_both_days).fixed_time_rule(rule);
    parser.build().parse(&fields.join(" "))
}

/// Rewrites other spellings as crontab(5) has them, and refuses what only the library knows.
fn normalize_field(index: usize, field: &str) -> Result<String, String> {
    let (name, values, max, words) = FIELDS[index];
    let items = field.split(',').map(|item| match item.split_once('/') {
        Some((first, step)) if !first.contains(['*', '-']) => format!("{first}-{max}/{step}"),
        _ if item == "?" => "*".into(),
        _ => item.into(),
    });
    let text = items.collect::<Vec<String>>().join(",");
    let text = words.split_whitespace().fold(text, |text, word| text.replace(word, &word[..3]));
    let is_value = |part: &str| {
        let is_number = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        is_number || words.split_whitespace().any(|word| word[..3] == *part)
    };
    let is_known = |item: &str| {
        let is_special = match index {
            3 => ["l", "lw"].contains(&item) || item.strip_suffix('w').is_some_and(is_value),
            5 => item.strip_suffix('l').is_some_and(is_value) || item.split('#').all(is_value),
            _ => false,
        };
        is_special || item.split(['-', '/']).all(|part| part == "*" || is_value(part))
    };
    let mut alone = ["*"; 7];
    alone[index] = &text;
    if text.split(',').all(is_known) && parse_fields(alone, true).is_ok() {
        return Ok(text);
    }
    Err(format!(
        "{field:?} is not a valid {name}: expected {values}, a list, an ascending range or a step"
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
