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
mod versions;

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
        ("tenure cron crontab --name shop --label-output --on-failure ./notify", ""),
        ("tenure cron crontab --run report", "run it now"),
        ("tenure cron crontab --rerun report", "repeat the tick that failed"),
        ("tenure cron crontab --rerun report 2026-12-24T03:00", "make up for this tick"),
    ],
    &[("0", "stopped by a signal, or the file is valid"), ("2", "the file, URL or login is not valid"),
      ("any", "with --run or --rerun: as for tenure run")],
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
    /// Run a job now, once no other run is in progress. This takes no tick, and sets no deadline
    #[arg(long, value_name = "JOB", conflicts_with_all = ["dry_run", "rerun"])]
    run: Option<String>,
    #[command(flatten)]
    web: HttpArgs,
}

impl CronArgs {
    /// The part of the command line that determines the jobs' names.
    fn command_line(&self) -> String {
        let app = self.name.as_ref().map(|app| format!(" --name {app}")).unwrap_or_default();
        let file = self.file.display().to_string();
        let quoted = format!("'{}'", file.replace('\'', r"'\''"));
        format!("tenure cron {}{app}", if command::is_plain(&file) { file } else { quoted })
    }
}

/// Runs `tenure cron`, or one of the jobs that it starts with its own command line.
pub fn cron(args: &CronArgs, global: &GlobalArgs) -> CliResult<u8> {
    if let Some(start) = Start::from_env() {
        let (name, mut options) = start?.prepare()?;
        args.shared.apply_to(&mut options);
        // A URL may hold a password.
        let has_url = global.url.is_some() && std::env::var_os("TENURE_URL").is_none();
        let url = if has_url { " (with the same --url)" } else { "" };
        options.run_now = Some(format!("{} --run {name}{url}", args.command_line()));
        return crate::run_with_options(name, options, global);
    }
    if let Some(boot) = Boot::from_env() {
        match boot?.exec()? {}
    }
    let mut defaults = flags::FlagParser::new().defaults()?;
    args.shared.apply_to(&mut defaults);
    let hook = crate::hooks::find_failure_hook(&defaults).map_err(|failure| {
        Failure::usage(failure.message, failure.reason, "give a program that this user may execute")
    });
    if args.dry_run {
        if let Err(Failure { message, reason, .. }) = hook {
            let warning = format!("would be refused here: {message}: {reason}");
            tick_log::notice(global.output(), Err(warning));
        }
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
    hook?;
    let store = crate::store::find(&defaults.member, global)?;
    let source = Source::new(args, global);
    let rerun = args.rerun.first().map(|name| (name, Reason::Rerun(args.rerun.get(1).cloned())));
    let Some((name, reason)) = rerun.or(args.run.as_ref().map(|name| (name, Reason::Now))) else {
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
        let advice = format!("list the jobs with: {} --dry-run", args.command_line());
        return Err(Failure::usage(
            format!("job {name} not found"),
            format!(
                "{file} has no such entry; an entry without a name gets a new one when it is edited"
            ),
            advice,
        ));
    };
    let error = Start::new(&crontab, entry, reason).command().exec();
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
                "command": entry.text.command, "next": next_ticks(entry), "line": entry.line,
            })
        });
        return output.data(&json::text(&json!({ "jobs": jobs.collect::<Vec<_>>() })));
    }
    let row = |entry: &Entry| {
        let Entry { job, text, line, .. } = entry;
        let ticks = next_ticks(entry).join("  ");
        vec![
            job.name.to_string(),
            text.schedule.clone(),
            ticks,
            line.to_string(),
            text.command.clone(),
        ]
    };
    let rows: Vec<_> = entries.map(row).collect();
    output.data(&human::table(
        &["job", "schedule", "next ticks", "line", "command"],
        &rows,
        output.styler(),
    ))
}
