//! Validates slot names.
//!
//! A name is words of letters, digits and a few separators, and does not begin with a duration.
//! That rules out unexpanded templates, comments and schedules, which would run once and never again.

use tenure_command::args;

/// Allowed in a word besides letters and digits.
const PUNCTUATION: &str = "._-+~:/@,=";
/// Characters that can follow a duration in a schedule, as in `1d/UTC`. A hyphen is not among them,
/// because it joins the parts of a name.
const SCHEDULE_SEPARATORS: [char; 5] = [' ', ',', '/', '+', '='];

/// Checks a name; the error names the cause. `is_period` recognises words such as `daily`.
pub(super) fn check(name: &str, is_period: impl Fn(&str) -> bool) -> Result<(), String> {
    let is_allowed =
        |character: &char| character.is_alphanumeric() || PUNCTUATION.contains(*character);
    if let Some(character) =
        name.chars().find(|character| *character != ' ' && !is_allowed(character))
    {
        let cause = match character {
            '$' | '{' | '}' | '%' | '`' | '<' => "looks like an unexpanded template",
            '#' | ';' => "looks like it has a comment",
            _ => "is not a valid name",
        };
        return Err(format!(
            "{name:?} {cause}: it contains {character:?}, and a name has only letters, digits, \
             spaces and {PUNCTUATION}"
        ));
    }
    if !name.split_whitespace().all(|word| word.contains(char::is_alphanumeric)) {
        return Err(format!("{name:?} is not a valid name: each word needs a letter or a digit"));
    }
    let schedule = name.match_indices(SCHEDULE_SEPARATORS).find(|(index, separator)| {
        let rest = name[index + separator.len()..].trim_start();
        let prefix = &name[..*index];
        // `nightly 2026-12-17` and `week 52` are names.
        let is_label = prefix.chars().all(char::is_alphabetic) && starts_with_number(rest);
        prefix != "0" && is_period(prefix) && !is_label
    });
    match schedule {
        Some((index, _)) => Err(format!(
            "{name:?} begins with a duration, and has more text after it: give {:?} alone, or with \
             a time zone as in 1d@Europe/Berlin (cron decides when the job starts)",
            &name[..index]
        )),
        None => Ok(()),
    }
}

/// Whether a name has no part that could increase, such as a version or a date.
pub(crate) fn is_constant(name: &str) -> bool {
    !name.split(' ').any(|word| word.contains(char::is_numeric) && !is_time(word))
}

fn starts_with_number(text: &str) -> bool {
    let word = text.split(' ').next().unwrap_or_default();
    word.trim_start_matches('v').starts_with(char::is_numeric) && !is_time(word)
}

/// A time of day or a duration: `03:00`, `3am`, `2h`.
fn is_time(word: &str) -> bool {
    let lower = word.to_ascii_lowercase();
    let clock = lower.trim_end_matches("am").trim_end_matches("pm");
    let is_clock = clock.chars().all(|character| character.is_ascii_digit() || character == ':');
    (is_clock && (clock.contains(':') || clock != lower)) || is_plain_duration(word)
}

/// Numbers with units, as in `2h`. Other spellings of durations occur in names: `week 52`, `1D12`.
pub(super) fn is_plain_duration(text: &str) -> bool {
    text.trim().parse::<jiff::Span>().is_ok() && args::duration(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::slots::{OncePer, once_per};

    #[test]
    fn templates_comments_and_schedules_are_refused_with_their_cause() {
        for (text, cause) in [
            ("$(date +%F)", "template"),
            ("${VERSION}", "template"),
            ("v$VERSION", "template"),
            ("{{ version }}", "template"),
            ("%i", "template"),
            ("`date`", "template"),
            ("<VERSION>", "template"),
            ("((version))", "not a valid name"),
            ("1d # nightly", "comment"),
            ("v2 ; second", "comment"),
            ("v2 // second", "each word"),
            ("1d Europe/Berlin", "begins with a duration"),
            ("1 day UTC", "begins with a duration"),
            ("1d/UTC", "begins with a duration"),
            ("1d,03:00", "begins with a duration"),
            ("daily at 03:00", "begins with a duration"),
            ("daily 3am", "begins with a duration"),
            ("daily UTC+2", "begins with a duration"),
        ] {
            let parsed = once_per(text);
            assert!(
                parsed.as_ref().is_err_and(|error| error.contains(cause)),
                "{text}: {parsed:?}"
            );
        }
    }

    #[test]
    fn names_are_constant_unless_they_have_a_number_that_can_increase() {
        let constant =
            ["init", "latest", "fortnightly", "Mon..Fri", "Mon 03:00", "first run", "täglich"];
        let increasing = ["nightly 2026-12-17", "week 52", "1.0~rc1+b2", "2026/12/17", "größe-2"];
        for name in constant.into_iter().chain(increasing) {
            assert!(matches!(once_per(name), Ok(OncePer::Name(_))), "{name}: {:?}", once_per(name));
            assert_eq!(is_constant(name), constant.contains(&name), "{name}");
        }
    }
}
