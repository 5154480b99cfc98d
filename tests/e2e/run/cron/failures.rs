//! A failed job is reported, found in the file, and run again.

use super::*;
use crate::support::{ports::free_address, web::HttpClient, wrapper::make_executable};

pub(super) const HOOK: &str = "--on-failure ./notify";

impl Site {
    pub(super) fn with_hook(flags: &str, entry: &str) -> Self {
        let site = Self::new(None, flags, entry);
        let variables =
            "$TENURE_SLOT $TENURE_ELECTION $TENURE_ENTRY $TENURE_RESULT $TENURE_EXIT_CODE";
        site.script("notify", &format!("echo {variables} >>calls"));
        site
    }

    fn script(&self, name: &str, text: &str) {
        self.write(name, &format!("#!/bin/sh\n{text}\n"));
        make_executable(&self.dir.path().join(name));
    }

    /// The hook's calls, without their slots, none of which may occur twice.
    pub(super) fn calls(&self) -> Vec<String> {
        let lines = self.lines("calls");
        let (slots, calls): (BTreeSet<_>, Vec<_>) =
            lines.iter().filter_map(|it| it.split_once(' ')).unzip();
        assert_eq!(slots.len(), calls.len(), "{lines:?}");
        calls.into_iter().map(String::from).collect()
    }
}

#[test]
fn hook_is_called_once_when_a_slot_has_failed_for_good() {
    let site = Site::with_hook("", "@daily true");
    for (slot, flags, script, call) in [
        (1, "--attempts 2 --backoff 1ms..1ms", "exit 3", Some("job failed 3")),
        (2, "--attempts 2 --backoff 1ms..1ms", "test $TENURE_ATTEMPT = 2", None),
        (3, "--time-limit 1s", "trap 'exit 0' TERM; sleep 1000 & wait", Some("job timed_out 118")),
        (4, "--on-promote false", "true", Some("job failed 125")),
    ] {
        let before = site.calls().len();
        site.tenure(&format!("run job --once-per v{slot} {HOOK} {flags} -c")).arg(script).run();
        assert_eq!(site.calls()[before..], Vec::from_iter(call), "{script}");
    }
    for _ in 0..2 {
        site.tenure(&format!("run job --once-per v5 {HOOK} -- ./missing")).run().expect(127);
    }
    assert_eq!(site.calls()[3..], ["job failed 127"]);
}

#[test]
fn hook_is_called_if_the_next_tick_leaves_no_time_for_another_attempt() {
    let site = Site::with_hook("--attempts 9", "@every 2s sleep 2; false");
    let replica = site.start_with("a", HOOK);
    site.wait_for_lines("calls", 1);
    assert_eq!(site.calls()[0], "job crontab:3 failed 1");
    // Regression: the log blamed a signal, and promised a retry.
    wait_for_log(&replica, "to repeat it, add --rerun job");
    assert!(!replica.stderr().contains("signal"), "{}", replica.stderr());
    stop(replica);
}

#[test]
fn hanging_hook_times_out_and_delays_no_run() {
    let entry = format!("@every 1s {LOG_TICK}; false");
    let site = Site::with_hook(&format!("{HOOK} --hook-timeout 6s"), &entry);
    site.script("notify", "echo >>began; sleep 1000");
    let replica = site.start("a");
    site.wait_for_lines("began", 2);
    assert!(!replica.stderr().contains("hook timed out"), "{}", replica.stderr());
    wait_for_log(&replica, "hook timed out");
    stop(replica);
}

/// Regression: every retry of the start logged the error again.
#[test]
fn missing_script_is_reported_once_for_a_tick() {
    // A start is retried after 10 s.
    let site = Site::with_hook("", "@every 20s ./report");
    let replica = site.start_with("a", HOOK);
    wait_for_log(&replica, "cannot start");
    site.wait_for_lines("calls", 1);
    let failures = || site.job()["runs"].to_string().matches("start_failed").count();
    poll_until("a second start", || (failures() >= 2).then_some(()));
    assert_eq!(site.calls()[0], "job crontab:3 failed 127");
    let log = replica.stderr();
    let errors = Vec::from_iter(log.lines().filter(|line| line.contains("ERROR")));
    let ticks = BTreeSet::from_iter(errors.iter().map(|line| line.split_once(" tick=").unwrap().1));
    assert_eq!(ticks.len(), errors.len(), "{log}");
    stop(replica);
}

#[test]
fn hook_that_cannot_start_is_refused_at_once() {
    let site = Site::new(None, "", "@daily true");
    site.tenure(&format!("cron crontab {HOOK}")).run().expect(2).assert_error(&["--on-failure"]);
    let site = Site::new(None, HOOK, "@daily true");
    site.tenure("cron crontab").run().expect(2).assert_error(&["line 3", "--on-failure"]);
}

#[test]
fn log_names_the_line_and_never_the_command() {
    let site = Site::new(None, "", "@every 1s false s3cret");
    site.script("notify", "echo tick=$TENURE_TICK entry=$TENURE_ENTRY >>calls");
    let replica = site.start_with("a", HOOK);
    site.wait_for_lines("calls", 1);
    wait_for_log(&replica, &site.lines("calls")[0]);
    site.write("crontab", "# moved\n\n\n\n# tenure: job\n@every 1s false s3cret\n");
    replica.signal(Signal::HUP);
    wait_for_log(&replica, "scheduled job election=job entry=crontab:6");
    let has_failure = |line: &str| line.contains("job failed") && line.contains("entry=crontab:6");
    poll_until("the new line", || replica.stderr().lines().any(has_failure).then_some(()));
    let log = replica.stderr();
    assert!(!log.contains("s3cret"), "{log}");
    assert!(
        log.lines().all(|line| line.contains("election=job") == line.contains("entry=")),
        "{log}"
    );
    let table = site.tenure("cron crontab --dry-run").ok().out;
    assert!(table.trim_end().ends_with("6     false s3cret"), "{table}");
    stop(replica);
}

#[test]
fn job_runs_now_without_a_tick_or_a_deadline() {
    let site = Site::with_hook("--attempts 3 --expect-every 1h", "@yearly true");
    let entry = "@yearly echo $WORD $TENURE_SLOT >>runs; exit 7";
    site.write(
        "crontab",
        &format!("WORD=hi\n# tenure: job --attempts 3 --expect-every 1h\n{entry}\n"),
    );
    let refused = site.tenure("cron crontab --name shop --rerun job").run().expect(125);
    refused.assert_error(&["tenure cron crontab --name shop --run job"]);
    site.tenure(&format!("cron crontab --name shop --run job {HOOK}")).run().expect(7);
    let [run] = &site.lines("runs")[..] else { panic!("not one run") };
    assert!(run.starts_with("hi 2"), "{run}");
    assert_eq!(site.calls(), ["job crontab:3 failed 7"]);
    let job = site.job();
    assert_eq!((&job["state"], &job["expect_every_ms"]), (&"failed".into(), &Value::Null), "{job}");
    // This year's tick is still free.
    site.tenure("run job --once-per @yearly -- touch tick").ok();
    assert!(site.dir.path().join("tick").exists());
}

#[test]
fn run_by_hand_never_overlaps_a_tick() {
    let site = Site::new(None, "", "@every 1s sh job");
    let detector = OverlapDetector::new(site.dir.path());
    site.write("job", &detector.script(&format!("{LOG_TICK}; {WAIT_FOR_GATE}")));
    let replica = site.start("a");
    site.wait_for_lines("ticks", 1);
    let mut command = program();
    command
        .args(["cron", "crontab", "--run", "job", "--url", &site.url])
        .current_dir(site.dir.path());
    let mut by_hand = Process::start("b", command, &site.dir.path().join("b"), &Arc::default());
    wait_for_log(&by_hand, "waiting for leadership");
    site.write("gate", "");
    assert_eq!(by_hand.exit_code(), 0);
    stop(replica);
}

/// Regression: the restored entry caught up on the tick that the edited one had run.
#[test]
fn rollback_repeats_no_tick() {
    let site = Site::new(None, "", "@daily true");
    let version =
        |word: &str| site.write("crontab", &format!("@every 6s {LOG_TICK}; true {word}\n"));
    for word in ["one", "two", "one"] {
        version(word);
        let replica = site.start_with("a", "--name shop");
        site.wait_for_next_tick();
        stop(replica);
    }
    let ticks = site.lines("ticks");
    tenure_test_support::assert_safe_eq!(
        BTreeSet::from_iter(&ticks).len(),
        ticks.len(),
        "{ticks:?}"
    );
}

#[test]
fn rejected_reload_shows_in_a_metric() {
    let (site, address) = (Site::new(None, "", "@daily true"), free_address());
    let replica = site.start_with("a", &format!("--http {address}"));
    for (text, value) in [("61 * * * * true", 0), ("# nothing", 1)] {
        site.write("crontab", text);
        replica.signal(Signal::HUP);
        let line = format!("tenure_cron_last_reload_successful {value}");
        let metrics = || HttpClient::at(&address).get("/metrics").text;
        poll_until(&line, || metrics().contains(&line).then_some(()));
    }
    stop(replica);
}

/// Regression: only the log had the event.
#[test]
fn skipped_tick_reaches_the_events_file_of_its_entry() {
    let site = Site::new(None, "--events-file events", &format!("@every 1s {WAIT_FOR_GATE}"));
    let replica = site.start("a");
    let is_skipped = |line: &String| line.contains("tick_skipped") && line.contains("crontab:3");
    poll_until("the event", || site.lines("events").iter().any(is_skipped).then_some(()));
    site.write("gate", "");
    stop(replica);
}

/// Regression: a wrapper whose name ends in `sh` was taken for a shell on this host.
#[test]
fn path_behind_a_wrapper_need_not_exist_here() {
    let site = Site::new(None, "", "@daily true");
    site.script("remote.sh", "echo \"$2\" >>runs");
    site.write("crontab", "SHELL=./remote.sh\n# tenure: job\n@every 1s /only/there\n");
    let replica = site.start("a");
    site.wait_for_lines("runs", 1);
    stop(replica);
}

/// Regression: on files, only the leader could write the record.
#[test]
fn failure_is_acknowledged_on_files_until_the_next_one() {
    let site = Site::new(None, "", "");
    for slot in ["v1", "v2"] {
        site.tenure(&format!("run job --once-per {slot} -- false")).run().expect(1);
        site.tenure("check job").run().expect(2);
        site.tenure("jobs job --acknowledge").ok();
        site.tenure("check job").ok();
    }
}
