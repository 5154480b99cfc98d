//! `tenure run` on the file store: the file lock is held as long as any process of the command is
//! alive.

use std::{path::Path, sync::Arc};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::{
    DEMO, exclusivity,
    journal::Journal,
    process::{PidFd, program},
    wrapper::{FAST_TIMINGS, IGNORES_TERM, OverlapDetector, SLEEPER, Wrapper},
};

struct Fixture {
    journal: Arc<Journal>,
    detector: OverlapDetector,
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let detector = OverlapDetector::new(dir.path());
        Self { dir, journal: Arc::default(), detector }
    }

    fn start(&self, id: &str, script: &str) -> Wrapper {
        let script = self.detector.script(script);
        Wrapper::spawn(self.path(), &self.journal, id, DEMO, FAST_TIMINGS, &script)
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns whether another process acquires the lock within a short wait. The detector tells
    /// whether that was a violation.
    fn can_acquire_lock(&self) -> bool {
        let mut command = program();
        command.args(["-q", "run", DEMO, "--wait", "700ms"]).args(FAST_TIMINGS.split_whitespace());
        let elections = self.path().join("state/tenure/elections");
        command.args(["-c", &self.detector.script("true")]).env("TENURE_ELECTIONS", elections);
        command.status().unwrap().code() != Some(124)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        exclusivity::check(&self.journal);
    }
}

#[test]
fn lock_is_held_after_supervisor_death_until_descendants_exit() {
    let fixture = Fixture::new();
    let mut first = fixture.start("w1", IGNORES_TERM);
    first.wait_for_output("runs");
    let supervisor = PidFd::new(first.supervisor_pid());
    fixture.journal.record_action("w1", first.process.pid(), "killed");
    // Stop the front process, which would otherwise kill the remaining descendants.
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::KILL);
    supervisor.wait_for_exit();
    let acquired = fixture.can_acquire_lock();
    first.process.signal(Signal::CONT);
    assert!(!acquired, "the lock was released while descendants were alive");
    assert_eq!(first.process.exit_code(), 121);
    let second = fixture.start("w2", SLEEPER);
    second.wait_for_output("runs");
    fixture.detector.assert_sequential(2);
    second.process.request_stop(Signal::TERM);
}

#[test]
fn descendant_holds_lock_after_front_and_supervisor_die() {
    let fixture = Fixture::new();
    // The grandchild exits when the test releases it or the test directory is removed.
    let grandchild = "setsid sh -c 'while test -e tokens -a ! -e enough; do sleep 0.02; done' \
                      >/dev/null 2>&1 & echo runs; while :; do sleep 0.05; done";
    let first = fixture.start("w1", &format!("cd {}; {grandchild}", fixture.path().display()));
    first.wait_for_output("runs");
    let supervisor = PidFd::new(first.supervisor_pid());
    let standby = fixture.start("w2", SLEEPER);
    standby.wait_for("campaigning");
    supervisor.signal(Signal::STOP);
    first.process.send_kill();
    supervisor.signal(Signal::KILL);
    supervisor.wait_for_exit();
    let acquired = fixture.can_acquire_lock();
    std::fs::write(fixture.path().join("enough"), "").unwrap();
    assert!(!acquired, "the lock was released while descendants were alive");
    standby.wait_for_output("runs");
    fixture.detector.assert_sequential(2);
    standby.process.request_stop(Signal::TERM);
}

#[test]
fn deleting_lock_file_does_not_allow_second_holder() {
    // Also try deleting the leader record, which the standby has already read.
    for files in [&["demo.lock"][..], &["demo.json", "demo.lock"]] {
        let fixture = Fixture::new();
        let mut first = fixture.start("w1", SLEEPER);
        first.wait_for_output("runs");
        let second = fixture.start("w2", SLEEPER);
        second.wait_for("standby");
        for file in files {
            let file = fixture.path().join("state/tenure/elections").join(file);
            std::fs::remove_file(file).unwrap();
        }
        assert_eq!(first.process.exit_code(), 120);
        second.wait_for_output("runs");
        fixture.detector.assert_sequential(2);
        second.process.request_stop(Signal::TERM);
    }
}

#[test]
fn stopped_front_process_does_not_keep_lock() {
    let fixture = Fixture::new();
    let mut first = fixture.start("w1", SLEEPER);
    first.wait_for_output("runs");
    let second = fixture.start("w2", SLEEPER);
    second.wait_for("campaigning");
    let child = u32::try_from(first.wait_for("child_started").number("child")).unwrap();
    first.process.signal(Signal::STOP);
    PidFd::new(child).signal(Signal::TERM);
    second.wait_for_output("runs");
    first.process.signal(Signal::CONT);
    assert_eq!(first.process.exit_code(), 143);
    fixture.detector.assert_sequential(2);
    second.process.request_stop(Signal::TERM);
}
