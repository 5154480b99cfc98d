//! What clients of etcd were told stays true while nodes are killed and cut off.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, PATIENCE,
    cluster::Plan,
    etcd::{ask, base64, exchange, port_of, post, post_request, read_chunk, read_head},
};

const LEASE: u32 = 77;
/// In seconds: longer than anybody here waits for a node that is cut off.
const TTL: &str = "20";

/// A client that goes on at another node when one fails it.
struct Client {
    /// The nodes that it asks, in this order.
    nodes: Vec<String>,
    /// The keys of all writes that were acknowledged, by their revisions.
    written: BTreeMap<u64, String>,
}

impl Client {
    fn ask(&mut self, cluster: &Cluster, path: &str, body: &Value) -> Value {
        let begun = Instant::now();
        loop {
            let answer = exchange(&port_of(cluster, &self.nodes[0]), &post_request(path, body));
            let said: Value = match &answer {
                Some((200, text)) => serde_json::from_str(text).unwrap_or_default(),
                _ => Value::Null,
            };
            // Streams fail after they have begun.
            if said.is_object() && said.get("error").is_none() {
                return said;
            }
            assert!(begun.elapsed() < PATIENCE, "nobody answers {path} {body}: {answer:?}");
            self.nodes.rotate_left(1);
        }
    }

    /// Writes so many new keys, and keeps its lease alive.
    fn write(&mut self, cluster: &Cluster, count: usize) {
        for number in 0..count {
            let key = base64(&format!("w/{:05}", self.written.len()));
            let put = self.ask(cluster, "kv/put", &json!({ "key": key, "value": key }));
            let revision = put["header"]["revision"].as_str().unwrap().parse().unwrap();
            self.written.insert(revision, key);
            if number % 20 == 0 {
                let kept = self.ask(cluster, "lease/keepalive", &json!({ "ID": LEASE }));
                assert_eq!(kept["result"]["TTL"], TTL, "the lease ended early: {kept}");
            }
        }
    }
}

/// Begins to watch all that the client writes, with these headers.
fn watch(address: &str, headers: &str) -> BufReader<TcpStream> {
    let create = json!({ "create_request": { "key": base64("w/"), "range_end": base64("w0") } });
    let request = post_request("watch", &create);
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.replacen("\r\n", &format!("\r\n{headers}"), 1).as_bytes()).unwrap();
    let mut reader = BufReader::new(stream);
    read_head(&mut reader).expect("an answer");
    assert!(next(&mut reader)["result"]["created"].as_bool().unwrap());
    reader
}

fn next(watch: &mut impl BufRead) -> Value {
    serde_json::from_slice(&read_chunk(watch).expect("more news")).unwrap()
}

#[test]
fn no_acknowledged_write_is_lost_and_no_lease_ends_early() {
    let plan = Plan::new(3).without_candidates().with_links().with("--etcd=127.0.0.1:0");
    let mut cluster = plan.start();
    let first = cluster.raft_leader();
    let apart = cluster.another(&[&first]);
    let mut client = Client { nodes: cluster.names(), written: BTreeMap::new() };
    client.ask(&cluster, "lease/grant", &json!({ "TTL": TTL, "ID": LEASE }));
    let leased = json!({ "key": base64("leased"), "lease": LEASE });
    client.ask(&cluster, "kv/put", &leased);
    let mut all = watch(&port_of(&cluster, &apart), "");
    let mut only_led = watch(&port_of(&cluster, &apart), "hasleader: true\r\n");
    client.write(&cluster, 50);

    // The quorum leader dies, and comes back.
    cluster.kill(&first);
    client.write(&cluster, 200);
    cluster.start_node(&first);
    client.write(&cluster, 50);

    // The node whose watches are open hears nobody, and nobody hears it.
    client.nodes.sort_by_key(|name| *name != apart);
    let links = cluster.links.as_ref().unwrap();
    for other in cluster.names().iter().filter(|name| **name != apart) {
        links.cut(&apart, other);
    }
    client.write(&cluster, 200);
    let end = loop {
        let news = next(&mut only_led);
        if news["result"].is_null() {
            break news;
        }
    };
    assert_eq!(end["error"]["message"], "etcdserver: no leader", "{end}");
    // APISIX joins this to a text, and fails without it.
    assert_eq!(end["error"]["http_status"], "Service Unavailable", "{end}");
    client.write(&cluster, 1);
    links.mend();
    cluster.raft_leader();

    // A watch misses nothing and repeats nothing.
    let (last, _) = client.written.last_key_value().unwrap();
    let mut told: BTreeMap<u64, String> = BTreeMap::new();
    while told.last_key_value().is_none_or(|(revision, _)| revision < last) {
        let news = next(&mut all);
        for event in news["result"]["events"].as_array().expect("changes") {
            let revision: u64 = event["kv"]["mod_revision"].as_str().unwrap().parse().unwrap();
            let is_next = told.last_key_value().is_none_or(|(before, _)| *before < revision);
            assert!(is_next, "told again, or late: {event}");
            told.insert(revision, event["kv"]["key"].as_str().unwrap().to_owned());
        }
    }
    for (revision, key) in &client.written {
        assert_safe!(told.get(revision) == Some(key), "the write of revision {revision} is lost");
    }

    // Each node has everything, and what ends with the lease is there until that is over.
    let written = json!({ "key": base64("w/"), "range_end": base64("w0"), "keys_only": true });
    let leased = json!({ "key": base64("leased") });
    for name in cluster.names() {
        let port = port_of(&cluster, &name);
        let found = post(&port, "kv/range", &written).1;
        let found = found["kvs"].as_array().unwrap().iter();
        let found: Vec<_> = found.map(|kv| kv["key"].as_str().unwrap()).collect();
        let lost = client.written.values().find(|key| !found.contains(&key.as_str()));
        assert_safe!(lost.is_none(), "{name} has lost {lost:?}");
        assert_eq!(post(&port, "kv/range", &leased).1["count"], "1", "{name}");
    }
    client.ask(&cluster, "lease/revoke", &json!({ "ID": LEASE }));
    for name in cluster.names() {
        assert!(post(&port_of(&cluster, &name), "kv/range", &leased).1.get("count").is_none());
    }
}

/// What a renewal says decides whether its client goes on leading.
#[test]
fn a_renewal_says_nothing_that_is_not_known() {
    let mut cluster = Plan::new(3).without_candidates().with("--etcd=127.0.0.1:0").start();
    let names = cluster.names();
    let [one, other, _] = [0, 1, 2].map(|at| port_of(&cluster, &names[at]));
    // The lease runs out, and is granted anew by another node, for longer.
    let begun = Instant::now();
    ask(&one, "lease/grant", &json!({ "TTL": 2, "ID": LEASE }));
    while ask(&other, "lease/timetolive", &json!({ "ID": LEASE }))["TTL"] != "-1" {
        assert!(begun.elapsed() < PATIENCE, "the lease does not run out");
    }
    // Go's client looks once a second whether its lease is over.
    assert!(begun.elapsed() > Duration::from_secs(3), "{:?}", begun.elapsed());
    ask(&other, "lease/grant", &json!({ "TTL": TTL, "ID": LEASE }));
    let kept = ask(&one, "lease/keepalive", &json!({ "ID": LEASE }));
    assert_eq!(kept["result"]["TTL"], TTL, "{kept}");
    // Success without a length would be the end of the lease.
    cluster.kill_all(&names[1..]);
    let (status, kept) = post(&one, "lease/keepalive", &json!({ "ID": LEASE }));
    assert_eq!((status, kept["code"].as_u64()), (503, Some(14)), "{kept}");
}

/// A node without a log asks a voter, whose answer with all of its keys would be too long.
#[test]
fn a_lease_with_many_keys_is_renewed_and_revoked_at_any_node() {
    let mut cluster =
        Plan::new(3).without_candidates().with("--voters=3 --etcd=127.0.0.1:0").start();
    cluster.plan_node("n4");
    cluster.start_node("n4");
    cluster.becomes("n4", "member");
    let [voter, member] = ["n1", "n4"].map(|name| port_of(&cluster, name));
    ask(&voter, "lease/grant", &json!({ "TTL": 100, "ID": LEASE }));
    for number in 0..35 {
        let put = |at: u32| {
            let key = base64(&format!("{number}/{at}/{}", "k".repeat(1000)));
            json!({ "request_put": { "key": key, "lease": LEASE } })
        };
        ask(&voter, "kv/txn", &json!({ "success": (0..128).map(put).collect::<Vec<_>>() }));
    }
    let kept = ask(&member, "lease/keepalive", &json!({ "ID": LEASE }));
    assert_eq!(kept["result"]["TTL"], "100", "{kept}");
    ask(&member, "lease/revoke", &json!({ "ID": LEASE }));
    let kept = ask(&voter, "lease/keepalive", &json!({ "ID": LEASE }));
    assert!(kept["result"]["TTL"].is_null(), "{kept}");
}
