//! A program that uses the library (`src/bin/portable.rs`) shares an election with `tenure run`.
//!
//! By default this runs the native build of the program against Tenure nodes with certificates.
//! `cargo xtask dist` sets `TENURE_WINDOWS_PROGRAM` to its Windows build, which then runs under
//! Wine against every store. `TENURE_PROGRAM` names a `tenure` other than the workspace's.

use std::{
    env,
    io::{self, BufRead, BufReader, PipeWriter},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tenure_testkit::{
    assert_safe,
    servers::{Etcd, Kubernetes, Postgres, Redis, Server, ZooKeeper, free_port},
};

use crate::PROGRAM;

const ELECTION: &str = "portable";
/// The longest session that the testkit's ZooKeeper grants.
const TTL: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(60);
/// The command of `tenure run`. Like the program, it prints its token while it leads.
const WORK_SCRIPT: &str = "while echo $TENURE_ID leads $TENURE_TOKEN; do sleep 0.1; done";

#[test]
fn library_hands_over_to_and_from_tenure_run() {
    with_nodes(true);
    if windows_program().is_none() {
        return;
    }
    with_nodes(false);
    let dir = tempfile::tempdir().unwrap();
    let subdir = |name: &str| {
        let path = dir.path().join(name);
        std::fs::create_dir(&path).unwrap();
        path
    };
    // Each server is a temporary, and so stops at the end of its statement.
    with_store("Redis", &Redis::start(&subdir("redis"), &[]).unwrap().url_for(TTL));
    with_store("etcd", &Etcd::start(&subdir("etcd"), 1).unwrap().url());
    with_store("PostgreSQL", &Postgres::start(&[]).unwrap().url());
    with_store("ZooKeeper", &ZooKeeper::start(&subdir("zookeeper"), 1).unwrap().url());
    with_store("Kubernetes", &Kubernetes::start().unwrap().url());
}

fn with_store(name: &str, url: &str) {
    let mut scenario = Scenario::new(url, None);
    let first_leader = scenario.start_library("library-1");
    scenario.check_handovers(name, first_leader);
}

fn with_nodes(is_encrypted: bool) {
    let dir = tempfile::tempdir().unwrap();
    let names = ["n1", "n2", "n3"];
    let addresses = names.map(|_| format!("127.0.0.1:{}", free_port().unwrap()));
    if is_encrypted {
        for args in ["init", "issue n1 n2 n3", "issue --client app"] {
            let output = tenure(dir.path()).arg("certs").args(args.split(' ')).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
    }
    let certs_dir = is_encrypted.then(|| dir.path().join("certs/app"));
    let mut scenario = Scenario::new(&format!("tenure://{}", addresses.join(",")), certs_dir);

    // The program starts first, and waits for the nodes beyond its request timeout.
    let first_leader = scenario.start_library("library-1");
    thread::sleep(Duration::from_secs(3));
    let peers: Vec<_> =
        names.iter().zip(&addresses).map(|(name, address)| format!("{name}={address}")).collect();
    let start_node = |(name, address): (&&str, &String)| {
        let mut node = tenure(dir.path());
        node.args(["node", "--id", name, "--data-dir", name, "--listen", address]);
        node.args(["--peers", &peers.join(",")]);
        if is_encrypted {
            node.arg(format!("--certs=certs/{name}"));
        }
        Server::start(&mut node, "tenure", &dir.path().join(format!("{name}.log"))).unwrap()
    };
    let _nodes: Vec<_> = names.iter().zip(&addresses).map(start_node).collect();
    let name = if is_encrypted { "Tenure over TLS" } else { "Tenure over TCP" };
    scenario.check_handovers(name, first_leader);
}

fn windows_program() -> Option<PathBuf> {
    env::var_os("TENURE_WINDOWS_PROGRAM").map(PathBuf::from)
}

/// The `tenure` command, with its working directory and state in `dir`.
fn tenure(dir: &Path) -> Command {
    let program = env::var_os("TENURE_PROGRAM")
        .map_or_else(|| Path::new(PROGRAM).with_file_name("tenure"), PathBuf::from);
    assert!(program.exists(), "build {} first: run the tests with --workspace", program.display());
    let mut command = Command::new(program);
    command.current_dir(dir).env("XDG_STATE_HOME", dir).stdin(Stdio::null());
    command.env_remove("TENURE_URL").env_remove("TENURE_CERTS");
    command
}

/// An absolute path as a program under Wine names it.
fn windows_path(path: &str) -> String {
    format!("Z:{}", path.replace('/', "\\"))
}

/// A candidate's process. Killed on drop.
struct Candidate(Child);

impl Candidate {
    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Candidates that all print to one pipe, so that the order of its lines is the order of their work.
struct Scenario {
    url: String,
    certs_dir: Option<PathBuf>,
    dir: tempfile::TempDir,
    output: PipeWriter,
    lines: Receiver<String>,
    /// The candidate and token of every tenure so far.
    tenures: Vec<(String, u64)>,
    /// A candidate that may have been paused between its check and its work. It may print one line
    /// with a stale token.
    paused_id: Option<&'static str>,
}

impl Scenario {
    fn new(url: &str, certs_dir: Option<PathBuf>) -> Self {
        let (reader, output) = io::pipe().unwrap();
        let (lines_tx, lines) = mpsc::channel();
        thread::spawn(move || {
            let mut lines = BufReader::new(reader).lines().map_while(Result::ok);
            lines.try_for_each(|line| lines_tx.send(line))
        });
        Self {
            url: url.to_owned(),
            certs_dir,
            dir: tempfile::tempdir().unwrap(),
            output,
            lines,
            tenures: Vec::new(),
            paused_id: None,
        }
    }

    fn check_handovers(&mut self, store_name: &str, mut first_leader: Candidate) {
        let started_at = Instant::now();
        self.wait_for("library-1 leads");

        // The library renews its lease while `tenure run` waits, and then resigns.
        let first_wrapper = self.start_wrapper("run-1");
        let outlasts_lease_at = Instant::now() + TTL * 5 / 4;
        while Instant::now() < outlasts_lease_at {
            self.wait_for("library-1 leads");
        }
        drop(first_leader.0.stdin.take());
        self.wait_for("run-1 leads");

        // The library waits while `tenure run` leads, and then takes over.
        let second_leader = self.start_library("library-2");
        self.wait_for("library-2 waiting");
        for _ in 0..5 {
            self.wait_for("run-1 leads");
        }
        first_wrapper.signal(Signal::TERM);
        self.wait_for("library-2 leads");

        // The library is paused beyond its lease, and detects the loss before it works again.
        let mut second_wrapper = self.start_wrapper("run-2");
        second_leader.signal(Signal::STOP);
        self.paused_id = Some("library-2");
        self.wait_for("run-2 leads");
        second_leader.signal(Signal::CONT);
        self.wait_for("library-2 lost");
        second_wrapper.signal(Signal::TERM);
        second_wrapper.0.wait().unwrap();

        let leaders: Vec<_> = self.tenures.iter().map(|(id, _)| id).collect();
        assert_eq!(leaders, ["library-1", "run-1", "library-2", "run-2"]);
        let tokens: Vec<_> = self.tenures.iter().map(|(_, token)| token).collect();
        println!("    {store_name}: tokens {tokens:?}, no overlap, {:.0?}", started_at.elapsed());
    }

    fn start_library(&self, id: &str) -> Candidate {
        let mut url = self.url.clone();
        let mut certs_dir = self.certs_dir.as_ref().map(|dir| dir.display().to_string());
        let mut command = Command::new(PROGRAM);
        command.arg("portable");
        if let Some(program) = windows_program() {
            command = Command::new("wine");
            command.arg(program);
            certs_dir = certs_dir.as_deref().map(windows_path);
            if let Some((prefix, path)) = self.url.split_once("kubeconfig=") {
                url = format!("{prefix}kubeconfig={}", windows_path(path));
            }
        }
        command.args([ELECTION, id, &TTL.as_millis().to_string()]).current_dir(self.dir.path());
        command.env("TENURE_URL", url).env("TENURE_CERTS", certs_dir.unwrap_or_default());
        self.spawn(command.stdin(Stdio::piped()))
    }

    fn start_wrapper(&self, id: &str) -> Candidate {
        let mut command = tenure(self.dir.path());
        command.args(["run", ELECTION, "--id", id, "--url", &self.url]);
        command.arg(format!("--ttl={}ms", TTL.as_millis()));
        command.envs(self.certs_dir.as_ref().map(|dir| ("TENURE_CERTS", dir)));
        self.spawn(command.args(["--", "sh", "-c", WORK_SCRIPT]))
    }

    fn spawn(&self, command: &mut Command) -> Candidate {
        Candidate(command.stdout(self.output.try_clone().unwrap()).spawn().unwrap())
    }

    /// Reads and checks lines until one begins with `prefix`.
    #[track_caller]
    fn wait_for(&mut self, prefix: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let remaining = deadline.checked_duration_since(Instant::now());
            let Some(line) = remaining.and_then(|timeout| self.lines.recv_timeout(timeout).ok())
            else {
                panic!("no line {prefix:?} at {}; tenures: {:?}", self.url, self.tenures);
            };
            if let Some((id, token)) = line.split_once(" leads ") {
                self.record_work(id, token.parse().unwrap());
            }
            if line.starts_with(prefix) {
                return;
            }
        }
    }

    /// Checks that work belongs to the latest tenure, or begins one with a higher token.
    fn record_work(&mut self, id: &str, token: u64) {
        match self.tenures.last() {
            Some((last_id, last_token)) if last_id == id && *last_token == token => {}
            Some((_, last_token)) if token <= *last_token => assert_safe!(
                token < *last_token && self.paused_id.take() == Some(id),
                "{id} worked under token {token} after the tenures {:?}",
                self.tenures
            ),
            _ => self.tenures.push((id.to_owned(), token)),
        }
    }
}
