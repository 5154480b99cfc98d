//! Parses a crontab. Whatever could mean two things is refused, with the corrected line.
//!
//! A *header* is a comment such as `# tenure: backup --attempts 3`. It gives a name and flags to the
//! entry directly below it.

use std::{collections::BTreeMap, ffi::OsString};

use tenure_command::command_line;
use tenure_core::{
    ElectionName,
    backend::decode_text,
    job::{Schedule, scheduler::CronJob},
};
use tenure_quorum::clock;

use super::{
    columns::{self, REBOOT, split_word},
    command,
    crontab::{BootEntry, Crontab, Entry, EntryText, MAX_FILE_BYTES, Source, shell, variable},
    flags::{self, FlagParser},
    names, user,
};
use crate::settings::{Settings, hooks, slots::Zone};

const MAX_ENTRIES: usize = 1000;
/// The limit for a line, and for all variables together. They reach a job's process in one
/// environment variable, which the kernel limits to 128 KiB.
const MAX_TEXT_BYTES: usize = 16 << 10;

/// On failure, returns every error in the file.
pub(super) fn parse(bytes: &[u8], source: &Source<'_>) -> Result<Crontab, Vec<String>> {
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(vec!["it is larger than 1 MB".into()]);
    }
    let text = decode_text(bytes).filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| vec![String::from("it is not text: save it as UTF-8")])?;

    // A deploy may have truncated the file, and not yet written it.
    if text.trim().is_empty() {
        return Err(vec!["it is empty; to run no jobs, put a comment into it".into()]);
    }
    let mut parser = Parser::run(&text, source, false);
    // In a system crontab, every entry has a user column. But that may become clear only at a later
    // entry, so the file is then parsed again from the top.
    if parser.has_users {
        parser = Parser::run(&text, source, true);
    }
    if parser.errors.is_empty() { Ok(parser.crontab) } else { Err(parser.errors) }
}

/// What a line means for a header above it.
#[derive(Clone, Copy)]
enum LineKind {
    Header,
    Entry,
    /// An entry that is commented out.
    DisabledEntry,
    Other,
}

/// A header that no entry has used yet.
enum PendingHeader {
    /// It is in the previous line, and has this name and these flags.
    DirectlyAbove(String),
    /// It is in this line, and something other than an entry followed it.
    Stray(usize),
    /// It is in this line, and only disabled entries have followed it.
    Disabled(usize),
}

struct Parser<'a> {
    source: &'a Source<'a>,
    flags: FlagParser,
    crontab: Crontab,
    /// The number of the current line.
    number: usize,
    /// This is a system crontab, whose entries have a user column.
    has_users: bool,
    zone: Option<String>,
    header: Option<PendingHeader>,
    name_lines: BTreeMap<ElectionName, usize>,
    entry_count: usize,
    variable_bytes: usize,
    errors: Vec<String>,
}

impl<'a> Parser<'a> {
    fn run(text: &str, source: &'a Source<'a>, has_users: bool) -> Self {
        let mut parser = Self {
            source,
            flags: FlagParser::new(),
            crontab: Crontab::default(),
            number: 0,
            has_users,
            zone: None,
            header: None,
            name_lines: BTreeMap::new(),
            entry_count: 0,
            variable_bytes: 0,
            errors: Vec::new(),
        };
        for line in text.replace("\r\n", "\n").split(['\n', '\r']) {
            parser.number += 1;
            if let Err(error) = parser.parse_line(line.trim_start_matches('\u{feff}').trim()) {
                parser.fail(&error);
            }
            if parser.entry_count.max(parser.errors.len()) > MAX_ENTRIES {
                parser.fail(&format!("a crontab has at most {MAX_ENTRIES} entries"));
                break;
            }
        }
        parser
    }

    fn fail(&mut self, text: &str) {
        self.errors.push(format!("line {}: {text}", self.number));
    }

    fn warn(&mut self, text: &str) {
        self.crontab.warnings.push(format!("line {}: {text}", self.number));
    }

    /// For a problem that depends on the host. `--dry-run` often runs on another one, so it only warns.
    fn refuse_on_this_host(&mut self, problem: &str) {
        if self.source.is_dry_run {
            self.warn(&format!("would be refused here: {problem}"));
        } else {
            self.fail(problem);
        }
    }

    fn parse_line(&mut self, line: &str) -> Result<(), String> {
        let header = match &self.header {
            Some(PendingHeader::DirectlyAbove(text)) => text.clone(),
            _ => String::new(),
        };
        let comment = line.strip_prefix('#').map(|text| text.trim_start_matches(['#', ' ', '\t']));
        let next_header = comment.and_then(|text| text.split_once(':'));
        let next_header = next_header.filter(|(key, _)| key.trim().eq_ignore_ascii_case("tenure"));
        let starts_schedule = |c: char| c.is_ascii_digit() || "*?@".contains(c);
        let kind = match comment {
            Some(_) if next_header.is_some() => LineKind::Header,
            Some(text) if columns::is_entry(text) => LineKind::DisabledEntry,
            None if line.trim_start_matches(['-', ' ']).starts_with(starts_schedule) => {
                LineKind::Entry
            }
            _ => LineKind::Other,
        };
        self.check_header(kind)?;
        if line.len() > MAX_TEXT_BYTES {
            return Err("it is longer than 16 KB: put it into a script".into());
        }
        if line.is_empty() || line.starts_with('#') {
            if let Some((_, text)) = next_header {
                self.header = Some(PendingHeader::DirectlyAbove(text.to_owned()));
            }
            return Ok(());
        }
        if line.contains(char::REPLACEMENT_CHARACTER) {
            return Err("it is not valid UTF-8: save the file as UTF-8".into());
        }
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_.".contains(c))
        };
        match line.split_once('=').filter(|(name, _)| is_name(name.trim_end())) {
            Some((name, value)) => self.assign(name.trim_end(), unquote(value.trim_start())),
            None if line.starts_with("export ") => {
                Err("a crontab sets variables without export".into())
            }
            None => self.add_entry(line, &header),
        }
    }

    /// Reports a header that has become separated from its entry. A job that lost its name unnoticed
    /// would run its ticks a second time, under another name.
    fn check_header(&mut self, kind: LineKind) -> Result<(), String> {
        use PendingHeader::{DirectlyAbove, Disabled, Stray};
        let Some(header) = self.header.take() else { return Ok(()) };
        let previous = self.number - 1;
        let advice = |number| {
            format!("move the # tenure: comment of line {number} directly above its entry")
        };
        match (header, kind) {
            (DirectlyAbove(_), LineKind::Header) => {
                return Err(format!("line {previous} is a # tenure: comment, too: join the two"));
            }
            (DirectlyAbove(_), LineKind::DisabledEntry) => self.header = Some(Disabled(previous)),
            (DirectlyAbove(_), LineKind::Other) => self.header = Some(Stray(previous)),
            (Stray(number), LineKind::Header) => {
                self.warn(&format!("this replaces the # tenure: comment of line {number}"));
            }
            (Stray(number), LineKind::Entry) => {
                return Err(format!("{}, or remove it", advice(number)));
            }
            (Disabled(number), LineKind::Entry) => self.warn(&format!(
                "this entry has no name or flags: {}, or add an empty line",
                advice(number)
            )),
            (header @ Stray(_), LineKind::Other)
            | (header @ Disabled(_), LineKind::DisabledEntry) => self.header = Some(header),
            // The header has found its entry, or belongs to a disabled one.
            (DirectlyAbove(_), LineKind::Entry)
            | (Stray(_), LineKind::DisabledEntry)
            | (Disabled(_), LineKind::Header | LineKind::Other) => {}
        }
        Ok(())
    }

    fn assign(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "CRON_TZ" => {
                let zone = Some(value).filter(|zone| !zone.is_empty());
                Zone::for_schedule(zone)?;
                self.zone = zone.map(str::to_owned);
            }
            "TZ" if self.zone.is_none() => {
                self.warn("TZ is only for the commands; CRON_TZ sets the zone of the schedules");
            }
            "MAILTO" if !value.is_empty() => {
                self.warn(
                    "MAILTO is ignored: no mail is sent; --on-failure reports a job that fails",
                );
            }
            "PATH" if value.contains('$') => {
                self.warn("a crontab does not expand $ in a variable's value");
            }
            "HOME" => {
                self.warn("HOME does not set the working directory, which is that of tenure cron");
            }
            "RANDOM_DELAY" => self.warn("RANDOM_DELAY is ignored: jobs start at their ticks"),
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

    fn add_entry(&mut self, line: &str, header: &str) -> Result<(), String> {
        self.entry_count += 1;
        let (name, flags) = match split_word(header) {
            (word, _) if word.is_empty() || word.starts_with('-') => (None, header.trim()),
            (name, flags) => (Some(name), flags),
        };
        let (expression, rest) = columns::split_entry(line, name.is_some())?;
        let schedule = match expression.as_str() {
            REBOOT if header.trim().is_empty() => None,
            REBOOT => return Err("@reboot has no ticks, so it takes no name or flags".into()),
            text => Some(columns::parse_schedule(text, self.zone.as_deref())?),
        };
        // `None` is `@reboot`. `Some(None)` never fires: some people disable an entry with February 31.
        if schedule == Some(None) {
            self.warn("the schedule never fires, so the entry is skipped");
            return Ok(());
        }
        let written = self.find_command(&expression, rest, name.is_some())?;
        let command = columns::unescape(written, line)
            .inspect_err(|error| self.fail(error))
            .unwrap_or_default();
        if self.source.is_dry_run {
            for warning in command::pitfalls(&command, flags, shell(&self.crontab.variables)) {
                self.warn(&warning);
            }
        }
        let Some(schedule) = schedule.flatten() else {
            self.warn("@reboot runs on every replica, each time that tenure cron starts");
            let variable_count = self.crontab.variables.len();
            self.crontab.boot_entries.push(BootEntry {
                line: self.number,
                command,
                variable_count,
            });
            return Ok(());
        };
        let is_unnamed = name.is_none();
        let name = self.register_name(name, &expression, written)?;
        let flags = if flags.is_empty() { Vec::new() } else { command_line::parse(flags)?.0 };
        self.add_job(
            (name, is_unnamed),
            schedule,
            EntryText { schedule: expression, zone: self.zone.clone(), flags, command },
        )
    }

    /// Returns the command as written, without the user and cronie's option.
    fn find_command<'t>(
        &mut self,
        schedule: &str,
        text: &'t str,
        is_named: bool,
    ) -> Result<&'t str, String> {
        let path = variable(&self.crontab.variables, "PATH").map(OsString::from);
        let path = path.or_else(|| std::env::var_os("PATH"));
        self.has_users |= user::has_column(text, path.as_deref());
        let mut command = match split_word(text) {
            (user, command) if self.has_users && !user.contains('/') => command,
            _ => text,
        };
        if let ("-n", rest) = split_word(command) {
            self.warn("-n is ignored, because no mail is sent");
            command = rest;
        }
        if command.is_empty() || command.starts_with('#') {
            return Err("the entry has no command".into());
        }
        let checked = if self.has_users {
            user::check_column(schedule, text, shell(&self.crontab.variables), path.as_deref())
        } else {
            user::check_command(command, path.as_deref())
        };
        match checked {
            // A named entry was written for Tenure, so its unknown first word is unlikely to be a user.
            Err(problem) if is_named && !self.has_users => self.warn(&problem),
            Err(problem) => self.refuse_on_this_host(&problem),
            Ok(()) if self.source.is_dry_run => {
                let is_command = |word: &str| user::is_command(word, path.as_deref());
                if let Some(program) = command::missing_program(command, is_command) {
                    self.warn(&format!("{program:?} is missing or not executable on this host"));
                }
            }
            Ok(()) => {}
        }
        Ok(command)
    }

    fn register_name(
        &mut self,
        given: Option<&str>,
        schedule: &str,
        command: &str,
    ) -> Result<ElectionName, String> {
        self.crontab.has_derived_names |= given.is_none();
        let app = self.source.app.as_deref().unwrap_or("APP");
        let name = given.map_or_else(
            || names::derive(app, schedule, self.zone.as_deref(), command),
            String::from,
        );
        let name = ElectionName::new(name).map_err(|error| error.to_string())?;
        match (self.name_lines.insert(name.clone(), self.number), given) {
            (None, _) => Ok(name),
            (Some(earlier), Some(_)) => {
                Err(format!("the entry in line {earlier} is called {name}, too: rename one"))
            }
            (Some(earlier), None) => Err(format!(
                "the entry in line {earlier} is the same; put this directly above one of them: # tenure: NAME"
            )),
        }
    }

    fn add_job(
        &mut self,
        (name, is_unnamed): (ElectionName, bool),
        schedule: Schedule,
        text: EntryText,
    ) -> Result<(), String> {
        if schedule.next(clock::wall_time()) == Schedule::NEVER {
            self.warn("the schedule has no further ticks");
        }
        let in_flags = |error| format!("in the flags of {name}: {error}");
        let mut options = self.flags.job(&text.flags, &schedule).map_err(in_flags)?;
        // With a missing `--on-failure` hook the job cannot start, and no hook could report that.
        if let Err(failure) = hooks::find_failure_hook(&options) {
            self.refuse_on_this_host(&format!("{}: {}", failure.message, failure.reason));
        }
        self.source.shared.apply_to(&mut options);
        let max_delay = flags::max_delay(&options);
        let settings =
            Settings::new(name.clone(), options, self.source.global).map_err(|(_, failure)| {
                format!("{}: {}; {}", failure.message, failure.reason, failure.advice)
            })?;
        if let Err(failure) = settings.store.check_ttl(settings.options.timing.ttl) {
            let problem = format!("{name} cannot run: {}; {}", failure.message, failure.advice);
            // The other entries must keep running. Each tick of this one is a failed run.
            if self.source.is_dry_run {
                return Err(problem);
            }
            self.warn(&problem);
        }
        if let Some(advice) = settings.ttl_advice.as_ref().filter(|_| self.source.is_dry_run) {
            self.warn(advice);
        }
        self.crontab.quota_notices.extend(settings.quota_notice.clone());
        self.crontab.entries.push(Entry {
            job: CronJob {
                name,
                schedule,
                max_delay,
                max_attempts: settings.job.max_attempts,
                backoff: settings.job.backoff,
                needs_candidate: flags::needs_candidate(&settings),
                is_unnamed,
            },
            text,
            variable_count: self.crontab.variables.len(),
            deadline: settings.job.deadline,
            drain_timeout: settings.budget.drain_timeout,
            events_file: settings.options.monitoring.events_file,
            line: self.number,
            location: format!("{}:{}", self.source.path.display(), self.number),
        });
        Ok(())
    }
}

fn unquote(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}
