//! A crontab declares its jobs when it is loaded, and retires only its own.

use tenure_testkit::servers::{Postgres, Redis};

use super::*;

const OTHER_ENTRY: &str = "# tenure: other\n@yearly true\n";

/// Regression: in both cases the failed job became "removed".
#[test]
fn job_that_another_file_or_command_runs_keeps_its_alarm() {
    let server = Postgres::start(&[]).unwrap();
    let site = Site::new(Some(server.url()), "", "@every 2s false");
    let replica = site.start_with("a", "--name shop");
    site.wait_for_state("job", "failed");

    let second = Site::new(Some(server.url()), "", "");
    second.write("crontab", "# tenure: second\n@yearly true\n");
    wait_for_log(&second.start_with("b", "--name shop"), "waiting to take over");
    site.tenure("check job").run().expect(2);
    stop(replica);

    site.write("crontab", OTHER_ENTRY);
    let replica = site.start_with("c", "--name shop");
    site.wait_for_state("job", "removed");
    site.tenure("run job --expect-every 1h -- false").run().expect(1);
    site.write("crontab", "# tenure: third\n@yearly true\n");
    replica.signal(Signal::HUP);
    site.wait_for_state("other", "removed");
    site.tenure("check job").run().expect(2);
}

#[test]
fn job_is_known_before_its_first_tick() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let (postgres, redis) =
        (Postgres::start(&[]).unwrap(), Redis::start(cluster.path(), &[]).unwrap());
    for url in [cluster.url(), postgres.url(), redis.url()] {
        let site = Site::new(Some(url), "", "@yearly true");
        let replica = site.start_with("a", "--name shop");
        site.wait_for_state("job", "scheduled");
        assert!(site.job()["overdue_at"].as_str().unwrap().contains("-01-01T02:00"));
        site.tenure("check job").ok();
        site.tenure("pause job").ok();
        assert!(site.tenure("jobs").ok().out.contains("scheduled, no run yet, paused"));
        site.tenure("resume job").ok();

        site.write("crontab", OTHER_ENTRY);
        replica.signal(Signal::HUP);
        site.wait_for_state("job", "removed");
        site.wait_for_state("other", "scheduled");
        stop(replica);
        site.tenure("forget other").ok();
    }
}
