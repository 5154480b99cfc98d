//! `tenure run` without a URL: one place for each user of this machine, whatever the environment
//! says.

use std::{path::PathBuf, sync::Arc};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    journal::Journal,
    process::{Process, program},
    wrapper::{FAST, MEEK},
};

/// The files of an election in the real place of the user who runs this test; they go with it.
struct Own(String);

impl Own {
    fn place(&self) -> PathBuf {
        let output = self.tenure("/", &["--dry-run", "--json"]).output().unwrap();
        let sheet: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let store = sheet["store"].as_str().unwrap().strip_prefix("file://").unwrap().to_owned();
        store.split(" (").next().unwrap().into()
    }

    /// The wrapper in a place where the environment says that this is home.
    fn tenure(&self, home: &str, words: &[&str]) -> std::process::Command {
        let mut command = program();
        command.args(["run", &self.0, "--events-fd", "1"]).args(FAST.split_whitespace());
        command.args(words).env("HOME", home).env_remove("XDG_STATE_HOME");
        command
    }
}

impl Drop for Own {
    fn drop(&mut self) {
        for kind in ["lock", "json", "slot"] {
            let _ = std::fs::remove_file(self.place().join(format!("{}.{kind}", self.0)));
        }
    }
}

/// A crontab's `HOME=`, `sudo` and a login shell each had elections of their own.
#[test]
fn another_home_is_no_other_election() {
    let own = Own(format!("tenure-test-{}", std::process::id()));
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let home = |name: &str| dir.path().join(name).display().to_string();
    let refused = |name: &str| {
        let output = own.tenure(&home(name), &["-n", "--", "echo", "ran"]).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stdout).contains("ran\n"))
    };
    let log = dir.path().join("log");
    let mut first =
        Process::start("w1", own.tenure(&home("a"), &["--", "sh", "-c", MEEK]), &log, &journal);
    journal.wait(0, "the command", |line| line.text("text") == "runs");
    assert_eq!(refused("b"), (Some(124), false));
    first.ask_to_stop(Signal::TERM);
    first.exit_code();
    assert_eq!(refused("b"), (Some(0), true));
    // A version from before still runs where its environment led it, with a higher token.
    let former = dir.path().join("b/.local/state/tenure/elections");
    let url = format!("file://{}", former.display());
    for _ in 0..3 {
        let words = ["--url", &url, "--", "true"];
        assert!(own.tenure("/", &words).output().unwrap().status.success());
    }
    let from = journal.mark();
    let old = own.tenure("/", &["--url", &url, "--id", "old", "--", "sh", "-c", MEEK]);
    let mut old = Process::start("old", old, &log, &journal);
    let token = journal.wait(from, "its grant", |line| line.event == "elected").number("token");
    assert_eq!(refused("b"), (Some(124), false));
    let waits = own.tenure(&home("b"), &["--", "true"]);
    let mut waits = Process::start("w2", waits, &log, &journal);
    let from = journal.mark();
    old.ask_to_stop(Signal::TERM);
    old.exit_code();
    let next = journal.wait(from, "the next grant", |line| line.event == "elected");
    assert_safe!(next.number("token") > token, "tokens only rise");
    assert_eq!(waits.exit_code(), 0);
}

/// A service with `ProtectHome=` elected in a place of its own, beside cron.
#[test]
fn a_home_that_is_only_hidden_here_is_no_reason_for_another_election() {
    let user = nix::unistd::User::from_uid(nix::unistd::Uid::from_raw(0)).unwrap().unwrap();
    // The program may be below that home.
    let hides = "exec 3<$0; mount -t tmpfs -o ro,mode=000 none \"$1\" && exec /proc/self/fd/3 run job -- echo ran";
    let mut command = std::process::Command::new("unshare");
    command.args(["-Urm", "sh", "-c", hides, env!("CARGO_BIN_EXE_tenure")]).arg(user.dir);
    let output = command.env_remove("TENURE_URL").output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    if said.contains("unshare") || said.contains("mount:") {
        println!("skipped: no namespaces here: {said}");
        return;
    }
    assert_eq!((output.status.code(), &*output.stdout), (Some(125), &b""[..]), "{said}");
    assert!(said.contains("would lead") && said.contains("--url file:///"), "{said}");
}
