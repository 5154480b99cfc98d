//! Child processes of a benchmark: spawning, reading output, killing, and measuring CPU and memory.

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

/// CLOCK_MONOTONIC in nanoseconds. All measurements use this clock, since all processes run on one
/// host.
pub(crate) use tenure_testkit::candidate::monotonic_nanos as now;

/// A line of a child's stdout, with that child's tag.
pub(crate) type TaggedLine = (usize, String);

/// A running child whose output arrives as [`TaggedLine`]s. Dropping it kills it.
pub(crate) struct ChildProcess {
    child: Child,
    stdin: Option<ChildStdin>,
}

impl ChildProcess {
    /// Starts a command; its standard output goes to `lines`, its standard
    /// error to the file `log`.
    pub(crate) fn start(
        command: &mut Command,
        tag: usize,
        lines: &Sender<TaggedLine>,
        log: &Path,
    ) -> Outcome<Self> {
        let name = command.get_program().to_string_lossy().into_owned();
        let start_failure = |error: io::Error| {
            Failure::new(format!("cannot start {name}"), error, "check that the program runs")
        };
        let log = fs::File::options().create(true).append(true).open(log).map_err(start_failure)?;
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .map_err(start_failure)?;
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

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Writes a line to the child's standard input.
    pub(crate) fn send_line(&mut self, line: &str) -> Outcome {
        let Some(stdin) = &mut self.stdin else { return Ok(()) };
        stdin.write_all(format!("{line}\n").as_bytes()).map_err(|error| {
            Failure::new("cannot write to a child process", error, "see its log file")
        })
    }

    /// Sends SIGKILL. Returns the time just before.
    pub(crate) fn kill(&mut self) -> u64 {
        let killed_at = now();
        // The child has not been reaped, so its pid cannot have been reused.
        let _ = self.child.kill();
        killed_at
    }

    /// Closes stdin, which makes a well-behaved child exit. Kills it if that takes longer than
    /// `timeout`.
    pub(crate) fn stop(mut self, timeout: Duration) {
        drop(self.stdin.take());
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if matches!(self.child.try_wait(), Ok(Some(_))) {
                return;
            }
            thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A process that is not our child. Its pidfd is opened as soon as the pid is reported, so that a
/// later signal cannot hit a process that reuses the pid.
pub(crate) struct PidfdProcess {
    pub(crate) pid: Pid,
    pidfd: OwnedFd,
}

impl PidfdProcess {
    /// Opens a pidfd. Returns `None` if the process has exited.
    pub(crate) fn new(pid: u32) -> Option<Self> {
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw)?;
        Some(Self { pid, pidfd: pidfd_open(pid, PidfdFlags::empty()).ok()? })
    }

    /// Sends SIGSTOP.
    pub(crate) fn pause(&self) {
        let _ = pidfd_send_signal(&self.pidfd, Signal::STOP);
    }

    /// Sends SIGKILL. Returns the time just before.
    pub(crate) fn kill(&self) -> u64 {
        let killed_at = now();
        // The process may have ended a moment ago.
        let _ = pidfd_send_signal(&self.pidfd, Signal::KILL);
        killed_at
    }
}

/// A command that re-executes this binary with a hidden subcommand, even if a build has replaced
/// the file meanwhile.
pub(crate) fn self_command(task: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("tenure-bench").arg(task);
    command
}

/// Feeds lines to `on_line` until it returns a value.
///
/// # Errors
/// On timeout. The error says that `description` was awaited.
pub(crate) fn await_lines<T>(
    lines: &Receiver<TaggedLine>,
    timeout: Duration,
    description: &str,
    mut on_line: impl FnMut(usize, &str) -> Option<T>,
) -> Outcome<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let Ok((tag, line)) = lines.recv_timeout(remaining) else {
            return Err(Failure::new(
                format!("timed out waiting for {description}"),
                format!("it did not happen within {timeout:?}"),
                "see the log files in the bench's directory",
            ));
        };
        if let Some(value) = on_line(tag, &line) {
            return Ok(value);
        }
    }
}

/// A pseudo-random duration below `max`, so that kills land on any phase of a renewal interval.
pub(crate) fn random_delay(max: Duration) -> Duration {
    let span = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX).max(1);
    // The clock's low digits, spread by a multiplicative hash.
    Duration::from_nanos(now().wrapping_mul(0x9E37_79B9_7F4A_7C15) % span)
}

/// Raises the open-file limit of this process and its children, which need a descriptor per node
/// and connection.
pub(crate) fn raise_fd_limit() {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// Runs a benchmark's clients on this thread.
///
/// # Errors
/// When a client fails.
pub(crate) fn run_clients<T>(work: impl Future<Output = io::Result<T>>) -> Outcome<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.and_then(|runtime| runtime.block_on(work));
    result.map_err(|error| Failure::new("the bench failed", error, "see the logs in its directory"))
}

/// Total CPU time of these processes, including exited threads. The clock ticks in `stat` are too
/// coarse for a single change.
pub(crate) fn cpu_time(pids: &[Pid]) -> Duration {
    let cpu_time_of = |pid: &Pid| {
        let pid = nix::unistd::Pid::from_raw(pid.as_raw_nonzero().get());
        ClockId::pid_cpu_clock_id(pid).and_then(ClockId::now).map(Duration::from).ok()
    };
    pids.iter().filter_map(cpu_time_of).sum()
}

/// Sums the given `smaps_rollup` fields of a process, in decimal megabytes.
pub(crate) fn memory_megabytes(pid: Pid, fields: &[&str]) -> f64 {
    let path = format!("/proc/{}/smaps_rollup", pid.as_raw_nonzero());
    let text = fs::read_to_string(path).unwrap_or_default();
    let kilobytes = |field: &&str| {
        let line = text.lines().find_map(|line| line.strip_prefix(*field))?;
        line.split_whitespace().next()?.parse::<f64>().ok()
    };
    fields.iter().filter_map(kilobytes).sum::<f64>() * 1024.0 / 1e6
}
