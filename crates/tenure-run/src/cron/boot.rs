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
    output::Output,
    process::{die_with_parent, to_pid},
};

use super::{
    columns::REBOOT,
    crontab::{self, Crontab},
    start::{failure, self_command},
    tick_log::notice,
};
use crate::{environment::is_tenure_var, machine::End, process_tree::is_group_empty, signals};

const BOOT_VAR: &str = "TENURE_CRON_BOOT";
/// The time from SIGTERM to SIGKILL.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// The task of a process that restores the signal mask, and then becomes the shell.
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

    pub(super) fn exec(self) -> CliResult<Infallible> {
        die_with_parent(self.scheduler_pid, Signal::KILL).map_err(failure)?;
        signals::restore_mask(self.signal_mask).map_err(failure)?;
        let mut shell = Command::new(crontab::shell(&self.variables));
        shell.env_clear().envs(std::env::vars_os().filter(|(name, _)| !is_tenure_var(name)));
        Err(failure(shell.envs(self.variables).args(["-c", &self.command]).exec()))
    }
}

/// The line of each command that still has processes, by their process group.
pub(super) struct BootProcesses(BTreeMap<u32, usize>);

impl BootProcesses {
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
        self.signal(Signal::KILL);
        self.0.clear();
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.0
            .keys()
            .filter_map(|pid| to_pid(*pid))
            .for_each(|pid| _ = kill_process_group(pid, signal));
    }
}
