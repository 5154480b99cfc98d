//! `tenure cron`: a timer that starts `tenure run` at each tick of a crontab.
//!
//! It holds no lease and keeps no state. Every replica may start a tick, and the job's slot record
//! lets one of them run it, so there is no scheduler to fail over.

mod boot;
mod columns;
mod command;
mod crontab;
mod daemon;
mod file_watch;
mod flags;
mod names;
mod parser;
mod progress;
mod reader;
mod start;
#[cfg(test)]
mod tests;
mod tick_log;
mod user;

use std::{iter, os::unix::process::CommandExt, path::PathBuf};

use clap::Args;
use serde_json::json;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::epilogue_with_codes,
    output::{Output, human, json},
    web::HttpArgs,
};
use tenure_core::{ElectionName, job::Schedule};
use tenure_quorum::clock;

use boot::Boot;
use crontab::{Crontab, Entry, Source};
use flags::SharedFlags;
pub(crate) use progress::ScheduledTick;
pub(crate) use start::START_VAR;
use start::{Reason, Start};

/// How many ticks `--dry-run` shows for each job.
const SHOWN_TICKS: usize = 3;

/// Run a crontab on every replica, and each tick once
///
/// The file is a crontab, as for cron or supercronic. A comment directly above an entry can name it,
/// and add flags of `tenure run` for jobs: `# tenure: report --time-limit 2h --attempts 3`. A tick may
/// start late, until the next one and within its --wait (1h). Otherwise `tenure jobs` shows it as missed.
///
/// SIGHUP reads the file again. After SIGTERM, running jobs get their --drain-timeout (8s) to finish,
/// and then the stop signal and the same time again.
#[derive(Debug, Clone, Args)]
#[command(after_help = epilogue_with_codes(
    &[
        ("tenure cron crontab --name shop", "on every replica"),
        ("tenure cron crontab --dry-run", "check the file, and show the next ticks"),
        ("tenure cron crontab --rerun report", "repeat the tick that failed"),
        ("tenure cron crontab --rerun report 2026-12-24T03:00", "make up for this tick"),
    ],
    &[("0", "stopped by a signal, or the file is valid"), ("2", "the file, URL or login is not valid"),
      ("any", "with --rerun: as for tenure run")],
))]
pub struct CronArgs {
    /// The crontab
    file: PathBuf,
    /// The application, which prefixes the names of entries that have none; with a URL, these need it
    #[arg(long, value_name = "APP")]
    name: Option<ElectionName>,
    /// Read the file again when it has changed
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    shared: SharedFlags,
    /// Check the file and show each job's next ticks, without a store
    #[arg(long)]
    dry_run: bool,
    /// Run one tick of a job now: its newest if that failed, or the one at this date or time
    #[arg(long, num_args = 1..=2, value_names = ["JOB", "SLOT"], conflicts_with = "dry_run",
          action = clap::ArgAction::Set)]
    rerun: Vec<String>,
    #[command(flatten)]
    web: HttpArgs,
}

/// Runs `tenure cron`, or one of the jobs that it starts with its own command line.
pub fn cron(args: &CronArgs, global: &GlobalArgs) -> CliResult<u8> {
    if let Some(start) = Start::from_env() {
        let (name, mut options) = start?.prepare()?;
        args.shared.apply_to(&mut options);
        return crate::run_with_options(name, options, global);
    }
    if let Some(boot) = Boot::from_env() {
        match boot?.exec()? {}
    }
    if args.dry_run {
        // The store's URL may limit the ttl, but a check needs no store.
        let url = global.url.clone().or_else(|| Some("mem://".into()));
        let global = &GlobalArgs { url, ..global.clone() };
        let source = Source::new(args, global);
        let crontab = source.load(&source.read())?;
        if crontab.has_derived_names && args.name.is_none() {
            let hint = "with a URL, entries without names need --name APP";
            tick_log::notice(global.output(), Ok(hint.into()));
        }
        print_ticks(&crontab, global.output())?;
        return Ok(Exit::Success.code());
    }
    if !crate::process_tree::proc_matches_namespace() {
        return Err(Failure { exit: Exit::Usage, ..crate::foreign_proc_error() });
    }
    let store = crate::store::find(&flags::FlagParser::new().defaults()?.member, global)?;
    let source = Source::new(args, global);
    let Some((name, slot)) = args.rerun.split_first() else {
        if args.watch && args.file.exists() && !args.file.is_file() {
            return Err(Failure::usage(
                "--watch needs a regular file",
                "a pipe can be read only once",
                "save the crontab in a file",
            ));
        }
        return daemon::run(args, &source, &store);
    };
    let crontab = source.load(&source.read())?;
    let Some(entry) = crontab.entry(name) else {
        let file = args.file.display();
        let app = args.name.as_ref().map(|app| format!(" --name {app}")).unwrap_or_default();
        let advice = format!("list the jobs with: tenure cron {file}{app} --dry-run");
        return Err(Failure::usage(
            format!("job {name} not found"),
            format!("{file} has no such entry"),
            advice,
        ));
    };
    let error = Start::new(&crontab, entry, Reason::Rerun(slot.first().cloned())).command().exec();
    Err(Failure::out_of_resources("cannot start the job", error))
}

fn print_ticks(crontab: &Crontab, output: Output) -> CliResult<()> {
    let now = clock::wall_time();
    let next_ticks = |entry: &Entry| {
        let schedule = &entry.job.schedule;
        let ticks = iter::successors(Some(schedule.next(now)), |tick| Some(schedule.next(*tick)));
        let ticks = ticks.take_while(|tick| *tick != Schedule::NEVER);
        ticks.take(SHOWN_TICKS).map(|tick| schedule.format(tick)).collect::<Vec<_>>()
    };
    let entries = crontab.entries.iter();
    if output.json {
        let jobs = entries.map(|entry| {
            json!({
                "election": entry.job.name, "schedule": entry.text.schedule, "zone": entry.text.zone,
                "command": entry.text.command, "next": next_ticks(entry),
            })
        });
        return output.data(&json::text(&json!({ "jobs": jobs.collect::<Vec<_>>() })));
    }
    let row = |entry: &Entry| {
        vec![entry.job.name.to_string(), entry.text.schedule.clone(), next_ticks(entry).join("  ")]
    };
    let rows: Vec<_> = entries.map(row).collect();
    output.data(&human::table(&["job", "schedule", "next ticks"], &rows, output.styler()))
}
