//! The flags of `tenure run` in a crontab's comments.

use std::time::Duration;

use clap::{Args, FromArgMatches, parser::ValueSource};
use tenure_command::{
    args,
    command_line::{self, CommandLine},
    error::{CliResult, Failure},
};
use tenure_core::{
    backend::StoreProfile,
    job::{Schedule, scheduler::CronJob},
    timing::adaptive::TtlRange,
};

use crate::{
    machine::recipients::SignalScope,
    settings::{
        Settings,
        options::{Options, StdinFrom},
        slots::OncePer,
        target::StoreTarget,
    },
};

/// The flags that an entry may have. The test below lists the others, with the reasons.
const JOB_FLAGS: &str = "time-limit attempts backoff expect-every wait no-wait drain-timeout stop-timeout \
    stop-signal signal-scope kill-margin ttl drift realtime delay priority value cwd env clear-env cgroup check \
    check-interval check-fail check-start-period ready-check eligible-check on-promote on-demote on-loss \
    on-failure label-output hook-timeout events-file wait-children stop-children";

/// The flags of `tenure cron` that apply to all entries.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct SharedFlags {
    /// Length of every job's lease, unless its entry says otherwise. A job survives a somewhat
    /// shorter outage of the store, and waits this long after its host has died. The variable can only
    /// lengthen the default [default: 15s] [env: TENURE_TTL=]
    #[arg(long, value_name = "DUR[..DUR]", value_parser = args::lease)]
    ttl: Option<TtlRange>,
    /// Let every job wait for the daemons that it starts too, unless its entry says otherwise
    #[arg(long)]
    wait_children: bool,
    /// Stop a job's background processes when its command exits, unless its entry says otherwise or
    /// ends in &
    #[arg(long, conflicts_with = "wait_children")]
    stop_children: bool,
    /// How long a job gets to finish after SIGTERM, and then again to stop, unless its entry says
    /// otherwise [default: 8s]
    #[arg(long, value_name = "DUR", value_parser = args::duration)]
    pub(super) drain_timeout: Option<Duration>,
    /// Which processes of a job get the stop signal first, unless its entry says otherwise
    /// [default: main]
    #[arg(long, value_enum, value_name = "WHO")]
    pub(super) signal_scope: Option<SignalScope>,
    /// Run this when a job has failed, unless its entry names another hook. It gets
    /// TENURE_ELECTION, TENURE_ENTRY, TENURE_TICK, TENURE_RESULT and TENURE_EXIT_CODE
    #[arg(long, value_name = "CMD", value_parser = command_line::parse)]
    on_failure: Option<CommandLine>,
    /// Turn each line of a job's output into a log line, with its job, tick and stream
    #[arg(long)]
    label_output: bool,
}

impl SharedFlags {
    pub(super) fn apply_to(&self, options: &mut Options) {
        options.timing.ttl = options.timing.ttl.or(self.ttl);
        let job = &mut options.job;
        if !job.wait_children && !job.stop_children {
            (job.wait_children, job.stop_children) = (self.wait_children, self.stop_children);
        }
        options.child.label_output |= self.label_output;
        options.hooks.on_failure = options.hooks.on_failure.take().or(self.on_failure.clone());
        options.timing.drain_timeout = options.timing.drain_timeout.or(self.drain_timeout);
        options.child.signal_scope = options.child.signal_scope.or(self.signal_scope);
    }
}

pub(super) struct FlagParser(clap::Command);

impl FlagParser {
    pub(super) fn new() -> Self {
        let command = clap::Command::new("tenure").no_binary_name(true).disable_help_flag(true);
        // Ignore environment variables: they are meant for `tenure cron` itself, or for a node beside it.
        Self(Options::augment_args(command).mut_args(|arg| arg.env(None::<&str>)))
    }

    pub(super) fn defaults(&mut self) -> CliResult<Options> {
        self.parse(&[])
            .map_err(|reason| Failure::usage("cannot run jobs", reason, "tenure cron --help"))
    }

    /// The options of a job, without its command.
    pub(super) fn job(&mut self, flags: &[String], schedule: &Schedule) -> Result<Options, String> {
        let mut options = self.parse(flags)?;
        options.candidate.once_per = Some(OncePer::Schedule(schedule.clone()));
        options.is_cron = true;
        options.child.stdin = StdinFrom::Null;
        Ok(options)
    }

    fn parse(&mut self, flags: &[String]) -> Result<Options, String> {
        let describe = |error: clap::Error| {
            let text = error.to_string();
            let summary = text.split("\n\n").next().unwrap_or_default();
            Vec::from_iter(summary.trim_start_matches("error:").split_whitespace()).join(" ")
        };
        let matches =
            self.0.try_get_matches_from_mut(flags).map_err(|error| match error.kind() {
                clap::error::ErrorKind::UnknownArgument => {
                    describe(error) + "; flags such as -q and --url go to tenure cron itself"
                }
                _ => describe(error),
            })?;
        let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        for arg in self.0.get_arguments().filter(|arg| is_given(arg.get_id().as_str())) {
            if !JOB_FLAGS.split(' ').any(|flag| Some(flag) == arg.get_long()) {
                return Err(format!("{arg} is not supported in a crontab: remove it"));
            }
        }
        let mut options = Options::from_arg_matches(&matches).map_err(describe)?;
        options.restart.has_explicit_backoff = is_given("backoff");
        Ok(options)
    }
}

/// How long after its tick a job may start.
pub(super) fn max_delay(options: &Options) -> Duration {
    options.timing.wait.filter(|wait| !wait.is_zero()).unwrap_or(CronJob::DEFAULT_MAX_DELAY)
}

/// Whether the job's process must contend for every tick. Normally the scheduler waits, and starts a process
/// only when the election is vacant. That fails with options such as a priority or a check. On Kubernetes,
/// each new process would also have to watch an abandoned Lease for a whole ttl.
pub(super) fn needs_candidate(settings: &Settings) -> bool {
    let Options { candidate, timing, health, .. } = &settings.options;
    candidate.priority != 0
        || timing.no_wait
        || !timing.delay.is_zero()
        || [&health.check, &health.ready_check, &health.eligible_check]
            .iter()
            .any(|it| it.is_some())
        || matches!(&settings.store, StoreTarget::Url(url, _) if StoreProfile::of(url) == StoreProfile::KUBERNETES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXCLUDED: [(&str, &str); 6] = [
        ("the schedule decides", "once-per at-most-every again rerun"),
        (
            "only for a service or a lock",
            "forever service preempt slots partitions weight max-partitions settle label address \
             on-lost on-exit max-restarts on-standby on-change compat-env",
        ),
        (
            "two starts of one job would conflict",
            "id listen http http-probes http-token-file http-certs peers join node-id data-dir \
             node-listen zone insecure-listen etcd etcd-advertise etcd-users etcd-certs",
        ),
        (
            "the scheduler is the parent",
            "stdin foreground forward events-fd notify conflict-exit-code lost-code",
        ),
        ("the scheduler chooses the store", "if-configured"),
        ("the job would never run", "dry-run"),
    ];

    #[test]
    fn each_flag_of_run_is_allowed_or_excluded_in_a_crontab() {
        let parser = FlagParser::new();
        let mut flags = Vec::from_iter(parser.0.get_arguments().filter_map(clap::Arg::get_long));
        let lists = EXCLUDED.iter().map(|(_, flags)| *flags).chain([JOB_FLAGS]);
        let mut listed = Vec::from_iter(lists.flat_map(str::split_whitespace));
        flags.sort_unstable();
        listed.sort_unstable();
        assert_eq!(flags, listed, "put each flag into either JOB_FLAGS or EXCLUDED");
    }
}
