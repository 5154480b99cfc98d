//! Invalid command lines and environments must produce one clear message and a documented exit
//! code.

use std::net::TcpListener;

use crate::support::{DEMO, cluster::ClusterSpec, command::CliOutput, ports::free_address, tenure};

/// A command line, its exit code, and fragments that its message must contain.
type UsageErrorCase = (&'static str, i32, &'static [&'static str]);

const CASES: &[UsageErrorCase] = &[
    ("frobnicate", 2, &["frobnicate", "tenure --help"]),
    ("leader", 2, &["<ELECTION>", "tenure leader --help"]),
    ("run nightly ./job --all", 125, &["-- is missing before ./job", "tenure run ... -- ./job"]),
    ("run -- ./job --all", 125, &["the name is missing", "tenure run NAME -- ./job ..."]),
    ("run nightly -c echo hi", 125, &["not quoted", "tenure run ... -c 'echo hi ...'"]),
    ("lock nightly -nc ls -l", 125, &["not quoted", "tenure lock ... -c 'ls -l ...'"]),
    ("run nightly ./job -c file", 125, &["-- is missing before ./job"]),
    ("lock gpu -n 3 -- ./train", 125, &["-n takes no number", "NAME --slots 3 -- COMMAND"]),
    ("lock -n 3 gpu ./train", 125, &["-n takes no number"]),
    ("run nightly --al -- ./job", 125, &["--al", "tenure run --help"]),
    ("run nightly --retries 3 -- ./job", 125, &["--retries", "--attempts"]),
    ("run nightly --ttl 5 -- ./job", 125, &["unit", "tenure run --help"]),
    ("lock nightly --insecure-listen -- ./job", 125, &["--insecure-listen", "--listen"]),
    ("run nightly --again -- true", 125, &["--again", "--once-per"]),
    ("run nightly --listen 0.0.0.0:1 -- true", 125, &["other machines", "--insecure-listen"]),
    ("run nightly --once-per 1d@Mars/Base -- true", 125, &["Mars/Base", "Europe/Berlin"]),
    ("run nightly --cwd /no/such/dir -- true", 125, &["/no/such/dir", "--cwd"]),
    ("run nightly --http-token-file f -- true", 125, &["--http-token-file needs --http"]),
    ("address web 10.0.0.5/24@lo --slots 2", 125, &["an address", "--slots"]),
    ("leader demo --frob", 2, &["--frob", "tenure leader --help"]),
    ("leader demo --timeout 0s", 2, &["0s"]),
    ("leader demo --timeout soon", 2, &["soon", "300ms"]),
    ("leader demo --all --wait", 2, &["--all"]),
    ("leader demo --url consul://127.0.0.1:1", 2, &["consul://", "tenure://"]),
    ("leader demo --url tenure://127.0.0.1", 2, &["no port"]),
    ("leader demo --url host=h,password=p", 2, &["connection string", "postgres://USER"]),
    ("leader a*b --url tenure://127.0.0.1:1", 2, &["a*b"]),
    ("leader demo --url tenure://127.0.0.1:1 --timeout 200ms", 3, &["no node", "127.0.0.1:1"]),
    ("campaign demo --ttl 5", 2, &["unit"]),
    ("campaign demo --ttl 5s..1s", 2, &["5s", "1s", "exceed"]),
    ("campaign demo --ttl 1s..", 2, &["a number and a unit"]),
    ("campaign demo --priority high", 2, &["high"]),
    ("evict demo --ban never --yes", 2, &["never"]),
    ("resign demo --if-token x", 2, &["x"]),
    ("transfer demo", 2, &["--to"]),
    ("cluster add n4", 2, &["n4", "HOST:PORT"]),
    ("cluster remove", 2, &["<NODE>"]),
    ("cluster recover --moved a=h:1 --longest-lease 5s", 2, &["--moved", "--longest-lease"]),
    ("cluster recover --moved a=h:1 --certs c", 2, &["--certs has no effect here"]),
    ("cluster recover --url tenure://127.0.0.1:1", 2, &["--url has no effect here"]),
    ("cluster backup f --timeout 1s", 2, &["--timeout has no effect here", "--data-dir"]),
    ("cluster restore f --id a --url tenure://127.0.0.1:1", 2, &["--url has no effect here"]),
    ("cluster inspect d --url tenure://127.0.0.1:1", 2, &["--url has no effect here"]),
    ("--dir d cluster inspect", 2, &["--dir has no effect here", "tenure cluster inspect --help"]),
    ("node --id n1 --frob", 2, &["--frob", "tenure node --help"]),
    ("node --id no!good", 2, &["no!good"]),
    ("node --id n1 --ttl soon", 2, &["soon", "300ms"]),
    ("node --id n1 --ttl 5ms", 2, &["10ms"]),
    ("node --id n1 --ttl=-1s", 2, &["-1s"]),
    ("node --id n1 --heartbeat 0s", 2, &["0s"]),
    ("node --id n1 --drift 50%", 2, &["50%", "20%"]),
    ("node --id n1 --drift 1", 2, &["unit"]),
    ("node --id n1 --voters 9", 2, &["9"]),
    ("node --id n1 --listen here", 2, &["here", "HOST:PORT"]),
    ("node --id n1 --listen 0.0.0.0:7400", 2, &["other machines", "--insecure-listen"]),
    ("node --id n1 --peers n1=127.0.0.1:1 --join 127.0.0.1:2", 2, &["--join"]),
    ("node --id n1 --listen n1=127.0.0.1:1", 2, &["n1=127.0.0.1:1", "HOST:PORT"]),
    ("node --id n1 --ttl 1s --election-timeout 500ms", 2, &["--ttl 1.5s", "333ms"]),
    ("node --id n1 --election-timeout 100ms --heartbeat 50ms", 2, &["150ms"]),
    ("node --id n1 --http-token-file f", 2, &["--http-token-file needs --http"]),
    ("dev --nodes 0", 2, &["0"]),
    ("dev --http 127.0.0.1:0 status", 2, &["--http", "starting a cluster"]),
    ("dev --ttl 1ms", 2, &["10ms"]),
];

#[test]
fn every_usage_error_has_one_clear_message() {
    for (args, code, fragments) in CASES {
        let output = tenure(args).run().expect(*code);
        output.assert_error(fragments);
        assert_eq!(output.out, "", "{args}");
        // Put `--json` first: after `--` it would be passed to the command.
        assert_is_json(&tenure(&format!("--json {args}")).run().expect(*code), *code);
    }
}

/// Regression: an empty value was treated as unset, so every host led its own local election.
#[test]
fn empty_target_is_rejected_in_flags_and_environment() {
    for (args, code) in [("run demo", 125), ("lock demo", 125), ("leader demo", 2)] {
        for variable in ["", "mem://other"] {
            let call = tenure(args).arg("--url").arg("").env("TENURE_URL", variable);
            call.run().expect(code).assert_error(&["--url is empty", "each host"]);
        }
        for variable in ["TENURE_URL", "TENURE_PEERS", "TENURE_DIR", "TENURE_CERTS"] {
            if args == "leader demo" && variable == "TENURE_PEERS" {
                continue;
            }
            let call = tenure(args).env(variable, " \r\n");
            let call = match args {
                "leader demo" => call,
                _ => call.arg("--").arg("echo").arg("ran"),
            };
            let output = call.run().expect(code);
            output.assert_error(&[&format!("{variable} is blank"), "each host", "unset it"]);
            assert_eq!(output.out, "");
        }
    }
    // Commands that use no election need no target.
    tenure("explain 122").env("TENURE_URL", " ").ok();
    tenure("explain 122").env("TENURE_URL", "host=h password=p").ok();
    let backup = tenure("cluster backup f --data-dir /no/such").env("TENURE_URL", " ").run();
    backup.assert_error(&["/no/such is not the data directory of a node"]);
    // An explicit `--url` overrides the empty variable.
    let dir = tempfile::tempdir().unwrap();
    let url = format!("--url=file://{}", dir.path().display());
    let run = |url: &str| tenure("run demo").arg(url).arg("--").arg("echo").arg("ran");
    assert_eq!(run(&url).env("TENURE_URL", "").ok().out, "ran\n");
    // Surrounding whitespace and quotes are trimmed. Invisible characters inside are rejected.
    for padded in [format!("{url}\r\n"), format!("--url= 'file://{}' ", dir.path().display())] {
        assert_eq!(run(&padded).ok().out, "ran\n");
    }
    assert_eq!(
        std::fs::read_dir(dir.path().parent().unwrap())
            .unwrap()
            .filter(|entry| {
                let name = entry.as_ref().unwrap().file_name();
                name.to_string_lossy()
                    .starts_with(&*dir.path().file_name().unwrap().to_string_lossy())
            })
            .count(),
        1
    );
    let output = run(&format!("{url}/a\rb")).run().expect(125);
    output.assert_error(&["a carriage return (U+000D)", "--url"]);
}

/// Regression: systemd and a shell parsed the same line as different targets, which gave two
/// leaders.
#[test]
fn trailing_comment_in_a_target_is_rejected_but_an_encoded_hash_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display();
    let run = || tenure("run demo -- sh -c");
    for value in ["file:///tmp/$USER/jobs", "file:///tmp/jobs;"] {
        let output = run().arg("echo ran").env("TENURE_URL", value).run().expect(125);
        output.assert_error(&["TENURE_URL", "a shell interprets that"]);
    }
    let node = tenure("node --id n1 --listen 127.0.0.1:1").env("TENURE_DATA_DIR", "~/node");
    node.run().expect(2).assert_error(&["a shell interprets that"]);
    for (variable, value) in [
        ("TENURE_URL", format!("file://{path}/a  # shared")),
        ("TENURE_ELECTIONS", format!("{path}/a  # shared")),
        ("TENURE_DIR", format!("{path}/a  # shared")),
        ("TENURE_CERTS", format!("{path}/a  # shared")),
    ] {
        let output = run().arg("echo ran").env(variable, &value).run().expect(125);
        output.assert_error(&[variable, "contains a comment", "systemd"]);
        assert_eq!(output.out, "", "{variable}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    // A nested command finds the same store through the environment that it inherits.
    let inner = format!("{} leader demo", env!("CARGO_BIN_EXE_tenure"));
    let url = format!("file://{path}/a%20%23%201");
    let output = run().arg(inner).env("TENURE_URL", url).ok();
    assert_eq!(output.out.lines().count(), 1, "{output:?}");
    assert!(dir.path().join("a # 1/demo.json").exists());
}

/// Regression: the command went to the cluster in TENURE_URL, and evicted its leader.
#[test]
fn dir_flag_overrides_url_in_the_environment() {
    for args in ["leader demo", "evict demo --yes", "ls", "cluster status"] {
        let call = tenure(&format!("{args} --dir /no/such")).url("tenure://127.0.0.1:1");
        call.run().expect(3).assert_error(&["no cluster found", "/no/such"]);
    }
    // `doctor` only checks stores, so `--dir` used to leave it with nothing to check.
    let doctor = tenure("doctor --dir /no/such --timeout 1s").url("tenure://127.0.0.1:1");
    assert!(doctor.run().expect(3).err.contains("--dir is ignored"));
}

#[test]
fn node_flags_are_rejected_without_an_embedded_node() {
    let dir = tempfile::tempdir().unwrap();
    let run = |flag: &str| {
        let args = format!("run demo --url file://{} {flag} -- echo ran", dir.path().display());
        tenure(&args).env("TENURE_PEERS", "a=127.0.0.1:1")
    };
    run("--etcd 127.0.0.1:1").run().expect(125).assert_error(&["--etcd needs --peers", "--url"]);
    run("--node-id a").run().expect(125).assert_error(&["--node-id needs --peers", "--url"]);
}

/// Inside `tenure run`, `TENURE_ID` names the candidate, not a local node.
#[test]
fn id_of_an_enclosing_run_is_not_used_as_node_id() {
    for (args, fragments) in
        [("cluster restore /nonexistent/file", "--id <NAME>"), ("cluster inspect", "which node")]
    {
        let nested_command = tenure(args).env("TENURE_EVENT", "start").env("TENURE_ID", "outer");
        nested_command.run().expect(2).assert_error(&[fragments]);
    }
}

/// Asserts that with `--json` the error is printed as one object on stderr.
fn assert_is_json(output: &CliOutput, code: i32) {
    let last_line = output.err.lines().last().unwrap_or_default();
    let json: serde_json::Value =
        serde_json::from_str(last_line).unwrap_or_else(|error| panic!("{error}: {output:#?}"));
    assert_eq!(json["code"], code, "{output:#?}");
    assert!(["error", "why", "next"].iter().all(|key| json[key].is_string()), "{output:#?}");
}

#[test]
fn invalid_peer_lists_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let start = |peers: &str| {
        let args = format!("node --id n1 --data-dir {}/n1 --peers {peers}", dir.path().display());
        tenure(&args).run().expect(2)
    };
    start("n2=127.0.0.1:1").assert_error(&["n1", "n2", "--join"]);
    start("n1=127.0.0.1:1,n1=127.0.0.1:2").assert_error(&["n1 twice"]);
    start("n1=127.0.0.1:1,n2=127.0.0.1:1").assert_error(&["127.0.0.1:1"]);
    let eight: Vec<_> = (1..=8).map(|n| format!("n{n}=127.0.0.1:{n}")).collect();
    start(&eight.join(",")).assert_error(&["8 founding voters", "--join"]);
    assert!(!dir.path().join("n1").join("identity.json").exists(), "nothing was founded");
}

#[test]
fn error_names_the_port_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let listener = TcpListener::bind(&address).unwrap();
    let args = format!("node --id n1 --data-dir {}/n1 --listen {address}", dir.path().display());
    tenure(&args).run().expect(4).assert_error(&[&address, "in use", "--listen"]);
    drop(listener);
    // The command that failed works once the port is free.
    let mut command = crate::support::process::program();
    command.args(args.split_whitespace()).arg("--json");
    let journal = std::sync::Arc::default();
    let log_path = dir.path().join("log");
    let node = crate::support::process::Process::start("n1", command, &log_path, &journal);
    journal.wait(0, "start", |line| line.event == "node_started");
    drop(node);
}

#[test]
fn error_names_the_unreachable_join_address() {
    let dir = tempfile::tempdir().unwrap();
    let unreachable = free_address();
    let args = format!(
        "node --id n4 --data-dir {}/n4 --listen {} --join {unreachable}",
        dir.path().display(),
        free_address()
    );
    // `--join` overrides the `TENURE_PEERS` that the host's settings still have.
    let join_command = tenure(&args).env("TENURE_PEERS", "n1=127.0.0.1:1,n4=127.0.0.1:2");
    join_command.run().expect(3).assert_error(&[&unreachable, "--join"]);
}

#[test]
fn node_of_another_cluster_is_rejected() {
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let from = cluster.journal.position();
    // The foreign node has the same names and addresses, but was founded with a cluster name.
    let victim = cluster.other_live_node(&[&leader.id]);
    cluster.kill(&victim);
    let mut args = cluster.node_args(&victim);
    args.retain(|arg| !arg.starts_with("--data-dir"));
    args.push(format!("--data-dir={}", cluster.path().join("other").display()));
    args.push(String::from("--cluster=other"));
    let mut command = crate::support::process::program();
    command.args(args).arg("--json");
    let log_path = cluster.path().join("other.log");
    let journal = std::sync::Arc::default();
    let other = crate::support::process::Process::start("other", command, &log_path, &journal);
    let refusals = || {
        // The command fails while the cluster replaces its quorum leader, which the victim may have been.
        let status = cluster.tenure_at(&leader.id, "cluster status --json").run().json();
        status["refused"]["wrong_cluster"].as_u64().unwrap_or(0)
    };
    cluster.journal.wait_until("refusal", |_| (refusals() > 0).then_some(()));
    // The node logs the refusal, unless it exits first because a peer still lists it as a member.
    let is_explained =
        |log: String| log.contains("wrong cluster") || log.contains("second cluster");
    cluster.journal.wait_until("explanation", |_| is_explained(other.stderr()).then_some(()));
    drop(other);
    cluster.start_node(&victim);
    assert_eq!(cluster.leader(), leader);
    let lines = cluster.journal.lines();
    let lost = lines[from..].iter().find(|line| line.is("lost", DEMO));
    assert!(lost.is_none(), "{lost:?}");
    cluster.assert_all_report(&leader);
}
