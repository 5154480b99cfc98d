//! The released program and the current one share a job's slots, in both directions.

use std::path::Path;

use tenure_testkit::{
    assert_safe,
    servers::{Etcd, Kubernetes, Postgres, Redis, ZooKeeper},
};

use super::{CURRENT_BINARY, released_binary};
use crate::support::{cluster::ClusterSpec, process::program_at};

#[track_caller]
fn assert_versions_share_job(old: &Path, url: &str) {
    let new = Path::new(CURRENT_BINARY);
    let start = |program: &Path, arguments: &str| {
        program_at(program).env("TENURE_URL", url).args(arguments.split(' ')).output().unwrap()
    };
    let run = |program: &Path, arguments: &str| {
        let output = start(program, arguments);
        assert!(output.status.success(), "{url}: {arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let assert_skipped = |program: &Path, job: &str| {
        let output = start(program, job);
        assert_safe!(output.stdout.is_empty(), "{url}: {job}: the slot ran twice");
        assert!(output.status.success(), "{url}: {job}: {output:?}");
    };
    for (slot, first, second) in [("v1", new, old), ("v2", old, new), ("v3", new, old)] {
        let job = format!("run shared --once-per {slot} --ttl 3s -- echo ran");
        assert_eq!(run(first, &job), "ran\n", "{url}: {slot}");
        assert_skipped(second, &job);
    }
    // Each version continues the other's attempts, and a backfill reopens nothing.
    for (slot, first, second) in [("v1", new, old), ("v2", old, new)] {
        let job = format!("run retried --once-per {slot} --ttl 3s");
        assert_eq!(start(first, &format!("{job} -- false")).status.code(), Some(1), "{url}");
        run(new, &format!("{job} --rerun v0 -- true"));
        let retry = format!("{job} --attempts 3 -- printenv TENURE_ATTEMPT");
        assert_eq!(run(second, &retry), "2\n", "{url}: {slot}");
        assert_skipped(first, &retry);
    }
    if url.starts_with("zk:") {
        // The test server refuses the default ttl, which `jobs` asks for.
        return;
    }
    for program in [old, new] {
        let job: serde_json::Value =
            serde_json::from_str(&run(program, "jobs shared --json")).unwrap();
        let last = job["runs"].as_array().unwrap().last().unwrap();
        assert_eq!([&last["slot"], &last["result"]], ["v3", "succeeded"], "{url}");
    }
}

#[test]
fn old_and_new_programs_share_a_job_on_every_store() {
    let Some(old) = released_binary() else { return };
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    assert_versions_share_job(&old, &format!("file://{}/elections", dirs[0].path().display()));
    assert_versions_share_job(&old, &Redis::start(dirs[1].path(), &["save", ""]).unwrap().url());
    assert_versions_share_job(&old, &Etcd::start(dirs[2].path(), 1).unwrap().url());
    assert_versions_share_job(&old, &ZooKeeper::start(dirs[3].path(), 1).unwrap().url());
    assert_versions_share_job(&old, &Postgres::start(&[]).unwrap().url());
    assert_versions_share_job(&old, &Kubernetes::start().unwrap().url());
    let cluster = ClusterSpec::new(3).without_candidates().start();
    cluster.founding_id();
    assert_versions_share_job(&old, &cluster.url());
}
