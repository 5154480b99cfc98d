//! Many, slow or stalled HTTP subscribers do not cause a leader to lose its lease.

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::Command,
    sync::Arc,
};

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    journal::Journal,
    process::Process,
    raise_nofile_limit,
    web::{HttpClient, HttpResponse, send_raw},
};

/// The number of concurrent browsers that a node must support.
const READERS: usize = 1000;

#[test]
fn thousand_stalled_subscribers_do_not_expire_lease() {
    raise_nofile_limit();
    let cluster = ClusterSpec::new(1).with_args("--http=127.0.0.1:0").start();
    let leader = cluster.leader();
    let web = HttpClient::of(&cluster, "n1");
    let subscribe_request = "GET /v1/events?past=1 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n";
    let readers: Vec<_> = (0..READERS)
        .map(|_| {
            let mut reader = TcpStream::connect(&web.0).unwrap();
            reader.write_all(subscribe_request.as_bytes()).unwrap();
            reader
        })
        .collect();
    let mut subscriber = web.subscribe("/v1/events", "");
    for _ in 0..50 {
        web.post("/v1/elections/demo/pause", "{}").ok();
        web.post("/v1/elections/demo/resume", "{}").ok();
    }
    for _ in 0..50 {
        subscriber.wait("resumed", DEMO);
    }
    assert_eq!(cluster.leader(), leader);
    assert!(cluster.history().is_empty(), "the tenure must not be interrupted");
    for path in ["/livez", "/v1/cluster", "/metrics", "/"] {
        assert_eq!(web.get(path).status, 200, "{path}");
    }
    drop(readers);
}

fn start_node(dir: &Path, files: usize) -> (Process, HttpClient) {
    let journal = Arc::<Journal>::default();
    let mut command = Command::new("prlimit");
    command.arg(format!("--nofile={files}")).arg(env!("CARGO_BIN_EXE_tenure"));
    command.args(["node", "--json", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--data-dir"]);
    command.arg(dir.join("node"));
    let node = Process::start("n1", command, &dir.join("log"), &journal);
    let started = journal.wait(0, "the HTTP port", |line| !line.text("http").is_empty());
    let web = HttpClient::at(started.text("http"));
    web.wait_for_status("/readyz", 200);
    (node, web)
}

/// Regression: the node accepted 256 contenders whatever its limit, and ran out of files.
#[test]
fn contenders_beyond_the_limit_get_503() {
    const FILES: usize = 480;
    let dir = tempfile::tempdir().unwrap();
    let (node, web) = start_node(dir.path(), FILES);

    let mut connections = Vec::new();
    for number in 0..FILES / 6 {
        let request = format!("PUT /v1/elections/e{number}/candidates/a?ttl_ms=60000");
        let mut connection = web.send(&request, "", "");
        let mut head = [0; 12];
        connection.read_exact(&mut head).unwrap();
        let expected = if number < FILES / 12 { "HTTP/1.0 200" } else { "HTTP/1.0 503" };
        assert_eq!(String::from_utf8_lossy(&head), expected, "contender {number}");
        connections.push(connection);
    }
    // Idle connections fill the rest of the port.
    connections.extend((0..FILES / 4).map(|_| TcpStream::connect(&web.0).unwrap()));
    web.post("/v1/elections/e0/pause", "{}").ok();
    assert!(!node.stderr().contains("Too many open files"), "{}", node.stderr());
}

/// Regression: readers filled the port, and the checks of its leaders found no connection.
#[test]
fn readers_take_no_connection_from_leaders() {
    raise_nofile_limit();
    let dir = tempfile::tempdir().unwrap();
    let (_node, web) = start_node(dir.path(), 1024);
    let head = |line: &str| format!("{line} HTTP/1.1\r\nHost: 127.0.0.1\r\n");
    let path = |number| format!("/v1/elections/e{number}/candidates/a");
    let check = |number, mut connection: &TcpStream| {
        let head = head(&format!("POST {}/check", path(number)));
        connection
            .write_all(format!("{head}Content-Type: application/json\r\n\r\n").as_bytes())
            .ok()?;
        HttpResponse::read(connection).map(|response| response.status)
    };
    let connect = |request: &str| send_raw(&web.0, request).unwrap();
    let leaders: Vec<_> = (0..50)
        .map(|number| {
            let mut campaign = web.send(&format!("PUT {}?ttl_ms=60000", path(number)), "", "");
            campaign.read_exact(&mut [0; 12]).unwrap();
            let checks = connect("");
            assert_eq!(check(number, &checks), Some(200));
            (campaign, checks)
        })
        .collect();
    for (kind, request) in [
        ("event streams", head("GET /v1/events") + "\r\n"),
        ("slow requests", head("GET /v1/elections") + "Content-Length: 1\r\n\r\n"),
        ("keep-alive connections", head("GET /v1") + "\r\n"),
        ("silent connections", String::new()),
    ] {
        let _readers: Vec<_> = (0..400).map(|_| connect(&request)).collect();
        assert_eq!(check(0, &connect("")), Some(200), "a new connection beside {kind}");
        for (number, (_, checks)) in leaders.iter().enumerate() {
            assert_eq!(check(number, checks), Some(200), "leader {number} beside {kind}");
        }
    }
}
