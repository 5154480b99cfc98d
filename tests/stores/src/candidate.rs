//! Candidates that run as child processes.

use std::{
    io::{self, BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    time::Duration,
};

use rustix::{
    process::{Pid, Signal, kill_process},
    time::{ClockId, clock_gettime},
};
use serde::Deserialize;

use crate::TEST_TIMEOUT;

/// An event that a candidate printed as a JSON line.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct CandidateEvent {
    /// The event name: `campaigning`, `elected`, `lost:REASON` or `left`.
    pub event: String,
    /// The token that the event refers to.
    pub token: u64,
    /// Timestamp on the host's monotonic clock, in nanoseconds.
    pub mono_ns: u64,
    /// For `lost`: the time of the last successful leadership check.
    #[serde(default)]
    pub acted_ns: u64,
}

/// A candidate process, killed on drop.
#[derive(Debug)]
pub struct Candidate {
    child: Child,
    events: Receiver<CandidateEvent>,
    id: String,
}

/// Reads the host's monotonic clock, in nanoseconds.
#[must_use]
pub fn monotonic_nanos() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    seconds * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0)
}

impl Candidate {
    /// Starts a candidate. `program` is the test's `env!("CARGO_BIN_EXE_testkit-candidate")`.
    ///
    /// # Errors
    /// When the program cannot be started.
    pub fn start(
        program: &Path,
        url: &str,
        election: &str,
        id: &str,
        ttl: Duration,
    ) -> io::Result<Self> {
        Self::start_with(program, url, election, id, ttl, &[])
    }

    /// Like [`Candidate::start`], with extra arguments.
    ///
    /// # Errors
    /// As [`Candidate::start`].
    pub fn start_with(
        program: &Path,
        url: &str,
        election: &str,
        id: &str,
        ttl: Duration,
        extra_args: &[&str],
    ) -> io::Result<Self> {
        let mut child = Command::new(program)
            .args([url, election, id, &ttl.as_millis().to_string()])
            .args(extra_args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let (sender, events) = channel();
        let stdout = child.stdout.take().ok_or_else(|| io::Error::other("no output"))?;
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                // Skip non-JSON output. If it corrupted an event, the test fails on the missing
                // event.
                if let Ok(line) = serde_json::from_str(&line)
                    && sender.send(line).is_err()
                {
                    return;
                }
            }
        });
        Ok(Self { child, events, id: id.to_owned() })
    }

    /// The candidate's id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Waits for the next event.
    ///
    /// # Panics
    /// On timeout, or if the candidate has exited.
    pub fn next(&self) -> CandidateEvent {
        match self.events.recv_timeout(TEST_TIMEOUT) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => {
                panic!("candidate {} reported no event in time", self.id)
            }
            Err(RecvTimeoutError::Disconnected) => panic!("candidate {} has exited", self.id),
        }
    }

    /// Waits up to `timeout` for an event with this name, skipping others.
    #[must_use]
    pub fn wait_for_within(&self, event: &str, timeout: Duration) -> Option<CandidateEvent> {
        let deadline = std::time::Instant::now() + timeout;
        loop {
            let remaining = deadline.saturating_duration_since(std::time::Instant::now());
            let line = self.events.recv_timeout(remaining).ok()?;
            if line.event == event {
                return Some(line);
            }
        }
    }

    /// Waits for an event with this name, skipping others.
    ///
    /// # Panics
    /// As [`Candidate::next`].
    pub fn wait_for(&self, event: &str) -> CandidateEvent {
        loop {
            let line = self.next();
            if line.event == event || line.event.starts_with(&format!("{event}:")) {
                return line;
            }
        }
    }

    /// Returns the next unread event, if any, without blocking.
    #[must_use]
    pub fn try_next(&self) -> Option<CandidateEvent> {
        self.events.try_recv().ok()
    }

    /// Sends a signal. Returns the monotonic time just before sending.
    pub fn signal(&self, signal: Signal) -> u64 {
        let now = monotonic_nanos();
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            // The process may have exited already.
            let _ = kill_process(pid, signal);
        }
        now
    }

    /// Sends SIGKILL and reaps the process. Returns the time just before the signal.
    pub fn kill(&mut self) -> u64 {
        let now = self.signal(Signal::KILL);
        let _ = self.child.wait();
        now
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        self.kill();
    }
}
