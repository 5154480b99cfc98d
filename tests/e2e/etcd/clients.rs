//! Unmodified etcd clients must get the same results from our listener as from a real etcd.

use std::{
    path::Path,
    process::{Command, Output, Stdio},
    thread,
};

use tenure_test_support::assert_safe;

use crate::support::{
    cluster::ClusterSpec,
    etcd::{Etcd, etcd_addr},
};

/// What the clients print if two of them have held one lock.
const SHARED_LOCKS: [&str; 3] = [r#""lock" "both""#, "lock True True True", "rust lock False"];

/// A program's stdout, with server-specific addresses and IDs masked.
fn normalized_stdout(output: &Output, address: &str) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    // These locks have leases of at least 20 s, which no stall outlasts.
    let has_two_holders = |line: &str| SHARED_LOCKS.iter().any(|start| line.starts_with(start));
    assert_safe!(!text.lines().any(has_two_holders), "two held a lock: {text}");
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    let mut normalized = text.replace(address, "ADDRESS");
    // Lease and member IDs are long hexadecimal strings.
    let is_id = |word: &str| word.len() >= 6 && word.chars().all(|c| c.is_ascii_hexdigit());
    let ids: Vec<String> = normalized
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| is_id(word))
        .map(str::to_owned)
        .collect();
    for word in ids {
        normalized = normalized.replace(&word, "ID");
    }
    normalized
}

fn etcdctl(address: &str, script: &str) -> Output {
    let mut shell = Command::new("bash");
    shell.args(["-euo", "pipefail", "-c", script]).env("ETCDCTL_API", "3");
    shell.env("ETCDCTL_ENDPOINTS", address).env("ETCDCTL_DIAL_TIMEOUT", "10s");
    shell.stdin(Stdio::null()).output().unwrap()
}

/// Covers the non-administrative etcdctl commands.
const ETCDCTL_SCRIPT: &str = r#"
etcdctl put a 1; etcdctl put b 2; etcdctl put b 3 --prev-kv
etcdctl get a; etcdctl get a --print-value-only; etcdctl get "" --prefix --keys-only
etcdctl get a z --sort-by=KEY --order=DESCEND --limit=1
etcdctl txn <<'TXN'
value("a") = "1"
create("none") = "0"

put a 5
get a

get b

TXN
etcdctl watch --rev=1 a > watched & watcher=$!
for _ in $(seq 200); do [ "$(grep -c PUT watched)" = 2 ] && break; sleep 0.05; done
kill $watcher; cat watched
lease=$(etcdctl lease grant 100 | cut -d ' ' -f 2)
etcdctl put leased 1 --lease="$lease"
etcdctl lease timetolive "$lease" --keys | sed 's/remaining([0-9]*s)/remaining/'
etcdctl lease keep-alive --once "$lease"
etcdctl lease list | tail -n 1
etcdctl lease revoke "$lease"; etcdctl get leased
etcdctl lock mutex echo in the lock
etcdctl elect jobs me > elected & candidate=$!
for _ in $(seq 200); do grep -q me elected && break; sleep 0.05; done
etcdctl elect -l jobs > leader & observer=$!
for _ in $(seq 200); do grep -q me leader && break; sleep 0.05; done
tail -n 1 leader; kill $observer; kill -INT $candidate; wait $candidate || true
etcdctl del a; etcdctl del "" --prefix
etcdctl member list | cut -d , -f 2,3,5,6
etcdctl endpoint health 2>&1 | sed 's/took = .*//'
etcdctl endpoint status | cut -d , -f 1,5,6
"#;

#[test]
fn clients_in_five_languages_see_no_difference() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let etcds = [Etcd::start(cluster.path()), Etcd::start_v3_7(cluster.path())];
    let ours = etcd_addr(&cluster, "n1");
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let run = |address: &str, name: &str| {
        let dir = cluster.path().join(name);
        std::fs::create_dir(&dir).unwrap();
        let script = format!("cd {}\n{ETCDCTL_SCRIPT}", dir.display());
        let mut python = Command::new("/usr/bin/python3");
        python.arg(root.join("../../tests/e2e/clients/etcd_clients.py"));
        python.env("PYTHONPATH", root.join("../../target/patroni"));
        // This client's generated code is older than the protobuf library that it runs with.
        python.env("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python");
        let mut node = Command::new("node");
        node.arg(root.join("../../tests/e2e/clients/etcd_clients.js"));
        node.env("NODE_PATH", root.join("../../target/node/node_modules"));
        let go = Command::new(root.join("../../target/go/etcd_clients"));
        let programs = [python, node, go]
            .map(|mut program| program.arg(address).stdin(Stdio::null()).output().unwrap());
        let [python, node, go] = &programs;
        [&etcdctl(address, &script), python, node, go]
            .map(|output| normalized_stdout(output, address))
    };
    // The clients mostly wait, so run against the three servers in parallel.
    let [ours, etcd_3_4, etcd_3_7] = thread::scope(|scope| {
        let run = &run;
        [(&ours, "ours"), (&etcds[0].address, "3.4"), (&etcds[1].address, "3.7")]
            .map(|(address, name)| scope.spawn(move || run(address, name)))
            .map(|handle| handle.join().unwrap())
    });
    for (ours, theirs) in ours.iter().zip(etcd_3_4).chain(ours.iter().zip(etcd_3_7)) {
        // The testkit numbers etcd's members from zero.
        assert_eq!(*ours, theirs.replace("started, n0,", "started, n1,"));
    }
}
