//! What systemd.exec(5) and systemd.service(5) expect of a unit's main process, apart from
//! [notifications](crate::notify).

use std::{
    ffi::{OsStr, OsString},
    process::Command,
};

use nix::sys::signal::{SigSet, Signal};

/// Variables that name the process they are meant for.
const PID_VARIABLES: [&str; 3] = ["LISTEN_PID", "WATCHDOG_PID", "SYSTEMD_EXEC_PID"];
/// Stands for the command's process id, which only the launcher knows.
const PID_PLACEHOLDER: &str = "tenure-command";
/// systemd counts death by these signals as a clean exit, and the codes 128+N as failures.
const CLEAN_SIGNALS: [Signal; 4] =
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM, Signal::SIGPIPE];

fn holds_pid(variable: &str, pid: u32) -> bool {
    std::env::var(variable).is_ok_and(|value| value == pid.to_string())
}

/// Readdresses the variables that name the front, unless the command does not inherit them.
pub(crate) fn retarget_pid_variables(command: &mut Command, front: u32) {
    for variable in PID_VARIABLES {
        let is_overridden = command.get_envs().any(|(name, _)| name == variable);
        if holds_pid(variable, front) && !is_overridden {
            command.env(variable, PID_PLACEHOLDER);
        }
    }
    // The inode of the front's pidfd; without it, `LISTEN_PID` alone counts.
    command.env_remove("LISTEN_PIDFDID");
}

/// The environment of the launcher, with the process id that the command will have.
pub(crate) fn command_environment() -> Vec<(OsString, OsString)> {
    let resolve = |(name, value): (OsString, OsString)| {
        let is_marked = value == PID_PLACEHOLDER && PID_VARIABLES.map(OsStr::new).contains(&&*name);
        (name, if is_marked { std::process::id().to_string().into() } else { value })
    };
    std::env::vars_os().map(resolve).collect()
}

/// As the main process of a unit, dies by the signal that this exit code stands for, if systemd
/// counts that as clean. Elsewhere it returns, because callers rely on the exit code.
pub(crate) fn exit_by_signal(code: u8) {
    let signal = CLEAN_SIGNALS.into_iter().find(|signal| 128 + *signal as i32 == i32::from(code));
    if let Some(signal) = signal.filter(|_| holds_pid("SYSTEMD_EXEC_PID", std::process::id())) {
        let _ = SigSet::from(signal).thread_unblock();
        let _ = signal_hook::low_level::emulate_default_handler(signal as i32);
    }
}
