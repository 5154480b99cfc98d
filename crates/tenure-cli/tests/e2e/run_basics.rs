//! `tenure run`: as if the wrapper were not there.

use std::process::Stdio;

use rustix::process::Signal;

use crate::support::{
    DEMO,
    cluster::Plan,
    journal::Line,
    process::program,
    tenure,
    wrapper::{FAST, MEEK, Wrapper, make_executable},
};

#[test]
fn standard_streams_environment_and_exit_code_are_the_commands() {
    let cluster = Plan::new(1).without_candidates().start();
    let mut command = program();
    let words = format!("-q run {DEMO} {FAST} --id me --env GIVEN=yes --compat-env etcd,consul");
    command.args(words.split_whitespace()).args(["--", "sh", "-c"]);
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

/// Some daemons ignore SIGCHLD, and so does whatever they start: nobody heard that the command had ended,
/// it led for ever, and no signal ended it.
#[test]
fn what_a_starter_does_to_signals_reaches_the_command_and_not_the_wrapper() {
    let dir = tempfile::tempdir().unwrap();
    let words = format!("-q run {DEMO} -- env --list-signal-handling sh -c");
    let call = tenure(&words).arg("exit 7").own_elections(dir.path());
    let odd = "env --ignore-signal=CHLD,USR2 --block-signal=TERM,ALRM";
    let done = call.started_by(odd).run().expect(7);
    let found: Vec<_> = done.err.lines().map(|line| line.replace(' ', "")).collect();
    assert_eq!(found, ["USR2(12):IGNORE", "ALRM(14):BLOCK", "TERM(15):BLOCK"]);
}

#[test]
fn a_signal_is_the_commands_to_answer() {
    let cluster = Plan::new(1).without_candidates().start();
    let script = "trap 'echo again' HUP; trap 'echo bye; exit 9' TERM; echo runs\n\
                  while :; do sleep 0.02; done";
    let mut wrapper = Wrapper::start(&cluster, "w1", "", script);
    wrapper.command_says("runs");
    wrapper.process.signal(Signal::HUP);
    wrapper.command_says("again");
    wrapper.process.ask_to_stop(Signal::TERM);
    assert_eq!(wrapper.process.exit_code(), 9);
    wrapper.command_says("bye");
    cluster.tenure(&format!("leader {DEMO}")).run().expect(1);
}

#[test]
fn hooks_come_in_order_and_know_what_for() {
    let cluster = Plan::new(1).without_candidates().start();
    let (log, hook) = (cluster.path().join("log"), cluster.path().join("hook"));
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
    let token = wrapper.says("elected").number("token");
    let expected = format!(
        "hook promote leader {DEMO} {token} {token}\ncommand\nhook demote leader {DEMO} {token} {token}\n"
    );
    assert_eq!(std::fs::read_to_string(&log).unwrap(), expected);

    let refused = format!("--on-promote false --wait 20s {FAST}");
    let done = cluster.tenure(&format!("run {DEMO} {refused} -- touch {}", log.display()));
    done.run().expect(125).explains(&["false", "not started"]);
    assert_eq!(std::fs::read_to_string(&log).unwrap(), expected);
}

/// Regression: the hook died of a request to end that came while it ran.
#[test]
fn the_hook_after_the_command_has_its_time_whenever_it_is_to_end() {
    let cluster = Plan::new(1).without_candidates().start();
    let [begun, log, hook] = ["begun", "log", "hook"].map(|name| cluster.path().join(name));
    assert!(std::process::Command::new("mkfifo").arg(&begun).status().unwrap().success());
    let text = format!(
        "#!/bin/sh\necho >{}\nsleep 0.3\necho tidied up >>{}\n",
        begun.display(),
        log.display()
    );
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let more = format!("--on-demote {}", hook.display());
    let mut wrapper = Wrapper::start(&cluster, "w1", &more, "exit 3");
    // Until the hook has written into it.
    std::fs::read(&begun).unwrap();
    wrapper.process.ask_to_stop(Signal::TERM);
    assert_eq!(wrapper.process.exit_code(), 3);
    assert_eq!(std::fs::read_to_string(&log).unwrap(), "tidied up\n");
}

#[test]
fn waiting_has_a_limit() {
    let cluster = Plan::new(1).without_candidates().start();
    let wrapper = Wrapper::start(&cluster, "w1", "", MEEK);
    wrapper.command_says("runs");
    let command =
        |words: &str| cluster.tenure(&format!("run {DEMO} {FAST} {words} -- echo ran")).run();
    for (words, code) in [("-w 1s", 124), ("--no-wait", 124), ("-n -E 0", 0)] {
        let done = command(words).expect(code);
        assert_eq!(done.out, "", "{words}");
    }
    wrapper.process.ask_to_stop(Signal::TERM);
    assert_eq!(command("--wait 20s").expect(0).out, "ran\n");
    assert_eq!(cluster.tenure(&format!("lock {DEMO} -n {FAST} -- echo ran")).ok().out, "ran\n");
}

#[test]
fn slots_are_leaders_side_by_side() {
    let cluster = Plan::new(1).without_candidates().start();
    let more = "--slots 2 --on-lost standby";
    let start = |id: &str| Wrapper::start(&cluster, id, more, MEEK);
    let mut all = vec![start("w1"), start("w2"), start("w3")];
    let runs: Vec<_> = all.iter().map(|wrapper| wrapper.process.pid()).collect();
    let running = |lines: &[Line]| -> Vec<(usize, String)> {
        let started = |run: u32| {
            let line =
                lines.iter().find(|line| line.run == run && line.event == "child_started")?;
            Some(line.text("election").to_owned())
        };
        let pairs = runs.iter().enumerate();
        pairs.filter_map(|(place, run)| Some((place, started(*run)?))).collect()
    };
    let two = cluster.journal.wait_until("two of three", |lines| {
        Some(running(lines)).filter(|running| running.len() == 2)
    });
    assert_ne!(two[0].1, two[1].1, "each has a slot of its own");
    let waits = (0..3).find(|place| two.iter().all(|(other, _)| other != place)).unwrap();
    all[waits].says("standby");
    assert_eq!(running(&cluster.journal.lines()).len(), 2);
    let (ends, slot) = two[0].clone();
    all[ends].process.kill();
    assert_eq!(all[waits].says("child_started").text("election"), slot);
    for wrapper in &all {
        wrapper.process.ask_to_stop(Signal::TERM);
    }
}

/// Regression: the wrapper waited for the slot that it had given away, and for no other.
#[test]
fn whoever_hands_a_slot_over_waits_for_all_of_them() {
    let cluster = Plan::new(1).without_candidates().start();
    let more = "--slots 2 --on-lost standby";
    let start = |id: &str| Wrapper::start(&cluster, id, more, MEEK);
    let slot = |wrapper: &Wrapper| wrapper.says("child_started").text("election").to_owned();
    let (first, second) = (start("w1"), start("w2"));
    let (given, other) = (slot(&first), slot(&second));
    let third = start("w3");
    third.says("standby");
    cluster.tenure(&format!("transfer {given} --to w3")).ok();
    assert_eq!(slot(&third), given);
    let from = cluster.journal.mark();
    second.process.ask_to_stop(Signal::TERM);
    assert_eq!(first.says_from(from, "child_started").text("election"), other);
    for wrapper in [&first, &third] {
        wrapper.process.ask_to_stop(Signal::TERM);
    }
}

#[test]
fn nothing_starts_when_something_is_wrong() {
    let cluster = Plan::new(1).without_candidates().start();
    let hook = cluster.path().join("hook");
    std::fs::write(&hook, "#!/bin/sh\n").unwrap();
    let hook_path = hook.display().to_string();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let wrapper = Wrapper::start(&cluster, "same", "", MEEK);
    wrapper.command_says("runs");
    let ran = cluster.path().join("ran");
    let touch = format!("-- touch {}", ran.display());
    for (words, code, explained) in [
        (format!("{FAST} -- no-such-command"), 127, "no-such-command"),
        (format!("{FAST} -- {hook_path}"), 126, "chmod +x"),
        (format!("--ttl 500ms {touch}"), 125, "--ttl 569ms"),
        (format!("{FAST} --on-promote {hook_path} {touch}"), 125, "--on-promote"),
        (format!("{FAST} --check /no/such {touch}"), 125, "--check"),
        (format!("{FAST} --no-wait --listen {taken} {touch}"), 125, "--listen"),
        (format!("{FAST} --id same {touch}"), 125, "another process"),
        (format!("{FAST} --events-file /no/dir/file {touch}"), 125, "/no/dir/file"),
        (FAST.to_owned(), 125, "no command"),
    ] {
        let done = cluster.tenure(&format!("run {DEMO} {words}")).run().expect(code);
        done.explains(&[explained]);
    }
    if rustix::process::geteuid().is_root() {
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o777);
        std::fs::set_permissions(&hook, mode).unwrap();
        let words = format!("run {DEMO} {FAST} --on-promote {hook_path} {touch}");
        cluster.tenure(&words).run().expect(125).explains(&["everybody may write"]);
    }
    assert!(!ran.exists());
    wrapper.process.ask_to_stop(Signal::TERM);
}

#[test]
fn without_anything_configured_the_command_is_all_there_is() {
    let done = tenure(&format!("run {DEMO} --if-configured --env A=b -- printenv A")).run();
    assert_eq!(done.expect(0).out, "b\n");
}

#[test]
fn the_sheet_says_when_what_happens() {
    let done = tenure(&format!("run {DEMO} --dry-run --json")).ok();
    let sheet = done.json();
    assert_eq!(
        [&sheet["soft_stop_ms"], &sheet["hard_kill_ms"], &sheet["deadline_ms"]],
        [4202, 4502, 4752]
    );
    assert_eq!(sheet["smallest_ttl_ms"], 798);
    let told = tenure(&format!("run {DEMO} --dry-run --ttl 3s --drift 333ppm")).ok().out;
    assert!(told.contains(" 2.999s  ttl less the drift"), "{told}");
}

/// A network that stands still for a moment ended the work, as a lost host was to be replaced soon.
#[test]
fn the_work_outlasts_a_silent_store_and_a_lost_host_is_replaced() {
    for (words, silent, lost) in [
        ("run", 3000, 5000),
        ("run --stop-timeout 2s", 3000, 10_000),
        ("lock", 10_000, 20_000),
        ("run --once-per 1h", 10_000, 20_000),
        ("run --at-most-every 1h", 10_000, 20_000),
    ] {
        for url in ["tenure://127.0.0.1:1", "etcd://127.0.0.1:1", "postgres://u@h/d"] {
            let done = tenure(&format!("{words} {DEMO} --dry-run --json --url {url}")).ok();
            let sheet = done.json();
            assert!(sheet["store_silent_ms"].as_u64().unwrap() >= silent, "{words}: {sheet}");
            assert!(sheet["host_lost_ms"].as_u64().unwrap() <= lost, "{words}: {sheet}");
        }
    }
}

/// Runs the program on a terminal of its own, see [`type_to`].
fn on_a_terminal(line: &str, talk: &[(&str, &str)]) -> (Option<i32>, String) {
    // A shell that stays in front of the program would be interrupted with it, and answer for it.
    type_to(&format!("exec {} {line}", env!("CARGO_BIN_EXE_tenure")), talk)
}

/// Runs a command line on a terminal of its own: types each text when the one before it was
/// answered by what is named. Gives the exit code and all that was shown.
fn type_to(line: &str, talk: &[(&str, &str)]) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().unwrap();
    let mut child = std::process::Command::new("script")
        .args(["-qec", line, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env_remove("TENURE_URL")
        .env("TENURE_ELECTIONS", dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut keys = child.stdin.take().unwrap();
    let (mut screen, mut shown) = (child.stdout.take().unwrap(), Vec::new());
    let mut bytes = [0; 256];
    let mut talk = talk.iter();
    let mut next = talk.next();
    while let Ok(length @ 1..) = std::io::Read::read(&mut screen, &mut bytes) {
        shown.extend_from_slice(&bytes[..length]);
        let text = String::from_utf8_lossy(&shown).into_owned();
        if let Some((_, typed)) = next.filter(|(answer, _)| text.contains(answer)) {
            std::io::Write::write_all(&mut keys, typed.as_bytes()).unwrap();
            next = talk.next();
        }
    }
    let code = child.wait().unwrap().code();
    (code, String::from_utf8_lossy(&shown).into_owned())
}

#[test]
fn the_terminal_is_the_commands() {
    let script = r#"-q run demo -- sh -c 'trap "echo caught; exit 5" INT; echo up; while :; do sleep 0.02; done'"#;
    let (code, shown) = on_a_terminal(script, &[("up", "\u{3}")]);
    assert_eq!(code, Some(5), "{shown}");
    assert!(shown.contains("caught"), "{shown}");
    let script = r#"-q run demo -- sh -c 'echo up; read line; echo "read <$line>"'"#;
    let (code, shown) = on_a_terminal(script, &[("up", "typed\n")]);
    assert_eq!(code, Some(0), "{shown}");
    assert!(shown.contains("read <typed>"), "{shown}");
    // Ctrl-C ends also a command that ignores it, when the user insists; one that hears it is asked
    // as often as it takes. Both wait until the wrapper listens beside them.
    let heard = "until pgrep -g 0 -f __ea[r] >/dev/null; do sleep 0.02; done; echo up";
    let script =
        format!(r#"run demo -- sh -c 'trap "" INT; {heard}; while :; do sleep 0.02; done'"#);
    let (code, shown) = on_a_terminal(&script, &[("up", "\u{3}"), ("once more", "\u{3}")]);
    assert_eq!(code, Some(137), "{shown}");
    let script = format!(
        r#"run demo -- sh -c 'n=0; trap "echo \$((n+=1))" INT; {heard}; while [ $n != 3 ]; do sleep 0.02; done; exit 0'"#
    );
    let keys = [("up", "\u{3}"), ("^C1", "\u{3}"), ("^C2", "\u{3}")];
    let (code, shown) = on_a_terminal(&script, &keys);
    assert!(code == Some(0) && !shown.contains("once more"), "{code:?} {shown}");
}

#[test]
fn ctrl_c_stops_a_service_instead_of_restarting_it() {
    let listens = "until pgrep -g 0 -f __ea[r] >/dev/null; do sleep 0.02; done";
    let service = |trap: &str| {
        format!(
            "run demo --forever --drain-timeout 1m -- \
             sh -c '{trap} {listens}; echo up; while :; do sleep 0.02; done'"
        )
    };
    for (trap, expected) in [("", 130), (r#"trap "exit 0" INT;"#, 0)] {
        let (code, shown) = on_a_terminal(&service(trap), &[("up", "\u{3}")]);
        assert!(code == Some(expected) && shown.contains("resigns"), "{code:?} {shown}");
    }
    // A second Ctrl-C ends a drain.
    let draining = service(&format!(r#"trap "sleep 1; {listens}; echo draining" INT;"#));
    let (code, shown) = on_a_terminal(&draining, &[("up", "\u{3}"), ("draining", "\u{3}")]);
    assert_eq!(code, Some(137), "{shown}");
}

/// The shell lost its terminal to a job that ended in the background, and ended as well.
#[test]
fn a_wrapper_in_the_background_leaves_the_terminal_to_the_shell() {
    let program = env!("CARGO_BIN_EXE_tenure");
    // The command ends when it is in the background: nobody writes before. It starts no program
    // itself: a shell whose `vfork` is stopped halfway does not stop, with or without a wrapper.
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("pipe");
    let mode = nix::sys::stat::Mode::S_IRWXU;
    nix::unistd::mkfifo(&pipe, mode).unwrap();
    let pipe = pipe.display();
    // What is typed is shown, too, and must not be taken for the answer.
    let start = format!("{program} -q run demo -- sh -c 'echo u\"\"p; read line < {pipe}'\n");
    let goes_on = format!("bg; echo > {pipe}; wait; echo aw\"\"ake\n");
    let talk = [
        ("", start.as_str()),
        ("up\r\n", "\u{1a}"),
        ("topped", goes_on.as_str()),
        ("awake", "exit 5\n"),
    ];
    let (code, shown) = type_to("exec sh -i", &talk);
    assert_eq!(code, Some(5), "{shown}");
}

/// Regression: the terminal stayed with the dead command's group, and no key press reached anybody.
#[test]
fn the_terminal_is_the_next_commands_too_when_a_supervisor_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    // The first one kills the process that started it.
    let script = format!(
        r#"-q run demo --on-lost standby --backoff 1ms..1ms -- sh -c 'if test -e {0}; then trap "exit 5" INT; echo ready; n=0; while [ $n != 400 ]; do sleep 0.02; n=$((n+1)); done; exit 6; fi; touch {0}; kill -9 $PPID; sleep 1000'"#,
        dir.path().join("once").display()
    );
    let (code, shown) = on_a_terminal(&script, &[("ready", "\u{3}")]);
    assert_eq!(code, Some(5), "{shown}");
}
