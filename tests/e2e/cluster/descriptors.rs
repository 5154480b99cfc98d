//! A node whose clients want more file descriptors than it has.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
    time::Duration,
};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::servers::free_port;

use crate::support::{
    process::{Process, program, program_at},
    raise_nofile_limit,
    web::HttpClient,
};

const LIMIT: usize = 128;

/// Starts a node that may open `limit` descriptors. Returns its own, HTTP and etcd addresses.
fn start_node(dir: &Path, limit: usize) -> (Process, [String; 3]) {
    let [listen, http, etcd] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port().unwrap()));
    let mut command = program_at(Path::new("prlimit"));
    command.arg(format!("--nofile={limit}")).arg(env!("CARGO_BIN_EXE_tenure"));
    command.args(["node", "--json", "--id=a"]);
    command.args(["--listen", &listen, "--http", &http, "--etcd", &etcd]);
    command.arg("--data-dir").arg(dir.join("data"));
    let node = Process::start("node", command, &dir.join("node"), &Arc::default());
    wait_until("the HTTP port", || TcpStream::connect(&http).is_ok());
    HttpClient::at(&format!("http://{http}")).wait_for_status("/readyz", 200);
    (node, [listen, http, etcd])
}

fn open_descriptors(node: &Process) -> usize {
    fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().count()
}

/// Regression: each listener had a limit of its own, and the node exited at its next log file.
#[test]
fn clients_of_all_ports_leave_descriptors_for_the_log_and_for_probes() {
    let dir = tempfile::tempdir().unwrap();
    let (node, [listen, http, etcd]) = start_node(dir.path(), LIMIT);
    let web = HttpClient::at(&format!("http://{http}"));

    let _watchers = [(); 40].map(|()| {
        let mut command = program();
        command.args(["watch", "web", "--json", "--url", &format!("tenure://{listen}")]);
        Process::start("watch", command, &dir.path().join("watch"), &Arc::default())
    });
    wait_until("a refused client", || node.stderr().contains("too many connections"));
    let _idle = [&etcd, &http].map(|port| [(); LIMIT].map(|()| TcpStream::connect(port).unwrap()));
    web.wait_for_status("/readyz", 200);
    let open = open_descriptors(&node);
    assert!(open < LIMIT - 16, "{open} descriptors are open");
}

/// Regression: concurrent requests all found room before any of them had opened its descriptors.
/// They used up the node's reserve, and the last ones got a permanent error.
#[test]
fn burst_of_candidates_is_admitted_only_as_far_as_descriptors_last() {
    const LIMIT: usize = 1024;
    raise_nofile_limit();
    let dir = tempfile::tempdir().unwrap();
    let (node, [_, http, etcd]) = start_node(dir.path(), LIMIT);
    let connect = |address: &String| TcpStream::connect(address).unwrap();
    let _idle = [(); 500].map(|()| {
        let mut client = connect(&etcd);
        // The HTTP/2 preface and an empty SETTINGS frame.
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
        client
    });
    let mut candidates = [(); 80].map(|()| connect(&http));
    wait_until("all connections", || open_descriptors(&node) > 580);

    node.signal(Signal::STOP);
    for (index, candidate) in candidates.iter_mut().enumerate() {
        let request = format!("PUT /v1/elections/e{index}/candidates/c HTTP/1.1");
        write!(candidate, "{request}\r\nHost: {http}\r\nContent-Length: 0\r\n\r\n").unwrap();
    }
    node.signal(Signal::CONT);
    let statuses = candidates.each_mut().map(|candidate| {
        let mut head = [0; 12];
        candidate.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        candidate.read_exact(&mut head).unwrap();
        String::from_utf8_lossy(&head[9..]).into_owned()
    });
    let statuses = BTreeSet::from_iter(statuses.iter().map(String::as_str));
    assert_eq!(statuses, BTreeSet::from(["200", "503"]));
    assert!(!node.stderr().contains("Too many open files"), "{}", node.stderr());

    // No reservation outlives its request.
    drop(candidates);
    let web = HttpClient::at(&format!("http://{http}"));
    wait_until("the candidates' end", || open_descriptors(&node) < 600);
    for _ in 0..40 {
        web.post("/v1/elections/job/candidates/c/runs?result=ok&duration_ms=1", "{}").ok();
    }
}
