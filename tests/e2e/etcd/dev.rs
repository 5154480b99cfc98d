//! `tenure dev --etcd`, which lets users try their etcd programs against a local cluster.

use std::{process::Command, time::Instant};

use serde_json::json;
use tenure_testkit::assert_safe_eq;

use crate::support::{
    DEMO, POLL_INTERVAL, TIMEOUT,
    dev::DevCluster,
    etcd::{base64, post},
    tenure,
};

#[test]
fn etcd_clients_can_use_the_dev_cluster() {
    let first_port = tenure_testkit::servers::free_ports(3).unwrap();
    let address = |number: u16| format!("127.0.0.1:{}", first_port + number - 1);
    let dev = DevCluster::start(&format!("--nodes 3 --ttl 1s --etcd {first_port}"));
    for number in 1..=3 {
        let node = format!("n{number}");
        let line = dev.journal.wait(0, "etcd listener address", |line| {
            line.event == "etcd_started" && line.node == node
        });
        assert_eq!(line.text("url"), format!("http://{}", address(number)));
    }

    // Clients replace their configured endpoints with the advertised ones.
    let start = Instant::now();
    let mut listed = loop {
        let (_, listed) = post(&address(2), "cluster/member/list", &json!({}));
        let urls = listed["members"].as_array().into_iter().flatten();
        let urls: Vec<_> = urls.filter_map(|member| member["clientURLs"][0].as_str()).collect();
        if urls.len() == 3 {
            break urls.into_iter().map(str::to_owned).collect::<Vec<_>>();
        }
        assert!(start.elapsed() < TIMEOUT, "{listed}");
        std::thread::sleep(POLL_INTERVAL);
    };
    listed.sort_unstable();
    assert_eq!(listed, [1, 2, 3].map(|number| format!("http://{}", address(number))));

    let etcdctl = |args: &str| {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(["--endpoints", &listed.join(",")]);
        let output = command.args(args.split_whitespace()).output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
        stdout
    };
    assert_eq!(etcdctl("put plan 7"), "OK\n");
    // A key written by a client is a setting, and clients can see the native leader.
    dev.tenure("config get plan").run().assert_value("7");
    let leader = post(&address(3), "election/leader", &json!({ "name": base64(DEMO) })).1;
    assert_eq!(leader["kv"]["key"], base64(&format!("{DEMO}/{}", dev.leader().0)), "{leader}");

    // Clients keep working when a node dies, and it restarts on the same port.
    dev.record_kill("n1");
    dev.tenure("dev kill n1").ok();
    assert_safe_eq!(etcdctl("get plan --print-value-only"), "7\n");
    dev.tenure("dev restart n1").ok();
    let found = post(&address(1), "kv/range", &json!({ "key": base64("plan") })).1;
    assert_eq!(found["kvs"][0]["value"], base64("7"), "{found}");

    // Errors: a port in use, and `--etcd` for a cluster that is already running.
    let other = tempfile::tempdir().unwrap();
    let second = format!("dev --nodes 1 --dir {} --etcd {first_port}", other.path().display());
    tenure(&second).run().expect(4).assert_error(&["n1", &address(1), "another one with --etcd"]);
    dev.tenure("dev --etcd 2379 status")
        .run()
        .expect(2)
        .assert_error(&["--etcd", "tenure dev --dir"]);
}
