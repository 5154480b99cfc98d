//! Responses to etcd clients stay valid while nodes are killed and partitioned.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
    net::TcpStream,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, POLL_INTERVAL, TIMEOUT,
    cluster::ClusterSpec,
    etcd::{base64, etcd_addr, post, post_ok, post_request, send_raw_request},
    web::{read_chunk, read_head, send_raw},
};

const LEASE: u32 = 77;
/// In seconds. Longer than any wait for a partitioned node in these tests.
const TTL: &str = "20";

/// A client that fails over to the next node on an error.
struct Client {
    /// The nodes to try, in order.
    nodes: Vec<String>,
    /// The keys of all acknowledged writes, by revision.
    written: BTreeMap<u64, String>,
}

impl Client {
    fn request(&mut self, cluster: &Cluster, path: &str, body: &Value) -> Value {
        let started = Instant::now();
        loop {
            let response =
                send_raw_request(&etcd_addr(cluster, &self.nodes[0]), &post_request(path, body));
            let parsed: Value = match &response {
                Some((200, text)) => serde_json::from_str(text).unwrap_or_default(),
                _ => Value::Null,
            };
            // Streaming calls report errors in the body, after status 200.
            if parsed.is_object() && parsed.get("error").is_none() {
                return parsed;
            }
            assert!(
                started.elapsed() < TIMEOUT,
                "no node responded to {path} {body}: {response:?}"
            );
            self.nodes.rotate_left(1);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Writes `count` new keys while keeping the lease alive.
    fn write(&mut self, cluster: &Cluster, count: usize) {
        for number in 0..count {
            let key = base64(&format!("w/{:05}", self.written.len()));
            let put = self.request(cluster, "kv/put", &json!({ "key": key, "value": key }));
            let revision = put["header"]["revision"].as_str().unwrap().parse().unwrap();
            let earlier = self.written.insert(revision, key);
            assert_safe!(earlier.is_none(), "two writes were acknowledged at revision {revision}");
            if number % 20 == 0 {
                let renewal = self.request(cluster, "lease/keepalive", &json!({ "ID": LEASE }));
                assert_eq!(renewal["result"]["TTL"], TTL, "the lease ended early: {renewal}");
            }
        }
    }
}

/// Starts a watch on all keys that the client writes, sending `headers` with the request.
fn watch(address: &str, headers: &str) -> BufReader<TcpStream> {
    let create = json!({ "create_request": { "key": base64("w/"), "range_end": base64("w0") } });
    let request = post_request("watch", &create);
    let request = request.replacen("\r\n", &format!("\r\n{headers}"), 1);
    let mut reader = BufReader::new(send_raw(address, &request).unwrap());
    read_head(&mut reader).expect("a response");
    assert!(next_message(&mut reader)["result"]["created"].as_bool().unwrap());
    reader
}

fn next_message(watch: &mut impl BufRead) -> Value {
    serde_json::from_slice(&read_chunk(watch).expect("another watch message")).unwrap()
}

#[test]
fn no_acknowledged_write_is_lost_and_no_lease_ends_early() {
    let spec =
        ClusterSpec::new(3).without_candidates().with_links().with_args("--etcd=127.0.0.1:0");
    let mut cluster = spec.start();
    let first = cluster.raft_leader();
    let isolated = cluster.other_live_node(&[&first]);
    let mut client = Client { nodes: cluster.names(), written: BTreeMap::new() };
    client.request(&cluster, "lease/grant", &json!({ "TTL": TTL, "ID": LEASE }));
    let leased = json!({ "key": base64("leased"), "lease": LEASE });
    client.request(&cluster, "kv/put", &leased);
    let mut full_watch = watch(&etcd_addr(&cluster, &isolated), "");
    let mut leader_only_watch = watch(&etcd_addr(&cluster, &isolated), "hasleader: true\r\n");
    client.write(&cluster, 50);

    // Kill and restart the quorum leader.
    cluster.kill(&first);
    client.write(&cluster, 200);
    cluster.start_node(&first);
    client.write(&cluster, 50);

    // Isolate the node that serves the watches, in both directions.
    client.nodes.sort_by_key(|name| *name != isolated);
    let links = cluster.links.as_ref().unwrap();
    for other in cluster.names().iter().filter(|name| **name != isolated) {
        links.cut(&isolated, other);
    }
    client.write(&cluster, 200);
    let end = loop {
        let message = next_message(&mut leader_only_watch);
        if message["result"].is_null() {
            break message;
        }
    };
    assert_eq!(end["error"]["message"], "etcdserver: no leader", "{end}");
    // APISIX concatenates this field into a string and fails if it is missing.
    assert_eq!(end["error"]["http_status"], "Service Unavailable", "{end}");
    client.write(&cluster, 1);
    links.heal();
    cluster.raft_leader();

    // A watch misses nothing and repeats nothing.
    let (last, _) = client.written.last_key_value().unwrap();
    let mut observed: BTreeMap<u64, String> = BTreeMap::new();
    while observed.last_key_value().is_none_or(|(revision, _)| revision < last) {
        let message = next_message(&mut full_watch);
        for event in message["result"]["events"].as_array().expect("changes") {
            let revision: u64 = event["kv"]["mod_revision"].as_str().unwrap().parse().unwrap();
            let is_next = observed.last_key_value().is_none_or(|(before, _)| *before < revision);
            assert_safe!(is_next, "duplicate or out-of-order event: {event}");
            observed.insert(revision, event["kv"]["key"].as_str().unwrap().to_owned());
        }
    }
    for (revision, key) in &client.written {
        assert_safe!(
            observed.get(revision) == Some(key),
            "the write of revision {revision} is lost"
        );
    }

    // Every node has all writes, and the leased key exists until the lease is revoked.
    let range_request =
        json!({ "key": base64("w/"), "range_end": base64("w0"), "keys_only": true });
    let leased = json!({ "key": base64("leased") });
    for name in cluster.names() {
        let address = etcd_addr(&cluster, &name);
        let found = post(&address, "kv/range", &range_request).1;
        let found = found["kvs"].as_array().unwrap().iter();
        let found: Vec<_> = found.map(|kv| kv["key"].as_str().unwrap()).collect();
        let lost = client.written.values().find(|key| !found.contains(&key.as_str()));
        assert_safe!(lost.is_none(), "{name} has lost {lost:?}");
        assert_eq!(post(&address, "kv/range", &leased).1["count"], "1", "{name}");
    }
    client.request(&cluster, "lease/revoke", &json!({ "ID": LEASE }));
    for name in cluster.names() {
        assert!(post(&etcd_addr(&cluster, &name), "kv/range", &leased).1.get("count").is_none());
    }
}

/// A client uses the keepalive response to decide whether it still leads.
#[test]
fn keepalive_reports_only_confirmed_ttl() {
    let mut cluster =
        ClusterSpec::new(3).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let names = cluster.names();
    let [first, other, _] = [0, 1, 2].map(|index| etcd_addr(&cluster, &names[index]));
    // The lease expires, and another node grants the same id with a longer TTL.
    let started = Instant::now();
    post_ok(&first, "lease/grant", &json!({ "TTL": 2, "ID": LEASE }));
    while post_ok(&other, "lease/timetolive", &json!({ "ID": LEASE }))["TTL"] != "-1" {
        assert!(started.elapsed() < TIMEOUT, "the lease did not expire");
        std::thread::sleep(POLL_INTERVAL);
    }
    // The Go client checks for lease expiry only once a second.
    assert_safe!(started.elapsed() > Duration::from_secs(3), "{:?}", started.elapsed());
    post_ok(&other, "lease/grant", &json!({ "TTL": TTL, "ID": LEASE }));
    let renewal = post_ok(&first, "lease/keepalive", &json!({ "ID": LEASE }));
    assert_eq!(renewal["result"]["TTL"], TTL, "{renewal}");
    // A successful response without a TTL would mean that the lease has expired.
    cluster.kill_all(&names[1..]);
    let (status, renewal) = post(&first, "lease/keepalive", &json!({ "ID": LEASE }));
    assert_safe!(renewal["result"]["TTL"].is_null(), "renewed without a quorum: {renewal}");
    assert_eq!((status, renewal["code"].as_u64()), (503, Some(14)), "{renewal}");
}

/// A relay forwards to a voter, whose response would be too large if it listed all keys of the
/// lease.
#[test]
fn lease_with_many_keys_can_be_renewed_and_revoked_through_relay() {
    let mut cluster =
        ClusterSpec::new(3).without_candidates().with_args("--voters=3 --etcd=127.0.0.1:0").start();
    cluster.add_node("n4");
    cluster.start_node("n4");
    cluster.wait_for_role("n4", "member");
    let [voter, relay] = ["n1", "n4"].map(|name| etcd_addr(&cluster, name));
    post_ok(&voter, "lease/grant", &json!({ "TTL": 100, "ID": LEASE }));
    for number in 0..35 {
        let put = |index: u32| {
            let key = base64(&format!("{number}/{index}/{}", "k".repeat(1000)));
            json!({ "request_put": { "key": key, "lease": LEASE } })
        };
        post_ok(&voter, "kv/txn", &json!({ "success": (0..128).map(put).collect::<Vec<_>>() }));
    }
    let renewal = post_ok(&relay, "lease/keepalive", &json!({ "ID": LEASE }));
    assert_eq!(renewal["result"]["TTL"], "100", "{renewal}");
    post_ok(&relay, "lease/revoke", &json!({ "ID": LEASE }));
    let renewal = post_ok(&voter, "lease/keepalive", &json!({ "ID": LEASE }));
    assert!(renewal["result"]["TTL"].is_null(), "{renewal}");
}
