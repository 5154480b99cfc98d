//! The machine's defaults, from a file that stands in for `/etc/tenure/client.env`.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command, sync::Arc};

use crate::support::{
    journal::Journal,
    process::{Process, program},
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
