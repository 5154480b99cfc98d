//! `tenure fence proxy`: requests from a former leader do not reach the resource.

use std::{
    io::Write,
    path::Path,
    process::{Child, Command, Stdio},
    sync::Arc,
};

use rustix::process::{Pid, Signal, kill_process};
use tenure_testkit::{assert_safe, assert_safe_eq};

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    journal::Journal,
    ports::free_address,
    process::{Process, program},
    resource::{MockUpstream, Request, begin_put, put},
    tenure,
    web::{HttpClient, HttpResponse},
};

struct Proxy {
    process: Process,
    address: String,
}

impl Proxy {
    fn start(upstream: &str, state: &Path, extra_args: &str) -> Self {
        let mut command = Self::command(upstream);
        command.arg("--state").arg(state).args(extra_args.split_whitespace());
        Self::spawn(command, &state.with_extension("log"))
    }

    fn command(upstream: &str) -> Command {
        let mut command = program();
        command.args(["fence", "proxy", "--json", "--listen", "127.0.0.1:0"]);
        command.args(["--upstream", &format!("http://{upstream}")]);
        command
    }

    fn spawn(command: Command, log: &Path) -> Self {
        let journal = Arc::<Journal>::default();
        let process = Process::start("proxy", command, log, &journal);
        let line = journal.wait(0, "the proxy listens", |line| line.event == "listening");
        let address = line.text("listen").to_owned();
        Self { process, address }
    }
}

/// Starts a resource and a proxy in front of it, with a temporary directory for high-water marks.
fn start_fenced_resource(extra_args: &str) -> (MockUpstream, tempfile::TempDir, Proxy) {
    let resource = MockUpstream::start();
    let dir = tempfile::tempdir().unwrap();
    let proxy = Proxy::start(&resource.address, &dir.path().join("marks"), extra_args);
    (resource, dir, proxy)
}

/// Sends a write that the fence must not admit.
#[track_caller]
fn put_fenced(proxy: &Proxy, path: &str, token: u64) -> HttpResponse {
    let response = put(&proxy.address, path, token, "fenced");
    assert_safe!(response.status != 200, "token {token} was admitted");
    response
}

/// A leader's write, which a separate process performs on demand.
struct PendingWrite(Child);

impl PendingWrite {
    fn prepare(address: &str, token: u64, body: &str) -> Self {
        let (host, port) = address.split_once(':').unwrap();
        let script = format!(
            "read go; exec 3<>/dev/tcp/{host}/{port}\n\
             printf 'PUT /owner HTTP/1.1\\r\\nHost: resource\\r\\nTenure-Token: {token}\\r\\n\
             Content-Length: 3\\r\\nConnection: close\\r\\n\\r\\n{body}' >&3; cat <&3"
        );
        let mut bash = Command::new("bash");
        bash.args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(bash.spawn().unwrap())
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    fn execute(mut self) -> String {
        self.0.stdin.take().unwrap().write_all(b"go\n").unwrap();
        String::from_utf8(self.0.wait_with_output().unwrap().stdout).unwrap()
    }
}

/// A leader is paused between its last check and its write. A successor is elected and writes, then
/// the old leader resumes.
#[test]
fn paused_leader_is_rejected_by_proxy_but_overwrites_data_without_it() {
    let mut cluster = ClusterSpec::new(3).start();
    let (resource, _dir, proxy) = start_fenced_resource("");
    for (address, is_guarded) in [(&proxy.address, true), (&resource.address, false)] {
        let old = cluster.leader();
        let write = PendingWrite::prepare(address, old.token, "old");
        cluster.pause(&old.id);
        write.signal(Signal::STOP);
        let new = cluster.leader_after(old.token);
        let second = PendingWrite::prepare(address, new.token, "new").execute();
        assert!(second.starts_with("HTTP/1.1 200"), "{second}");
        cluster.resume(&old.id);
        write.signal(Signal::CONT);
        let first = write.execute();
        let last = resource.bodies("/owner").pop().unwrap();
        if is_guarded {
            assert_safe_eq!(last, "new");
            assert!(first.starts_with("HTTP/1.1 412") && first.contains("stale"), "{first}");
        } else {
            assert!(first.starts_with("HTTP/1.1 200"), "{first}");
            assert_eq!(last, "old", "expected the stale write to win without the proxy");
        }
    }
}

#[test]
fn high_water_mark_survives_proxy_crash() {
    let (resource, dir, mut proxy) = start_fenced_resource("");
    assert_eq!(put(&proxy.address, "/a", 7, "x").status, 200);
    proxy.process.kill();
    let proxy = Proxy::start(&resource.address, &dir.path().join("marks"), "");
    let stale = put_fenced(&proxy, "/a", 6);
    assert_eq!((stale.status, stale.code().as_str()), (412, "stale"));
    let problem = stale.json();
    assert_eq!((&problem["presented"], &problem["newest"]), (&6.into(), &7.into()));
    assert_eq!(problem["without_effect"], true);
    assert_eq!(put(&proxy.address, "/a", 7, "y").status, 200);
    assert_eq!(resource.bodies("/a"), ["x", "y"]);
}

#[test]
fn second_proxy_cannot_use_same_state_directory() {
    let (resource, dir, _proxy) = start_fenced_resource("");
    let mut second = program();
    second.args(["fence", "proxy", "--listen", "127.0.0.1:0"]);
    second.args(["--upstream", &format!("http://{}", resource.address), "--state"]);
    let output = second.arg(dir.path().join("marks")).output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("in use"), "{output:?}");
}

#[test]
fn request_without_exactly_one_valid_token_is_rejected() {
    let (resource, _dir, proxy) =
        start_fenced_resource("--open GET --election /a=one --election /b=two --max-body 8");
    let send =
        |line: &str, headers: &str| Request::begin(&proxy.address, line, headers, 0).response();
    for (line, headers, status, code) in [
        ("PUT /a", "", 428, "missing"),
        ("PUT /a", "Tenure-Token: x\r\n", 400, "malformed"),
        ("PUT /a", "Tenure-Token: 1\r\nTenure-Token: 2\r\n", 400, "malformed"),
        ("PUT /a", "Tenure-Token: 1\r\nTenure-Election: two\r\n", 409, "other_election"),
        ("PUT /c", "Tenure-Token: 1\r\n", 404, "unguarded"),
        ("GET /c", "", 404, "unguarded"),
        ("PUT /a/../b", "Tenure-Token: 1\r\n", 400, "ambiguous_path"),
        ("GET /a%2fb", "", 400, "ambiguous_path"),
    ] {
        let response = send(line, headers);
        assert_eq!(response.status, status, "{line} {headers}: {response:?}");
        assert_eq!(response.code(), code);
    }
    assert_eq!(put(&proxy.address, "/a", 1, "123456789").code(), "too_long");
    for (length, status) in [(65_000, 428), (65_600, 431)] {
        assert_eq!(send("PUT /a", &format!("Long: {}\r\n", "x".repeat(length))).status, status);
    }
    assert_safe_eq!(resource.handled(), []);
    // Each election has its own high-water mark, and `--open` methods need no token.
    assert_eq!(put(&proxy.address, "/a", 9, "a").status, 200);
    assert_eq!(put(&proxy.address, "/b", 1, "b").status, 200);
    assert_eq!(send("GET /a", "").status, 200);
    let stale = send("GET /a", "Tenure-Token: 8\r\n");
    assert_safe!(stale.status != 200, "a stale token was admitted");
    assert_eq!(stale.code(), "stale");
}

#[test]
fn request_and_response_are_forwarded_unchanged() {
    let (resource, _dir, proxy) = start_fenced_resource("");
    let body = "x".repeat(3_000_000);
    let headers = "Tenure-Token: 5\r\nX-Other: kept\r\nConnection: X-Hop\r\nX-Hop: 1\r\n\
                   Expect: 100-continue\r\nUpgrade: h2c\r\n";
    let mut request = Request::begin(&proxy.address, "PUT /echo?a=b%20c", headers, body.len());
    request.send(&body);
    let response = request.response();
    assert_eq!(response.status, 200);
    assert!(response.text == body && response.head.contains("x-mine: yes"), "{}", response.head);
    let head = resource.handled().remove(0).head;
    for expected in ["/echo?a=b%20c", "x-other: kept", "tenure-token: 5", "host: resource", "via:"]
    {
        assert!(head.contains(expected), "{expected} is not in {head}");
    }
    for hop in ["x-hop", "upgrade", "expect"] {
        assert!(!head.contains(hop), "{hop} is in {head}");
    }
}

#[test]
fn newer_token_waits_for_in_flight_request_and_blocks_older_tokens() {
    let (resource, _dir, proxy) = start_fenced_resource("--drain 1m --patience 1h");
    let old = begin_put(&proxy.address, "/hold/old", 1, "old");
    resource.wait_for("done /hold/old");
    let new = begin_put(&proxy.address, "/new", 2, "new");
    // Old tokens are rejected once the proxy has seen the newer token. The test cannot observe that
    // moment, so it polls.
    while put(&proxy.address, "/old", 1, "late").status == 200 && resource.bodies("/new").is_empty()
    {
    }
    assert_safe_eq!(resource.bodies("/new"), Vec::<String>::new());
    resource.release();
    assert_eq!((old.response().status, new.response().status), (200, 200));
    assert_safe_eq!(resource.handled().pop().unwrap().path, "/new");
}

#[test]
fn drain_timeout_returns_503_with_retry_after() {
    let (resource, _dir, proxy) = start_fenced_resource("--drain 1ms --patience 1h");
    let old = begin_put(&proxy.address, "/hold/old", 1, "old");
    resource.wait_for("done /hold/old");
    let busy = put_fenced(&proxy, "/new", 2);
    assert_eq!((busy.status, busy.code().as_str()), (503, "busy"));
    assert!(busy.head.contains("retry-after: 1"), "{busy:?}");
    // The sender has died, but its request is still in flight.
    drop(old);
    assert_eq!(put_fenced(&proxy, "/new", 2).code(), "busy");
    resource.release();
    while put(&proxy.address, "/new", 2, "new").status != 200 {}
    assert_eq!(put_fenced(&proxy, "/old", 1).code(), "stale");
}

#[test]
fn incomplete_request_is_aborted_by_newer_token() {
    let (resource, _dir, proxy) = start_fenced_resource("--drain 1m");
    let mut old = Request::begin(&proxy.address, "PUT /old", "Tenure-Token: 1\r\n", 10);
    old.send("half ");
    resource.wait_for("begun /old");
    assert_eq!(put(&proxy.address, "/new", 2, "new").status, 200);
    let aborted = old.response();
    assert_eq!((aborted.status, aborted.code().as_str()), (412, "overtaken"));
    resource.wait_for("broken /old");
    assert_safe_eq!(resource.bodies("/old"), Vec::<String>::new());
}

/// Regression: the request continued alongside the newer leader's, and the rest of it was applied.
#[test]
fn incomplete_request_is_aborted_even_after_early_response() {
    let (resource, _dir, proxy) = start_fenced_resource("--drain 1m");
    let mut old = Request::begin(&proxy.address, "PUT /early", "Tenure-Token: 1\r\n", 10);
    old.send("half ");
    old.expect_prefix("HTTP/1.1 200");
    assert_eq!(put(&proxy.address, "/new", 2, "new").status, 200);
    resource.wait_for("broken /early");
    assert_safe_eq!(resource.bodies("/early"), Vec::<String>::new());
}

/// Regression: the request was aborted as incomplete, and the response claimed that it had no
/// effect.
#[test]
fn request_ending_in_trailers_counts_as_complete() {
    let (resource, _dir, proxy) = start_fenced_resource("--drain 1ms --patience 1h");
    let headers = "Tenure-Token: 1\r\nTransfer-Encoding: chunked\r\n";
    let mut old = Request::begin(&proxy.address, "PUT /hold/old", headers, 0);
    old.send("3\r\nold\r\n0\r\nX-Sum: 1\r\n\r\n");
    resource.wait_for("done /hold/old");
    assert_eq!(put_fenced(&proxy, "/new", 2).code(), "busy");
    resource.release();
    while put(&proxy.address, "/new", 2, "new").status != 200 {}
    assert_eq!(resource.handled().remove(0).body, "old");
}

#[test]
fn upstream_errors_are_distinct_from_fence_rejections() {
    let (resource, dir, proxy) = start_fenced_resource("--patience 300ms");
    let disconnected = put(&proxy.address, "/leave", 1, "x");
    assert_eq!((disconnected.status, disconnected.code().as_str()), (502, "bad_upstream"));
    assert_eq!(disconnected.json()["without_effect"], false);
    let timed_out = put(&proxy.address, "/hold", 1, "x");
    assert_eq!((timed_out.status, timed_out.code().as_str()), (504, "silent"));
    // A client that stalls in the middle of the body.
    let mut partial = Request::begin(&proxy.address, "PUT /half", "Tenure-Token: 1\r\n", 10);
    partial.send("half ");
    assert_eq!(partial.response().code(), "broken");
    resource.wait_for("broken /half");
    let no_upstream = Proxy::start("127.0.0.1:1", &dir.path().join("other"), "");
    let unreachable = put(&no_upstream.address, "/", 1, "x");
    assert_eq!((unreachable.status, unreachable.code().as_str()), (502, "unreachable"));
    assert_eq!(unreachable.json()["without_effect"], true);
}

#[test]
fn follow_rejects_former_leader_before_successor_writes() {
    let mut cluster = ClusterSpec::new(3).start();
    let old = cluster.leader();
    let extra_args =
        format!("--follow --election {DEMO} --status 127.0.0.1:0 --url {}", cluster.url());
    let (resource, _dir, proxy) = start_fenced_resource(&extra_args);
    // The proxy knows the current token at startup, before any request.
    assert_eq!(put(&proxy.address, "/a", old.token - 1, "x").code(), "stale");
    assert_eq!(put(&proxy.address, "/a", old.token, "x").status, 200);
    cluster.kill(&old.id);
    let new = cluster.leader_after(old.token);
    // The proxy learns of the new leader from its watch. The new leader sends no write.
    while put(&proxy.address, "/a", old.token, "late").status == 200 {}
    let stale = put(&proxy.address, "/a", old.token, "late");
    assert_eq!(stale.json()["newest"], new.token);
    assert!(resource.bodies("/a").starts_with(&[String::from("x")]));
}

#[test]
fn status_port_serves_probes_and_metrics() {
    let status = HttpClient::at(&free_address());
    let (_resource, _dir, proxy) = start_fenced_resource(&format!("--status {}", status.0));
    assert_eq!(put(&proxy.address, "/a", 2, "x").status, 200);
    put_fenced(&proxy, "/a", 1);
    assert_eq!([status.get("/livez").status, status.get("/readyz").status], [200, 200]);
    let metrics = status.get("/metrics").text;
    for family in [
        "newest_token gauge",
        "rejections_total counter",
        "requests_total counter",
        "under_way gauge",
    ] {
        assert!(metrics.contains(&format!("# TYPE tenure_fence_{family}\n")), "{metrics}");
    }
}

/// An observing proxy must not create the directory: it would own it, and the leader's writes would
/// be denied.
#[test]
fn follow_fails_on_missing_election_directory() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("jobs");
    let args =
        "fence proxy --upstream http://127.0.0.1:1 --listen 127.0.0.1:0 --follow --election x";
    let call = tenure(args).arg("--state").arg(dir.path().join("marks"));
    call.url(&format!("file://{}", missing.display())).run().expect(2).assert_error(&["jobs"]);
    assert!(!missing.exists());
}

#[test]
fn sigterm_drains_in_flight_requests() {
    let (resource, _dir, mut proxy) = start_fenced_resource("--drain 1m");
    let in_flight = begin_put(&proxy.address, "/hold", 1, "x");
    resource.wait_for("done /hold");
    proxy.process.request_stop(Signal::TERM);
    resource.release();
    assert_eq!(in_flight.response().status, 200);
    assert_eq!(proxy.process.exit_code(), 0);
}

/// Regression: `localhost` selected another, empty state directory, which admitted any token.
#[test]
fn respelled_upstream_keeps_its_marks() {
    let resource = MockUpstream::start();
    let dir = tempfile::tempdir().unwrap();
    for (host, token, status) in [("127.0.0.1", 8, 200), ("localhost", 7, 412)] {
        let mut command = Proxy::command(&resource.address.replace("127.0.0.1", host));
        command.env("XDG_STATE_HOME", dir.path());
        let mut proxy = Proxy::spawn(command, &dir.path().join("log"));
        let response = put(&proxy.address, "/a", token, "x");
        assert_safe!(resource.bodies("/a").len() <= 1, "the stale write was accepted");
        assert_eq!(response.status, status, "{host}");
        proxy.process.kill();
    }
}

#[test]
fn busy_former_leader_cannot_keep_its_successor_out() {
    let (resource, _dir, proxy) = start_fenced_resource("--drain 1m");
    let address = &proxy.address;
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| while put(address, "/a", 1, "old").status == 200 {});
        }
        for _ in 0..20 {
            resource.wait_for("done /a");
        }
        assert_eq!(put(address, "/a", 2, "new").status, 200);
        // Check inside the scope: if the old token is still admitted, the threads never end.
        put_fenced(&proxy, "/a", 1);
    });
    assert_safe!(resource.bodies("/a").last().unwrap() == "new");
}
