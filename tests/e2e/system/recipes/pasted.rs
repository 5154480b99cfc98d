//! Snippets from other pages that a new user pastes into a terminal.

use tenure_testkit::assert_safe;

use super::{
    page::{Recipe, blocks},
    sandbox::Sandbox,
};

/// Resets the environment to that of a fresh terminal.
const CLEAN_ENV: &str = "set -e; unset TENURE_URL TENURE_CERTS TENURE_ID";

#[test]
fn certificates_are_issued_renewed_and_moved_to_another_ca() {
    let Some(sandbox) = Sandbox::new() else { return };
    let lines = blocks(include_str!("../../../../docs/security.md")).concat();
    // The nodes outlive the shell, and must not keep its stdout open.
    let output = sandbox.ok(&format!("{CLEAN_ENV}\n{{\n{lines}\n}} >said 2>&1; cat said"));
    assert!(output.contains("leads with token"), "{output}");
    let status = "tenure cluster status --certs certs/ops --url tenure://127.0.0.1:7401";
    sandbox.ok("test $(grep -c 'BEGIN CERT' certs/ops/ca.crt) = 1");
    sandbox.wait_until("node that takes the new CA", |sandbox| sandbox.sh(status).is_some());
}

#[test]
fn a_fence_refuses_the_old_leader() {
    let dir = tempfile::tempdir().unwrap();
    let lines = blocks(include_str!("../../../../docs/fencing.md"))[0];
    let script = format!("tenure() {{ \"$0\" \"$@\"; }}\n{lines}");
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_tenure")]).current_dir(dir.path());
    let output = shell.output().unwrap();
    assert!(output.stdout.starts_with(b"the new leader writes"), "{output:?}");
    assert_safe!(!output.status.success(), "the stale write was accepted: {output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "the new leader writes\n");
    assert_eq!(output.status.code(), Some(4));
}

#[test]
fn a_node_that_lost_its_disk_votes_again() {
    let Some(mut sandbox) = Sandbox::new() else { return };
    let page = include_str!("../../../../docs/recovery.md");
    // A new cluster gets its founding id only while all nodes run.
    sandbox.wait_until("founding id", |sandbox| {
        sandbox.sh("tenure cluster status").is_some_and(|status| status.contains("founding"))
    });
    sandbox.signal("n3", "KILL");
    sandbox.ok("mkdir /srv/new; ln -s /srv/ops/nodes /srv/new/certs");
    sandbox.start("new", Recipe::from_page(page, "One node is lost").next_block());
    sandbox.wait_until("vote of the new node", |sandbox| {
        let status = sandbox.sh("tenure cluster status --url tenure://10.0.0.3:7400");
        status.is_some_and(|status| {
            status.matches(" voter").count() >= 3 && !status.contains("learner")
        })
    });
    // With n1 down, the remaining node needs the new node's vote to grant anything.
    sandbox.signal("n1", "KILL");
    sandbox.ok("tenure run job --wait 25s -- true");
}

#[test]
fn monitoring_snippet_enables_metrics() {
    let Some(mut sandbox) = Sandbox::without_nodes() else { return };
    sandbox.start_redis();
    let page = include_str!("../../../../docs/monitoring.md");
    let lines = Recipe::from_page(page, "Get metrics and alerts").next_block();
    let environment = format!("{CLEAN_ENV}; export TENURE_URL=redis://10.0.0.9/5");
    let output = sandbox.ok(&format!("{environment}\n{{\n{lines}\n}} >said 2>&1; cat said"));
    assert!(output.contains("tenure_"), "{output}");
    sandbox.wait_until("the metric that the page names", |sandbox| {
        let output = sandbox.sh(lines.lines().last().unwrap()).unwrap_or_default();
        output.lines().any(|line| line.starts_with("tenure_store_up") && line.ends_with(" 1"))
    });
}
