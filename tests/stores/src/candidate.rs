//! Candidates that run as child processes.

use std::{
    io::{self, BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, RecvTimeoutError, channel},
    },
    time::Duration,
};

use rustix::{
    process::{Pid, Signal, kill_process},
    time::{ClockId, clock_gettime},
};
use serde::Deserialize;

use crate::{TEST_TIMEOUT, assert_safe, safety::VIOLATION};

/// An event that a candidate printed as a JSON line.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct CandidateEvent {
    /// The event name: `campaigning`, `elected`, `lost:REASON` or `left`.
    pub event: String,
    /// The token that the event refers to.
    pub token: u64,
    /// Timestamp on the host's monotonic clock, in nanoseconds.
    pub mono_ns: u64,
    /// The time of the last successful leadership check.
    #[serde(default)]
    pub acted_ns: u64,
    /// The candidate may rely on its lease at least until this time. Zero after a loss.
    #[serde(default)]
    pub expires_ns: u64,
}

/// A candidate's `elected` events, each with the latest `acted_ns` and `expires_ns` of its tenure.
#[derive(Debug, Clone, Default)]
struct Tenures(Arc<Mutex<Vec<CandidateEvent>>>);

impl Tenures {
    fn record(&self, event: &CandidateEvent) {
        let mut tenures = self.0.lock().expect("no panic under the lock");
        if event.event == "elected" {
            tenures.push(event.clone());
        } else if let Some(tenure) = tenures.last_mut().filter(|it| it.token == event.token) {
            (tenure.acted_ns, tenure.expires_ns) = (event.acted_ns, event.expires_ns);
        }
    }

    fn get(&self) -> Vec<CandidateEvent> {
        self.0.lock().expect("no panic under the lock").clone()
    }
}

/// Checks on drop that no token was granted twice, or used after a higher one was granted. So the
/// violation is reported even if it has made a wait or a plain assertion fail first.
#[derive(Debug)]
#[must_use]
pub struct OverlapCheck(Vec<Tenures>);

impl OverlapCheck {
    /// Covers all past and future tenures of these candidates, which share one election.
    pub fn new<'a>(candidates: impl IntoIterator<Item = &'a Candidate>) -> Self {
        Self(candidates.into_iter().map(|candidate| candidate.tenures.clone()).collect())
    }
}

impl Drop for OverlapCheck {
    /// During a panic it only prints: a second panic would abort, and leak the servers.
    fn drop(&mut self) {
        let mut tenures: Vec<_> = self.0.iter().flat_map(Tenures::get).collect();
        tenures.sort_by_key(|tenure| tenure.token);
        let is_safe = tenures.iter().enumerate().all(|(index, next)| {
            tenures[..index]
                .iter()
                .all(|old| old.token < next.token && old.acted_ns <= next.mono_ns)
        });
        let message = format!("two leaders, or a token that did not rise: {tenures:?}");
        if !std::thread::panicking() {
            assert_safe!(is_safe, "{message}");
        } else if !is_safe {
            eprintln!("{VIOLATION}: {message}");
        }
    }
}

/// A candidate process, killed on drop.
#[derive(Debug)]
pub struct Candidate {
    child: Child,
    events: Receiver<CandidateEvent>,
    tenures: Tenures,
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
            .env("TESTKIT_REPORT_CHECKS", "1")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let (sender, events) = channel();
        let stdout = child.stdout.take().ok_or_else(|| io::Error::other("no output"))?;
        let tenures = Tenures::default();
        let recorder = tenures.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                // Skip non-JSON output. If it corrupted an event, the test fails on the missing
                // event.
                let Ok(event) = serde_json::from_str(&line) else { continue };
                recorder.record(&event);
                if event.event != "checked" && sender.send(event).is_err() {
                    return;
                }
            }
        });
        Ok(Self { child, events, tenures, id: id.to_owned() })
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
            if line.event == event || line.event.starts_with(&format!("{event}:")) {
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

    /// Waits for the loss of the first tenure.
    ///
    /// # Panics
    /// On timeout, and with a safety violation if the candidate still led after `deadline_ns`.
    #[track_caller]
    pub fn wait_for_loss_by(&self, deadline_ns: u64) -> CandidateEvent {
        let lost = self.wait_for_within("lost", TEST_TIMEOUT);
        let tenure = &self.tenures.get()[0];
        assert_safe!(tenure.acted_ns <= deadline_ns, "led after {deadline_ns}: {tenure:?}");
        lost.unwrap_or_else(|| panic!("candidate {} reported no loss in time", self.id))
    }

    /// Checks the first tenure of a paused candidate, which can neither act nor resign.
    ///
    /// # Panics
    /// With a safety violation if it could still rely on its lease after `deadline_ns`.
    #[track_caller]
    pub fn assert_expired_by(&self, deadline_ns: u64) {
        let tenure = &self.tenures.get()[0];
        assert_safe!(tenure.expires_ns <= deadline_ns, "valid after {deadline_ns}: {tenure:?}");
    }

    /// Whether the candidate leads now, and has done so without a break for `duration`.
    pub(crate) fn has_led_for(&self, duration: Duration) -> bool {
        self.tenures.get().last().is_some_and(|tenure| {
            let led_for = Duration::from_nanos(tenure.acted_ns.saturating_sub(tenure.mono_ns));
            led_for >= duration && tenure.expires_ns > monotonic_nanos()
        })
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
