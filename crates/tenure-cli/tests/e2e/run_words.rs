//! `tenure run` in surroundings that are not ideal, and what it says about them.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use rustix::process::Signal;

use crate::support::{
    DEMO,
    cluster::Plan,
    command::Call,
    ports::free_address,
    tenure,
    wrapper::{FAST, MEEK, Wrapper, make_executable},
};

fn run(dir: &Path, words: &str, script: &str) -> Call {
    let url = format!("file://{}", dir.join("elections").display());
    tenure(&format!("run {DEMO} {FAST} {words} -- sh -c")).arg(script).url(&url)
}

#[test]
fn it_tells_what_it_stops_and_what_it_starts_again() {
    let dir = tempfile::tempdir().unwrap();
    let done = run(dir.path(), "", "setsid sleep 1000 & sleep 0.3").ok();
    assert!(done.err.contains("left behind sleep ("), "{done:?}");
    assert!(!run(dir.path(), "", "sleep 0.1 & wait").ok().err.contains("left behind"));
    let words = "--on-exit restart --backoff 1ms..1ms --max-restarts 5";
    let done = run(dir.path(), words, "exit 3").run().expect(3);
    let told: Vec<_> = [1, 2, 3, 4, 5]
        .into_iter()
        .filter(|number| {
            done.err.contains(&format!("code 3: starts it again in 1.0 ms (restart {number})"))
        })
        .collect();
    assert_eq!(told, [1, 2, 4], "fewer and fewer: {done:?}");
}

#[test]
fn events_go_where_the_name_leads() {
    let dir = tempfile::tempdir().unwrap();
    let (log, old) = (dir.path().join("events.log"), dir.path().join("events.log.1"));
    let script = format!("mv {0} {1}; : >{0}", log.display(), old.display());
    run(dir.path(), &format!("--events-file {}", log.display()), &script).ok();
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    assert!(read(&old).contains("\"elected\"") && !read(&old).contains("\"resigned\""));
    assert!(read(&log).contains("\"resigned\""));
}

#[test]
fn a_hook_knows_who_leads_and_who_did() {
    let cluster = Plan::new(1).without_candidates().start();
    let (log, hook) = (cluster.path().join("log"), cluster.path().join("hook"));
    let text = format!("#!/bin/sh\necho $TENURE_PREV_LEADER-$TENURE_LEADER >>{}\n", log.display());
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let first = Wrapper::start(&cluster, "w1", "", MEEK);
    first.command_says("runs");
    // With the quotes that everybody writes.
    let check = cluster.path().join("check");
    std::fs::write(&check, "#!/bin/sh\ntest \"$1\" = 'a b'\n").unwrap();
    make_executable(&check);
    let more = format!("--on-change {}", hook.display());
    let words = format!("--url {} {FAST} {more}", cluster.url());
    let mut command = crate::support::process::program();
    command.args(["run", DEMO, "--id", "w3", "--events-fd", "1"]).args(words.split_whitespace());
    // The interval is also the longest time for one check.
    command.args(["--check-interval", "400ms", "--check-fail", "1"]);
    command.arg("--check").arg(format!("'{}' \"a b\"", check.display()));
    command.args(["--", "sh", "-c", "sleep 1; exit 7"]);
    let said = cluster.path().join("w3.log");
    let from = cluster.journal.mark();
    let mut third = crate::support::process::Process::start("w3", command, &said, &cluster.journal);
    let run = third.pid();
    cluster
        .journal
        .wait(from, "a place in the queue", |line| line.run == run && line.event == "standby");
    first.process.ask_to_stop(Signal::TERM);
    assert_eq!(third.exit_code(), 7, "{}", third.stderr());
    let told = std::fs::read_to_string(&log).unwrap();
    assert!(
        told.lines().any(|line| line == "-w1") && told.lines().any(|line| line == "w1-w3"),
        "{told}"
    );
}

/// Two processes of one name waited for each other, or ended with "not known".
#[test]
fn a_name_that_somebody_else_has_is_no_reason_to_wait() {
    let cluster = Plan::new(1).without_candidates().start();
    let dir = cluster.path().to_owned();
    let files = format!("file://{}/twins", dir.display());
    for (url, election) in [(cluster.url(), "twins"), (files, "twins-in-files")] {
        let words = format!("--ttl 20s --url {url}");
        let first = Wrapper::spawn(&dir, &cluster.journal, "web-0", election, &words, MEEK);
        first.command_says("runs");
        let words = format!("lock {election} -n --ttl 20s -- true");
        let twin = tenure(&words).url(&url).env("POD_NAME", "web-0");
        let twin = twin.run().expect(124);
        assert!(twin.err.contains("another process called web-0 leads"), "{twin:?}");
        first.process.ask_to_stop(Signal::TERM);
    }
    // What a command inherits from the wrapper around it is not its own name.
    let program = env!("CARGO_BIN_EXE_tenure");
    let script = format!("{program} lock inner -- printenv TENURE_ID");
    let done = run(&dir, "--id outer", &script).ok();
    assert!(!done.out.is_empty() && done.out != "outer\n", "{done:?}");
    let said = dir.join("said");
    let script = format!(
        "{program} campaign inner --json >{0} & until grep -q elected {0}; do sleep 0.05; done; \
         kill $!; wait; cat {0}",
        said.display()
    );
    let done = run(&dir, "--id outer", &script).ok();
    assert!(done.out.contains("\"elected\"") && !done.out.contains("\"outer\""), "{done:?}");
}

/// Forbids `pidfd_open`, as some container engines do, and becomes what is named.
const FORBID: &str = r#"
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

/// Runs a script under the wrapper inside of something else; gives what it says.
fn inside(around: &[&str], dir: &Path, script: &str) -> (Option<i32>, String) {
    let url = format!("file://{}", dir.join("elections").display());
    let mut command = Command::new(around[0]);
    command.args(&around[1..]).arg(env!("CARGO_BIN_EXE_tenure")).args(["run", DEMO, "--url", &url]);
    command.args(FAST.split_whitespace()).args(["--", "sh", "-c", script]);
    command.env("HOME", "/nonexistent").env_remove("TENURE_URL");
    let output = command.output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&said).into_owned())
}

#[test]
fn it_runs_where_the_kernel_gives_less() {
    let dir = tempfile::tempdir().unwrap();
    let leaves = "setsid sleep 1000 & echo ran; sleep 0.1";
    let (code, said) = inside(&["python3", "-c", FORBID], dir.path(), leaves);
    assert!(code == Some(0) && said.contains("ran"), "without pidfd_open: {code:?} {said}");
    let namespaces = Command::new("unshare").args(["-Ur", "true"]).status();
    if !namespaces.is_ok_and(|status| status.success()) {
        println!("the rest is skipped: no namespaces here");
        return;
    }
    let none = "echo 0 >/proc/sys/user/max_inotify_instances; exec \"$@\"";
    let around = ["unshare", "-Ur", "sh", "-c", none, "sh"];
    let (code, said) = inside(&around, dir.path(), "echo ran");
    assert!(code == Some(0) && said.contains("ran"), "without inotify: {code:?} {said}");
    // A candidate that waits without hints follows all the same.
    let url = format!("file://{}", dir.path().join("elections").display());
    let journal = std::sync::Arc::default();
    let words = format!("{FAST} --url {url}");
    let first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &words, "echo runs; sleep 1");
    first.command_says("runs");
    let (code, said) = inside(&around, dir.path(), "echo ran");
    assert!(code == Some(0) && said.contains("ran"), "{code:?} {said}");
    // With the processes of the host in /proc it never saw the end of its own.
    let around = ["unshare", "-Urpf"];
    let (code, said) = inside(&around, dir.path(), "echo ran");
    assert!(
        code == Some(125) && said.contains("--mount-proc") && !said.contains("ran\n"),
        "{said}"
    );
    let (code, said) = inside(&["unshare", "-Urpf", "--mount-proc"], dir.path(), "echo ran");
    assert!(code == Some(0) && said.contains("ran"), "as the first process: {code:?} {said}");
}

#[test]
fn long_names_are_names() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    for name in ["x".repeat(255), "a/".repeat(120)] {
        let run = |words: &str| tenure(&format!("run {name} {FAST} {words}")).url(&url).run();
        assert_eq!(run("--wait 20s -- echo ran").expect(0).out, "ran\n");
    }
    tenure(&format!("leader {}", "x".repeat(255))).url(&url).run().expect(1);
}

/// What a candidate without a command says about its wait.
fn says_of_its_wait(url: &str) -> String {
    let mut campaign = crate::support::process::program();
    campaign.args(["campaign", "alone", "--ttl", "1s", "--url", url]).stdout(Stdio::piped());
    let mut campaign = campaign.spawn().unwrap();
    let mut said = BufReader::new(campaign.stdout.take().unwrap()).lines().map_while(Result::ok);
    let waits = said.find(|line| line.contains("lead"));
    campaign.kill().unwrap();
    campaign.wait().unwrap();
    waits.unwrap_or_default()
}

/// Regression: the wrapper waited for a wrong port for ever, and said no more than that it waits.
#[test]
fn who_waits_for_a_store_says_what_is_wrong_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let (address, journal) = (free_address(), std::sync::Arc::default());
    // The reason is known before people hear that it waits, or after that.
    for (id, patience) in [("w1", "100ms"), ("w2", "2s")] {
        let words = format!("{FAST} --timeout {patience} --url tenure://{address}");
        let waits = Wrapper::spawn(dir.path(), &journal, id, DEMO, &words, "true");
        let run = waits.process.pid();
        let told = journal.wait(0, "a reason", |line| {
            line.run == run && line.event == "unanswered" && !line.text("reason").is_empty()
        });
        assert!(told.text("reason").contains(&address), "{told:?}");
    }
}

/// After a boot the wrapper is there before what it needs.
#[test]
fn a_store_may_come_later() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let port = address.rsplit_once(':').unwrap().1;
    let url = format!("redis://{address}");
    let journal = std::sync::Arc::default();
    let words = format!("{FAST} --wait 20s --url {url}");
    let mut first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &words, "echo ran");
    let waits = journal.wait(0, "a word", |line| ["unanswered", "exiting"].contains(&&*line.event));
    if first.process.stderr().contains("without redis") {
        println!("skipped: this build has no store that comes later");
        return;
    }
    assert_eq!(waits.event, "unanswered", "{}", first.process.stderr());
    let mut server = Command::new("redis-server")
        .args(["--port", port, "--bind", "127.0.0.1", "--save", "", "--dir"])
        .arg(dir.path())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let code = first.process.exit_code();
    // Another prefix is another beginning: for a while nobody may lead there.
    let alone = says_of_its_wait(&format!("{url}?prefix=other&longest=20s"));
    // Who waits for another leader hears when it is the store that is missing.
    let words = format!("--ttl 2s --stop-timeout 300ms --kill-margin 150ms --url {url}");
    let leads = Wrapper::spawn(dir.path(), &journal, "w2", DEMO, &words, MEEK);
    leads.command_says("runs");
    let waits = Wrapper::spawn(dir.path(), &journal, "w3", DEMO, &words, MEEK);
    waits.says("standby");
    let _ = server.kill();
    let _ = server.wait();
    assert!(waits.says("unanswered").text("reason").contains(&address));
    let told = first.process.stderr();
    assert_eq!(code, 0, "{told}");
    // Neither speaks of another leader, and both say how long that may take.
    for said in [told, alone] {
        let words = ["waits until it may lead", "longest="];
        assert!(words.iter().all(|it| said.contains(it)) && !said.contains("else"), "{said}");
    }
    // What does not get better by itself is told at once, and no store at all in time.
    let gone = tenure(&format!("run {DEMO} --wait 1s -- true")).url(&url).run().expect(123);
    gone.explains(&["redis://"]);
}
