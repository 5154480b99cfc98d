//! The examples run, each as a user would start it.
#![allow(clippy::unwrap_used)] // a test stops where it fails

use std::{
    io::{BufRead, BufReader, Lines, Read, Write},
    net::TcpStream,
    path::PathBuf,
    process::{Child, ChildStdout, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

fn example(name: &str) -> Command {
    // target/PROFILE/deps/this-test, and target/PROFILE/examples/NAME beside it.
    let own = std::env::current_exe().unwrap();
    let path: PathBuf = own.parent().unwrap().parent().unwrap().join("examples").join(name);
    assert!(path.is_file(), "{} is missing: cargo build -p tenure --examples", path.display());
    Command::new(path)
}

fn says(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}");
    said
}

#[test]
fn a_scheduler_runs_once_and_the_next_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let start = |name: &str| {
        example("scheduler").args([&url, name, "2"]).stdout(Stdio::piped()).spawn().unwrap()
    };
    let both = ["one", "two"].map(start).map(|child| child.wait_with_output().unwrap());
    let mut tokens = Vec::new();
    for output in both {
        assert!(output.status.success());
        let said = String::from_utf8(output.stdout).unwrap();
        assert!(said.contains("has done 2 ticks"), "{said}");
        let token = said.split("leading with token ").nth(1).unwrap().lines().next().unwrap();
        tokens.push(token.parse::<u64>().unwrap());
    }
    assert_ne!(tokens[0], tokens[1]);
}

/// An example that goes on until it is told to end.
struct Endless {
    child: Child,
    said: Lines<BufReader<ChildStdout>>,
}

impl Endless {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let said = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, said }
    }

    /// The next line that begins so.
    fn says(&mut self, beginning: &str) -> String {
        self.said.by_ref().map(Result::unwrap).find(|line| line.starts_with(beginning)).unwrap()
    }

    fn end(&mut self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Endless {
    fn drop(&mut self) {
        // The child has ended already, unless the test has failed.
        let _ = self.child.kill();
    }
}

#[test]
fn a_scheduler_that_is_told_to_end_leaves_in_good_order() {
    for signal in [Signal::INT, Signal::TERM] {
        let mut scheduler =
            Endless::start(example("scheduler").args(["mem://endless", "one", "1000000"]));
        scheduler.says("tick 1 ");
        scheduler.end(signal);
        scheduler.says("one was told to end");
    }
}

/// The scheduler's grace is ten minutes, which would pass if the work did not hear of the signal.
#[test]
fn a_scheduler_hands_over_at_sigterm_without_waiting_for_its_grace_and_logs_that() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let start = |name: &str| {
        Endless::start(example("scheduler").args([&url, name, "1000000"]).stderr(Stdio::piped()))
    };
    let mut one = start("one");
    one.says("tick 1 ");
    let mut two = start("two");
    let mut log = BufReader::new(two.child.stderr.take().unwrap()).lines().map(Result::unwrap);
    log.find(|line| line.contains("waits for its turn")).unwrap();
    one.end(Signal::TERM);
    two.says("tick 1 ");
    let log = std::io::read_to_string(one.child.stderr.take().unwrap()).unwrap();
    let lines: Vec<_> = log.lines().collect();
    let [leads, resigns] = lines[..] else { panic!("{log}") };
    let fields = "election=examples/scheduler candidate=one token=";
    assert!(leads.contains(&format!(r#"INFO tenure::elections: leads event="elected" {fields}"#)));
    assert!(resigns.contains(&format!(r#"resigns event="resigned" {fields}"#)), "{log}");
}

/// The first line of the answer, and the text.
fn ask(address: &str, method: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "{method} / HTTP/1.1\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, text) = answer.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap().to_owned(), text.trim_end().to_owned())
}

#[test]
fn only_the_service_that_leads_writes_and_each_says_who_does() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let start = |name: &str| {
        let mut service = Endless::start(example("service").args([&url, name]));
        let address = service.says("127.0.0.1:");
        (service, address)
    };
    let (mut one, first) = start("one");
    while !ask(&first, "POST").1.starts_with("written under token") {}
    let (mut two, second) = start("two");
    let leads = format!("one leads at {first}");
    while ask(&second, "GET").1 != leads {}
    assert_eq!(ask(&second, "POST"), ("HTTP/1.1 503 Service Unavailable".into(), leads));
    one.end(Signal::INT);
    while !ask(&second, "POST").1.starts_with("written under token") {}
    two.end(Signal::INT);
}

#[test]
fn of_many_instances_one_makes_the_migration() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().join("elections").display());
    let database = dir.path().join("database");
    let start = |_| {
        let mut instance = example("migration");
        instance.arg(&url).arg(&database).stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut made = Vec::new();
    for instance in [0; 3].map(start) {
        let output = instance.wait_with_output().unwrap();
        assert!(output.status.success());
        let said = String::from_utf8(output.stdout).unwrap();
        made.push(said.trim_end().split_once("has made ").unwrap().1.to_owned());
    }
    made.sort();
    assert_eq!(made, ["0 steps", "0 steps", "3 steps"]);
}

#[test]
fn only_a_replica_that_is_up_to_date_is_promoted() {
    let late = says(&mut example("promotion"));
    assert!(late.contains("lags 10000 bytes behind and does not contend"), "{late}");
    assert!(late.contains("replica-1 is promoted under token"), "{late}");
    let fit = says(example("promotion").args(["mem://promotion", "fit", "0"]));
    assert!(!fit.contains("lags") && fit.contains("fit is promoted"), "{fit}");
}

#[test]
fn an_observer_sees_a_leader_come_and_go() {
    let said = says(&mut example("observer"));
    assert!(said.contains("here leads") && said.contains("nobody leads"), "{said}");
}

#[test]
fn a_write_that_comes_too_late_is_refused() {
    let said = says(&mut example("fenced_write"));
    let lines: Vec<_> = said.lines().collect();
    assert_eq!(lines[..2], ["written", "written"], "{said}");
    assert!(lines[2].starts_with("refused: token"), "{said}");
}

#[test]
fn the_blocking_face_needs_no_async() {
    let said = says(&mut example("blocking"));
    assert!(said.contains("step 3 under token"), "{said}");
    assert!(said.contains("now: Vacant"), "{said}");
}

/// Regression: with no thread, the keeper's runtime was dropped within the caller's, which panics.
#[test]
fn a_system_that_gives_no_thread_is_an_error() {
    // No address space has room for such a stack.
    let stack = (1_u64 << 62).to_string();
    let output = example("scheduler").env("RUST_MIN_STACK", stack).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.starts_with("Error: Thread("), "{said}");
}
