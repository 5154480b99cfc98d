//! `tenure run --once-per` and `--at-most-every`: neither twice nor never.

use std::{path::Path, sync::Arc};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO,
    cluster::Plan,
    command::{Call, Done},
    process::Other,
    tenure,
    wrapper::{FAST, MEEK, Wrapper, make_executable},
};

fn run(dir: &Path, words: &str) -> Call {
    let url = format!("file://{}", dir.join("elections").display());
    tenure(&format!("run job {FAST} {words}")).url(&url)
}

/// Runs a script that says its slot.
fn job(dir: &Path, words: &str) -> Done {
    run(dir, words).arg("--").arg("sh").arg("-c").arg("echo $TENURE_SLOT").run()
}

#[test]
fn later_versions_run_and_earlier_ones_say_that_they_did_not() {
    let dir = tempfile::tempdir().unwrap();
    let slot = |slot: &str| job(dir.path(), &format!("--once-per {slot}"));
    for version in ["v1.9.0", "v1.10.0", "v1.11.0"] {
        assert_eq!(slot(version).expect(0).out, format!("{version}\n"));
        assert_safe!(slot(version).expect(0).out.is_empty(), "the slot ran twice");
    }
    let passed = slot("v1.9.5").expect(119);
    assert!(passed.err.contains("v1.11.0") && passed.err.contains("--again"), "{passed:?}");
    // Regression: the message said that the later slot runs again.
    let again = slot("v1.9.5 --again").expect(0);
    assert!(again.out == "v1.9.5\n" && again.err.contains("runs slot v1.9.5"), "{again:?}");
    // As the version before this one has recorded it.
    std::fs::write(dir.path().join("elections/job.slot"), "7 2026-12-17\n").unwrap();
    assert_safe!(slot("2026-12-17").expect(0).out.is_empty(), "the slot ran twice");
    assert_eq!(slot("2026-12-18").expect(0).out, "2026-12-18\n");
}

#[test]
fn a_day_is_that_of_the_clocks_on_the_wall() {
    let dir = tempfile::tempdir().unwrap();
    // One of the two is another day than in UTC, whenever this runs.
    for (zone, hours) in [("EAST-12", 12), ("WEST+12", -12)] {
        let now =
            std::process::Command::new("date").args(["+%F"]).env("TZ", zone).output().unwrap();
        let today = String::from_utf8(now.stdout).unwrap();
        let name = format!("--once-per 1d --url file://{}/{zone}", dir.path().display());
        let done = run(dir.path(), &name).env("TZ", zone).arg("--").arg("printenv");
        let slot = done.arg("TENURE_SLOT").run().expect(0).out;
        assert_eq!(slot.split_once('T').unwrap().0, today.trim(), "{hours} h from UTC");
    }
    let apart = || job(dir.path(), "--at-most-every 1h").expect(0).out;
    assert!(apart().ends_with("Z\n"));
    assert_eq!(apart(), "");
    // As in a container without the package that knows the names.
    let lost = run(dir.path(), "--once-per 1d --again").env("TZ", "Europe/Nowhere").arg("--");
    let lost = lost.arg("true").run().expect(0);
    assert_eq!(lost.err.matches("Europe/Nowhere").count(), 1, "{lost:?}");
}

/// Mended on the same day, it did not run before the next, with code 0.
#[test]
fn what_was_never_started_does_not_use_up_its_slot() {
    let dir = tempfile::tempdir().unwrap();
    let (script, hook) = (dir.path().join("job"), dir.path().join("hook"));
    let today = || run(dir.path(), "--once-per 2026-12-17").arg("--").arg(&script).run();
    std::fs::write(&script, "#!/bin/sh\r\necho ran\r\n").unwrap();
    make_executable(&script);
    today().expect(127).explains(&["carriage return", "sed -i"]);
    // What shows only when it is to begin: here the hook before it takes the program away.
    std::fs::write(&script, "#!/bin/sh\necho ran\n").unwrap();
    std::fs::write(&hook, format!("#!/bin/sh\nrm {}\n", script.display())).unwrap();
    make_executable(&hook);
    let words = format!("--once-per 2026-12-17 --on-promote {}", hook.display());
    let failed = run(dir.path(), &words).arg("--").arg(&script).run().expect(127);
    assert!(failed.err.contains("2026-12-17 is free again"), "{failed:?}");
    // A hook that refuses has the same effect.
    std::fs::write(&script, "#!/bin/sh\necho ran\n").unwrap();
    make_executable(&script);
    let words = "--once-per 2026-12-17 --on-promote false";
    run(dir.path(), words).arg("--").arg(&script).run().expect(125);
    assert_eq!(today().expect(0).out, "ran\n");
    assert_safe!(today().expect(0).out.is_empty(), "the slot ran twice");
}

/// Regression: elected again, the instance found its own slot taken, and ended with 0 as if the
/// work had been done.
#[test]
fn a_slot_whose_tenure_was_lost_before_the_start_is_not_called_done() {
    let cluster = Plan::new(1).without_candidates().start();
    let more = "--once-per tick-1 --on-lost standby --delay 60s";
    let mut first = Wrapper::start(&cluster, "w1", more, MEEK);
    let token = first.says("elected").number("token");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    assert_eq!(first.says("slot_taken").number("slot_token"), token);
    assert_eq!(first.process.exit_code(), 120);
    assert!(first.events().iter().all(|line| line.event != "child_started"));
    let said = first.process.stderr();
    assert!(said.contains("by this very instance") && said.contains("--again"), "{said}");
}

/// Regression: the wrapper said that leadership was lost before the command had ended, and that
/// `--again` runs it.
#[test]
fn a_slot_whose_work_was_done_before_the_loss_is_called_done() {
    let cluster = Plan::new(1).without_candidates().start();
    let more = "--once-per tick-1 --on-lost standby --on-exit hold";
    let mut first = Wrapper::start(&cluster, "w1", more, "echo ran");
    first.says("child_exited");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    first.says("slot_taken");
    assert_eq!(first.process.exit_code(), 0);
}

/// Regression: the next supervisor ended with 0, as if the work had been done.
#[test]
fn a_slot_whose_supervisor_was_killed_before_the_start_is_not_called_done() {
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::default());
    let url = format!("file://{}", dir.path().join("elections").display());
    let words = format!("{FAST} --once-per tick-1 --on-lost standby --delay 60s --url {url}");
    let mut wrapper = Wrapper::spawn(dir.path(), &journal, "w1", "job", &words, MEEK);
    let token = wrapper.says("elected").number("token");
    Other::new(wrapper.supervisor()).signal(Signal::KILL);
    assert_eq!(wrapper.says("slot_taken").number("slot_token"), token);
    assert_eq!(wrapper.process.exit_code(), 120);
    assert!(wrapper.events().iter().all(|line| line.event != "child_started"));
}

/// "Start it again", it said, and then there was nothing to do.
#[test]
fn who_ends_before_the_command_begins_gives_the_slot_back_or_says_how_to_run_it() {
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::default());
    let slot = "--once-per tick-1";
    let url = format!("file://{}", dir.path().join("elections").display());
    let words = format!("{FAST} {slot} --delay 60s --url {url}");
    let waiting = |id: &str| {
        let wrapper = Wrapper::spawn(dir.path(), &journal, id, "job", &words, MEEK);
        wrapper.says("elected");
        wrapper
    };
    let mut asked = waiting("w1");
    asked.process.ask_to_stop(Signal::TERM);
    assert_eq!(asked.process.exit_code(), 143);
    asked.says("slot_given_back");
    let mut killed = waiting("w2");
    Other::new(killed.supervisor()).signal(Signal::KILL);
    assert_eq!(killed.process.exit_code(), 125);
    let said = killed.process.stderr();
    assert!(said.contains("nothing ran") && said.contains("--again"), "{said}");
    let undone = job(dir.path(), slot).expect(119);
    assert!(undone.out.is_empty() && undone.err.contains("did not succeed"), "{undone:?}");
    assert_eq!(job(dir.path(), &format!("{slot} --again")).expect(0).out, "tick-1\n");
    assert_safe!(job(dir.path(), slot).expect(0).out.is_empty(), "the slot ran twice");
}
