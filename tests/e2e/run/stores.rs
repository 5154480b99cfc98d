//! `tenure run` on the default store and on embedded nodes, and the commands that observe it.

use std::{
    io::Write,
    os::unix::net::{UnixDatagram, UnixStream},
    sync::Arc,
};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    exclusivity, finally,
    journal::Journal,
    ports::free_address,
    process::{PidFd, Process, program},
    tenure,
    web::{HttpResponse, format_request},
    wrapper::{FAST_TIMINGS, IGNORES_TERM, OverlapDetector, SLEEPER, Wrapper},
};

#[test]
fn without_url_one_local_instance_runs_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let _check = finally(|| exclusivity::check(&journal));
    let detector = OverlapDetector::new(dir.path());
    let start = |id: &str, script: &str| {
        Wrapper::spawn(dir.path(), &journal, id, DEMO, FAST_TIMINGS, &detector.script(script))
    };
    let mut first = start("w1", IGNORES_TERM);
    first.wait_for_output("runs");
    let mut second = start("w2", SLEEPER);
    second.wait_for("campaigning");
    first.process.kill();
    second.wait_for_output("runs");
    let third = start("w3", SLEEPER);
    third.wait_for("campaigning");
    second.process.request_stop(Signal::TERM);
    assert_eq!(second.process.exit_code(), 143);
    third.wait_for_output("runs");
    detector.assert_sequential(3);
    third.process.request_stop(Signal::TERM);
}

#[test]
fn without_url_messages_state_scope_of_election() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let local_tenure = |args: &str| tenure(args).elections_dir(&dir.path().join("state"));
    // Nothing has run yet.
    local_tenure("leader demo").run().expect(3).assert_error(&["no cluster found"]);
    let first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, FAST_TIMINGS, SLEEPER);
    first.wait_for_output("runs");
    let scope_note = "(among this user's processes on this machine)";
    assert!(first.process.stderr().contains("scope=\"this user's"), "{}", first.process.stderr());
    let second = local_tenure(&format!("lock {DEMO} -n {FAST_TIMINGS} -- echo ran")).run();
    let second = second.assert_excluded_by(&first.wait_for("child_started")).expect(124);
    // The message appears once and names the leader.
    let expected = format!("the leader is w1 {scope_note} election={DEMO}\n");
    assert!(second.err.lines().count() == 1 && second.err.ends_with(&expected), "{second:?}");
    let leader = local_tenure(&format!("leader {DEMO}")).ok();
    assert!(leader.out.starts_with("w1 ") && leader.err.contains("on this machine"), "{leader:?}");
    let all = local_tenure("ls").ok();
    assert!(all.out.contains("w1") && all.err.contains("state/tenure/elections"), "{all:?}");
    local_tenure("resign demo").run().expect(3).assert_error(&[
        "demo uses local files",
        "leader is w1",
        "SIGTERM",
    ]);
    local_tenure("resign other")
        .run()
        .expect(3)
        .assert_error(&["no cluster found", "state/tenure/elections"]);
    // Regression: a store URL was used as the election name, so each host elected its own leader.
    for args in ["lock redis://localhost -- true", "ls redis://localhost"] {
        let result = local_tenure(args).ok();
        assert!(result.err.contains("put --url before it"), "{result:?}");
    }
    first.process.request_stop(Signal::TERM);
}

#[test]
fn three_wrappers_with_peers_form_their_own_quorum() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let detector = OverlapDetector::new(dir.path());
    let peers: Vec<_> =
        ["a", "b", "c"].iter().map(|name| format!("{name}={}", free_address())).collect();
    let start = |name: &str| {
        let extra_args = format!("{FAST_TIMINGS} --peers {} --node-id {name}", peers.join(","));
        Wrapper::spawn(dir.path(), &journal, name, DEMO, &extra_args, &detector.script(SLEEPER))
    };
    let mut all: Vec<_> = ["a", "b", "c"].iter().map(|name| start(name)).collect();
    let is_start = |line: &crate::support::journal::Entry| line.text("text") == "runs";
    let first = journal.wait(0, "first start", is_start);
    let index = all.iter().position(|wrapper| wrapper.process.pid() == first.pid).unwrap();
    let from = journal.position();
    all[index].process.kill();
    let second = journal.wait(from, "second start", is_start);
    assert_ne!(second.pid, first.pid);
    for wrapper in &all {
        wrapper.process.request_stop(Signal::TERM);
    }
    drop(all);
    detector.wait_all_exited();
    detector.assert_sequential(2);
}

/// Regression: peers on the same host proved the supervisor's death, so the successor could start
/// while the front process was still killing the command's descendants.
#[test]
fn killed_supervisor_with_embedded_node_keeps_its_lease_until_expiry() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let detector = OverlapDetector::new(dir.path());
    let [a, b, c] = [(); 3].map(|()| free_address());
    let all = ["a", "b", "c"].map(|name| {
        let extra_args = format!("{FAST_TIMINGS} --peers a={a},b={b},c={c} --node-id {name}");
        Wrapper::spawn(dir.path(), &journal, name, DEMO, &extra_args, &detector.script(SLEEPER))
    });
    let is_start = |line: &crate::support::journal::Entry| line.text("text") == "runs";
    let first = journal.wait(0, "first start", is_start);
    let leader = all.iter().find(|wrapper| wrapper.process.pid() == first.pid).unwrap();
    let from = journal.position();
    PidFd::new(leader.supervisor_pid()).signal(Signal::KILL);
    journal.wait(from, "second start", is_start);
    let url = format!("tenure://{a},{b},{c}");
    let history = tenure(&format!("history {DEMO} --json")).url(&url).ok().json_lines();
    assert_safe!(history.iter().all(|past| past["reason"] != "died"), "{history:?}");
    assert!(history.iter().any(|past| past["reason"] == "expired"), "{history:?}");
}

/// Regression: the message advised restarting the node soon, to restore a vote that it never had.
#[test]
fn embedded_node_that_fails_to_start_does_not_warn_of_lost_vote() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let data = dir.path().join("a");
    let journal = Arc::<Journal>::default();
    let mut single_node = program();
    single_node.args(["node", "--id", "a", "--json", "--listen", &free_address(), "--data-dir"]);
    single_node.arg(&data);
    let single_node = Process::start("a", single_node, &dir.path().join("log"), &journal);
    journal.wait(0, "a cluster of one", |line| line.event == "quorum_leader");
    drop(single_node);
    let peers = ["a", "b", "c"].map(|name| format!("{name}={}", free_address())).join(",");
    let args = format!("run {DEMO} --peers {peers} --node-id a --data-dir {}", data.display());
    let refused = tenure(&format!("{args} -- true")).run().expect(125);
    refused.assert_error(&["cannot start", "belongs to cluster"]);
    assert!(!refused.err.contains("stopping one of"), "{refused:?}");
}

/// Regression: two routine handovers made two of three voters exit, which took down the third.
#[test]
fn quorum_of_wrappers_survives_handovers() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let detector = OverlapDetector::new(dir.path());
    let addresses: Vec<_> = (0..3).map(|_| free_address()).collect();
    let peers: Vec<_> = ["a", "b", "c"]
        .iter()
        .zip(&addresses)
        .map(|(name, address)| format!("{name}={address}"))
        .collect();
    let start = |name: &str| {
        let extra_args = format!("{FAST_TIMINGS} --peers {} --node-id {name}", peers.join(","));
        Wrapper::spawn(dir.path(), &journal, name, DEMO, &extra_args, &detector.script(SLEEPER))
    };
    let first = start("a");
    // The first wrapper reports what it is waiting for.
    let expected_message = "2 of its 3 peers must run, and all 3 the first time";
    assert!(first.wait_for("unanswered").text("store").contains(expected_message));
    let mut all = vec![first, start("b"), start("c")];
    let is_start = |line: &crate::support::journal::Entry| line.text("text") == "runs";
    let mut leader = journal.wait(0, "first start", is_start).pid;
    for round in 1..=4 {
        let from = journal.position();
        let url = format!("tenure://{}", addresses.join(","));
        tenure(&format!("resign {DEMO}")).url(&url).ok();
        let next = journal.wait(from, &format!("start after hand-over {round}"), is_start).pid;
        assert_ne!(next, leader);
        leader = next;
        for wrapper in &mut all {
            assert!(wrapper.process.is_running(), "a voter exited: {}", wrapper.process.stderr());
        }
    }
    detector.assert_sequential(5);
    // Left alone, the last wrapper loses its tenure or queue position, and reports why it is
    // waiting.
    let from = journal.position();
    for wrapper in &all[1..] {
        wrapper.process.request_stop(Signal::TERM);
    }
    let last = all.swap_remove(0);
    drop(all);
    last.wait_from(from, "unanswered");
    last.process.request_stop(Signal::TERM);
    drop(last);
    detector.wait_all_exited();
}

fn http_get(socket: &std::path::Path, path: &str) -> (u16, serde_json::Value) {
    let mut stream = UnixStream::connect(socket).unwrap();
    stream.write_all(format_request(&format!("GET {path}"), "").as_bytes()).unwrap();
    let response = HttpResponse::read(stream).unwrap();
    (response.status, response.json())
}

#[test]
fn listen_serves_status_over_unix_socket() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let socket = |id: &str| cluster.path().join(format!("{id}.sock"));
    let start = |id: &str| {
        let extra_args = format!("--listen unix:{}", socket(id).display());
        Wrapper::start(&cluster, id, &extra_args, SLEEPER)
    };
    let mut first = start("w1");
    first.wait_for_output("runs");
    let second = start("w2");
    second.wait_for("standby");
    let token = first.wait_for("elected").number("token");
    let codes = |id: &str| {
        ["/leader", "/standby", "/livez", "/readyz", "/nowhere"]
            .map(|path| http_get(&socket(id), path).0)
    };
    assert_eq!(codes("w1"), [200, 503, 200, 200, 404]);
    assert_eq!(codes("w2"), [503, 200, 200, 200, 404]);
    let self_status = http_get(&socket("w1"), "/v1/self").1;
    assert_eq!((&self_status["role"], &self_status["token"]), (&"leader".into(), &token.into()));
    assert_eq!(http_get(&socket("w1"), "/").1["name"], "w1");
    first.process.request_stop(Signal::TERM);
    first.process.wait();
    second.wait_for("child_started");
    assert_eq!(codes("w2"), [200, 503, 200, 200, 404]);
    second.process.request_stop(Signal::TERM);
}

#[test]
fn wrapper_notifies_service_manager() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let path = cluster.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(crate::support::TIMEOUT)).unwrap();
    let run = cluster.tenure(&format!("run {DEMO} {FAST_TIMINGS} -- true"));
    run.env("NOTIFY_SOCKET", &path).ok();
    let mut received = String::new();
    let mut bytes = [0; 1000];
    while !received.contains("STOPPING=1") {
        let length = manager.recv(&mut bytes).unwrap();
        received.push_str(std::str::from_utf8(&bytes[..length]).unwrap());
        received.push('\n');
    }
    assert!(received.starts_with("READY=1\n"), "{received}");
    assert!(received.contains(&format!("STATUS=leader of {DEMO}")), "{received}");
}

/// Regression: `systemctl start` succeeded, and the service then failed again and again.
#[test]
fn wrapper_is_not_ready_with_a_bad_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    let certs = dir.path().display();
    for name in ["ca.crt", "tls.crt", "tls.key"] {
        std::fs::write(dir.path().join(name), "damaged").unwrap();
    }
    let run = tenure(&format!("run {DEMO} --certs {certs} -- true"));
    let run = run.url(&format!("tenure://{}", free_address()));
    run.env("NOTIFY_SOCKET", &path).run().expect(125);
    manager.set_nonblocking(true).unwrap();
    let mut bytes = [0; 1000];
    while let Ok(length) = manager.recv(&mut bytes) {
        assert!(!bytes[..length].starts_with(b"READY=1"));
    }
}
