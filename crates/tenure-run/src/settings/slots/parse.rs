//! Parses the value of `--once-per`. The first form that fits wins:
//!
//! | form | grammar | examples |
//! |---|---|---|
//! | period | `[@]DURATION[@ZONE]` | `1h`, `@daily`, `1d@Europe/Berlin` |
//! | name | what `name::check` accepts, unless it resembles a time | `v1.10.0`, `2026-11-21` |
//! | schedule | `CRON[@ZONE]` | `0 3 * * *`, `@monthly@UTC` |
//!
//! A name runs once and never again, so a mistyped period must not become one. Most of this file
//! therefore recognises text such as `60`, `03:00` or `monday`, only to refuse it. Any other word
//! without a number is refused at the job's first start, because only the store knows whether it has run.
//!
//! Names are older than schedules, and keep their meaning. So a cron expression that has letters but
//! no `*`, such as `5 3 1 jan mon`, is a name.

use std::time::Duration;

use tenure_command::args;
use tenure_core::{Value, job::Schedule};

use super::{Zone, name};

/// Words for a recurring or relative time, which are not valid as names.
const RECURRING_WORDS: &str = "month monthly quarterly year yearly annually reboot now today tonight \
    weekdays monday tuesday wednesday thursday friday saturday sunday";
/// Words that start a frequency.
const FREQUENCY_PREFIXES: [&str; 5] = ["every", "each", "per", "once", "twice"];

/// The value of `--once-per`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OncePer {
    /// Once per period, in this time zone.
    Period(Duration, Zone),
    /// Once for this name.
    Name(Value),
    /// Once per tick.
    Schedule(Schedule),
}

/// Parses a period, a name, or else a cron expression with an optional time zone.
pub(crate) fn once_per(text: &str) -> Result<OncePer, String> {
    let text = args::trimmed(text);
    period_or_name(text).or_else(|error| {
        let (expression, zone) = split_schedule(text).ok_or(error)?;
        Schedule::cron(expression, Zone::for_schedule(zone)?).map(OncePer::Schedule)
    })
}

/// The expression and the zone, if the text has the shape of a schedule.
fn split_schedule(text: &str) -> Option<(&str, Option<&str>)> {
    let parts = text.rsplit_once('@').filter(|(expression, _)| !expression.is_empty());
    let (expression, zone) = parts.map_or((text, None), |(start, zone)| (start, Some(zone)));
    let is_alias = ["@monthly", "@yearly", "@annually"].contains(&expression);
    (is_alias || expression.split_whitespace().count() >= 5).then_some((expression, zone))
}

fn period_or_name(text: &str) -> Result<OncePer, String> {
    // Cron aliases start with `@`; a second `@` introduces the zone.
    let spec = text.strip_prefix('@').unwrap_or(text);
    let (length, zone) =
        spec.split_once('@').map_or((spec, None), |(length, zone)| (length, Some(zone)));
    if !is_time_of_day(length)
        && let Some(length) = parse_period(length.trim())
    {
        let zone = zone.map_or_else(|| Ok(Zone::system()), |zone| Zone::named(zone.trim()))?;
        if length < Duration::from_secs(1) {
            return Err(format!("{text:?} is too short: a slot lasts at least a second"));
        }
        return Ok(OncePer::Period(length, zone));
    }
    refuse_mistyped_period(text, length)?;
    name::check(text, |prefix| !is_time_of_day(prefix) && parse_period(prefix).is_some())?;
    match Value::new(text) {
        Ok(name) if !text.is_empty() => Ok(OncePer::Name(name)),
        Ok(_) => Err(String::from("a slot needs a name, like 2026-11-21, or a length, like 1h")),
        Err(error) => Err(error.to_string()),
    }
}

/// Fails with advice if the text resembles a time. `length` is the text without its zone.
fn refuse_mistyped_period(text: &str, length: &str) -> Result<(), String> {
    if text.parse::<u32>().is_ok() && lacks_unit(text) {
        return Err(format!("{text:?} needs a unit, such as {text}h; as a name, write v{text}"));
    }
    let words = args::normalize_duration(length);
    let span = words.parse::<jiff::Span>().ok();
    if text.starts_with('@') || span.is_some() || is_schedule(length) || lacks_unit(text) {
        let is_monthly = words.contains("month") || span.is_some_and(|span| span.get_months() > 0);
        let has_number = (span.is_some() && !is_time_of_day(length)) || lacks_unit(text);
        return Err(match args::duration(length) {
            _ if is_monthly => format!(
                "{text:?} has no fixed length: for a monthly job, put --once-per 1d in a monthly \
                 cron line, such as 0 3 1 * *"
            ),
            Err(cause) if has_number => cause,
            _ => format!(
                "{text:?} is not a duration, and as a name it would run once and never again: give \
                 a duration such as 30m, 1h, 1d or 1w (cron decides when the job starts), or a \
                 name that increases, such as v1.10.0"
            ),
        });
    }
    Ok(())
}

/// A duration, or `night` or `midnight` for one day. Other flags do not accept those two words, because
/// `--time-limit midnight` would not mean 24 hours.
fn parse_period(text: &str) -> Option<Duration> {
    let is_night = matches!(args::normalize_duration(text).as_str(), "night" | "midnight");
    args::duration(if is_night { "1d" } else { text }).ok()
}

/// Whether the text describes a time or frequency, rather than naming a slot.
fn is_schedule(text: &str) -> bool {
    let lower = text.to_lowercase();
    let first = lower.split_whitespace().next().unwrap_or_default();
    // Also match three-letter weekdays.
    let is_recurring = |word: &str| lower == word || (word.ends_with("day") && lower == word[..3]);
    let is_field = |field: &str| {
        field.chars().all(|character| character.is_ascii_digit() || "/,-".contains(character))
    };
    let is_cron = lower.split_whitespace().count() >= 5 && lower.split_whitespace().all(is_field);
    FREQUENCY_PREFIXES.contains(&first)
        || RECURRING_WORDS.split(' ').any(is_recurring)
        || is_time_of_day(text)
        || is_cron
        // `*` appears in crontabs and systemd calendars, never in names.
        || text.contains('*')
}

/// As in `03:00`, which would otherwise parse as three hours.
fn is_time_of_day(text: &str) -> bool {
    text.contains(':')
        && text.chars().all(|character| character.is_ascii_digit() || character == ':')
}

/// A number with a missing or invalid unit: `60`, `1.5x`, `1h30`. Eight digits are a date, and
/// dotted numbers a version.
fn lacks_unit(text: &str) -> bool {
    let letters =
        text.trim_start_matches(|character: char| character.is_ascii_digit() || character == '.');
    let digits = text.len() - letters.len();
    let is_name = digits == 0 || (letters.is_empty() && (digits >= 8 || text.contains('.')));
    let prefix = text.trim_end_matches(|character: char| character.is_ascii_digit());
    (!is_name && letters.chars().all(|character| character.is_ascii_alphabetic()))
        || (prefix != text && name::is_plain_duration(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_period(text: &str, hours: u64) {
        let expected = Duration::from_secs(hours * 3600);
        let parsed = once_per(text);
        assert!(
            matches!(&parsed, Ok(OncePer::Period(length, _)) if *length == expected),
            "{text}: {parsed:?}"
        );
    }

    /// Regression: these were parsed as names, so the command ran only once.
    #[test]
    fn parses_common_period_spellings() {
        for day in [
            "1d",
            "1D",
            "1 day",
            "24 hours",
            "24hrs",
            "P1D",
            "PT24H",
            "daily",
            "@daily",
            "Nightly",
            "every 1d",
            "every day",
            "once a day",
            "@every 24h",
            "1d@UTC",
            "1D@UTC",
            "1 day @ UTC",
            "daily@UTC",
            " 1d\r\n",
            "\"1d\"",
        ] {
            assert_period(day, 24);
        }
        for (text, hours) in [("2w@UTC", 336), ("6h@UTC", 6), ("1d12h", 36), ("1w 1d", 192)] {
            assert_period(text, hours);
        }
    }

    #[test]
    fn rejects_schedules_that_are_not_durations() {
        for invalid in [
            "",
            "a\nb",
            "60",
            "3600",
            "0s",
            "1ms",
            "1.5x",
            "1h30",
            "1d12",
            "-1d",
            "1M",
            "P1M",
            "1 month",
            "2 years",
            "99999999999999999999d",
            "1d@Nowhere",
            "monthly",
            "@reboot",
            "0 3 * *",
            "0 0 3 * * *",
            "0 3 * * *@Nowhere",
            "*-*-* 03:00:00",
            "03:00",
            "03:00:00",
            "twice a day",
            "every other day",
            "Tue",
            "sunday",
            "today",
        ] {
            assert!(once_per(invalid).is_err(), "{invalid}: {:?}", once_per(invalid));
        }
        for (text, cause) in [
            ("03:00", "cron decides"),
            ("0 25 * * *", "hour"),
            ("0 3 30 2 *", "never fires"),
            ("monthly", "1d in a monthly cron line"),
            ("1mo", "1d in a monthly cron line"),
            ("86,400s", "ambiguous"),
            ("1M", "ambiguous"),
            ("-1d", "negative"),
        ] {
            let error = once_per(text).unwrap_err();
            // In a crontab, % ends the command.
            assert!(error.contains(cause) && !error.contains('%'), "{error}");
        }
    }

    #[test]
    fn cron_expression_is_a_schedule_unless_it_is_a_valid_name() {
        for text in ["0 3 * * mon-fri", "0 3 1 1 0", "*/5 * * * *@UTC", "@monthly", "@yearly@UTC"] {
            assert!(matches!(once_per(text), Ok(OncePer::Schedule(_))), "{text}");
        }
        assert!(matches!(once_per("5 3 1 jan mon"), Ok(OncePer::Name(_))));
    }

    #[test]
    fn other_text_is_a_name() {
        for name in [
            "v2",
            "20261121",
            "2026-11",
            "v1.10.0",
            "31.12.2026",
            "2026.9",
            "1.10",
            "job@host",
            "release 7",
            "day-7",
            "day7",
            "1D12",
            "täglich-7",
            "2026-12-22 03:00",
            "4711-f3a9c1",
        ] {
            assert!(matches!(once_per(name), Ok(OncePer::Name(_))), "{name}: {:?}", once_per(name));
        }
    }
}
