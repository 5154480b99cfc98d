//! A node whose output nobody reads.

use std::{
    io::{BufRead, BufReader, Write},
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Child,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::support::{
    TIMEOUT,
    etcd::post,
    ports::free_address,
    process::{program, wait_timeout},
};

struct UnreadNode {
    child: Child,
    address: String,
    etcd: String,
    output: UnixStream,
    dir: TempDir,
}

impl UnreadNode {
    /// Starts a node whose standard output and standard error are full from the start.
    fn start() -> Self {
        let (output, mut full) = UnixStream::pair().unwrap();
        output.set_read_timeout(Some(TIMEOUT)).unwrap();
        full.set_nonblocking(true).unwrap();
        while full.write(b"\n").is_ok() {}
        full.set_nonblocking(false).unwrap();
        let full = OwnedFd::from(full);
        let dir = tempfile::tempdir().unwrap();
        let (address, etcd) = (free_address(), free_address());
        let child = program()
            .args(["node", "--id=n1", "--listen", &address, "--etcd", &etcd, "--data-dir"])
            .arg(dir.path().join("n1"))
            .env("TENURE_LOG", "info,tenure_serve=debug")
            .stdout(full.try_clone().unwrap())
            .stderr(full)
            .spawn()
            .unwrap();
        let node = Self { child, address, etcd, output, dir };
        node.run("cluster status --wait 30s");
        node.run("lock first --wait 30s -- true");
        node
    }

    fn run(&self, args: &str) {
        let output = program()
            .args(args.split(' '))
            .env("TENURE_URL", format!("tenure://{}", self.address))
            .env("XDG_STATE_HOME", self.dir.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{args}: {output:?}");
    }
}

impl Drop for UnreadNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Regression: the node's own thread wrote the log, so one operator action froze it.
#[test]
fn node_with_full_output_serves_and_exits() {
    let mut node = UnreadNode::start();
    node.run("pause first");
    node.run("lock second --wait 30s -- true");
    kill_process(Pid::from_child(&node.child), Signal::TERM).unwrap();
    assert!(wait_timeout(&mut node.child, TIMEOUT).is_some());
}

#[test]
fn full_log_counts_dropped_lines_and_keeps_operator_actions() {
    let node = UnreadNode::start();
    // Each write with an unknown lease logs a line.
    let request = serde_json::json!({ "key": "YQ==", "lease": 7 });
    std::thread::scope(|scope| {
        for _ in 0..21 {
            scope.spawn(|| (0..200).for_each(|_| _ = post(&node.etcd, "kv/put", &request)));
        }
    });
    node.run("pause first");
    let mut missing = vec!["operator action", "dropped lines: standard error"];
    let mut lines = BufReader::new(&node.output).lines();
    while !missing.is_empty() {
        let line = lines.next().and_then(Result::ok).unwrap_or_else(|| panic!("no {missing:?}"));
        missing.retain(|text| !line.contains(text));
    }
}
