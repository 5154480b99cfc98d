//! The launcher: a helper process that sets its parent-death signal and then execs the command.
//!
//! The command must die with the supervisor, so the child has to set `PR_SET_PDEATHSIG` between
//! fork and exec. A `pre_exec` hook could do that, but it is `unsafe`: only async-signal-safe calls
//! are allowed there. Instead, the supervisor runs this binary again as `tenure __launch`, an
//! ordinary single-threaded process. That costs a millisecond or two.
//!
//! The parent-death signal is preserved across `exec`, unless the command is setuid or has file
//! capabilities. In that case only the supervisor and the front process enforce the deadline.

use std::{
    ffi::{CString, OsString},
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    sync::Arc,
};

use nix::errno::Errno;
use rustix::process::Signal;
use tenure_command::{
    error::{Exit, Failure},
    log,
    output::{Color, Output},
    process,
};
use tenure_core::Moment;
use tenure_quorum::clock;

use crate::{
    machine::{FAILED, LOST},
    process::{signals, systemd, terminal::Terminal, tree},
};

/// First argument of the launcher process.
pub(crate) const SUBCOMMAND: &str = "__launch";
/// Exit code: the command exists, but cannot be executed.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// Exit code: the command was not found.
pub(crate) const NOT_FOUND: u8 = 127;

/// What the launcher sets up before it execs the command.
#[derive(Debug, Clone)]
pub(crate) struct LaunchSpec {
    /// The descriptor to write to if the command cannot be executed.
    pub(crate) error_fd: Option<i32>,
    /// The parent's pid. The command is killed when the parent dies.
    pub(crate) parent_pid: u32,
    /// The command must not start at or after this time.
    pub(crate) deadline: Option<Moment>,
    /// The cgroup to join.
    pub(crate) cgroup: Option<PathBuf>,
    /// Whether to put the command in the foreground of the terminal.
    pub(crate) take_terminal: bool,
    /// The command's signal mask.
    pub(crate) signal_mask: u64,
}

impl LaunchSpec {
    /// Builds the launcher's command line for `program`. `parse` reads it back in the same order.
    pub(crate) fn command(&self, program: &Path, arg0: &OsString) -> Command {
        // `/proc/self/exe` works even if the binary has been replaced on disk.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("tenure").arg(SUBCOMMAND).arg(self.error_fd.unwrap_or(-1).to_string());
        command.arg(self.parent_pid.to_string());
        command.arg(self.deadline.map_or(0, Moment::as_nanos).to_string());
        command.arg(self.cgroup.as_deref().unwrap_or(Path::new("-")));
        command
            .arg(if self.take_terminal { "terminal" } else { "-" })
            .arg(self.signal_mask.to_string());
        command.arg(log::export()).arg(program).arg(arg0);
        command
    }

    fn parse(args: &mut impl Iterator<Item = OsString>) -> Option<Self> {
        let mut next_arg = || args.next();
        let number = |arg: OsString| arg.to_str()?.parse::<u64>().ok();
        let error_fd = next_arg()?.to_str()?.parse().ok().filter(|number| *number >= 0);
        let parent_pid = u32::try_from(number(next_arg()?)?).ok()?;
        let deadline = Some(number(next_arg()?)?).filter(|at| *at > 0).map(Moment::from_nanos);
        let cgroup = Some(next_arg()?).filter(|path| path != "-").map(PathBuf::from);
        let take_terminal = next_arg()? == "terminal";
        let signal_mask = number(next_arg()?)?;
        Some(Self { error_fd, parent_pid, deadline, cgroup, take_terminal, signal_mask })
    }

    fn prepare(&self) -> Result<(), Failure> {
        let to_failure = |summary: &str, error: io::Error| {
            Failure::new(Exit::Internal, summary, error, "see tenure run --help")
        };
        process::die_with_parent(self.parent_pid, Signal::KILL)
            .map_err(|error| to_failure("cannot set the command's parent-death signal", error))?;
        if let Some(group) = &self.cgroup {
            fs::write(group.join("cgroup.procs"), "0")
                .map_err(|error| to_failure("cannot move the command into its cgroup", error))?;
        }
        if self.take_terminal {
            // From a background group, `tcsetpgrp` would stop this process with SIGTTOU, but the
            // mask inherited from the supervisor blocks it. If the call fails, the command runs in
            // the background.
            let group = tree::own_group();
            Terminal::open(io::stdin(), group).zip(group).map(|(tty, group)| tty.give_to(group));
        }
        signals::restore_mask(self.signal_mask)
            .map_err(|error| to_failure("cannot restore the command's signal mask", error))
    }
}

/// Entry point of the launcher process.
pub(crate) fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let output = Output { json: false, quiet: false, color: Color::Auto };
    let (Some(launch), Some(log_settings), Some(program), Some(arg0)) =
        (LaunchSpec::parse(&mut args), args.next(), args.next(), args.next())
    else {
        output.failure(&Failure::usage(
            "this is an internal command",
            "only tenure run is meant to start it",
            "tenure run --help",
        ));
        return FAILED.into();
    };
    let error_fd = launch.error_fd.and_then(reopen_cloexec);
    let (code, failure) = match launch.prepare() {
        Err(failure) => (FAILED, failure),
        // Check the deadline as late as possible: the host may have been suspended since the
        // supervisor decided to start the command.
        Ok(()) if launch.deadline.is_some_and(|deadline| clock::moment() >= deadline) => {
            let summary = "it is too late to start the command";
            let advice = "if this happens often, raise --ttl";
            (LOST, Failure::new(Exit::Internal, summary, "the lease is about to expire", advice))
        }
        Ok(()) => {
            let error =
                exec(Path::new(&program), &[arg0].into_iter().chain(args).collect::<Vec<_>>());
            (exit_code_for(&error), start_failure(Path::new(&program), &error))
        }
    };
    // Report the failure: the supervisor assumes that the command started if `error_fd` is closed
    // without data.
    let _ = error_fd.map(|mut error_fd| error_fd.write_all(b"!"));
    log::import(&log_settings);
    output.failure(&failure);
    code.into()
}

/// Execs `program`, and returns only on failure.
///
/// On `ENOEXEC`, execvp(3) runs any file with `/bin/sh`, even a binary for another architecture.
/// This function uses execve(2), and falls back to the shell only for a script without a `#!` line.
fn exec(program: &Path, argv: &[OsString]) -> io::Error {
    let environment = systemd::command_environment();
    let execve = || -> io::Result<Errno> {
        // The Rust runtime ignores SIGPIPE, and the command would inherit that. Install a handler,
        // because exec resets handled signals to their default action.
        signal_hook::flag::register(signal_hook::consts::SIGPIPE, Arc::default())?;
        let path = CString::new(program.as_os_str().as_bytes())?;
        let argv = argv.iter().map(|argument| CString::new(argument.as_bytes()));
        let argv: Vec<_> = argv.collect::<Result<_, _>>()?;
        let envp = environment
            .iter()
            .map(|(name, value)| CString::new([name.as_bytes(), value.as_bytes()].join(&b'=')));
        let Err(errno) = nix::unistd::execve(&path, &argv, &envp.collect::<Result<Vec<_>, _>>()?);
        Ok(errno)
    };
    match execve() {
        Ok(Errno::ENOEXEC) if is_plain_script(program) => {
            Command::new("/bin/sh").arg(program).args(&argv[1..]).envs(environment).exec()
        }
        Ok(errno) => errno.into(),
        Err(error) => error,
    }
}

/// Whether a file looks like a script without a `#!` line, rather than a binary.
fn is_plain_script(file: &Path) -> bool {
    let line = first_line(file).unwrap_or_default();
    !line.starts_with(b"#!") && !is_binary(&line)
}

/// Whether an interpreter could read this file.
fn is_text(file: &Path) -> bool {
    first_line(file).is_ok_and(|line| !is_binary(&line))
}

fn is_binary(first_line: &[u8]) -> bool {
    first_line.starts_with(b"\x7fELF") || first_line.contains(&0)
}

fn first_line(file: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(file)?.take(256).read_to_end(&mut head)?;
    head.truncate(head.iter().position(|byte| *byte == b'\n').unwrap_or(head.len()));
    Ok(head)
}

/// Reopens this descriptor with `CLOEXEC`, so that the command does not inherit it.
fn reopen_cloexec(number: i32) -> Option<File> {
    let file = File::options().write(true).open(format!("/proc/self/fd/{number}"));
    let _ = nix::unistd::close(number);
    file.ok()
}

/// The exit code for a command that cannot be started.
pub(crate) fn exit_code_for(error: &io::Error) -> u8 {
    if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }
}

/// Builds the error message for a command that cannot be started.
pub(crate) fn start_failure(program: &Path, error: &io::Error) -> Failure {
    let advice = match error.kind() {
        io::ErrorKind::NotFound => {
            "check the spelling and PATH; use -c STRING to run a shell command"
        }
        io::ErrorKind::PermissionDenied if program.is_file() && is_text(program) => {
            "chmod +x it, or name its interpreter: -- sh FILE"
        }
        io::ErrorKind::PermissionDenied => {
            "chmod +x it, and check that it is a file in directories that this user may enter"
        }
        io::ErrorKind::ExecutableFileBusy => {
            "start it once it has been written; replace a program by renaming"
        }
        io::ErrorKind::ArgumentListTooLong => "shorten its arguments or its environment",
        _ if error.raw_os_error() == Some(Errno::ENOEXEC as i32) => {
            "the program or its interpreter is built for another processor or system; check with \
             `file`"
        }
        _ => "check the path, its links, and the file system that it is on",
    };
    Failure::new(Exit::Internal, format!("cannot start {}", program.display()), error, advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interpreter_is_advised_only_for_a_script_that_may_not_be_executed() {
        let (text, binary) = (Path::new("/etc/passwd"), Path::new("/proc/self/exe"));
        for (program, errno, is_advised) in [
            (text, Errno::EACCES, true),
            (binary, Errno::EACCES, false),
            (Path::new("/"), Errno::EACCES, false),
            (text, Errno::ELOOP, false),
            (text, Errno::EIO, false),
        ] {
            let advice = start_failure(program, &errno.into()).advice;
            assert_eq!(advice.contains("sh FILE"), is_advised, "{program:?}, {errno}");
        }
    }
}
