//! What `--once-per` may be followed by.

use std::time::Duration;

use tenure_command::args;
use tenure_core::Value;

use super::{Zone, name};

/// Lengths of time as people, cron and systemd say them.
const WORDS: [(&str, &str); 11] = [
    ("minutely", "1m"),
    ("minute", "1m"),
    ("hourly", "1h"),
    ("hour", "1h"),
    ("daily", "1d"),
    ("day", "1d"),
    ("nightly", "1d"),
    ("night", "1d"),
    ("midnight", "1d"),
    ("weekly", "1w"),
    ("week", "1w"),
];
/// What comes again and again, or is another day each time it is said.
const AGAIN: [&str; 18] = [
    "month",
    "monthly",
    "quarterly",
    "year",
    "yearly",
    "annually",
    "reboot",
    "now",
    "today",
    "tonight",
    "weekdays",
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];
/// Begin a wish that says how often.
const OFTEN: [&str; 5] = ["every", "each", "per", "once", "twice"];
/// Say nothing that the length behind them does not say.
const FILLERS: [&str; 6] = ["every", "each", "per", "once", "a", "an"];

/// What the command runs at most once for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OncePer {
    /// For each of these, as the clocks there have it.
    Period(Duration, Zone),
    /// For this.
    Name(Value),
}

/// A length of time, perhaps with a time zone, or a name. What says how often and is no length is
/// refused: taken for a name, it would run once and never again.
pub(crate) fn once_per(text: &str) -> Result<OncePer, String> {
    let text = args::trimmed(text);
    // The words of cron begin with an @; a zone follows another one.
    let wish = text.strip_prefix('@').unwrap_or(text);
    let (length, zone) =
        wish.split_once('@').map_or((wish, None), |(length, zone)| (length, Some(zone)));
    if !is_time_of_day(length)
        && let Some(length) = period(length.trim())
    {
        let zone = zone.map_or_else(|| Ok(Zone::here()), |zone| Zone::named(zone.trim()))?;
        return match length < Duration::from_secs(1) {
            true => Err(format!("{text:?} is too short: a slot lasts at least a second")),
            false => Ok(OncePer::Period(length, zone)),
        };
    }
    if text.parse::<u32>().is_ok() && lacks_unit(text) {
        return Err(format!("{text:?} needs a unit, such as {text}h; as a name, write v{text}"));
    }
    if text.starts_with('@') || comes_again(length) || lacks_unit(text) {
        return Err(format!(
            "{text:?} is not a duration, and as a name it would run once and never again: give a \
             duration such as 30m, 1h, 1d or 1w (cron decides when the job starts), or a name that \
             changes, such as the output of `date +%Y-%m`"
        ));
    }
    name::check(text, |prefix| !is_time_of_day(prefix) && period(prefix).is_some())?;
    match Value::new(text) {
        Ok(name) if !text.is_empty() => Ok(OncePer::Name(name)),
        Ok(_) => Err(String::from("a slot needs a name, like 2026-11-21, or a length, like 1h")),
        Err(error) => Err(error.to_string()),
    }
}

/// As in `1d12h`, `1 day`, `P1D`, `every hour`.
fn period(text: &str) -> Option<Duration> {
    if let Ok(length) = args::duration(text) {
        return Some(length);
    }
    // For some programs that is a month.
    if text.ends_with('M') {
        return None;
    }
    let lower = text.to_ascii_lowercase();
    let words = lower.split_whitespace().skip_while(|word| FILLERS.contains(word));
    let length = words.collect::<Vec<_>>().join(" ");
    let known = WORDS.iter().find(|(word, _)| *word == length);
    args::duration(known.map_or(&length, |(_, length)| length)).ok()
}

/// Whether the text says when or how often, and not what for.
fn comes_again(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let first = lower.split_whitespace().next().unwrap_or_default();
    // Days of the week are also written with three letters.
    let is_again = |word: &&str| lower == **word || (word.ends_with("day") && lower == word[..3]);
    let is_field = |field: &str| field.chars().all(|it| it.is_ascii_digit() || "/,-".contains(it));
    let is_cron = lower.split_whitespace().count() >= 5 && lower.split_whitespace().all(is_field);
    OFTEN.contains(&first)
        || AGAIN.iter().any(is_again)
        || is_time_of_day(text)
        || is_cron
        // In lines of cron and calendars of systemd; nobody has it in a name.
        || text.contains('*')
        // Months, years, and what is negative.
        || text.parse::<jiff::Span>().is_ok()
}

/// As in `03:00`. Also read as a length, it would be three hours.
fn is_time_of_day(text: &str) -> bool {
    text.contains(':') && text.chars().all(|it| it.is_ascii_digit() || it == ':')
}

/// A number without a unit, or with something else behind it: `60`, `1.5x`, `1h30`. Eight digits
/// alone are a date, and numbers with dots a version.
fn lacks_unit(text: &str) -> bool {
    let letters = text.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
    let digits = text.len() - letters.len();
    let is_name = digits == 0 || (letters.is_empty() && (digits >= 8 || text.contains('.')));
    let begun = text.trim_end_matches(|it: char| it.is_ascii_digit());
    (!is_name && letters.chars().all(|it| it.is_ascii_alphabetic()))
        || (begun != text && args::duration(begun).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn is_period(text: &str, hours: u64) {
        let expected = Duration::from_secs(hours * 3600);
        let read = once_per(text);
        assert!(
            matches!(&read, Ok(OncePer::Period(length, _)) if *length == expected),
            "{text}: {read:?}"
        );
    }

    /// Taken for names, they ran their command once for ever.
    #[test]
    fn lengths_are_read_as_people_write_them() {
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
            is_period(day, 24);
        }
        for (text, hours) in [("2w@UTC", 336), ("6h@UTC", 6), ("1d12h", 36), ("1w 1d", 192)] {
            is_period(text, hours);
        }
    }

    #[test]
    fn what_says_how_often_and_is_no_length_is_refused() {
        for wrong in [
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
            "0 3 * * *",
            "0 3 1 1 0",
            "*/5 * * * *",
            "*-*-* 03:00:00",
            "03:00",
            "03:00:00",
            "twice a day",
            "every other day",
            "Tue",
            "sunday",
            "today",
        ] {
            assert!(once_per(wrong).is_err(), "{wrong}: {:?}", once_per(wrong));
        }
        let why = once_per("0 3 * * *").unwrap_err();
        assert!(why.contains("1d") && why.contains("cron"), "{why}");
    }

    #[test]
    fn everything_else_is_a_name() {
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
            "2026-12-22 03:00",
            "4711-f3a9c1",
        ] {
            assert!(matches!(once_per(name), Ok(OncePer::Name(_))), "{name}: {:?}", once_per(name));
        }
    }
}
