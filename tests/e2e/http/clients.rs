//! The clients for Python and JavaScript, against real nodes.

use std::{
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::Command,
    sync::{Arc, mpsc},
    thread,
};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    cluster::ClusterSpec,
    finally,
    journal::{Entry, Journal},
    ports::free_address,
    process::Process,
    web::HttpClient,
};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Starts a worker that campaigns with the client library for `language`.
fn worker(
    language: &str,
    name: &str,
    web: &HttpClient,
    dir: &Path,
    journal: &Arc<Journal>,
) -> Process {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/e2e/clients");
    let mut command = match language {
        "python" => Command::new("python3"),
        _ => Command::new("node"),
    };
    let script = if language == "python" { "worker.py" } else { "worker.mjs" };
    command.env("PYTHONPATH", Path::new(ROOT).join("clients")).env("PYTHONDONTWRITEBYTECODE", "1");
    command.arg(scripts.join(script)).arg(web.url("/")).arg(name);
    Process::start(name, command, &dir.join(format!("{name}.log")), journal)
}

fn wait(journal: &Journal, id: &str, event: &str) -> Entry {
    journal.wait(0, &format!("{event} of {id}"), |line| line.node == id && line.event == event)
}

/// Waits until this candidate is in the queue.
fn wait_until_queued(web: &HttpClient, name: &str, journal: &Journal) {
    journal.wait_until(&format!("{name} in the queue"), |_| {
        let election = web.get("/v1/elections/eu%2Fjobs").json();
        let waiting = election["waiting"].as_array()?.iter();
        waiting.map(|candidate| &candidate["id"]).any(|id| id == name).then_some(())
    });
}

/// Asserts that a worker only acted after another one if it had a higher token.
fn assert_exclusive(journal: &Journal) {
    let mut acts = journal.lines();
    acts.retain(|line| line.event == "acts");
    acts.sort_by_key(|line| line.mono_ns);
    for (a, b) in acts.iter().zip(acts.iter().skip(1)).filter(|(a, b)| a.pid != b.pid) {
        assert_safe!(a.number("token") < b.number("token"), "two acted at once: {a:?} {b:?}");
    }
}

#[test]
fn python_and_javascript_clients_never_lead_concurrently() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let journal = Arc::new(Journal::default());
    let _check = finally(|| assert_exclusive(&journal));
    let start = |language, name| worker(language, name, &web, cluster.path(), &journal);
    let watchers = [start("python", "watcher-py"), start("node", "watcher-js")];
    let mut first = start("python", "a");
    let first_tenure = wait(&journal, "a", "leads");
    let mut second = start("node", "b");
    wait_until_queued(&web, "b", &journal);

    // A stopped leader loses its lease, and detects that when it resumes.
    first.signal(Signal::STOP);
    let successor = wait(&journal, "b", "leads");
    assert_safe!(successor.number("token") > first_tenure.number("token"));
    first.signal(Signal::CONT);
    wait(&journal, "a", "stopped");
    first.kill();

    // A leader that exits gracefully is replaced immediately.
    let mut third = start("python", "c");
    wait_until_queued(&web, "c", &journal);
    let signalled_at = second.request_stop(Signal::TERM);
    let successor = wait(&journal, "c", "leads");
    assert!(
        successor.mono_ns - signalled_at < 1_500_000_000,
        "the successor waited for a released lease to expire"
    );
    assert_eq!(second.exit_code(), 0, "{}", second.stderr());
    third.request_stop(Signal::TERM);
    assert_eq!(third.exit_code(), 0, "{}", third.stderr());
    // A worker that has left no longer considers itself leader, although its lease has not expired.
    for id in ["b", "c"] {
        assert_safe!(wait(&journal, id, "left").body["believes"] == false, "{id}");
    }

    for id in ["a", "b", "c"] {
        wait(&journal, id, "acts");
    }
    for watcher in &watchers {
        journal.wait(0, "the last leader, seen by a watcher", |line| {
            line.node == watcher.name && line.body["leader"]["id"] == "c"
        });
    }
}

#[test]
fn client_campaigns_again_after_disconnect() {
    let http = format!("--http={}", free_address());
    let mut cluster = ClusterSpec::new(1).without_candidates().with_args(&http).start();
    let web = HttpClient::of(&cluster, "n1");
    let journal = Arc::new(Journal::default());
    let _check = finally(|| assert_exclusive(&journal));
    let start = |language, name| worker(language, name, &web, cluster.path(), &journal);
    let mut workers = [start("python", "a"), start("node", "b")];
    let leads_after = |token: u64| {
        journal.wait(0, &format!("a tenure after {token}"), |line| {
            line.event == "leads" && line.number("token") > token
        })
    };
    // A client that never connected fails instead of retrying, so let each one lead once first.
    let first = leads_after(0);
    let successor = if first.node == "a" { "b" } else { "a" };
    wait_until_queued(&web, successor, &journal);
    web.post("/v1/elections/eu%2Fjobs/transfer", &format!(r#"{{"to":"{successor}"}}"#)).ok();
    let before = leads_after(first.number("token")).number("token");
    cluster.kill("n1");
    cluster.start_node("n1");
    // Both lead again, one after the other.
    let next = leads_after(before);
    let index = usize::from(next.node == "b");
    workers[index].request_stop(Signal::TERM);
    assert_eq!(workers[index].exit_code(), 0, "{}", workers[index].stderr());
    assert_ne!(leads_after(next.number("token")).node, next.node);
}

/// Accepts a campaign request, sends the `contends` event and then nothing more.
fn respond_then_hang(mut stream: TcpStream, request_tx: &mpsc::Sender<String>) {
    let lines = BufReader::new(stream.try_clone().unwrap()).lines();
    for line in lines.map_while(Result::ok).filter(|line| line.starts_with("PUT ")) {
        let response = b"HTTP/1.1 200 OK\r\n\r\n{\"event\": \"contends\"}\n";
        stream.write_all(response).unwrap();
        // The test may be over.
        let _ = request_tx.send(line);
    }
}

/// A host that disappears does not close its connections.
#[test]
fn client_reconnects_when_server_stops_responding() {
    const NAMES: [&str; 2] = ["python", "node"];
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::default();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let web = HttpClient::at(&server.local_addr().unwrap().to_string());
    let _workers = NAMES.map(|name| worker(name, name, &web, dir.path(), &journal));
    let (request_tx, request_rx) = mpsc::channel();
    thread::spawn(move || {
        for stream in server.incoming().map_while(Result::ok) {
            let request_tx = request_tx.clone();
            thread::spawn(move || respond_then_hang(stream, &request_tx));
        }
    });
    let mut counts = [0; 2];
    while counts.iter().any(|count| *count < 2) {
        let request_line = request_rx.recv().unwrap();
        for (name, count) in NAMES.iter().zip(&mut counts) {
            *count += usize::from(request_line.contains(name));
        }
    }
}

#[test]
fn truncated_event_is_requested_again() {
    const TRUNCATED_STREAM: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n\
                       id: x-1\ndata: {\"event\": \"now\", \"leader\": null}\n\nid: x-2\ndata: {";
    let dir = tempfile::tempdir().unwrap();
    for language in ["python", "node"] {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let web = HttpClient::at(&server.local_addr().unwrap().to_string());
        let _watcher = worker(language, "watcher", &web, dir.path(), &Arc::default());
        for expected_header in [None, Some("last-event-id: x-1")] {
            let (mut stream, _) = server.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let mut header = head.iter().map(|line| line.to_lowercase());
            let header = header.find(|line| line.starts_with("last-event-id"));
            assert_eq!(header.as_deref(), expected_header, "{language}: {head:?}");
            stream.write_all(TRUNCATED_STREAM.as_bytes()).unwrap();
        }
    }
}

const REJOIN_PYTHON: &str = "
import sys, tenure
for times in range(20):
    url = ('HTTP://' if times % 2 else '') + sys.argv[1]
    with tenure.campaign(url, 'jobs', 'python', rank=None) as campaign:
        next(iter(campaign))
";
const REJOIN_JAVASCRIPT: &str = "
import { campaign } from './clients/tenure.mjs';
for (let times = 0; times < 20; times += 1) {
  const url = (times % 2 ? 'HTTP://' : '') + process.argv[1];
  for await (const leadership of campaign(url, 'jobs', 'node', { rank: undefined })) break;
}
";

/// Regression: a candidate that had just left was rejected as a duplicate id.
#[test]
fn client_can_campaign_again_immediately_after_leaving() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let mut python = Command::new("python3");
    let mut node = Command::new("node");
    python.args(["-c", REJOIN_PYTHON]).env("PYTHONPATH", "clients");
    node.args(["--input-type=module", "-e", REJOIN_JAVASCRIPT]);
    for command in [&mut python, &mut node] {
        // A URL without a scheme, as curl accepts.
        let url = web.url("/").replace("http://", "");
        command.arg(url).env("PYTHONDONTWRITEBYTECODE", "1").current_dir(ROOT);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

const ODD_TTL_JAVASCRIPT: &str = "
import { campaign } from './clients/tenure.mjs';
const options = { ttlMs: 3001, signal: AbortSignal.timeout(30000) };
for await (const leadership of campaign(process.argv[1], 'jobs', 'node', options)) process.exit(0);
throw new Error('never led');
";

/// Regression: Node rejected half of it as a timeout, so every check failed silently.
#[test]
fn javascript_client_leads_with_an_odd_ttl() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let url = HttpClient::of(&cluster, "n1").url("/");
    let mut node = Command::new("node");
    node.args(["--input-type=module", "-e", ODD_TTL_JAVASCRIPT, &url]).current_dir(ROOT);
    let output = node.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

const EXPIRY_PYTHON: &str = "
import time, tenure
one = tenure.Leadership(7)
for lasts, leads in [(60, True), (0, False), (60, False)]:
    one.until = tenure.clock() + lasts
    assert one.check() == leads, lasts
# Where there is no such clock, the usual one would stand still while the machine sleeps.
del time.CLOCK_BOOTTIME
time.monotonic = None
tenure.clock()
";
const EXPIRY_JAVASCRIPT: &str = "
import { Leadership } from './clients/tenure.mjs';
const one = new Leadership(7);
for (const [lasts, leads] of [[60000, true], [0, false], [60000, false]]) {
  one.until = [performance.now(), Date.now()].map((now) => now + lasts);
  if (one.check() !== leads) throw new Error(String(lasts));
}
";

/// Once a check has failed, the caller has stopped its work and a successor may have started.
#[test]
fn expired_leadership_never_becomes_valid_again() {
    let mut python = Command::new("python3");
    let mut node = Command::new("node");
    python.args(["-c", EXPIRY_PYTHON]).env("PYTHONPATH", "clients");
    node.args(["--input-type=module", "-e", EXPIRY_JAVASCRIPT]);
    for command in [&mut python, &mut node] {
        command.env("PYTHONDONTWRITEBYTECODE", "1").current_dir(ROOT);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn clients_and_dashboard_pass_type_check() {
    let javascript = |module: &str| {
        let flags = "--checkJs --allowJs --noEmit --strict --target es2022 --lib es2022,dom,dom.iterable \
                   --module es2022";
        ("target/node/node_modules/.bin/tsc", format!("{flags} {module}"))
    };
    for (checker, arguments) in [
        ("mypy", String::from("--strict --cache-dir=/dev/null clients/tenure.py")),
        javascript("clients/tenure.mjs"),
        javascript("crates/tenure-serve/src/http/api/dashboard/dashboard.js"),
    ] {
        let local_path = Path::new(ROOT).join(checker);
        let mut command = Command::new(if local_path.exists() {
            local_path.as_os_str()
        } else {
            checker.as_ref()
        });
        let checked = command.args(arguments.split_whitespace()).current_dir(ROOT).output();
        let checked = checked.unwrap_or_else(|error| panic!("{checker}: {error}"));
        let stdout = String::from_utf8_lossy(&checked.stdout);
        assert!(checked.status.success(), "{checker}: {stdout}");
    }
}
