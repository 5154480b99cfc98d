//! The log of `tenure cron` itself, with the events of ticks that have no process to report them.

use std::{
    collections::{BTreeMap, btree_map::Entry::Vacant},
    io,
    path::PathBuf,
};

use tenure_command::{
    error::CliResult,
    log::NOTICE_TARGET,
    name::random_id,
    output::{
        Output, json,
        queue::{Priority, STDERR},
        time::LineTimestamp,
    },
};
use tenure_core::{CandidateId, ElectionName, Token, WallTime, job::scheduler::Cause};

use super::{crontab::Entry, flags::FlagParser};
use crate::{
    report::{Event, EventLog},
    settings::{options::MonitoringArgs, target::StoreTarget},
};

/// Logs a line that concerns no single tick. `Err` is a warning.
pub(super) fn notice(output: Output, message: Result<String, String>) {
    match message {
        Ok(message) | Err(message) if output.json => {
            let line = json::line(&Event::Notice { message }, &LineTimestamp::now()) + "\n";
            STDERR.print(line.as_bytes(), Priority::Normal);
        }
        Ok(message) => tracing::info!("{message}"),
        Err(warning) => tracing::warn!(target: NOTICE_TARGET, "{warning}"),
    }
}

pub(super) struct TickLog {
    /// One log for each `--events-file` that has had an event, and one for the entries without.
    logs: BTreeMap<Option<PathBuf>, EventLog>,
    id: CandidateId,
    monitoring: MonitoringArgs,
    output: Output,
    store: String,
}

impl TickLog {
    pub(super) fn start(store: &StoreTarget, output: Output) -> CliResult<Self> {
        let (id, monitoring) =
            (random_id(std::process::id())?, FlagParser::new().defaults()?.monitoring);
        Ok(Self { logs: BTreeMap::new(), id, monitoring, output, store: store.describe() })
    }

    /// Maps a job's name to its line.
    pub(super) fn scheduled(&self, Entry { job, location, text, .. }: &Entry) {
        if self.output.json {
            return notice(self.output, Ok(format!("scheduled job {} from {location}", job.name)));
        }
        tracing::info!(election = %job.name, entry = location, schedule = text.schedule, "scheduled job");
    }

    pub(super) fn delayed(&mut self, entry: &Entry, tick: WallTime, cause: Cause) {
        let event = match cause {
            Cause::Unavailable(why) => {
                Event::Unanswered { store: self.store.clone(), reason: Some(why) }
            }
            cause => Event::Refused { reason: cause.describe(&entry.job.name).1 },
        };
        self.emit(entry, tick, &event);
    }

    pub(super) fn spawn_failed(&mut self, entry: &Entry, tick: WallTime, error: &io::Error) {
        let reason = format!("cannot start a process: {error}");
        self.emit(entry, tick, &Event::Refused { reason });
    }

    pub(super) fn given_up(&mut self, entry: &Entry, tick: WallTime, cause: &Cause) {
        let job = &entry.job;
        let (reason, description) = cause.describe(&job.name);
        let event = match cause {
            // Emit the same event as a job's process that finds its schedule to be new.
            Cause::NewSchedule => Event::SlotTaken {
                slot: String::new(),
                slot_token: Token::default(),
                taken_by_self: false,
                is_constant: false,
                own_slot: None,
                description,
                rerun: format!("--rerun {} {}", job.name, job.schedule.format(tick)),
            },
            _ => Event::TickSkipped { reason, description },
        };
        self.emit(entry, tick, &event);
    }

    pub(super) fn finish(&mut self) {
        self.logs.values_mut().for_each(EventLog::finish);
    }

    fn emit(&mut self, entry: &Entry, tick: WallTime, event: &Event) {
        // The job's own process reports a file that cannot be opened.
        let mut files = [entry.events_file.clone(), None].into_iter();
        let file = files.find(|file| self.open(&entry.job.name, file.clone()).is_ok());
        let Some(log) = file.and_then(|file| self.logs.get_mut(&file)) else { return };
        log.election = entry.job.name.clone();
        log.tick = Some(entry.job.schedule.format(tick));
        log.entry = Some(entry.location.clone());
        log.emit(event);
    }

    fn open(&mut self, name: &ElectionName, events_file: Option<PathBuf>) -> CliResult<()> {
        if let Vacant(slot) = self.logs.entry(events_file.clone()) {
            let monitoring = MonitoringArgs { events_file, ..self.monitoring.clone() };
            let (id, pid) = (self.id.clone(), std::process::id());
            slot.insert(EventLog::start(name.clone(), id, pid, &monitoring, self.output)?);
        }
        Ok(())
    }
}
