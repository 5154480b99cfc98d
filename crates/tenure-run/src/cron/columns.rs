//! Splits an entry into its schedule and the rest, and refuses what cron programs disagree about.

use tenure_command::args;
use tenure_core::job::{Calendar, Schedule};

use crate::settings::slots::Zone;

pub(super) const REBOOT: &str = "@reboot";

pub(super) fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace)
        .map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// Returns `None` for a schedule that never fires.
pub(super) fn parse_schedule(text: &str, zone: Option<&str>) -> Result<Option<Schedule>, String> {
    let zone = Zone::for_schedule(zone)?;
    match split_word(text) {
        ("@every", length) => Schedule::every(args::duration(length)?, zone).map(Some),
        _ => Schedule::crontab(text, zone),
    }
}

/// Whether a comment is an entry that was commented out, and not a remark that begins with a date.
pub(super) fn is_entry(text: &str) -> bool {
    split_entry(text, true).is_ok_and(|(schedule, command)| {
        !command.is_empty()
            && (schedule == REBOOT || parse_schedule(&schedule, Some("UTC")).is_ok())
    })
}

/// Returns the schedule, and the command with any user before it.
pub(super) fn split_entry(line: &str, is_named: bool) -> Result<(String, &str), String> {
    // Cronie does not log an entry that begins with a minus.
    let line = line.strip_prefix('-').unwrap_or(line);
    let words: Vec<_> = line.split_whitespace().take(7).collect();
    let is_numeric = |word: &str| word.chars().all(|c| c.is_ascii_digit() || "*?,-/".contains(c));
    // A sixth word that is a weekday suggests a schedule with six fields. But in a named entry, released
    // versions take a full name such as `friday` for the command, so that must stay.
    let is_weekday = |word: &str| {
        !(is_named && word.to_ascii_lowercase().ends_with("day") && !word.contains(['-', ',']))
            && Schedule::cron(&format!("* * * * {word}"), Calendar::UTC).is_ok()
    };
    let count = match words[..] {
        ["@every", ..] => 2,
        [first, ..] if first.starts_with('@') => 1,
        [_, _, _, _, _, sixth, ..] if is_numeric(sixth) || is_weekday(sixth) => {
            6 + usize::from(words.get(6).is_some_and(|word| is_numeric(word)))
        }
        _ => 5,
    };
    let fields = &words[..count.min(words.len())];
    let (schedule, rest) =
        (fields.join(" "), fields.iter().fold(line, |rest, _| split_word(rest).1));
    if count == 6 {
        let readings = [
            (format!("{schedule} *"), "first is the second"),
            (format!("0 {schedule}"), "last is the year"),
        ];
        let valid = readings
            .iter()
            .filter(|(text, _)| matches!(Schedule::crontab(text, Calendar::UTC), Ok(Some(_))));
        let advice =
            valid.map(|(text, meaning)| format!("\n  if the {meaning}, write: {text} {rest}"));
        return Err(format!(
            "a sixth field is ambiguous: give five or seven{}",
            String::from_iter(advice)
        ));
    }
    if schedule.contains('~') {
        let fixed = Vec::from_iter(fields.iter().map(|field| without_random(field))).join(" ");
        return Err(format!(
            "with ~, each replica would choose another time; write: {fixed} {rest}"
        ));
    }
    Ok((schedule, rest))
}

/// Replaces each random value by a fixed one.
fn without_random(field: &str) -> String {
    let items = field.split(',').map(|item| match item.split_once('~') {
        Some(("", "")) => "1".into(),
        Some((_, rest)) if rest.contains('/') => {
            format!("*/{}", rest.rsplit('/').next().unwrap_or_default())
        }
        Some(("", value) | (value, _)) => value.into(),
        None => item.into(),
    });
    items.collect::<Vec<String>>().join(",")
}

/// Turns `\%` into `%`. A bare `%` is refused: cron ends the command there, but other programs that read
/// crontabs do not.
pub(super) fn unescape(command: &str, line: &str) -> Result<String, String> {
    if command.replace(r"\\", "").replace(r"\%", "").contains('%') {
        let parts = line.split(r"\\").map(|part| part.replace(r"\%", "%").replace('%', r"\%"));
        let corrected = Vec::from_iter(parts).join(r"\\");
        return Err(format!(r"cron would end the command at the %, so write \%: {corrected}"));
    }
    Ok(command.replace(r"\%", "%"))
}
