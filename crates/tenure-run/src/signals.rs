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
const HANDLED_SIGNALS: [Signal; 9] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGWINCH,
    Signal::SIGTSTP,
    Signal::SIGCONT,
];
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
        let status = fs::read_to_string("/proc/self/status")?;
        let ignored = parse_mask(&status, IGNORED_FIELD);
        let original_mask = parse_mask(&status, BLOCKED_FIELD);
        let mut handled: SigSet =
            HANDLED_SIGNALS.into_iter().filter(|signal| ignored & bit(*signal) == 0).collect();
        handled.add(Signal::SIGCHLD);
        // The command may share a group outside this PID namespace with the supervisor, which must
        // not stop when the command reads the terminal from the background.
        let terminal_input = crate::process_tree::own_group().is_none().then_some(Signal::SIGTTIN);
        blocked_signals().chain(terminal_input).collect::<SigSet>().thread_block()?;
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        Ok(Self { fd: SignalFd::with_flags(&handled, flags)?, original_mask })
    }

    /// Also reads SIGHUP under `nohup`, for a process that it does not stop. Linux queues a signal
    /// that is blocked, even if it is ignored.
    pub(crate) fn with_sighup(self) -> io::Result<Self> {
        let handled = handled_signals().filter_map(|number| Signal::try_from(number).ok());
        self.fd.set_mask(&handled.chain([Signal::SIGCHLD, Signal::SIGHUP]).collect())?;
        Ok(self)
    }

    /// The signals that were blocked when this process was started.
    pub(crate) fn original_mask(&self) -> u64 {
        self.original_mask
    }

    /// The next pending signal: its number, and whether a key press caused it.
    pub(crate) fn next(&self) -> Option<(i32, bool)> {
        let signal = self.fd.read_signal().ok()??;
        let number = i32::try_from(signal.ssi_signo).ok()?;
        Some((number, signal.ssi_code == SI_KERNEL))
    }
}

/// Undoes [`SignalReader::install`], because the mask is inherited across exec. Signals in
/// `original_mask` stay blocked.
pub(crate) fn restore_mask(original_mask: u64) -> io::Result<()> {
    let unblock: SigSet = blocked_signals()
        .chain([Signal::SIGTTIN])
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

/// SIGTTOU is blocked so that `tcsetpgrp` works from the background.
fn blocked_signals() -> impl Iterator<Item = Signal> {
    HANDLED_SIGNALS.into_iter().chain([Signal::SIGCHLD, Signal::SIGTTOU])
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

/// Whether a process ignores SIGINT.
pub(crate) fn ignores_interrupt(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    parse_mask(&status, IGNORED_FIELD) & bit(Signal::SIGINT) != 0
}

/// The signals to receive on behalf of the command: those that were not ignored at startup.
pub(crate) fn handled_signals() -> impl Iterator<Item = i32> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = parse_mask(&status, IGNORED_FIELD);
    HANDLED_SIGNALS
        .into_iter()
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
