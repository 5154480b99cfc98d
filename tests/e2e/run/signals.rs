//! Which of the command's processes get a signal, and how often.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc};

use rustix::process::Signal;
use tempfile::TempDir;

use super::records::file_url;
use crate::support::{
    Cluster, DEMO,
    cluster::ClusterSpec,
    process::{Process, program},
    prometheus::poll_until,
    wrapper::{OverlapDetector, SLEEPER, Wrapper},
};

/// `note.py NAME [CHILD...]` forks a chain of processes, which note each signal in the file
/// `signals`. Each exits once the file `gate` exists and its child has exited.
const NOTE: &str = r#"
import os, signal, sys, time
names = sys.argv[1:]
def note(text): print(names[0], text, file=open("signals", "a"), flush=True)
for name in "HUP INT QUIT TERM USR1 ALRM ABRT TTIN TTOU".split():
    signal.signal(getattr(signal, "SIG" + name), lambda number, _: note(signal.Signals(number).name[3:]))
while len(names) > 1 and os.fork() == 0:
    names.pop(0)
open(names[0] + ".up", "w")
while not os.path.exists("gate"): time.sleep(0.02)
if len(names) > 1: os.wait()
"#;
/// A shell that dies of the signal, with a master and its worker.
const BEHIND_SHELL: &str = "python3 note.py master worker; true";
/// Far longer than any test.
const LONG_DRAIN: &str = "--drain-timeout 10m";

struct Site(TempDir);

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("note.py"), NOTE).unwrap();
        Self(dir)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Starts `tenure run` on files, or on these nodes, and waits for the worker.
    fn run(&self, cluster: Option<&Cluster>, flags: &str, script: &str) -> Wrapper {
        let url = cluster.map_or_else(|| file_url(self.path()), Cluster::url);
        let args = format!("--url {url} --cwd {} {flags}", self.path().display());
        let wrapper = Wrapper::spawn(self.path(), &Arc::default(), "a", DEMO, &args, script);
        self.wait_for_file("worker.up");
        wrapper
    }

    fn cron(&self, flags: &str, crontab: &str) -> Process {
        fs::write(self.path().join("crontab"), crontab).unwrap();
        let mut command = program();
        command.args(["cron", "crontab", "--name", "app", "--url", &file_url(self.path())]);
        command.args(flags.split_whitespace()).current_dir(self.path());
        let process = Process::start("cron", command, &self.path().join("log"), &Arc::default());
        self.wait_for_file("worker.up");
        process
    }

    fn wait_for_file(&self, name: &str) {
        poll_until(name, || self.path().join(name).exists().then_some(()));
    }

    fn wait_for(&self, line: &str) {
        let text = || fs::read_to_string(self.path().join("signals")).unwrap_or_default();
        poll_until(line, || text().lines().any(|noted| noted == line).then_some(()));
    }

    /// Gives a wrong signal time to arrive, lets the processes exit, and returns [`Self::signals`].
    fn finish(&self) -> String {
        std::thread::sleep(std::time::Duration::from_millis(500));
        fs::write(self.path().join("gate"), "").unwrap();
        self.signals()
    }

    /// The signals of each process, as in `master: HUP TERM; worker: TERM`.
    fn signals(&self) -> String {
        let text = fs::read_to_string(self.path().join("signals")).unwrap_or_default();
        let mut signals = BTreeMap::<_, Vec<_>>::new();
        for (name, signal) in text.lines().filter_map(|line| line.split_once(' ')) {
            signals.entry(name).or_default().push(signal);
        }
        let entries = signals.iter().map(|(name, list)| format!("{name}: {}", list.join(" ")));
        Vec::from_iter(entries).join("; ")
    }
}

/// Regression: the worker got the signal too, and the master got another when its shell had died.
#[test]
fn every_orderly_stop_signals_only_the_master_and_only_once() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    for way in ["deploy", "handover", "time limit", "partition"] {
        let site = Site::new();
        let flags = match way {
            "time limit" => "--time-limit 5s",
            "partition" => "--partitions 1 --settle 0s",
            _ => "--forever",
        };
        let flags = format!("{LONG_DRAIN} --stop-signal USR1 {flags}");
        let mut wrapper = site.run(Some(&cluster), &flags, BEHIND_SHELL);
        std::thread::scope(|scope| {
            let _standby = (way == "handover").then(|| {
                let standby = Wrapper::with_args(&cluster, "b", "", SLEEPER);
                standby.wait_for("standby");
                let resign = cluster.tenure(&format!("resign {DEMO}"));
                scope.spawn(|| resign.run());
                standby
            });
            if way == "handover" || way == "time limit" {
                site.wait_for("master USR1");
            }
            // After those two, the deploy is a second reason to stop.
            wrapper.process.signal(Signal::TERM);
            site.wait_for("master USR1");
            assert_eq!(site.finish(), "master: USR1", "{way}");
            wrapper.process.wait();
        });
    }
}

#[test]
fn scope_chooses_who_gets_stop_and_reload_signals() {
    let script = "trap 'echo script HUP >>signals' HUP; trap 'echo script TERM >>signals' TERM
        python3 note.py master worker & until wait; do :; done";
    for (scope, names) in [
        ("main", &["master", "script"][..]),
        ("command", &["script"]),
        ("group", &["master", "script", "worker"]),
    ] {
        let site = Site::new();
        let mut wrapper = site.run(None, &format!("{LONG_DRAIN} --signal-scope {scope}"), script);
        for (signal, text) in [(Signal::HUP, "HUP"), (Signal::TERM, "TERM")] {
            wrapper.process.signal(signal);
            names.iter().for_each(|name| site.wait_for(&format!("{name} {text}")));
        }
        let expected = names.iter().map(|name| format!("{name}: HUP TERM"));
        assert_eq!(site.finish(), Vec::from_iter(expected).join("; "), "{scope}");
        assert_eq!(wrapper.process.exit_code(), 0);
    }
}

/// Regression: the sidecar was stopped at once, while the program still needed it.
#[test]
fn sidecar_gets_no_signal_while_the_program_runs() {
    for (program, expected) in
        [("exec python3 note.py master worker", "master: HUP TERM"), (BEHIND_SHELL, "master: TERM")]
    {
        let site = Site::new();
        let script = format!("(python3 note.py sidecar &); {program}");
        let mut wrapper = site.run(None, LONG_DRAIN, &script);
        site.wait_for_file("sidecar.up");
        if expected.contains("HUP") {
            wrapper.process.signal(Signal::HUP);
            site.wait_for("master HUP");
        }
        wrapper.process.signal(Signal::TERM);
        site.wait_for("master TERM");
        std::thread::sleep(std::time::Duration::from_millis(500));
        assert_eq!(site.signals(), expected);
        site.finish();
        wrapper.process.wait();
    }
}

#[test]
fn stop_names_the_scope_for_a_script_with_a_trap() {
    for (trap, hints) in [("trap : TERM", 1), (":", 0)] {
        let site = Site::new();
        let mut wrapper = site.run(None, LONG_DRAIN, &format!("{trap}; {BEHIND_SHELL}"));
        wrapper.process.signal(Signal::TERM);
        site.wait_for("master TERM");
        site.finish();
        wrapper.process.wait();
        let log = wrapper.process.stderr();
        assert_eq!(log.matches("use --signal-scope command").count(), hints, "{log}");
    }
}

#[test]
fn worker_and_clean_up_are_signalled_shortly_before_the_kill() {
    let site = Site::new();
    let script = "trap 'python3 note.py clean-up' TERM; python3 note.py master worker & wait";
    let mut wrapper = site.run(None, "--drain-timeout 8s", script);
    wrapper.process.signal(Signal::TERM);
    site.wait_for_file("clean-up.up");
    assert_eq!(wrapper.process.exit_code(), 137);
    assert_eq!(site.signals(), "clean-up: TERM; master: TERM; worker: TERM");
    let log = wrapper.process.stderr();
    assert!(log.contains("see --drain-timeout and --signal-scope"), "{log}");
}

#[test]
fn loss_signals_every_process_at_once() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let site = Site::new();
    let script = format!("setsid -f python3 note.py daemon; {BEHIND_SHELL}");
    let mut wrapper = site.run(Some(&cluster), "--ttl 30s --stop-timeout 20s", &script);
    site.wait_for_file("daemon.up");
    std::thread::scope(|scope| {
        let evict = cluster.tenure(&format!("evict {DEMO} --yes"));
        scope.spawn(|| evict.run());
        ["daemon TERM", "master TERM", "worker TERM"].into_iter().for_each(|it| site.wait_for(it));
        assert_eq!(site.finish(), "daemon: TERM; master: TERM; worker: TERM");
        assert_eq!(wrapper.process.exit_code(), 120);
    });
}

/// The command may need its daemon until it has exited.
#[test]
fn daemon_is_signalled_when_the_command_has_exited() {
    let site = Site::new();
    let script = "mkdir d; (cd d; ln -s ../signals; setsid -f python3 ../note.py daemon)
        exec python3 note.py master worker";
    let wrapper = site.run(None, LONG_DRAIN, script);
    site.wait_for_file("d/daemon.up");
    wrapper.process.signal(Signal::TERM);
    site.wait_for("master TERM");
    assert_eq!(site.finish(), "master: TERM");
    site.wait_for("daemon TERM");
}

/// A script's background job ignores SIGINT, so that signal must not count as its one signal.
#[test]
fn process_that_ignores_sigint_gets_the_stop_signal() {
    let site = Site::new();
    let mut wrapper = site.run(None, LONG_DRAIN, "sleep 1000 & touch worker.up; wait");
    wrapper.process.signal(Signal::INT);
    assert_eq!(wrapper.process.exit_code(), 130);
}

#[test]
fn descendants_that_fork_during_the_stop_do_not_outlive_it() {
    let site = Site::new();
    let detector = OverlapDetector::new(site.path());
    let script = "trap 'while :; do setsid -f sh -c \"trap : TERM; sleep 1000; sleep 1000\"; sleep 0.01; done' TERM
        touch worker.up; while :; do sleep 0.05; done";
    let mut wrapper = site.run(None, "--drain-timeout 500ms", &detector.script(script));
    wrapper.process.signal(Signal::TERM);
    assert_eq!(wrapper.process.exit_code(), 137);
    detector.assert_all_exited();
}

/// Regression: SIGALRM and SIGABRT killed Tenure, and SIGTTIN suspended it.
#[test]
fn every_listed_signal_is_forwarded() {
    for flags in ["", "--partitions 1 --settle 0s"] {
        let site = Site::new();
        let flags =
            format!("{LONG_DRAIN} {flags} --stop-signal USR1 --forward ALRM,ABRT,TTIN,TTOU,TERM");
        let mut wrapper = site.run(None, &flags, "exec python3 note.py master worker");
        let signals = [Signal::ALARM, Signal::ABORT, Signal::TTIN, Signal::TTOU, Signal::TERM];
        for (signal, name) in signals.into_iter().zip(["ALRM", "ABRT", "TTIN", "TTOU", "TERM"]) {
            wrapper.process.signal(signal);
            site.wait_for(&format!("master {name}"));
        }
        assert_eq!(site.finish(), "master: ALRM ABRT TTIN TTOU TERM");
        wrapper.process.wait();
    }
}

/// Regression: the standby was suspended, and did not act on SIGTERM.
#[test]
fn standby_is_not_suspended_by_signals_for_the_command() {
    let site = Site::new();
    let _leader = site.run(None, "", BEHIND_SHELL);
    let args = format!("--url {}", file_url(site.path()));
    let mut standby = Wrapper::spawn(site.path(), &Arc::default(), "b", DEMO, &args, SLEEPER);
    standby.wait_for("standby");
    for signal in [Signal::TSTP, Signal::TTIN] {
        standby.process.signal(signal);
    }
    assert_eq!(site.finish(), "");
    standby.wait_for_output("runs");
    standby.process.signal(Signal::TERM);
    assert_eq!(standby.process.exit_code(), 143);
}

/// Regression: any adopted process that died of SIGKILL failed the job.
#[test]
fn background_process_may_kill_its_own_helper() {
    let site = Site::new();
    let script = "sleep 1000 & helper=$!
        (while kill -0 $$ 2>&-; do sleep 0.02; done; kill -9 $helper; touch worker.up) &";
    let mut wrapper = site.run(None, "--once-per v1 --wait-children", script);
    assert_eq!(wrapper.process.exit_code(), 0, "{}", wrapper.process.stderr());
}

#[test]
fn crontab_takes_its_flags_from_the_command_line_or_the_entry() {
    let master = "master: TERM";
    let both = "master: TERM; worker: TERM";
    for (flags, header, schedule, expected) in [
        ("--drain-timeout 4s", "", "@every 1s", master),
        ("--drain-timeout 4s --signal-scope group", "", "@every 1s", both),
        (
            "--drain-timeout 10m --signal-scope group",
            "# tenure: --drain-timeout 4s --signal-scope main",
            "@every 1s",
            master,
        ),
        (LONG_DRAIN, "", "@reboot", master),
        ("--drain-timeout 10m --signal-scope group", "", "@reboot", both),
    ] {
        let site = Site::new();
        let mut cron = site.cron(flags, &format!("{header}\n{schedule} {BEHIND_SHELL}\n"));
        cron.signal(Signal::TERM);
        site.wait_for("master TERM");
        assert_eq!(site.finish(), expected, "{flags} {header} {schedule}");
        assert_eq!(cron.exit_code(), 0);
    }
}

#[test]
fn drain_timeout_of_cron_lets_a_job_run_past_the_default() {
    let site = Site::new();
    let mut cron = site.cron(LONG_DRAIN, &format!("@every 1s {BEHIND_SHELL}\n"));
    cron.signal(Signal::TERM);
    std::thread::sleep(std::time::Duration::from_secs(9));
    assert_eq!(site.finish(), "");
    assert_eq!(cron.exit_code(), 0);
}
