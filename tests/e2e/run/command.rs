//! `tenure run`: the command's directory, environment, start condition and stop signal.

use std::{
    io::Write,
    net::TcpListener,
    process::Stdio,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use crate::support::{
    DEMO, TIMEOUT,
    cluster::ClusterSpec,
    ports::free_address,
    process::program,
    tenure,
    wrapper::{FAST_TIMINGS, SLEEPER, Wrapper, make_executable},
};

#[test]
fn command_starts_with_given_cwd_environment_and_stdin() {
    let dir = tempfile::tempdir().unwrap();
    let cwd = dir.path().canonicalize().unwrap();
    let job = cwd.join("job");
    std::fs::write(&job, "#!/bin/sh\npwd; cat; echo \"$GIVEN-$KEPT\"\n").unwrap();
    make_executable(&job);
    let run = |extra_args: &[&str]| {
        let mut command = program();
        command
            .args(["-q", "run", DEMO, "--env", "GIVEN=yes"])
            .args(extra_args)
            .arg("--cwd")
            .arg(&cwd);
        command.args(["--url", &format!("file://{}/elections", cwd.display()), "--", "./job"]);
        command.env("KEPT", "yes").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // A command that reads nothing may have ended by now.
        let _ = child.stdin.take().unwrap().write_all(b"typed\n");
        String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
    };
    let cwd = cwd.display();
    assert_eq!(run(&[]), format!("{cwd}\ntyped\nyes-yes\n"));
    assert_eq!(run(&["--clear-env", "--stdin", "null"]), format!("{cwd}\nyes-\n"));
}

#[test]
fn command_is_stopped_with_configured_signal() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let script = "trap 'echo well; exit 0' USR1; echo runs; while :; do sleep 0.02; done";
    let mut first = Wrapper::start(&cluster, "w1", "--stop-signal USR1", script);
    first.wait_for_output("runs");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    first.wait_for_output("well");
    assert_eq!(first.process.exit_code(), 120);
}

/// Regression: after three failures, the ready check silently stopped running.
#[test]
fn campaign_waits_for_ready_check() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let [check_log, ready, check] =
        ["asked", "ready", "check"].map(|name| cluster.path().join(name));
    let text = format!("#!/bin/sh\necho >>{}\ntest -e {}\n", check_log.display(), ready.display());
    std::fs::write(&check, text).unwrap();
    make_executable(&check);
    // The interval is also the timeout of each check.
    let extra_args = format!("--ready-check {} --check-interval 400ms", check.display());
    let first = Wrapper::start(&cluster, "w1", &extra_args, SLEEPER);
    assert!(first.wait_for("refused").text("reason").contains("--ready-check"));
    let started = Instant::now();
    while std::fs::read_to_string(&check_log).unwrap_or_default().lines().count() < 5 {
        assert!(started.elapsed() < TIMEOUT, "the ready check stopped running");
        std::thread::sleep(Duration::from_millis(5));
    }
    cluster.tenure(&format!("run {DEMO} {FAST_TIMINGS} -n -- true")).ok();
    assert!(first.events().iter().all(|line| line.event != "campaigning"));
    std::fs::write(&ready, "").unwrap();
    first.wait_for_output("runs");
    first.process.request_stop(Signal::TERM);
}

/// The two addresses differ behind port forwarding, for example.
#[test]
fn embedded_node_can_listen_on_other_address_than_in_peers() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let forwarded = TcpListener::bind("127.0.0.1:0").unwrap();
    let listen_address = free_address();
    let advertised_address = forwarded.local_addr().unwrap();
    let args = format!(
        "{FAST_TIMINGS} --peers a={advertised_address} --node-id a --node-listen {listen_address}"
    );
    let journal = std::sync::Arc::default();
    let first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &args, SLEEPER);
    first.wait_for_output("runs");
    let output = tenure(&format!("leader {DEMO}")).url(&format!("tenure://{listen_address}")).ok();
    assert!(output.out.starts_with("w1 "), "{output:?}");
    first.process.request_stop(Signal::TERM);
}

/// Regression: the table grew at the command's start, which took a third of a lock's time.
#[test]
fn supervisor_grows_its_descriptor_table_before_it_contends() {
    let dir = tempfile::tempdir().unwrap();
    let output = tenure("lock a --ready-check")
        .arg("sh -c 'grep FDSize /proc/$PPID/status'")
        .arg("-c")
        .arg("true")
        .url(&format!("file://{}", dir.path().display()))
        .ok();
    let size = output.err.lines().find_map(|line| line.strip_prefix("FDSize:"));
    assert!(size.unwrap().trim().parse::<u32>().unwrap() >= 256, "{output:?}");
}
