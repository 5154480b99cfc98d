//! `tenure run` is transparent to the command that it wraps.

use std::process::Stdio;

use rustix::process::Signal;

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    journal::Entry,
    process::program,
    tenure,
    wrapper::{FAST_TIMINGS, SLEEPER, Wrapper, make_executable},
};

#[test]
fn stdio_environment_and_exit_code_pass_through() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let mut command = program();
    let args =
        format!("-q run {DEMO} {FAST_TIMINGS} --id me --env GIVEN=yes --compat-env etcd,consul");
    command.args(args.split_whitespace()).args(["--", "sh", "-c"]);
    command.arg("cat; env >&2; exit 7").env("TENURE_URL", cluster.url());
    command.env("TENURE_TOKEN_FILE", "/run/secret").env("KEPT", "yes");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    std::io::Write::write_all(&mut child.stdin.take().unwrap(), b"to be passed on\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "to be passed on\n");
    let environment = String::from_utf8(output.stderr).unwrap();
    let value = |name: &str| {
        let prefix = format!("{name}=");
        environment.lines().find_map(|line| line.strip_prefix(prefix.as_str()))
    };
    let last = cluster.history().pop().unwrap();
    let token = last["token"].to_string();
    for (name, expected) in [
        ("TENURE_ELECTION", Some(DEMO)),
        ("TENURE_ID", Some("me")),
        ("TENURE_ROLE", Some("leader")),
        ("TENURE_TTL_MS", Some("1000")),
        ("TENURE_TOKEN", Some(token.as_str())),
        ("ETCD_LOCK_REV", Some(&token)),
        ("CONSUL_LOCK_HELD", Some("true")),
        ("TENURE_TOKEN_FILE", None),
        ("TENURE_RUN_WARDEN", None),
        ("GIVEN", Some("yes")),
        ("KEPT", Some("yes")),
    ] {
        assert_eq!(value(name), expected, "{name} in {environment}");
    }
}

/// Some daemons ignore SIGCHLD, and their children inherit that. Regression: the wrapper missed the
/// command's exit, led forever and could not be stopped by a signal.
#[test]
fn inherited_signal_settings_apply_to_command_but_not_wrapper() {
    let dir = tempfile::tempdir().unwrap();
    let args = format!("-q run {DEMO} -- env --list-signal-handling sh -c");
    let call = tenure(&args).arg("exit 7").elections_dir(dir.path());
    let launcher = "env --ignore-signal=CHLD,USR2 --block-signal=TERM,ALRM";
    let result = call.started_by(launcher).run().expect(7);
    let found: Vec<_> = result.err.lines().map(|line| line.replace(' ', "")).collect();
    assert_eq!(found, ["USR2(12):IGNORE", "ALRM(14):BLOCK", "TERM(15):BLOCK"]);
}

#[test]
fn signals_are_forwarded_to_command() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let script = "trap 'echo again' HUP; trap 'echo bye; exit 9' TERM; echo runs\n\
                  while :; do sleep 0.02; done";
    let mut wrapper = Wrapper::start(&cluster, "w1", "", script);
    wrapper.wait_for_output("runs");
    wrapper.process.signal(Signal::HUP);
    wrapper.wait_for_output("again");
    wrapper.process.request_stop(Signal::TERM);
    assert_eq!(wrapper.process.exit_code(), 9);
    wrapper.wait_for_output("bye");
    cluster.tenure(&format!("leader {DEMO}")).run().expect(1);
}

#[test]
fn hooks_run_in_order_with_event_arguments() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let log = cluster.path().join("log");
    let hook = cluster.path().join("hook");
    let text = format!("#!/bin/sh\necho hook $1 $2 $3 $4 $TENURE_TOKEN >>{}\n", log.display());
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let hooks: Vec<_> = ["promote", "demote"]
        .iter()
        .map(|name| format!("--on-{name} {}", hook.display()))
        .collect();
    let script = format!("echo command >>{}", log.display());
    let mut wrapper = Wrapper::start(&cluster, "w1", &hooks.join(" "), &script);
    assert_eq!(wrapper.process.exit_code(), 0);
    let token = wrapper.wait_for("elected").number("token");
    let expected = format!(
        "hook promote leader {DEMO} {token} {token}\ncommand\nhook demote leader {DEMO} {token} {token}\n"
    );
    assert_eq!(std::fs::read_to_string(&log).unwrap(), expected);

    let refused = format!("--on-promote false --wait 20s {FAST_TIMINGS}");
    let result = cluster.tenure(&format!("run {DEMO} {refused} -- touch {}", log.display()));
    result.run().expect(125).assert_error(&["false", "not started"]);
    assert_eq!(std::fs::read_to_string(&log).unwrap(), expected);
}

/// Regression: a stop signal that arrived while the hook was running killed it.
#[test]
fn demote_hook_finishes_despite_sigterm() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let [started_fifo, log, hook] = ["begun", "log", "hook"].map(|name| cluster.path().join(name));
    assert!(std::process::Command::new("mkfifo").arg(&started_fifo).status().unwrap().success());
    let text = format!(
        "#!/bin/sh\necho >{}\nsleep 0.3\necho tidied up >>{}\n",
        started_fifo.display(),
        log.display()
    );
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let extra_args = format!("--on-demote {}", hook.display());
    let mut wrapper = Wrapper::start(&cluster, "w1", &extra_args, "exit 3");
    // Blocks until the hook writes to the FIFO.
    std::fs::read(&started_fifo).unwrap();
    wrapper.process.request_stop(Signal::TERM);
    assert_eq!(wrapper.process.exit_code(), 3);
    assert_eq!(std::fs::read_to_string(&log).unwrap(), "tidied up\n");
}

#[test]
fn wait_flags_bound_time_in_queue() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let wrapper = Wrapper::start(&cluster, "w1", "", SLEEPER);
    wrapper.wait_for_output("runs");
    let command =
        |args: &str| cluster.tenure(&format!("run {DEMO} {FAST_TIMINGS} {args} -- echo ran")).run();
    for (args, code) in [("-w 1s", 124), ("--no-wait", 124), ("-n -E 0", 0)] {
        let result =
            command(args).assert_excluded_by(&wrapper.wait_for("child_started")).expect(code);
        assert_eq!(result.out, "", "{args}");
    }
    wrapper.process.request_stop(Signal::TERM);
    assert_eq!(command("--wait 20s").expect(0).out, "ran\n");
    assert_eq!(
        cluster.tenure(&format!("lock {DEMO} -n {FAST_TIMINGS} -- echo ran")).ok().out,
        "ran\n"
    );
}

#[test]
fn slots_allow_concurrent_leaders() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let extra_args = "--slots 2 --on-lost standby";
    let start = |id: &str| Wrapper::start(&cluster, id, extra_args, SLEEPER);
    let mut all = vec![start("w1"), start("w2"), start("w3")];
    let pids: Vec<_> = all.iter().map(|wrapper| wrapper.process.pid()).collect();
    let running = |lines: &[Entry]| -> Vec<(usize, String)> {
        let started = |pid: u32| {
            let line =
                lines.iter().find(|line| line.pid == pid && line.event == "child_started")?;
            Some(line.text("election").to_owned())
        };
        let pairs = pids.iter().enumerate();
        pairs.filter_map(|(index, pid)| Some((index, started(*pid)?))).collect()
    };
    let leaders = cluster.journal.wait_until("two of three", |lines| {
        Some(running(lines)).filter(|running| running.len() == 2)
    });
    assert_ne!(leaders[0].1, leaders[1].1, "each has a slot of its own");
    let standby = (0..3).find(|index| leaders.iter().all(|(other, _)| other != index)).unwrap();
    all[standby].wait_for("standby");
    assert_eq!(running(&cluster.journal.lines()).len(), 2);
    let (victim, slot) = leaders[0].clone();
    all[victim].process.kill();
    assert_eq!(all[standby].wait_for("child_started").text("election"), slot);
    for wrapper in &all {
        wrapper.process.request_stop(Signal::TERM);
    }
}

/// Regression: the wrapper waited only for the slot that it had handed over.
#[test]
fn instance_waits_for_any_slot_after_handover() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let extra_args = "--slots 2 --on-lost standby";
    let start = |id: &str| Wrapper::start(&cluster, id, extra_args, SLEEPER);
    let slot = |wrapper: &Wrapper| wrapper.wait_for("child_started").text("election").to_owned();
    let first = start("w1");
    let second = start("w2");
    let transferred_slot = slot(&first);
    let other = slot(&second);
    let third = start("w3");
    third.wait_for("standby");
    cluster.tenure(&format!("transfer {transferred_slot} --to w3")).ok();
    assert_eq!(slot(&third), transferred_slot);
    let from = cluster.journal.position();
    second.process.request_stop(Signal::TERM);
    assert_eq!(first.wait_from(from, "child_started").text("election"), other);
    for wrapper in [&first, &third] {
        wrapper.process.request_stop(Signal::TERM);
    }
}

#[test]
fn command_does_not_start_with_invalid_configuration() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let hook = cluster.path().join("hook");
    std::fs::write(&hook, "#!/bin/sh\n").unwrap();
    let hook_path = hook.display().to_string();
    let used_address = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let used_address = used_address.local_addr().unwrap().to_string();
    let wrapper = Wrapper::start(&cluster, "same", "", SLEEPER);
    wrapper.wait_for_output("runs");
    let marker_file = cluster.path().join("ran");
    let touch = format!("-- touch {}", marker_file.display());
    for (args, code, fragment) in [
        (format!("{FAST_TIMINGS} -- no-such-command"), 127, "no-such-command"),
        (format!("{FAST_TIMINGS} -- {hook_path}"), 126, "chmod +x"),
        (format!("--ttl 500ms {touch}"), 125, "--ttl 569ms"),
        (format!("{FAST_TIMINGS} --on-promote {hook_path} {touch}"), 125, "--on-promote"),
        (format!("{FAST_TIMINGS} --check /no/such {touch}"), 125, "--check"),
        (format!("{FAST_TIMINGS} --no-wait --listen {used_address} {touch}"), 125, "--listen"),
        (format!("{FAST_TIMINGS} --id same {touch}"), 125, "another process"),
        (format!("{FAST_TIMINGS} --events-file /no/dir/file {touch}"), 125, "/no/dir/file"),
        (FAST_TIMINGS.to_owned(), 125, "missing command"),
    ] {
        let result = cluster.tenure(&format!("run {DEMO} {args}")).run().expect(code);
        result.assert_error(&[fragment]);
    }
    if rustix::process::geteuid().is_root() {
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o777);
        std::fs::set_permissions(&hook, mode).unwrap();
        let args = format!("run {DEMO} {FAST_TIMINGS} --on-promote {hook_path} {touch}");
        cluster.tenure(&args).run().expect(125).assert_error(&["world-writable"]);
    }
    assert!(!marker_file.exists());
    wrapper.process.request_stop(Signal::TERM);
}

#[test]
fn if_configured_runs_command_directly_without_store() {
    let result = tenure(&format!("run {DEMO} --if-configured --env A=b -- printenv A")).run();
    assert_eq!(result.expect(0).out, "b\n");
}

#[test]
fn dry_run_prints_stop_timeline() {
    let result = tenure(&format!("run {DEMO} --dry-run --json")).ok();
    let plan = result.json();
    assert_eq!(
        [&plan["soft_stop_ms"], &plan["hard_kill_ms"], &plan["deadline_ms"]],
        [4202, 4502, 4752]
    );
    assert_eq!(plan["smallest_ttl_ms"], 798);
    let stdout = tenure(&format!("run {DEMO} --dry-run --ttl 3s --drift 333ppm")).ok().out;
    assert!(stdout.contains(" 2.999s  ttl minus the drift"), "{stdout}");
}

/// Regression: the defaults favoured fast failover so much that a brief network stall stopped the
/// command.
#[test]
fn default_timing_tolerates_store_outage_and_bounds_failover() {
    for (args, min_outage_ms, max_failover_ms) in [
        ("run", 3000, 5000),
        ("run --stop-timeout 2s", 3000, 10_000),
        ("lock", 10_000, 20_000),
        ("run --once-per 1h", 10_000, 20_000),
        ("run --at-most-every 1h", 10_000, 20_000),
    ] {
        for url in ["tenure://127.0.0.1:1", "etcd://127.0.0.1:1", "postgres://u@h/d"] {
            let result = tenure(&format!("{args} {DEMO} --dry-run --json --url {url}")).ok();
            let plan = result.json();
            assert!(plan["store_silent_ms"].as_u64().unwrap() >= min_outage_ms, "{args}: {plan}");
            assert!(plan["host_lost_ms"].as_u64().unwrap() <= max_failover_ms, "{args}: {plan}");
        }
    }
}
