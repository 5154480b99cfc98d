//! Synchronous signal handling with a signalfd.

use std::{
    fs, io,
    os::fd::{AsFd, BorrowedFd},
    sync::Arc,
};

use nix::sys::{
    signal::{SigSet, Signal},
    signalfd::{SfdFlags, SignalFd},
};

/// The signals that `tenure run` receives on behalf of its command.
const HANDLED_SIGNALS: [Signal; 10] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGWINCH,
    Signal::SIGTSTP,
    Signal::SIGCONT,
    Signal::SIGTTIN,
];
/// It receives these only if `--forward` lists them. Otherwise they keep their default action: for
/// example, systemd's watchdog ends a service with SIGABRT.
const OPTIONAL_SIGNALS: [Signal; 3] = [Signal::SIGABRT, Signal::SIGALRM, Signal::SIGTTOU];
/// `si_code` of a signal from the kernel, such as one from the terminal driver.
const SI_KERNEL: i32 = 0x80;

/// Reads the signals of this process.
#[derive(Debug)]
pub(crate) struct SignalReader {
    fd: SignalFd,
    /// The original signal mask, for [`restore_mask`].
    original_mask: u64,
}

impl SignalReader {
    /// Blocks the signals and opens a signalfd for them. Call before starting threads, which
    /// inherit the mask. So do child processes, until they call [`restore_mask`].
    ///
    /// A signal that was ignored at startup (`nohup`) stays ignored, here and in child processes.
    pub(crate) fn install() -> io::Result<Self> {
        Self::install_with(&[])
    }

    /// Like [`Self::install`], also for the signals of `--forward`.
    pub(crate) fn install_with(forwarded: &[i32]) -> io::Result<Self> {
        let status = fs::read_to_string("/proc/self/status")?;
        let ignored = parse_mask(&status, IGNORED_FIELD);
        let original_mask = parse_mask(&status, BLOCKED_FIELD);
        // SIGTTOU is always blocked, so that `tcsetpgrp` works from the background.
        let blocked: SigSet =
            received(forwarded).chain([Signal::SIGTTOU, Signal::SIGCHLD]).collect();
        blocked.thread_block()?;
        let handled = blocked.iter().filter(|signal| ignored & bit(*signal) == 0);
        let handled: SigSet = handled.chain([Signal::SIGCHLD]).collect();
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        Ok(Self { fd: SignalFd::with_flags(&handled, flags)?, original_mask })
    }

    /// Also reads SIGHUP under `nohup`, for a process that it does not stop. Linux queues a signal
    /// that is blocked, even if it is ignored.
    pub(crate) fn with_sighup(self) -> io::Result<Self> {
        let handled = handled_signals(&[]).filter_map(|number| Signal::try_from(number).ok());
        self.fd.set_mask(&handled.chain([Signal::SIGCHLD, Signal::SIGHUP]).collect())?;
        Ok(self)
    }

    /// The signals that were blocked when this process was started.
    pub(crate) fn original_mask(&self) -> u64 {
        self.original_mask
    }

    /// The next pending signal: its number, and whether the terminal caused it. Skips those that
    /// this process has sent to its own group.
    pub(crate) fn next(&self) -> Option<(i32, bool)> {
        let mut pending = std::iter::from_fn(|| self.fd.read_signal().ok()?);
        let signal = pending.find(|signal| signal.ssi_pid != std::process::id())?;
        let number = i32::try_from(signal.ssi_signo).ok()?;
        Some((number, signal.ssi_code == SI_KERNEL))
    }
}

/// Undoes [`SignalReader::install`], because the mask is inherited across exec. Signals in
/// `original_mask` stay blocked.
pub(crate) fn restore_mask(original_mask: u64) -> io::Result<()> {
    let unblock: SigSet = (HANDLED_SIGNALS.into_iter().chain(OPTIONAL_SIGNALS))
        .chain([Signal::SIGCHLD])
        .filter(|signal| original_mask & bit(*signal) == 0)
        .collect();
    Ok(unblock.thread_unblock()?)
}

/// Terminates this process by a signal that it blocks or handles. Returns in process 1, which cannot
/// die that way, and would crash in the attempt.
pub(crate) fn terminate_by(signal: Signal) {
    if std::process::id() == 1 {
        return;
    }
    tenure_command::output::queue::flush();
    let _ = SigSet::from(signal).thread_unblock();
    let _ = signal_hook::low_level::emulate_default_handler(signal as i32);
}

/// Suspends this process by a job-control signal that it blocks, so that its parent sees the cause.
/// Returns true once it is resumed. The kernel does not suspend an orphaned process group, which no
/// shell could resume.
///
/// With `with_group`, the other members of the process group stop too.
pub(crate) fn suspend_by(signal: i32, with_group: bool) -> bool {
    let Ok(signal) = Signal::try_from(signal) else { return false };
    // Raise it first. The shell may send SIGCONT as soon as a calling script has stopped, which
    // cancels a pending stop, but would itself be cancelled by a later one.
    let _ = nix::sys::signal::raise(signal);
    if with_group {
        let _ = nix::sys::signal::killpg(nix::unistd::Pid::from_raw(0), signal);
    }
    let _ = SigSet::from(signal).thread_unblock();
    let _ = SigSet::from(signal).thread_block();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    parse_mask(&status, PENDING_FIELD) & bit(Signal::SIGCONT) != 0
}

/// The current signal mask.
pub(crate) fn current_mask() -> u64 {
    parse_mask(&fs::read_to_string("/proc/self/status").unwrap_or_default(), BLOCKED_FIELD)
}

/// Some daemons ignore SIGCHLD, and their children inherit that; the kernel then discards exit
/// statuses. Installing a handler restores them, and exec resets the handler to the default, which
/// is all that POSIX lets a program rely on.
pub(crate) fn unignore_sigchld() {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    if parse_mask(&status, IGNORED_FIELD) & bit(Signal::SIGCHLD) != 0 {
        // This fails only for signals that cannot be handled.
        let _ = signal_hook::flag::register(SIGCHLD, Arc::default());
    }
}

fn received(forwarded: &[i32]) -> impl Iterator<Item = Signal> {
    let is_listed = |signal: &Signal| forwarded.contains(&(*signal as i32));
    HANDLED_SIGNALS.into_iter().chain(OPTIONAL_SIGNALS.into_iter().filter(is_listed))
}

impl AsFd for SignalReader {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// From `tenure cron` to a job: finish a run that has begun, but begin none.
pub(crate) const CANCEL_SIGNAL: rustix::process::Signal = rustix::process::Signal::USR2;
/// A child has changed state.
pub(crate) const SIGCHLD: i32 = Signal::SIGCHLD as i32;
/// Ctrl-C.
pub(crate) const SIGINT: i32 = Signal::SIGINT as i32;
/// Ctrl-Z.
pub(crate) const SIGTSTP: i32 = Signal::SIGTSTP as i32;

/// Whether the terminal sends this signal to a background group that uses it.
pub(crate) fn is_terminal_access(signal: i32) -> bool {
    signal == Signal::SIGTTIN as i32 || signal == Signal::SIGTTOU as i32
}

/// Whether a process ignores a signal.
pub(crate) fn is_ignored_by(pid: u32, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    parse_mask(&status, IGNORED_FIELD) & bit(signal) != 0
}

/// The signals to receive on behalf of the command: those that were not ignored at startup.
pub(crate) fn handled_signals(forwarded: &[i32]) -> impl Iterator<Item = i32> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = parse_mask(&status, IGNORED_FIELD);
    received(forwarded)
        .filter(move |signal| ignored & bit(*signal) == 0)
        .map(|signal| signal as i32)
}

/// Whether a `tenure run` process already reads this signal with a [`SignalReader`].
pub(crate) fn is_read_by(pid: u32, signal: i32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let read = parse_mask(&status, BLOCKED_FIELD) & !parse_mask(&status, IGNORED_FIELD);
    Signal::try_from(signal).is_ok_and(|signal| read & bit(signal) != 0)
}

fn bit(signal: Signal) -> u64 {
    1 << (signal as i32 - 1)
}

/// Field names in `/proc/PID/status`.
const IGNORED_FIELD: &str = "SigIgn:";
const PENDING_FIELD: &str = "ShdPnd:";
const BLOCKED_FIELD: &str = "SigBlk:";

fn parse_mask(status: &str, field: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ignored_and_blocked_masks() {
        let status = "Name:\tx\nSigBlk:\t0000000000004000\nSigIgn:\t0000000000001001\n";
        let ignored = parse_mask(status, IGNORED_FIELD);
        assert_ne!(ignored & bit(Signal::SIGHUP), 0);
        assert_eq!(ignored & bit(Signal::SIGINT), 0);
        assert_eq!(parse_mask(status, BLOCKED_FIELD), bit(Signal::SIGTERM));
        assert_eq!(parse_mask("", IGNORED_FIELD), 0);
    }
}
