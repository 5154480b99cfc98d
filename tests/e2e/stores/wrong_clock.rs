//! A replica with a wrong clock blocks its job. That is reported, and the advice repairs it.

use std::{fs, sync::Arc};

use tenure_testkit::servers::{Etcd, Kubernetes, Postgres, Redis, ZooKeeper};

use crate::support::{
    cluster::ClusterSpec,
    process::{Process, program},
    prometheus::poll_until,
    tenure,
};

/// Regression: the job looked healthy, and the log advised a flag that `tenure cron` lacks.
fn assert_advice_unblocks_cron(url: &str) {
    let dir = tempfile::tempdir().unwrap();
    let command = |args: &str| tenure(args).url(url);
    let run = || command("run poll --once-per").arg("@every 3s").arg("--").arg("true");
    // A start just before the next tick is too late.
    poll_until("a run", || (run().run().code == Some(0)).then_some(()));
    poll_until("a run in the future", || {
        (run().started_by("faketime -m --exclude-monotonic -f +1h").run().code == Some(0))
            .then_some(())
    });
    let check = command("check poll").run().expect(2).out;
    assert!(check.contains("in the future"), "{check}");

    fs::write(dir.path().join("crontab"), "# tenure: poll\n@every 3s touch ran\n").unwrap();
    let mut cron = program();
    cron.args(["cron", "crontab", "--url", url]).current_dir(dir.path());
    let cron = Process::start("cron", cron, &dir.path().join("log"), &Arc::default());
    let advice = poll_until("the advice", || {
        Some(cron.stderr().split_once("on the same store: ")?.1.split_once('"')?.0.to_owned())
    });
    let explanation = Vec::from_iter(tenure("explain slot").ok().out.split_whitespace()).join(" ");
    assert!(explanation.contains(&advice.replace("poll", "JOB")), "{explanation}");
    for step in advice.split(" && ") {
        // `forget` refuses while a tick is running.
        let args = step.strip_prefix("tenure ").unwrap();
        poll_until(step, || (command(args).run().code == Some(0)).then_some(()));
    }
    poll_until("a healthy run", || {
        (dir.path().join("ran").exists() && command("check poll").run().code == Some(0))
            .then_some(())
    });
    let job = poll_until("a record", || {
        Some(command("jobs poll --json").run()).filter(|job| job.code == Some(0))
    });
    assert!(
        job.json()["missed_ticks"].as_u64().unwrap() < 1000,
        "the skipped hour remains: {job:?}"
    );
}

#[test]
fn advice_unblocks_cron_on_files_and_nodes() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    assert_advice_unblocks_cron(&format!("file://{}/elections", cluster.path().display()));
    assert_advice_unblocks_cron(&cluster.url());
}

#[test]
fn advice_unblocks_cron_on_external_stores() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    assert_advice_unblocks_cron(&Redis::start(dirs[0].path(), &["save", ""]).unwrap().url());
    assert_advice_unblocks_cron(&Etcd::start(dirs[1].path(), 1).unwrap().url());
    assert_advice_unblocks_cron(&Postgres::start(&[]).unwrap().url());
    assert_advice_unblocks_cron(&Kubernetes::start().unwrap().url());
    let zookeeper = ZooKeeper::start_with(dirs[2].path(), 1, "maxSessionTimeout=60000").unwrap();
    assert_advice_unblocks_cron(&zookeeper.url());
}
