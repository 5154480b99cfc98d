//! The log of `tenure cron` itself, with the events of ticks that have no process to report them.

use std::io;

use tenure_command::{
    error::{CliResult, Failure},
    log::NOTICE_TARGET,
    name::random_id,
    output::{
        Output, json,
        queue::{Priority, STDERR},
        time::LineTimestamp,
    },
};
use tenure_core::{
    ElectionName, Token, WallTime,
    job::scheduler::{Cause, CronJob},
};

use super::flags::FlagParser;
use crate::{
    report::{Event, EventLog},
    store::StoreTarget,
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
    events: EventLog,
    store: String,
}

impl TickLog {
    pub(super) fn start(store: &StoreTarget, output: Output) -> CliResult<Self> {
        let (pid, monitoring) = (std::process::id(), FlagParser::new().defaults()?.monitoring);
        // Each event replaces this name with its job's.
        let name = ElectionName::new("cron")
            .map_err(|error| Failure::usage("cannot run jobs", error, ""))?;
        let events = EventLog::start(name, random_id(pid)?, pid, &monitoring, output)?;
        Ok(Self { events, store: store.describe() })
    }

    pub(super) fn delayed(&mut self, job: &CronJob, tick: WallTime, cause: Cause) {
        let event = match cause {
            Cause::Unavailable(why) => {
                Event::Unanswered { store: self.store.clone(), reason: Some(why) }
            }
            cause => Event::Refused { reason: describe(&job.name, &cause).1 },
        };
        self.emit(job, tick, &event);
    }

    pub(super) fn spawn_failed(&mut self, job: &CronJob, tick: WallTime, error: &io::Error) {
        let reason = format!("cannot start a process: {error}");
        self.emit(job, tick, &Event::Refused { reason });
    }

    pub(super) fn given_up(&mut self, job: &CronJob, tick: WallTime, cause: &Cause) {
        let (reason, description) = describe(&job.name, cause);
        let event = match cause {
            // The event of a start that finds this out by itself.
            Cause::NewSchedule => Event::SlotTaken {
                slot: String::new(),
                slot_token: Token::default(),
                taken_by_self: false,
                is_constant: false,
                description,
                rerun: format!("--rerun {} {}", job.name, job.schedule.format(tick)),
            },
            _ => Event::TickSkipped { reason, description },
        };
        self.emit(job, tick, &event);
    }

    fn emit(&mut self, job: &CronJob, tick: WallTime, event: &Event) {
        self.events.election = job.name.clone();
        self.events.tick = Some(job.schedule.format(tick));
        self.events.emit(event);
    }
}

/// The cause for programs, and for people.
fn describe(name: &ElectionName, cause: &Cause) -> (&'static str, String) {
    match cause {
        Cause::Late => {
            ("late", "start deadline missed: too many jobs are due, or the store is slow".into())
        }
        Cause::Held => {
            ("held", "previous run is still in progress, or another process holds the lease".into())
        }
        Cause::Paused => ("paused", format!("the election is paused; run tenure resume {name}")),
        Cause::Unavailable(why) => ("unavailable", format!("the store is unavailable: {why}")),
        Cause::StartFailed => ("start_failed", "the command could not be started".into()),
        Cause::NotElected => ("not_elected", "not elected in time".into()),
        Cause::NewSchedule => ("new_schedule", "the schedule is new".into()),
        Cause::Stopped => {
            ("stopped", "shutting down; a pending start or another replica may still run it".into())
        }
    }
}
