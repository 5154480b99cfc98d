//! Tests of help texts and error messages. They need no cluster.

use std::{
    path::Path,
    process::{Command, Output},
};

/// Runs the real binary, isolated from the settings and clusters of the user who runs the test.
fn tenure(arguments: &[&str], dir: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tenure"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("TENURE_") {
            command.env_remove(name);
        }
    }
    command
        .args(arguments)
        .env("XDG_RUNTIME_DIR", dir)
        .env("XDG_STATE_HOME", dir)
        .env("TENURE_ELECTIONS", dir.join("tenure/elections"))
        .env("TENURE_CLIENT_ENV", "/dev/null")
        .env("COLUMNS", "100")
        .env("NO_COLOR", "1")
        .output()
        .expect("the program starts")
}

/// Returns the stderr and exit code of a failing command.
fn failure(arguments: &[&str]) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let output = tenure(arguments, dir.path());
    assert!(output.stdout.is_empty(), "data on standard output: {output:?}");
    let text = String::from_utf8(output.stderr).expect("text");
    let text = text.replace(&dir.path().display().to_string(), "DIR");
    format!("{text}exit code {}", output.status.code().expect("an exit code"))
}

fn help(arguments: &[&str]) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let output = tenure(arguments, dir.path());
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn the_first_help() {
    insta::assert_snapshot!(help(&["--help"]));
}

#[test]
fn help_subcommand_matches_help_flag() {
    assert_eq!(help(&["help", "run"]), help(&["run", "--help"]));
    assert_eq!(help(&["help", "cluster", "remove"]), help(&["cluster", "remove", "--help"]));
}

#[test]
fn the_brief_help_of_run() {
    insta::assert_snapshot!(help(&["run", "-h"]));
}

#[test]
fn subcommand_help_matches_snapshots() {
    insta::assert_snapshot!("help-node", help(&["node", "--help"]));
    insta::assert_snapshot!("help-certs", help(&["certs", "--help"]));
    insta::assert_snapshot!("help-dev", help(&["dev", "--help"]));
    insta::assert_snapshot!("help-leader", help(&["leader", "--help"]));
}

#[test]
fn help_of_lock_leaves_the_options_of_services_to_run() {
    let text = help(&["lock", "--help"]);
    assert!(text.contains("--slots") && text.contains("tenure run --help"), "{text}");
    assert!(!text.contains("--etcd-users") && !text.contains("--on-promote"), "{text}");
    help(&["lock", "a", "--on-promote", "true", "--dry-run"]);
}

#[test]
fn guess_at_a_dashboard_command_is_pointed_to_the_agent() {
    let text = failure(&["dashboard"]);
    assert!(text.contains("tenure agent --url") && text.ends_with("exit code 2"), "{text}");
}

#[test]
fn no_cluster_anywhere() {
    insta::assert_snapshot!(failure(&["leader", "demo"]));
}

#[test]
fn no_local_cluster_to_do_something_to() {
    insta::assert_snapshot!(failure(&["dev", "kill", "leader"]));
    let printed = failure(&["dev", "--voters", "3", "kill", "leader"]);
    assert!(printed.contains("--voters applies only when starting a cluster"), "{printed}");
}

#[test]
fn json_error_is_one_object() {
    let text = failure(&["leader", "demo", "--json"]);
    let (line, exit) = text.split_once('\n').unwrap();
    let value: serde_json::Value = serde_json::from_str(line).unwrap();
    assert_eq!(value["code"], 3);
    for key in ["error", "why", "next"] {
        assert!(value[key].is_string(), "{key}");
    }
    assert_eq!(exit, "exit code 3");
}

#[test]
fn doctor_checks_the_host_and_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", dir.path().display());
    let data = dir.path().display().to_string();
    let output = tenure(&["doctor", "--url", &url, "--data-dir", &data, "--json"], dir.path());
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let machine = report["machine"].as_array().expect("checks of the machine");
    let names: Vec<_> = machine.iter().filter_map(|check| check["check"].as_str()).collect();
    for name in ["exit detection", "stalls", "disk"] {
        assert!(names.contains(&name), "{name} is not in {names:?}");
    }
    assert_eq!(report["store"]["store"], "file");
    assert!(report["store"]["worst_failover_ms"].as_u64() >= report["store"]["ttl_ms"].as_u64());
    // The store's guarantee depends on the directory's file system, which the doctor checks.
    assert_eq!(report["store"]["guarantees"]["one-holder"]["holds"], "if");
    // On a busy host the stall check fails, so accept either result.
    let is_healthy = report["good"].as_bool().expect("a verdict");
    assert_eq!(output.status.code(), Some(i32::from(!is_healthy)));
}

#[test]
fn usage_errors_match_snapshots() {
    for (name, arguments) in [
        ("unknown-flag", &["leader", "demo", "--al"] as &[&str]),
        ("unknown-command", &["leadr"]),
        ("no-unit", &["leader", "demo", "--wait", "5"]),
        ("bad-election", &["leader", "a b"]),
        ("bad-peers", &["node", "--id", "n1", "--peers", "n1"]),
        ("bad-drift", &["node", "--id", "n1", "--drift", "40%"]),
        ("bad-ttl", &["node", "--id", "n1", "--ttl", "1ms"]),
        ("short-ttl", &["node", "--id", "n1", "--ttl", "300ms", "--election-timeout", "1s"]),
        ("open-address", &["node", "--id", "n1", "--listen", "0.0.0.0:7400"]),
        ("bad-url", &["leader", "demo", "--url", "consul://127.0.0.1"]),
    ] {
        insta::assert_snapshot!(name, without_stores(&failure(arguments)));
    }
}

/// Which stores are known depends on the features of the build.
fn without_stores(text: &str) -> String {
    let line = |line: &str| match line.split_once("supported schemes: ") {
        Some((before, _)) => format!("{before}supported schemes: STORES"),
        None => line.to_owned(),
    };
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn usage_errors_honour_json_flag() {
    for arguments in [
        &["leader", "--json"] as &[&str],
        &["--json", "leader", "demo", "--al"],
        &["leadr", "--json"],
        &["node", "--id", "n1", "--ttl", "300ms", "--election-timeout", "1s", "--json"],
    ] {
        let text = failure(arguments);
        let (line, exit) = text.split_once('\n').unwrap();
        let value: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!((&value["code"], exit), (&serde_json::json!(2), "exit code 2"), "{text}");
    }
}

/// Regression: with a closed stdout, the exit code of `tenure check` looked like a crash.
#[test]
fn check_keeps_its_exit_code_when_stdout_is_closed() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut check = Command::new(env!("CARGO_BIN_EXE_tenure"));
    check.args(["check", "--no-such-flag"]).stdout(writer).stderr(std::process::Stdio::null());
    assert_eq!(check.status().expect("the program starts").code(), Some(3));
}

#[test]
fn the_parent_must_be_the_parent() {
    insta::assert_snapshot!(failure(&["node", "--id", "n1", "--die-with-parent", "1"]));
}

#[test]
fn node_rejects_used_port_and_file_as_data_dir() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let text = failure(&["node", "--id", "n1", "--listen", &address]);
    assert!(text.contains(&address) && text.ends_with("exit code 4"), "{text}");
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let text = failure(&["node", "--id", "n1", "--listen", "127.0.0.1:0", "--data-dir", path]);
    assert!(text.contains("not a directory") && text.ends_with("exit code 2"), "{text}");
}

#[test]
fn completions_and_man_pages_are_generated() {
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        assert!(help(&["completions", shell]).contains("tenure"), "{shell}");
    }
    assert!(help(&["man"]).contains(".TH tenure 1"));
    assert!(help(&["man", "dev", "kill"]).contains("EXIT STATUS"));
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    let output = tenure(&["man", "--dir", pages.to_str().unwrap()], dir.path());
    assert!(output.status.success(), "{output:?}");
    assert!(pages.join("tenure-leader.1").exists());
}

#[test]
fn man_ignores_tenure_dir_variable() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_tenure"))
        .arg("man")
        .env("TENURE_DIR", dir.path())
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(".TH tenure 1"), "{output:?}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn version_is_printed() {
    assert!(help(&["version"]).starts_with(concat!("tenure ", env!("CARGO_PKG_VERSION"))));
    let value: serde_json::Value = serde_json::from_str(&help(&["version", "--json"])).unwrap();
    assert_eq!(value["version"], env!("CARGO_PKG_VERSION"));
}

/// Generated passwords contain `/ + = # ? @`. No part of one may be printed, however the URL is
/// written and whether or not the command succeeds.
#[test]
fn no_part_of_a_password_is_printed() {
    let dir = tempfile::tempdir().expect("a directory");
    let passwords = ["Qxv/W7zk", "Qxv#W7zk", "Qxv?W7zk", "Qxv@W7zk", "Qxv W7zk", "Qxv\nW7zk"];
    for store in ["redis", "redis+sentinel", "postgres", "etcd", "zk", "reddis"] {
        for password in passwords {
            // The third form has no host. An `@` in the password would give it one, so skip that
            // case.
            let hosts = ["joe:WORD@127.0.0.1:1/0", "joe:WORD@", "joe:WORD"];
            for host in &hosts[..if password.contains('@') { 2 } else { 3 }] {
                let url = format!("{store}://{}", host.replace("WORD", password));
                for args in [
                    &["run", "pw", "--dry-run", "-u", &url, "--", "true"][..],
                    &["status", "-u", &url],
                ] {
                    let output = tenure(args, dir.path());
                    let printed = [output.stdout, output.stderr].concat();
                    let printed = String::from_utf8_lossy(&printed);
                    assert!(
                        !printed.contains("Qxv") && !printed.contains("W7zk"),
                        "{args:?}: {printed}"
                    );
                }
            }
        }
    }
    let mut help = Command::new(env!("CARGO_BIN_EXE_tenure"));
    let help = help.args(["run", "--help"]).env("TENURE_URL", "redis://:Qxv@h").output();
    let help = String::from_utf8(help.expect("the program starts").stdout).expect("text");
    assert!(help.contains("TENURE_URL") && !help.contains("Qxv"), "{help}");
}

/// A URL may be misplaced: in another flag, without its flag, or instead of a subcommand.
#[test]
fn usage_errors_never_echo_a_password() {
    let login = "joe:Qxv/W7zk@127.0.0.1:1";
    for args in [
        "fence proxy --election a --upstream http://LOGIN",
        "fence proxy --election a --upstream https://LOGIN",
        "fence proxy --election a --upstream http://127.0.0.1:1/?key=W7zk",
        "node --id n1 --etcd http://LOGIN",
        "node --id n1 --listen LOGIN",
        "node --id n1 --join tenure://LOGIN",
        "node --id n1 --peers n1=http://LOGIN",
        "node --id n1 --peers n1=LOGIN",
        "leader demo redis://LOGIN",
        "run demo redis://LOGIN",
        "redis://LOGIN",
        "leader demo --json=redis://LOGIN",
        "leader demo --url tenure://127.0.0.1:1?password=W7zk",
    ] {
        let args = args.replace("LOGIN", login);
        let printed = failure(&args.split(' ').collect::<Vec<_>>());
        assert!(!printed.contains("Qxv") && !printed.contains("W7zk"), "{args}: {printed}");
        assert!(printed.starts_with("error: ") || printed.starts_with('{'), "{args}: {printed}");
    }
}
