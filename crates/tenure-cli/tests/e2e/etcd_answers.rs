//! Our port and a real etcd get the same requests: the answers are the same but for ids and
//! numbers.

use serde_json::{Value, json};

use crate::support::{
    cluster::Plan,
    etcd::{Etcd, Revisions, ask, base64, port_of, post},
};

/// One server of the comparison.
struct Side {
    address: String,
    revisions: Revisions,
}

impl Side {
    fn ask(&mut self, path: &str, body: &Value) -> (u16, Value) {
        let body = self.revisions.own(body);
        let (status, answer) = post(&self.address, path, &body);
        (status, self.revisions.common(answer))
    }
}

/// What differs on purpose: the call, what is in the request, and why.
const DIFFERENT: &[(&str, &str, &str)] = &[
    ("kv/range", r#""NONE","sort_target":"MOD""#, "etcd sorts only as many as it is asked for"),
    ("kv/put", r#""key":5"#, "etcd has the words of its library for JSON"),
];

/// The fields of both.
fn with(mut one: Value, other: &Value) -> Value {
    one.as_object_mut().unwrap().extend(other.as_object().unwrap().clone());
    one
}

/// Newer versions say the words of an error once, older ones twice.
fn in_full((status, mut answer): (u16, Value)) -> (u16, Value) {
    if let Some(message) = answer.get("message").cloned() {
        answer["error"] = message;
    }
    (status, answer)
}

fn requests() -> Vec<(String, Value)> {
    let mut all: Vec<(String, Value)> = Vec::new();
    let mut ask = |path: &str, body: Value| all.push((path.to_owned(), body));
    for (key, value) in [("a", "1"), ("b", "2"), ("c", "2"), ("b", "3"), ("d", ""), ("aa", "9")] {
        ask("kv/put", json!({ "key": key, "value": value }));
        ask("kv/put", json!({ "key": key, "value": value, "prev_kv": true }));
    }
    // Reading.
    for (key, end) in
        [("a", ""), ("a", "c"), ("a", "\0"), ("\0", "\0"), ("zz", ""), ("c", "a"), ("", "")]
    {
        for more in [
            json!({}),
            json!({ "keys_only": true }),
            json!({ "count_only": true }),
            json!({ "limit": 1 }),
            json!({ "limit": "2", "serializable": true }),
        ] {
            ask("kv/range", with(json!({ "key": key, "range_end": end }), &more));
        }
    }
    for order in ["NONE", "ASCEND", "DESCEND"] {
        for by in ["KEY", "CREATE", "MOD"] {
            for limit in [0, 2] {
                ask(
                    "kv/range",
                    json!({
                        "key": "a", "range_end": "\0", "sort_order": order, "sort_target": by, "limit": limit,
                    }),
                );
            }
        }
    }
    for by in ["VERSION", "VALUE"] {
        for order in ["ASCEND", "DESCEND"] {
            for limit in [0, 2] {
                let keys = json!({ "key": "a", "range_end": "\0", "limit": limit });
                ask("kv/range", with(keys, &json!({ "sort_order": order, "sort_target": by })));
            }
        }
    }
    for bound in
        ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"]
    {
        ask("kv/range", json!({ "key": "a", "range_end": "\0", bound: "@3" }));
    }
    // Comparing.
    for key in ["a", "b", "nobody"] {
        for result in ["EQUAL", "GREATER", "LESS", "NOT_EQUAL"] {
            for target in [
                json!({ "target": "VERSION", "version": "2" }),
                json!({ "target": "CREATE", "create_revision": "@1" }),
                json!({ "target": "MOD", "mod_revision": "@4" }),
                json!({ "target": "VALUE", "value": "2" }),
                json!({ "target": "LEASE", "lease": "0" }),
                json!({ "target": "CREATE", "createRevision": 0 }),
            ] {
                let compare = with(json!({ "key": key, "result": result }), &target);
                ask("kv/txn", json!({ "compare": [compare] }));
            }
        }
    }
    // All keys of a range must compare so.
    for (key, end) in [("a", "c"), ("a", "\0"), ("nobody", "nobodz")] {
        for result in ["EQUAL", "GREATER", "LESS", "NOT_EQUAL"] {
            for target in [
                json!({ "target": "VERSION", "version": "2" }),
                json!({ "target": "CREATE", "create_revision": "@1" }),
                json!({ "target": "VALUE", "value": "2" }),
            ] {
                let keys = json!({ "key": key, "range_end": end, "result": result });
                ask("kv/txn", json!({ "compare": [with(keys, &target)] }));
            }
        }
    }
    // As many conditions and steps as there may be, whatever becomes of them, and one more.
    for count in [128, 129] {
        let compare = json!({ "key": "a", "target": "VERSION", "result": "GREATER" });
        let read = json!({ "request_range": { "key": "nobody" } });
        ask("kv/txn", json!({ "compare": vec![compare; count] }));
        ask("kv/txn", json!({ "failure": vec![read.clone(); count] }));
        let within = json!({ "request_txn": { "success": vec![read; count - 1] } });
        ask("kv/txn", json!({ "success": [within] }));
    }
    // Writing, also one within another.
    let put = |key: &str, value: &str| json!({ "requestPut": { "key": key, "value": value } });
    ask(
        "kv/txn",
        json!({ "success": [
            put("t1", "x"), { "request_range": { "key": "t1" } }, { "request_delete_range": { "key": "c" } },
            { "request_txn": { "compare": [{ "key": "t1", "target": "CREATE", "result": "EQUAL" }],
                "success": [put("t2", "y")], "failure": [put("t3", "z")] } },
        ]}),
    );
    ask(
        "kv/txn",
        json!({ "compare": [{ "key": "t1", "target": "VERSION", "version": 7 }],
        "success": [put("never", "")], "failure": [{ "request_range": { "key": "t", "range_end": "u" } }] }),
    );
    ask("kv/txn", json!({ "success": [put("t1", "x"), put("t1", "y")] }));
    ask("kv/txn", json!({}));
    ask("kv/put", json!({ "value": "1" }));
    ask("kv/put", json!({ "key": "nobody", "ignore_value": true }));
    ask("kv/put", json!({ "key": "a", "ignore_value": true, "value": "1" }));
    ask("kv/put", json!({ "key": "a", "ignore_value": true, "prev_kv": true }));
    // Leases.
    ask("kv/put", json!({ "key": "l", "value": "1", "lease": 77 }));
    ask("lease/keepalive", json!({ "ID": 77 }));
    ask("lease/timetolive", json!({ "ID": "77", "keys": true }));
    ask("lease/revoke", json!({ "ID": 77 }));
    ask("lease/grant", json!({ "TTL": 100, "ID": 77 }));
    ask("lease/grant", json!({ "TTL": 100, "ID": 77 }));
    ask("lease/grant", json!({ "TTL": "1", "ID": "78" }));
    ask("lease/grant", json!({ "TTL": 9_999_999_999_i64 }));
    ask("kv/put", json!({ "key": "l", "value": "1", "lease": "77" }));
    ask("kv/put", json!({ "key": "l", "value": "2", "ignore_lease": true }));
    ask("kv/put", json!({ "key": "l", "value": "2", "ignore_lease": true, "lease": 77 }));
    ask("kv/range", json!({ "key": "l" }));
    ask("lease/keepalive", json!({ "ID": 77 }));
    ask("kv/txn", json!({ "compare": [{ "key": "l", "target": "LEASE", "lease": 77 }] }));
    ask("lease/revoke", json!({ "ID": 77 }));
    ask("kv/range", json!({ "key": "l" }));
    // Deleting.
    ask("kv/deleterange", json!({ "key": "nobody" }));
    ask("kv/deleterange", json!({ "key": "t1", "prev_kv": true }));
    ask("kv/deleterange", json!({ "key": "a", "range_end": "c" }));
    ask("kv/deleterange", json!({}));
    ask("kv/range", json!({ "key": "\0", "range_end": "\0" }));
    // As it was: each time before something was written, and some of that was deleted since.
    for revision in ["@1", "@2", "@5", "@8"] {
        for more in [json!({}), json!({ "limit": 2 }), json!({ "sort_order": "DESCEND" })] {
            let keys = json!({ "key": "a", "range_end": "z", "revision": revision });
            ask("kv/range", with(keys, &more));
        }
        let read = json!({ "request_range": { "key": "b", "revision": revision } });
        ask(
            "kv/txn",
            json!({ "success": [read, { "request_range": { "key": "t1", "revision": revision } }] }),
        );
    }
    ask("kv/range", json!({ "key": "a", "revision": "999999999" }));
    let future = json!({ "request_range": { "key": "a", "revision": "999999999" } });
    ask("kv/txn", json!({ "success": [{ "request_put": { "key": "never" } }, future] }));
    // Elections and locks.
    ask("election/leader", json!({ "name": "jobs" }));
    ask("lease/grant", json!({ "TTL": 100, "ID": 500 }));
    ask("election/campaign", json!({ "name": "jobs", "lease": 500, "value": "me" }));
    ask("election/leader", json!({ "name": "jobs" }));
    ask("lock/lock", json!({ "name": "mutex", "lease": 500 }));
    ask("lock/lock", json!({ "name": "mutex", "lease": 501 }));
    ask("lock/unlock", json!({ "key": "nobody" }));
    // Again, with something new to say; also under names and with values that Tenure's own do not
    // have.
    for (name, value) in
        [("jobs", "new"), ("jobs", "new"), ("two words", "a\nb"), ("two words", "c")]
    {
        ask("election/campaign", json!({ "name": name, "lease": 500, "value": value }));
        ask("election/leader", json!({ "name": name }));
    }
    ask("election/campaign", json!({ "name": "jobs", "lease": 501, "value": "me" }));
    for call in ["election/leader", "election/proclaim", "election/resign", "lock/unlock"] {
        ask(call, json!({}));
    }
    ask("lease/revoke", json!({ "ID": 500 }));
    ask("election/leader", json!({ "name": "jobs" }));
    ask("auth/authenticate", json!({ "name": "root", "password": "x" }));
    ask("kv/put", json!({ "key": 5 }));
    all
}

#[test]
fn the_answers_are_those_of_etcd() {
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let etcds = [Etcd::start(cluster.path()), Etcd::start_later(cluster.path())];
    let side = |address: String| Side { address, revisions: Revisions::default() };
    let mut ours = side(port_of(&cluster, "n1"));
    let mut theirs = etcds.each_ref().map(|etcd| side(etcd.address.clone()));
    let (mut differences, mut count) = (Vec::new(), 0);
    for (path, body) in requests() {
        let our = ours.ask(&path, &body);
        let their = theirs.each_mut().map(|side| in_full(side.ask(&path, &body)));
        count += 1;
        let asked = format!("{path} {body}");
        let mut on_purpose = DIFFERENT.iter();
        let on_purpose =
            on_purpose.any(|(call, part, _)| asked.starts_with(call) && asked.contains(part));
        // Clients compare words and code of an error. Where two versions differ, either
        // will do.
        if !their.contains(&our) && !on_purpose {
            differences.push(format!("{asked}\n  ours   {our:?}\n  theirs {their:?}"));
        }
    }
    assert!(count > 200, "{count}");
    assert!(
        differences.is_empty(),
        "{} of {count}:\n{}",
        differences.len(),
        differences.join("\n")
    );
}

/// What the comparison above does not see, since it counts revisions in its own way.
#[test]
fn leases_are_listed_by_their_end_and_revoked_at_the_revision_of_their_keys() {
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let etcd = Etcd::start_later(cluster.path());
    for port in [&etcd.address, &port_of(&cluster, "n1")] {
        for (id, ttl) in [(1, 300), (2, 100), (3, 200)] {
            ask(port, "lease/grant", &json!({ "ID": id, "TTL": ttl }));
        }
        let listed = ask(port, "lease/leases", &json!({}));
        assert_eq!(
            listed["leases"],
            json!([{ "ID": "2" }, { "ID": "3" }, { "ID": "1" }]),
            "{port}"
        );

        // The key contends, so an election ends with it.
        let key = base64("jobs/1");
        ask(port, "kv/put", &json!({ "key": key, "lease": 1 }));
        let revoked = ask(port, "lease/revoke", &json!({ "ID": 1 }));
        let revision: u64 = revoked["header"]["revision"].as_str().unwrap().parse().unwrap();
        let is_there = |revision| {
            ask(port, "kv/range", &json!({ "key": key, "revision": revision }))["kvs"].is_array()
        };
        assert!(is_there(revision - 1) && !is_there(revision), "{port}");
    }
}
