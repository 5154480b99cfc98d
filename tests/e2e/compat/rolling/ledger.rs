//! Voters of the released program and of the current one compute the same run records.

use std::{path::Path, time::Duration};

use serde_json::Value;
use tenure::{
    Error,
    work::{Deadline, Job, Run, RunReason},
};
use tenure_core::{backend::StoreError, ledger::Versions};

use super::{CURRENT_BINARY, released_binary, restart_with_binary, version_at, wait_for_version};
use crate::{
    cli::job_alerts::record_runs,
    support::{
        Cluster, cluster::ClusterSpec, process::program_at, prometheus::poll_until, skip_test,
    },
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
    let version = poll_until("the version is raised", || {
        version_at(&cluster, "n3").filter(|version| *version > 1)
    });
    if version < u64::from(Versions::WORK_REPORTS) {
        return skip_test("the released program is older than 0.1.3");
    }
    restart_with_binary(&mut cluster, &["n1", "n2"], current);
    let [new_node, old_node] = ["n1", "n3"].map(|node| cluster.url_of(&[node.to_owned()]));
    let run_old = |args: &str| {
        let output =
            program_at(&old).env("TENURE_URL", &new_node).args(args.split(' ')).output().unwrap();
        assert!(output.status.success(), "{args}: {output:?}");
    };
    let every_minute = Deadline::Every(Duration::from_secs(60));
    let add_reason = |run: &mut Run| run.reason = Some(RunReason::LeftoversKilled);
    let backfill =
        |url: &str| record_runs(url, &["job"], Deadline::Unchanged, |run| run.is_backfill = true);
    let assert_current_records = |cluster: &Cluster, url: &str| {
        record_runs(url, &["job"], every_minute, add_reason).unwrap();
        backfill(url).unwrap();
        run_old("run job --time-limit 1h -- true");
        run_old("jobs job");
        assert_eq!(agreed(cluster, "jobs job", "expect_every_ms"), 60_000);
        assert!(agreed(cluster, "jobs job", "runs").is_array());
    };
    if version > u64::from(Versions::WORK_REPORTS) {
        assert_current_records(&cluster, &new_node);
        return assert_current_records(&cluster, &old_node);
    }

    // Release 0.1.3 keeps fewer fields.
    for url in [&new_node, &old_node] {
        record_runs(url, &["job"], every_minute, add_reason).unwrap();
        record_runs(url, &["job"], Deadline::Unchanged, add_reason).unwrap();
        assert_eq!(agreed(&cluster, "jobs job", "expect_every_ms"), 60_000);
        assert_eq!(agreed(&cluster, "jobs job", "last_run")["reason"], Value::Null);
        assert!(matches!(backfill(url), Err(Error::Work(StoreError::Refused { .. }))));
    }
    // Each of these has another effect from version 5 on.
    for _ in 0..Job::MAX_RUNS {
        run_old("run job --time-limit 1h -- true");
    }
    run_old("lock name -- true");
    // A refused backfill leaves a tenure without a report.
    record_runs(&new_node, &["name"], Deadline::Unchanged, |run| run.is_backfill = true)
        .unwrap_err();
    let assert_version_4_records = |cluster: &Cluster| {
        assert_eq!(agreed(cluster, "jobs job", "expect_every_ms"), Value::Null);
        assert_eq!(agreed(cluster, "jobs job", "runs")[0]["slot"], "");
        assert_eq!(agreed(cluster, "status name", "work")["kind"], "lock");
    };
    assert_version_4_records(&cluster);

    // The last node replays those entries with the new program.
    restart_with_binary(&mut cluster, &["n3"], current);
    wait_for_version(&cluster, &cluster.names(), || Some(Versions::SUPPORTED.most.into()));
    assert_version_4_records(&cluster);
    assert_current_records(&cluster, &old_node);
}
