//! `tenure run` on a terminal: input, Ctrl-C and job control.

use std::process::Stdio;

/// Runs the program on its own terminal. See [`run_shell_on_terminal`].
fn run_on_terminal(line: &str, dialogue: &[(&str, &str)]) -> (Option<i32>, String) {
    // Without `exec`, the parent shell would also be interrupted, and its exit code would be
    // reported.
    run_shell_on_terminal(&format!("exec {} {line}", env!("CARGO_BIN_EXE_tenure")), dialogue)
}

/// Runs a command line on its own terminal. For each pair in `dialogue`, waits for the first string
/// to appear and then types the second. Returns the exit code and all output.
fn run_shell_on_terminal(line: &str, dialogue: &[(&str, &str)]) -> (Option<i32>, String) {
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
    let mut stdin = child.stdin.take().unwrap();
    let mut stdout = child.stdout.take().unwrap();
    let mut transcript = Vec::new();
    let mut bytes = [0; 256];
    let mut dialogue = dialogue.iter();
    let mut next = dialogue.next();
    while let Ok(length @ 1..) = std::io::Read::read(&mut stdout, &mut bytes) {
        transcript.extend_from_slice(&bytes[..length]);
        let text = String::from_utf8_lossy(&transcript).into_owned();
        if let Some((_, typed)) = next.filter(|(prompt, _)| text.contains(prompt)) {
            std::io::Write::write_all(&mut stdin, typed.as_bytes()).unwrap();
            next = dialogue.next();
        }
    }
    let code = child.wait().unwrap().code();
    (code, String::from_utf8_lossy(&transcript).into_owned())
}

#[test]
fn command_owns_the_terminal() {
    let script = r#"-q run demo -- sh -c 'trap "echo caught; exit 5" INT; echo up; while :; do sleep 0.02; done'"#;
    let (code, transcript) = run_on_terminal(script, &[("up", "\u{3}")]);
    assert_eq!(code, Some(5), "{transcript}");
    assert!(transcript.contains("caught"), "{transcript}");
    let script = r#"-q run demo -- sh -c 'echo up; read line; echo "read <$line>"'"#;
    let (code, transcript) = run_on_terminal(script, &[("up", "typed\n")]);
    assert_eq!(code, Some(0), "{transcript}");
    assert!(transcript.contains("read <typed>"), "{transcript}");
    // A repeated Ctrl-C kills a command that ignores SIGINT. A command that handles it receives
    // every Ctrl-C. Both scripts first wait for the wrapper's SIGINT watcher to start.
    let wait_for_watcher = "until pgrep -g 0 -f __ea[r] >/dev/null; do sleep 0.02; done; echo up";
    let script = format!(
        r#"run demo -- sh -c 'trap "" INT; {wait_for_watcher}; while :; do sleep 0.02; done'"#
    );
    let (code, transcript) =
        run_on_terminal(&script, &[("up", "\u{3}"), ("press it again", "\u{3}")]);
    assert_eq!(code, Some(137), "{transcript}");
    let script = format!(
        r#"run demo -- sh -c 'n=0; trap "echo \$((n+=1))" INT; {wait_for_watcher}; while [ $n != 3 ]; do sleep 0.02; done; exit 0'"#
    );
    let keys = [("up", "\u{3}"), ("^C1", "\u{3}"), ("^C2", "\u{3}")];
    let (code, transcript) = run_on_terminal(&script, &keys);
    assert!(code == Some(0) && !transcript.contains("press it again"), "{code:?} {transcript}");
}

#[test]
fn ctrl_c_stops_a_service_instead_of_restarting_it() {
    let wait_for_watcher = "until pgrep -g 0 -f __ea[r] >/dev/null; do sleep 0.02; done";
    let service = |trap: &str| {
        format!(
            "run demo --forever --drain-timeout 1m -- \
             sh -c '{trap} {wait_for_watcher}; echo up; while :; do sleep 0.02; done'"
        )
    };
    for (trap, expected) in [("", 130), (r#"trap "exit 0" INT;"#, 0)] {
        let (code, transcript) = run_on_terminal(&service(trap), &[("up", "\u{3}")]);
        assert!(
            code == Some(expected) && transcript.contains("releasing leadership"),
            "{code:?} {transcript}"
        );
    }
    // A second Ctrl-C ends a drain.
    let draining = service(&format!(r#"trap "sleep 1; {wait_for_watcher}; echo draining" INT;"#));
    let (code, transcript) = run_on_terminal(&draining, &[("up", "\u{3}"), ("draining", "\u{3}")]);
    assert_eq!(code, Some(137), "{transcript}");
}

/// Regression: the lock waited after Ctrl-C, or exited with 0 although its background work was killed.
#[test]
fn ctrl_c_ends_the_background_work_of_a_lock() {
    for (script, prompt) in [
        ("sleep 1000 &", "waiting for its background processes"),
        (r#"trap "exit 130" INT; sleep 1000 & echo up; while :; do sleep 0.02; done"#, "up"),
    ] {
        let line = format!("lock demo -- sh -c '{script}'");
        let (code, transcript) = run_on_terminal(&line, &[(prompt, "\u{3}")]);
        assert_eq!(code, Some(130), "{script}: {transcript}");
    }
}

/// Regression: a loop around `tenure lock` went on after Ctrl-C.
#[test]
fn ctrl_c_stops_the_calling_script_unless_the_command_handles_it() {
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("script");
    let lock = format!("{} lock demo --", env!("CARGO_BIN_EXE_tenure"));
    let up = "until pgrep -g 0 -f __ea[r] >/dev/null; do sleep 0.02; done; echo up";
    let forever = "while :; do sleep 0.02; done";
    // Each script has its own file, because dash skips the trap when a signal kills it.
    let behind_holder = format!(
        "held=$0.$$; {lock} sh -c 'touch $0; while [ -e $0 ]; do sleep 0.02; done' $held </dev/null &
         trap 'rm $held' EXIT; until [ -e $held ]; do sleep 0.02; done; {lock} true"
    );
    for shell in ["sh", "bash"] {
        for (line, prompt, goes_on) in [
            (format!("{lock} sh -c '{up}; {forever}'"), Some("up"), false),
            (behind_holder.clone(), Some("waiting for leadership"), false),
            (format!("{lock} sh -c 'trap \"exit 0\" INT; {up}; {forever}'"), Some("up"), true),
            (format!("{lock} sh -c 'kill -INT $$'"), None, true),
        ] {
            std::fs::write(&script, format!("{line}\necho went on")).unwrap();
            let keys = prompt.map(|prompt| (prompt, "\u{3}"));
            let command = format!("exec {shell} {}", script.display());
            let (_, transcript) = run_shell_on_terminal(&command, keys.as_slice());
            assert_eq!(transcript.contains("went on"), goes_on, "{shell}: {line}: {transcript}");
        }
    }
}

/// Regression: a watcher that was still starting when Ctrl-C killed the command reported nothing.
#[test]
fn ctrl_c_is_reported_by_a_watcher_that_starts_after_the_command_has_died() {
    // Like the front process, this blocks SIGINT before it starts the watcher.
    let late_watcher = format!(
        "import os, signal, subprocess, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT]); print('up', flush=True)
while not signal.sigpending(): time.sleep(0.02)
command = subprocess.Popen('true'); command.wait()
os.execv('{}', ['tenure', '__ear', str(command.pid), str(os.getppid())])",
        env!("CARGO_BIN_EXE_tenure")
    );
    let line = format!("exec python3 -c \"{late_watcher}\"");
    let (code, transcript) = run_shell_on_terminal(&line, &[("up", "\u{3}")]);
    assert_eq!(code, Some(4), "{transcript}");
}

/// Regression: the command was in a background group, so it got no input, and with `--foreground` no
/// Ctrl-C. As process 1, the front process crashed after Ctrl-C.
#[test]
fn command_has_the_terminal_in_a_pid_namespace() {
    if run_shell_on_terminal("unshare -Urpf --mount-proc true", &[]).0 != Some(0) {
        return crate::support::skip_test("no container can be started: unshare -Urpf fails");
    }
    let forever = "while :; do sleep 0.02; done";
    for flag in ["", "--foreground"] {
        for (script, keys, expected) in [
            ("echo up; read code; exit $code".to_owned(), "7\n", 7),
            (format!("trap \"exit 5\" INT; echo up; {forever}"), "\u{3}", 5),
            (format!("echo up; {forever}"), "\u{3}", 130),
        ] {
            let line = format!(
                "exec unshare -Urpf --mount-proc --kill-child {} -q run demo {flag} \
                 --time-limit 30s -- sh -c '{script}'",
                env!("CARGO_BIN_EXE_tenure")
            );
            let (code, transcript) = run_shell_on_terminal(&line, &[("up", keys)]);
            assert_eq!(code, Some(expected), "{flag} {script}: {transcript}");
        }
    }
}

/// Regression: the script kept waiting, so the shell never took the terminal back.
#[test]
fn ctrl_z_stops_the_calling_script_too() {
    assert_script_stops_and_resumes("");
}

/// Regression: if `fg` came before `tenure` had stopped itself, it stayed stopped.
#[test]
fn fg_that_follows_ctrl_z_at_once_is_not_lost() {
    assert_script_stops_and_resumes("strace -DD -o /dev/null -e inject=kill:delay_exit=1s");
}

fn assert_script_stops_and_resumes(tracer: &str) {
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("script");
    let up = "until pgrep -g 0 -f __ea[r] >/dev/null; do sleep 0.02; done; echo up";
    let lock = format!("{tracer} {} lock demo --", env!("CARGO_BIN_EXE_tenure"));
    std::fs::write(&script, format!("{lock} sh -c '{up}; read line; exit $line'\nexit $?"))
        .unwrap();
    let start = format!("sh {}\n", script.display());
    let dialogue = [("", start.as_str()), ("up\r\n", "\u{1a}"), ("topped", "fg; exit $?\n7\n")];
    let (code, transcript) =
        run_shell_on_terminal("exec timeout --foreground -s KILL 60 sh -i", &dialogue);
    assert_eq!(code, Some(7), "{transcript}");
}

/// Regression: only the command stopped, so the shell never took the terminal back.
#[test]
fn ctrl_z_stops_tenure_too_with_foreground() {
    let program = env!("CARGO_BIN_EXE_tenure");
    let start =
        format!("{program} run demo --foreground -- sh -c 'echo up; read line; exit $line'\n");
    let dialogue = [("", start.as_str()), ("up\r\n", "\u{1a}"), ("topped", "fg; exit $?\n7\n")];
    let (code, transcript) =
        run_shell_on_terminal("exec timeout --foreground -s KILL 60 sh -i", &dialogue);
    assert_eq!(code, Some(7), "{transcript}");
}

/// Regression: a slow supervisor saw the key only after the resumed command had exited, and
/// suspended `tenure` again.
#[test]
fn one_ctrl_z_stops_tenure_once() {
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("script");
    // The supervisor is frozen after it has reported the stop, until the command has exited.
    let command = "await() { until grep -q $1 /proc/$$/status; do sleep 0.02; done; }
        (trap '' TSTP; echo up; await stopped; sleep 0.3; kill -STOP $PPID
         await zombie; kill -CONT $PPID) &
        read code; exit $code";
    std::fs::write(&script, command).unwrap();
    let tracer = "strace -DD -o /dev/null -e inject=sendmsg:delay_enter=1s";
    let line = format!("{tracer} tenure run demo --foreground -- sh {}", script.display());
    let dialogue = [("up\r\n", "\u{1a}"), ("topped", "fg; exit $?\n7\n")];
    let (code, transcript) = run_in_interactive_shell(&line, &dialogue);
    assert_eq!(code, Some(7), "{transcript}");
}

#[test]
fn ctrl_z_stops_a_standby() {
    let line = "tenure lock a -- sleep 60 </dev/null & until tenure leader a; do sleep 0.1; done; \
                tenure lock a -- sh -c 'exit 7'";
    let dialogue = [("waiting for leadership", "\u{1a}"), ("topped", "kill $!; fg; exit $?\n")];
    let (code, transcript) = run_in_interactive_shell(line, &dialogue);
    assert_eq!(code, Some(7), "{transcript}");
}

/// Regression: a job that exited in the background took the terminal from the shell, which then
/// exited too.
#[test]
fn background_wrapper_leaves_terminal_to_shell() {
    let program = env!("CARGO_BIN_EXE_tenure");
    // The command exits only in the background, because nothing writes to the FIFO earlier. It
    // spawns no process: a shell stopped in the middle of `vfork` does not stop, with or without a
    // wrapper.
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("pipe");
    let mode = nix::sys::stat::Mode::S_IRWXU;
    nix::unistd::mkfifo(&pipe, mode).unwrap();
    let pipe = pipe.display();
    // The terminal echoes input, which must not match the expected output.
    let start = format!("{program} -q run demo -- sh -c 'echo u\"\"p; read line < {pipe}'\n");
    let resume = format!("bg; echo > {pipe}; wait; echo aw\"\"ake\n");
    let dialogue = [
        ("", start.as_str()),
        ("up\r\n", "\u{1a}"),
        ("topped", resume.as_str()),
        ("awake", "exit 5\n"),
    ];
    let (code, transcript) = run_shell_on_terminal("exec sh -i", &dialogue);
    assert_eq!(code, Some(5), "{transcript}");
}

/// Regression: the dead command's process group kept the terminal, so key presses were lost.
#[test]
fn restarted_command_gets_terminal_after_supervisor_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    // On its first run, the command kills its parent.
    let script = format!(
        r#"-q run demo --on-lost standby --backoff 1ms..1ms -- sh -c 'if test -e {0}; then trap "exit 5" INT; echo ready; n=0; while [ $n != 400 ]; do sleep 0.02; n=$((n+1)); done; exit 6; fi; touch {0}; kill -9 $PPID; sleep 1000'"#,
        dir.path().join("once").display()
    );
    let (code, transcript) = run_on_terminal(&script, &[("ready", "\u{3}")]);
    assert_eq!(code, Some(5), "{transcript}");
}

/// Types a command line into an interactive shell, and then `dialogue`. Returns the line's exit code.
fn run_in_interactive_shell(line: &str, dialogue: &[(&str, &str)]) -> (Option<i32>, String) {
    let line = line.replace("tenure", env!("CARGO_BIN_EXE_tenure")) + "\n";
    let dialogue = [&[("", line.as_str())], dialogue].concat();
    run_shell_on_terminal("exec timeout --foreground -s KILL 60 sh -i", &dialogue)
}

/// Like a password prompt, this changes the terminal's settings, and then reads from it.
const PROMPT: &str =
    "sh -c 'exec </dev/tty; stty -echo; echo pass\"\"word: >&2; read code; stty echo; exit $code'";

/// Regression: the command was suspended in the background, and kept the lock.
#[test]
fn prompt_works_with_redirected_input_and_output() {
    for line in [
        format!("tenure lock a -- {PROMPT} </dev/null"),
        format!("tenure lock a --stdin null -- {PROMPT}"),
        format!("echo | tenure lock a -- {PROMPT}"),
        format!("output=$(tenure lock a -- {PROMPT})"),
        format!("output=$(tenure lock a -- tenure lock b -- {PROMPT})"),
        format!("output=$(tenure lock a --foreground -- {PROMPT})"),
    ] {
        let line = format!("{line}; exit $?");
        let (code, transcript) = run_in_interactive_shell(&line, &[("password:", "7\n")]);
        assert_eq!(code, Some(7), "{transcript}");
    }
}

/// Regression: bash ignores SIGTTIN there, so the read failed, and the password went to the shell.
#[test]
fn prompt_works_in_a_command_substitution_of_bash() {
    let line = format!("x=$({} lock a -- {PROMPT}); exit $?\n", env!("CARGO_BIN_EXE_tenure"));
    let (code, transcript) = run_shell_on_terminal(
        "HISTFILE=/dev/null exec timeout --foreground -s KILL 60 bash --norc -i",
        &[("", &line), ("password:", "7\n")],
    );
    assert_eq!(code, Some(7), "{transcript}");
}

/// Regression: no shell could resume the suspended command, so it kept the lock.
#[test]
fn prompt_in_an_orphaned_job_ends_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("script");
    // The script's exit orphans its process group, and the shell then takes the terminal back.
    let ask = "sh -c 'while kill -0 $0 2>&-; do sleep 0.02; done; sleep 1; read line </dev/tty' $$";
    let program = env!("CARGO_BIN_EXE_tenure");
    std::fs::write(&script, format!("({program} lock a -- {ask}; echo code $?) &")).unwrap();
    let line = format!("sh {}", script.display());
    let (_, transcript) = run_in_interactive_shell(&line, &[("code 1", "exit\n")]);
    assert!(
        transcript.contains("needs the terminal") && transcript.contains("code 143"),
        "{transcript}"
    );
}

/// Regression: the command took the terminal, so the pager was suspended.
#[test]
fn pager_behind_a_pipe_gets_the_terminal() {
    let pager = "sh -c 'read first; echo mo\"\"re; read code </dev/tty; exit $code'; exit $?";
    // The command lasts until the pager has exited.
    let report = "while echo line; do sleep 0.05; done";
    let line = format!("tenure lock a -- sh -c '{report}' | {pager}");
    let (code, transcript) = run_in_interactive_shell(&line, &[("more", "7\n")]);
    assert_eq!(code, Some(7), "{transcript}");
    // The command needs the terminal first.
    let ask = "echo pass\"\"word: >&2; read word </dev/tty";
    let line = format!("tenure lock a -- sh -c '{ask}; {report}' | {pager}");
    let (code, transcript) =
        run_in_interactive_shell(&line, &[("password:", "secret\n"), ("more", "7\n")]);
    assert_eq!(code, Some(7), "{transcript}");
}

#[test]
fn prompt_in_the_background_suspends_the_job_until_fg() {
    let line = format!(
        "tenure lock a -- {PROMPT} & until grep -q stopped /proc/$!/status; do sleep 0.02; done; fg; exit $?"
    );
    let (code, transcript) = run_in_interactive_shell(&line, &[("password:", "7\n")]);
    assert_eq!(code, Some(7), "{transcript}");
}

/// In a pipeline, the keys reach Tenure, and not the command's process group.
#[test]
fn keys_reach_the_workers_in_a_pipeline() {
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("master.py");
    let master = "import os, signal, sys, time
signal.signal(signal.SIGINT, signal.SIG_IGN)
if os.fork(): os._exit(os.write(2, b'worker ended with %d' % os.wait()[1]))
signal.signal(signal.SIGINT, signal.SIG_DFL)
signal.signal(signal.SIGCONT, lambda *_: os.write(2, b'resumed'))
print('up', file=sys.stderr)
# If the signal arrives just before a sleep, Python runs its handler only after that sleep.
for _ in range(2500): time.sleep(0.02)";
    std::fs::write(&script, master).unwrap();
    let line = format!("tenure lock a --drain-timeout 1m -- python3 {} | cat", script.display());
    let dialogue =
        [("up\r\n", "\u{1a}"), ("topped", "fg\n"), ("resumed", "\u{3}"), ("ended with", "exit\n")];
    let (_, transcript) = run_in_interactive_shell(&line, &dialogue);
    assert!(transcript.contains("worker ended with 2"), "{transcript}");
}

#[test]
fn ctrl_z_stops_nested_locks() {
    let line = "tenure lock a -- tenure lock b -- sh -c 'echo u\"\"p; read code; exit $code'";
    let dialogue = [("up\r\n", "\u{1a}"), ("topped", "fg; exit $?\n7\n")];
    let (code, transcript) = run_in_interactive_shell(line, &dialogue);
    assert_eq!(code, Some(7), "{transcript}");
}
