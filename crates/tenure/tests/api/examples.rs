//! Runs each example as a user would.

use std::{
    io::{BufRead, BufReader, Lines, Read, Write},
    net::TcpStream,
    process::{Child, ChildStdout, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

fn example(name: &str) -> Command {
    // Cargo puts examples in target/PROFILE/examples, and this test somewhere below target/PROFILE.
    let test_exe = std::env::current_exe().unwrap();
    let mut paths = test_exe.ancestors().map(|dir| dir.join("examples").join(name));
    let path = paths.find(|path| path.is_file()).expect("run cargo build -p tenure --examples");
    Command::new(path)
}

fn stdout_of(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{stdout}");
    stdout
}

#[test]
fn schedulers_run_one_after_another() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let start = |name: &str| {
        example("scheduler").args([&url, name, "2"]).stdout(Stdio::piped()).spawn().unwrap()
    };
    let outputs = ["one", "two"].map(start).map(|child| child.wait_with_output().unwrap());
    let mut tokens = Vec::new();
    for output in outputs {
        assert!(output.status.success());
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(stdout.contains("has done 2 ticks"), "{stdout}");
        let token = stdout.split("leading with token ").nth(1).unwrap().lines().next().unwrap();
        tokens.push(token.parse::<u64>().unwrap());
    }
    assert_ne!(tokens[0], tokens[1]);
}

#[test]
fn nightly_job_runs_today_and_a_named_day() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    assert!(stdout_of(example("nightly").arg(&url)).contains("attempt 1"));
    let backfill = stdout_of(example("nightly").args([&url, "2020-02-29"]));
    assert!(backfill.starts_with("report for 2020-02-29T00:00"), "{backfill}");
}

/// An example that runs until it is signalled.
struct RunningExample {
    child: Child,
    stdout: Lines<BufReader<ChildStdout>>,
}

impl RunningExample {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, stdout }
    }

    /// Returns the next line with this prefix.
    fn wait_for_line(&mut self, prefix: &str) -> String {
        self.stdout.by_ref().map(Result::unwrap).find(|line| line.starts_with(prefix)).unwrap()
    }

    fn stop(&mut self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for RunningExample {
    fn drop(&mut self) {
        // The child has ended already, unless the test has failed.
        let _ = self.child.kill();
    }
}

#[test]
fn scheduler_shuts_down_gracefully_on_signal() {
    for signal in [Signal::INT, Signal::TERM] {
        let mut scheduler =
            RunningExample::start(example("scheduler").args(["mem://endless", "one", "1000000"]));
        scheduler.wait_for_line("tick 1 ");
        scheduler.stop(signal);
        scheduler.wait_for_line("one was told to end");
    }
}

/// The scheduler's grace period is ten minutes, which would elapse if the work missed the signal.
#[test]
fn sigterm_hands_over_before_grace_expires_and_is_logged() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let start = |name: &str| {
        RunningExample::start(
            example("scheduler").args([&url, name, "1000000"]).stderr(Stdio::piped()),
        )
    };
    let mut one = start("one");
    one.wait_for_line("tick 1 ");
    let mut two = start("two");
    let mut log = BufReader::new(two.child.stderr.take().unwrap()).lines().map(Result::unwrap);
    log.find(|line| line.contains("waiting for leadership")).unwrap();
    one.stop(Signal::TERM);
    two.wait_for_line("tick 1 ");
    let log = std::io::read_to_string(one.child.stderr.take().unwrap()).unwrap();
    let lines: Vec<_> = log.lines().collect();
    let [leads, resigns] = lines[..] else { panic!("{log}") };
    let fields = "election=examples/scheduler candidate=one token=";
    assert!(leads.contains(&format!(
        r#"INFO tenure::elections: acquired leadership event="elected" {fields}"#
    )));
    assert!(
        resigns.contains(&format!(r#"released leadership event="resigned" {fields}"#)),
        "{log}"
    );
}

/// Returns the status line and the body.
fn http_request(address: &str, method: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "{method} / HTTP/1.1\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, text) = response.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap().to_owned(), text.trim_end().to_owned())
}

#[test]
fn only_the_leading_service_writes_and_all_report_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let start = |name: &str| {
        let mut service = RunningExample::start(example("service").args([&url, name]));
        let address = service.wait_for_line("127.0.0.1:");
        (service, address)
    };
    let (mut one, first) = start("one");
    while !http_request(&first, "POST").1.starts_with("written under token") {}
    let (mut two, second) = start("two");
    let leads = format!("one leads at {first}");
    while http_request(&second, "GET").1 != leads {}
    assert_eq!(http_request(&second, "POST"), ("HTTP/1.1 503 Service Unavailable".into(), leads));
    one.stop(Signal::INT);
    while !http_request(&second, "POST").1.starts_with("written under token") {}
    two.stop(Signal::INT);
}

#[test]
fn exactly_one_instance_runs_the_migration() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().join("elections").display());
    let database = dir.path().join("database");
    let start = |_| {
        let mut instance = example("migration");
        instance.arg(&url).arg(&database).stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut steps = Vec::new();
    for instance in [0; 3].map(start) {
        let output = instance.wait_with_output().unwrap();
        assert!(output.status.success());
        let stdout = String::from_utf8(output.stdout).unwrap();
        steps.push(stdout.trim_end().split_once("has made ").unwrap().1.to_owned());
    }
    steps.sort();
    assert_eq!(steps, ["0 steps", "0 steps", "3 steps"]);
}

#[test]
fn only_a_replica_that_is_up_to_date_is_promoted() {
    let lagging_output = stdout_of(&mut example("promotion"));
    assert!(
        lagging_output.contains("lags 10000 bytes behind and does not contend"),
        "{lagging_output}"
    );
    assert!(lagging_output.contains("replica-1 is promoted under token"), "{lagging_output}");
    let current_output = stdout_of(example("promotion").args(["mem://promotion", "fit", "0"]));
    assert!(
        !current_output.contains("lags") && current_output.contains("fit is promoted"),
        "{current_output}"
    );
}

#[test]
fn an_observer_sees_a_leader_come_and_go() {
    let stdout = stdout_of(&mut example("observer"));
    assert!(stdout.contains("here leads") && stdout.contains("nobody leads"), "{stdout}");
}

#[test]
fn stale_write_is_rejected() {
    let stdout = stdout_of(&mut example("fenced_write"));
    let lines: Vec<_> = stdout.lines().collect();
    assert_eq!(lines[..2], ["written", "written"], "{stdout}");
    assert!(lines[2].starts_with("refused: token"), "{stdout}");
}

#[test]
fn blocking_example_runs_without_async() {
    let stdout = stdout_of(&mut example("blocking"));
    assert!(stdout.contains("step 3 under token"), "{stdout}");
    assert!(stdout.contains("now: Vacant"), "{stdout}");
}

/// Regression: when spawning failed, the lease worker's runtime was dropped inside the caller's,
/// which panics.
#[test]
fn thread_spawn_failure_is_an_error() {
    // No address space has room for such a stack.
    let stack = (1_u64 << 62).to_string();
    let output = example("scheduler").env("RUST_MIN_STACK", stack).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.starts_with("Error: Thread("), "{stderr}");
}
