//! Command lines and surroundings that cannot work: one clear message, a documented exit code.

use std::net::TcpListener;

use crate::support::{DEMO, cluster::Plan, command::Done, ports::free_address, tenure};

/// A command line, its exit code, and words that its message must have.
type Case = (&'static str, i32, &'static [&'static str]);

const CASES: &[Case] = &[
    ("frobnicate", 2, &["frobnicate", "tenure --help"]),
    ("leader", 2, &["<ELECTION>", "tenure leader --help"]),
    ("run nightly ./job --all", 125, &["-- is missing before ./job", "tenure run ... -- ./job"]),
    ("run -- ./job --all", 125, &["the name is missing", "tenure run NAME -- ./job ..."]),
    ("run nightly -c echo hi", 125, &["not quoted", "tenure run ... -c 'echo hi ...'"]),
    ("lock nightly -nc ls -l", 125, &["not quoted", "tenure lock ... -c 'ls -l ...'"]),
    ("run nightly ./job -c file", 125, &["-- is missing before ./job"]),
    ("lock gpu -n 3 -- ./train", 125, &["no number follows -n", "NAME --slots 3 -- COMMAND"]),
    ("lock -n 3 gpu ./train", 125, &["no number follows -n"]),
    ("run nightly --al -- ./job", 125, &["--al", "tenure run --help"]),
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
    ("campaign demo --ttl 5s..1s", 2, &["5s", "1s", "longer"]),
    ("campaign demo --ttl 1s..", 2, &["a number and a unit"]),
    ("campaign demo --priority high", 2, &["high"]),
    ("evict demo --ban never --yes", 2, &["never"]),
    ("resign demo --if-token x", 2, &["x"]),
    ("transfer demo", 2, &["--to"]),
    ("cluster add n4", 2, &["n4", "HOST:PORT"]),
    ("cluster remove", 2, &["<NODE>"]),
    ("cluster recover --moved a=h:1 --longest-lease 5s", 2, &["--moved", "--longest-lease"]),
    ("cluster recover --moved a=h:1 --certs c", 2, &["--certs does nothing here"]),
    ("cluster recover --url tenure://127.0.0.1:1", 2, &["--url does nothing here"]),
    ("cluster backup f --timeout 1s", 2, &["--timeout does nothing here", "--data-dir"]),
    ("cluster restore f --id a --url tenure://127.0.0.1:1", 2, &["--url does nothing here"]),
    ("cluster inspect d --url tenure://127.0.0.1:1", 2, &["--url does nothing here"]),
    ("--dir d cluster inspect", 2, &["--dir does nothing here", "tenure cluster inspect --help"]),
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
fn every_mistake_has_one_clear_message() {
    for (words, code, needed) in CASES {
        let done = tenure(words).run().expect(*code);
        done.explains(needed);
        assert_eq!(done.out, "", "{words}");
        // Behind `--` it would be the command's.
        assert_is_json(&tenure(&format!("--json {words}")).run().expect(*code), *code);
    }
}

/// Taken for not set, either let every host lead by itself.
#[test]
fn an_empty_place_is_a_mistake_wherever_it_is_said() {
    for (words, code) in [("run demo", 125), ("lock demo", 125), ("leader demo", 2)] {
        for variable in ["", "mem://other"] {
            let call = tenure(words).arg("--url").arg("").env("TENURE_URL", variable);
            call.run().expect(code).explains(&["--url is empty", "each host"]);
        }
        for variable in ["TENURE_URL", "TENURE_PEERS", "TENURE_DIR", "TENURE_CERTS"] {
            if words == "leader demo" && variable == "TENURE_PEERS" {
                continue;
            }
            let call = tenure(words).env(variable, " \r\n");
            let call = match words {
                "leader demo" => call,
                _ => call.arg("--").arg("echo").arg("ran"),
            };
            let done = call.run().expect(code);
            done.explains(&[&format!("{variable} is blank"), "each host", "unset it"]);
            assert_eq!(done.out, "");
        }
    }
    // What looks for no election needs no place.
    tenure("explain 122").env("TENURE_URL", " ").ok();
    tenure("explain 122").env("TENURE_URL", "host=h password=p").ok();
    let backup = tenure("cluster backup f --data-dir /no/such").env("TENURE_URL", " ").run();
    backup.explains(&["/no/such is not the data directory of a node"]);
    // Another place is said.
    let dir = tempfile::tempdir().unwrap();
    let url = format!("--url=file://{}", dir.path().display());
    let run = |url: &str| tenure("run demo").arg(url).arg("--").arg("echo").arg("ran");
    assert_eq!(run(&url).env("TENURE_URL", "").ok().out, "ran\n");
    // What surrounds it makes no other election, and nothing invisible stays inside.
    for around in [format!("{url}\r\n"), format!("--url= 'file://{}' ", dir.path().display())] {
        assert_eq!(run(&around).ok().out, "ran\n");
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
    let hidden = run(&format!("{url}/a\rb")).run().expect(125);
    hidden.explains(&["a carriage return (U+000D)", "--url"]);
}

/// Read by systemd and by a shell, one line of a file named two places, and two led.
#[test]
fn a_comment_behind_a_place_is_a_mistake_and_a_number_sign_in_it_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let (place, run) = (dir.path().display(), || tenure("run demo -- sh -c"));
    for value in ["file:///tmp/$USER/jobs", "file:///tmp/jobs;"] {
        let done = run().arg("echo ran").env("TENURE_URL", value).run().expect(125);
        done.explains(&["TENURE_URL", "a shell reads that"]);
    }
    let node = tenure("node --id n1 --listen 127.0.0.1:1").env("TENURE_DATA_DIR", "~/node");
    node.run().expect(2).explains(&["a shell reads that"]);
    for (variable, value) in [
        ("TENURE_URL", format!("file://{place}/a  # shared")),
        ("TENURE_ELECTIONS", format!("{place}/a  # shared")),
        ("TENURE_DIR", format!("{place}/a  # shared")),
        ("TENURE_CERTS", format!("{place}/a  # shared")),
    ] {
        let done = run().arg("echo ran").env(variable, &value).run().expect(125);
        done.explains(&[variable, "holds a comment", "systemd"]);
        assert_eq!(done.out, "", "{variable}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    // Inside, another one finds the same place by what it is given.
    let inner = format!("{} leader demo", env!("CARGO_BIN_EXE_tenure"));
    let url = format!("file://{place}/a%20%23%201");
    let found = run().arg(inner).env("TENURE_URL", url).ok();
    assert_eq!(found.out.lines().count(), 1, "{found:?}");
    assert!(dir.path().join("a # 1/demo.json").exists());
}

/// What TENURE_URL names was asked, and an eviction was carried out there.
#[test]
fn a_directory_that_is_typed_outweighs_a_url_in_the_environment() {
    for words in ["leader demo", "evict demo --yes", "ls", "cluster status"] {
        let call = tenure(&format!("{words} --dir /no/such")).url("tenure://127.0.0.1:1");
        call.run().expect(3).explains(&["no cluster found", "/no/such"]);
    }
    // The doctor looks at stores only, and had none to look at any more.
    let doctor = tenure("doctor --dir /no/such --timeout 1s").url("tenure://127.0.0.1:1");
    assert!(doctor.run().expect(3).err.contains("--dir does nothing"));
}

/// What 0.1.0 let pass beside a --url that was typed still passes.
#[test]
fn what_a_member_needs_is_refused_where_there_is_no_member() {
    let dir = tempfile::tempdir().unwrap();
    let run = |flag: &str| {
        let words = format!("run demo --url file://{} {flag} -- echo ran", dir.path().display());
        tenure(&words).env("TENURE_PEERS", "a=127.0.0.1:1")
    };
    run("--etcd 127.0.0.1:1").run().expect(125).explains(&["--etcd needs --peers", "--url"]);
    assert_eq!(run("--node-id a").ok().out, "ran\n");
}

/// Inside a `tenure run`, `TENURE_ID` names the candidate, and no node of this machine.
#[test]
fn the_name_of_the_tenure_run_around_is_nobody_elses() {
    for (words, needed) in
        [("cluster restore /nonexistent/file", "--id <NAME>"), ("cluster inspect", "which node")]
    {
        let inside = tenure(words).env("TENURE_EVENT", "start").env("TENURE_ID", "outer");
        inside.run().expect(2).explains(&[needed]);
    }
}

/// With `--json` the same is said as one object on standard error.
fn assert_is_json(done: &Done, code: i32) {
    let said = done.err.lines().last().unwrap_or_default();
    let said: serde_json::Value =
        serde_json::from_str(said).unwrap_or_else(|error| panic!("{error}: {done:#?}"));
    assert_eq!(said["code"], code, "{done:#?}");
    assert!(["error", "why", "next"].iter().all(|key| said[key].is_string()), "{done:#?}");
}

#[test]
fn peers_that_cannot_be_a_cluster_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let start = |peers: &str| {
        let words = format!("node --id n1 --data-dir {}/n1 --peers {peers}", dir.path().display());
        tenure(&words).run().expect(2)
    };
    start("n2=127.0.0.1:1").explains(&["n1", "n2", "--join"]);
    start("n1=127.0.0.1:1,n1=127.0.0.1:2").explains(&["n1 twice"]);
    start("n1=127.0.0.1:1,n2=127.0.0.1:1").explains(&["127.0.0.1:1"]);
    let eight: Vec<_> = (1..=8).map(|n| format!("n{n}=127.0.0.1:{n}")).collect();
    start(&eight.join(",")).explains(&["8 founding voters", "--join"]);
    assert!(!dir.path().join("n1").join("identity.json").exists(), "nothing was founded");
}

#[test]
fn a_taken_port_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let taken = TcpListener::bind(&address).unwrap();
    let words = format!("node --id n1 --data-dir {}/n1 --listen {address}", dir.path().display());
    tenure(&words).run().expect(4).explains(&[&address, "in use", "--listen"]);
    drop(taken);
    // The command that failed works once the port is free.
    let mut command = crate::support::process::program();
    command.args(words.split_whitespace()).arg("--json");
    let journal = std::sync::Arc::default();
    let said = dir.path().join("log");
    let node = crate::support::process::Process::start("n1", command, &said, &journal);
    journal.wait(0, "start", |line| line.event == "node_started");
    drop(node);
}

#[test]
fn a_cluster_that_cannot_be_joined_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let nobody = free_address();
    let words = format!(
        "node --id n4 --data-dir {}/n4 --listen {} --join {nobody}",
        dir.path().display(),
        free_address()
    );
    // What is typed outweighs the founders that the settings of the machine still name.
    let joins = tenure(&words).env("TENURE_PEERS", "n1=127.0.0.1:1,n4=127.0.0.1:2");
    joins.run().expect(3).explains(&[&nobody, "--join"]);
}

#[test]
fn a_node_of_another_cluster_is_kept_out() {
    let mut cluster = Plan::new(3).start();
    let leader = cluster.leader();
    let mark = cluster.journal.mark();
    // The stranger thinks that it belongs here: same names and addresses, but founded under a name.
    let stranger = cluster.another(&[&leader.id]);
    cluster.kill(&stranger);
    let mut words = cluster.arguments(&stranger);
    words.retain(|word| !word.starts_with("--data-dir"));
    words.push(format!("--data-dir={}", cluster.path().join("other").display()));
    words.push(String::from("--cluster=other"));
    let mut command = crate::support::process::program();
    command.args(words).arg("--json");
    let said = cluster.path().join("other.log");
    let journal = std::sync::Arc::default();
    let other = crate::support::process::Process::start("other", command, &said, &journal);
    let counted = || {
        let status = cluster.tenure_at(&leader.id, "cluster status --json").ok().json();
        status["refused"]["wrong_cluster"].as_u64().unwrap_or(0)
    };
    cluster.journal.wait_until("refusal", |_| (counted() > 0).then_some(()));
    assert!(other.stderr().contains("wrong cluster"), "{}", other.stderr());
    drop(other);
    cluster.start_node(&stranger);
    assert_eq!(cluster.leader(), leader);
    let lines = cluster.journal.lines();
    let noticed = lines[mark..].iter().find(|line| line.is("lost", DEMO));
    assert!(noticed.is_none(), "{noticed:?}");
    cluster.everybody_says(&leader);
}
