//! One start of a job: `tenure cron` repeats its own command line, and passes the job in a variable.
//! The file may have changed by then, and its variables stay out of the process list.

use std::{
    collections::BTreeMap, net::SocketAddr, os::unix::process::CommandExt, process::Command,
    time::Duration,
};

use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tenure_command::{
    error::{CliResult, Failure},
    log,
    output::SUBJECT,
    pins,
    process::die_with_parent,
};
use tenure_core::{ElectionName, Token, WallTime, job::SlotRequest};
use tenure_quorum::clock;

use super::{
    columns, command,
    crontab::{self, Crontab, Entry, EntryText},
    flags::{self, FlagParser},
};
use crate::{
    children::environment::TICK_VAR,
    ipc::SUPERVISOR_VAR,
    process::{notify::NOTIFY_VARS, signals, tree::is_shell},
    settings::{options::Options, scheduled_tick::ScheduledTick},
};

pub(crate) const START_VAR: &str = "TENURE_CRON_START";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Start {
    name: ElectionName,
    text: EntryText,
    location: String,
    variables: Vec<(String, String)>,
    reason: Reason,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reason {
    Tick(Tick),
    /// The value of `--rerun`.
    Rerun(Option<String>),
    /// `--run`.
    Now,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Tick {
    pub(super) id: u64,
    pub(super) at: WallTime,
    pub(super) is_catch_up: bool,
    pub(super) stays_queued: bool,
    pub(super) is_unnamed: bool,
    pub(super) has_failed_to_start: bool,
    pub(super) final_attempt: Option<Token>,
    pub(super) crontab: Option<ElectionName>,
    pub(super) scheduler_pid: u32,
    pub(super) signal_mask: u64,
    /// What the scheduler has resolved, in case the name server is down.
    pub(super) addresses: BTreeMap<String, Vec<SocketAddr>>,
}

impl Start {
    pub(super) fn new(crontab: &Crontab, entry: &Entry, reason: Reason) -> Self {
        let variables = crontab.variables_of(entry).to_vec();
        let (text, location) = (entry.text.clone(), entry.location.clone());
        Self { name: entry.job.name.clone(), text, location, variables, reason }
    }

    pub(super) fn command(&self) -> Command {
        self_command(self.name.as_str(), START_VAR, self)
    }

    /// The start that this process is for, if any.
    pub(super) fn from_env() -> Option<CliResult<Self>> {
        Some(serde_json::from_str(&std::env::var(START_VAR).ok()?).map_err(failure))
    }

    /// Ties this process to the scheduler, and returns the arguments of `tenure run`.
    pub(super) fn prepare(self) -> CliResult<(ElectionName, Options)> {
        let Self { name, text, location, variables, reason } = self;
        let schedule =
            columns::parse_schedule(&text.schedule, text.zone.as_deref()).map_err(failure)?;
        let schedule = schedule.ok_or_else(|| failure("its schedule never fires"))?;
        let mut options = FlagParser::new().job(&text.flags, &schedule).map_err(failure)?;
        let shell = crontab::shell(&variables);
        // Check that the script exists before the slot is taken. Skip that if a hook may still create it, or
        // if `SHELL` is another interpreter, for which the first word need not be a path.
        if is_shell(shell)
            && options.hooks.on_promote.is_none()
            && options.health.ready_check.is_none()
        {
            options.script = command::leading_path(&text.command);
        }
        options.job.wait_children |=
            !options.job.stop_children && command::ends_in_background(&text.command, shell);
        options.command = vec![shell.into(), "-c".into(), text.command.into()];
        options.child.env.splice(..0, variables);
        options.entry = Some(location.clone());
        if !matches!(reason, Reason::Tick(_)) {
            log::set_context(&[("election", name.as_str()), ("entry", &location)]);
        }
        match reason {
            Reason::Rerun(slot) => options.job.rerun = Some(slot),
            Reason::Now => {
                (options.candidate.once_per, options.script) = (None, None);
                (options.job.attempts, options.job.expect_every) = (1, None);
                options.extra_run_of = Some(schedule.clone());
                // An extra run has no tick, but the command may read its date from these variables.
                let now = schedule.format(clock::wall_time());
                let variables = [("TENURE_SLOT", &*now), (TICK_VAR, &now), ("TENURE_ATTEMPT", "1")];
                options
                    .child
                    .env
                    .extend(variables.map(|(name, value)| (name.into(), value.into())));
            }
            Reason::Tick(tick) => {
                if std::env::var_os(SUPERVISOR_VAR).is_none() {
                    // The supervisor then kills the command, and releases the lease.
                    die_with_parent(tick.scheduler_pid, Signal::KILL).map_err(failure)?;
                    signals::restore_mask(tick.signal_mask).map_err(failure)?;
                }
                let time = schedule.format(tick.at);
                SUBJECT.get_or_init(|| format!("{name}: {time}"));
                log::set_context(&[
                    ("election", name.as_str()),
                    ("tick", &time),
                    ("entry", &location),
                ]);
                let max_delay = flags::max_delay(&options);
                options.tick = Some(ScheduledTick {
                    next: schedule.next(tick.at),
                    request: SlotRequest::tick(schedule, tick.at)
                        .with_max_delay(max_delay, tick.is_catch_up)
                        .with_crontab(tick.crontab)
                        .unless_removed(tick.is_unnamed),
                    stays_queued: tick.stays_queued,
                    has_failed_to_start: tick.has_failed_to_start,
                    final_attempt: tick.final_attempt,
                    id: tick.id,
                });
                tenure_tls::dns::inherit(tick.addresses);
                limit_wait(&mut options, tick.at.after(max_delay));
                // `pkill -HUP tenure` must not reach a job, and a stop uses its `--stop-signal`.
                options.child.forward.0.clear();
            }
        }
        Ok((name, options))
    }
}

/// This program with its own command line, and with `task` in an environment variable.
pub(super) fn self_command(title: &str, variable: &str, task: &impl Serialize) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(format!("tenure[{title}]")).args(std::env::args_os().skip(1));
    command.env(variable, serde_json::json!(task).to_string());
    NOTIFY_VARS.iter().for_each(|variable| _ = command.env_remove(variable));
    pins::pass_on(&mut command);
    command
}

/// Makes the job wait for leadership only until `deadline`, the latest start of its tick.
///
/// A job with `--attempts` instead waits until the next tick cancels it, so that it can retry a long run that
/// another replica loses. The job machine still begins no first attempt after the deadline.
fn limit_wait(options: &mut Options, deadline: WallTime) {
    let remaining = deadline.since(clock::wall_time()).max(Duration::from_secs(1));
    let timing = &mut options.timing;
    timing.no_wait |= timing.wait == Some(Duration::ZERO);
    timing.wait = (!timing.no_wait && options.job.attempts == 1).then_some(remaining);
}

pub(super) fn failure(reason: impl std::fmt::Display) -> Failure {
    Failure::usage("cannot start a job of the crontab", reason, "restart tenure cron")
}
