//! `tenure cron`: a timer that starts `tenure run` at each tick of a crontab.
//!
//! It keeps no state. Every replica may start a tick, and the job's slot record lets one of them run it, so
//! there is no scheduler to fail over. Its only lease says which version of the file is in force.
//!
//! `parser` turns the file into a `Crontab`, `daemon` waits for its ticks, and `start` turns one
//! tick into the options of `tenure run`.

mod args;
mod boot;
mod columns;
mod command;
mod crontab;
mod daemon;
mod file;
mod file_watch;
mod flags;
mod names;
mod parser;
mod reader;
mod reconciler;
mod rollout;
mod start;
#[cfg(test)]
mod tests;
mod tick_log;
mod user;

use std::{iter, os::unix::process::CommandExt};

use serde_json::json;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{Output, human, json},
};
use tenure_core::job::Schedule;
use tenure_quorum::clock;

use crate::{settings::ttl_variable, startup};
pub use args::CronArgs;
use boot::Boot;
use crontab::{Crontab, Entry};
pub(crate) use start::START_VAR;
use start::{Reason, Start};

/// How many ticks `--dry-run` shows for each job.
const SHOWN_TICKS: usize = 3;

/// Runs `tenure cron`. Its children repeat its command line, so they get here too. The first case that fits wins:
/// 1. A child with a job or an `@reboot` command in its environment runs that.
/// 2. `--dry-run` prints the next ticks.
/// 3. `--run` and `--rerun` exec this program again, as case 1.
/// 4. Otherwise this process is the scheduler.
pub fn cron(args: &CronArgs, global: &GlobalArgs) -> CliResult<u8> {
    if let Some(start) = Start::from_env() {
        let (name, mut options) = start?.prepare()?;
        args.shared.apply_to(&mut options);
        // A URL may hold a password.
        let has_url = global.url.is_some() && std::env::var_os("TENURE_URL").is_none();
        let url = if has_url { " (with the same --url)" } else { "" };
        options.run_now = Some(format!("{} --run {name}{url}", args.command_line()));
        return startup::run_with_options(name, options, global);
    }
    if let Some(boot) = Boot::from_env() {
        match boot?.exec(global)? {}
    }
    let mut defaults = flags::FlagParser::new().defaults()?;
    args.shared.apply_to(&mut defaults);
    let hook = crate::settings::hooks::find_failure_hook(&defaults).map_err(|failure| {
        Failure::usage(failure.message, failure.reason, "give a program that this user may execute")
    });
    if let Some(notice) = ttl_variable::notice(global).filter(|_| defaults.timing.ttl.is_none()) {
        tick_log::notice(global.output(), notice);
    }
    if args.dry_run {
        if let Err(Failure { message, reason, .. }) = hook {
            let warning = format!("would be refused here: {message}: {reason}");
            tick_log::notice(global.output(), Err(warning));
        }
        // The store's URL may limit the ttl, but a check needs no store.
        let url = global.url.clone().or_else(|| Some("mem://".into()));
        let global = &GlobalArgs { url, ..global.clone() };
        let source = args.source(global);
        let crontab = file::load(&source, &file::read(&source))?;
        if crontab.has_derived_names && args.name.is_none() {
            let hint = "with a URL, entries without names need --name APP";
            tick_log::notice(global.output(), Ok(hint.into()));
        }
        print_ticks(&crontab, global.output())?;
        return Ok(Exit::Success.code());
    }
    if !crate::process::tree::proc_matches_namespace() {
        return Err(Failure { exit: Exit::Usage, ..startup::foreign_proc_error() });
    }
    hook?;
    tenure_command::targets::require_named_store(global)?;
    let store = crate::settings::target::find(&defaults.member, global)?;
    store.check_ttl(defaults.timing.ttl)?;
    tenure_command::targets::log_local_cluster_hint(global);
    let source = args.source(global);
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
    let crontab = file::load(&source, &file::read(&source))?;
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
