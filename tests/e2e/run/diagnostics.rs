//! `tenure run` in restricted or faulty environments, and the diagnostics that it prints.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use rustix::process::Signal;

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    command::CliCommand,
    ports::free_address,
    tenure,
    wrapper::{FAST_TIMINGS, SLEEPER, Wrapper, make_executable},
};

fn run(dir: &Path, args: &str, script: &str) -> CliCommand {
    let url = format!("file://{}", dir.join("elections").display());
    tenure(&format!("run {DEMO} {FAST_TIMINGS} {args} -- sh -c")).arg(script).url(&url)
}

#[test]
fn reports_orphans_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let result = run(dir.path(), "", "setsid sleep 1000 & sleep 0.3").ok();
    assert!(result.err.contains("processes=\"sleep ("), "{result:?}");
    assert!(!run(dir.path(), "", "sleep 0.1 & wait").ok().err.contains("leftover"));
    let args = "--on-exit restart --backoff 1ms..1ms --max-restarts 5";
    let result = run(dir.path(), args, "exit 3").run().expect(3);
    let reported: Vec<_> = [1, 2, 3, 4, 5]
        .into_iter()
        .filter(|number| result.err.contains(&format!("code=3 delay=1ms restarts={number}\n")))
        .collect();
    assert_eq!(reported, [1, 2, 4], "restart messages are rate-limited: {result:?}");
}

#[test]
fn events_file_is_reopened_after_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("events.log");
    let rotated_log = dir.path().join("events.log.1");
    let script = format!("mv {0} {1}; : >{0}", log.display(), rotated_log.display());
    run(dir.path(), &format!("--events-file {}", log.display()), &script).ok();
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    assert!(
        read(&rotated_log).contains("\"elected\"") && !read(&rotated_log).contains("\"resigned\"")
    );
    assert!(read(&log).contains("\"resigned\""));
}

#[test]
fn change_hook_gets_current_and_previous_leader() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let log = cluster.path().join("log");
    let hook = cluster.path().join("hook");
    let text = format!("#!/bin/sh\necho $TENURE_PREV_LEADER-$TENURE_LEADER >>{}\n", log.display());
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let first = Wrapper::start(&cluster, "w1", "", SLEEPER);
    first.wait_for_output("runs");
    // The check command uses shell-style quoting.
    let check = cluster.path().join("check");
    std::fs::write(&check, "#!/bin/sh\ntest \"$1\" = 'a b'\n").unwrap();
    make_executable(&check);
    let extra_args = format!("--on-change {}", hook.display());
    let args = format!("--url {} {FAST_TIMINGS} {extra_args}", cluster.url());
    let mut command = crate::support::process::program();
    command.args(["run", DEMO, "--id", "w3", "--events-fd", "1"]).args(args.split_whitespace());
    // The interval is also the timeout of each check.
    command.args(["--check-interval", "400ms", "--check-fail", "1"]);
    command.arg("--check").arg(format!("'{}' \"a b\"", check.display()));
    command.args(["--", "sh", "-c", "sleep 1; exit 7"]);
    let log_path = cluster.path().join("w3.log");
    let from = cluster.journal.position();
    let mut third =
        crate::support::process::Process::start("w3", command, &log_path, &cluster.journal);
    let pid = third.pid();
    cluster
        .journal
        .wait(from, "a place in the queue", |line| line.pid == pid && line.event == "standby");
    first.process.request_stop(Signal::TERM);
    assert_eq!(third.exit_code(), 7, "{}", third.stderr());
    let hook_log = std::fs::read_to_string(&log).unwrap();
    assert!(
        hook_log.lines().any(|line| line == "-w1") && hook_log.lines().any(|line| line == "w1-w3"),
        "{hook_log}"
    );
}

/// Regression: two processes with the same id waited for each other, or exited with "not known".
#[test]
fn no_wait_exits_when_leader_has_same_id() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let dir = cluster.path().to_owned();
    let files = format!("file://{}/twins", dir.display());
    for (url, election) in [(cluster.url(), "twins"), (files, "twins-in-files")] {
        let args = format!("--ttl 20s --url {url}");
        let first = Wrapper::spawn(&dir, &cluster.journal, "web-0", election, &args, SLEEPER);
        first.wait_for_output("runs");
        let args = format!("lock {election} -n --ttl 20s -- echo ran");
        let duplicate = tenure(&args).url(&url).env("POD_NAME", "web-0");
        let duplicate =
            duplicate.run().assert_excluded_by(&first.wait_for("child_started")).expect(124);
        assert!(duplicate.err.contains("another process with id web-0"), "{duplicate:?}");
        first.process.request_stop(Signal::TERM);
    }
    // A nested command does not use the id that it inherits from the outer wrapper.
    let program = env!("CARGO_BIN_EXE_tenure");
    let script = format!("{program} lock inner -- printenv TENURE_ID");
    let result = run(&dir, "--id outer", &script).ok();
    assert!(!result.out.is_empty() && result.out != "outer\n", "{result:?}");
    let log_path = dir.join("said");
    let script = format!(
        "{program} campaign inner --json >{0} & until grep -q elected {0}; do sleep 0.05; done; \
         kill $!; wait; cat {0}",
        log_path.display()
    );
    let result = run(&dir, "--id outer", &script).ok();
    assert!(result.out.contains("\"elected\"") && !result.out.contains("\"outer\""), "{result:?}");
}

/// Blocks `pidfd_open` with seccomp, as some container engines do, then execs its arguments.
const DENY_PIDFD_OPEN: &str = r#"
import ctypes, os, platform, struct, sys
number = 434
rules = [(0x20, 0, 0, 0), (0x15, 0, 1, number), (0x06, 0, 0, 0x00050001), (0x06, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
class Program(ctypes.Structure):
    _fields_ = [("length", ctypes.c_ushort), ("code", ctypes.c_void_p)]
program = Program(len(rules), ctypes.addressof(code))
libc = ctypes.CDLL(None)
assert libc.prctl(38, 1, 0, 0, 0) == 0 and libc.prctl(22, 2, ctypes.byref(program), 0, 0) == 0
os.execv(sys.argv[1], sys.argv[1:])
"#;

/// Runs `script` under a wrapper that is launched by `launcher`. Returns the exit code and output.
fn run_inside(launcher: &[&str], dir: &Path, script: &str) -> (Option<i32>, String) {
    let url = format!("file://{}", dir.join("elections").display());
    let mut command = Command::new(launcher[0]);
    command
        .args(&launcher[1..])
        .arg(env!("CARGO_BIN_EXE_tenure"))
        .args(["run", DEMO, "--url", &url]);
    command.args(FAST_TIMINGS.split_whitespace()).args(["--", "sh", "-c", script]);
    command.env("HOME", "/nonexistent").env_remove("TENURE_URL");
    let output = command.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&printed).into_owned())
}

#[test]
fn runs_without_pidfd_or_inotify_and_in_pid_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let orphan_script = "setsid sleep 1000 & echo ran; sleep 0.1";
    let (code, printed) =
        run_inside(&["python3", "-c", DENY_PIDFD_OPEN], dir.path(), orphan_script);
    assert!(code == Some(0) && printed.contains("ran"), "without pidfd_open: {code:?} {printed}");
    let namespaces = Command::new("unshare").args(["-Ur", "true"]).status();
    if !namespaces.is_ok_and(|status| status.success()) {
        return crate::support::skip_test("its second half needs user namespaces");
    }
    let disable_inotify = "echo 0 >/proc/sys/user/max_inotify_instances; exec \"$@\"";
    let launcher = ["unshare", "-Ur", "sh", "-c", disable_inotify, "sh"];
    let (code, printed) = run_inside(&launcher, dir.path(), "echo ran");
    assert!(code == Some(0) && printed.contains("ran"), "without inotify: {code:?} {printed}");
    // A standby still takes over without inotify events.
    let url = format!("file://{}", dir.path().join("elections").display());
    let journal = std::sync::Arc::default();
    let args = format!("{FAST_TIMINGS} --url {url}");
    let first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &args, "echo runs; sleep 1");
    first.wait_for_output("runs");
    let (code, printed) = run_inside(&launcher, dir.path(), "echo ran");
    assert!(code == Some(0) && printed.contains("ran"), "{code:?} {printed}");
    // Regression: with the host's /proc in a PID namespace, the wrapper never saw its descendants
    // exit.
    let launcher = ["unshare", "-Urpf"];
    let (code, printed) = run_inside(&launcher, dir.path(), "echo ran");
    assert!(
        code == Some(125) && printed.contains("--mount-proc") && !printed.contains("ran\n"),
        "{printed}"
    );
    let (code, printed) = run_inside(&["unshare", "-Urpf", "--mount-proc"], dir.path(), "echo ran");
    assert!(code == Some(0) && printed.contains("ran"), "as the first process: {code:?} {printed}");
    // Regression: the command could not join a process group outside the namespace.
    let program = env!("CARGO_BIN_EXE_tenure");
    let args = ["-Urpf", "--mount-proc", program, "run", "other", "--foreground", "--url", &url];
    let status = Command::new("unshare").args(args).args(["--", "true"]).status().unwrap();
    assert!(status.success(), "{status}");
}

#[test]
fn long_election_names_work() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    for name in ["x".repeat(255), "a/".repeat(120)] {
        let run = |args: &str| tenure(&format!("run {name} {FAST_TIMINGS} {args}")).url(&url).run();
        assert_eq!(run("--wait 20s -- echo ran").expect(0).out, "ran\n");
    }
    tenure(&format!("leader {}", "x".repeat(255))).url(&url).run().expect(1);
}

/// Returns the message that `tenure campaign` prints while it waits.
fn campaign_wait_message(url: &str) -> String {
    let mut campaign = crate::support::process::program();
    campaign.args(["campaign", "alone", "--ttl", "1s", "--url", url]);
    let mut campaign = campaign.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut printed = BufReader::new(campaign.stdout.take().unwrap()).lines().map_while(Result::ok);
    let message = printed.find(|line| line.contains("lead"));
    let mut logged = BufReader::new(campaign.stderr.take().unwrap()).lines().map_while(Result::ok);
    let warning = logged.find(|line| line.contains("WARN"));
    campaign.kill().unwrap();
    campaign.wait().unwrap();
    [message, warning].map(Option::unwrap_or_default).join("\n")
}

/// Regression: the wrapper waited forever on a wrong port without reporting the connection error.
#[test]
fn waiting_wrapper_reports_store_error() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let journal = std::sync::Arc::default();
    // The error may be known before or after the first "waiting" message.
    for (id, timeout) in [("w1", "100ms"), ("w2", "2s")] {
        let args = format!("{FAST_TIMINGS} --timeout {timeout} --url tenure://{address}");
        let waiter = Wrapper::spawn(dir.path(), &journal, id, DEMO, &args, "true");
        let pid = waiter.process.pid();
        let event = journal.wait(0, "a reason", |line| {
            line.pid == pid && line.event == "unanswered" && !line.text("reason").is_empty()
        });
        assert!(event.text("reason").contains(&address), "{event:?}");
    }
}

/// At boot, the wrapper may start before its store.
#[test]
fn wrapper_waits_for_store_that_starts_later() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let port = address.rsplit_once(':').unwrap().1;
    let url = format!("redis://{address}");
    let journal = std::sync::Arc::default();
    let args = format!("{FAST_TIMINGS} --wait 20s --url {url}");
    let mut first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &args, "echo ran");
    let event =
        journal.wait(0, "a first event", |line| ["unanswered", "exiting"].contains(&&*line.event));
    if first.process.stderr().contains("without redis") {
        return crate::support::skip_test("this build of tenure has no Redis support");
    }
    assert_eq!(event.event, "unanswered", "{}", first.process.stderr());
    let mut server = Command::new("redis-server")
        .args(["--port", port, "--bind", "127.0.0.1", "--save", "", "--dir"])
        .arg(dir.path())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let code = first.process.exit_code();
    // A new prefix starts with empty state, so no candidate may lead there at first.
    let campaign_message = campaign_wait_message(&format!("{url}?prefix=other&longest=20s"));
    // A standby reports it when the store becomes unreachable.
    let args = format!("--ttl 2s --stop-timeout 300ms --kill-margin 150ms --url {url}");
    let leader = Wrapper::spawn(dir.path(), &journal, "w2", DEMO, &args, SLEEPER);
    leader.wait_for_output("runs");
    let standby = Wrapper::spawn(dir.path(), &journal, "w3", DEMO, &args, SLEEPER);
    standby.wait_for("standby");
    let _ = server.kill();
    let _ = server.wait();
    assert!(standby.wait_for("unanswered").text("reason").contains(&address));
    let stderr = first.process.stderr();
    assert_eq!(code, 0, "{stderr}");
    // Neither message mentions another leader, and both say how long the wait may take.
    for printed in [stderr, campaign_message] {
        let phrases = ["waiting for leadership", "longest="];
        assert!(
            phrases.iter().all(|phrase| printed.contains(phrase))
                && !printed.contains("new leader observed"),
            "{printed}"
        );
    }
    // An unreachable store is reported when `--wait` expires.
    let unreachable = tenure(&format!("run {DEMO} --wait 1s -- true")).url(&url).run().expect(123);
    unreachable.assert_error(&["redis://"]);
}
