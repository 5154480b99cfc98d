//! `tenure config`: settings stored alongside elections.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::support::{
    Cluster, TIMEOUT,
    cluster::ClusterSpec,
    command::CliCommand,
    etcd::{Etcd, base64, post},
    process::{program, wait_timeout},
};

fn config(cluster: &Cluster, args: &str) -> CliCommand {
    cluster.tenure(&format!("config {args}"))
}

#[test]
fn setting_supports_watch_conditional_write_edit_and_limits() {
    let cluster = ClusterSpec::new(3).without_candidates().start();
    // The cluster has just started, so the write waits until it supports settings.
    let first = config(&cluster, "set plan/a 1 --json").ok().json();
    config(&cluster, "get plan/a").run().assert_value("1");
    config(&cluster, "get plan/b").run().expect(6).assert_error(&["plan/b", "--prefix"]);

    let mut watch = program();
    watch.args(["config", "watch", "--prefix", "plan/"]).env("TENURE_URL", cluster.url());
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut next = || lines.next().unwrap().unwrap();
    assert_eq!(next(), "plan/a\t1");

    let revision = &first["revision"];
    config(&cluster, &format!("set plan/a 2 --if-revision {revision}")).ok();
    let stale_write =
        config(&cluster, &format!("set plan/a 3 --if-revision {revision}")).run().assert_rejected();
    stale_write.expect(4).assert_error(&["precondition failed", "its revision is not"]);
    config(&cluster, "set plan/b --if-revision 0").arg("two words").ok();
    let second = config(&cluster, "set plan/b x --if-revision 0").run().assert_rejected().expect(4);
    second.assert_error(&["precondition failed", "it already exists"]);
    config(&cluster, "rm plan/a").ok();
    config(&cluster, "rm plan/a").run().expect(6).assert_error(&["setting plan/a not found"]);
    assert_eq!([next(), next(), next()], ["plan/a\t2", "plan/b\ttwo words", "plan/a\t(removed)"]);
    watch.kill().unwrap();
    watch.wait().unwrap();

    // The editor gets the current value, and a concurrent write is not overwritten.
    let edit = |editor: &str| {
        let args = format!("{} config edit plan/b", program().get_program().display());
        let mut terminal = Command::new("script");
        terminal.args(["-qec", &args, "/dev/null"]).env("VISUAL", editor);
        terminal.env("TENURE_URL", cluster.url()).env("TMPDIR", cluster.path());
        let output = terminal.stdin(Stdio::null()).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    // Simulate a Ctrl-C meant for a program inside the editor. Regression: it discarded the edit.
    let (code, printed) = edit("kill -INT $PPID; sed -i s/two/three/");
    assert_eq!(code, Some(0), "{printed}");
    assert_eq!(config(&cluster, "get plan/b").ok().out, "three words\n");
    let concurrent_editor = cluster.path().join("interrupt");
    let script = format!(
        "{} config set plan/b other --url {}\necho mine > \"$1\"\n",
        program().get_program().display(),
        cluster.url()
    );
    std::fs::write(&concurrent_editor, script).unwrap();
    let (code, printed) = edit(&format!("sh {}", concurrent_editor.display()));
    assert_eq!(code, Some(4), "{printed}");
    assert!(printed.contains("your text is in"), "{printed}");
    assert_eq!(config(&cluster, "get plan/b").ok().out, "other\n");

    let large_file = cluster.path().join("long");
    std::fs::write(&large_file, "x".repeat(70_000)).unwrap();
    let refused = config(&cluster, "set plan/c").input(&large_file).run();
    refused.expect(5).assert_error(&["70000 bytes", "is too large", "config limit --value"]);
    config(&cluster, "limit --value 100KiB").ok();
    config(&cluster, "set plan/c").input(&large_file).ok();
    config(&cluster, "limit --value 100KiB --together 1TiB")
        .run()
        .expect(2)
        .assert_error(&["1TiB"]);
    config(&cluster, "limit --together 1024GiB").run().expect(5).assert_error(&["at most"]);
    for flag in ["--value", "--together"] {
        config(&cluster, &format!("limit {flag} 0"))
            .run()
            .expect(2)
            .assert_error(&["the limit must be positive: give"]);
    }
    // Unbounded input is read only up to the limit.
    let endless = config(&cluster, "set plan/c").input("/dev/zero".as_ref()).run();
    endless.expect(5).assert_error(&["960 KiB", "64 KiB"]);
    let limits = config(&cluster, "limit --json").ok().json();
    assert_eq!([&limits["value"], &limits["together"]], [102_400, 64 << 20]);
    assert!(limits["used"].as_u64().unwrap() > 70_000, "{limits}");
}

/// Regression: `config set NAME=VALUE` wrote an empty setting with all of that as its name.
#[test]
fn name_equals_value_syntax_is_rejected_with_hint() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let refused = config(&cluster, "set billing/rate=5").run().expect(2);
    refused.assert_error(&["missing value for billing/rate=5", "tenure config set billing/rate 5"]);
    // A name may contain an equals sign.
    let file = cluster.path().join("value");
    std::fs::write(&file, "8").unwrap();
    config(&cluster, "set env=test 7").ok();
    config(&cluster, "set env=live").input(&file).ok();
    assert_eq!(config(&cluster, "get --prefix env").ok().out, "env=live\t8\nenv=test\t7\n");
    // An empty prefix, as from an unset shell variable.
    config(&cluster, "rm --prefix")
        .arg("")
        .run()
        .expect(2)
        .assert_error(&["confirmation", "--yes"]);
    config(&cluster, "set it's/größe 9").ok();
    assert_eq!(config(&cluster, "get --prefix it").ok().out, "it's/größe\t9\n");
    assert!(config(&cluster, "rm --yes --prefix").arg("").ok().err.contains("3 removed"));
}

/// Regression: `config set rate $RATE` in a job emptied the setting when the variable was not set.
#[test]
fn missing_value_does_not_clear_setting() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    config(&cluster, "set rate 5").ok();
    let refused = config(&cluster, "set rate").run().expect(2);
    refused.assert_error(&["missing value for rate", "is empty", "tenure config set rate ''"]);
    config(&cluster, "set").arg("").arg("5").run().expect(2).assert_error(&["not set"]);
    assert_eq!(config(&cluster, "get rate").ok().out, "5\n");
    config(&cluster, "set rate").arg("").ok();
    assert_eq!(config(&cluster, "get rate").ok().out, "\n");
}

/// Regression: Ctrl-C had no effect until the pipe was closed, and a partial value could then be
/// written.
#[test]
fn interrupted_set_writes_nothing() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    config(&cluster, "set plan 1").ok();
    let mut set = program();
    set.args(["config", "set", "plan"]).env("TENURE_URL", cluster.url()).stdin(Stdio::piped());
    let mut set = set.spawn().unwrap();
    // This exceeds the pipe buffer, so the process is reading once the write returns.
    set.stdin.as_mut().unwrap().write_all(&[b'x'; 100_000]).unwrap();
    kill_process(Pid::from_child(&set), Signal::INT).unwrap();
    let status = wait_timeout(&mut set, TIMEOUT).expect("the command exits");
    assert_eq!(status.code(), Some(130));
    assert_eq!(config(&cluster, "get plan").ok().out, "1\n");
}

#[test]
fn watch_warns_when_cluster_is_unreachable() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    config(&cluster, "set plan 1").ok();
    let mut watch = program();
    watch.args(["config", "watch", "plan", "--timeout", "1s"]).env("TENURE_URL", cluster.url());
    let mut watch = watch.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "plan\t1");
    cluster.kill("n1");
    let mut printed = BufReader::new(watch.stderr.take().unwrap()).lines();
    assert!(printed.any(|line| line.unwrap().contains("store is unavailable")));
    watch.kill().unwrap();
    watch.wait().unwrap();
}

#[test]
fn import_copies_etcd_keys_without_overwriting() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let etcd = Etcd::start(cluster.path());
    let put = |key: &str, lease: u64| {
        let body = json!({ "key": base64(key), "value": base64(key), "lease": lease });
        assert_eq!(post(&etcd.address, "kv/put", &body).0, 200);
    };
    // More keys than fit in one response.
    (0..600).for_each(|number| put(&format!("/service/{number:03}"), 0));
    put("elsewhere", 0);
    post(&etcd.address, "lease/grant", &json!({ "TTL": 100, "ID": 7 }));
    put("/service/leader", 7);
    let import = |extra_args: &str| {
        config(
            &cluster,
            &format!("import http://{} --json --prefix /service/ {extra_args}", etcd.address),
        )
    };
    config(&cluster, "set /service/000 mine").ok();
    let copied = import("").run().expect(4).json();
    assert_eq!(copied, json!({ "copied": 599, "left": ["/service/000"], "leased": 1 }));
    assert_eq!(import("--overwrite").ok().json()["copied"], 600);
    let all = config(&cluster, "get --prefix /").ok().out;
    assert!(all.starts_with("/service/000\t/service/000\n") && all.lines().count() == 600, "{all}");
    config(&cluster, "import http://127.0.0.1:1").run().expect(6).assert_error(&["etcd"]);

    // Keys need not be UTF-8, and their total size may exceed one response.
    let put = |key: &str, value: &str| {
        let body = json!({ "key": key, "value": base64(value) });
        assert_eq!(post(&etcd.address, "kv/put", &body).0, 200);
    };
    put("/w==", "odd");
    (0..60).for_each(|number| put(&base64(&format!("long/{number}")), &"x".repeat(60_000)));
    let import = |prefix: &str| {
        config(&cluster, &format!("import http://{} --prefix {prefix}", etcd.address))
    };
    assert!(import("long/").ok().err.contains("60 keys copied"));
    assert_eq!(config(&cluster, "get --prefix long/").ok().out.lines().count(), 60);
    let all = config(&cluster, &format!("import http://{} --json", etcd.address)).run().expect(4);
    assert_eq!(all.json()["copied"], 2, "the key outside the prefix and the non-UTF-8 key");
    put(&base64("more/1"), "1");
    put(&base64("more/2"), &"x".repeat(70_000));
    let aborted_import = import("more/").run().expect(5);
    aborted_import.assert_error(&["cannot copy more/2", "70000 bytes", "1 key copied before it"]);
    put("AGE=", "their own");
    let reserved_key_import =
        config(&cluster, &format!("import http://{}", etcd.address)).run().expect(5);
    reserved_key_import.assert_error(&["cannot copy", "zero byte"]);
    drop(etcd);
    let etcd = Etcd::start_without_json(cluster.path());
    let import_args = format!("import http://{} --prefix more/1 --overwrite", etcd.address);
    assert!(config(&cluster, &import_args).ok().err.contains("1 key copied"));
}
