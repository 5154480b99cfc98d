//! `tenure cron`, judged by the log that its commands write.

mod failures;
mod files;
mod kills;
mod outages;
mod output;
mod ownership;
mod routine;
mod scheduler;
mod versions;

use std::{
    collections::BTreeSet, fs, path::Path, process::Command, sync::Arc, thread::sleep,
    time::Duration,
};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tenure_testkit::assert_safe;

use super::records::file_url;
use crate::support::{
    cluster::ClusterSpec,
    command::CliCommand,
    finally,
    process::{PidFd, Process, children, program, program_at},
    prometheus::poll_until,
    skip_test, tenure,
    wrapper::OverlapDetector,
};

const LOG_TICK: &str = "echo $TENURE_SLOT >>ticks";
const WAIT_FOR_GATE: &str = "until [ -e gate ]; do sleep 0.5; done";

/// A directory with a crontab, and its store.
struct Site {
    dir: TempDir,
    url: String,
}

impl Site {
    fn new(url: Option<String>, flags: &str, entry: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let site = Self { url: url.unwrap_or_else(|| file_url(dir.path())), dir };
        site.write("crontab", &format!("CRON_TZ=UTC\n# tenure: job {flags}\n{entry}\n"));
        site
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path().join(file), text).unwrap();
    }

    fn lines(&self, file: &str) -> Vec<String> {
        let text = fs::read_to_string(self.dir.path().join(file)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    fn wait_for_lines(&self, file: &str, count: usize) {
        poll_until(file, || (self.lines(file).len() >= count).then_some(()));
    }

    fn wait_for_next_tick(&self) {
        self.wait_for_lines("ticks", self.lines("ticks").len() + 1);
    }

    /// The ticks that have run, in seconds. Asserts that none ran twice.
    fn checked_ticks(&self) -> Vec<i64> {
        let ticks = Vec::from_iter(self.lines("ticks").iter().map(|tick| second(tick)));
        assert_safe!(ticks.is_sorted_by(|a, b| a < b), "a tick ran twice: {ticks:?}");
        ticks
    }

    fn start(&self, name: &str) -> Process {
        self.start_with(name, "")
    }

    fn start_with(&self, name: &str, flags: &str) -> Process {
        let mut command = program();
        command.args(["cron", "crontab", "--url", &self.url]).current_dir(self.dir.path());
        command.args(flags.split_whitespace());
        let replica = Process::start(name, command, &self.dir.path().join(name), &Arc::default());
        wait_for_log(&replica, "loaded");
        replica
    }

    fn tenure(&self, args: &str) -> CliCommand {
        tenure(args).url(&self.url).started_by(&format!("env -C {}", self.dir.path().display()))
    }

    fn job(&self) -> Value {
        self.tenure("jobs job --json").ok().json()
    }
}

fn wait_for_log(replica: &Process, text: &str) {
    poll_until(text, || replica.stderr().contains(text).then_some(()));
}

fn stop(mut replica: Process) {
    replica.signal(Signal::TERM);
    assert_eq!(replica.exit_code(), 0);
}

fn second(time: &str) -> i64 {
    time.parse::<jiff::Timestamp>().unwrap().as_second()
}

#[test]
fn each_tick_runs_once_or_is_reported_through_a_deploy_a_crash_and_an_outage() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    let site = Site::new(Some(cluster.url()), "--ttl 5s", &format!("@every 2s {LOG_TICK}"));
    let _check = finally(|| _ = site.checked_ticks());
    let [a, mut b] = ["a", "b"].map(|name| site.start(name));
    site.wait_for_next_tick();
    stop(a);
    let c = site.start("c");
    site.wait_for_next_tick();
    b.kill();
    site.wait_for_next_tick();
    cluster.kill("n1");
    sleep(Duration::from_secs(9));
    poll_until("no pile of starts", || (children(c.pid()).len() <= 2).then_some(()));
    cluster.start_node("n1");
    site.wait_for_next_tick();
    wait_for_log(&c, "missed");
    stop(c);

    let ran = site.checked_ticks();
    let job = site.job();
    let time = |value: &Value| second(value.as_str().unwrap());
    let gaps = job["gaps"].as_array().unwrap().iter();
    let missed = BTreeSet::from_iter(
        gaps.flat_map(|gap| (time(&gap["first"])..=time(&gap["last"])).step_by(2)),
    );
    let recorded =
        Vec::from_iter(job["runs"].as_array().unwrap().iter().map(|run| time(&run["slot"])));
    for tick in (ran[0]..*ran.last().unwrap()).step_by(2) {
        assert_ne!(
            missed.contains(&tick),
            ran.contains(&tick) || recorded.contains(&tick),
            "{tick} in {job}"
        );
    }
    assert!(missed.len() >= 3 && job["missed_ticks"] == missed.len(), "{job}");
    assert!(site.tenure("jobs").ok().out.contains(&format!("{} missed", missed.len())));
}

#[test]
fn running_job_gets_no_signal_until_a_second_stop_or_its_drain_timeout() {
    let entry = format!("@every 2s {LOG_TICK}; until [ -e gate ]; do sleep 0.1; done");
    for (drain_timeout, action, state) in
        [("5m", "finish", "succeeded"), ("5m", "signal", "failed"), ("1s", "wait", "failed")]
    {
        let site = Site::new(None, &format!("--drain-timeout {drain_timeout}"), &entry);
        let mut replica = site.start("a");
        site.wait_for_lines("ticks", 1);
        replica.signal(Signal::HUP);
        replica.signal(Signal::TERM);
        wait_for_log(&replica, "shutting down");
        sleep(Duration::from_secs(2));
        match action {
            "finish" => site.write("gate", ""),
            "signal" => replica.signal(Signal::TERM),
            _ => {}
        }
        assert_eq!(replica.exit_code(), 0);
        assert_eq!(site.job()["runs"][0]["result"], state, "{action}");
        assert_eq!(site.lines("ticks").len(), 1);
    }
}

#[test]
fn job_ends_when_the_scheduler_is_killed() {
    let site = Site::new(None, "", "@every 2s echo $$ >>pids; exec sleep 1000 >/dev/null");
    let mut replica = site.start("a");
    site.wait_for_lines("pids", 1);
    replica.kill();
    let path = format!("/proc/{}", site.lines("pids")[0]);
    poll_until("the job ends", || (!fs::exists(&path).unwrap()).then_some(()));
}

#[test]
fn sighup_reads_a_valid_file_and_keeps_the_jobs_otherwise() {
    let site = Site::new(None, "", &format!("@every 2s {LOG_TICK}"));
    let replica = site.start("a");
    site.write("crontab", "@daily true");
    replica.signal(Signal::HUP);
    wait_for_log(&replica, "previous jobs");
    site.wait_for_next_tick();
    site.write("crontab", "WORD='a b'\n# tenure: other\n@every 2s echo $WORD >>other");
    replica.signal(Signal::HUP);
    site.wait_for_lines("other", 1);
    stop(replica);
    assert_eq!(site.lines("other")[0], "a b");
}

#[test]
fn process_1_reaps_orphans_reloads_and_drains() {
    let container = ["-Urpf", "--kill-child", "--mount-proc"];
    if !Command::new("unshare").args(container).arg("true").status().is_ok_and(|s| s.success()) {
        return skip_test("no container can be started: unshare -Urpf fails");
    }
    let site = Site::new(None, "", &format!("@every 2s {LOG_TICK}"));
    let start = |flags: &[&str], name: &str| {
        let mut command = program_at(Path::new("unshare"));
        command.args(flags).args([env!("CARGO_BIN_EXE_tenure"), "cron", "crontab"]);
        command.args(["--url", &site.url]).current_dir(site.dir.path());
        Process::start(name, command, &site.dir.path().join(name), &Arc::default())
    };
    // Regression: with the host's /proc it started, and then every tick failed.
    let mut without_proc = start(&container[..2], "without-proc");
    wait_for_log(&without_proc, "--mount-proc");
    assert!(without_proc.exit_code() != 0 && !without_proc.stderr().contains("loaded"));

    let mut replica = start(&container, "a");
    site.wait_for_next_tick();
    let pid = children(replica.pid())[0];
    let init = PidFd::new(pid);

    // Like `docker exec` with a background process.
    let mut exec = Command::new("nsenter");
    exec.args(["--preserve-credentials", "-U", "-p", "-t", &pid.to_string()]);
    assert!(exec.args(["sh", "-c", "sleep 1000 &"]).status().unwrap().success());
    let is_sleep = |child: &u32| {
        fs::read_to_string(format!("/proc/{child}/comm")).is_ok_and(|name| name == "sleep\n")
    };
    let orphan = poll_until("the orphan", || children(pid).into_iter().find(is_sleep));
    PidFd::new(orphan).signal(Signal::KILL);
    poll_until("no zombie", || (!is_sleep(&orphan)).then_some(()));

    let entry = "@every 2s echo >>other; until [ -e gate ]; do sleep 0.1; done; echo >>done";
    site.write("crontab", &format!("# tenure: other --drain-timeout 5m\n{entry}"));
    init.signal(Signal::HUP);
    site.wait_for_lines("other", 1);
    init.signal(Signal::TERM);
    wait_for_log(&replica, "shutting down");
    site.write("gate", "");
    assert_eq!((replica.exit_code(), site.lines("done").len()), (0, 1));
}

/// Regression: the waiting start kept the command from before the edit.
#[test]
fn next_attempt_runs_the_edited_command() {
    let site = Site::new(None, "--attempts 2 --backoff 3s", "@every 10s echo old >>ticks; false");
    let replica = site.start("a");
    site.wait_for_lines("ticks", 1);
    site.write("crontab", &site.lines("crontab").join("\n").replace("old", "new"));
    replica.signal(Signal::HUP);
    site.wait_for_lines("ticks", 2);
    assert_eq!(site.lines("ticks")[1], "new");
}

#[test]
fn wrong_url_fails_at_startup_and_later_errors_name_their_job() {
    let site = Site::new(Some("tenure://127.0.0.1:1".into()), "--wait 1s", "@every 3s true");
    assert!(site.tenure("cron crontab --url bogus://x").run().expect(2).err.contains("bogus"));
    wait_for_log(&site.start("a"), "Z entry=crontab:3 reason=\"the store is unavailable");
}

#[test]
fn new_job_says_that_it_skips_the_past_tick() {
    let site = Site::new(None, "--wait 366d", &format!("@yearly {LOG_TICK}"));
    wait_for_log(&site.start("a"), "the job is new");
    assert!(site.lines("ticks").is_empty());
}

#[test]
fn advised_rerun_repeats_the_failed_tick() {
    let site = Site::new(None, "", &format!("0 3 * * * {LOG_TICK}; test -e gate"));
    let failed = site.tenure("cron crontab -q --rerun job 2024-12-24").run().expect(1);
    site.write("gate", "");
    let advice = failed.err.trim().rsplit_once(" add ").unwrap().1.trim_end_matches('"');
    let _ = site.tenure(&format!("cron crontab {advice}")).ok();
    assert_eq!(site.lines("ticks"), ["2024-12-24T03:00:00.000Z"; 2]);
    site.tenure("cron crontab --rerun job").run().expect(125).assert_error(&["no failed slot"]);
}

#[test]
fn crontab_of_the_manual_is_checked_without_a_store() {
    let page = include_str!("../../../docs/jobs.md");
    let site = Site::new(Some("tenure://127.0.0.1:1".into()), "", "");
    site.write(
        "crontab",
        page.split("```").find_map(|block| block.strip_prefix("crontab")).unwrap(),
    );
    let jobs = site.tenure("cron crontab --name shop --dry-run --json").ok().json()["jobs"].take();
    assert!(jobs[0]["next"][0].as_str().unwrap().contains("T03:00:00+0"), "{jobs}");
    assert!(page.contains(jobs[1]["election"].as_str().unwrap()), "{jobs}");
}
