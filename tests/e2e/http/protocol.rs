//! The client protocol in `internals/client-protocol.md`. A "port" is a node's or agent's HTTP listener.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_quorum::transport::this_host;
use tenure_testkit::{assert_safe, assert_safe_eq, servers::Redis};

use crate::support::{
    Cluster,
    cluster::ClusterSpec,
    journal::Journal,
    ports::free_address,
    process::{Process, program},
    prometheus::poll_until,
    web::HttpClient,
};

const PATH: &str = "/v1/elections/jobs/candidates";
/// A lease that outlasts every test, so a successor is never elected because of expiry.
const LONG_LEASE: &str = "checks=true&ttl_ms=600000";

/// The capabilities that a port has with every store.
const CAPABILITIES: [&str; 15] = [
    "candidates",
    "pid",
    "hang_ms",
    "wait_ms",
    "slot",
    "grant",
    "port",
    "timeout_ms",
    "result",
    "slot_since",
    "jobs",
    "service",
    "crashed",
    "lock",
    "died",
];

/// A candidate whose connection belongs to this process.
struct Client {
    web: HttpClient,
    id: &'static str,
    lines: BufReader<TcpStream>,
    /// The first line of the response.
    terms: Value,
}

impl Client {
    #[track_caller]
    fn contend(web: &HttpClient, id: &'static str, query: &str) -> Self {
        Self::attempt(web, id, query).unwrap_or_else(|problem| panic!("{id}?{query}: {problem}"))
    }

    /// On failure, returns the error code from the response.
    fn attempt(web: &HttpClient, id: &'static str, query: &str) -> Result<Self, String> {
        let mut lines = BufReader::new(web.send(&format!("PUT {PATH}/{id}?{query}"), "", ""));
        let mut line = String::new();
        while !line.starts_with('{') {
            line.clear();
            assert!(lines.read_line(&mut line).unwrap() > 0, "{id}?{query}: no response");
        }
        let terms: Value = serde_json::from_str(&line).unwrap();
        match terms["code"].as_str() {
            Some(code) => Err(code.to_owned()),
            None => Ok(Self { web: web.clone(), id, lines, terms }),
        }
    }

    /// Resumes a tenure, retrying until the port has a quorum.
    fn resume(web: &HttpClient, id: &'static str, key: &str) -> Result<Self, String> {
        poll_until("a response from a quorum", || {
            let response = Self::attempt(web, id, &format!("checks=true&resume={key}"));
            let is_retryable =
                |code: &String| ["no_quorum", "unreachable"].contains(&code.as_str());
            (!response.as_ref().is_err_and(is_retryable)).then_some(response)
        })
    }

    #[track_caller]
    fn wait_for_event(&mut self, event: &str) -> Value {
        for line in self.lines.by_ref().lines() {
            let line: Value = serde_json::from_str(&line.unwrap()).unwrap();
            if line["event"] == event {
                return line;
            }
        }
        panic!("{} never received {event}", self.id)
    }

    #[track_caller]
    fn check(&self) -> Value {
        self.web.post(&format!("{PATH}/{}/check", self.id), "").ok()
    }

    /// Waits until elected, and returns the token and resume key.
    #[track_caller]
    fn wait_until_elected(&mut self) -> (u64, String) {
        let token = self.wait_for_event("elected")["token"].as_u64().unwrap();
        let lease = self.check();
        assert_eq!(lease["token"], token, "{lease}");
        (token, lease["resume"].as_str().unwrap_or_default().to_owned())
    }

    #[track_caller]
    fn release(mut self, token: u64) {
        self.web.request(&format!("DELETE {PATH}/{}?token={token}", self.id), "", "").ok();
        self.wait_for_event("left");
    }
}

/// The error code of an attempt that must not get the tenure or slot.
#[track_caller]
fn rejection(attempt: Result<Client, String>) -> String {
    assert_safe!(attempt.is_err(), "the attempt was granted");
    attempt.err().unwrap()
}

fn cluster(nodes: usize) -> Cluster {
    let cluster =
        ClusterSpec::new(nodes).without_candidates().with_args("--voters=3 --http=127.0.0.1:0");
    let cluster = cluster.start();
    for name in cluster.names() {
        HttpClient::of(&cluster, &name).wait_for_status("/readyz", 200);
    }
    cluster
}

fn leader(web: &HttpClient) -> Value {
    web.get("/v1/elections/jobs?confirm=1").ok()["leader"]["token"].clone()
}

fn own_pid() -> String {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let started = stat.rsplit_once(')').unwrap().1.split_whitespace().nth(19).unwrap();
    let tenure_quorum::wire::HostIdentity { boot, pid_namespace, pid } = this_host();
    format!("pid={pid}&pid_started={started}&pid_host={boot}.pid:%5B{pid_namespace}%5D")
}

#[test]
fn pid_and_hang_ms_apply_only_to_process_holding_connection() {
    let cluster = cluster(1);
    let web = HttpClient::of(&cluster, "n1");
    assert_eq!(
        web.get("/v1").ok()["can"],
        json!([&CAPABILITIES[..], &["resume", "late_result", "release"]].concat())
    );
    let pid = std::process::id();
    let parent = std::os::unix::process::parent_id();
    for (id, claim, ends, hang) in [
        ("a", own_pid(), "process", 900_000),
        ("b", format!("pid={pid}&pid_started=1"), "lease", 600_000),
        ("c", format!("pid={parent}"), "lease", 600_000),
        ("f", own_pid().replace("pid_host=", "pid_host=x"), "lease", 600_000),
        ("d", String::from("pid=-1"), "lease", 600_000),
        ("e", format!("ends=lease&{}", own_pid()), "lease", 600_000),
    ] {
        let terms =
            Client::contend(&web, id, &format!("{LONG_LEASE}&hang_ms=900000&{claim}")).terms;
        assert_eq!((&terms["ends"], &terms["hang_ms"]), (&json!(ends), &json!(hang)), "{claim}");
    }
    for wrong in ["hang_ms=1", "resumable=true", "checks=true&resume=1", "slot=", "wait_ms=-1"] {
        assert_eq!(Client::attempt(&web, "x", wrong).err().unwrap(), "bad_request", "{wrong}");
    }
}

/// Regression: the port responded before the body had arrived, and closed the connection without
/// announcing it.
#[test]
fn delayed_request_body_keeps_connection_open() {
    let cluster = cluster(1);
    let web = HttpClient::of(&cluster, "n1");
    let _client = Client::contend(&web, "a", LONG_LEASE);
    let mut connection = BufReader::new(TcpStream::connect(&web.0).unwrap());
    let check = format!("POST {PATH}/a/check");
    for request in [&check, &format!("DELETE {PATH}/b"), "GET /v1", &check] {
        let head =
            "HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: 2";
        connection.get_mut().write_all(format!("{request} {head}\r\n\r\n").as_bytes()).unwrap();
        // The port is single-threaded, so it has read the headers by the time it responds to this.
        web.get("/v1").ok();
        connection.get_mut().write_all(b"{}").unwrap();
        let mut lines = connection.by_ref().lines().map(Result::unwrap);
        assert!(lines.any(|line| line.starts_with('{')), "{request}");
    }
}

#[test]
fn killed_resumable_leader_is_replaced_before_lease_expiry() {
    let cluster = cluster(1);
    let journal = Arc::new(Journal::default());
    let web = HttpClient::of(&cluster, "n1");
    let mut curl = Command::new("sh");
    curl.args(["-c", "exec curl -sN -X PUT \"$0&pid=$$\""]);
    curl.arg(web.url(&format!("{PATH}/a?{LONG_LEASE}&resumable=true")));
    let mut first = Process::start("a", curl, &cluster.path().join("curl.log"), &journal);
    journal.wait(0, "its tenure", |line| line.event == "elected");
    let key = web.post(&format!("{PATH}/a/check"), "").ok()["resume"].clone();
    let mut next = Client::contend(&web, "b", LONG_LEASE);
    first.kill();
    next.wait_until_elected();
    assert_eq!(rejection(Client::resume(&web, "c", key.as_str().unwrap())), "tenure_over");
}

#[test]
fn a_busy_process_keeps_its_token_and_a_hung_one_does_not() {
    let cluster = cluster(1);
    let web = HttpClient::of(&cluster, "n1");
    let query = format!("checks=true&resumable=true&ttl_ms=3000&hang_ms=12000&{}", own_pid());
    let mut busy = Client::contend(&web, "a", &query);
    let (token, _) = busy.wait_until_elected();
    let mut next = Client::contend(&web, "b", LONG_LEASE);
    // A `renewed` event arrives every quarter of the TTL.
    (0..6).for_each(|_| drop(busy.wait_for_event("renewed")));
    let checked_at = Instant::now();
    assert_eq!(busy.check()["token"], token);
    next.wait_until_elected();
    assert!(checked_at.elapsed() > Duration::from_secs(9), "{:?}", checked_at.elapsed());
}

#[test]
fn single_attempt_reports_not_elected_and_slot_is_taken_once() {
    let cluster = cluster(1);
    let web = HttpClient::of(&cluster, "n1");
    let attempt = |id, query: &str| Client::attempt(&web, id, &format!("{LONG_LEASE}&{query}"));
    let mut first = attempt("a", "slot=2026-12-25T10").unwrap();
    let (token, _) = first.wait_until_elected();
    for (id, query) in
        [("b", "wait_ms=0"), ("b", "wait_ms=50"), ("b", "slot=x"), ("a", "wait_ms=0")]
    {
        assert_eq!(rejection(attempt(id, query)), "not_elected", "{id} {query}");
    }
    assert_eq!(web.get("/v1/elections/jobs").ok()["candidates"], 1);
    first.release(token);
    for slot in ["slot=2026-12-25T10", "slot=2026-12-25T09", "slot=2027&slot_since=2026-12-25T10"] {
        assert_eq!(rejection(attempt("b", slot)), "slot_taken", "{slot}");
    }
    let mut second = attempt("b", "slot=2026-12-25T12&slot_since=2026-12-25T11").unwrap();
    let (token, _) = second.wait_until_elected();
    std::thread::scope(|scope| {
        // Regression: a candidate that had left was elected later, and consumed its slot.
        let leaving = scope.spawn(|| attempt("c", "wait_ms=600000&slot=z").err().unwrap());
        poll_until("c", || (web.get("/v1/elections/jobs").ok()["candidates"] == 2).then_some(()));
        web.request(&format!("DELETE {PATH}/c"), "", "").ok();
        assert_eq!(leaving.join().unwrap(), "not_elected");
        let waiting = scope.spawn(|| attempt("c", "wait_ms=600000").unwrap().wait_until_elected());
        poll_until("c", || (web.get("/v1/elections/jobs").ok()["candidates"] == 2).then_some(()));
        second.release(token);
        assert_safe!(waiting.join().unwrap().0 > token);
    });
}

#[test]
fn tenure_resumes_on_voter_and_relay_and_ends_on_client_release() {
    let mut cluster = cluster(3);
    cluster.add_node("n4");
    cluster.start_node("n4");
    let query = format!("{LONG_LEASE}&resumable=true");
    let mut client = Client::contend(&HttpClient::of(&cluster, "n1"), "a", &query);
    let tenure = client.wait_until_elected();
    // The client's node dies. The client moves to a voter and to a relay, reconnects to the same
    // port, and then leaves a port that keeps running.
    cluster.kill("n1");
    let mut stale = Vec::new();
    for name in ["n2", "n4", "n4", "n3"] {
        let moved = Client::resume(&HttpClient::of(&cluster, name), "a", &tenure.1).unwrap();
        stale.push(std::mem::replace(&mut client, moved));
        assert_eq!(client.wait_until_elected(), tenure, "{name}");
    }
    let mut next = Client::contend(&HttpClient::of(&cluster, "n2"), "b", LONG_LEASE);
    // Every port is notified of an eviction, but only the client may confirm it.
    client.web.post("/v1/elections/jobs/evict", "{}").ok();
    for port in [0, 3] {
        let port = if port == 0 { &mut client } else { &mut stale[port] };
        assert_eq!(port.wait_for_event("lost")["reason"], "evicted");
    }
    assert_eq!(Client::resume(&next.web, "a", &tenure.1).err().unwrap(), "tenure_over");
    drop(stale);
    assert_safe_eq!(next.check()["leads"], false);
    assert_eq!(leader(&client.web), tenure.0);
    client.release(tenure.0);
    assert_safe!(next.wait_until_elected().0 > tenure.0);
}

/// Regression: a port promised the lease duration from a corrupted key, and a `DELETE` without a
/// token released a tenure that the port was about to resume.
#[test]
fn port_validates_resume_key_and_release_token() {
    let mut cluster = cluster(3);
    let first_port = HttpClient::of(&cluster, "n1");
    let other = HttpClient::of(&cluster, "n2");
    let mut first = Client::contend(&first_port, "a", &format!("{LONG_LEASE}&resumable=true"));
    let (token, key) = first.wait_until_elected();
    assert_eq!(Client::resume(&other, "a", &format!("{key}0")).err().unwrap(), "bad_request");
    for name in ["n1", "n3"] {
        cluster.pause(name);
    }
    let waiting = other.send(&format!("PUT {PATH}/a?checks=true&resume={key}"), "", "");
    let response = poll_until("a candidate", || {
        Some(other.request(&format!("DELETE {PATH}/a"), "", "")).filter(|page| page.status != 404)
    });
    assert_eq!(response.problem(409), "token_changed");
    drop(waiting);
    for name in ["n1", "n3"] {
        cluster.resume(name);
    }
    assert_eq!(Client::resume(&other, "a", &key).unwrap().wait_until_elected().0, token);
}

/// The first port must not release the tenure when the last deadline that it promised passes.
#[test]
fn previous_port_does_not_end_tenure_and_abandoned_tenure_expires() {
    let cluster = cluster(3);
    let first_port = HttpClient::of(&cluster, "n1");
    let other = HttpClient::of(&cluster, "n2");
    let mut first = Client::contend(&first_port, "a", "checks=true&resumable=true&ttl_ms=4000");
    let (token, key) = first.wait_until_elected();
    let mut next = Client::contend(&other, "b", LONG_LEASE);
    let mut moved = Client::resume(&other, "a", &key).unwrap();
    let mut promised = Instant::now();
    // Meanwhile the first port drops its idle client, and the deadline that it promised passes.
    for _ in 0..7 {
        moved.wait_for_event("renewed");
        let checked_at = Instant::now();
        let lease = moved.check();
        assert_eq!(lease["token"], token, "{lease}");
        promised = checked_at + Duration::from_millis(lease["valid_ms"].as_u64().unwrap());
    }
    let mut rest = String::new();
    first.lines.read_to_string(&mut rest).unwrap();
    assert!(!rest.contains("left"), "{rest}");
    drop(moved);
    next.wait_until_elected();
    assert_safe!(Instant::now() >= promised);
    assert_eq!(rejection(Client::resume(&first_port, "a", &key)), "tenure_over");
}

/// Regression: for one TTL after each restart, former standbys kept their ids reserved and could be
/// elected although they were gone.
#[test]
fn stopping_port_withdraws_its_waiting_candidates() {
    let mut cluster = cluster(3);
    let (mut agent, at_agent) = agent(&cluster.url(), cluster.path());
    at_agent.wait_for_status("/readyz", 200);
    let first_port = HttpClient::of(&cluster, "n1");
    let other = HttpClient::of(&cluster, "n2");
    let mut leader = Client::contend(&first_port, "a", &format!("{LONG_LEASE}&resumable=true"));
    let (token, key) = leader.wait_until_elected();
    let _waiting = [
        Client::contend(&first_port, "b", LONG_LEASE),
        Client::contend(&at_agent, "c", LONG_LEASE),
    ];
    agent.request_stop(Signal::TERM);
    assert_eq!(agent.exit_code(), 0);
    cluster.terminate("n1", Signal::TERM);
    let mut leader = Client::resume(&other, "a", &key).unwrap();
    assert_eq!(leader.wait_until_elected().0, token);
    let [mut next, _last] = ["c", "b"].map(|id| Client::contend(&other, id, LONG_LEASE));
    leader.release(token);
    next.wait_until_elected();
}

#[test]
fn first_line_grants_a_single_attempt_and_other_ports_redirect_its_requests() {
    let cluster = cluster(3);
    let holder = HttpClient::of(&cluster, "n1");
    let other = HttpClient::of(&cluster, "n2");
    let query = format!("{LONG_LEASE}&grant=true&resumable=true&slot=1");
    let sent = Instant::now();
    let mut client = Client::contend(&holder, "a", &query);
    let first = client.terms.clone();
    let (token, key) = client.wait_until_elected();
    assert_eq!(first["token"], token);
    assert_eq!(first["resume"], key);
    let valid = Duration::from_millis(first["valid_ms"].as_u64().unwrap());
    assert!(valid > Duration::from_secs(500) && valid < Duration::from_secs(600) + sent.elapsed());
    let waiting = Client::contend(&other, "b", &format!("{LONG_LEASE}&grant=true"));
    assert_safe_eq!(waiting.terms["valid_ms"], Value::Null);

    // The other port must not apply the request to a candidate of its own either.
    let port = first["port"].as_str().unwrap();
    for id in ["a", "b"] {
        let check = other.post(&format!("{PATH}/{id}/check?port={port}"), "");
        assert_eq!(check.problem(421), "wrong_port");
        assert!(check.head.contains("connection: close"), "{check:?}");
        let release = other.request(&format!("DELETE {PATH}/{id}?port={port}"), "", "");
        assert_eq!(release.problem(421), "wrong_port");
    }
    assert_safe_eq!(waiting.check()["leads"], false);
    assert_eq!(holder.post(&format!("{PATH}/a/check?port={port}"), "").ok()["token"], token);
    let release = format!("DELETE {PATH}/a?token={token}&port={port}");
    assert_eq!(
        holder.request(&format!("{release}&result=maybe"), "", "").problem(400),
        "bad_request"
    );
    holder.request(&format!("{release}&result=ok"), "", "").ok();
    client.wait_for_event("left");
}

#[test]
fn port_without_quorum_rejects_early_and_releases_its_waiting_candidates() {
    let mut cluster = cluster(3);
    let web = HttpClient::of(&cluster, "n1");
    let _leader = Client::contend(&web, "a", LONG_LEASE);
    let duplicate = Client::attempt(&web, "a", &format!("{LONG_LEASE}&wait_ms=0&timeout_ms=5000"));
    assert_eq!(duplicate.err().unwrap(), "duplicate");
    let mut waiting = Client::contend(&web, "b", "ttl_ms=2000&timeout_ms=5000");
    cluster.pause("n2");
    cluster.pause("n3");
    let sent = Instant::now();
    let attempt = Client::attempt(&web, "c", &format!("{LONG_LEASE}&slot=1&timeout_ms=200"));
    assert_eq!(attempt.err().unwrap(), "no_quorum");
    assert!(sent.elapsed() < Duration::from_secs(5), "it waited for the default timeout");
    waiting.wait_for_event("left");
}

#[test]
fn single_attempts_are_recorded_as_runs() {
    let cluster = cluster(3);
    // A new cluster keeps run records from the moment that it has a founding id.
    cluster.founding_id();
    let web = HttpClient::of(&cluster, "n1");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let elector = runtime.block_on(tenure::Elector::connect(&cluster.url())).unwrap();
    let last_run_becomes = |expected: &str| {
        poll_until(expected, || {
            let job = runtime.block_on(elector.job("jobs")).ok()??;
            let run = job.last_run()?;
            (format!("{} {} {}", run.slot, run.host, run.result) == expected).then_some(())
        });
    };
    let attempt = |query: &str| {
        let mut client =
            Client::contend(&web, "a", &format!("{LONG_LEASE}&resumable=true&{query}"));
        let (token, key) = client.wait_until_elected();
        (client, token, key)
    };
    let release = |mut client: Client, token: u64, query: &str| {
        client.web.request(&format!("DELETE {PATH}/a?token={token}{query}"), "", "").ok();
        client.wait_for_event("left");
    };

    // A client that does not promise a result gets no run record, since the run would count as
    // lost.
    let (client, token, _) = attempt("slot=1");
    release(client, token, "");
    assert_eq!(runtime.block_on(elector.job("jobs")).unwrap(), None);
    web.post(&format!("{PATH}/a/result?token={token}&result=ok&slot=1"), "").ok();
    last_run_becomes("1 a succeeded");

    let (client, token, _) = attempt("slot=2&run=true");
    last_run_becomes("2 a running");
    release(client, token, "");
    last_run_becomes("2 a lost");

    let (first, token, key) = attempt("slot=3&run=true");
    last_run_becomes("3 a running");
    let moved = Client::resume(&HttpClient::of(&cluster, "n2"), "a", &key).unwrap();
    drop(first);
    release(moved, token, "&result=failed&error=no+database");
    last_run_becomes("3 a failed");
}

/// The first command of the packages' READMEs.
#[test]
fn node_without_id_keeps_its_name_and_is_found_by_other_commands() {
    let home = tempfile::tempdir().unwrap();
    let tenure = |args: &[&str]| {
        let mut command = program();
        command.args(args).env("XDG_STATE_HOME", home.path());
        command
    };
    let name_file = home.path().join("tenure/node-name");
    let host = rustix::system::uname().nodename().to_str().unwrap().to_owned();
    for name in [&host, "former-host-name"] {
        let http = free_address();
        let mut node = tenure(&["node", "--json", "--listen", &free_address(), "--http", &http]);
        // Inside `tenure run`, TENURE_ID names a candidate, not a node.
        node.env("TENURE_EVENT", "start").env("TENURE_ID", "outer");
        let journal = Arc::new(Journal::default());
        let _node = Process::start(name, node, &home.path().join("log"), &journal);
        journal.wait(0, "its start", |line| line.event == "node_started");
        assert!(home.path().join("tenure/nodes").join(name).join("identity.json").exists());
        assert_eq!(fs::read_to_string(&name_file).unwrap().trim(), name);
        let web = HttpClient::at(&http);
        web.wait_for_status("/readyz", 200);
        let _client = Client::contend(&web, "a", LONG_LEASE);
        let listed = tenure(&["ls"]).output().unwrap();
        assert!(String::from_utf8_lossy(&listed.stdout).contains("jobs"), "{listed:?}");
        fs::write(&name_file, "former-host-name\n").unwrap();
    }
}

fn agent(url: &str, dir: &std::path::Path) -> (Process, HttpClient) {
    let http = free_address();
    let mut command = program();
    command.args(["agent", "--json", "--url", url, "--http", &http]);
    let journal = Arc::new(Journal::default());
    let process = Process::start("agent", command, &dir.join("agent.log"), &journal);
    journal.wait(0, "its port", |line| line.event == "agent_started");
    (process, HttpClient::at(&http))
}

#[test]
fn a_tenure_outlives_the_agent_in_front_of_a_quorum() {
    let cluster = cluster(1);
    let (mut process, web) = agent(&cluster.url(), cluster.path());
    web.wait_for_status("/readyz", 200);
    let tenure =
        Client::contend(&web, "a", &format!("{LONG_LEASE}&resumable=true")).wait_until_elected();
    process.request_stop(Signal::TERM);
    assert_eq!(process.exit_code(), 0);
    let (_process, web) = agent(&cluster.url(), cluster.path());
    assert_eq!(Client::resume(&web, "a", &tenure.1).unwrap().wait_until_elected(), tenure);
}

/// The packaged node runs as its own user and cannot inspect another program's open files.
#[test]
fn port_of_another_user_watches_only_fully_identified_process() {
    if !rustix::process::geteuid().is_root() {
        return crate::support::skip_test("only root can be another user");
    }
    // The agent's user is not the node's, and has no certificate.
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--insecure-listen").start();
    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("tenure");
    let http = free_address();
    fs::copy(env!("CARGO_BIN_EXE_tenure"), &copy).unwrap();
    fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let mut command = Command::new("setpriv");
    command.args(["--reuid=3001", "--regid=3001", "--clear-groups"]).arg(copy).current_dir("/");
    let url = format!("tenure://{}", cluster.address("n1"));
    command.args(["agent", "--json", "--url", &url, "--http", &http]);
    let journal = Arc::new(Journal::default());
    let _agent = Process::start("agent", command, &dir.path().join("log"), &journal);
    journal.wait(0, "its port", |line| line.event == "agent_started");
    let web = HttpClient::at(&http);
    let full_claim = own_pid();
    web.wait_for_status("/readyz", 200);
    for (id, claim, ends) in [
        ("a", full_claim.clone(), "process"),
        ("b", full_claim.replace("pid_host=", "pid_host=x"), "lease"),
        ("c", full_claim.replace("pid_started=", "pid_started=1"), "lease"),
        ("d", full_claim.split("&pid_host").next().unwrap().to_owned(), "lease"),
    ] {
        assert_eq!(Client::contend(&web, id, &format!("{LONG_LEASE}&{claim}")).terms["ends"], ends);
    }
}

#[test]
fn agent_on_redis_elects_and_rejects_unsupported_features() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    let (_agent, web) = agent(&format!("{}?longest=5s", redis.url()), dir.path());
    web.wait_for_status("/readyz", 200);
    let expected = json!({ "store": "redis", "can": CAPABILITIES });
    let info = web.get("/v1").ok();
    assert_eq!((&info["store"], &info["can"]), (&expected["store"], &expected["can"]));
    let query = format!("checks=true&resumable=true&hang_ms=600000&{}", own_pid());
    let mut first = Client::contend(&web, "a", &query);
    let (token, key) = first.wait_until_elected();
    assert_eq!(key, "");
    let attempt = |extra_query: &str| Client::attempt(&web, "b", &format!("{query}&{extra_query}"));
    assert_eq!(attempt("resume=1-1-1-12c0").err().unwrap(), "only_leases");
    assert_eq!(attempt("slot=1").err().unwrap(), "not_elected");
    first.release(token);
    let mut second = attempt("slot=1").unwrap();
    let (later, _) = second.wait_until_elected();
    assert_safe!(later > token);
    second.release(later);
    assert_eq!(rejection(attempt("slot=1")), "slot_taken");
}

#[test]
fn agent_retries_unreachable_store_and_exits_on_unsupported_url() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let (mut process, web) = agent(&format!("redis://{address}"), dir.path());
    poll_until("the reason", || web.get("/readyz").text.contains(&address).then_some(()));
    poll_until("a warning", || process.stderr().contains("store is unavailable").then_some(()));
    assert!(process.is_running());
    for (url, expected) in [("file:///tmp", "tenure node"), ("mysql://db", "invalid store URL")] {
        let mut agent = program();
        let ended = agent.args(["agent", "--http=127.0.0.1:0", "--url", url]).output().unwrap();
        let stderr = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success() && stderr.contains(expected), "{url}: {stderr}");
    }
}
