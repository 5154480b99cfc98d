//! etcd clients share the same elections as native candidates, and their leases outlive the node
//! that granted them.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::json;
use tenure_testkit::{assert_safe, assert_safe_eq};

use crate::support::{
    DEMO, POLL_INTERVAL, TIMEOUT,
    cluster::ClusterSpec,
    etcd::{base64, etcd_addr, post, post_ok, post_request},
    raise_nofile_limit,
    web::{self, HttpResponse, read_chunk, read_head},
};

#[test]
fn etcd_client_and_native_candidate_exclude_each_other() {
    let mut cluster =
        ClusterSpec::new(3).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    // The node that grants the lease is also the quorum leader, so one kill removes both.
    let granting_node = cluster.raft_leader();
    let other_nodes: Vec<_> =
        cluster.names().into_iter().filter(|name| *name != granting_node).collect();
    let address = etcd_addr(&cluster, &granting_node);
    let other_address = etcd_addr(&cluster, &other_nodes[0]);
    let lease = 0x51ab_cdef;
    post_ok(&address, "lease/grant", &json!({ "TTL": 3, "ID": lease }));
    let campaign = json!({ "name": base64(DEMO), "lease": lease, "value": base64("10.0.0.7") });
    let elected = post_ok(&address, "election/campaign", &campaign)["leader"].clone();
    let leader = cluster.tenure_at(&other_nodes[0], &format!("leader {DEMO} --json")).ok().json();
    assert_eq!(leader["leader"]["id"], "51abcdef", "{leader}");
    assert_eq!(leader["leader"]["token"].to_string(), elected["rev"].as_str().unwrap());
    // A fenced write, through both APIs.
    let fenced_txn = json!({
        "compare": [{ "key": elected["key"], "target": "CREATE", "create_revision": elected["rev"] }],
        "success": [{ "request_put": { "key": base64("plan"), "value": base64("7") } }],
    });
    assert_eq!(post_ok(&other_address, "kv/txn", &fenced_txn)["succeeded"], true);
    let set = |token: u64| format!("config set plan 8 --election {DEMO} --token {token}");
    let token: u64 = elected["rev"].as_str().unwrap().parse().unwrap();
    cluster.tenure_at(&other_nodes[0], &set(token)).ok();
    cluster.tenure_at(&other_nodes[0], "config get plan").run().assert_value("8");

    let native = cluster.candidate("native", &other_nodes, "--ttl 1s");
    native.wait_for("waiting");
    // The client renews through another node, for longer than the lease's TTL.
    cluster.kill(&granting_node);
    let deadline = Instant::now() + Duration::from_secs(7);
    while Instant::now() < deadline {
        // Requests fail until there is a new quorum leader.
        let (status, response) = post(&other_address, "lease/keepalive", &json!({ "ID": lease }));
        assert!(
            status != 200 || response["result"]["TTL"] == "3" || response["error"].is_object(),
            "{response}"
        );
        std::thread::sleep(Duration::from_millis(100));
    }
    let unchanged_leader =
        post_ok(&other_address, "election/leader", &json!({ "name": base64(DEMO) }));
    assert_eq!(unchanged_leader["kv"]["create_revision"], elected["rev"]);
    post_ok(&other_address, "lease/revoke", &json!({ "ID": lease }));
    let next = native.wait_for("elected").number("token");
    assert_safe!(next > token);
    assert_safe_eq!(post_ok(&other_address, "kv/txn", &fenced_txn)["succeeded"].as_bool(), None);
    cluster
        .tenure_at(&other_nodes[0], &set(token))
        .run()
        .assert_rejected()
        .expect(4)
        .assert_error(&["is not the current token of"]);
    let current = post_ok(&other_address, "election/leader", &json!({ "name": base64(DEMO) }));
    assert_eq!(current["kv"]["key"], base64(&format!("{DEMO}/native")));
    let history =
        cluster.tenure_at(&other_nodes[0], &format!("history {DEMO} --json")).ok().json_lines();
    assert_eq!(history.last().unwrap()["id"], "51abcdef");
}

/// Campaigns by creating a key, as `etcdctl elect`, the Go library and most other clients do. The
/// lease ID is negative, like half of all IDs that clients choose.
#[test]
fn key_based_candidate_is_visible_and_leads_exclusively() {
    let cluster = ClusterSpec::new(3).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let nodes = cluster.names();
    let address = etcd_addr(&cluster, &nodes[0]);
    let native = cluster.candidate("native", &nodes, "--ttl 1s");
    let first = native.wait_for("elected").number("token");
    let go = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/go/etcd_clients");
    let mut elect = Command::new(go);
    let mut elect = elect.args([&address, DEMO]).stdout(Stdio::piped()).spawn().unwrap();
    let mut stdout = BufReader::new(elect.stdout.take().unwrap()).lines();
    assert_eq!(stdout.next().unwrap().unwrap(), "waits true");
    let status = || cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    let deadline = Instant::now() + TIMEOUT;
    while status()["waiting"].as_array().is_none_or(Vec::is_empty) {
        assert!(Instant::now() < deadline, "{}", status());
        std::thread::sleep(POLL_INTERVAL);
    }
    native.process.signal(Signal::TERM);
    assert_eq!(stdout.next().unwrap().unwrap(), format!("{DEMO}/-4d"));
    let leader = cluster.tenure(&format!("leader {DEMO} --json")).ok().json()["leader"].clone();
    assert_eq!((&leader["id"], &leader["value"]), (&json!("-4d"), &json!("by key")));
    let second = leader["token"].as_u64().unwrap();
    assert_safe!(second > first);

    let next = cluster.candidate("next", &nodes, "--ttl 1s");
    next.wait_for("waiting");
    let pid = rustix::process::Pid::from_child(&elect);
    // The Go client syncs, locks, cancels calls and counts in transactions, and stays leader
    // throughout.
    rustix::process::kill_process(pid, Signal::INT).unwrap();
    assert_eq!(stdout.next().unwrap().unwrap(), "counted 200");
    assert_eq!(status()["leader"]["token"], second);
    rustix::process::kill_process(pid, Signal::INT).unwrap();
    assert_safe!(next.wait_for("elected").number("token") > second);
    elect.wait().unwrap();
    let history: Vec<_> = cluster.history().iter().map(|history| history["id"].clone()).collect();
    assert_eq!(history, ["native", "-4d"]);
}

/// Clients retry a call that takes too long, and not always on the same node.
#[test]
fn aborted_campaign_call_does_not_cancel_its_retry() {
    let cluster = ClusterSpec::new(3).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let addresses: Vec<_> = cluster.names().iter().map(|name| etcd_addr(&cluster, name)).collect();
    for lease in [1, 2] {
        post_ok(&addresses[0], "lease/grant", &json!({ "TTL": 100, "ID": lease }));
    }
    for (name, next) in
        [("here", &addresses[0]), ("elsewhere", &addresses[1]), ("by key", &addresses[0])]
    {
        let campaign = |lease| json!({ "name": base64(name), "lease": lease });
        let leader = post_ok(&addresses[0], "election/campaign", &campaign(1))["leader"].clone();
        let wait_at = |address: &str| {
            let request = post_request("election/campaign", &campaign(2));
            let stream = web::send_raw(address, &request).unwrap();
            // Once these writes finish, the campaign has reached the quorum.
            for _ in 0..3 {
                post_ok(address, "kv/put", &json!({ "key": base64("a") }));
            }
            stream
        };
        let first = wait_at(&addresses[0]);
        let second = wait_at(next);
        drop(first);
        for _ in 0..3 {
            post_ok(&addresses[0], "kv/put", &json!({ "key": base64("a") }));
        }
        post_ok(&addresses[0], "election/resign", &json!({ "leader": leader }));
        assert_eq!(HttpResponse::read(second).expect(name).status, 200, "{name}");
    }
}

/// Regression: a caller that had timed out was still granted the lock, and the next caller had to
/// wait for its lease to expire.
#[test]
fn lock_call_is_dequeued_when_its_grpc_timeout_expires() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let address = etcd_addr(&cluster, "n1");
    for lease in 1..=3 {
        post_ok(&address, "lease/grant", &json!({ "TTL": 100, "ID": lease }));
    }
    let lock = |lease| json!({ "name": base64("backup"), "lease": lease });
    let first = post_ok(&address, "lock/lock", &lock(1));
    // The connection stays open, as it would if the caller's host hung.
    let request =
        post_request("lock/lock", &lock(2)).replacen("Connection: close", "Grpc-Timeout: 200m", 1);
    let stream = web::send_raw(&address, &request).unwrap();
    assert_eq!(HttpResponse::read(&stream).unwrap().status, 504);
    post_ok(&address, "lock/unlock", &json!({ "key": first["key"] }));
    post_ok(&address, "lock/lock", &lock(3));
}

/// Once a client has been told that it leads, only resignation or lease expiry may end its tenure.
#[test]
fn leader_keeps_leading_when_its_next_campaign_fails() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let address = etcd_addr(&cluster, "n1");
    let name = base64("two words");
    post(&address, "lease/grant", &json!({ "TTL": 100, "ID": 1 }));
    let campaign = |value: &str| {
        let campaign = json!({ "name": name, "lease": 1, "value": base64(value) });
        post(&address, "election/campaign", &campaign)
    };
    let (_, elected) = campaign("here");
    let (status, refused) = campaign(&"x".repeat(70_000));
    assert!(status != 200, "{refused}");
    // Any effect of the failed campaign is ordered before this write.
    post(&address, "kv/put", &json!({ "key": base64("a") }));
    let (_, current) = post(&address, "election/leader", &json!({ "name": name }));
    assert!(current["kv"]["create_revision"].is_string(), "{current}");
    assert_eq!(current["kv"]["create_revision"], elected["leader"]["rev"]);
}

/// Covers connections that do not speak etcd's protocol, and clients that do not read.
#[test]
fn misbehaving_clients_do_not_disturb_the_quorum() {
    raise_nofile_limit();
    let cluster = ClusterSpec::new(3).with_args("--etcd=127.0.0.1:0").start();
    let leader = cluster.leader();
    let from = cluster.journal.position();
    let address = etcd_addr(&cluster, &cluster.raft_leader());
    let connect = || TcpStream::connect(&address).unwrap();
    let send_raw = |bytes: &[u8]| {
        let mut stream = connect();
        // The node may hang up before it has read everything.
        let _ = stream.write_all(bytes);
        stream
    };
    let oversized_header = format!("GET /version HTTP/1.1\r\nX: {}\r\n", "x".repeat(1 << 20));
    let partial =
        send_raw(b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n{");
    let mut bad_clients = vec![
        send_raw(oversized_header.as_bytes()),
        send_raw(&[0; 4096]),
        send_raw(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nnot a frame at all"),
        send_raw(b"TNR1\0\0\0\x05hello"),
        send_raw(b"GET / HTTP/1.0\r\n\r\n"),
        send_raw(b"P"),
    ];
    bad_clients.extend((0..1000).map(|_| connect()));
    // A watch that is not read during heavy writes.
    let watch = json!({ "create_request": { "key": base64("w"), "range_end": base64("x") } });
    let mut slow_watcher = connect();
    slow_watcher.write_all(post_request("watch", &watch).as_bytes()).unwrap();
    let value = base64(&"v".repeat(30_000));
    for number in 0..150 {
        let (status, _) = post(
            &address,
            "kv/put",
            &json!({ "key": base64(&format!("w{number}")), "value": value }),
        );
        assert_eq!(status, 200);
    }
    cluster.tenure(&format!("leader {DEMO}")).ok();
    let lines = cluster.journal.lines();
    let disruption = lines[from..].iter().find(|line| {
        ["lost", "elected", "role"].contains(&&*line.event) || line.text("view") == "unknown"
    });
    assert!(disruption.is_none(), "{disruption:?}");
    cluster.assert_all_report(&leader);
    // When the slow client finally reads, it has missed nothing: all changes are still retained.
    slow_watcher.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut reader = BufReader::new(slow_watcher);
    read_head(&mut reader).expect("a response");
    let mut event_count = 0;
    while event_count < 150 {
        let chunk = read_chunk(&mut reader).expect("more changes");
        event_count += String::from_utf8_lossy(&chunk).matches("\"mod_revision\"").count();
    }
    drop(bad_clients);
    // An incomplete request times out.
    partial.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(HttpResponse::read(partial).expect("a response").status, 503);
}

/// Regression: the two seconds by which a session outlasts its lease backed new grants.
#[test]
fn expired_lease_gets_no_lock_unless_renewed_through_another_node() {
    let cluster = ClusterSpec::new(3).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    cluster.raft_leader();
    let [address, other] = [0, 1].map(|node| etcd_addr(&cluster, &cluster.names()[node]));
    let lock = |name: &str, lease: u32| {
        post_ok(&address, "lease/grant", &json!({ "TTL": 2, "ID": lease }));
        std::thread::sleep(Duration::from_secs(2));
        post(&address, "lock/lock", &json!({ "name": base64(name), "lease": lease })).1
    };
    std::thread::scope(|scope| {
        let [native, by_key, renewed] = [("native", 1), ("plain keys", 2), ("renewed", 3)]
            .map(|(name, lease)| scope.spawn(move || lock(name, lease)));
        while !renewed.is_finished() {
            post(&other, "lease/keepalive", &json!({ "ID": 3 }));
            std::thread::sleep(Duration::from_millis(100));
        }
        assert!(renewed.join().unwrap()["key"].is_string());
        for expired in [native, by_key] {
            let response = expired.join().unwrap().to_string();
            assert!(response.contains("lease not found"), "{response}");
        }
    });
}
