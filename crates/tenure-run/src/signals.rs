//! Signals as things to read, not as interruptions.

use std::{
    fs, io,
    os::fd::{AsFd, BorrowedFd},
    sync::Arc,
};

use nix::sys::{
    signal::{SigSet, Signal},
    signalfd::{SfdFlags, SignalFd},
};

/// What a wrapper hears in place of its command.
const HEARD: [Signal; 9] = [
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
/// `si_code` of a signal that the kernel sent by itself, as the terminal's driver does.
const BY_KERNEL: i32 = 0x80;

/// The signals of this process.
#[derive(Debug)]
pub(crate) struct Signals {
    heard: SignalFd,
    /// The signals that were blocked before, as [`release`] wants them.
    blocked: u64,
}

impl Signals {
    /// From now on signals wait to be read. Must come before other threads begin, which inherit
    /// this. So do started programs, until they call [`release`].
    ///
    /// A signal that this process was started to ignore (`nohup`) stays ignored, here and in
    /// whatever it starts.
    pub(crate) fn take() -> io::Result<Self> {
        let status = fs::read_to_string("/proc/self/status")?;
        let (ignored, blocked) = (mask(&status, IGNORED), mask(&status, BLOCKED));
        let mut heard: SigSet =
            HEARD.into_iter().filter(|signal| ignored & bit(*signal) == 0).collect();
        heard.add(Signal::SIGCHLD);
        taken().collect::<SigSet>().thread_block()?;
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        Ok(Self { heard: SignalFd::with_flags(&heard, flags)?, blocked })
    }

    /// The signals that were blocked when this process was started.
    pub(crate) fn blocked_before(&self) -> u64 {
        self.blocked
    }

    /// The next one, if there is one: its number, and whether a key press caused it.
    pub(crate) fn next(&self) -> Option<(i32, bool)> {
        let signal = self.heard.read_signal().ok()??;
        let number = i32::try_from(signal.ssi_signo).ok()?;
        Some((number, signal.ssi_code == BY_KERNEL))
    }
}

/// Takes back what [`Signals::take`] did, since a program inherits what its starter blocks. What was
/// blocked before that stays so.
pub(crate) fn release(blocked: u64) -> io::Result<()> {
    let ours: SigSet = taken().filter(|signal| blocked & bit(*signal) == 0).collect();
    Ok(ours.thread_unblock()?)
}

/// What this process blocks at present.
pub(crate) fn blocked_now() -> u64 {
    mask(&fs::read_to_string("/proc/self/status").unwrap_or_default(), BLOCKED)
}

/// Some daemons ignore SIGCHLD, and so does whatever they start: the kernel then tells nobody that a
/// child has ended, nor how. With a handler it does, and a program that is started has the default.
/// POSIX lets none count on more.
pub(crate) fn hear_of_children() {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    if mask(&status, IGNORED) & bit(Signal::SIGCHLD) != 0 {
        // Refused for a few signals that nobody can handle, and for no other.
        let _ = signal_hook::flag::register(CHILD, Arc::default());
    }
}

/// The last one lets a process give the terminal away from the background.
fn taken() -> impl Iterator<Item = Signal> {
    HEARD.into_iter().chain([Signal::SIGCHLD, Signal::SIGTTOU])
}

impl AsFd for Signals {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.heard.as_fd()
    }
}

/// A child has changed.
pub(crate) const CHILD: i32 = Signal::SIGCHLD as i32;
/// Ctrl-C.
pub(crate) const INTERRUPT: i32 = Signal::SIGINT as i32;
/// The terminal asks to stop.
pub(crate) const TERMINAL_STOP: i32 = Signal::SIGTSTP as i32;

/// Whether ctrl-C does nothing to a process.
pub(crate) fn ignores_interrupt(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    mask(&status, IGNORED) & bit(Signal::SIGINT) != 0
}

fn bit(signal: Signal) -> u64 {
    1 << (signal as i32 - 1)
}

/// How `/proc/PID/status` calls them.
const IGNORED: &str = "SigIgn:";
const BLOCKED: &str = "SigBlk:";

fn mask(status: &str, which: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(which));
    line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_and_blocked_signals_are_known() {
        let status = "Name:\tx\nSigBlk:\t0000000000004000\nSigIgn:\t0000000000001001\n";
        let ignored = mask(status, IGNORED);
        assert_ne!(ignored & bit(Signal::SIGHUP), 0);
        assert_eq!(ignored & bit(Signal::SIGINT), 0);
        assert_eq!(mask(status, BLOCKED), bit(Signal::SIGTERM));
        assert_eq!(mask("", IGNORED), 0);
    }
}
