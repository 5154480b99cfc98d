//! The data that each release stored opens completely: commands print what they printed then, slots
//! do not run again, and tokens continue. `tests/released/record-stores.sh` made the recordings.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_testkit::{
    assert_safe,
    servers::{Etcd, Kubernetes, Postgres, Redis, ZooKeeper},
};

use super::RECORDINGS;
use crate::support::{
    command::{CliCommand, tenure},
    journal::Journal,
    ports::free_address,
    process::{Process, program},
    skip_test,
};

/// Keys whose values depend on when and where a command runs.
const VOLATILE_KEYS: [&str; 4] = ["age_ms", "at", "node", "revision"];
/// Keys that were null, for "not known", before PostgreSQL and Redis reported them.
const NEWLY_KNOWN_KEYS: [&str; 5] = ["candidates", "waiting", "banned", "bans", "history"];

/// The data of one release.
struct Recording {
    source: PathBuf,
    /// Holds the unpacked data, and is the working directory of the commands.
    scratch: TempDir,
}

impl Recording {
    /// The recordings that have `file`. Fails if there are fewer than `min`.
    fn all_with(file: &str, min: usize) -> Vec<Self> {
        let sources = fs::read_dir(RECORDINGS).unwrap().map(|entry| entry.unwrap().path());
        let scratch = || tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
        let recordings: Vec<_> = sources
            .filter(|source| source.join(file).exists())
            .map(|source| Self { source, scratch: scratch() })
            .collect();
        assert!(recordings.len() >= min, "only {} recordings have {file}", recordings.len());
        recordings
    }

    fn dir(&self) -> &Path {
        self.scratch.path()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.source.join(file)).unwrap()
    }

    fn unpack(&self, archive: &str) {
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--gzip", "--no-same-owner", "--file"]);
        tar.arg(self.source.join(archive)).arg("--directory").arg(self.dir());
        assert!(tar.status().unwrap().success(), "{archive}");
    }

    fn tenure(&self, args: &str) -> CliCommand {
        let command = tenure(args).started_by(&format!("env -C {}", self.dir().display()));
        command.env("TENURE_TIMEOUT", "30s")
    }

    fn tenure_at(&self, url: &str, args: &str) -> CliCommand {
        self.tenure(args).url(url)
    }

    /// Repeats the commands that the release ran on this data, and compares the results.
    fn assert_same_results(&self, store: &str, url: &str) {
        let commands = self.read("commands.jsonl");
        let commands = commands.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        // The commands that change the data were recorded first.
        let commands: Vec<_> = commands.filter(|command| command["store"] == store).rev().collect();
        assert!(!commands.is_empty(), "{} has no commands for {store}", self.source.display());
        for command in commands {
            let args = command["args"].as_str().unwrap();
            let output = self.tenure_at(url, &format!("--json {args}")).run();
            let context = format!("{}, {store}, {args}", self.source.display());
            // Every recorded `run` was skipped or refused.
            assert_safe!(!output.err.contains("child_started"), "{context} ran: {output:#?}");
            let is_stale_write = args.starts_with("fence verify") && output.code == Some(0);
            assert_safe!(!is_stale_write, "{context} was accepted");
            assert_eq!(json!(output.code), command["exit"], "{context}: {output:#?}");
            let values = serde_json::Deserializer::from_str(&output.out).into_iter::<Value>();
            assert_contains(&values.map(Result::unwrap).collect(), &command["output"], &context);
        }
    }

    fn assert_token_rises(&self, store: &str, election: &str, url: &str) {
        let tokens = self.read("tokens");
        let recorded = tokens.lines().find_map(|line| {
            line.strip_prefix(store)?.strip_suffix(election)?.trim().parse::<u64>().ok()
        });
        let recorded = recorded.unwrap_or_else(|| panic!("no {store} {election} in {tokens}"));
        // These names are locks, and only a lock looks at the places in its queue.
        let command = if election.starts_with("order/") { "lock" } else { "run" };
        let run = self.tenure_at(url, &format!("{command} {election} -- printenv TENURE_TOKEN"));
        let token: u64 = run.ok().out.trim().parse().unwrap();
        assert_safe!(token > recorded, "{}: {token} after {recorded}", self.source.display());
    }

    fn assert_continues(&self, store: &str, url: &str) {
        self.assert_same_results(store, url);
        for line in self.read("tokens").lines().filter(|line| line.starts_with(store)) {
            self.assert_token_rises(store, line.rsplit(' ').next().unwrap(), url);
        }
    }

    fn start_node(&self, name: &str, args: &str, journal: &Arc<Journal>) -> Process {
        let mut command = program();
        command.args(["node", "--json", "--id", name]).args(args.split(' '));
        command.current_dir(self.dir());
        Process::start(name, command, &self.dir().join("log"), journal)
    }
}

/// Asserts that `actual` equals `recorded`, except for added keys.
fn assert_contains(actual: &Value, recorded: &Value, path: &str) {
    match (actual, recorded) {
        (Value::Object(actual), Value::Object(recorded)) => {
            // This machine's clock may be behind the recorder's, which makes a job overdue.
            let is_behind = actual.get("has_future_run") == Some(&json!(true));
            for (key, recorded) in recorded {
                let actual = actual.get(key).unwrap_or_else(|| panic!("{path}: {key} is missing"));
                let is_skewed = is_behind
                    && ["state", "problem", "health", "has_future_run"].contains(&key.as_str());
                let is_new = recorded.is_null() && NEWLY_KNOWN_KEYS.contains(&key.as_str());
                if !is_skewed && !is_new && !VOLATILE_KEYS.contains(&key.as_str()) {
                    assert_contains(actual, recorded, &format!("{path}.{key}"));
                }
            }
        }
        (Value::Array(actual), Value::Array(recorded)) if actual.len() == recorded.len() => {
            for (actual, recorded) in actual.iter().zip(recorded) {
                assert_contains(actual, recorded, &format!("{path}[]"));
            }
        }
        _ => assert_eq!(actual, recorded, "{path}"),
    }
}

/// Checks all recordings that have `file` at once: most of the time is spent waiting for leases.
fn check_each(file: &str, min: usize, check: impl Fn(&Recording) + Sync) {
    let recordings = Recording::all_with(file, min);
    thread::scope(|scope| {
        for recording in &recordings {
            scope.spawn(|| check(recording));
        }
    });
}

#[test]
fn released_files_open() {
    check_each("file.tar.gz", 12, |recording| {
        recording.unpack("file.tar.gz");
        let url = format!("file://{}/elections", recording.dir().display());
        recording.assert_continues("file", &url);
    });
}

#[test]
fn released_data_directories_open() {
    check_each("quorum.tar.gz", 12, |recording| {
        recording.unpack("quorum.tar.gz");
        let names = ["n1", "n2", "n3"];
        let addresses = names.map(|_| free_address());
        let moved = format!("n1={},n2={},n3={}", addresses[0], addresses[1], addresses[2]);
        for name in names {
            let inspected = recording.tenure(&format!("cluster inspect quorum/{name} --json"));
            let inspected = inspected.ok().json();
            assert_eq!(inspected["members"].as_array().map(Vec::len), Some(3), "{inspected}");
            // The recorded addresses may be in use by now.
            let recover = format!("cluster recover --data-dir quorum/{name} --moved {moved}");
            recording.tenure(&recover).ok();
        }
        let journal = Arc::new(Journal::default());
        let _nodes = names
            .map(|name| recording.start_node(name, &format!("--data-dir quorum/{name}"), &journal));
        journal.wait(0, "a quorum", |line| line.event == "quorum_leader");
        recording.assert_continues("quorum", &format!("tenure://{}", addresses.join(",")));
    });
}

#[test]
fn released_backups_restore() {
    // A restore contacts the recorded addresses, which belong to nobody only in a new namespace.
    if !Command::new("unshare").args(["-Urn", "true"]).status().is_ok_and(|exit| exit.success()) {
        return skip_test("a restore cannot be isolated: unshare -Urn fails");
    }
    check_each("backup", 11, |recording| {
        fs::copy(recording.source.join("backup"), recording.dir().join("backup")).unwrap();
        let restore = "cluster restore backup --id n1 --data-dir n1 --longest-lease 300ms --yes";
        recording.tenure(restore).env("TENURE_TIMEOUT", "1s").started_by("unshare -Urn").ok();
        let address = free_address();
        let journal = Arc::new(Journal::default());
        let _node =
            recording.start_node("n1", &format!("--data-dir n1 --listen {address}"), &journal);
        journal.wait(0, "a quorum", |line| line.event == "quorum_leader");
        let url = format!("tenure://{address}");
        recording.assert_same_results("quorum", &url);
        recording.assert_token_rises("quorum", "billing", &url);
    });
}

#[test]
fn cluster_remembered_by_a_release_is_not_confused_with_another() {
    check_each("clusters.tar.gz", 10, |recording| {
        recording.unpack("clusters.tar.gz");
        let address = free_address();
        let journal = Arc::new(Journal::default());
        let _node =
            recording.start_node("n1", &format!("--data-dir n1 --listen {address}"), &journal);
        journal.wait(0, "a quorum", |line| line.event == "quorum_leader");
        // Clients remember a cluster only at an address that does not look like loopback.
        let address = address.replace("127.0.0.1", "127.1");
        let clusters = recording.dir().join("tenure/clusters");
        let remembered = fs::read_to_string(clusters.join("127.1:27401")).unwrap();
        fs::rename(clusters.join("127.1:27401"), clusters.join(&address)).unwrap();

        let run = tenure("run job -- true").url(&format!("tenure://{address}"));
        let refused = run.env("XDG_STATE_HOME", recording.dir()).run().expect(125);
        refused.assert_error(&[remembered.trim()]);
    });
}

#[test]
fn released_redis_data_opens() {
    check_each("redis.rdb", 12, |recording| {
        fs::copy(recording.source.join("redis.rdb"), recording.dir().join("dump.rdb")).unwrap();
        let redis = Redis::start(recording.dir(), &["save", ""]).unwrap();
        recording.assert_continues("redis", &redis.url_for(Duration::from_secs(5)));
    });
}

// In etcd and ZooKeeper a token is a revision of the server, so releases cannot share one.
#[test]
fn released_etcd_data_opens() {
    check_each("etcd.tar.gz", 12, |recording| {
        recording.unpack("etcd.tar.gz");
        let etcd = Etcd::start(recording.dir(), 1).unwrap();
        recording.assert_continues("etcd", &etcd.url());
    });
}

#[test]
fn released_zookeeper_data_opens() {
    check_each("zookeeper.tar.gz", 12, |recording| {
        recording.unpack("zookeeper.tar.gz");
        let zookeeper =
            ZooKeeper::start_with(recording.dir(), 1, "maxSessionTimeout=60000").unwrap();
        recording.assert_continues("zookeeper", &zookeeper.url());
    });
}

#[test]
fn released_postgres_data_opens() {
    check_each("postgres.sql", 12, |recording| {
        let postgres = Postgres::start(&[]).unwrap();
        postgres.sql(&recording.read("postgres.sql")).unwrap();
        recording.assert_continues("postgres", &postgres.url());
    });
}

#[test]
fn released_kubernetes_leases_open() {
    let cluster = Kubernetes::start().unwrap();
    for recording in Recording::all_with("kubernetes.json", 10) {
        cluster
            .kubectl("create --validate=false -f -", &recording.read("kubernetes.json"))
            .unwrap();
        recording.assert_continues("kubernetes", &cluster.url());
        cluster.kubectl("delete leases --all --wait=false", "").unwrap();
    }
}
