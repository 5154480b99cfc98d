//! Records what clients of three nodes see during faults, and lets Porcupine check that history.
//! The model is in `tests/e2e/porcupine`. `TENURE_FAULT_ROUNDS` makes the run longer.

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tenure::Elector;
use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, TIMEOUT,
    cluster::ClusterSpec,
    etcd::{base64, post_request, send_raw_request},
    finally,
    journal::now,
    ports::free_address,
    prometheus::poll_until,
};

/// The pause between a client's operations, and the length of a tenure.
const THINK_TIME: Duration = Duration::from_millis(15);
/// This many operations of each kind must complete during each fault, and after it.
const OPERATIONS_PER_PHASE: usize = 10;

#[derive(Default)]
struct History {
    operations: Mutex<Vec<Value>>,
    next_value: AtomicU64,
}

impl History {
    /// Sends a `get`, a `put`, or a `cas` that expects `expected`, and records it. Returns the key's
    /// value afterwards, if the node responded. Values stay in base64.
    fn request(&self, client: usize, address: &str, kind: &str, expected: &str) -> Option<String> {
        let key = base64("key");
        let value = base64(&self.next_value.fetch_add(1, Ordering::Relaxed).to_string());
        let put = json!({ "key": key, "value": value, "prev_kv": true });
        let (path, body) = match kind {
            "get" => ("kv/range", json!({ "key": key })),
            "stale get" => ("kv/range", json!({ "key": key, "serializable": true })),
            "put" => ("kv/put", put),
            _ => {
                let compare = json!({ "key": key, "target": "VALUE", "value": expected });
                let success = json!({ "request_put": put });
                let failure = json!({ "request_range": { "key": key } });
                (
                    "kv/txn",
                    json!({ "compare": [compare], "success": [success], "failure": [failure] }),
                )
            }
        };
        let kind = kind.trim_start_matches("stale ");
        let call = now();
        let response: Option<Value> = send_raw_request(address, &post_request(path, &body))
            .filter(|(status, _)| *status == 200)
            .and_then(|(_, text)| serde_json::from_str(&text).ok());
        let found = response.as_ref().map(previous_value);
        if found.is_some() || kind != "get" {
            self.operations.lock().push(json!({
                "client": client, "kind": kind, "key": "key", "call": call, "return": now(),
                "value": value, "expected": expected, "found": found, "unknown": found.is_none(),
            }));
        }
        if response?["succeeded"] == true || kind == "put" { Some(value) } else { found }
    }

    /// Records a tenure whose lease was valid from `elected` to `released`.
    fn record_tenure(&self, client: usize, token: u64, [campaigned, elected, released]: [u64; 3]) {
        for (kind, call, end) in [("acquire", campaigned, elected), ("release", released, released)]
        {
            self.operations.lock().push(json!({
                "client": client, "kind": kind, "key": "election", "call": call, "return": end,
                "token": token,
            }));
        }
    }

    #[track_caller]
    fn wait_for_progress(&self, phase: &str) {
        let from = self.operations.lock().len();
        for kind in ["get", "put", "cas", "acquire"] {
            poll_until(&format!("`{kind}` operations {phase}"), || {
                let is_done = |op: &&Value| op["kind"] == kind && op["unknown"] != true;
                let count = self.operations.lock()[from..].iter().filter(is_done).count();
                (count >= OPERATIONS_PER_PHASE).then_some(())
            });
        }
    }

    /// Runs Porcupine. Returns the path of its drawing if the history is not linearizable.
    fn violation(&self, name: &str) -> Option<PathBuf> {
        // A retry must not overwrite the history of a violation.
        let file = format!("history-{name}-{}.json", std::process::id());
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(file);
        fs::write(&path, json!(*self.operations.lock()).to_string()).unwrap();
        let checker = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/go/porcupine");
        let status = Command::new(checker).arg(&path).status().expect("run `cargo xtask setup`");
        assert!(matches!(status.code(), Some(0 | 1)), "Porcupine gave no verdict: {status}");
        (!status.success()).then(|| path.with_extension("json.html"))
    }
}

/// The value that a range, a put or a transaction found.
fn previous_value(response: &Value) -> String {
    let branch = &response["responses"][0];
    let response = branch.get("response_put").or(branch.get("response_range")).unwrap_or(response);
    let pair = response.get("prev_kv").unwrap_or(&response["kvs"][0]);
    pair["value"].as_str().unwrap_or_default().to_owned()
}

/// Three nodes whose etcd ports keep their addresses across restarts.
struct Fixture {
    cluster: Cluster,
    spec: ClusterSpec,
    addresses: BTreeMap<String, String>,
}

impl Fixture {
    fn start() -> Self {
        let spec =
            ClusterSpec::new(3).with_ttl(Duration::from_secs(2)).without_candidates().with_links();
        let cluster = spec.clone().start();
        let addresses = cluster.names().into_iter().map(|name| (name, free_address())).collect();
        let mut fixture = Self { cluster, spec, addresses };
        fixture.restart_all();
        fixture
    }

    fn start_node(&mut self, name: &str) {
        self.cluster.spec =
            self.spec.clone().with_args(&format!("--etcd={}", self.addresses[name]));
        self.cluster.start_node(name);
    }

    fn restart_all(&mut self) {
        let names = self.cluster.names();
        self.cluster.kill_all(&names);
        names.iter().for_each(|name| self.start_node(name));
    }

    fn isolate(&self, name: &str) {
        for other in self.addresses.keys().filter(|other| *other != name) {
            self.cluster.links.as_ref().unwrap().cut(name, other);
        }
    }

    /// Isolates, pauses and kills the quorum leader, and then kills all nodes.
    fn inject_faults(&mut self, history: &History) {
        self.isolate(&self.cluster.raft_leader());
        history.wait_for_progress("during a partition");
        self.cluster.links.as_ref().unwrap().heal();
        history.wait_for_progress("after a partition");

        let leader = self.cluster.raft_leader();
        self.cluster.pause(&leader);
        history.wait_for_progress("during a pause");
        self.cluster.resume(&leader);
        history.wait_for_progress("after a pause");

        let leader = self.cluster.raft_leader();
        self.cluster.kill(&leader);
        history.wait_for_progress("after a kill");
        self.start_node(&leader);
        history.wait_for_progress("after a restart");

        self.restart_all();
        history.wait_for_progress("after a restart of all nodes");
    }
}

fn use_key(history: &History, client: usize, address: &str, kinds: &[&str], stop: &AtomicBool) {
    let mut value = base64("never written");
    for kind in kinds.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
        let latest = history.request(client, address, kind, &value);
        value = latest.filter(|latest| !latest.is_empty()).unwrap_or(value);
        // A `cas` follows its `put` at once, so that many succeed.
        if *kind != "put" {
            thread::sleep(THINK_TIME);
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn contend(history: &History, client: usize, url: &str, stop: &AtomicBool) {
    let builder = Elector::builder().ttl(Duration::from_secs(2)).timeout(TIMEOUT);
    let elector = builder.connect(url).await.unwrap();
    while !stop.load(Ordering::Relaxed) {
        let campaigned = now();
        let mut campaign = elector.campaign("election", &format!("c{client}")).start().unwrap();
        let Ok(Ok(leadership)) = tokio::time::timeout(TIMEOUT, campaign.elected()).await else {
            continue;
        };
        let elected = now();
        tokio::time::sleep(THINK_TIME).await;
        let released = now();
        if let Ok(token) = leadership.check() {
            history.record_tenure(client, token.get(), [campaigned, elected, released]);
        }
        leadership.resign();
    }
}

#[test]
fn history_under_kills_and_partitions_is_linearizable() {
    let rounds = env::var("TENURE_FAULT_ROUNDS")
        .map_or(1, |rounds| rounds.parse().expect("TENURE_FAULT_ROUNDS is a number"));
    let mut fixture = Fixture::start();
    let addresses = fixture.addresses.clone();
    let history = &History::default();
    let stop = &AtomicBool::new(false);
    let _check = finally(|| {
        let violation = history.violation("faults");
        assert_safe!(violation.is_none(), "the history is not linearizable: see {violation:?}");
    });
    thread::scope(|scope| {
        let _stop = finally(|| stop.store(true, Ordering::Relaxed));
        for (index, (name, address)) in addresses.iter().enumerate() {
            let url = fixture.cluster.url_of(std::slice::from_ref(name));
            // A separate reader keeps asking an isolated node while a write to it hangs.
            scope.spawn(move || use_key(history, 3 * index, address, &["get"], stop));
            scope.spawn(move || use_key(history, 3 * index + 1, address, &["put", "cas"], stop));
            scope.spawn(move || contend(history, 3 * index + 2, &url, stop));
        }
        history.wait_for_progress("before any fault");
        (0..rounds).for_each(|_: u32| fixture.inject_faults(history));
    });
}

/// A serializable read from an isolated node is recorded as if it were linearizable.
#[test]
fn planted_stale_read_is_caught() {
    let fixture = Fixture::start();
    let history = History::default();
    let request = |node: &str, kind| {
        poll_until(kind, || history.request(0, &fixture.addresses[node], kind, ""))
    };
    request("n1", "put");
    request("n1", "get");
    fixture.isolate("n1");
    request("n2", "put");
    assert_safe!(history.violation("before-stale-read").is_none());
    request("n1", "stale get");
    assert!(history.violation("stale-read").is_some());
}

#[test]
fn planted_overlap_and_reused_token_are_caught() {
    for (token, elected, is_legal) in [(6, 30, true), (6, 15, false), (5, 30, false)] {
        let history = History::default();
        history.record_tenure(0, 5, [0, 10, 20]);
        history.record_tenure(1, token, [0, elected, 40]);
        assert_eq!(history.violation("tenures").is_none(), is_legal, "token {token} at {elected}");
    }
}
