//! `tenure run` as a child process, and a detector for overlapping commands.

use std::{
    fs::File,
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::fs::{FlockOperation, flock};
use tenure_testkit::assert_safe;

use super::{
    DEMO, TIMEOUT,
    cluster::Cluster,
    finally,
    journal::{Entry, Journal},
    process::{Process, program},
};

/// Timings that stop a command within a one-second lease.
pub(crate) const FAST_TIMINGS: &str =
    "--ttl 1s --stop-timeout 300ms --drain-timeout 300ms --kill-margin 150ms";

/// A `tenure run` process. Its events are interleaved with the command's output on stdout.
#[derive(Debug)]
pub(crate) struct Wrapper {
    pub(crate) process: Process,
    journal: Arc<Journal>,
}

impl Wrapper {
    /// Starts `tenure run` for the `DEMO` election, with a shell script as the command.
    pub(crate) fn start(cluster: &Cluster, id: &str, extra_args: &str, script: &str) -> Self {
        Self::with_args(cluster, id, &format!("{FAST_TIMINGS} {extra_args}"), script)
    }

    /// Like `start`, but without `FAST_TIMINGS`.
    pub(crate) fn with_args(cluster: &Cluster, id: &str, args: &str, script: &str) -> Self {
        let args = format!("--url {} {args}", cluster.url());
        Self::spawn(cluster.path(), &cluster.journal, id, DEMO, &args, script)
    }

    /// Like `with_args`, for any election and store.
    pub(crate) fn spawn(
        dir: &Path,
        journal: &Arc<Journal>,
        id: &str,
        election: &str,
        args: &str,
        script: &str,
    ) -> Self {
        Self::with_program(program(), dir, journal, id, election, args, script)
    }

    /// Like `spawn`, with another build of the program.
    pub(crate) fn with_program(
        mut command: Command,
        dir: &Path,
        journal: &Arc<Journal>,
        id: &str,
        election: &str,
        args: &str,
        script: &str,
    ) -> Self {
        command.args(["run", election, "--id", id, "--events-fd", "1"]);
        command.args(args.split_whitespace()).args(["--", "sh", "-c", script]);
        command.env("XDG_STATE_HOME", dir.join("state"));
        command.env("TENURE_ELECTIONS", dir.join("state/tenure/elections"));
        let process = Process::start(id, command, &dir.join(format!("{id}.log")), journal);
        Self { process, journal: journal.clone() }
    }

    /// Waits until the wrapper emits `event`.
    #[track_caller]
    pub(crate) fn wait_for(&self, event: &str) -> Entry {
        self.wait_from(0, event)
    }

    /// Waits for `event`, starting at journal position `from`.
    #[track_caller]
    pub(crate) fn wait_from(&self, from: usize, event: &str) -> Entry {
        let name = &self.process.name;
        let pid = self.process.pid();
        let description = format!("{event:?} of {name}; stderr: {}", self.process.stderr());
        self.journal.wait(from, &description, |line| line.pid == pid && line.event == event)
    }

    /// Waits until the command prints this line.
    #[track_caller]
    pub(crate) fn wait_for_output(&self, text: &str) {
        let name = self.process.name.clone();
        let pid = self.process.pid();
        self.journal.wait(0, &format!("{text:?} of the command of {name}"), |line| {
            line.pid == pid && line.text("text") == text
        });
    }

    /// The wrapper's events so far.
    pub(crate) fn events(&self) -> Vec<Entry> {
        let pid = self.process.pid();
        self.journal.lines().into_iter().filter(|line| line.pid == pid).collect()
    }

    /// The PID of the supervisor, the process that holds the lease. Events call it `warden`.
    #[track_caller]
    pub(crate) fn supervisor_pid(&self) -> u32 {
        u32::try_from(self.wait_for("campaigning").number("warden")).unwrap()
    }
}

/// Detects overlapping commands with a file lock, which the kernel only releases when a command and
/// all its descendants have exited. It also checks on drop, so drop it before its directory.
#[derive(Debug)]
pub(crate) struct OverlapDetector(PathBuf);

impl OverlapDetector {
    pub(crate) fn new(dir: &Path) -> Self {
        Self(dir.to_owned())
    }

    /// Prefixes a script with code that records an overlap if another command or its descendant is
    /// still running.
    pub(crate) fn script(&self, body: &str) -> String {
        let dir = self.0.display();
        // `flock` also fails if a stop signal kills it, so a conflict gets its own exit code.
        format!(
            "exec 9>>{dir}/held; flock -n -E 9 9\n\
             [ $? != 9 ] || echo $TENURE_ID >>{dir}/overlaps\n\
             echo $TENURE_TOKEN >>{dir}/tokens\n{body}"
        )
    }

    /// Asserts that no two commands ran at once.
    #[track_caller]
    pub(crate) fn assert_no_overlap(&self) {
        let overlaps = self.read("overlaps");
        assert_safe!(overlaps.is_empty(), "started while another command was running: {overlaps}");
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.join(name)).unwrap_or_default()
    }

    /// The token of each command that has started.
    pub(crate) fn tokens(&self) -> Vec<u64> {
        self.read("tokens").lines().map(|line| line.parse().unwrap()).collect()
    }

    /// Asserts that `starts` commands ran, without overlap and with increasing tokens.
    #[track_caller]
    pub(crate) fn assert_sequential(&self, starts: usize) {
        self.assert_no_overlap();
        let tokens = self.tokens();
        assert_safe!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
        assert_eq!(tokens.len(), starts, "{tokens:?}");
    }

    fn is_free(&self) -> bool {
        let file = File::options().create(true).append(true).open(self.0.join("held")).unwrap();
        flock(file.as_fd(), FlockOperation::NonBlockingLockExclusive).is_ok()
    }

    /// Asserts that no command or descendant is running, once its wrapper has exited.
    #[track_caller]
    pub(crate) fn assert_all_exited(&self) {
        assert_safe!(self.is_free(), "a descendant of a command is alive");
    }

    /// Waits until no command or descendant is running.
    #[track_caller]
    pub(crate) fn wait_all_exited(&self) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.is_free() {
            assert!(Instant::now() < deadline, "a descendant of a command did not exit");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for OverlapDetector {
    fn drop(&mut self) {
        drop(finally(|| {
            self.assert_no_overlap();
            // A restarted command keeps its token.
            assert_safe!(self.tokens().is_sorted(), "a token decreased: {:?}", self.tokens());
        }));
    }
}

/// A script that ignores stop signals, as does the grandchild that it starts in a new session.
pub(crate) const IGNORES_TERM: &str = "trap '' TERM INT HUP\n\
    setsid sh -c 'trap \"\" TERM INT HUP; while :; do sleep 0.05; done' &\n\
    echo runs; while :; do sleep 0.05; done";
/// A script that sleeps until it is signalled.
pub(crate) const SLEEPER: &str = "echo runs; exec sleep 1000";

/// Writes a health check script that never exits. Returns its path, and the path of a file that the
/// script creates when it starts.
pub(crate) fn write_hanging_check(dir: &Path) -> (String, String) {
    let [check, started] = ["check", "checks"].map(|name| dir.join(name));
    let text = format!("#!/bin/sh\ntouch {}\nexec sleep 1000\n", started.display());
    std::fs::write(&check, text).unwrap();
    make_executable(&check);
    (check.display().to_string(), started.display().to_string())
}

pub(crate) fn make_executable(path: &Path) {
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(path, mode).unwrap();
}
