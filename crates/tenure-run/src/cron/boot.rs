//! `@reboot` entries. They run without an election or a supervisor, as under cron.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::{Signal, kill_process_group};
use serde::{Deserialize, Serialize};
use tenure_command::{
    error::{CliResult, Failure},
    global::{GlobalArgs, LOCAL_URL},
    output::Output,
    process::{die_with_parent, to_pid},
};

use super::{
    columns::REBOOT,
    crontab::{self, Crontab},
    flags::SharedFlags,
    start::{failure, self_command},
    tick_log::notice,
};
use crate::{
    budget::{DEFAULT_DRAIN_TIMEOUT, DEFAULT_STOP_TIMEOUT},
    children::environment::is_tenure_var,
    machine::{
        End,
        recipients::{ProcessTree, Recipients, Signalled},
        workers_delay,
    },
    process::{
        signals,
        tree::{self, is_group_empty},
    },
};

const BOOT_VAR: &str = "TENURE_CRON_BOOT";

/// One `@reboot` command. A child process receives it, restores the signal mask, and execs the shell.
#[derive(Serialize, Deserialize)]
pub(super) struct Boot {
    command: String,
    variables: Vec<(String, String)>,
    scheduler_pid: u32,
    signal_mask: u64,
}

impl Boot {
    pub(super) fn from_env() -> Option<CliResult<Self>> {
        Some(serde_json::from_str(&std::env::var(BOOT_VAR).ok()?).map_err(failure))
    }

    pub(super) fn exec(self, global: &GlobalArgs) -> CliResult<Infallible> {
        die_with_parent(self.scheduler_pid, Signal::KILL).map_err(failure)?;
        signals::restore_mask(self.signal_mask).map_err(failure)?;
        let mut shell = Command::new(crontab::shell(&self.variables));
        shell.env_clear().envs(std::env::vars_os().filter(|(name, _)| !is_tenure_var(name)));
        // The command runs on every machine, so it inherits no shared store.
        shell.envs(global.has_local_url.then_some(("TENURE_URL", LOCAL_URL)));
        Err(failure(shell.envs(self.variables).args(["-c", &self.command]).exec()))
    }
}

/// The `@reboot` commands that still have processes: the crontab line of each, by its process group.
pub(super) struct BootProcesses(BTreeMap<u32, usize>);

impl BootProcesses {
    /// Starts all `@reboot` commands. Their output is not labelled, and their own children survive a kill of
    /// `tenure cron`.
    pub(super) fn start(crontab: &Crontab, signal_mask: u64) -> CliResult<Self> {
        let processes = crontab.boot_entries.iter().map(|entry| {
            let variables = crontab.variables[..entry.variable_count].to_vec();
            let boot = Boot {
                command: entry.command.clone(),
                variables,
                scheduler_pid: std::process::id(),
                signal_mask,
            };
            let child =
                self_command(REBOOT, BOOT_VAR, &boot).process_group(0).stdin(Stdio::null()).spawn();
            Ok((
                child
                    .map_err(|error| Failure::out_of_resources("cannot start the job", error))?
                    .id(),
                entry.line,
            ))
        });
        processes.collect::<CliResult<_>>().map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Call this often: once a group is empty, its id may be reused.
    pub(super) fn forget_ended(&mut self) {
        self.0.retain(|group, _| !to_pid(*group).is_none_or(is_group_empty));
    }

    pub(super) fn on_exit(&self, pid: u32, end: End, output: Output) {
        if let Some(line) = self.0.get(&pid) {
            let text = format!("the @reboot command of line {line} exited with {end}");
            notice(output, if end == End::Code(0) { Ok(text) } else { Err(text) });
        }
    }

    pub(super) fn kill(&mut self) {
        for group in std::mem::take(&mut self.0).into_keys().filter_map(to_pid) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Stops the commands by the rules for a job. Nothing reports their exits, so this is polled.
pub(super) struct BootStop {
    flags: SharedFlags,
    signalled: Signalled,
}

impl BootStop {
    pub(super) fn new(flags: SharedFlags) -> Self {
        Self { flags, signalled: Signalled::new(Signal::TERM.as_raw()) }
    }

    /// Takes the step that is due, `elapsed` after the stop began.
    pub(super) fn advance(&mut self, boot: &mut BootProcesses, elapsed: Duration) {
        let timeout = self.flags.drain_timeout.unwrap_or(DEFAULT_DRAIN_TIMEOUT);
        if elapsed >= timeout || boot.is_empty() {
            return boot.kill();
        }
        let recipients = if elapsed < workers_delay(timeout, DEFAULT_STOP_TIMEOUT) {
            Recipients::Main(self.flags.signal_scope.unwrap_or_default())
        } else {
            Recipients::All
        };
        let processes = tree::list_groups(|group| boot.0.contains_key(&group));
        let tree = ProcessTree { processes, ..ProcessTree::default() };
        for process in self.signalled.add(&tree, recipients, Signal::TERM.as_raw()) {
            tree::send(&process, Signal::TERM);
        }
    }
}
