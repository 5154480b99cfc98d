//! `tenure run`: black-box tests of the less common options.

use std::{
    io::{Read, Write},
    net::TcpStream,
    os::unix::net::UnixDatagram,
};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, DEMO,
    cluster::ClusterSpec,
    finally,
    ports::free_address,
    process::{PidFd, Process, program},
    tenure,
    web::{HttpClient, format_request, read_head, send_raw},
    wrapper::{FAST_TIMINGS, SLEEPER, Wrapper, make_executable},
};

fn cluster() -> Cluster {
    ClusterSpec::new(1).without_candidates().start()
}

/// Creates a hook that logs its arguments and `TENURE_REASON`.
fn hook(cluster: &Cluster) -> (String, std::path::PathBuf) {
    let log = cluster.path().join("log");
    let hook = cluster.path().join("hook");
    let text = format!("#!/bin/sh\necho $1 $2 $3 $4 $TENURE_REASON >>{}\n", log.display());
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    (hook.display().to_string(), log)
}

#[test]
fn foreground_keeps_command_in_wrapper_process_group() {
    let cluster = cluster();
    let script = "read -r a b c d group rest </proc/$$/stat; echo group $group; exec sleep 1000";
    let group = |pid: u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        stat.rsplit_once(')').unwrap().1.split_whitespace().nth(2).unwrap().to_owned()
    };
    let mut first = Wrapper::start(&cluster, "w1", "--foreground", script);
    first.wait_for_output(&format!("group {}", group(first.process.pid())));
    first.process.request_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 143);
    let mut second = Wrapper::start(&cluster, "w2", "", script);
    let child = second.wait_for("child_started").number("child");
    second.wait_for_output(&format!("group {child}"));
    second.process.request_stop(Signal::TERM);
    assert_eq!(second.process.exit_code(), 143);
}

#[test]
fn on_exit_hold_keeps_leadership_after_command_exits() {
    let cluster = cluster();
    let mut first = Wrapper::start(&cluster, "w1", "--on-exit hold", "exit 3");
    let token = first.wait_for("elected").number("token");
    assert_eq!(first.wait_for("child_exited").number("code"), 3);
    // Not a safety check: the rival may rightly run if a stall outlasts the short lease.
    cluster.tenure(&format!("run {DEMO} {FAST_TIMINGS} -n -- true")).run().expect(124);
    let response = cluster.tenure(&format!("leader {DEMO} --json")).ok().json();
    assert_eq!(response["leader"]["token"], token);
    first.process.request_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 3);
    assert_eq!(cluster.history().pop().unwrap()["reason"], "resigned");
}

#[test]
fn standby_change_and_loss_hooks_run() {
    let cluster = cluster();
    let (hook, log) = hook(&cluster);
    let hooks = format!("--on-standby {hook} --on-change {hook} --on-loss {hook}");
    let plain = Wrapper::start(&cluster, "w1", "", SLEEPER);
    plain.wait_for_output("runs");
    let mut second = Wrapper::start(&cluster, "w2", &hooks, SLEEPER);
    let output = || std::fs::read_to_string(&log).unwrap_or_default();
    // The end of the command would stop a hook that is still starting.
    let standby_line = format!("standby standby {DEMO}");
    wait_until("the standby hook", || output().lines().any(|line| line == standby_line));
    plain.process.request_stop(Signal::TERM);
    let token = second.wait_for("child_started").number("token");
    wait_until("the change hook", || output().lines().any(|line| line.starts_with("change ")));
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    assert_eq!(second.process.exit_code(), 120);
    let (output, loss_line) = (output(), format!("loss standby {DEMO} {token} evicted"));
    assert!(output.lines().any(|line| line == loss_line), "{output}");
}

/// Regression: the exit of the command stopped the hook, and nothing repeated it.
#[test]
fn change_hook_that_a_crash_interrupts_is_repeated() {
    let cluster = cluster();
    let hook = cluster.path().join("hook");
    let text =
        "#!/bin/sh\ntest $2 = leader || exit 0\nmkdir $0.began && exec sleep 1000\ntouch $0.sent\n";
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let path = hook.display();
    let script = format!(
        "mkdir {path}.crashed || exec sleep 1000; until test -e {path}.began; do sleep 0.05; done; exit 3"
    );
    let flags = format!("--forever --hook-timeout 5m --on-change {path}");
    let _leader = Wrapper::start(&cluster, "w1", &flags, &script);
    wait_until("the notification", || hook.with_extension("sent").exists());
}

#[test]
fn listen_serves_status_over_loopback_tcp() {
    let cluster = cluster();
    let address = free_address();
    let extra_args = format!("--listen {address}");
    let script = "echo $TENURE_API; exec sleep 1000";
    let mut first = Wrapper::start(&cluster, "w1", &extra_args, script);
    first.wait_for_output(&format!("http://{address}"));
    let client = HttpClient::at(&address);
    // Load balancers differ in the method that they use.
    for method in ["GET", "HEAD", "OPTIONS"] {
        let stream = send_raw(&address, &format_request(&format!("{method} /leader"), "")).unwrap();
        let head = read_head(&mut std::io::BufReader::new(stream)).unwrap();
        assert!(head.starts_with("http/1.1 200"), "{method}");
    }
    assert_eq!(client.get("/standby").status, 503);
    assert_eq!(client.get("/").json()["name"], "w1");
    // An idle client and one that sends garbage do not block other clients.
    let _silent = TcpStream::connect(&address).unwrap();
    TcpStream::connect(&address).unwrap().write_all(b"\0\xff rubbish\r\n\r\n").unwrap();
    assert_eq!(client.get("/livez").status, 200);
    first.process.request_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 143);
}

struct ServiceManager(UnixDatagram, std::path::PathBuf);

impl ServiceManager {
    fn new(cluster: &Cluster) -> Self {
        let path = cluster.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(crate::support::TIMEOUT)).unwrap();
        Self(socket, path)
    }

    fn recv_with_fd(&self) -> (String, Option<std::os::fd::OwnedFd>) {
        use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
        let mut bytes = [0; 1000];
        let mut space = [std::mem::MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut buffers = [std::io::IoSliceMut::new(&mut bytes)];
        let received =
            recvmsg(&self.0, &mut buffers, &mut control, RecvFlags::CMSG_CLOEXEC).unwrap();
        let file = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut files) => files.next(),
            _ => None,
        });
        (String::from_utf8(bytes[..received.bytes].to_vec()).unwrap(), file)
    }

    fn recv(&self) -> String {
        let mut bytes = [0; 1000];
        let length = self.0.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..length].to_vec()).unwrap()
    }
}

/// Regression: any local user could reach the service manager through the wrapper, and file
/// descriptors were dropped.
#[test]
fn notify_pass_forwards_only_messages_from_command() {
    let cluster = cluster();
    let manager = ServiceManager::new(&cluster);
    let notify_script = r#"import os, socket, sys
name = os.environ["NOTIFY_SOCKET"]
print("at", name, flush=True)
sys.stdin.readline()
manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.connect(name.replace("@", "\0", 1))
manager.send(b"READY=1\nMAINPID=77\nSTATUS=mine")
read, write = os.pipe()
os.write(write, b"kept")
socket.send_fds(manager, [b"FDSTORE=1\nFDNAME=pipe"], [read])
"#;
    let mut command = program();
    command.args(["run", DEMO, "--notify", "pass", "--url", &cluster.url()]);
    command.args(FAST_TIMINGS.split_whitespace()).args(["--", "python3", "-c", notify_script]);
    command.env("NOTIFY_SOCKET", &manager.1);
    command.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut output = std::io::BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    std::io::BufRead::read_line(&mut output, &mut line).unwrap();
    let name = line.trim().strip_prefix("at @").unwrap();
    // This sender is not a descendant of the wrapper, and runs as another user.
    let foreign_script = "import socket, sys; s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); \
                    s.connect('\\0' + sys.argv[1]); s.send(b'WATCHDOG=trigger'); \
                    import time; time.sleep(0.3)";
    // Avoid a Python that a version manager installed in root's home.
    let python = "/usr/bin/python3";
    let mut other = std::process::Command::new(python);
    if rustix::process::geteuid().is_root() {
        other = std::process::Command::new("setpriv");
        other.args(["--reuid=65534", "--regid=65534", "--clear-groups", python]);
    }
    assert!(other.args(["-c", foreign_script, name]).current_dir("/").status().unwrap().success());
    child.stdin.take().unwrap().write_all(b"go on\n").unwrap();
    assert_eq!(manager.recv(), "READY=1\nSTATUS=mine");
    let (text, file) = manager.recv_with_fd();
    assert_eq!(text, "FDSTORE=1\nFDNAME=pipe");
    let mut pipe_content = [0; 4];
    std::fs::File::from(file.unwrap()).read_exact(&mut pipe_content).unwrap();
    assert_eq!(&pipe_content, b"kept");
    assert!(child.wait().unwrap().success());
    manager.0.set_nonblocking(true).unwrap();
    assert!(manager.0.recv(&mut [0; 9]).is_err(), "the wrapper sent a notification of its own");
}

#[test]
fn watchdog_is_pinged_as_leader_and_as_standby() {
    let cluster = cluster();
    let leader = Wrapper::start(&cluster, "w1", "", SLEEPER);
    leader.wait_for_output("runs");
    let manager = ServiceManager::new(&cluster);
    let mut command = program();
    command.args(["-q", "run", DEMO, "--id", "w2", "--url", &cluster.url()]);
    command.args(FAST_TIMINGS.split_whitespace()).args(["--", "sleep", "1000"]);
    command.env("NOTIFY_SOCKET", &manager.1).env("WATCHDOG_USEC", "100000");
    let log = cluster.path().join("w2.log");
    let mut standby = Process::start("w2", command, &log, &cluster.journal);
    let expect_two_pings = || (0..2).for_each(|_| while manager.recv() != "WATCHDOG=1" {});
    while !manager.recv().contains("waiting for leadership") {}
    expect_two_pings();
    leader.process.request_stop(Signal::TERM);
    while !manager.recv().contains("STATUS=leader") {}
    expect_two_pings();
    standby.request_stop(Signal::TERM);
    assert_eq!(standby.exit_code(), 143);
}

/// Regression: the supervisor answered no ping during its last hooks, so the watchdog killed them.
#[test]
fn watchdog_is_pinged_during_the_last_hook() {
    let cluster = cluster();
    let manager = ServiceManager::new(&cluster);
    let hook = cluster.path().join("hook");
    std::fs::write(&hook, "#!/bin/sh\nuntil test -e $0.go; do sleep 0.05; done\n").unwrap();
    make_executable(&hook);
    let mut command = program();
    command.env("NOTIFY_SOCKET", &manager.1).env("WATCHDOG_USEC", "100000");
    command.env_remove("SYSTEMD_EXEC_PID");
    command.args(["run", DEMO, "--url", &cluster.url(), "--hook-timeout", "5m", "--on-failure"]);
    command.arg(&hook).args(["--", "false"]);
    let mut job = Process::start("w1", command, &cluster.path().join("w1.log"), &cluster.journal);
    while manager.recv() != "STOPPING=1" {}
    (0..3).for_each(|_| while manager.recv() != "WATCHDOG=1" {});
    // A full socket would block the sender.
    drop(manager);
    std::fs::write(hook.with_extension("go"), "").unwrap();
    assert_eq!(job.exit_code(), 1);
}

/// Regression: the second hook started only at the timeout, and was killed at once.
#[test]
fn last_hooks_follow_each_other() {
    let cluster = cluster();
    let hook = cluster.path().join("hook");
    std::fs::write(&hook, "#!/bin/sh\nsleep 1; echo $1 >>$0.log\n").unwrap();
    make_executable(&hook);
    let flags = format!("--hook-timeout 5m --on-loss {0} --on-failure {0}", hook.display());
    let mut job = Wrapper::start(&cluster, "w1", &flags, SLEEPER);
    job.wait_for_output("runs");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    assert_eq!(job.process.exit_code(), 120);
    assert_eq!(std::fs::read_to_string(hook.with_extension("log")).unwrap(), "loss\nfailure\n");
}

#[test]
fn slot_runs_once_across_leaders() {
    let cluster = cluster();
    let dir = cluster.path().join("files");
    for url in [cluster.url(), format!("file://{}", dir.display())] {
        let run = |slot: &str| {
            let args =
                format!("run once --url {url} {FAST_TIMINGS} --events-fd 2 --once-per {slot}");
            tenure(&args).arg("--").arg("printenv").arg("TENURE_SLOT").run()
        };
        let ran = |slot: &str| run(slot).expect(0).out;
        assert_eq!(ran("2026-11-21"), "2026-11-21\n");
        let again = run("2026-11-21").assert_not_run().expect(0);
        assert!(again.err.contains(r#""event":"slot_taken""#), "{}", again.err);
        run("2026-11-20").assert_not_run().expect(119);
        assert_eq!(ran("2026-11-22"), "2026-11-22\n");
        // A manual rerun after a failure. A run without `--again` still finds the slot taken.
        let rerun = run("2026-11-22 --again").expect(0);
        assert_eq!(rerun.out, "2026-11-22\n");
        assert!(rerun.err.contains(r#""event":"slot_again""#), "{}", rerun.err);
        run("2026-11-22").assert_not_run().expect(0);
    }
    for extra_args in ["--forever", "--on-exit restart", "--slots 2"] {
        let args = format!("run once {FAST_TIMINGS} --once-per 1h {extra_args} -- true");
        cluster.tenure(&args).run().expect(125).assert_error(&["--once-per"]);
    }
}

#[test]
fn a_slot_whose_command_was_killed_is_not_run_again() {
    let cluster = cluster();
    let _check = finally(|| assert_safe!(cluster.journal.count_output("runs") <= 1));
    let once = "--once-per tick-1";
    let mut first = Wrapper::start(&cluster, "w1", once, SLEEPER);
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", once, SLEEPER);
    second.wait_for("standby");
    first.process.kill();
    let token = first.wait_for("elected").number("token");
    assert_eq!(second.wait_for("slot_undone").number("slot_token"), token);
    let mut second = second;
    assert_eq!(second.process.exit_code(), 119);
    assert!(second.events().iter().all(|line| line.event != "child_started"));
}

#[test]
fn higher_priority_preempts_lower() {
    let cluster = cluster();
    let start = |id: &str, extra_args: &str| Wrapper::start(&cluster, id, extra_args, SLEEPER);
    let mut low = start("low", "--priority 1 --preempt");
    low.wait_for_output("runs");
    let same = start("same", "--priority 1 --preempt");
    same.wait_for("standby");
    let high = start("high", "--priority 9 --preempt");
    high.wait_for_output("runs");
    assert_eq!(low.wait_for("demoting").text("reason"), "handover");
    assert_eq!(low.process.exit_code(), 120);
    assert!(same.events().iter().all(|line| line.event != "child_started"));
    for wrapper in [&same, &high] {
        wrapper.process.request_stop(Signal::TERM);
    }
    let file = format!("run x --url file://{}/x --preempt -- true", cluster.path().display());
    tenure(&file).run().expect(125).assert_error(&["--preempt", "priorities"]);
}

/// Regression: the preferred instance took the lead back within milliseconds.
#[test]
fn preempt_does_not_undo_an_operators_action() {
    let cluster = cluster();
    let start = |id: &str, args: &str| {
        Wrapper::with_args(&cluster, id, &format!("--forever {args}"), SLEEPER)
    };
    let best = start("best", "--priority 9 --preempt");
    best.wait_for_output("runs");
    let spare = start("spare", "");
    spare.wait_for("standby");
    let run = |line: &str| tenure(&line.replace("NAME", DEMO)).url(&cluster.url()).ok();
    let actions = ["transfer NAME --to spare", "resign NAME", "evict NAME --yes"];
    for (count, action) in actions.into_iter().enumerate() {
        run(action);
        wait_until("the notice", || {
            best.process.stderr().matches("not preempting").count() > count
        });
        assert_eq!(run("leader NAME -q").out.trim(), "spare", "{action}");
        let from = cluster.journal.position();
        run("transfer NAME --to best");
        spare.wait_from(from, "standby");
    }
    let from = cluster.journal.position();
    run("evict NAME --yes --ban 1s");
    best.wait_from(from, "elected");
    spare.wait_from(from, "standby");
    let second = start("second", "--priority 5");
    second.wait_for("standby");
    assert!(run("transfer NAME --to spare").err.contains("second has a higher priority"));
    for wrapper in [&best, &second, &spare] {
        wrapper.process.request_stop(Signal::TERM);
    }
}

#[test]
fn verbose_reports_renewals_and_renewal_failures() {
    let mut cluster = cluster();
    let quiet = Wrapper::start(&cluster, "w1", "", SLEEPER);
    quiet.wait_for_output("runs");
    quiet.process.request_stop(Signal::TERM);
    // With a shorter lease, the command can be stopped before a renewal counts as overdue.
    let args = "-v --ttl 3s --stop-timeout 300ms --kill-margin 150ms";
    let mut verbose = Wrapper::with_args(&cluster, "w2", args, SLEEPER);
    verbose.wait_for("renewed");
    cluster.kill("n1");
    assert!(verbose.wait_for("renew_failed").number("remaining_ms") > 0);
    assert_eq!(verbose.process.exit_code(), 120);
    assert!(quiet.events().iter().all(|line| line.event != "renewed"));
}

/// The supervisor cannot kill the command, which runs as root while the wrapper does not.
#[test]
fn unkillable_command_raises_safety_alarm() {
    if !rustix::process::geteuid().is_root() {
        return crate::support::skip_test("only root can set up a command that runs as root");
    }
    // The wrapper's user is not the node's, and has no certificate.
    let spec = ClusterSpec::new(1).without_candidates().with_args("--insecure-listen");
    let mut cluster = spec.start();
    let dir = tempfile::tempdir().unwrap();
    make_executable(dir.path());
    let binary_copy = dir.path().join("tenure");
    let become_root = dir.path().join("become-root");
    std::fs::copy(env!("CARGO_BIN_EXE_tenure"), &binary_copy).unwrap();
    std::fs::copy("/usr/bin/setpriv", &become_root).unwrap();
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o4755);
    std::fs::set_permissions(&become_root, mode).unwrap();
    let mut command = std::process::Command::new("setpriv");
    command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]).arg(&binary_copy);
    command.args(["run", DEMO, "--id", "w1", "--events-fd", "1", "--url", &cluster.url()]);
    command.args(FAST_TIMINGS.split_whitespace()).arg("--").arg(&become_root);
    command.args(["--reuid=0", "--regid=0", "--clear-groups", "sh", "-c"]);
    command.arg("echo runs; exec sleep 60").current_dir(dir.path());
    let log = cluster.path().join("w1.log");
    let mut wrapper = Process::start("w1", command, &log, &cluster.journal);
    let journal = cluster.journal.clone();
    let wait_for_event = |event: &str| journal.wait(0, event, |line| line.event == event);
    let child = u32::try_from(wait_for_event("child_started").number("child")).unwrap();
    journal.wait(0, "the command", |line| line.text("text") == "runs");
    let command = PidFd::new(child);
    cluster.kill("n1");
    let outcome = journal.wait(0, "an alarm, or an end", |line| {
        line.event == "safety_alarm" || line.event == "child_exited"
    });
    let is_running = command.is_running();
    command.signal(Signal::KILL);
    assert!(is_running, "the supervisor was able to kill the command");
    assert_eq!(outcome.event, "safety_alarm");
    assert_eq!(wrapper.exit_code(), 122);
    // The kill was retried many times, but the failure was reported only once.
    let count = |event| journal.lines().iter().filter(|line| line.event == event).count();
    assert_eq!([count("kill_refused"), count("child_killed")], [1, 0]);
}

#[test]
fn wait_timeout_reports_unreachable_store() {
    for args in ["--wait 1s", "--wait 1s -E 0", "-n -E 0 --timeout 1s"] {
        let call = tenure(&format!("run {DEMO} {args} -- true")).url("tenure://127.0.0.1:1");
        call.run().expect(123).assert_error(&["127.0.0.1:1", "--url"]);
    }
}

#[test]
fn flags_override_environment() {
    let peers = "a=127.0.0.1:1,b=127.0.0.1:2";
    let run = |args: &str| tenure(&format!("run {DEMO} --node-id a --dry-run {args}"));
    let peers_flag = format!("--peers {peers}");
    let result = run(&peers_flag).url("tenure://127.0.0.1:3").ok();
    assert!(result.out.contains("a quorum of 2"), "{result:?}");
    let with_url = tenure(&format!("run {DEMO} --dry-run --url tenure://127.0.0.1:3"));
    let result = with_url.env("TENURE_PEERS", peers).ok();
    assert!(result.out.contains("tenure://127.0.0.1:3"), "{result:?}");
    run(&format!("{peers_flag} --url h:1")).run().expect(125).assert_error(&["--url", "--peers"]);
    // Variables set for the nodes on a host do not prevent other commands from running.
    tenure(&format!("run {DEMO} --dry-run")).env("TENURE_ZONE", "z1").ok();
    run("").run().expect(125).assert_error(&["--node-id", "--peers"]);
    let both = run("").env("TENURE_PEERS", peers).url("tenure://127.0.0.1:3");
    both.run().expect(125).assert_error(&["TENURE_URL", "TENURE_PEERS"]);
}

/// If `--dir` took precedence, an upgraded host would lead concurrently with the others, or fail to
/// start.
#[test]
fn dir_flag_does_not_override_url_or_peers() {
    let run = |args: &str| tenure(&format!("run {DEMO} --dry-run --dir /no/such {args}"));
    let url = "tenure://127.0.0.1:3";
    let peers = "a=127.0.0.1:1,b=127.0.0.1:2";
    for (call, store) in
        [(run("").url(url), url), (run("--node-id a").env("TENURE_PEERS", peers), "a quorum of 2")]
    {
        let result = call.ok();
        assert!(
            result.out.contains(store) && result.err.contains("--dir is ignored"),
            "{result:?}"
        );
    }
    // No other store is configured.
    run("").run().expect(125).assert_error(&["no cluster found", "/no/such"]);
}

/// Regression: a backup that never ran was reported as handled by another instance.
#[test]
fn unresponsive_store_is_not_reported_as_another_leader() {
    let mut cluster = ClusterSpec::new(3).without_candidates().start();
    let mut leader = Wrapper::start(&cluster, "w1", "", SLEEPER);
    leader.wait_for_output("runs");
    let lock = |cluster: &Cluster, args: &str| {
        let args = format!("lock {DEMO} {FAST_TIMINGS} --timeout 2s {args} -E 0 -- echo ran");
        cluster.tenure(&args).run()
    };
    let result =
        lock(&cluster, "-n").assert_excluded_by(&leader.wait_for("child_started")).expect(0);
    assert!(result.err.contains("the leader is w1") && result.out.is_empty(), "{result:?}");
    cluster.kill("n1");
    cluster.kill("n2");
    for args in ["-n", "--wait 2s"] {
        let result = lock(&cluster, args).assert_not_run().expect(123);
        result.assert_error(&["is unknown", "majority"]);
    }
    assert_eq!(leader.process.exit_code(), 120);
}
