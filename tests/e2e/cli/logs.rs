//! The log of the long-running commands: its format, its filters, and what it says of an incident.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tenure_testkit::servers::Redis;

use crate::support::{
    TIMEOUT, ports::free_address, process::program, prometheus::poll_until, web::HttpClient,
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
        command.env("TENURE_LOG_FORMAT", "JSON").stdout(file()).stderr(file());
        Self { child: command.spawn().unwrap(), path }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// The records with this message and these fields. Every line must be a log record.
    fn find(&self, message: &str, fields: &Value) -> Vec<Value> {
        let text = fs::read_to_string(&self.path).unwrap();
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let records = lines.map(|line| serde_json::from_str::<Value>(line).expect(line));
        let matches = records.filter(|record| {
            for key in ["timestamp", "level", "message", "target"] {
                assert!(record[key].is_string(), "{record}");
            }
            record["message"].as_str().unwrap().contains(message)
                && fields.as_object().unwrap().iter().all(|(key, value)| record[key] == *value)
        });
        matches.collect()
    }

    /// Waits for such a record.
    #[track_caller]
    fn expect(&self, message: &str, fields: &Value) -> Value {
        poll_until(message, || self.find(message, fields).pop())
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
    let dir = tempfile::tempdir().unwrap();
    let start = |args: &str| Logger::start(dir.path(), args);
    let [a, b, c, http, proxy] = [(); 5].map(|()| free_address());
    let node = |name| start(&format!("node --id {name} --peers oslo={a},rome={b},bern={c}"));
    let [oslo, rome, bern] = ["oslo", "rome", "bern"].map(node);
    for node in [&oslo, &rome, &bern] {
        node.expect("Raft leader elected", &json!({}));
    }
    fs::write(dir.path().join("crontab"), "# tenure: tick\n@every 3s true\n").unwrap();
    fs::write(dir.path().join("idle"), "# tenure: idle\n0 0 29 2 * true\n").unwrap();
    fs::write(dir.path().join("long"), "# tenure: long\n@every 3s sleep 600\n").unwrap();
    let client = |args: &str, message| {
        let client = start(&format!("--url tenure://{a} {args}"));
        client.expect(message, &json!({ "level": "INFO" }));
        client
    };
    let clients = [
        client("run web --forever -- sleep 600", "acquired leadership"),
        client("campaign web", "waiting for leadership"),
        client("campaign calm --ttl 10m", "acquired leadership"),
        client("cron crontab --timeout 1s", "job finished"),
        client("cron idle --timeout 1s", "loaded 1 job"),
        client(&format!("agent --http {http}"), "listening"),
        client(
            &format!(
                "fence proxy --follow --election web --listen {proxy} --upstream http://{http}"
            ),
            "listening",
        ),
    ];

    let busy = client("cron long", "job started");

    rome.signal(Signal::STOP);
    oslo.expect("peer is unreachable", &json!({ "level": "WARN", "node": "oslo", "peer": "rome" }));
    drop(bern);
    oslo.expect("peer is", &json!({ "level": "WARN", "peer": "bern" }));
    oslo.expect("quorum lost", &json!({}));
    for client in &clients {
        client.expect("store is unavailable", &json!({ "level": "WARN" }));
    }

    busy.expect("lease renewal is overdue", &json!({ "election": "long" }));
    let late = start(&format!("--url tenure://{a} run shards --partitions 2 -- sleep 600"));
    late.expect("store is unavailable", &json!({}));

    rome.signal(Signal::CONT);
    rome.expect("this process was paused", &json!({}));
    oslo.expect("peer is reachable again", &json!({ "peer": "rome" }));
    oslo.expect("quorum restored", &json!({}));
    for client in clients.iter().chain([&late]) {
        client.expect("store is available again", &json!({ "level": "WARN" }));
    }
}

/// Regression: the local expiry of the lease was taken for a response of the store.
#[test]
fn outage_that_outlasts_the_lease_ends_only_when_the_store_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut redis = Redis::start(dir.path(), &[]).unwrap();
    let url = redis.url_for(Duration::from_secs(3));
    let leaders = ["run a --ttl 3s --forever -- sleep 600", "campaign b --ttl 3s"]
        .map(|args| Logger::start(dir.path(), &format!("--url {url} {args}")));
    leaders.iter().for_each(|leader| _ = leader.expect("acquired leadership", &json!({})));
    let ends = || leaders.each_ref().map(|leader| leader.find("available again", &json!({})).len());
    let before = ends();
    redis.kill();
    leaders.iter().for_each(|leader| _ = leader.expect("store is unavailable", &json!({})));
    std::thread::sleep(Duration::from_secs(5));
    assert_eq!(ends(), before);
    redis.restart().unwrap();
    poll_until("both ends", || (ends()[0] > before[0] && ends()[1] > before[1]).then_some(()));
}

#[test]
fn standby_logs_each_leader_once_through_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let start = |args: &str| Logger::start(dir.path(), &format!("--url tenure://{address} {args}"));
    let start_node = || Logger::start(dir.path(), &format!("node --id a --peers a={address}"));
    let node = start_node();
    node.expect("quorum established", &json!({}));
    let first = start("campaign web --id first --ttl 10m");
    first.expect("acquired leadership", &json!({}));
    let second = start("campaign web --id second --ttl 10m");
    second.expect("waiting for leadership", &json!({}));
    let standby = start("run web --ttl 10m -- true");
    standby.expect("new leader", &json!({ "leader": "first" }));

    node.signal(Signal::STOP);
    standby.expect("store is unavailable", &json!({}));
    node.signal(Signal::CONT);
    standby.expect("store is available again", &json!({}));
    first.signal(Signal::TERM);
    standby.expect("new leader", &json!({ "leader": "second" }));
    assert_eq!(standby.find("new leader", &json!({})).len(), 2);

    standby.signal(Signal::TERM);
    standby.expect("shutting down", &json!({ "reason": "SIGTERM" }));
}

/// Regression: a node ignored a store's URL silently, so every host that started one had a leader.
#[test]
fn node_warns_that_it_ignores_a_store() {
    for (flag, warnings) in [
        (" --url postgres://app:SECRET@127.0.0.1:1/app", 1),
        (" --url redis://127.0.0.1:1", 1),
        (" --url tenure+unix:///data/node.sock", 0),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let args = format!("node --id a --data-dir a --listen {}{flag}", free_address());
        let node = Logger::start(dir.path(), &args);
        node.expect("quorum established", &json!({}));
        let records = node.find("ignoring --url or TENURE_URL", &json!({ "level": "WARN" }));
        assert_eq!(records.len(), warnings, "{flag}");
        assert!(!fs::read_to_string(&node.path).unwrap().contains("SECRET"));
    }
}

#[test]
fn dev_logs_a_failover_in_json() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Logger::start(dir.path(), "dev --nodes 3 --dir cluster");
    dev.expect("cluster is ready", &json!({}));
    assert!(command(dir.path(), "dev --dir cluster kill n1").output().unwrap().status.success());
    dev.expect("node exited", &json!({ "level": "WARN", "node": "n1" }));
}

#[test]
fn proxy_logs_stale_tokens_and_an_outage_of_its_upstream() {
    let dir = tempfile::tempdir().unwrap();
    let start = |args: &str| Logger::start(dir.path(), args);
    let [listen, upstream, peer] = [(); 3].map(|()| free_address());
    let proxy = start(&format!(
        "fence proxy --election web --listen {listen} --upstream http://{upstream}"
    ));
    proxy.expect("listening", &json!({}));
    let client = HttpClient::at(&format!("http://{listen}/"));
    let send =
        |token| client.request("GET /livez", &format!("Tenure-Token: {token}\r\n"), "").status;
    assert_eq!((send(7), send(6)), (502, 412));
    proxy.expect("upstream is unavailable", &json!({ "level": "WARN" }));
    proxy.expect("rejected request", &json!({ "election": "web", "error": "stale" }));

    let node = start(&format!("node --id a --peers a={peer} --http {upstream}"));
    node.expect("listening", &json!({}));
    assert_eq!(send(7), 200);
    proxy.expect("upstream is available again", &json!({}));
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
    probed.expect("Connection refused", &json!({ "election": "c", "failures": 1 }));

    fs::write(dir.path().join("crontab"), "# tenure: tick\n@every 2s sleep 600\n").unwrap();
    for args in ["run d -v -- sleep 600", "cron crontab"] {
        let killed = start(args);
        killed.expect(" started", &json!({}));
        killed.signal(Signal::KILL);
        killed.expect("the main tenure process died", &json!({}));
    }

    // A partition's holder gets SIGTERM when its parent's main thread exits, but has a new parent
    // only after the last thread has. If it stops in between, it does not log the reason.
    fs::write(dir.path().join("demote"), "until test -e reaped; do sleep 0.05; done\n").unwrap();
    let mut parent = start("run h -v --partitions 1 --on-demote sh\tdemote -- sleep 600");
    parent.expect("command started", &json!({}));
    parent.signal(Signal::KILL);
    parent.child.wait().unwrap();
    File::create(dir.path().join("reaped")).unwrap();
    parent.expect("the main tenure process died", &json!({}));

    let guarded = start("run i -v -- sleep 600");
    guarded.expect("command started", &json!({}));
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", guarded.child.id()));
    let is_backstop = |pid: &&str| {
        fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().contains("__guard")
    };
    let backstop = children.as_ref().unwrap().split_whitespace().find(is_backstop).unwrap();
    kill_process(Pid::from_raw(backstop.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    guarded.expect("backstop process was killed", &json!({}));

    start("run e -- false").expect("command failed", &json!({ "level": "WARN", "code": 1 }));
    start("run f -q --on-exit restart --max-restarts 1 -- false").expect("--max-restarts", &error);
    start("run g --on-promote sh\t-c\t'sleep\t600' --hook-timeout 200ms -- true")
        .expect("hook timed out", &json!({ "hook": "promote" }));
}

#[test]
fn checks_log_their_recovery() {
    let dir = tempfile::tempdir().unwrap();
    for (name, args, failure, recovery) in [
        ("a", "run a --check-fail 9999 --check", "health check failed", "health check passed"),
        ("b", "run b --ready-check", "cannot join", "--ready-check passed"),
        ("c", "run c --eligible-check", "cannot join", "--eligible-check passed"),
        ("d", "campaign d --check", "health check failed", "health check passed"),
    ] {
        let tail = if args.starts_with("run") { " -- sleep 600" } else { "" };
        let args = format!("{args} test\t-e\t{name} --check-interval 200ms{tail}");
        let process = Logger::start(dir.path(), &args);
        process.expect(failure, &json!({ "level": "WARN" }));
        fs::write(dir.path().join(name), "").unwrap();
        process.expect(recovery, &json!({}));
    }
}

/// Regression: it logged the same line as a job that had succeeded.
#[test]
fn stopped_job_that_exits_with_zero_is_not_logged_as_finished() {
    let dir = tempfile::tempdir().unwrap();
    let entry = "# tenure: slow --time-limit 1s --attempts 2\n@every 3s trap 'exit 0' TERM; sleep 600 & wait\n";
    fs::write(dir.path().join("crontab"), entry).unwrap();
    let cron = Logger::start(dir.path(), "cron crontab");
    cron.expect("job was stopped", &json!({ "level": "WARN", "code": 0, "attempt": 1 }));
    assert!(cron.find("job finished", &json!({})).is_empty());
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
        ("", "-v", 1),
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

/// Both ends of a log whose buffer is full.
fn stalled_log() -> (UnixStream, OwnedFd) {
    let (log, mut full) = UnixStream::pair().unwrap();
    log.set_read_timeout(Some(TIMEOUT)).unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(b"\n").is_ok() {}
    full.set_nonblocking(false).unwrap();
    (log, full.into())
}

#[test]
fn service_starts_behind_a_stalled_reader() {
    for flags in ["--forever", "--forever --partitions 1"] {
        let dir = tempfile::tempdir().unwrap();
        let (_log, full) = stalled_log();
        let mut command = command(dir.path(), &format!("run a {flags} -c"));
        let child = command.arg("touch started; exec sleep 600").stderr(full).spawn().unwrap();
        let service = Logger { child, path: dir.path().join("started") };
        poll_until("the command", || service.path.exists().then_some(()));
    }
}

/// Regression: the process of each tick abandoned its queue when it exited.
#[test]
fn cron_counts_the_lines_that_its_ticks_lose() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("runs");
    let entry = format!("# tenure: tick\n@every 2s echo >>{}\n", path.display());
    fs::write(dir.path().join("crontab"), entry).unwrap();
    let (log, full) = stalled_log();
    let child = command(dir.path(), "cron crontab").stderr(full).spawn().unwrap();
    let cron = Logger { child, path };
    poll_until("three runs", || (fs::read(&cron.path).ok()?.len() >= 3).then_some(()));
    let lines = BufReader::new(log).lines().map(Result::unwrap).filter(|line| !line.is_empty());
    assert!(lines.take(20).any(|line| line.contains("dropped lines")));
}
