//! Runs the quick-start commands of README.md verbatim, and checks its Rust example.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, sync::Arc};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    dev::DevCluster,
    journal::Journal,
    process::{Process, program},
};

/// The command lines of the README's first two sections, without comments.
fn quick_start_lines() -> Vec<String> {
    let readme = include_str!("../../../README.md");
    let first = readme.split_once("\n## What to use it for").unwrap().0;
    let blocks = first.split("```").skip(1).step_by(2).flat_map(str::lines);
    let lines = blocks.map(|line| line.split(" #").next().unwrap_or_default().trim().to_owned());
    lines.filter(|line| !line.is_empty()).collect()
}

#[test]
fn quick_start_commands_work() {
    let lines = quick_start_lines();
    let [dev, test, install, export, service] = &lines[..] else { panic!("{lines:?}") };
    // The guide's test runs these two lines on PostgreSQL. Below, the service runs on files.
    let guide = include_str!("../../../docs/postgres-or-redis.md");
    assert!([export, service].iter().all(|line| guide.contains(&format!("\n{line}\n"))));
    assert!(include_str!("../../../.ci/run").contains(&format!("\n{test}\n")));
    // The `cargo install` line must name this package.
    let page = include_str!("../../../docs/install.md");
    assert!(page.contains(&format!("\n{install}\n")), "{install}");
    assert!(install.contains(" --features stores "), "the next line needs PostgreSQL");
    let package = install.rsplit(' ').next().unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    assert_eq!(
        root.join(package).canonicalize().unwrap(),
        root.join("crates/tenure-cli").canonicalize().unwrap()
    );

    let extra_args = dev.strip_prefix("cargo run -- dev").unwrap();
    let cluster = DevCluster::start(extra_args);
    let before = cluster.leader();
    cluster.record_kill(&before.0);
    cluster.tenure("dev kill leader").ok();
    cluster.assert_new_tenure(&before);

    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let serve = dir.path().join("serve");
    fs::write(&serve, "#!/bin/sh\necho works\nexec sleep 1000\n").unwrap();
    fs::set_permissions(&serve, fs::Permissions::from_mode(0o755)).unwrap();
    let journal = Arc::<Journal>::default();
    let start = |name: &str, command_line: &str| {
        let mut command = program();
        let command_line = command_line.strip_prefix("tenure run ").unwrap().split_whitespace();
        command.args(["run", "--events-fd", "1"]).args(command_line).current_dir(dir.path());
        command.env("TENURE_ELECTIONS", dir.path().join("elections"));
        Process::start(name, command, &log, &journal)
    };

    let from = journal.position();
    let first = start("first", service);
    journal.wait(from, "the service", |line| line.text("text") == "works");
    let from = journal.position();
    let second = start("second", service);
    journal.wait(from, "the second to wait", |line| {
        line.pid == second.pid() && line.event == "standby"
    });
    assert_safe!(journal.count_output("works") <= 1, "the standby started the service");
    first.request_stop(Signal::TERM);
    journal.wait(from, "the service of the second", |line| line.text("text") == "works");
}

/// The library's crate-level example is compiled and run as a doc test.
#[test]
fn readme_example_matches_crate_docs() {
    let readme = include_str!("../../../README.md");
    let program = readme.split("```rust\n").nth(1).unwrap().split("```").next().unwrap();
    let crate_docs = include_str!("../../../crates/tenure/src/lib.rs");
    for line in program.lines() {
        let code = line.split(" //").next().unwrap().trim();
        assert!(crate_docs.contains(code), "{code}");
    }
}
