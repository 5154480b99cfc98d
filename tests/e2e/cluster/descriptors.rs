//! A node whose clients want more file descriptors than it has.

use std::{fs, net::TcpStream, path::Path, sync::Arc};

use tenure_testkit::servers::free_port;

use crate::{
    stores::kubernetes::poll_condition,
    support::{
        process::{Process, program, program_at},
        web::HttpClient,
    },
};

const LIMIT: usize = 128;

/// Regression: each listener had a limit of its own, and the node exited at its next log file.
#[test]
fn clients_of_all_ports_leave_descriptors_for_the_log_and_for_probes() {
    let dir = tempfile::tempdir().unwrap();
    let [listen, http, etcd] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port().unwrap()));
    let start =
        |name, command| Process::start(name, command, &dir.path().join(name), &Arc::default());
    let mut command = program_at(Path::new("prlimit"));
    command.args([
        &format!("--nofile={LIMIT}"),
        env!("CARGO_BIN_EXE_tenure"),
        "node",
        "--json",
        "--id=a",
    ]);
    command.args(["--listen", &listen, "--http", &http, "--etcd", &etcd]);
    command.arg("--data-dir").arg(dir.path().join("data"));
    let node = start("node", command);
    poll_condition("the HTTP port", || TcpStream::connect(&http).is_ok());
    let web = HttpClient::at(&format!("http://{http}"));
    web.wait_for_status("/readyz", 200);

    let _watchers = [(); 40].map(|()| {
        let mut command = program();
        command.args(["watch", "web", "--json", "--url", &format!("tenure://{listen}")]);
        start("watch", command)
    });
    poll_condition("a refused client", || node.stderr().contains("too many connections"));
    let _idle = [&etcd, &http].map(|port| [(); LIMIT].map(|()| TcpStream::connect(port).unwrap()));
    web.wait_for_status("/readyz", 200);
    let open = fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().count();
    assert!(open < LIMIT - 16, "{open} descriptors are open");
}
