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
    cluster::Plan,
    journal::{Journal, Line},
    ports::free_address,
    process::Process,
    web::Web,
};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// A program that leads with the client for one language.
fn worker(language: &str, name: &str, web: &Web, dir: &Path, heard: &Arc<Journal>) -> Process {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/clients");
    let mut command = match language {
        "python" => Command::new("/usr/bin/python3"),
        _ => Command::new("node"),
    };
    let script = if language == "python" { "worker.py" } else { "worker.mjs" };
    command.env("PYTHONPATH", Path::new(ROOT).join("clients")).env("PYTHONDONTWRITEBYTECODE", "1");
    command.arg(scripts.join(script)).arg(web.url("/")).arg(name);
    Process::start(name, command, &dir.join(format!("{name}.log")), heard)
}

fn wait(heard: &Journal, id: &str, event: &str) -> Line {
    heard.wait(0, &format!("{event} of {id}"), |line| line.node == id && line.event == event)
}

/// Waits until this candidate is in the queue.
fn contends(web: &Web, name: &str, heard: &Journal) {
    heard.wait_until(&format!("{name} in the queue"), |_| {
        let election = web.get("/v1/elections/eu%2Fjobs").json();
        let waiting = election["waiting"].as_array()?.iter();
        waiting.map(|it| &it["id"]).any(|id| id == name).then_some(())
    });
}

#[test]
fn python_and_javascript_lead_one_after_the_other_and_never_together() {
    let cluster = Plan::new(1).without_candidates().with("--http=127.0.0.1:0").start();
    let (web, heard) = (Web::of(&cluster, "n1"), Arc::new(Journal::default()));
    let start = |language, name| worker(language, name, &web, cluster.path(), &heard);
    let watchers = [start("python", "watcher-py"), start("node", "watcher-js")];
    let mut first = start("python", "a");
    let leads = wait(&heard, "a", "leads");
    let mut second = start("node", "b");
    contends(&web, "b", &heard);

    // A leader that stands still loses its lease, and knows that when it goes on.
    first.signal(Signal::STOP);
    let follows = wait(&heard, "b", "leads");
    assert_safe!(follows.number("token") > leads.number("token"));
    first.signal(Signal::CONT);
    wait(&heard, "a", "stopped");
    first.kill();

    // A leader that stops by itself is followed at once.
    let mut third = start("python", "c");
    contends(&web, "c", &heard);
    let asked = second.ask_to_stop(Signal::TERM);
    let follows = wait(&heard, "c", "leads");
    assert!(follows.mono_ns - asked < 1_500_000_000, "it waited for a lease that was given up");
    assert_eq!(second.exit_code(), 0, "{}", second.stderr());
    third.ask_to_stop(Signal::TERM);
    assert_eq!(third.exit_code(), 0, "{}", third.stderr());
    // A worker that has left does not believe that it leads, though its lease would have lasted on.
    for id in ["b", "c"] {
        assert_eq!(wait(&heard, id, "left").body["believes"], false, "{id}");
    }

    let lines = heard.lines();
    let acts = |id: &str| {
        let own = lines.iter().filter(|line| line.node == id && line.event == "acts");
        let times: Vec<_> = own.map(|line| line.mono_ns).collect();
        (times[0], times[times.len() - 1])
    };
    let [a, b, c] = ["a", "b", "c"].map(acts);
    assert_safe!(a.1 < b.0 && b.1 < c.0, "two acted at once: {a:?} {b:?} {c:?}");
    for watcher in &watchers {
        heard.wait(0, "the last leader, seen by a watcher", |line| {
            line.node == watcher.name && line.body["leader"]["id"] == "c"
        });
    }
}

#[test]
fn who_was_cut_off_contends_again() {
    let http = format!("--http={}", free_address());
    let mut cluster = Plan::new(1).without_candidates().with(&http).start();
    let (web, heard) = (Web::of(&cluster, "n1"), Arc::new(Journal::default()));
    let start = |language, name| worker(language, name, &web, cluster.path(), &heard);
    let mut workers = [start("python", "a"), start("node", "b")];
    let leads_after = |token: u64| {
        heard.wait(0, &format!("a tenure after {token}"), |line| {
            line.event == "leads" && line.number("token") > token
        })
    };
    // Who never got through is told so, and does not try again: so each leads once.
    let first = leads_after(0);
    let heir = if first.node == "a" { "b" } else { "a" };
    contends(&web, heir, &heard);
    web.post("/v1/elections/eu%2Fjobs/transfer", &format!(r#"{{"to":"{heir}"}}"#)).ok();
    let before = leads_after(first.number("token")).number("token");
    cluster.kill("n1");
    cluster.start_node("n1");
    // Each leads, after the other one.
    let next = leads_after(before);
    let place = usize::from(next.node == "b");
    workers[place].ask_to_stop(Signal::TERM);
    assert_eq!(workers[place].exit_code(), 0, "{}", workers[place].stderr());
    assert_ne!(leads_after(next.number("token")).node, next.node);
}

/// Takes a request, and says nothing more than that somebody contends.
fn fall_silent(mut stream: TcpStream, begun: &mpsc::Sender<String>) {
    let lines = BufReader::new(stream.try_clone().unwrap()).lines();
    for line in lines.map_while(Result::ok).filter(|line| line.starts_with("PUT ")) {
        let told = b"HTTP/1.1 200 OK\r\n\r\n{\"event\": \"contends\"}\n";
        stream.write_all(told).unwrap();
        // The test may be over.
        let _ = begun.send(line);
    }
}

/// A machine that vanishes closes no connection.
#[test]
fn who_is_not_answered_any_more_contends_anew() {
    const NAMES: [&str; 2] = ["python", "node"];
    let (dir, heard) = (tempfile::tempdir().unwrap(), Arc::default());
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let web = Web::at(&server.local_addr().unwrap().to_string());
    let _workers = NAMES.map(|name| worker(name, name, &web, dir.path(), &heard));
    let (begun, told) = mpsc::channel();
    thread::spawn(move || {
        for stream in server.incoming().map_while(Result::ok) {
            let begun = begun.clone();
            thread::spawn(move || fall_silent(stream, &begun));
        }
    });
    let mut counts = [0; 2];
    while counts.iter().any(|count| *count < 2) {
        let first = told.recv().unwrap();
        for (name, count) in NAMES.iter().zip(&mut counts) {
            *count += usize::from(first.contains(name));
        }
    }
}

#[test]
fn an_event_that_was_cut_off_comes_again() {
    const CUT: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n\
                       id: x-1\ndata: {\"event\": \"now\", \"leader\": null}\n\nid: x-2\ndata: {";
    let dir = tempfile::tempdir().unwrap();
    for language in ["python", "node"] {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let web = Web::at(&server.local_addr().unwrap().to_string());
        let _watcher = worker(language, "watcher", &web, dir.path(), &Arc::default());
        for last in [None, Some("last-event-id: x-1")] {
            let (mut stream, _) = server.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let mut told = head.iter().map(|line| line.to_lowercase());
            let told = told.find(|line| line.starts_with("last-event-id"));
            assert_eq!(told.as_deref(), last, "{language}: {head:?}");
            stream.write_all(CUT.as_bytes()).unwrap();
        }
    }
}

const AGAIN_IN_PYTHON: &str = "
import sys, tenure
for times in range(20):
    url = ('HTTP://' if times % 2 else '') + sys.argv[1]
    with tenure.campaign(url, 'jobs', 'python', rank=None) as campaign:
        next(iter(campaign))
";
const AGAIN_IN_JAVASCRIPT: &str = "
import { campaign } from './clients/tenure.mjs';
for (let times = 0; times < 20; times += 1) {
  const url = (times % 2 ? 'HTTP://' : '') + process.argv[1];
  for await (const leadership of campaign(url, 'jobs', 'node', { rank: undefined })) break;
}
";

/// Regression: a candidate that had just left was told that another one has its id.
#[test]
fn who_has_left_contends_again_at_once() {
    let cluster = Plan::new(1).without_candidates().with("--http=127.0.0.1:0").start();
    let web = Web::of(&cluster, "n1");
    let (mut python, mut node) = (Command::new("/usr/bin/python3"), Command::new("node"));
    python.args(["-c", AGAIN_IN_PYTHON]).env("PYTHONPATH", "clients");
    node.args(["--input-type=module", "-e", AGAIN_IN_JAVASCRIPT]);
    for command in [&mut python, &mut node] {
        // As curl takes it.
        let url = web.url("/").replace("http://", "");
        command.arg(url).env("PYTHONDONTWRITEBYTECODE", "1").current_dir(ROOT);
        let told = command.output().unwrap();
        assert!(told.status.success(), "{}", String::from_utf8_lossy(&told.stderr));
    }
}

const OVER_IN_PYTHON: &str = "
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
const OVER_IN_JAVASCRIPT: &str = "
import { Leadership } from './clients/tenure.mjs';
const one = new Leadership(7);
for (const [lasts, leads] of [[60000, true], [0, false], [60000, false]]) {
  one.until = [performance.now(), Date.now()].map((now) => now + lasts);
  if (one.check() !== leads) throw new Error(String(lasts));
}
";

/// Whoever was told so has stopped, and others may have begun.
#[test]
fn a_leadership_that_is_over_stays_over() {
    let (mut python, mut node) = (Command::new("/usr/bin/python3"), Command::new("node"));
    python.args(["-c", OVER_IN_PYTHON]).env("PYTHONPATH", "clients");
    node.args(["--input-type=module", "-e", OVER_IN_JAVASCRIPT]);
    for command in [&mut python, &mut node] {
        command.env("PYTHONDONTWRITEBYTECODE", "1").current_dir(ROOT);
        let told = command.output().unwrap();
        assert!(told.status.success(), "{}", String::from_utf8_lossy(&told.stderr));
    }
}

#[test]
fn types_are_sound() {
    let javascript = |module: &str| {
        let how = "--checkJs --allowJs --noEmit --strict --target es2022 --lib es2022,dom,dom.iterable \
                   --module es2022";
        ("target/node/node_modules/.bin/tsc", format!("{how} {module}"))
    };
    for (checker, arguments) in [
        ("mypy", String::from("--strict --cache-dir=/dev/null clients/tenure.py")),
        javascript("clients/tenure.mjs"),
        javascript("crates/tenure-serve/src/http/dashboard/dashboard.js"),
    ] {
        let there = Path::new(ROOT).join(checker);
        let mut command =
            Command::new(if there.exists() { there.as_os_str() } else { checker.as_ref() });
        let checked = command.args(arguments.split_whitespace()).current_dir(ROOT).output();
        let checked = checked.unwrap_or_else(|error| panic!("{checker}: {error}"));
        let said = String::from_utf8_lossy(&checked.stdout);
        assert!(checked.status.success(), "{checker}: {said}");
    }
}
