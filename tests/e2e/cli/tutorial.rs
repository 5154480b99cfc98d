//! Pastes the commands of docs/tutorial.md into a shell, and expects the output that it prints.

use std::{
    fs,
    io::{self, Write},
    os::unix::{fs::symlink, process::CommandExt},
    path::Path,
    process::Command,
    sync::Arc,
};

use rustix::process::{Pid, Signal, kill_process_group};
use tenure_testkit::assert_safe;

use crate::support::{
    finally,
    journal::{Entry, Journal},
    poll,
    ports::free_address,
    process::{Process, program_at},
    web::HttpClient,
};

const TUTORIAL: &str = include_str!("../../../docs/tutorial.md");
/// Printed after each block of commands, with its exit code.
const PROMPT: &str = "block exited with ";

/// Each block of commands, with the output below it.
fn steps(page: &str) -> Vec<(&str, &str)> {
    let mut steps = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').unwrap() {
            ("sh", commands) => steps.push((commands, "")),
            (_, output) => steps.last_mut().unwrap().1 = output,
        }
    }
    steps
}

/// The words of a line that are the same in every run: all but numbers and their units.
fn stable_words(line: &str) -> Vec<&str> {
    let varies = |word: &str| word.contains(char::is_numeric) || ["", "ms", "s"].contains(&word);
    line.split([' ', '(', ')']).filter(|word| !varies(word)).collect()
}

/// Whether the expected lines appear in order. A busy machine may add warnings between them.
fn shows(lines: &[Entry], expected: &str) -> bool {
    let mut lines = lines.iter().map(|line| stable_words(line.text("text")));
    expected.lines().all(|expected| match expected.strip_suffix("...") {
        Some(start) => lines.any(|line| line.starts_with(&stable_words(start))),
        None => lines.any(|line| line == stable_words(expected)),
    })
}

/// A shell in `home`, which stands in for the repository too.
fn shell(home: &Path) -> Command {
    let mut shell = program_at(Path::new("bash"));
    shell.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    shell.env("HOME", home).env("TENURE_CLIENT_ENV", "/dev/null").current_dir(home);
    shell.env("TENURE_ELECTIONS", home.join("elections"));
    // It is noon in this zone, so the job's day cannot end during the test.
    let hour = jiff::Timestamp::now().as_second() / 3600 % 24;
    shell.env("TZ", format!("Etc/GMT{:+}", hour - 12));
    shell
}

#[test]
fn tutorial_works_as_printed() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let (home, log) = (dir.path(), dir.path().join("log"));
    fs::create_dir_all(home.join("target/debug")).unwrap();
    symlink(env!("CARGO_BIN_EXE_tenure"), home.join("target/debug/tenure")).unwrap();
    let address = free_address();
    let page = TUTORIAL.replace("127.0.0.1:7480", &address).replace("cargo run --", "tenure");
    let steps = steps(&page);

    // For a command that occupies its terminal.
    let start = |line: &str| {
        let (mut command, screen) = (shell(home), Arc::<Journal>::default());
        command.args(["-c", &format!("exec 2>&1 target/debug/{line}")]);
        (Process::start("tenure", command, &log, &screen), screen)
    };
    let (mut cluster, view) = start(steps[0].0);
    view.wait(0, "ready cluster", |line| line.text("text").contains("cluster is ready"));

    let (stdin, mut keyboard) = io::pipe().unwrap();
    let (mut command, screen) = (shell(home), Arc::<Journal>::default());
    // A stall must neither move the service nor fail a request.
    command.envs([("TENURE_TTL", "20s"), ("TENURE_TIMEOUT", "20s")]).stdin(stdin).process_group(0);
    let terminal = Process::start("terminal", command, &log, &screen);
    let _check = finally(|| {
        let group = Pid::from_raw(terminal.pid().cast_signed()).unwrap();
        let _ = kill_process_group(group, Signal::KILL);
        assert_safe!(screen.count_output("sending the report") <= 1, "the job ran twice");
        assert_safe!(screen.count_output("written by a") == 0, "a stale write was admitted");
    });
    let mut paste = |commands: &str| {
        let from = screen.position();
        writeln!(keyboard, "{{ {commands}}} </dev/null 2>&1; echo {PROMPT}$?").unwrap();
        let prompt = screen.wait(from, commands, |line| line.text("text").starts_with(PROMPT));
        assert!(prompt.text("text").ends_with(" 0"), "{commands}{}", screen.tail(20));
        from
    };

    for &(commands, output) in &steps[1..] {
        if commands.starts_with("tenure lab") {
            assert_dashboard_lists_the_work(&address);
            let (_lab, screen) = start(commands);
            let url = screen.wait(0, "the lab's URL", |line| line.text("text").starts_with("http"));
            screen.wait(0, output, |line| output.lines().last() == Some(line.text("text")));
            HttpClient::at(url.text("text")).wait_for_status("/", 200);
        } else if commands.starts_with("tenure status") {
            // Unlike a reader, the test can ask before the second instance has joined.
            let shown = poll(|| {
                let from = paste(commands);
                shows(&screen.lines()[from..], output).then_some(())
            });
            assert!(shown.is_some(), "expected {output}{}", screen.tail(20));
        } else {
            let from = paste(commands);
            screen.wait_until(output, |lines| shows(&lines[from..], output).then_some(()));
        }
    }
    assert_eq!(cluster.exit_code(), 0);
    assert!(!home.join("tenure-tutorial").exists(), "the tutorial left files behind");
}

fn assert_dashboard_lists_the_work(address: &str) {
    for path in ["/", "/v1/elections/worker", "/v1/jobs/report"] {
        HttpClient::at(address).wait_for_status(path, 200);
    }
}
