//! `tenure run --once-per` and `--at-most-every`: a slot (the name or period for which a job runs
//! once) is neither run twice nor silently skipped.

use std::{path::Path, sync::Arc};

use rustix::process::Signal;

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    command::{CliCommand, CliOutput},
    process::PidFd,
    tenure,
    wrapper::{FAST_TIMINGS, SLEEPER, Wrapper, make_executable},
};

fn run(dir: &Path, args: &str) -> CliCommand {
    let url = format!("file://{}", dir.join("elections").display());
    tenure(&format!("run job {FAST_TIMINGS} {args}")).url(&url)
}

/// Runs a script that prints its slot.
fn job(dir: &Path, args: &str) -> CliOutput {
    run(dir, args).arg("--").arg("sh").arg("-c").arg("echo $TENURE_SLOT").run()
}

#[test]
fn later_versions_run_and_earlier_versions_report_being_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let slot = |slot: &str| job(dir.path(), &format!("--once-per {slot}"));
    for version in ["v1.9.0", "v1.10.0", "v1.11.0"] {
        assert_eq!(slot(version).expect(0).out, format!("{version}\n"));
        slot(version).assert_not_run().expect(0);
    }
    let skipped = slot("v1.9.5").assert_not_run().expect(119);
    assert!(skipped.err.contains("v1.11.0") && skipped.err.contains("--rerun"), "{skipped:?}");
    // Regression: the message said that the later slot runs again.
    let again = slot("v1.9.5 --again").expect(0);
    assert!(again.out == "v1.9.5\n" && again.err.contains("slot=v1.9.5"), "{again:?}");
    // The slot file format of the previous version.
    std::fs::write(dir.path().join("elections/job.slot"), "7 2026-12-17\n").unwrap();
    slot("2026-12-17").assert_not_run().expect(0);
    assert_eq!(slot("2026-12-18").expect(0).out, "2026-12-18\n");
}

#[test]
fn daily_slot_uses_local_time_zone() {
    let dir = tempfile::tempdir().unwrap();
    // At any time, one of these zones has a different date than UTC.
    for (zone, hours) in [("EAST-12", 12), ("WEST+12", -12)] {
        let now =
            std::process::Command::new("date").args(["+%F"]).env("TZ", zone).output().unwrap();
        let today = String::from_utf8(now.stdout).unwrap();
        let args = format!("--once-per 1d --url file://{}/{zone}", dir.path().display());
        let command = run(dir.path(), &args).env("TZ", zone).arg("--").arg("printenv");
        let slot = command.arg("TENURE_SLOT").run().expect(0).out;
        assert_eq!(slot.split_once('T').unwrap().0, today.trim(), "{hours} h from UTC");
    }
    let run_with_interval = || job(dir.path(), "--at-most-every 1h");
    assert!(run_with_interval().expect(0).out.ends_with("Z\n"));
    run_with_interval().assert_not_run().expect(0);
    // An unknown zone name, as in a container without tzdata.
    let unknown_zone =
        run(dir.path(), "--once-per 1d --again").env("TZ", "Europe/Nowhere").arg("--");
    let unknown_zone = unknown_zone.arg("true").run().expect(0);
    assert_eq!(unknown_zone.err.matches("Europe/Nowhere").count(), 1, "{unknown_zone:?}");
}

/// Regression: a script fixed on the same day did not run until the next, and the wrapper exited
/// with 0.
#[test]
fn command_that_never_started_does_not_consume_slot() {
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("job");
    let hook = dir.path().join("hook");
    let today = || run(dir.path(), "--once-per 2026-12-17").arg("--").arg(&script).run();
    std::fs::write(&script, "#!/bin/sh\r\necho ran\r\n").unwrap();
    make_executable(&script);
    today().expect(127).assert_error(&["carriage return", "sed -i"]);
    // A failure that only appears at exec time: the promote hook deletes the program.
    std::fs::write(&script, "#!/bin/sh\necho ran\n").unwrap();
    std::fs::write(&hook, format!("#!/bin/sh\nrm {}\n", script.display())).unwrap();
    make_executable(&hook);
    let args = format!("--once-per 2026-12-17 --on-promote {}", hook.display());
    let failed = run(dir.path(), &args).arg("--").arg(&script).run().expect(127);
    assert!(failed.err.contains("released slot"), "{failed:?}");
    // A failing hook has the same effect.
    std::fs::write(&script, "#!/bin/sh\necho ran\n").unwrap();
    make_executable(&script);
    let args = "--once-per 2026-12-17 --on-promote false";
    run(dir.path(), args).arg("--").arg(&script).run().expect(125);
    assert_eq!(today().expect(0).out, "ran\n");
    today().assert_not_run().expect(0);
}

/// Regression: after re-election, the instance found its own slot taken and exited with 0 as if the
/// job had run.
#[test]
fn slot_is_not_reported_done_if_tenure_was_lost_before_start() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let extra_args = "--once-per tick-1 --on-lost standby --delay 60s";
    let mut first = Wrapper::start(&cluster, "w1", extra_args, SLEEPER);
    let token = first.wait_for("elected").number("token");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    assert_eq!(first.wait_for("slot_taken").number("slot_token"), token);
    assert_eq!(first.process.exit_code(), 120);
    assert!(first.events().iter().all(|line| line.event != "child_started"));
    let stderr = first.process.stderr();
    assert!(
        stderr.contains("this instance lost leadership") && stderr.contains("--rerun"),
        "{stderr}"
    );
}

/// Regression: the wrapper said that leadership was lost before the command had ended, and that
/// `--again` runs it.
#[test]
fn slot_is_reported_done_if_command_finished_before_loss() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let extra_args = "--once-per tick-1 --on-lost standby --on-exit hold";
    let mut first = Wrapper::start(&cluster, "w1", extra_args, "echo ran");
    first.wait_for("child_exited");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    first.wait_for("slot_taken");
    assert_eq!(first.process.exit_code(), 0);
}

/// Regression: the next supervisor exited with 0 as if the job had run.
#[test]
fn slot_is_not_reported_done_if_supervisor_was_killed_before_start() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::default();
    let url = format!("file://{}", dir.path().join("elections").display());
    let args =
        format!("{FAST_TIMINGS} --once-per tick-1 --on-lost standby --delay 60s --url {url}");
    let mut wrapper = Wrapper::spawn(dir.path(), &journal, "w1", "job", &args, SLEEPER);
    let token = wrapper.wait_for("elected").number("token");
    PidFd::new(wrapper.supervisor_pid()).signal(Signal::KILL);
    assert_eq!(wrapper.wait_for("slot_taken").number("slot_token"), token);
    assert_eq!(wrapper.process.exit_code(), 120);
    assert!(wrapper.events().iter().all(|line| line.event != "child_started"));
}

/// Regression: the message advised a restart, which then found the slot taken and did nothing.
#[test]
fn exit_before_start_releases_slot_or_suggests_rerun() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::default();
    let slot = "--once-per tick-1";
    let url = format!("file://{}", dir.path().join("elections").display());
    let args = format!("{FAST_TIMINGS} {slot} --delay 60s --url {url}");
    let start_delayed = |id: &str| {
        let wrapper = Wrapper::spawn(dir.path(), &journal, id, "job", &args, SLEEPER);
        wrapper.wait_for("elected");
        wrapper
    };
    let mut terminated = start_delayed("w1");
    terminated.process.request_stop(Signal::TERM);
    assert_eq!(terminated.process.exit_code(), 143);
    terminated.wait_for("slot_given_back");
    let mut killed = start_delayed("w2");
    PidFd::new(killed.supervisor_pid()).signal(Signal::KILL);
    assert_eq!(killed.process.exit_code(), 125);
    let stderr = killed.process.stderr();
    assert!(stderr.contains("nothing ran") && stderr.contains("--rerun"), "{stderr}");
    let unfinished = job(dir.path(), slot).expect(119);
    assert!(
        unfinished.out.is_empty() && unfinished.err.contains("did not succeed"),
        "{unfinished:?}"
    );
    assert_eq!(job(dir.path(), &format!("{slot} --rerun")).expect(0).out, "tick-1\n");
    job(dir.path(), slot).assert_not_run().expect(0);
}
