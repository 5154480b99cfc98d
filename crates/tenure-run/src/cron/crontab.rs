//! Reads a user crontab. Whatever could mean two things is refused, with its line and the cure.

use std::{collections::BTreeMap, ffi::OsString, fs::File, io::Read, path::Path, time::Duration};

use nix::unistd::User;
use serde::{Deserialize, Serialize};
use tenure_command::{
    args, command_line,
    error::{CliResult, Failure},
    global::GlobalArgs,
    output::Output,
};
use tenure_core::{
    ElectionName,
    backend::decode_text,
    job::{Calendar, Schedule, scheduler::CronJob},
};

use super::flags::{self, FlagParser};
use crate::{program::find_program, settings::Settings, slots::Zone};

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_ENTRIES: usize = 1000;
/// The limit for a line, and for all variables together. They reach a job's process in one
/// environment variable, which the kernel limits to 128 KiB.
const MAX_TEXT_BYTES: usize = 16 << 10;

/// A valid crontab.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Crontab {
    pub(super) entries: Vec<Entry>,
    /// All assignments, in order.
    pub(super) variables: Vec<(String, String)>,
    pub(super) warnings: Vec<String>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) job: CronJob,
    pub(super) text: EntryText,
    /// How many of the crontab's variables stand above the entry.
    pub(super) variable_count: usize,
    pub(super) drain_timeout: Duration,
}

/// The parts of an entry, as the file has them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct EntryText {
    pub(super) schedule: String,
    pub(super) zone: Option<String>,
    pub(super) flags: Vec<String>,
    pub(super) command: String,
}

/// Parses the schedule of an entry.
pub(super) fn parse_schedule(text: &str, zone: Option<&str>) -> Result<Schedule, String> {
    let zone = Zone::for_schedule(zone)?;
    match split_word(text) {
        ("@reboot", _) => {
            Err("@reboot has no ticks: use tenure run, with --once-per VERSION or --forever".into())
        }
        ("@every", length) => Schedule::every(args::duration(length)?, zone),
        _ => Schedule::cron(text, zone),
    }
}

/// The value of the last assignment to `name`.
pub(super) fn variable<'a>(variables: &'a [(String, String)], name: &str) -> Option<&'a str> {
    variables.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.as_str())
}

impl Crontab {
    pub(super) fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.job.name.as_str() == name)
    }

    pub(super) fn variables_of(&self, entry: &Entry) -> &[(String, String)] {
        &self.variables[..entry.variable_count]
    }

    /// Reads the file, and prints its warnings.
    pub(super) fn load(path: &Path, global: &GlobalArgs) -> CliResult<Self> {
        let name = path.display();
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
            .map_err(|error| {
                Failure::usage(format!("cannot read {name}"), error, "give the path of a crontab")
            })?;
        let crontab = Self::parse(&bytes, global).map_err(|errors| {
            let advice = format!("correct it, and check it with: tenure cron {name} --dry-run");
            Failure::usage(format!("{name} is not a valid crontab"), errors.join("\n"), advice)
        })?;
        for warning in &crontab.warnings {
            Output { quiet: false, ..global.output() }.info(&format!("tenure: {name}: {warning}"));
        }
        Ok(crontab)
    }

    /// Returns all errors.
    pub(super) fn parse(bytes: &[u8], global: &GlobalArgs) -> Result<Self, Vec<String>> {
        if bytes.len() as u64 > MAX_FILE_BYTES {
            return Err(vec!["it is larger than 1 MB".into()]);
        }
        let text = decode_text(bytes).filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| vec![String::from("it is not text: save it as UTF-8")])?;
        let mut parser = Parser {
            global,
            flags: FlagParser::new(),
            crontab: Self::default(),
            zone: None,
            header: None,
            name_lines: BTreeMap::new(),
            variable_bytes: 0,
            errors: Vec::new(),
        };
        for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r']).chain([""]))
        {
            if let Err(error) =
                parser.parse_line(number, line.trim_start_matches('\u{feff}').trim())
            {
                parser.errors.push(format!("line {number}: {error}"));
            }
            if parser.crontab.entries.len() + parser.errors.len() > MAX_ENTRIES {
                parser
                    .errors
                    .push(format!("line {number}: a crontab has at most {MAX_ENTRIES} entries"));
                break;
            }
        }
        // It may be in the middle of being rewritten.
        if text.trim().is_empty() {
            parser.errors.push("it is empty; to run no jobs, put a comment into it".into());
        }
        if parser.errors.is_empty() { Ok(parser.crontab) } else { Err(parser.errors) }
    }
}

struct Parser<'a> {
    global: &'a GlobalArgs,
    flags: FlagParser,
    crontab: Crontab,
    zone: Option<String>,
    /// The name and flags in the previous line.
    header: Option<String>,
    name_lines: BTreeMap<ElectionName, usize>,
    variable_bytes: usize,
    errors: Vec<String>,
}

impl Parser<'_> {
    fn parse_line(&mut self, number: usize, line: &str) -> Result<(), String> {
        let header = self.header.take();
        if line.len() > MAX_TEXT_BYTES {
            return Err("it is longer than 16 KB: put it into a script".into());
        }
        if line.is_empty() || line.starts_with('#') {
            let comment = line.trim_start_matches('#').split_once(':');
            let comment = comment.filter(|(key, _)| key.trim().eq_ignore_ascii_case("tenure"));
            self.header = comment.map(|(_, text)| text.to_owned());
            return Ok(());
        }
        if line.contains(char::REPLACEMENT_CHARACTER) {
            return Err("it is not valid UTF-8: save the file as UTF-8".into());
        }
        let is_name =
            |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
        match line.split_once('=').filter(|(name, _)| is_name(name.trim_end())) {
            Some((name, value)) => {
                self.assign(number, name.trim_end(), unquote(value.trim_start()))
            }
            None if line.starts_with("export ") => {
                Err("a crontab sets variables without export".into())
            }
            None => self.add_entry(number, line, header),
        }
    }

    fn assign(&mut self, number: usize, name: &str, value: &str) -> Result<(), String> {
        let mut warn = |text: &str| self.crontab.warnings.push(format!("line {number}: {text}"));
        match name {
            "CRON_TZ" => {
                let zone = Some(value).filter(|zone| !zone.is_empty());
                Zone::for_schedule(zone)?;
                self.zone = zone.map(str::to_owned);
            }
            "TZ" if self.zone.is_none() => {
                warn("TZ is only for the commands; CRON_TZ sets the zone of the schedules");
            }
            "MAILTO" if !value.is_empty() => {
                warn("no mail is sent: the jobs write to the output of tenure cron");
            }
            "PATH" if value.contains('$') => {
                warn("a crontab does not expand $ in a variable's value");
            }
            _ if name.starts_with("TENURE_") => {
                return Err(format!(
                    "{name} has no effect here: set it for tenure cron itself, or use a flag"
                ));
            }
            _ => {}
        }
        self.variable_bytes += name.len() + value.len() + "=\n".len();
        if self.variable_bytes > MAX_TEXT_BYTES {
            return Err(
                "the variables exceed 16 KB: set them in the environment of tenure cron".into()
            );
        }
        self.crontab.variables.push((name.to_owned(), value.to_owned()));
        Ok(())
    }

    /// Returns the error in the entry's comment, and records those in its own line.
    fn add_entry(
        &mut self,
        number: usize,
        line: &str,
        header: Option<String>,
    ) -> Result<(), String> {
        let (expression, command) = split_entry(line);
        let schedule = parse_schedule(&expression, self.zone.as_deref());
        let command = self.check_first_word(command, &expression).and_then(|()| unescape(command));
        let errors = [schedule.as_ref().err(), command.as_ref().err()].into_iter().flatten();
        self.errors.extend(errors.map(|error| format!("line {number}: {error}")));
        let (name, flags) = self.parse_header(number, &header.unwrap_or_default())?;
        let (Ok(schedule), Ok(command)) = (schedule, command) else { return Ok(()) };
        let in_flags = |error| format!("in the flags of {name}: {error}");
        let options = self.flags.job(&flags, &schedule).map_err(in_flags)?;
        let max_delay = flags::max_delay(&options);
        let settings =
            Settings::new(name.clone(), options, self.global).map_err(|(_, failure)| {
                format!("{}: {}; {}", failure.message, failure.reason, failure.advice)
            })?;
        self.crontab.entries.push(Entry {
            job: CronJob {
                name,
                schedule,
                max_delay,
                max_attempts: settings.job.max_attempts,
                backoff: settings.job.backoff,
                needs_candidate: flags::needs_candidate(&settings),
            },
            text: EntryText { schedule: expression, zone: self.zone.clone(), flags, command },
            variable_count: self.crontab.variables.len(),
            drain_timeout: settings.budget.drain_timeout,
        });
        Ok(())
    }

    fn parse_header(
        &mut self,
        number: usize,
        header: &str,
    ) -> Result<(ElectionName, Vec<String>), String> {
        let (name, flags) = split_word(header);
        if name.is_empty() || name.starts_with('-') {
            // A name derived from the command would change with it, and repeat a tick in a deploy.
            return Err(
                "the entry has no name; put this directly above it, with no line between: # tenure: NAME".into()
            );
        }
        let name = ElectionName::new(name).map_err(|error| error.to_string())?;
        if let Some(earlier) = self.name_lines.insert(name.clone(), number) {
            return Err(format!("the entry in line {earlier} is called {name}, too: rename one"));
        }
        Ok((name, if flags.is_empty() { Vec::new() } else { command_line::parse(flags)?.0 }))
    }

    /// Refuses the extra columns of other formats, which would be run as the command.
    fn check_first_word(&self, command: &str, expression: &str) -> Result<(), String> {
        let (word, rest) = split_word(command);
        if word.is_empty() || word.starts_with('#') {
            return Err("the entry has no command".into());
        }
        let is_field = word.chars().all(|c| c.is_ascii_digit() || "*?,-/".contains(c))
            || Schedule::cron(&format!("* * * * {word}"), Calendar::UTC).is_ok();
        if is_field && !expression.starts_with('@') {
            return Err(format!(
                "{word:?} looks like a sixth field: there are no seconds or years, but there is @every 10s"
            ));
        }
        let path = variable(&self.crontab.variables, "PATH").map(OsString::from);
        let path = path.or_else(|| std::env::var_os("PATH"));
        let is_account = || {
            find_program(Path::new(word), path.as_deref()).is_err()
                && User::from_name(word).is_ok_and(|user| user.is_some())
        };
        if !rest.is_empty() && (word == "root" || is_account()) {
            return Err(format!(
                "{word} is a user: remove that column, since jobs run as the user of tenure cron"
            ));
        }
        Ok(())
    }
}

fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace)
        .map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// Splits a line into its schedule and its command.
fn split_entry(line: &str) -> (String, &str) {
    let (first, mut rest) = split_word(line);
    let mut words = vec![first];
    let count = if first == "@every" {
        2
    } else if first.starts_with('@') {
        1
    } else {
        5
    };
    while words.len() < count && !rest.is_empty() {
        let (word, after) = split_word(rest);
        words.push(word);
        rest = after;
    }
    (words.join(" "), rest)
}

fn unquote(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}

/// Cron ends a command at a `%`, and other programs that read crontabs do not.
fn unescape(command: &str) -> Result<String, String> {
    if command.replace(r"\\", "").replace(r"\%", "").contains('%') {
        return Err(r"cron would end the command at the %: write \%".into());
    }
    Ok(command.replace(r"\%", "%"))
}
