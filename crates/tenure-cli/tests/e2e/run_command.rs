//! `tenure run`: where, with what and when the command is started, and what asks it to stop.

use std::{
    io::Write,
    net::TcpListener,
    process::Stdio,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use crate::support::{
    DEMO, PATIENCE,
    cluster::Plan,
    gate::Permit,
    ports::free_address,
    process::program,
    tenure,
    wrapper::{FAST, MEEK, Wrapper, make_executable},
};

#[test]
fn it_begins_where_and_with_what_it_was_told() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().canonicalize().unwrap();
    let job = place.join("job");
    std::fs::write(&job, "#!/bin/sh\npwd; cat; echo \"$GIVEN-$KEPT\"\n").unwrap();
    make_executable(&job);
    let run = |more: &[&str]| {
        let mut command = program();
        command.args(["-q", "run", DEMO, "--env", "GIVEN=yes"]).args(more).arg("--cwd").arg(&place);
        command.args(["--url", &format!("file://{}/elections", place.display()), "--", "./job"]);
        command.env("KEPT", "yes").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // A command that reads nothing may have ended by now.
        let _ = child.stdin.take().unwrap().write_all(b"typed\n");
        String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
    };
    let place = place.display();
    assert_eq!(run(&[]), format!("{place}\ntyped\nyes-yes\n"));
    assert_eq!(run(&["--clear-env", "--stdin", "null"]), format!("{place}\nyes-\n"));
}

#[test]
fn it_is_asked_to_stop_by_the_signal_that_it_knows() {
    let cluster = Plan::new(1).without_candidates().start();
    let script = "trap 'echo well; exit 0' USR1; echo runs; while :; do sleep 0.02; done";
    let mut first = Wrapper::start(&cluster, "w1", "--stop-signal USR1", script);
    first.command_says("runs");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    first.command_says("well");
    assert_eq!(first.process.exit_code(), 120);
}

/// Regression: after three looks the ready check was never asked again, and nobody heard of it.
#[test]
fn nobody_contends_before_it_is_ready() {
    let cluster = Plan::new(1).without_candidates().start();
    let [asked, ready, check] = ["asked", "ready", "check"].map(|name| cluster.path().join(name));
    let text = format!("#!/bin/sh\necho >>{}\ntest -e {}\n", asked.display(), ready.display());
    std::fs::write(&check, text).unwrap();
    make_executable(&check);
    // The interval is also the longest time for one look.
    let more = format!("--ready-check {} --check-interval 400ms", check.display());
    let first = Wrapper::start(&cluster, "w1", &more, MEEK);
    assert!(first.says("refused").text("reason").contains("--ready-check"));
    let begun = Instant::now();
    while std::fs::read_to_string(&asked).unwrap_or_default().lines().count() < 5 {
        assert!(begun.elapsed() < PATIENCE, "it is not asked any more");
        std::thread::sleep(Duration::from_millis(5));
    }
    cluster.tenure(&format!("run {DEMO} {FAST} -n -- true")).ok();
    assert!(first.events().iter().all(|line| line.event != "campaigning"));
    std::fs::write(&ready, "").unwrap();
    first.command_says("runs");
    first.process.ask_to_stop(Signal::TERM);
}

/// As behind a port that is forwarded.
#[test]
fn a_quorum_of_wrappers_may_listen_elsewhere_than_its_peers_look() {
    let _permit = Permit::take();
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let (forwarded, own) = (TcpListener::bind("127.0.0.1:0").unwrap(), free_address());
    let known = forwarded.local_addr().unwrap();
    let words = format!("{FAST} --peers a={known} --node-id a --node-listen {own}");
    let journal = std::sync::Arc::default();
    let first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &words, MEEK);
    first.command_says("runs");
    let led = tenure(&format!("leader {DEMO}")).url(&format!("tenure://{own}")).ok();
    assert!(led.out.starts_with("w1 "), "{led:?}");
    first.process.ask_to_stop(Signal::TERM);
}
