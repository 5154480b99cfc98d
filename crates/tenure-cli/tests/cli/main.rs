//! The command line as a user meets it: help, and what is said when something is wrong. No
//! cluster runs here.

use std::{
    path::Path,
    process::{Command, Output},
};

/// Runs the real program, shut off from the settings and clusters of the user who runs the test.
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
        .env("COLUMNS", "100")
        .env("NO_COLOR", "1")
        .output()
        .expect("the program starts")
}

/// What a failing command says, and its exit code.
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
fn help_comes_in_every_way_that_people_try() {
    assert_eq!(help(&["help", "run"]), help(&["run", "--help"]));
    assert_eq!(help(&["help", "cluster", "remove"]), help(&["cluster", "remove", "--help"]));
}

#[test]
fn the_brief_help_of_run() {
    insta::assert_snapshot!(help(&["run", "-h"]));
}

#[test]
fn the_help_of_node_and_dev() {
    insta::assert_snapshot!("help-node", help(&["node", "--help"]));
    insta::assert_snapshot!("help-certs", help(&["certs", "--help"]));
    insta::assert_snapshot!("help-dev", help(&["dev", "--help"]));
    insta::assert_snapshot!("help-leader", help(&["leader", "--help"]));
}

#[test]
fn no_cluster_anywhere() {
    insta::assert_snapshot!(failure(&["leader", "demo"]));
}

#[test]
fn no_local_cluster_to_do_something_to() {
    insta::assert_snapshot!(failure(&["dev", "kill", "leader"]));
    // Scripts may say more there since 0.1.0.
    let said = failure(&["dev", "--voters", "3", "kill", "leader"]);
    assert_eq!(said, failure(&["dev", "kill", "leader"]));
}

#[test]
fn as_json_an_error_is_one_object() {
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
fn the_doctor_looks_at_the_machine_and_at_a_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", dir.path().display());
    let data = dir.path().display().to_string();
    let output = tenure(&["doctor", "--url", &url, "--data-dir", &data, "--json"], dir.path());
    let sheet: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let machine = sheet["machine"].as_array().expect("checks of the machine");
    let names: Vec<_> = machine.iter().filter_map(|check| check["check"].as_str()).collect();
    for name in ["proof of death", "stalls", "disk"] {
        assert!(names.contains(&name), "{name} is not in {names:?}");
    }
    assert_eq!(sheet["store"]["store"], "file");
    assert!(sheet["store"]["worst_failover_ms"].as_u64() >= sheet["store"]["ttl_ms"].as_u64());
    // The store's promise depends on where the directory lies, and that is looked at.
    assert_eq!(sheet["store"]["guarantees"]["one-holder"]["holds"], "if");
    // A machine that is busy now has stalls, which are not good.
    let good = sheet["good"].as_bool().expect("a verdict");
    assert_eq!(output.status.code(), Some(i32::from(!good)));
}

#[test]
fn command_lines_that_make_no_sense() {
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
    let line = |line: &str| match line.split_once("known are: ") {
        Some((before, _)) => format!("{before}known are: STORES"),
        None => line.to_owned(),
    };
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn every_usage_error_is_json_when_asked_for() {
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

/// Regression: the end of `tenure check` was taken for a crash when nobody read its output.
#[test]
fn monitoring_that_does_not_read_has_the_code() {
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
fn a_taken_port_and_a_file_instead_of_a_directory() {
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
fn completions_and_manual_pages_are_made() {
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
fn a_dev_directory_in_the_environment_is_not_where_manual_pages_go() {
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
fn the_version_is_told() {
    assert!(help(&["version"]).starts_with(concat!("tenure ", env!("CARGO_PKG_VERSION"))));
    let value: serde_json::Value = serde_json::from_str(&help(&["version", "--json"])).unwrap();
    assert_eq!(value["version"], env!("CARGO_PKG_VERSION"));
}

/// Generated passwords hold `/ + = # ? @`. However they are written, and whatever becomes of the
/// command, no part of one is printed.
#[test]
fn no_part_of_a_password_is_printed() {
    let dir = tempfile::tempdir().expect("a directory");
    let words = ["Qxv/W7zk", "Qxv#W7zk", "Qxv?W7zk", "Qxv@W7zk", "Qxv W7zk", "Qxv\nW7zk"];
    for store in ["redis", "redis+sentinel", "postgres", "etcd", "zk", "reddis"] {
        for word in words {
            // The third has no host; with an @ in it, it would have one.
            let hosts = ["joe:WORD@127.0.0.1:1/0", "joe:WORD@", "joe:WORD"];
            for host in &hosts[..if word.contains('@') { 2 } else { 3 }] {
                let url = format!("{store}://{}", host.replace("WORD", word));
                for words in [
                    &["run", "pw", "--dry-run", "-u", &url, "--", "true"][..],
                    &["status", "-u", &url],
                ] {
                    let output = tenure(words, dir.path());
                    let said = [output.stdout, output.stderr].concat();
                    let said = String::from_utf8_lossy(&said);
                    assert!(!said.contains("Qxv") && !said.contains("W7zk"), "{words:?}: {said}");
                }
            }
        }
    }
    let mut help = Command::new(env!("CARGO_BIN_EXE_tenure"));
    let help = help.args(["run", "--help"]).env("TENURE_URL", "redis://:Qxv@h").output();
    let help = String::from_utf8(help.expect("the program starts").stdout).expect("text");
    assert!(help.contains("TENURE_URL") && !help.contains("Qxv"), "{help}");
}

/// A URL may stand where none belongs: in another flag, without its flag, in place of a command.
#[test]
fn no_mistake_in_a_command_line_repeats_a_password() {
    let login = "joe:Qxv/W7zk@127.0.0.1:1";
    for words in [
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
        let words = words.replace("LOGIN", login);
        let said = failure(&words.split(' ').collect::<Vec<_>>());
        assert!(!said.contains("Qxv") && !said.contains("W7zk"), "{words}: {said}");
        assert!(said.starts_with("error: ") || said.starts_with('{'), "{words}: {said}");
    }
}
