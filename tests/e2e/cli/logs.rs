//! The log of the long-running commands: its format, its filters, and what it says of an incident.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::{Child, Command},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::{
    TIMEOUT, cluster_limit::ClusterPermit, ports::free_address, process::program,
    prometheus::poll_until,
};

fn command(dir: &Path, args: &str) -> Command {
    let mut command = program();
    command.args(args.split(' ')).current_dir(dir).env("XDG_STATE_HOME", dir);
    command.env("TENURE_URL", format!("file://{}/store", dir.display()));
    command
}

/// A process that writes both of its streams to one file.
struct Logger {
    child: Child,
    path: PathBuf,
}

impl Logger {
    fn start(dir: &Path, args: &str) -> Self {
        let (_, path) = tempfile::NamedTempFile::new_in(dir).unwrap().keep().unwrap();
        let file = || File::options().append(true).open(&path).unwrap();
        let mut command = command(dir, args);
        command.env("TENURE_LOG_FORMAT", "json").stdout(file()).stderr(file());
        Self { child: command.spawn().unwrap(), path }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits for a line with this message and these fields. Every line must be a log record.
    #[track_caller]
    fn expect(&self, message: &str, fields: &Value) {
        poll_until(message, || {
            let text = fs::read_to_string(&self.path).unwrap();
            let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
            let matches = lines.filter(|line| {
                let record: Value = serde_json::from_str(line).expect(line);
                for key in ["timestamp", "level", "message", "target"] {
                    assert!(record[key].is_string(), "{line}");
                }
                record["message"].as_str().unwrap().contains(message)
                    && fields.as_object().unwrap().iter().all(|(key, value)| record[key] == *value)
            });
            (matches.count() > 0).then_some(())
        });
    }
}

impl Drop for Logger {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            println!("{}", fs::read_to_string(&self.path).unwrap_or_default());
        }
    }
}

#[test]
fn every_command_logs_an_outage_and_its_end_in_json() {
    let _permit = ClusterPermit::acquire();
    let dir = tempfile::tempdir().unwrap();
    let start = |args: &str| Logger::start(dir.path(), args);
    let [a, b, c, http, proxy] = [(); 5].map(|()| free_address());
    let node = |name| start(&format!("node --id {name} --peers oslo={a},rome={b},bern={c}"));
    let [oslo, rome, bern] = ["oslo", "rome", "bern"].map(node);
    for node in [&oslo, &rome, &bern] {
        node.expect("Raft leader elected", &json!({}));
    }
    fs::write(dir.path().join("crontab"), "# tenure: tick\n@every 3s true\n").unwrap();
    let client = |args: &str, message| {
        let client = start(&format!("--url tenure://{a} {args}"));
        client.expect(message, &json!({ "level": "INFO" }));
        client
    };
    let clients = [
        client("run web --forever -- sleep 600", "acquired leadership"),
        client("campaign web", "waiting for leadership"),
        client("cron crontab --timeout 1s", "job exited"),
        client(&format!("agent --http {http}"), "listening"),
        client(
            &format!(
                "fence proxy --follow --election web --listen {proxy} --upstream http://{http}"
            ),
            "listening",
        ),
    ];

    rome.signal(Signal::STOP);
    oslo.expect("peer is unreachable", &json!({ "level": "WARN", "node": "oslo", "peer": "rome" }));
    drop(bern);
    oslo.expect("peer is", &json!({ "level": "WARN", "peer": "bern" }));
    oslo.expect("quorum lost", &json!({}));
    for client in &clients {
        client.expect("store is unavailable", &json!({ "level": "WARN" }));
    }

    rome.signal(Signal::CONT);
    rome.expect("this process was paused", &json!({}));
    oslo.expect("peer is reachable again", &json!({ "peer": "rome" }));
    oslo.expect("quorum restored", &json!({}));
    for client in &clients {
        client.expect("store is available again", &json!({}));
    }
}

#[test]
fn failures_are_logged_with_their_cause() {
    let dir = tempfile::tempdir().unwrap();
    let start = |args: &str| Logger::start(dir.path(), args);
    let error = json!({ "level": "ERROR" });
    start("node --no-such-flag").expect("unexpected argument", &error);
    start("cron missing").expect("cannot read", &error);
    start("run a -- ./missing").expect("cannot start", &json!({ "election": "a" }));

    let hung = start("run b --check sleep\t600 --check-interval 200ms -- sleep 600");
    hung.expect("health check timed out", &json!({ "failures": 1 }));
    let probed = start(&format!("run c --clear-env --check tcp://{} -- sleep 600", free_address()));
    probed.expect("probe failed", &json!({ "election": "c" }));

    let killed = start("run d -v -- sleep 600");
    killed.expect("command started", &json!({}));
    killed.signal(Signal::KILL);
    killed.expect("the main tenure process died", &json!({}));
}

#[test]
fn filters_apply_to_log_lines_but_not_to_events() {
    let dir = tempfile::tempdir().unwrap();
    let stderr = |filter: &str, flag: &str| {
        let mut command = command(dir.path(), &format!("run a {flag} -- true"));
        String::from_utf8(command.env("TENURE_LOG", filter).output().unwrap().stderr).unwrap()
    };
    for (filter, flag, count) in [
        ("", "--id=x", 1),
        ("", "-q", 0),
        ("INFO", "-q", 1),
        (" Warning\r", "-v", 0),
        ("tenure_quorum=debug", "--id=x", 1),
        ("wran", "--id=x", 1),
        ("info", "--json", 0),
        ("off", "--json", 0),
    ] {
        let log = stderr(filter, flag);
        assert_eq!(log.matches("Z  INFO acquired leadership election=a").count(), count, "{log}");
        assert_eq!(log.matches("invalid level").count(), usize::from(filter == "wran"), "{log}");
        assert_eq!(log.contains(r#""event":"elected""#), flag == "--json", "{log}");
    }
}

#[test]
fn user_text_cannot_forge_a_line() {
    let dir = tempfile::tempdir().unwrap();
    let output = command(dir.path(), "run a -- ./x\nERROR\x1b[2J").output().unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(log.lines().count() == 1 && log.contains(" (why: ") && !log.contains('\x1b'), "{log}");
}

/// Regression: the process of each tick abandoned its queue when it exited.
#[test]
fn cron_counts_the_lines_that_its_ticks_lose() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("runs");
    let entry = format!("# tenure: tick\n@every 2s echo >>{}\n", path.display());
    fs::write(dir.path().join("crontab"), entry).unwrap();
    let (log, mut full) = UnixStream::pair().unwrap();
    log.set_read_timeout(Some(TIMEOUT)).unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(b"\n").is_ok() {}
    full.set_nonblocking(false).unwrap();
    let child = command(dir.path(), "cron crontab").stderr(OwnedFd::from(full)).spawn().unwrap();
    let cron = Logger { child, path };
    poll_until("three runs", || (fs::read(&cron.path).ok()?.len() >= 3).then_some(()));
    let lines = BufReader::new(log).lines().map(Result::unwrap).filter(|line| !line.is_empty());
    assert!(lines.take(20).any(|line| line.contains("dropped lines")));
}
