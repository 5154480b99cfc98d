//! What systemd.exec(5) and systemd.service(5) expect of a unit's main process, apart from
//! [notifications](crate::process::notify).

use std::{
    ffi::{OsStr, OsString},
    process::Command,
};

use nix::sys::signal::Signal;

use crate::process::signals;

/// Variables that name the process they are meant for.
const PID_VARIABLES: [&str; 3] = ["LISTEN_PID", "WATCHDOG_PID", "SYSTEMD_EXEC_PID"];
/// Stands for the command's PID, which only the launcher (the helper that execs the command) knows.
const PID_PLACEHOLDER: &str = "tenure-command";
/// systemd counts death by these signals as a clean exit, and the codes 128+N as failures.
const CLEAN_SIGNALS: [Signal; 4] =
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM, Signal::SIGPIPE];

fn holds_pid(variable: &str, pid: u32) -> bool {
    std::env::var(variable).is_ok_and(|value| value == pid.to_string())
}

/// Whether systemd says that the unit's main process is another than `pid`, so that the unit outlives
/// `pid`. A command such as `ExecReload=` has its own id in `SYSTEMD_EXEC_PID`, but also gets `MAINPID`.
/// Nothing tells `ExecStartPre=` from the main process.
pub(crate) fn has_other_main_process(pid: u32) -> bool {
    let read = |variable| std::env::var(variable).ok()?.parse::<u32>().ok();
    // With `PrivatePIDs=yes`, systemd 257 names the id that the process has outside its namespace.
    read("SYSTEMD_EXEC_PID")
        .filter(|_| pid != 1)
        .is_some_and(|started| started != pid || read("MAINPID").is_some_and(|main| main != pid))
}

/// Makes the variables that hold the PID of the unit's main process refer to the command, unless
/// they are overridden or removed for the command.
pub(crate) fn retarget_pid_variables(command: &mut Command, front_pid: u32) {
    for variable in PID_VARIABLES {
        let is_overridden = command.get_envs().any(|(name, _)| name == variable);
        if holds_pid(variable, front_pid) && !is_overridden {
            command.env(variable, PID_PLACEHOLDER);
        }
    }
    // This variable holds the inode of the main process's pidfd. Without it, only `LISTEN_PID` is
    // checked.
    command.env_remove("LISTEN_PIDFDID");
}

/// The environment of the launcher, with the process id that the command will have.
pub(crate) fn command_environment() -> Vec<(OsString, OsString)> {
    let resolve = |(name, value): (OsString, OsString)| {
        let is_placeholder =
            value == PID_PLACEHOLDER && PID_VARIABLES.map(OsStr::new).contains(&&*name);
        (name, if is_placeholder { std::process::id().to_string().into() } else { value })
    };
    std::env::vars_os().map(resolve).collect()
}

/// If this is a unit's main process and the exit code stands for a signal that systemd counts as a
/// clean exit, terminates by that signal. Otherwise returns, because callers rely on the exit code.
pub(crate) fn exit_by_signal(code: u8) {
    let signal = CLEAN_SIGNALS.into_iter().find(|signal| 128 + *signal as i32 == i32::from(code));
    if let Some(signal) = signal.filter(|_| holds_pid("SYSTEMD_EXEC_PID", std::process::id())) {
        signals::terminate_by(signal);
    }
}
