//! Processes of a bench: started, heard line by line, killed, reaped, and what they cost.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use rustix::process::{
    Pid, PidfdFlags, Resource, Rlimit, Signal, getrlimit, pidfd_open, pidfd_send_signal, setrlimit,
};
use xtask::failure::{Failure, Outcome};

/// Nanoseconds of CLOCK_MONOTONIC, the one clock of every measurement: all processes of a run are
/// on one machine.
pub(crate) use tenure_testkit::candidate::monotonic_nanos as now;

/// One line a child wrote, with the tag the child was started under.
pub(crate) type Line = (usize, String);

/// A running child whose output arrives as [`Line`]s. Dropping it kills it.
pub(crate) struct Talker {
    child: Child,
    stdin: Option<ChildStdin>,
}

impl Talker {
    /// Starts a command; its standard output goes to `lines`, its standard
    /// error to the file `log`.
    pub(crate) fn start(
        command: &mut Command,
        tag: usize,
        lines: &Sender<Line>,
        log: &Path,
    ) -> Outcome<Self> {
        let name = command.get_program().to_string_lossy().into_owned();
        let cannot = |why: io::Error| {
            Failure::new(format!("cannot start {name}"), why, "check that the program runs")
        };
        let log = fs::File::options().create(true).append(true).open(log).map_err(cannot)?;
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .map_err(cannot)?;
        let stdin = child.stdin.take();
        if let Some(stdout) = child.stdout.take() {
            let lines = lines.clone();
            thread::spawn(move || {
                for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                    if lines.send((tag, line)).is_err() {
                        break;
                    }
                }
            });
        }
        Ok(Self { child, stdin })
    }

    /// Writes a line to the child's standard input.
    pub(crate) fn tell(&mut self, line: &str) -> Outcome {
        let Some(stdin) = &mut self.stdin else { return Ok(()) };
        stdin.write_all(format!("{line}\n").as_bytes()).map_err(|why| {
            Failure::new("a process of the bench does not listen", why, "see its log file")
        })
    }

    /// kill -9; returns the time just before.
    pub(crate) fn kill(&mut self) -> u64 {
        let at = now();
        // Ours and not yet waited for, so the number cannot be another's.
        let _ = self.child.kill();
        at
    }

    /// Closes its standard input, which ends a well-behaved child; kills it
    /// when that takes longer than `patience`.
    pub(crate) fn stop(mut self, patience: Duration) {
        drop(self.stdin.take());
        let until = Instant::now() + patience;
        while Instant::now() < until {
            if matches!(self.child.try_wait(), Ok(Some(_))) {
                return;
            }
            thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Talker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A process that somebody else started, held by its pidfd from the moment its
/// number was told, so that a signal can never hit a later owner of the number.
pub(crate) struct Process {
    pub(crate) pid: Pid,
    pidfd: OwnedFd,
}

impl Process {
    /// Takes hold of a process; none when it has ended.
    pub(crate) fn new(pid: u32) -> Option<Self> {
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw)?;
        Some(Self { pid, pidfd: pidfd_open(pid, PidfdFlags::empty()).ok()? })
    }

    /// kill -9; returns the time just before.
    pub(crate) fn kill(&self) -> u64 {
        let at = now();
        // The process may have ended a moment ago.
        let _ = pidfd_send_signal(&self.pidfd, Signal::KILL);
        at
    }
}

/// This program once more, as a hidden child: the very file that runs now, even
/// if a build has replaced it meanwhile.
pub(crate) fn myself(task: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("tenure-bench").arg(task);
    command
}

/// Feeds lines to `step` until it returns a value.
///
/// # Errors
/// When `patience` has passed first; `what` names what was awaited.
pub(crate) fn await_lines<T>(
    lines: &Receiver<Line>,
    patience: Duration,
    what: &str,
    mut step: impl FnMut(usize, &str) -> Option<T>,
) -> Outcome<T> {
    let until = Instant::now() + patience;
    loop {
        let left = until.saturating_duration_since(Instant::now());
        let Ok((tag, line)) = lines.recv_timeout(left) else {
            return Err(Failure::new(
                format!("waited in vain for {what}"),
                format!("it did not happen within {patience:?}"),
                "see the log files in the bench's directory",
            ));
        };
        if let Some(value) = step(tag, &line) {
            return Ok(value);
        }
    }
}

/// A duration between zero and `longest`, different at each call: kills fall
/// on any phase of a renewal interval.
pub(crate) fn any_phase(longest: Duration) -> Duration {
    let span = u64::try_from(longest.as_nanos()).unwrap_or(u64::MAX).max(1);
    // The clock's low digits, spread by a multiplicative hash.
    Duration::from_nanos(now().wrapping_mul(0x9E37_79B9_7F4A_7C15) % span)
}

/// Lets this process, and what it starts, hold a descriptor for each node and connection.
pub(crate) fn allow_many_files() {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// Runs the clients of a bench, all on this thread.
///
/// # Errors
/// With what they say.
pub(crate) fn clients<T>(work: impl Future<Output = io::Result<T>>) -> Outcome<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = runtime.and_then(|runtime| runtime.block_on(work));
    done.map_err(|why| Failure::new("the bench failed", why, "see the logs in its directory"))
}

/// Time on a core of these processes so far, with that of threads that have ended. A single change
/// is too short for the clock ticks of `stat`.
pub(crate) fn cpu(of: &[Pid]) -> Duration {
    let spent = |pid: &Pid| {
        let pid = nix::unistd::Pid::from_raw(pid.as_raw_nonzero().get());
        ClockId::pid_cpu_clock_id(pid).and_then(ClockId::now).map(Duration::from).ok()
    };
    of.iter().filter_map(spent).sum()
}

/// Memory of a process in decimal megabytes, by fields of its `smaps_rollup`.
pub(crate) fn megabytes(pid: Pid, fields: &[&str]) -> f64 {
    let path = format!("/proc/{}/smaps_rollup", pid.as_raw_nonzero());
    let text = fs::read_to_string(path).unwrap_or_default();
    let of = |field: &&str| {
        let line = text.lines().find_map(|line| line.strip_prefix(*field))?;
        line.split_whitespace().next()?.parse::<f64>().ok()
    };
    fields.iter().filter_map(of).sum::<f64>() * 1024.0 / 1e6
}
