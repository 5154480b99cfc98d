//! What the packages for other languages ask of a port: see `docs/client-protocol.md`.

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
use tenure_testkit::{assert_safe, servers::Redis};

use crate::support::{
    Cluster,
    cluster::Plan,
    journal::Journal,
    ports::free_address,
    process::{Process, program},
    prometheus::until,
    web::Web,
};

const PATH: &str = "/v1/elections/jobs/candidates";
/// A lease that no test outlasts: who leads next was not elected because it ran out.
const LONG: &str = "checks=true&ttl_ms=600000";

/// What a port offers at every store.
const CAPABILITIES: [&str; 10] = [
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
];

/// A candidate whose connection belongs to this process.
struct Client {
    web: Web,
    id: &'static str,
    lines: BufReader<TcpStream>,
    /// The first line of the port's answer.
    terms: Value,
}

impl Client {
    #[track_caller]
    fn contend(web: &Web, id: &'static str, how: &str) -> Self {
        Self::attempt(web, id, how).unwrap_or_else(|problem| panic!("{id}?{how}: {problem}"))
    }

    /// The error is the problem's code.
    fn attempt(web: &Web, id: &'static str, how: &str) -> Result<Self, String> {
        let mut lines = BufReader::new(web.send(&format!("PUT {PATH}/{id}?{how}"), "", ""));
        let mut line = String::new();
        while !line.starts_with('{') {
            line.clear();
            assert!(lines.read_line(&mut line).unwrap() > 0, "{id}?{how}: no answer");
        }
        let terms: Value = serde_json::from_str(&line).unwrap();
        match terms["code"].as_str() {
            Some(code) => Err(code.to_owned()),
            None => Ok(Self { web: web.clone(), id, lines, terms }),
        }
    }

    /// Goes on with a tenure, as soon as the port has a quorum.
    fn resume(web: &Web, id: &'static str, key: &str) -> Result<Self, String> {
        until("an answer of a quorum", || {
            let answer = Self::attempt(web, id, &format!("checks=true&resume={key}"));
            let is_open = |code: &String| ["no_quorum", "unreachable"].contains(&code.as_str());
            (!answer.as_ref().is_err_and(is_open)).then_some(answer)
        })
    }

    #[track_caller]
    fn hears(&mut self, event: &str) -> Value {
        for line in self.lines.by_ref().lines() {
            let line: Value = serde_json::from_str(&line.unwrap()).unwrap();
            if line["event"] == event {
                return line;
            }
        }
        panic!("{} never hears {event}", self.id)
    }

    #[track_caller]
    fn check(&self) -> Value {
        self.web.post(&format!("{PATH}/{}/check", self.id), "").ok()
    }

    /// Waits for its tenure, and gives its token and key.
    #[track_caller]
    fn leads(&mut self) -> (u64, String) {
        let token = self.hears("elected")["token"].as_u64().unwrap();
        let lease = self.check();
        assert_eq!(lease["token"], token, "{lease}");
        (token, lease["resume"].as_str().unwrap_or_default().to_owned())
    }

    #[track_caller]
    fn release(mut self, token: u64) {
        self.web.ask(&format!("DELETE {PATH}/{}?token={token}", self.id), "", "").ok();
        self.hears("left");
    }
}

fn cluster(nodes: usize) -> Cluster {
    let cluster = Plan::new(nodes).without_candidates().with("--voters=3 --http=127.0.0.1:0");
    let cluster = cluster.start();
    cluster.names().iter().for_each(|name| Web::of(&cluster, name).becomes("/readyz", 200));
    cluster
}

fn leader(web: &Web) -> Value {
    web.get("/v1/elections/jobs?confirm=1").ok()["leader"]["token"].clone()
}

fn own_pid() -> String {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let started = stat.rsplit_once(')').unwrap().1.split_whitespace().nth(19).unwrap();
    let tenure_quorum::wire::Host { boot, pid_namespace, pid } = this_host();
    format!("pid={pid}&pid_started={started}&pid_host={boot}.pid:%5B{pid_namespace}%5D")
}

#[test]
fn only_the_process_that_holds_the_connection_is_watched_and_may_be_busy() {
    let cluster = cluster(1);
    let web = Web::of(&cluster, "n1");
    assert_eq!(
        web.get("/v1").ok()["can"],
        json!([&CAPABILITIES[..], &["resume", "late_result"]].concat())
    );
    let (pid, parent) = (std::process::id(), std::os::unix::process::parent_id());
    for (id, claim, ends, hang) in [
        ("a", own_pid(), "process", 900_000),
        ("b", format!("pid={pid}&pid_started=1"), "lease", 600_000),
        ("c", format!("pid={parent}"), "lease", 600_000),
        ("f", own_pid().replace("pid_host=", "pid_host=x"), "lease", 600_000),
        ("d", String::from("pid=-1"), "lease", 600_000),
        ("e", format!("ends=lease&{}", own_pid()), "lease", 600_000),
    ] {
        let terms = Client::contend(&web, id, &format!("{LONG}&hang_ms=900000&{claim}")).terms;
        assert_eq!((&terms["ends"], &terms["hang_ms"]), (&json!(ends), &json!(hang)), "{claim}");
    }
    for wrong in ["hang_ms=1", "resumable=true", "checks=true&resume=1", "slot=", "wait_ms=-1"] {
        assert_eq!(Client::attempt(&web, "x", wrong).err().unwrap(), "bad_request", "{wrong}");
    }
}

/// Regression: the port answered before the body had come, and closed the connection without saying so.
#[test]
fn a_body_that_comes_after_its_head_costs_no_connection() {
    let cluster = cluster(1);
    let web = Web::of(&cluster, "n1");
    let _client = Client::contend(&web, "a", LONG);
    let mut connection = BufReader::new(TcpStream::connect(&web.0).unwrap());
    let check = format!("POST {PATH}/a/check");
    for request in [&check, &format!("DELETE {PATH}/b"), "GET /v1", &check] {
        let head =
            "HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: 2";
        connection.get_mut().write_all(format!("{request} {head}\r\n\r\n").as_bytes()).unwrap();
        // The port has one thread: it has seen the head when it answers this.
        web.get("/v1").ok();
        connection.get_mut().write_all(b"{}").unwrap();
        let mut lines = connection.by_ref().lines().map(Result::unwrap);
        assert!(lines.any(|line| line.starts_with('{')), "{request}");
    }
}

#[test]
fn a_killed_process_is_followed_without_waiting_for_its_lease_also_with_a_ticket() {
    let (cluster, heard) = (cluster(1), Arc::new(Journal::default()));
    let web = Web::of(&cluster, "n1");
    let mut curl = Command::new("sh");
    curl.args(["-c", "exec curl -sN -X PUT \"$0&pid=$$\""]);
    curl.arg(web.url(&format!("{PATH}/a?{LONG}&resumable=true")));
    let mut first = Process::start("a", curl, &cluster.path().join("curl.log"), &heard);
    heard.wait(0, "its tenure", |line| line.event == "elected");
    let key = web.post(&format!("{PATH}/a/check"), "").ok()["resume"].clone();
    let mut next = Client::contend(&web, "b", LONG);
    first.kill();
    next.leads();
    assert_eq!(Client::resume(&web, "c", key.as_str().unwrap()).err().unwrap(), "tenure_over");
}

#[test]
fn a_busy_process_keeps_its_token_and_a_hung_one_does_not() {
    let cluster = cluster(1);
    let web = Web::of(&cluster, "n1");
    let how = format!("checks=true&resumable=true&ttl_ms=3000&hang_ms=12000&{}", own_pid());
    let mut busy = Client::contend(&web, "a", &how);
    let (token, _) = busy.leads();
    let mut next = Client::contend(&web, "b", LONG);
    // Each of these lines is a quarter of the lease.
    (0..6).for_each(|_| drop(busy.hears("renewed")));
    let asked = Instant::now();
    assert_eq!(busy.check()["token"], token);
    next.leads();
    assert!(asked.elapsed() > Duration::from_secs(9), "{:?}", asked.elapsed());
}

#[test]
fn who_does_not_wait_is_told_so_and_a_slot_is_taken_once() {
    let cluster = cluster(1);
    let web = Web::of(&cluster, "n1");
    let attempt = |id, how: &str| Client::attempt(&web, id, &format!("{LONG}&{how}"));
    let mut first = attempt("a", "slot=2026-12-25T10").unwrap();
    let (token, _) = first.leads();
    for (id, how) in [("b", "wait_ms=0"), ("b", "wait_ms=50"), ("b", "slot=x"), ("a", "wait_ms=0")]
    {
        assert_eq!(attempt(id, how).err().unwrap(), "not_elected", "{id} {how}");
    }
    assert_eq!(web.get("/v1/elections/jobs").ok()["candidates"], 1);
    first.release(token);
    for slot in ["slot=2026-12-25T10", "slot=2026-12-25T09", "slot=2027&slot_since=2026-12-25T10"] {
        assert_eq!(attempt("b", slot).err().unwrap(), "slot_taken", "{slot}");
    }
    let mut second = attempt("b", "slot=2026-12-25T12&slot_since=2026-12-25T11").unwrap();
    let (token, _) = second.leads();
    std::thread::scope(|scope| {
        // Regression: a candidate that had left was elected later, and took its slot along.
        let leaves = scope.spawn(|| attempt("c", "wait_ms=600000&slot=z").err().unwrap());
        until("c", || (web.get("/v1/elections/jobs").ok()["candidates"] == 2).then_some(()));
        web.ask(&format!("DELETE {PATH}/c"), "", "").ok();
        assert_eq!(leaves.join().unwrap(), "not_elected");
        let waits = scope.spawn(|| attempt("c", "wait_ms=600000").unwrap().leads());
        until("c", || (web.get("/v1/elections/jobs").ok()["candidates"] == 2).then_some(()));
        second.release(token);
        assert_safe!(waits.join().unwrap().0 > token);
    });
}

#[test]
fn a_tenure_goes_on_at_every_kind_of_port_and_ends_by_its_clients_word() {
    let mut cluster = cluster(3);
    cluster.plan_node("n4");
    cluster.start_node("n4");
    let mut client =
        Client::contend(&Web::of(&cluster, "n1"), "a", &format!("{LONG}&resumable=true"));
    let tenure = client.leads();
    // The client's node dies; it moves to a relay, comes again to the same port, and leaves one
    // that lives on.
    cluster.kill("n1");
    let mut left = Vec::new();
    for name in ["n2", "n4", "n4", "n3"] {
        let moved = Client::resume(&Web::of(&cluster, name), "a", &tenure.1).unwrap();
        left.push(std::mem::replace(&mut client, moved));
        assert_eq!(client.leads(), tenure, "{name}");
    }
    let mut next = Client::contend(&Web::of(&cluster, "n2"), "b", LONG);
    // Every port hears of an eviction, and none but the client may confirm it.
    client.web.post("/v1/elections/jobs/evict", "{}").ok();
    for port in [0, 3] {
        let port = if port == 0 { &mut client } else { &mut left[port] };
        assert_eq!(port.hears("lost")["reason"], "evicted");
    }
    assert_eq!(
        Client::resume(&Web::of(&cluster, "n2"), "a", &tenure.1).err().unwrap(),
        "tenure_over"
    );
    drop(left);
    assert_eq!(leader(&client.web), tenure.0);
    client.release(tenure.0);
    assert!(next.leads().0 > tenure.0);
}

/// Regression: a port promised the lease that a damaged key named, and gave a tenure that it was about to resume
/// up for a `DELETE` without a token.
#[test]
fn a_port_takes_nobodys_word_for_the_tenure_that_it_resumes() {
    let mut cluster = cluster(3);
    let (one, other) = (Web::of(&cluster, "n1"), Web::of(&cluster, "n2"));
    let mut first = Client::contend(&one, "a", &format!("{LONG}&resumable=true"));
    let (token, key) = first.leads();
    assert_eq!(Client::resume(&other, "a", &format!("{key}0")).err().unwrap(), "bad_request");
    for name in ["n1", "n3"] {
        cluster.pause(name);
    }
    let waits = other.send(&format!("PUT {PATH}/a?checks=true&resume={key}"), "", "");
    let answer = until("a candidate", || {
        Some(other.ask(&format!("DELETE {PATH}/a"), "", "")).filter(|page| page.status != 404)
    });
    assert_eq!(answer.problem(409), "token_changed");
    drop(waits);
    for name in ["n1", "n3"] {
        cluster.go_on(name);
    }
    assert_eq!(Client::resume(&other, "a", &key).unwrap().leads().0, token);
}

/// The first port would release the tenure when its own last promise has passed.
#[test]
fn a_port_that_was_left_ends_no_tenure_and_an_abandoned_one_runs_out() {
    let cluster = cluster(3);
    let (one, other) = (Web::of(&cluster, "n1"), Web::of(&cluster, "n2"));
    let mut first = Client::contend(&one, "a", "checks=true&resumable=true&ttl_ms=4000");
    let (token, key) = first.leads();
    let mut next = Client::contend(&other, "b", LONG);
    let mut moved = Client::resume(&other, "a", &key).unwrap();
    let mut promised = Instant::now();
    // The first port lets its silent client go meanwhile, and its promise passes.
    for _ in 0..7 {
        moved.hears("renewed");
        let (asked, lease) = (Instant::now(), moved.check());
        assert_eq!(lease["token"], token, "{lease}");
        promised = asked + Duration::from_millis(lease["valid_ms"].as_u64().unwrap());
    }
    let mut rest = String::new();
    first.lines.read_to_string(&mut rest).unwrap();
    assert!(!rest.contains("left"), "{rest}");
    drop(moved);
    next.leads();
    assert!(Instant::now() >= promised);
    assert_eq!(Client::resume(&one, "a", &key).err().unwrap(), "tenure_over");
}

/// Regression: for a lease after each restart, those that had waited kept their ids and were elected in vain.
#[test]
fn a_port_that_is_stopped_takes_those_that_wait_out_of_the_queue() {
    let mut cluster = cluster(3);
    let (mut agent, at_agent) = agent(&cluster.url(), cluster.path());
    at_agent.becomes("/readyz", 200);
    let (one, other) = (Web::of(&cluster, "n1"), Web::of(&cluster, "n2"));
    let mut leader = Client::contend(&one, "a", &format!("{LONG}&resumable=true"));
    let (token, key) = leader.leads();
    let _waiting = [Client::contend(&one, "b", LONG), Client::contend(&at_agent, "c", LONG)];
    agent.ask_to_stop(Signal::TERM);
    assert_eq!(agent.exit_code(), 0);
    cluster.terminate("n1", Signal::TERM);
    let mut leader = Client::resume(&other, "a", &key).unwrap();
    assert_eq!(leader.leads().0, token);
    let [mut next, _last] = ["c", "b"].map(|id| Client::contend(&other, id, LONG));
    leader.release(token);
    next.leads();
}

#[test]
fn first_line_grants_a_single_attempt_and_other_ports_redirect_its_requests() {
    let cluster = cluster(3);
    let holder = Web::of(&cluster, "n1");
    let other = Web::of(&cluster, "n2");
    let query = format!("{LONG}&grant=true&resumable=true&slot=1");
    let sent = Instant::now();
    let mut client = Client::contend(&holder, "a", &query);
    let first = client.terms.clone();
    let (token, key) = client.leads();
    assert_eq!(first["token"], token);
    assert_eq!(first["resume"], key);
    let valid = Duration::from_millis(first["valid_ms"].as_u64().unwrap());
    assert!(valid > Duration::from_secs(500) && valid < Duration::from_secs(600) + sent.elapsed());
    let waiting = Client::contend(&other, "b", &format!("{LONG}&grant=true"));
    assert_eq!(waiting.terms["valid_ms"], Value::Null);

    // The other port must not apply the request to a candidate of its own either.
    let port = first["port"].as_str().unwrap();
    for id in ["a", "b"] {
        let check = other.post(&format!("{PATH}/{id}/check?port={port}"), "");
        assert_eq!(check.problem(421), "wrong_port");
        assert!(check.head.contains("connection: close"), "{check:?}");
        let release = other.ask(&format!("DELETE {PATH}/{id}?port={port}"), "", "");
        assert_eq!(release.problem(421), "wrong_port");
    }
    assert_eq!(waiting.check()["leads"], false);
    assert_eq!(holder.post(&format!("{PATH}/a/check?port={port}"), "").ok()["token"], token);
    let release = format!("DELETE {PATH}/a?token={token}&port={port}");
    assert_eq!(holder.ask(&format!("{release}&result=maybe"), "", "").problem(400), "bad_request");
    holder.ask(&format!("{release}&result=ok"), "", "").ok();
    client.hears("left");
}

#[test]
fn port_without_quorum_rejects_early_and_releases_its_waiting_candidates() {
    let mut cluster = cluster(3);
    let web = Web::of(&cluster, "n1");
    let _leader = Client::contend(&web, "a", LONG);
    let duplicate = Client::attempt(&web, "a", &format!("{LONG}&wait_ms=0&timeout_ms=5000"));
    assert_eq!(duplicate.err().unwrap(), "duplicate");
    let mut waiting = Client::contend(&web, "b", "ttl_ms=2000&timeout_ms=5000");
    cluster.pause("n2");
    cluster.pause("n3");
    let sent = Instant::now();
    let attempt = Client::attempt(&web, "c", &format!("{LONG}&slot=1&timeout_ms=200"));
    assert_eq!(attempt.err().unwrap(), "no_quorum");
    assert!(sent.elapsed() < Duration::from_secs(5), "it waited for the default timeout");
    waiting.hears("left");
}

#[test]
fn single_attempts_are_recorded_as_runs() {
    let cluster = cluster(3);
    let web = Web::of(&cluster, "n1");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let elector = runtime.block_on(tenure::Elector::connect(&cluster.url())).unwrap();
    let last_run_becomes = |expected: &str| {
        until(expected, || {
            let job = runtime.block_on(elector.job("jobs")).ok()??;
            let run = job.last_run()?;
            (format!("{} {} {}", run.slot, run.host, run.result) == expected).then_some(())
        });
    };
    let attempt = |query: &str| {
        let mut client = Client::contend(&web, "a", &format!("{LONG}&resumable=true&{query}"));
        let (token, key) = client.leads();
        (client, token, key)
    };
    let release = |mut client: Client, token: u64, query: &str| {
        client.web.ask(&format!("DELETE {PATH}/a?token={token}{query}"), "", "").ok();
        client.hears("left");
    };

    // Without a promise of a result there is no run, which would count as lost.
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
    let moved = Client::resume(&Web::of(&cluster, "n2"), "a", &key).unwrap();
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
        let web = Web::at(&http);
        web.becomes("/readyz", 200);
        let _client = Client::contend(&web, "a", LONG);
        let listed = tenure(&["ls"]).output().unwrap();
        assert!(String::from_utf8_lossy(&listed.stdout).contains("jobs"), "{listed:?}");
        fs::write(&name_file, "former-host-name\n").unwrap();
    }
}

fn agent(url: &str, dir: &std::path::Path) -> (Process, Web) {
    let (http, mut command) = (free_address(), program());
    command.args(["agent", "--json", "--url", url, "--http", &http]);
    let heard = Arc::new(Journal::default());
    let process = Process::start("agent", command, &dir.join("agent.log"), &heard);
    heard.wait(0, "its port", |line| line.event == "agent_started");
    (process, Web::at(&http))
}

#[test]
fn a_tenure_outlives_the_agent_in_front_of_a_quorum() {
    let cluster = cluster(1);
    let (mut process, web) = agent(&cluster.url(), cluster.path());
    web.becomes("/readyz", 200);
    let tenure = Client::contend(&web, "a", &format!("{LONG}&resumable=true")).leads();
    process.ask_to_stop(Signal::TERM);
    assert_eq!(process.exit_code(), 0);
    let (_process, web) = agent(&cluster.url(), cluster.path());
    assert_eq!(Client::resume(&web, "a", &tenure.1).unwrap().leads(), tenure);
}

/// The packaged node has a user of its own, and may not see which files a program has open.
#[test]
fn a_port_of_another_user_watches_the_process_that_is_named_in_full() {
    if !rustix::process::geteuid().is_root() {
        return crate::support::cannot("only root can be another user");
    }
    let (cluster, dir) = (cluster(1), tempfile::tempdir().unwrap());
    let (copy, http) = (dir.path().join("tenure"), free_address());
    fs::copy(env!("CARGO_BIN_EXE_tenure"), &copy).unwrap();
    fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let mut command = Command::new("setpriv");
    command.args(["--reuid=3001", "--regid=3001", "--clear-groups"]).arg(copy).current_dir("/");
    let url = format!("tenure://{}", cluster.address("n1"));
    command.args(["agent", "--json", "--url", &url, "--http", &http]);
    let heard = Arc::new(Journal::default());
    let _agent = Process::start("agent", command, &dir.path().join("log"), &heard);
    heard.wait(0, "its port", |line| line.event == "agent_started");
    let (web, whole) = (Web::at(&http), own_pid());
    web.becomes("/readyz", 200);
    for (id, claim, ends) in [
        ("a", whole.clone(), "process"),
        ("b", whole.replace("pid_host=", "pid_host=x"), "lease"),
        ("c", whole.replace("pid_started=", "pid_started=1"), "lease"),
        ("d", whole.split("&pid_host").next().unwrap().to_owned(), "lease"),
    ] {
        assert_eq!(Client::contend(&web, id, &format!("{LONG}&{claim}")).terms["ends"], ends);
    }
}

#[test]
fn an_agent_elects_on_redis_and_says_what_it_cannot_do() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    let (_agent, web) = agent(&format!("{}?longest=5s", redis.url()), dir.path());
    web.becomes("/readyz", 200);
    let can = json!({ "store": "redis", "can": CAPABILITIES });
    let told = web.get("/v1").ok();
    assert_eq!((&told["store"], &told["can"]), (&can["store"], &can["can"]));
    let how = format!("checks=true&resumable=true&hang_ms=600000&{}", own_pid());
    let mut first = Client::contend(&web, "a", &how);
    let (token, key) = first.leads();
    assert_eq!(key, "");
    let attempt = |more: &str| Client::attempt(&web, "b", &format!("{how}&{more}"));
    assert_eq!(attempt("resume=1-1-1-12c0").err().unwrap(), "only_leases");
    assert_eq!(attempt("slot=1").err().unwrap(), "not_elected");
    first.release(token);
    let mut second = attempt("slot=1").unwrap();
    let (later, _) = second.leads();
    assert_safe!(later > token);
    second.release(later);
    assert_eq!(attempt("slot=1").err().unwrap(), "slot_taken");
}

#[test]
fn an_agent_waits_for_its_store_and_ends_for_what_will_never_work() {
    let dir = tempfile::tempdir().unwrap();
    let away = free_address();
    let (mut process, web) = agent(&format!("redis://{away}"), dir.path());
    until("the reason", || web.get("/readyz").text.contains(&away).then_some(()));
    until("a warning", || process.stderr().contains("keeps trying").then_some(()));
    assert!(process.is_running());
    for (url, words) in [("file:///tmp", "tenure node"), ("mysql://db", "does not name a store")] {
        let mut agent = program();
        let ended = agent.args(["agent", "--http=127.0.0.1:0", "--url", url]).output().unwrap();
        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success() && said.contains(words), "{url}: {said}");
    }
}
