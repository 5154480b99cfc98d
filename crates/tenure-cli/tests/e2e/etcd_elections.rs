//! One truth: what a client of etcd elects is an election like any other, and its lease outlives
//! the node that granted it.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::json;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO, PATIENCE, allow_many_connections,
    cluster::Plan,
    etcd::{ask, base64, port_of, post, post_request, read_chunk, read_head},
};

#[test]
fn a_client_of_etcd_and_a_native_candidate_exclude_each_other() {
    let mut cluster = Plan::new(3).without_candidates().with("--etcd=127.0.0.1:0").start();
    // The node that grants the lease leads the quorum, too: both end at once.
    let first = cluster.raft_leader();
    let others: Vec<_> = cluster.names().into_iter().filter(|name| *name != first).collect();
    let (port, other) = (port_of(&cluster, &first), port_of(&cluster, &others[0]));
    let lease = 0x51ab_cdef;
    ask(&port, "lease/grant", &json!({ "TTL": 3, "ID": lease }));
    let campaign = json!({ "name": base64(DEMO), "lease": lease, "value": base64("10.0.0.7") });
    let elected = ask(&port, "election/campaign", &campaign)["leader"].clone();
    let leader = cluster.tenure_at(&others[0], &format!("leader {DEMO} --json")).ok().json();
    assert_eq!(leader["leader"]["id"], "51abcdef", "{leader}");
    assert_eq!(leader["leader"]["token"].to_string(), elected["rev"].as_str().unwrap());
    // What only the leader may write, in both languages.
    let fenced = json!({
        "compare": [{ "key": elected["key"], "target": "CREATE", "create_revision": elected["rev"] }],
        "success": [{ "request_put": { "key": base64("plan"), "value": base64("7") } }],
    });
    assert_eq!(ask(&other, "kv/txn", &fenced)["succeeded"], true);
    let set = |token: u64| format!("config set plan 8 --election {DEMO} --token {token}");
    let token: u64 = elected["rev"].as_str().unwrap().parse().unwrap();
    cluster.tenure_at(&others[0], &set(token)).ok();
    assert_eq!(cluster.tenure_at(&others[0], "config get plan").ok().out, "8\n");

    let native = cluster.candidate("native", &others, "--ttl 1s");
    native.says("waiting");
    // The client goes on at another node, for longer than its lease lasts by itself.
    cluster.kill(&first);
    let until = Instant::now() + Duration::from_secs(7);
    while Instant::now() < until {
        // Until there is another quorum leader, nobody can answer.
        let (status, answer) = post(&other, "lease/keepalive", &json!({ "ID": lease }));
        assert!(
            status != 200 || answer["result"]["TTL"] == "3" || answer["error"].is_object(),
            "{answer}"
        );
        std::thread::sleep(Duration::from_millis(100));
    }
    let still = ask(&other, "election/leader", &json!({ "name": base64(DEMO) }));
    assert_eq!(still["kv"]["create_revision"], elected["rev"]);
    ask(&other, "lease/revoke", &json!({ "ID": lease }));
    let next = native.says("elected").number("token");
    assert_safe!(next > token);
    let leads = ask(&other, "election/leader", &json!({ "name": base64(DEMO) }));
    assert_eq!(leads["kv"]["key"], base64(&format!("{DEMO}/native")));
    assert_eq!(ask(&other, "kv/txn", &fenced)["succeeded"].as_bool(), None);
    cluster.tenure_at(&others[0], &set(token)).run().expect(4).explains(&["does not lead"]);
    let past = cluster.tenure_at(&others[0], &format!("history {DEMO} --json")).ok().json_lines();
    assert_eq!(past.last().unwrap()["id"], "51abcdef");
}

/// The way of `etcdctl elect`, of Go's library and of most others. The lease has a negative number, as half of
/// those have that programs choose.
#[test]
fn whoever_contends_by_a_key_is_seen_and_leads_alone() {
    let cluster = Plan::new(3).without_candidates().with("--etcd=127.0.0.1:0").start();
    let nodes = cluster.names();
    let port = port_of(&cluster, &nodes[0]);
    let native = cluster.candidate("native", &nodes, "--ttl 1s");
    let first = native.says("elected").number("token");
    let go = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/go/etcd_clients");
    let mut elect = Command::new(go);
    let mut elect = elect.args([&port, DEMO]).stdout(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(elect.stdout.take().unwrap()).lines();
    assert_eq!(said.next().unwrap().unwrap(), "waits true");
    let status = || cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    let deadline = Instant::now() + PATIENCE;
    while status()["waiting"].as_array().is_none_or(Vec::is_empty) {
        assert!(Instant::now() < deadline, "{}", status());
    }
    native.process.signal(Signal::TERM);
    assert_eq!(said.next().unwrap().unwrap(), format!("{DEMO}/-4d"));
    let leader = cluster.tenure(&format!("leader {DEMO} --json")).ok().json()["leader"].clone();
    assert_eq!((&leader["id"], &leader["value"]), (&json!("-4d"), &json!("by key")));
    let second = leader["token"].as_u64().unwrap();
    assert!(second > first);

    let next = cluster.candidate("next", &nodes, "--ttl 1s");
    next.says("waiting");
    let pid = rustix::process::Pid::from_child(&elect);
    // Go's client syncs, locks, gives calls up and counts in transactions, and leads all the time.
    rustix::process::kill_process(pid, Signal::INT).unwrap();
    assert_eq!(said.next().unwrap().unwrap(), "counted 200");
    assert_eq!(status()["leader"]["token"], second);
    rustix::process::kill_process(pid, Signal::INT).unwrap();
    assert_safe!(next.says("elected").number("token") > second);
    elect.wait().unwrap();
    let past: Vec<_> = cluster.history().iter().map(|past| past["id"].clone()).collect();
    assert_eq!(past, ["native", "-4d"]);
}

/// Clients ask again when a call takes them too long, and not always the same node.
#[test]
fn a_call_that_breaks_off_takes_nothing_from_the_next_one() {
    let cluster = Plan::new(3).without_candidates().with("--etcd=127.0.0.1:0").start();
    let ports: Vec<_> = cluster.names().iter().map(|name| port_of(&cluster, name)).collect();
    for lease in [1, 2] {
        ask(&ports[0], "lease/grant", &json!({ "TTL": 100, "ID": lease }));
    }
    for (name, next) in [("here", &ports[0]), ("elsewhere", &ports[1]), ("by key", &ports[0])] {
        let campaign = |lease| json!({ "name": base64(name), "lease": lease });
        let leader = ask(&ports[0], "election/campaign", &campaign(1))["leader"].clone();
        let wait_at = |port: &str| {
            let mut stream = TcpStream::connect(port).unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            let request = post_request("election/campaign", &campaign(2));
            stream.write_all(request.as_bytes()).unwrap();
            // What came before these has reached the quorum when they are done.
            for _ in 0..3 {
                ask(port, "kv/put", &json!({ "key": base64("a") }));
            }
            stream
        };
        let first = wait_at(&ports[0]);
        let second = wait_at(next);
        drop(first);
        for _ in 0..3 {
            ask(&ports[0], "kv/put", &json!({ "key": base64("a") }));
        }
        ask(&ports[0], "election/resign", &json!({ "leader": leader }));
        let answer = read_head(&mut BufReader::new(second));
        assert_eq!(answer.map(|(status, _)| status), Some(200), "{name}");
    }
}

/// Regression: a caller that had given up was given the lock when its turn came, and the next one
/// waited until its lease had run out.
#[test]
fn a_caller_that_says_how_long_it_waits_is_not_waited_for() {
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let port = port_of(&cluster, "n1");
    for lease in 1..=3 {
        ask(&port, "lease/grant", &json!({ "TTL": 100, "ID": lease }));
    }
    let lock = |lease| json!({ "name": base64("backup"), "lease": lease });
    let first = ask(&port, "lock/lock", &lock(1));
    // The caller's connection stays open, as that of a machine that hangs.
    let mut stream = TcpStream::connect(&port).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request =
        post_request("lock/lock", &lock(2)).replacen("Connection: close", "Grpc-Timeout: 200m", 1);
    stream.write_all(request.as_bytes()).unwrap();
    assert_eq!(read_head(&mut BufReader::new(&stream)).map(|(status, _)| status), Some(504));
    ask(&port, "lock/unlock", &json!({ "key": first["key"] }));
    ask(&port, "lock/lock", &lock(3));
}

/// The client was told that it leads, and nothing but its own word or its lease ends that.
#[test]
fn a_leader_whose_next_campaign_fails_leads_on() {
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let port = port_of(&cluster, "n1");
    let name = base64("two words");
    post(&port, "lease/grant", &json!({ "TTL": 100, "ID": 1 }));
    let campaign = |value: &str| {
        let campaign = json!({ "name": name, "lease": 1, "value": base64(value) });
        post(&port, "election/campaign", &campaign)
    };
    let (_, elected) = campaign("here");
    let (status, refused) = campaign(&"x".repeat(70_000));
    assert!(status != 200, "{refused}");
    // Whatever the failed campaign left behind came before this write.
    post(&port, "kv/put", &json!({ "key": base64("a") }));
    let (_, leads) = post(&port, "election/leader", &json!({ "name": name }));
    assert!(leads["kv"]["create_revision"].is_string(), "{leads}");
    assert_eq!(leads["kv"]["create_revision"], elected["leader"]["rev"]);
}

/// Whatever connects and is no client of etcd, and clients that do not read.
#[test]
fn strangers_on_that_port_cost_the_quorum_nothing() {
    allow_many_connections();
    let cluster = Plan::new(3).with("--etcd=127.0.0.1:0").start();
    let (leader, mark) = (cluster.leader(), cluster.journal.mark());
    let port = port_of(&cluster, &cluster.raft_leader());
    let connect = || TcpStream::connect(&port).unwrap();
    let say = |bytes: &[u8]| {
        let mut stream = connect();
        // The node may hang up before it has read everything.
        let _ = stream.write_all(bytes);
        stream
    };
    let long = format!("GET /version HTTP/1.1\r\nX: {}\r\n", "x".repeat(1 << 20));
    let half = say(b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n{");
    let mut strangers = vec![
        say(long.as_bytes()),
        say(&[0; 4096]),
        say(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nnot a frame at all"),
        say(b"TNR1\0\0\0\x05hello"),
        say(b"GET / HTTP/1.0\r\n\r\n"),
        say(b"P"),
    ];
    strangers.extend((0..1000).map(|_| connect()));
    // A watch that nobody reads, while much is written.
    let watch = json!({ "create_request": { "key": base64("w"), "range_end": base64("x") } });
    let mut slow = connect();
    slow.write_all(post_request("watch", &watch).as_bytes()).unwrap();
    let value = base64(&"v".repeat(30_000));
    for number in 0..150 {
        let (status, _) =
            post(&port, "kv/put", &json!({ "key": base64(&format!("w{number}")), "value": value }));
        assert_eq!(status, 200);
    }
    cluster.tenure(&format!("leader {DEMO}")).ok();
    let lines = cluster.journal.lines();
    let noticed = lines[mark..].iter().find(|line| {
        ["lost", "elected", "role"].contains(&&*line.event) || line.text("view") == "unknown"
    });
    assert!(noticed.is_none(), "{noticed:?}");
    cluster.everybody_says(&leader);
    // A client that reads at last has missed nothing: all of it is still known.
    slow.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut reader = BufReader::new(slow);
    read_head(&mut reader).expect("an answer");
    let mut seen = 0;
    while seen < 150 {
        let chunk = read_chunk(&mut reader).expect("more changes");
        seen += String::from_utf8_lossy(&chunk).matches("\"mod_revision\"").count();
    }
    drop(strangers);
    // Nobody waits for the rest of a request for ever.
    half.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(read_head(&mut BufReader::new(half)).expect("an answer").0, 503);
}
