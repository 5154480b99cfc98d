//! `tenure run` with the URL `file://` uses one store per user and host, regardless of the environment.

use std::{path::PathBuf, sync::Arc};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    journal::Journal,
    process::{Process, program},
    wrapper::{FAST_TIMINGS, SLEEPER},
};

/// An election in the real default store of the current user. Its files are removed on drop.
struct TempElection(String);

impl TempElection {
    fn store_dir(&self) -> PathBuf {
        let output = self.tenure("/", &["--dry-run", "--json"]).output().unwrap();
        let plan: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let store = plan["store"].as_str().unwrap().strip_prefix("file://").unwrap().to_owned();
        store.split(" (").next().unwrap().into()
    }

    /// Builds a wrapper command with `HOME` set to `home`.
    fn tenure(&self, home: &str, args: &[&str]) -> std::process::Command {
        let mut command = program();
        command.args(["run", &self.0, "--events-fd", "1"]).args(FAST_TIMINGS.split_whitespace());
        command
            .args(args)
            .env("HOME", home)
            .env_remove("XDG_STATE_HOME")
            .env("TENURE_URL", "file://");
        command
    }
}

impl Drop for TempElection {
    fn drop(&mut self) {
        for kind in ["lock", "json", "slot"] {
            let _ = std::fs::remove_file(self.store_dir().join(format!("{}.{kind}", self.0)));
        }
    }
}

/// Regression: each machine ran the job, because cron had dropped `TENURE_URL`.
#[test]
fn work_is_refused_unless_a_store_is_named() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("crontab"), "# tenure: job\n@daily echo ran\n").unwrap();
    std::fs::write(dir.path().join("client.env"), "TENURE_URL=file://\n").unwrap();
    let run = |line: &str, variable: Option<(&str, &str)>| {
        let mut command = program();
        command.args(line.split(' ')).envs(variable).current_dir(dir.path()).output().unwrap()
    };
    for (line, code) in [
        ("run job --once-per 1d -- echo ran", 125),
        ("lock job -- echo ran", 125),
        ("cron crontab", 2),
        ("cron crontab --run job", 2),
    ] {
        let output = run(line, None);
        assert_eq!((output.status.code(), &*output.stdout), (Some(code), &b""[..]), "{line}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("TENURE_URL=file://"), "{line}");
    }
    assert_eq!(run("run job --if-configured -- echo ran", None).stdout, b"ran\n");
    assert!(run("cron crontab --dry-run", None).status.success());

    let election = TempElection(format!("tenure-test-named-{}", std::process::id()));
    let print_url = format!("lock {} -- printenv TENURE_URL", election.0);
    let expected = format!("file://{}", election.store_dir().display());
    for variable in [("TENURE_URL", "file://"), ("TENURE_CLIENT_ENV", "client.env")] {
        let output = run(&print_url, Some(variable));
        assert!(output.stdout.starts_with(expected.as_bytes()), "{variable:?}: {output:?}");
    }
}

/// Regression: a crontab's `HOME=`, `sudo` and a login shell each used a separate store.
#[test]
fn home_variable_does_not_change_default_store() {
    let election = TempElection(format!("tenure-test-{}", std::process::id()));
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let home = |name: &str| dir.path().join(name).display().to_string();
    let try_run = |name: &str| {
        let started = journal.lines().into_iter().rfind(|line| line.event == "child_started");
        let output = election.tenure(&home(name), &["-n", "--", "echo", "ran"]).output().unwrap();
        let has_run = String::from_utf8_lossy(&output.stdout).contains("ran\n");
        assert_safe!(!has_run || !started.is_some_and(|it| it.is_child_running()), "two leaders");
        (output.status.code(), has_run)
    };
    let log = dir.path().join("log");
    let mut first = Process::start(
        "w1",
        election.tenure(&home("a"), &["--", "sh", "-c", SLEEPER]),
        &log,
        &journal,
    );
    journal.wait(0, "the command", |line| line.event == "child_started");
    assert_eq!(try_run("b"), (Some(124), false));
    first.request_stop(Signal::TERM);
    first.exit_code();
    assert_eq!(try_run("b"), (Some(0), true));
    // Simulate an older version that still uses the directory under `HOME`, with a higher token.
    let legacy_dir = dir.path().join("b/.local/state/tenure/elections");
    let url = format!("file://{}", legacy_dir.display());
    for _ in 0..3 {
        let args = ["--url", &url, "--", "true"];
        assert!(election.tenure("/", &args).output().unwrap().status.success());
    }
    let from = journal.position();
    let old = election.tenure("/", &["--url", &url, "--id", "old", "--", "sh", "-c", SLEEPER]);
    let mut old = Process::start("old", old, &log, &journal);
    let token =
        journal.wait(from, "its start", |line| line.event == "child_started").number("token");
    assert_eq!(try_run("b"), (Some(124), false));
    let standby = election.tenure(&home("b"), &["--", "true"]);
    let mut standby = Process::start("w2", standby, &log, &journal);
    let from = journal.position();
    old.request_stop(Signal::TERM);
    old.exit_code();
    let next = journal.wait(from, "the next grant", |line| line.event == "elected");
    assert_safe!(next.number("token") > token, "the token must increase");
    assert_eq!(standby.exit_code(), 0);
}

/// Regression: a service with `ProtectHome=` used a separate store and ran concurrently with cron.
#[test]
fn hidden_home_directory_fails_instead_of_using_another_store() {
    let user = nix::unistd::User::from_uid(nix::unistd::Uid::from_raw(0)).unwrap().unwrap();
    // The binary may be inside the home directory that gets hidden.
    let hide_home = "exec 3<$0; mount -t tmpfs -o ro,mode=000 none \"$1\" && exec /proc/self/fd/3 run job -- echo ran";
    let mut command = std::process::Command::new("unshare");
    command.args(["-Urm", "sh", "-c", hide_home, env!("CARGO_BIN_EXE_tenure")]).arg(user.dir);
    let output = command.env("TENURE_URL", "file://").output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    if stderr.contains("unshare") || stderr.contains("mount:") {
        return crate::support::skip_test(&format!("user namespaces are unavailable: {stderr}"));
    }
    assert_eq!((output.status.code(), &*output.stdout), (Some(125), &b""[..]), "{stderr}");
    assert!(stderr.contains("would lead") && stderr.contains("--url file:///"), "{stderr}");
}

/// Regression: the leader has no pid in another container, and was taken for another user.
#[test]
fn containers_on_the_host_network_do_not_both_lead() {
    let unshare = || {
        let mut command = std::process::Command::new("unshare");
        command.args(["-Urmpf", "--kill-child", "--mount-proc"]).env("TENURE_URL", "file://");
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        return crate::support::skip_test("no container can be started: unshare -Urmpf fails");
    }
    let user = nix::unistd::User::from_uid(nix::unistd::Uid::from_raw(0)).unwrap().unwrap();
    let election = format!("tenure-test-{}", std::process::id());
    let container = |args: &[&str]| {
        let own_home = "exec 3<$0; mount -t tmpfs -o mode=700 none \"$1\" && shift && \
                        exec /proc/self/fd/3 run \"$@\"";
        let mut command = unshare();
        command.args(["sh", "-c", own_home, env!("CARGO_BIN_EXE_tenure")]).arg(&user.dir);
        command.arg(&election).args(args);
        command
    };
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let leader = container(&["--events-fd", "1", "--", "sh", "-c", SLEEPER]);
    let _leader = Process::start("leader", leader, &dir.path().join("log"), &journal);
    journal.wait(0, "the command", |line| line.text("text") == "runs");

    let output = container(&["--wait", "2s", "--", "echo", "ran"]).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_safe!(output.stdout.is_empty(), "both commands ran: {stderr}");
    assert!(stderr.contains("another process of this user leads"), "{stderr}");
}
