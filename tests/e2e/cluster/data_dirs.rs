//! Data directories that must not or cannot be used. A rejected directory is left unchanged, so the
//! node starts once the cause is fixed.

use std::{
    fs,
    net::TcpListener,
    os::unix::{fs::FileExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use rustix::process::Signal;
use tenure_core::{
    CandidateId, ClusterId, ElectionName, NodeId, NodeName, SessionId, Value,
    ledger::{
        Command as LedgerCommand, Outcome, Precedence,
        records::{Operation, Put, SessionBinding, Transaction},
    },
    timing::Ttl,
};
use tenure_quorum::{
    client::{Client, ClientOptions, parse_url},
    storage::{DataDir, Identity},
};
use tenure_replica::WriteRequest;
use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, DEMO,
    cluster::ClusterSpec,
    command::{CliOutput, tenure},
    journal::Journal,
    ports::free_address,
    process::{Process, program, run_until_stderr},
};

/// Runs a node that is expected to exit on its own.
pub(super) fn run_failing_node(
    cluster: &Cluster,
    name: &str,
    change: impl FnOnce(&mut Vec<String>),
) -> CliOutput {
    let mut args = cluster.node_args(name);
    args.retain(|arg| !arg.starts_with("--die-with-parent"));
    change(&mut args);
    args.iter().fold(tenure(""), |call, arg| call.arg(arg)).run()
}

/// Overrides the value of one flag in a command line.
fn set_flag<'a>(flag: &'a str, value: &'a str) -> impl FnOnce(&mut Vec<String>) + 'a {
    move |args| {
        args.retain(|arg| !arg.starts_with(&format!("{flag}=")));
        args.push(format!("{flag}={value}"));
    }
}

#[test]
fn foreign_data_dir_is_rejected_and_left_unchanged() {
    let mut cluster = ClusterSpec::new(1).start();
    let token = cluster.leader().token;
    let dir = cluster.data_dir("n1").display().to_string();

    let in_use = run_failing_node(&cluster, "n1", |args| {
        set_flag("--listen", &free_address())(args);
    });
    let pid = cluster.process("n1").pid().to_string();
    in_use.expect(4).assert_error(&[&dir, "in use", &pid]);
    cluster.terminate("n1", Signal::TERM);

    let wrong_cluster =
        run_failing_node(&cluster, "n1", |args| args.push(String::from("--cluster=other")));
    wrong_cluster.expect(4).assert_error(&[
        &dir,
        "belongs to cluster",
        "an empty directory with --data-dir",
    ]);

    let address = cluster.address("n1").to_owned();
    let wrong_name = run_failing_node(&cluster, "n1", |args| {
        set_flag("--id", "n2")(args);
        set_flag("--peers", &format!("n1={address},n2=127.0.0.1:1"))(args);
    });
    wrong_name.expect(4).assert_error(&[&dir, "belongs to"]);

    let file = cluster.path().join("file");
    fs::write(&file, "no directory").unwrap();
    let not_a_dir =
        run_failing_node(&cluster, "n1", set_flag("--data-dir", &file.display().to_string()));
    not_a_dir.expect(2).assert_error(&["is not a directory"]);

    cluster.start_node("n1");
    assert_safe!(cluster.leader_after(token).token > token);
    assert_eq!(cluster.history()[0]["token"], token);
}

/// Regression: each node resolved the other's relative socket path to its own socket. It was
/// rejected as a duplicate of itself, and could not prove the other's death.
#[test]
fn nodes_with_the_same_relative_data_dir_form_a_cluster() {
    let root = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let node_addrs = ["n1", "n2"].map(|name| (name, free_address()));
    let peers = node_addrs.each_ref().map(|(name, addr)| format!("{name}={addr}")).join(",");
    let _nodes = node_addrs.each_ref().map(|(name, _)| {
        let cwd = root.path().join(name);
        fs::create_dir(&cwd).unwrap();
        let mut command = program();
        command.args(["node", "--json", "--data-dir=data", "--peers", &peers, "--id"]).arg(name);
        command.current_dir(&cwd);
        Process::start(name, command, &cwd.join("log"), &journal)
    });
    journal.wait(0, "quorum leader", |line| line.event == "quorum_leader");
    for (name, addr) in &node_addrs {
        let started =
            journal.wait(0, "start", |line| line.node == *name && line.event == "node_started");
        assert!(started.text("socket").starts_with('/'), "{started:?}");
        let status = tenure("cluster status --json").url(&format!("tenure://{addr}")).ok().json();
        assert!(status["refused"]["duplicate_node"].is_null(), "{status}");
    }
}

/// Regression: a member that restarted before the others, with an empty log or as a relay, was live
/// but not ready, and logged nothing.
#[test]
fn member_that_reaches_no_peer_logs_its_contacts() {
    let root = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let unresponsive_peer = TcpListener::bind("127.0.0.1:0").unwrap();
    let contact = unresponsive_peer.local_addr().unwrap().to_string();
    for (name, voters, expected) in [
        ("n4", None, format!("waiting for one of {contact} to report the addresses")),
        ("n5", Some([contact.clone()]), format!("no voter is responding, retrying: {contact}")),
    ] {
        let directory = root.path().join(name);
        let identity = Identity {
            cluster: ClusterId::new(1),
            node: NodeId::new(4).unwrap(),
            name: NodeName::new(name).unwrap(),
            directory: 7,
        };
        let voters = voters.as_ref().map(|addrs| &addrs[..]);
        DataDir::open(&directory, None).unwrap().join(identity, &[], voters).unwrap();
        let mut command = program();
        command.args(["node", "--listen=127.0.0.1:0", "--join", &contact, "--id", name]);
        command.arg("--data-dir").arg(&directory);
        let stderr = run_until_stderr(command, &expected);
        assert!(!stderr.contains("admitted it"), "{stderr}");
    }
}

#[test]
fn a_directory_without_permission_is_refused() {
    if !rustix::process::geteuid().is_root() {
        return crate::support::skip_test("only root can run a node as another user");
    }
    let cluster = ClusterSpec::new(1).without_candidates().start();
    // The user `nobody` cannot enter the test's directory.
    let public_binary = Path::new("/tmp").join(format!("tenure-e2e-{}", std::process::id()));
    fs::copy(env!("CARGO_BIN_EXE_tenure"), &public_binary).unwrap();
    let output = Command::new(&public_binary)
        .args(["node", "--id=n1", "--listen=127.0.0.1:0", "--data-dir"])
        .arg(cluster.path().join("private/n1"))
        .uid(65_534)
        .gid(65_534)
        .output();
    fs::remove_file(&public_binary).unwrap();
    let output = output.unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(5), "{stderr}");
    crate::support::command::assert_error(&stderr, &["/private", "ermission"]);
}

pub(super) fn log_file(cluster: &Cluster, name: &str) -> PathBuf {
    let files = fs::read_dir(cluster.data_dir(name)).unwrap();
    let mut logs: Vec<_> = files
        .map(|file| file.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("log-"))
        .collect();
    logs.sort();
    logs.swap_remove(0)
}

#[test]
fn flipped_bit_in_the_log_stops_the_node_and_is_located() {
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    for _ in 0..10 {
        cluster.tenure(&format!("resume {DEMO}")).ok();
    }
    let victim = cluster.other_live_node(&[&leader.id]);
    cluster.terminate(&victim, Signal::TERM);
    let path = log_file(&cluster, &victim);
    let original = fs::read(&path).unwrap();
    let used_len = original.iter().rposition(|byte| *byte != 0).unwrap();
    let flipped_offset = used_len / 2;
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.write_all_at(&[original[flipped_offset] ^ 0x10], flipped_offset as u64).unwrap();

    cluster.spawn(&victim);
    let (code, stderr) = cluster.wait_for_exit(&victim);
    assert_eq!(code, 125, "{stderr}");
    let message = stderr.lines().last().unwrap();
    for fragment in [
        path.to_str().unwrap(),
        "is damaged at byte",
        &format!("entries of {victim} may be lost"),
        "--join",
    ] {
        assert!(message.contains(fragment), "{fragment:?} is not in {message:?}");
    }
    let offset = message.split("damaged at byte ").nth(1).unwrap();
    let offset: usize =
        offset.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap();
    assert!(
        offset <= flipped_offset && flipped_offset - offset < 64 << 10,
        "byte {flipped_offset} was flipped, but the error reports {offset}"
    );
    // The other nodes keep working, and the file has not been modified.
    cluster.assert_all_report(&leader);
    let mut damaged = original.clone();
    damaged[flipped_offset] ^= 0x10;
    assert!(fs::read(&path).unwrap() == damaged, "the damaged file was changed");

    file.write_all_at(&[original[flipped_offset]], flipped_offset as u64).unwrap();
    cluster.start_node(&victim);
    assert_eq!(cluster.leader(), leader);
}

#[test]
fn torn_log_tail_is_truncated() {
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let victim = cluster.other_live_node(&[&leader.id]);
    cluster.kill(&victim);
    let path = log_file(&cluster, &victim);
    let original = fs::read(&path).unwrap();
    let used_len = original.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    // Simulate a torn batch: its second sector reached the disk, but the first did not.
    const SECTOR: usize = 512;
    assert_eq!(used_len % SECTOR, 0, "batches fill whole sectors");
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.write_all_at(&[0xAB; SECTOR], (used_len + SECTOR) as u64).unwrap();
    cluster.start_node(&victim);
    assert_eq!(cluster.leader(), leader);
    cluster.assert_all_report(&leader);
}

#[test]
fn missing_identity_file_does_not_reinitialize_the_node() {
    let mut cluster = ClusterSpec::new(3).start();
    let victim = cluster.other_live_node(&[&cluster.leader().id]);
    cluster.terminate(&victim, Signal::TERM);
    let identity = cluster.data_dir(&victim).join("identity.json");
    let saved = fs::read(&identity).unwrap();
    for (content, expected) in [
        (None, ["identity.json", "gone"]),
        (Some(&b"{}"[..]), ["identity.json", "cannot be parsed"]),
    ] {
        match content {
            None => fs::remove_file(&identity).unwrap(),
            Some(content) => fs::write(&identity, content).unwrap(),
        }
        run_failing_node(&cluster, &victim, |_| {}).expect(125).assert_error(&expected);
    }
    fs::write(&identity, saved).unwrap();
    cluster.start_node(&victim);
    cluster.leader();
}

/// A small tmpfs. Unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf) -> Self {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=16m", "tmpfs"]).arg(&path);
        assert!(mount.status().unwrap().success(), "cannot mount a tmpfs");
        Self(path)
    }

    /// Uses up the remaining space.
    fn fill(&self) {
        let mut ballast = fs::File::create(self.0.join("ballast")).unwrap();
        let block = [1; 4096];
        while std::io::Write::write_all(&mut ballast, &block).is_ok() {}
    }

    fn free(&self) {
        fs::remove_file(self.0.join("ballast")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
fn a_full_disk_stops_one_node_and_loses_nothing() {
    if !rustix::process::geteuid().is_root() {
        return crate::support::skip_test("only root can mount a small file system");
    }
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let quorum_leader = cluster.other_live_node(&[&leader.id]);
    cluster.move_raft_leader(&quorum_leader);
    let victim = cluster.other_live_node(&[&leader.id, &quorum_leader]);
    cluster.terminate(&victim, Signal::TERM);
    let dir = cluster.data_dir(&victim);
    let saved = cluster.path().join("kept");
    fs::rename(&dir, &saved).unwrap();
    fs::create_dir(&dir).unwrap();
    let disk = SmallDisk::mount(dir.clone());
    for file in fs::read_dir(&saved).unwrap().map(Result::unwrap) {
        if file.file_type().unwrap().is_file() {
            fs::copy(file.path(), dir.join(file.file_name())).unwrap();
        }
    }
    cluster.start_node(&victim);
    assert_eq!(cluster.leader(), leader);
    disk.fill();
    let from = cluster.journal.position();
    overflow_logs(&cluster);
    let (code, stderr) = cluster.wait_for_exit(&victim);
    assert_eq!(code, 125, "{stderr}");
    let message = stderr.lines().last().unwrap();
    for fragment in
        ["disk full", dir.to_str().unwrap(), "nothing acknowledged was lost", "free space"]
    {
        assert!(message.contains(fragment), "{fragment:?} is not in {message:?}");
    }
    // While the disk is full, the node either fails to start or stops again.
    cluster.assert_all_report(&leader);
    cluster.tenure("config set written meanwhile").ok();
    disk.free();
    cluster.start_node(&victim);
    assert_eq!(cluster.leader(), leader);
    let lines = cluster.journal.lines();
    let lost = lines[from..].iter().find(|line| line.is("lost", DEMO));
    assert!(lost.is_none(), "{lost:?}");
    let elections = |name: &str| {
        let output = cluster.tenure_at(name, "ls bulk/ --json").ok();
        output.json().as_array().unwrap().len()
    };
    cluster.tenure_at(&victim, "config get bulk").run().assert_value("399");
    cluster.tenure_at(&victim, "config get written").run().assert_value("meanwhile");
    assert_eq!(elections(&victim), elections(&quorum_leader));
    drop(cluster);
}

/// Writes more than fits in the space that the logs have already allocated.
fn overflow_logs(cluster: &Cluster) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let endpoints = parse_url(&cluster.url()).unwrap();
        let client = Client::connect(endpoints, ClientOptions::default()).await.unwrap();
        let session = SessionId { process: client.process(), number: 1 };
        let ttl = Ttl::new(std::time::Duration::from_secs(60)).unwrap();
        let open = LedgerCommand::OpenSession { session, ttl, supersedes: None };
        assert_eq!(client.write(WriteRequest::Command(open)).await.unwrap(), Outcome::Done);
        for number in 0..400 {
            let command = LedgerCommand::Campaign {
                session,
                election: ElectionName::new(format!("bulk/{number}")).unwrap(),
                candidate: CandidateId::new("bulk").unwrap(),
                value: Value::new("x".repeat(Value::MAX_BYTES)).unwrap(),
                precedence: Precedence::default(),
            };
            let outcome = client.write(WriteRequest::Command(command)).await.unwrap();
            assert!(matches!(outcome, Outcome::Leading { .. }), "{outcome:?}");
            // Also write a record, as etcd clients do.
            let key = "bulk".into();
            let value = Some(number.to_string().into());
            let put = Put { key, value, session: SessionBinding::Nothing, prev_kv: false };
            let then = vec![Operation::Put(put)];
            let write = LedgerCommand::Transact(Transaction { then, ..Transaction::default() });
            let outcome = client.command(write).await.unwrap();
            assert!(matches!(outcome, Outcome::Transacted(_)), "{outcome:?}");
        }
    });
}

#[test]
fn full_disk_is_reported_at_startup() {
    if !rustix::process::geteuid().is_root() {
        return crate::support::skip_test("only root can mount a small file system");
    }
    let root = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let disk = SmallDisk::mount(root.path().to_owned());
    disk.fill();
    let args = format!("node --id n1 --listen 127.0.0.1:0 --data-dir {}/n1", disk.0.display());
    tenure(&args).run().expect(125).assert_error(&["disk full", "free space"]);
    disk.free();
    let mut command = program();
    command.args(args.split_whitespace()).arg("--json");
    let journal = Arc::default();
    let log_path = std::env::temp_dir().join(format!("tenure-e2e-{}.log", std::process::id()));
    let node = Process::start("n1", command, &log_path, &journal);
    journal.wait(0, "start", |line| line.event == "node_started");
    drop(node);
    fs::remove_file(log_path).unwrap();
}

/// Regression: the unit file passed the hostname that systemd saw when it loaded the unit, which
/// was still the machine image's hostname.
#[test]
fn node_id_defaults_to_the_stored_name_or_the_hostname() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    cluster.kill("n1");
    let host = rustix::system::uname().nodename().to_str().unwrap().to_owned();
    for (dir, name) in [("n1", "n1"), ("new", &host)] {
        let mut node = program();
        let journal = Arc::<Journal>::default();
        node.args(["node", "--json", "--listen", cluster.address("n1"), "--data-dir"])
            .arg(cluster.data_dir(dir));
        let _node = Process::start(name, node, &cluster.path().join("log"), &journal);
        journal.wait(0, "its start", |line| line.event == "node_started");
        let inspected = tenure("cluster inspect --json").arg(cluster.data_dir(dir)).ok().json();
        assert_eq!(inspected["node"], name);
    }
}

/// Regression: the error suggested checking the disk's health.
#[test]
fn directory_named_like_a_log_file_is_reported_as_a_directory() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    cluster.kill("n1");
    fs::create_dir(cluster.data_dir("n1").join(format!("log-{:020}", 9))).unwrap();
    cluster.spawn("n1");
    let (_, stderr) = cluster.wait_for_exit("n1");
    assert!(stderr.contains("move that directory away"), "{stderr}");
}

/// Regression: a node whose own name was missing or stale was only told about `--listen` or `--id`.
#[test]
fn node_whose_name_does_not_resolve_points_to_the_resolver() {
    let probe = Command::new("unshare").args(["-Urn", "true"]).status();
    if !probe.is_ok_and(|status| status.success()) {
        return crate::support::skip_test("lookups cannot be isolated: unshare -Urn fails");
    }
    let dir = tempfile::tempdir().unwrap();
    for (args, advice) in [
        ("--id n1 --peers n1=missing.invalid:7400", "next: make missing.invalid resolve"),
        ("--peers n1=missing.invalid:7400", "next: make its host name resolve"),
        ("--id n1 --peers n1=[fd00::1]:7400", "next: give an address of this machine"),
    ] {
        let node = format!("node {args} --insecure-listen --data-dir {}", dir.path().display());
        let stderr = tenure(&node).started_by("unshare -Urn").run().err;
        assert!(stderr.contains(advice), "{stderr}");
    }
}
