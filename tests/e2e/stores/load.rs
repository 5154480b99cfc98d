//! Many leaders and locks at one agent: what they cost, and that none takes another's lease.

mod giving_up;
mod observers;
mod slots;
mod waiters;

use std::{
    fs,
    io::{BufRead, BufReader},
    net::TcpStream,
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::Value;
use tempfile::TempDir;
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe,
    proxy::Proxy,
    servers::{PgBouncer, Postgres, Redis},
};

use super::services::start_agent;
use crate::support::{
    process::Process,
    prometheus::poll_until,
    raise_nofile_limit, tenure,
    web::{HttpClient, read_head},
};

const TTL: Duration = Duration::from_secs(5);
const SLOW_COMMITS: [&str; 2] = ["commit_delay=40000", "commit_siblings=0"];
const CONNECTIONS: &str = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'tenure'";

struct Agent {
    process: Process,
    web: HttpClient,
    _dir: TempDir,
}

impl Agent {
    /// Returns once the store elects.
    fn start(url: &str) -> Self {
        raise_nofile_limit();
        tenure("lock first --ttl 5s -- true").url(url).ok();
        let dir = tempfile::tempdir().unwrap();
        let (process, web) = start_agent(url, dir.path());
        web.wait_for_status("/readyz", 200);
        Self { process, web, _dir: dir }
    }

    fn threads(&self) -> usize {
        fs::read_dir(format!("/proc/{}/task", self.process.pid())).unwrap().count()
    }
}

/// One request to lead.
struct Client {
    web: HttpClient,
    path: String,
    stream: BufReader<TcpStream>,
    token: Value,
}

impl Client {
    fn send(web: &HttpClient, name: &str, id: &str, query: &str) -> Self {
        let path = format!("/v1/elections/{name}/candidates/{id}");
        let stream = BufReader::new(web.send(&format!("PUT {path}?ttl_ms=5000&{query}"), "", ""));
        Self { web: web.clone(), path, stream, token: Value::Null }
    }

    /// Waits for the election. An error is the body of the refusal.
    fn elected(mut self) -> Result<Self, Value> {
        read_head(&mut self.stream).unwrap();
        let mut event = self.wait_for("elected");
        self.token = event["token"].take();
        if self.token.is_null() { Err(event) } else { Ok(self) }
    }

    fn wait_for(&mut self, event: &str) -> Value {
        let mut lines = (&mut self.stream)
            .lines()
            .map(|it| serde_json::from_str::<Value>(&it.unwrap()).unwrap());
        lines.find(|line| line["event"] == event || line["code"].is_string()).unwrap()
    }

    /// Whether its first tenure goes on.
    fn leads(&self) -> bool {
        self.web.post(&format!("{}/check", self.path), "").json()["token"] == self.token
    }

    fn release(&self) {
        self.release_with("");
    }

    fn release_with(&self, query: &str) {
        self.web.request(&format!("DELETE {}?token={}{query}", self.path, self.token), "", "").ok();
    }
}

fn burst(web: &HttpClient, name: &str, count: usize, query: &str) -> Vec<Client> {
    (0..count).map(|number| Client::send(web, &format!("{name}{number}"), "a", query)).collect()
}

fn leaders(web: &HttpClient, name: &str, count: usize) -> Vec<Client> {
    burst(web, name, count, "timeout_ms=30000")
        .into_iter()
        .map(|it| it.elected().unwrap())
        .collect()
}

fn stopped(leaders: &[Client]) -> Vec<usize> {
    (0..leaders.len()).filter(|index| !leaders[*index].leads()).collect()
}

fn number(server: &Postgres, query: &str) -> u32 {
    server.sql(query).unwrap().parse().unwrap()
}

fn pooler(server: &Postgres) -> PgBouncer {
    PgBouncer::start(server, &["pool_mode = transaction"]).unwrap()
}

/// How much a counter rises in a second, over a lease.
fn rate(counter: impl Fn() -> u32) -> f64 {
    let (started_at, before) = (Instant::now(), counter());
    sleep(TTL);
    f64::from(counter() - before) / started_at.elapsed().as_secs_f64()
}

#[test]
fn leaders_share_threads_commits_and_connections_on_postgres() {
    let server = Postgres::start(&[]).unwrap();
    let agent = Agent::start(&server.url());
    let leaders = leaders(&agent.web, "tenant", 200);
    wait_until("few threads", || agent.threads() <= 20);
    wait_until("few commits", || rate(|| number(&server, "SELECT txid_current()")) <= 10.0);
    wait_until("few connections", || number(&server, CONNECTIONS) <= 6);
    assert_eq!(stopped(&leaders), [0; 0]);
}

#[test]
fn leaders_standbys_and_locks_share_connections_on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let statistic = |name: &str| {
        let info = server.cli(&["INFO", "all"]).unwrap();
        let digits = info.split_once(name).unwrap().1.split(|it: char| !it.is_ascii_digit()).next();
        digits.unwrap().parse::<u32>().unwrap()
    };
    let agent = Agent::start(&server.url_for(TTL));
    let leaders = leaders(&agent.web, "tenant", 200);
    wait_until("few threads", || agent.threads() <= 20);
    wait_until("few connections", || statistic("connected_clients:") <= 6);
    wait_until("locks without a new connection", || {
        let before = statistic("total_connections_received:");
        burst(&agent.web, "order", 10, "wait_ms=0")
            .into_iter()
            .for_each(|it| it.elected().unwrap().release());
        statistic("total_connections_received:") == before + 1
    });
    let standby =
        |number| Client::send(&agent.web, &format!("tenant{number}"), "b", "timeout_ms=30000");
    let standbys = Vec::from_iter((0..200).map(standby));
    wait_until("few scripts", || rate(|| statistic("cmdstat_evalsha:calls=")) <= 20.0);
    assert_eq!(stopped(&leaders), [0; 0]);
    leaders.iter().for_each(Client::release);
    for (standby, leader) in standbys.into_iter().zip(leaders) {
        assert_safe!(standby.elected().unwrap().token.as_u64() > leader.token.as_u64());
    }
}

#[test]
fn crash_stall_or_locked_row_costs_no_other_client_its_lease() {
    let server = Postgres::start(&["max_prepared_transactions=1"]).unwrap();
    let agent = Agent::start(&server.url());
    let tenants = leaders(&agent.web, "tenant", 20);
    let _stalled = Client::send(&agent.web, "stalled", "a", "checks=true").elected().unwrap();
    drop(leaders(&agent.web, "crashed", 4));
    let lock = "SELECT FROM tenure_lease WHERE election IN ('tenant0', 'tenant7') FOR UPDATE";
    server.sql(&format!("BEGIN; {lock}; PREPARE TRANSACTION 'lock'")).unwrap();
    sleep(TTL * 3 / 2);
    assert_eq!(stopped(&tenants), [0, 7]);
    assert!(agent.process.stderr().contains("keeps its row locked"));
    server.sql("ROLLBACK PREPARED 'lock'").unwrap();
    for name in ["stalled", "crashed0"] {
        tenure(&format!("lock {name} -- true")).url(&server.url()).ok();
    }
    tenure("leader tenant7 --wait").url(&server.url()).ok();
}

/// Returns the titles of the refusals.
fn assert_burst_stops_no_leader(web: &HttpClient, running: &[Client], query: &str) -> Vec<String> {
    let results = Vec::from_iter(burst(web, "order", 300, query).into_iter().map(Client::elected));
    results.iter().flatten().for_each(Client::release);
    assert!(results.iter().any(Result::is_ok));
    sleep(TTL);
    assert_eq!(stopped(running), [0; 0]);
    let refusals = results.into_iter().filter_map(Result::err);
    refusals
        .inspect(|it| assert_eq!(it["code"], "no_quorum", "{it}"))
        .map(|it| it["title"].to_string())
        .collect()
}

#[test]
fn burst_behind_a_slow_pooler_is_refused_in_part() {
    let server = Postgres::start(&SLOW_COMMITS).unwrap();
    let pooler = pooler(&server);
    let agent = Agent::start(&pooler.url());
    let running = leaders(&agent.web, "tenant", 10);
    let refusals = assert_burst_stops_no_leader(&agent.web, &running, "wait_ms=0&timeout_ms=3000");
    assert!(refusals.iter().any(|it| it.contains("overloaded")), "{refusals:?}");
}

/// Regression: a burst shared a service's connection, and delayed its renewals until it stopped.
#[test]
fn burst_on_a_slow_and_full_server() {
    let server = Postgres::start(&SLOW_COMMITS).unwrap();
    server.sql("CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app").unwrap();
    let agent = Agent::start(&server.url().replace("postgres@", "app@"));
    let running = leaders(&agent.web, "web", 1);
    server.sql("ALTER ROLE app CONNECTION LIMIT 0").unwrap();
    assert_burst_stops_no_leader(&agent.web, &running, "wait_ms=0&timeout_ms=15000");
}

#[test]
fn refused_campaigns_end_with_their_requests() {
    let server = Postgres::start(&[]).unwrap();
    let agent = Agent::start(&server.url());
    let _running = leaders(&agent.web, "tenant", 4);
    let refusal =
        "CHECK (CASE WHEN election LIKE 'order%' THEN nextval('tries') < 0 ELSE true END)";
    server.sql(&format!("CREATE SEQUENCE tries; ALTER TABLE tenure_lease ADD {refusal}")).unwrap();
    for client in burst(&agent.web, "order", 8, "wait_ms=0&timeout_ms=1500") {
        assert_eq!(client.elected().err().unwrap()["code"], "no_quorum");
    }
    wait_until("no more tries", || rate(|| number(&server, "SELECT last_value FROM tries")) < 0.1);
}

/// Regression: when the read of its record timed out, a lock became a job whose alarm never ended.
#[test]
fn unreadable_records_turn_no_lock_into_a_job_and_cost_no_job_its_result() {
    let server = Postgres::start(&["max_prepared_transactions=1"]).unwrap();
    let (url, agent) = (server.url(), Agent::start(&server.url()));
    tenure("run nightly --once-per v1 -- true").url(&url).ok();
    let lock = |name| {
        Client::send(&agent.web, name, "a", "wait_ms=0&run=true&create_job=false")
            .elected()
            .unwrap()
    };
    let early = lock("early");
    server.sql("BEGIN; LOCK tenure_lease_slots; PREPARE TRANSACTION 'lock'").unwrap();
    let mut clients = [early, lock("late"), lock("nightly")];
    clients.iter().for_each(|client| client.release_with("&result=failed"));
    clients.iter_mut().for_each(|client| drop(client.wait_for("left")));
    server.sql("ROLLBACK PREPARED 'lock'").unwrap();
    wait_until("the job's result", || tenure("jobs").url(&url).run().out.contains("failed"));
    sleep(TTL);
    let jobs = tenure("jobs").url(&url).run().out;
    assert!(!jobs.contains("early") && !jobs.contains("late"), "{jobs}");
}

/// Regression: the caller's retry found the lock held by its own first attempt, and skipped its work.
#[test]
fn late_grant_of_an_abandoned_attempt_is_not_reported_as_busy() {
    let server = Postgres::start(&[]).unwrap();
    let agent = Agent::start(&server.url());
    let attempt = |name, timeout_ms| {
        Client::send(&agent.web, name, "a", &format!("wait_ms=0&timeout_ms={timeout_ms}")).elected()
    };
    let mut first = attempt("first", 20_000).unwrap();
    first.release();
    first.wait_for("left");
    // The grant is slow, and its release fails.
    let check = "CASE WHEN election <> 'order' THEN true WHEN expires_at = 'epoch' THEN false \
        WHEN nextval('tries') = 1 THEN pg_sleep(1.5) IS NOT NULL ELSE true END";
    server
        .sql(&format!("CREATE SEQUENCE tries; ALTER TABLE tenure_lease ADD CHECK ({check})"))
        .unwrap();
    assert_eq!(attempt("order", 1000).err().unwrap()["code"], "no_quorum");
    // This sends the retry to another elector.
    let _other = attempt("other", 20_000).unwrap();
    // The retry may also get the lock, if the first attempt has left no lease in its way.
    if let Err(problem) = attempt("order", 3000) {
        assert_eq!(problem["code"], "no_quorum");
    }
}

#[test]
fn hung_database_costs_the_pooler_one_client_for_each_timeout() {
    let server = Postgres::start(&[]).unwrap();
    // Once a login has timed out, after 15 s by default, PgBouncer refuses clients at once. They then retry more
    // often, but keep no connection.
    let settings = ["pool_mode = transaction", "server_connect_timeout = 600"];
    let pooler = PgBouncer::start(&server, &settings).unwrap();
    let proxy = Proxy::start(pooler.port()).unwrap();
    let agent = Agent::start(&proxy.url(&pooler.url(), pooler.port()));
    let _running = leaders(&agent.web, "tenant", 8);
    server.freeze();
    sleep(TTL * 3);
    let per_second = rate(|| proxy.connections_and_round_trips()[0]);
    server.thaw();
    assert!(per_second <= 0.4, "{per_second}");
    poll_until("a lock", || Client::send(&agent.web, "order", "a", "wait_ms=0").elected().ok());
}

/// Regression: the request waited for the connection's timeout of 3.75 s.
#[test]
fn lock_replaces_a_silent_connection_to_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let proxy = Proxy::start(server.port()).unwrap();
    let agent = Agent::start(&proxy.url(&server.url_for(TTL), server.port()));
    let lock =
        |name| Client::send(&agent.web, name, "a", "wait_ms=0&timeout_ms=2500").elected().unwrap();
    let mut first = lock("a");
    first.release();
    first.wait_for("left");
    proxy.cut_connections(0..proxy.connection_count());
    lock("b");
}
