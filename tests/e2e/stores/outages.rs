//! Commands against an external store that is slow or unresponsive, entirely or at one of its addresses.

use std::{
    fs,
    io::BufReader,
    net::{TcpListener, TcpStream},
    path::Path,
    process::Command,
    sync::Arc,
    time::Duration,
};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::{
    proxy::Proxy,
    servers::{Etcd, Postgres, Redis, ZooKeeper, free_port},
};

use crate::support::{
    journal::Journal,
    process::{Process, program, program_at},
    skip_test,
    web::{HttpClient, read_body, read_head},
    wrapper::{SLEEPER, Wrapper},
};

/// Regression: during an outage, every command reported itself ready and its store up, and named
/// the former leader.
#[test]
fn no_command_is_ready_while_its_store_is_frozen() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    let url = format!("{}?longest=2s", redis.url());
    let journal = Arc::<Journal>::default();
    let commands = [
        ("run", "run web --ttl 2s --forever --id a --http ADDRESS -- sleep 600"),
        ("campaign", "campaign web --ttl 2s --id b --json --http ADDRESS"),
        ("listen", "run web --ttl 2s --forever --id c --listen ADDRESS -- sleep 600"),
        ("agent", "agent --http ADDRESS"),
    ];
    let instances = commands.map(|(name, args)| {
        let address = format!("127.0.0.1:{}", free_port().unwrap());
        let mut command = program();
        command.args(args.replace("ADDRESS", &address).split(' ')).env("TENURE_URL", &url);
        let process = Process::start(name, command, &dir.path().join(name), &journal);
        wait_until("a port", || TcpStream::connect(&address).is_ok());
        let web = HttpClient::at(&format!("http://{address}"));
        if name == "run" {
            web.wait_for_status("/leader", 200);
        }
        (name, web, process)
    });
    let wait_for_readiness = |status, store_up| {
        std::thread::scope(|scope| {
            for (name, web, _) in &instances {
                scope.spawn(move || {
                    web.wait_for_status("/readyz", status);
                    if *name != "listen" {
                        let metrics = web.get("/metrics").text;
                        assert!(
                            metrics.contains(&format!("tenure_store_up {store_up}")),
                            "{name}: {metrics}"
                        );
                    }
                });
            }
        });
    };
    wait_for_readiness(200, 1);
    let wait_for_campaign_event = |event: &str| {
        journal.wait(0, event, |line| line.node == "campaign" && line.event == event);
    };
    wait_for_campaign_event("waiting");
    // The dashboard shows what this stream says.
    let mut agent_events = instances[3].1.subscribe("/v1/events", "");
    agent_events.wait("now", "web");
    redis.signal(Signal::STOP);
    assert_eq!(agent_events.wait("quorum_lost", "web")["view"], "unknown");
    wait_for_campaign_event("unanswered");
    wait_for_readiness(503, 0);
    for (name, web, _) in &instances[..2] {
        assert_eq!(web.get("/readyz").status, 503, "{name}");
        let election = web.get("/v1/elections/web").text;
        assert!(election.contains("unknown"), "{name}: {election}");
    }
    redis.signal(Signal::CONT);
    agent_events.wait("quorum_restored", "web");
    wait_for_readiness(200, 1);
}

/// Regression: the client library logged a warning for each attempt to reconnect.
#[test]
fn zookeeper_outage_is_logged_only_by_tenure() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = ZooKeeper::start(dir.path(), 2).unwrap();
    let journal = Arc::<Journal>::default();
    let args = format!("--forever --ttl 3s --url {}", server.url());
    let service = Wrapper::spawn(dir.path(), &journal, "a", "web", &args, SLEEPER);
    service.wait_for("elected");
    let position = journal.position();
    // Without a quorum, the other server accepts connections and closes them.
    server.kill(0);
    service.wait_from(position, "unanswered");
    server.restart(0).unwrap();
    service.wait_from(position, "elected");
    let log = service.process.stderr();
    assert!(!log.contains("zookeeper_client"), "{log}");
}

/// Regression: the agent's response said only that the store did not respond.
#[test]
fn agent_names_the_connection_limit_of_zookeeper() {
    // A candidate needs two connections, and either may be the one that is refused.
    for limit in [5, 6] {
        let error = first_error_of_agent_with_connection_limit(limit);
        assert!(error.contains("maxClientCnxns"), "{limit}: {error}");
    }
}

fn first_error_of_agent_with_connection_limit(limit: u8) -> String {
    let dir = tempfile::tempdir().unwrap();
    let settings = format!("maxClientCnxns={limit}\nmaxSessionTimeout=60000");
    let server = ZooKeeper::start_with(dir.path(), 1, &settings).unwrap();
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let mut command = program();
    command.args(["agent", "--url", &server.url(), "--http", &address]);
    let _agent = Process::start("agent", command, &dir.path().join("agent"), &Arc::default());
    wait_until("the agent's port", || TcpStream::connect(&address).is_ok());
    let web = HttpClient::at(&format!("http://{address}"));
    web.wait_for_status("/readyz", 200);
    let mut streams = Vec::new();
    for election in 0..limit {
        let request = format!("PUT /v1/elections/e{election}/candidates/a");
        let mut stream =
            BufReader::new(web.send(&request, "Content-Type: application/json\r\n", ""));
        let head = read_head(&mut stream).unwrap();
        if !head.contains(" 200 ") {
            return read_body(&mut stream, &head).unwrap();
        }
        streams.push(stream);
    }
    panic!("the server has no limit");
}

/// Runs a job against the server at `port`, using a hostname whose first address drops packets.
/// `url` builds the store's URL from a `HOST:PORT`.
pub(crate) fn assert_dead_first_address_is_skipped(
    dir: &Path,
    port: u16,
    flags: &[&str],
    url: impl Fn(&str) -> String,
) {
    // A listener with a full backlog drops further connection attempts.
    let full_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    rustix::net::listen(&full_listener, 0).unwrap();
    let address = full_listener.local_addr().unwrap();
    let _queued = TcpStream::connect(address).unwrap();
    let _proxy = Proxy::start_at(([127, 0, 0, 2], address.port()).into(), port).unwrap();
    fs::write(dir.join("hosts"), "127.0.0.1 store.test\n127.0.0.2 store.test\n").unwrap();
    let mut job = Command::new("unshare");
    job.args(["-Urm", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""]);
    job.arg(dir.join("hosts")).arg(env!("CARGO_BIN_EXE_tenure"));
    job.args(["run", "two-addresses", "--wait", "20s"]).args(flags).args(["--", "true"]);
    let output =
        job.env("TENURE_URL", url(&format!("store.test:{}", address.port()))).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn stores_are_reached_at_the_second_address_of_their_name() {
    if !Command::new("unshare").args(["-Urm", "true"]).status().is_ok_and(|status| status.success())
    {
        return skip_test("no name can be given two addresses: unshare -Urm fails");
    }
    let dir = tempfile::tempdir().unwrap();
    let server = Postgres::start(&[]).unwrap();
    let url = |host: &str| format!("postgres://postgres@{host}/postgres");
    assert_dead_first_address_is_skipped(dir.path(), server.port(), &[], url);
    let server = ZooKeeper::start(dir.path(), 1).unwrap();
    let url = |host: &str| format!("zk://{host}");
    // The test server grants no longer session.
    assert_dead_first_address_is_skipped(dir.path(), server.port(), &["--ttl", "4s"], url);
}

/// Regression: each attempt timed out during its own lookup, and discarded the result.
#[test]
fn nodes_and_clients_connect_while_a_name_server_is_down() {
    if !Command::new("unshare")
        .args(["-Urnm", "true"])
        .status()
        .is_ok_and(|status| status.success())
    {
        return skip_test("lookups cannot be delayed: unshare -Urnm fails");
    }
    let dir = tempfile::tempdir().unwrap();
    let mut script = program_at(Path::new("unshare"));
    script.args(["-Urnm", "bash", "-c", include_str!("slow_lookups.sh"), "slow_lookups"]);
    let output = script.arg(env!("CARGO_BIN_EXE_tenure")).current_dir(&dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Regression: each address got a share of the timeout, and its later response was discarded.
#[test]
fn slow_etcd_is_reached_however_many_addresses_it_has() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = Etcd::start(dir.path(), 1).unwrap();
    let proxy = Proxy::start(etcd.port()).unwrap();
    proxy.set_delay(Duration::from_millis(250));
    let address = |_| format!("127.0.0.1:{}", proxy.add_upstream(etcd.port()).unwrap());
    let url = format!("etcd://{}", [(); 12].map(address).join(","));
    let output = program().args(["ls", "--url", &url]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
