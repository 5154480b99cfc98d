//! Voters of the released program and of the current one compute the same run records.

use std::{path::Path, time::Duration};

use serde_json::Value;
use tenure::work::{Deadline, Run, RunReason};

use super::{CURRENT_BINARY, released_binary, restart_with_binary, wait_for_current_version};
use crate::{
    cli::job_alerts::record_runs,
    support::{Cluster, cluster::ClusterSpec, process::program_at, prometheus::poll_until},
};

/// Waits until all nodes give the same value for a key of the command's JSON, and returns it.
fn agreed(cluster: &Cluster, command: &str, key: &str) -> Value {
    poll_until(&format!("the nodes agree on {key} of {command}"), || {
        let [first, second, third] = ["n1", "n2", "n3"].map(|node| {
            cluster.tenure_at(node, &format!("{command} --json")).run().json()[key].take()
        });
        (first == second && first == third).then_some(first)
    })
}

#[test]
fn old_and_new_voters_agree_on_work_records() {
    let Some(old) = released_binary() else { return };
    let current = Path::new(CURRENT_BINARY);
    let mut spec = ClusterSpec::new(3).without_candidates();
    spec.program = Some(old.clone());
    let mut cluster = spec.start();
    wait_for_current_version(&cluster);
    restart_with_binary(&mut cluster, &["n1", "n2"], current);
    let [new_node, old_node] = ["n1", "n3"].map(|node| cluster.url_of(&[node.to_owned()]));
    let run_old = |args: &str| {
        let output =
            program_at(&old).env("TENURE_URL", &new_node).args(args.split(' ')).output().unwrap();
        assert!(output.status.success(), "{args}: {output:?}");
    };
    let every_minute = Deadline::Every(Duration::from_secs(60));
    let add_reason = |run: &mut Run| run.reason = Some(RunReason::LeftoversKilled);
    for url in [&new_node, &old_node] {
        record_runs(url, &["job"], every_minute, add_reason).unwrap();
        record_runs(url, &["job"], Deadline::Unchanged, |run| run.is_backfill = true).unwrap();
        run_old("run job --time-limit 1h -- true");
        run_old("jobs job");
        assert_eq!(agreed(&cluster, "jobs job", "expect_every_ms"), 60_000);
        assert!(agreed(&cluster, "jobs job", "runs").is_array());
    }
}
