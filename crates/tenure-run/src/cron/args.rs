//! The command line of `tenure cron`.

use std::path::PathBuf;

use clap::Args;
use tenure_command::{global::GlobalArgs, help::epilogue_with_codes, targets, web::HttpArgs};
use tenure_core::ElectionName;

use super::{command, crontab::Source, flags::SharedFlags, names};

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
    pub(super) file: PathBuf,
    /// The application, which prefixes the names of entries that have none; with a URL, these need it
    #[arg(long, value_name = "APP")]
    pub(super) name: Option<ElectionName>,
    /// Read the file again when it has changed
    #[arg(long)]
    pub(super) watch: bool,
    #[command(flatten)]
    pub(super) shared: SharedFlags,
    /// Check the file and show each job's next ticks, without a store
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Run one tick of a job now: its newest if that failed, or the one at this date or time
    #[arg(long, num_args = 1..=2, value_names = ["JOB", "SLOT"], conflicts_with = "dry_run",
          action = clap::ArgAction::Set)]
    pub(super) rerun: Vec<String>,
    /// Run a job now, once no other run is in progress. This takes no tick, and moves no deadline
    #[arg(long, value_name = "JOB", conflicts_with_all = ["dry_run", "rerun"])]
    pub(super) run: Option<String>,
    #[command(flatten)]
    pub(super) web: HttpArgs,
}

impl CronArgs {
    /// The part of the command line that determines the jobs' names.
    pub(super) fn command_line(&self) -> String {
        let app = self.name.as_ref().map(|app| format!(" --name {app}")).unwrap_or_default();
        let file = self.file.display().to_string();
        let quoted = format!("'{}'", file.replace('\'', r"'\''"));
        format!("tenure cron {}{app}", if command::is_plain(&file) { file } else { quoted })
    }

    pub(super) fn source<'a>(&'a self, global: &'a GlobalArgs) -> Source<'a> {
        let default_app =
            (self.dry_run || !targets::is_explicit(global)).then(|| names::app_of(&self.file));
        let app = self.name.as_ref().map(ToString::to_string).or(default_app);
        let shared = self.shared.clone();
        Source { path: &self.file, global, app, is_dry_run: self.dry_run, shared }
    }
}
