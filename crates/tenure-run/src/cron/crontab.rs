//! A valid crontab, and where it comes from.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tenure_command::global::GlobalArgs;
use tenure_core::{job::scheduler::CronJob, work::Deadline};

use super::flags::SharedFlags;

pub(super) const MAX_FILE_BYTES: u64 = 1 << 20;

/// A valid crontab.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Crontab {
    pub(super) entries: Vec<Entry>,
    pub(super) boot_entries: Vec<BootEntry>,
    /// All assignments, in order.
    pub(super) variables: Vec<(String, String)>,
    pub(super) has_derived_names: bool,
    pub(super) warnings: Vec<String>,
    /// Log lines about how a CPU quota has changed its jobs' lease and kill margin. `Err` is a warning.
    pub(super) quota_notices: std::collections::BTreeSet<Result<String, String>>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) job: CronJob,
    pub(super) text: EntryText,
    /// How many of the crontab's variables stand above the entry.
    pub(super) variable_count: usize,
    pub(super) deadline: Deadline,
    pub(super) drain_timeout: Duration,
    pub(super) events_file: Option<PathBuf>,
    pub(super) line: usize,
    /// `FILE:LINE`. The log names this, because a command may hold secrets.
    pub(super) location: String,
}

/// The parts of an entry, as the file has them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct EntryText {
    pub(super) schedule: String,
    pub(super) zone: Option<String>,
    pub(super) flags: Vec<String>,
    pub(super) command: String,
}

/// An `@reboot` entry.
#[derive(Debug, PartialEq)]
pub(super) struct BootEntry {
    pub(super) line: usize,
    pub(super) command: String,
    pub(super) variable_count: usize,
}

/// The value of the last assignment to `name`.
pub(super) fn variable<'a>(variables: &'a [(String, String)], name: &str) -> Option<&'a str> {
    variables.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.as_str())
}

pub(super) fn shell(variables: &[(String, String)]) -> &str {
    variable(variables, "SHELL").unwrap_or("/bin/sh")
}

impl Crontab {
    pub(super) fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.job.name.as_str() == name)
    }

    pub(super) fn variables_of(&self, entry: &Entry) -> &[(String, String)] {
        &self.variables[..entry.variable_count]
    }
}

/// A crontab's file, and what its meaning depends on.
pub(super) struct Source<'a> {
    pub(super) path: &'a Path,
    pub(super) global: &'a GlobalArgs,
    /// The prefix of derived names. `None` if they need `--name`.
    pub(super) app: Option<String>,
    /// `--dry-run` often runs on another host, so it only warns of users and unknown commands.
    pub(super) is_dry_run: bool,
    pub(super) shared: SharedFlags,
}
