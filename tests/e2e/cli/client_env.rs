//! The machine's defaults, from a file that stands in for `/etc/tenure/client.env`.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use tenure_test_support::wait_until;

use crate::support::{
    journal::Journal,
    ports::free_address,
    process::{PidFd, Process, children, program, program_at},
    skip_test,
    web::HttpClient,
};

const PRINT_URL: [&str; 5] = ["run", "job", "--", "printenv", "TENURE_URL"];

fn tenure(dir: &Path, args: &[&str]) -> Command {
    let mut command = program();
    command.args(args).env("TENURE_CLIENT_ENV", dir.join("client.env"));
    command
}

#[track_caller]
fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
fn defaults_apply_in_every_usual_encoding() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}/store", dir.path().display());
    let text = format!("\u{feff}# Größe\r\nexport TENURE_URL=\"{url}\" # ours\r\n");
    for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
        fs::write(dir.path().join("client.env"), bytes).unwrap();
        assert_eq!(stdout(&mut tenure(dir.path(), &PRINT_URL)), url);
    }
    let report = tenure(dir.path(), &["doctor"]).output().unwrap();
    assert!(String::from_utf8_lossy(&report.stdout).contains("client.env"), "{report:?}");
    let report = tenure(dir.path(), &["doctor"]).env("TENURE_DIR", dir.path()).output().unwrap();
    assert!(String::from_utf8_lossy(&report.stdout).contains("TENURE_DIR selects"), "{report:?}");
}

#[test]
fn unusable_file_stops_only_the_commands_that_would_use_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.env");
    symlink(dir.path().join("target"), &path).unwrap();
    for content in [None, Some(""), Some("TENURE_ULR=file:///a")] {
        content.inspect(|content| fs::write(&path, content).unwrap());
        for (args, code) in [(&PRINT_URL[..], 125), (&["check", "job"], 3), (&["ls"], 2)] {
            let output = tenure(dir.path(), args).output().unwrap();
            assert_eq!(output.status.code(), Some(code), "{output:?}");
            assert!(String::from_utf8_lossy(&output.stderr).contains("client.env"), "{output:?}");
        }
    }
    let store = dir.path().join("store");
    let url = format!("file://{}", store.display());
    assert_eq!(stdout(tenure(dir.path(), &PRINT_URL).env("TENURE_URL", &url)), url);
    assert_eq!(stdout(tenure(dir.path(), &PRINT_URL).env("TENURE_ELECTIONS", store)), url);
    stdout(&mut tenure(dir.path(), &["version"]));
}

/// Each run of a partition is a new process, which parses the command line again.
#[test]
fn running_instance_keeps_its_store_when_the_file_changes() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}/store", dir.path().display());
    fs::write(dir.path().join("client.env"), format!("TENURE_URL={url}")).unwrap();
    let script = "echo TENURE_URL=$TENURE_URL-other >client.env; echo $TENURE_URL";
    let mut command = tenure(dir.path(), &["run", "job", "--partitions", "1", "-c", script]);
    command.current_dir(dir.path());
    let journal = Arc::<Journal>::default();
    let _instance = Process::start("instance", command, &dir.path().join("log"), &journal);
    let second_url = journal.wait_until("two runs", |lines| {
        let texts = lines.iter().map(|line| line.text("text").to_owned());
        texts.filter(|text| text.starts_with("file:")).nth(1)
    });
    assert_eq!(second_url, url);
}

/// Regression: a private agent that was restarted looked for its store again. Here the file, or else
/// the only running node, would now lead elsewhere.
#[test]
fn restarted_private_agent_keeps_its_store() {
    for has_file in [true, false] {
        let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
        let start = |name: &str, args: &[&str]| {
            let mut command = if has_file { tenure(dir.path(), &[]) } else { program() };
            command.args(args).env("XDG_STATE_HOME", dir.path());
            Process::start(name, command, &dir.path().join(format!("{name}.log")), &journal)
        };
        let start_node = |id: &str, address: &str| {
            let node = start(id, &["node", "--json", "--id", id, "--listen", address]);
            journal.wait(0, "the node", |line| line.node == id && line.event == "node_started");
            node
        };
        let write_file = |address: &str| {
            fs::write(dir.path().join("client.env"), format!("TENURE_URL=tenure://{address}"))
        };
        let (node_address, address) = (free_address(), free_address());
        let _node = start_node("a", &node_address);
        write_file(&node_address).unwrap();
        let application = start("app", &["agent", "--http", &address, "--", "sleep", "600"]);
        let agent = |index: usize| -> Option<u32> {
            let log = application.stderr();
            let line = log.lines().filter(|line| line.contains("listening")).nth(index)?;
            line.split("pid=").nth(1)?.split(' ').next()?.parse().ok()
        };
        wait_until("the agent", || agent(0).is_some());
        write_file(&free_address()).unwrap();
        let _other_node = start_node("b", &free_address());
        // The first standby may have started before the change.
        for index in 0..2 {
            let pid = agent(index).unwrap();
            wait_until("a standby", || !children(pid).is_empty());
            PidFd::new(pid).signal(Signal::KILL);
            wait_until("the next agent", || agent(index + 1).is_some());
        }
        HttpClient::at(&address).wait_for_status("/readyz", 200);
    }
}

#[test]
fn running_instance_keeps_its_default_directory_when_the_home_changes() {
    if !Command::new("unshare").args(["-Urm", "true"]).status().is_ok_and(|it| it.success()) {
        return skip_test("the password database cannot be replaced: unshare -Urm fails");
    }
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let home = dir.path().display();
    fs::write(dir.path().join("passwd"), format!("root:x:0:0::{home}:/bin/sh\n")).unwrap();
    let script = "mkdir -p new; echo root:x:0:0::$PWD/new:/bin/sh >passwd; echo $TENURE_URL";
    let mut command = program_at(Path::new("unshare"));
    command.args(["-Urm", "sh", "-c", "mount --bind passwd /etc/passwd && exec \"$0\" \"$@\""]);
    command.arg(env!("CARGO_BIN_EXE_tenure")).args(["run", "job", "--partitions=1", "-c", script]);
    command.current_dir(dir.path()).env("XDG_STATE_HOME", dir.path()).env("TENURE_URL", "file://");
    let journal = Arc::<Journal>::default();
    let _instance = Process::start("instance", command, &dir.path().join("log"), &journal);
    let second_url = journal.wait_until("two runs", |lines| {
        let texts = lines.iter().map(|line| line.text("text").to_owned());
        texts.filter(|text| text.starts_with("file:")).nth(1)
    });
    assert!(second_url.starts_with(&format!("file://{home}/.local/")), "{second_url}");
}
