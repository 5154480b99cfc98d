//! A child process whose standard output is a stream of events.

use std::{
    fs::File,
    io::{BufRead, BufReader, Read},
    os::{fd::OwnedFd, unix::process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal},
};

use super::{TIMEOUT, journal::Journal};

/// The binary under test, without the user's `TENURE_*` variables and the machine's defaults.
pub(crate) fn program() -> Command {
    program_at(Path::new(env!("CARGO_BIN_EXE_tenure")))
}

/// Like `program`, with another build.
pub(crate) fn program_at(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("TENURE_") {
            command.env_remove(name);
        }
    }
    command.env("TENURE_CLIENT_ENV", "/dev/null").stdin(Stdio::null());
    command
}

/// A child process. Killed on drop.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) name: String,
    child: Child,
    reader: JoinHandle<()>,
    log_path: PathBuf,
    journal: Arc<Journal>,
}

impl Process {
    /// Spawns the process. Must be called on the test's thread: a child started with
    /// `--die-with-parent` exits with the *thread* that spawned it.
    pub(crate) fn start(
        name: &str,
        mut command: Command,
        log_path: &Path,
        journal: &Arc<Journal>,
    ) -> Self {
        let log = File::options().create(true).append(true).open(log_path).unwrap();
        let mut child = command.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let child_pid = child.id();
        let stdout = child.stdout.take().unwrap();
        let sink = journal.clone();
        let source = name.to_owned();
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                sink.record(&source, child_pid, &line);
            }
        });
        Self {
            name: name.to_owned(),
            child,
            reader,
            log_path: log_path.to_owned(),
            journal: journal.clone(),
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal. Only this `Process` reaps the child, so its PID has not been reused.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = kill_process(pid(&self.child), signal);
    }

    /// Sends SIGKILL without waiting. Returns the time just before the signal.
    pub(crate) fn send_kill(&self) -> u64 {
        let time = self.journal.record_action(&self.name, self.pid(), "killed");
        self.signal(Signal::KILL);
        time
    }

    /// Kills and reaps the process. Returns the time just before the signal.
    pub(crate) fn kill(&mut self) -> u64 {
        let time = self.send_kill();
        self.wait();
        time
    }

    /// Asks the process to stop. Returns the time just before the signal.
    pub(crate) fn request_stop(&self, signal: Signal) -> u64 {
        let time = self.journal.record_action(&self.name, self.pid(), "asked_to_stop");
        self.signal(signal);
        time
    }

    /// Waits until the process has exited and its output has been read.
    #[track_caller]
    pub(crate) fn wait(&mut self) -> ExitStatus {
        let status = wait_timeout(&mut self.child, TIMEOUT)
            .unwrap_or_else(|| panic!("{} did not exit within {TIMEOUT:?}", self.name));
        self.wait_for_eof();
        status
    }

    /// Returns whether all output has been read. A surviving descendant keeps the pipe open, and a
    /// test that hung here would never check whether it overlaps with a successor.
    fn wait_for_eof(&self) -> bool {
        let is_read = || self.reader.is_finished().then_some(());
        tenure_test_support::poll(3 * TIMEOUT, Duration::from_millis(2), is_read).is_some()
    }

    /// Waits for the exit code. Panics if the process was killed by a signal.
    #[track_caller]
    pub(crate) fn exit_code(&mut self) -> i32 {
        let status = self.wait();
        status.code().unwrap_or_else(|| panic!("{} died of {:?}", self.name, status.signal()))
    }

    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// What the process wrote to standard error.
    pub(crate) fn stderr(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log_path).unwrap_or_default()).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running() {
            self.send_kill();
        }
        let _ = self.child.wait();
        let is_read = self.wait_for_eof();
        assert!(is_read || std::thread::panicking(), "a descendant of {} survives", self.name);
    }
}

/// Runs a program until its stderr contains `text`, then kills it. Returns its stderr.
#[track_caller]
pub(crate) fn run_until_stderr(mut command: Command, text: &str) -> String {
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut pipe = child.stderr.take().unwrap();
    let mut stderr = String::new();
    let mut bytes = [0; 4096];
    while !stderr.contains(text) {
        let length = pipe.read(&mut bytes).unwrap();
        assert_ne!(length, 0, "exited early: {stderr}");
        stderr.push_str(&String::from_utf8_lossy(&bytes[..length]));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    stderr
}

fn pid(child: &Child) -> Pid {
    Pid::from_child(child)
}

/// Waits up to `timeout` for a child to exit.
pub(crate) fn wait_timeout(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    if let Ok(Some(status)) = child.try_wait() {
        return Some(status);
    }
    let handle = pidfd_open(pid(child), PidfdFlags::empty()).unwrap();
    if poll_exit(&handle, timeout) { child.wait().ok() } else { None }
}

/// The children of a process's main thread.
pub(crate) fn children(parent: u32) -> Vec<u32> {
    let text = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
    text.unwrap_or_default().split_whitespace().map(|pid| pid.parse().unwrap()).collect()
}

/// A handle to a process that is not a child of the test.
#[derive(Debug)]
pub(crate) struct PidFd {
    pid: u32,
    handle: OwnedFd,
}

impl PidFd {
    /// Opens a pidfd for `pid`, which must be running.
    pub(crate) fn new(pid: u32) -> Self {
        let number = i32::try_from(pid).ok().and_then(Pid::from_raw).unwrap();
        Self { pid, handle: pidfd_open(number, PidfdFlags::empty()).unwrap() }
    }

    pub(crate) fn is_running(&self) -> bool {
        !poll_exit(&self.handle, Duration::ZERO)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        match pidfd_send_signal(&self.handle, signal) {
            // When a test kills several processes, one may exit because another has died.
            Err(rustix::io::Errno::SRCH) if signal == Signal::KILL => {}
            result => result.unwrap(),
        }
    }

    #[track_caller]
    pub(crate) fn wait_for_exit(&self) {
        assert!(poll_exit(&self.handle, TIMEOUT), "process {} did not exit", self.pid);
    }
}

/// Waits up to `timeout` for a process to exit.
fn poll_exit(handle: &OwnedFd, timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let remaining = Timespec::try_from(remaining).unwrap();
        match poll(&mut [PollFd::new(handle, PollFlags::IN)], Some(&remaining)) {
            Ok(count) if count > 0 => return true,
            _ if Instant::now() >= deadline => return false,
            _ => {}
        }
    }
}
