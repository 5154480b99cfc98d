//! Crontabs that were written for other programs, and what a Deployment needs.

use std::os::unix::fs::symlink;

use tenure_testkit::servers::free_port;

use super::*;
use crate::support::web::HttpClient;

#[test]
fn applications_with_equal_lines_get_every_tick_through_a_rolling_deploy() {
    let line = format!("@every 3s {LOG_TICK}\n");
    let shop = Site::new(None, "", "");
    let blog = Site::new(Some(shop.url.clone()), "", "");
    let _check = finally(|| _ = [&shop, &blog].map(Site::checked_ticks));
    shop.write("crontab", &format!("{line}@every 2s echo >>removed\n@daily true\n"));
    blog.write("crontab", &line);
    shop.tenure("cron crontab").run().expect(2).assert_error(&["--name"]);
    let _blog = blog.start_with("a", "--name blog");
    let old = ["a", "b"].map(|name| shop.start_with(name, "--name shop"));
    shop.wait_for_lines("removed", 1);
    shop.write("crontab", &format!("@hourly true\n@daily true\n{line}"));
    let new = old.map(|replica| {
        let new = shop.start_with(&format!("after-{}", replica.pid()), "--name shop");
        shop.wait_for_next_tick();
        stop(replica);
        new
    });
    shop.wait_for_next_tick();
    for site in [&shop, &blog] {
        let ran = site.checked_ticks();
        assert!(ran.len() >= 2 && ran.is_sorted_by(|a, b| b - a == 3), "{ran:?}");
    }
    let removed =
        || shop.tenure("jobs --json").ok().out.matches(r#""condition":"removed""#).count();
    poll_until("one removed job", || (removed() == 1).then_some(()));
    new.into_iter().for_each(stop);
}

#[test]
fn reboot_entry_runs_once_on_each_replica_and_is_stopped_with_it() {
    let site = Site::new(None, "", "");
    site.write("crontab", "A=a\n@reboot echo $A$TENURE_CRON_BOOT >>boots; sleep 1000\n@reboot (trap 'echo >>stopped' TERM; sleep 1000 & echo a >>boots; wait) &");
    let replicas = ["a", "b"].map(|name| site.start_with(name, "--json"));
    site.wait_for_lines("boots", 4);
    for mut replica in replicas {
        replica.signal(Signal::HUP);
        replica.signal(Signal::TERM);
        assert_eq!(replica.exit_code(), 0);
        for text in ["every replica", "with store file://", "signal 15"] {
            wait_for_log(&replica, text);
        }
    }
    assert_eq!(site.lines("boots"), ["a"; 4]);
    assert_eq!(site.lines("stopped").len(), 2);
}

#[test]
fn job_lasts_until_its_background_processes_have_ended() {
    for (flags, command) in [("", "setsid sh job &"), ("--wait-children", "(setsid sh job &)")] {
        let site = Site::new(None, "", &format!("@every 2s {command}"));
        let detector = OverlapDetector::new(site.dir.path());
        site.write("job", &detector.script(&format!("{LOG_TICK}; {WAIT_FOR_GATE}; echo >>done")));
        let replica = site.start_with("a", flags);
        wait_for_log(&replica, "previous run is still");
        assert!(site.lines("ticks").len() <= 1);
        site.write("gate", "");
        site.wait_for_lines("done", 2);
        stop(replica);
        assert_eq!(site.job()["runs"][0]["result"], "succeeded");
    }
}

#[test]
fn background_processes_end_with_a_time_limit_a_signal_or_the_lease() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    for (flags, code) in [("--time-limit 2s", 118), ("--drain-timeout 5m", 143), ("--ttl 3s", 120)]
    {
        let site = Site::new(None, "", "");
        let mut command = program();
        command.args([
            "run",
            "job",
            "--wait-children",
            "--expect-every=1h",
            "--url",
            &cluster.url(),
        ]);
        command.args(flags.split(' ')).current_dir(site.dir.path());
        command.args(["-c", "setsid sh -c 'sleep 0.5; echo $$ >pid; exec sleep 1000' &"]);
        let mut run = Process::start("a", command, &site.dir.path().join("a"), &Arc::default());
        site.wait_for_lines("pid", 1);
        match code {
            143 => run.signal(Signal::TERM),
            120 => _ = cluster.kill("n1"),
            _ => {}
        }
        run.wait();
        assert_safe!(!Path::new("/proc").join(&site.lines("pid")[0]).exists(), "{flags}");
        assert_eq!(run.exit_code(), code, "{}", run.stderr());
    }
}

#[test]
fn swapped_file_is_reloaded_and_the_metrics_follow_it() {
    let site = Site::new(None, "", &format!("@every 2s {LOG_TICK}"));
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let replica = site.start_with("a", &format!("--watch --http {address}"));
    let client = HttpClient::at(&format!("http://{address}"));
    let exports = |job: &str| {
        let metrics = client.get("/metrics").text;
        metrics
            .lines()
            .any(|line| line.starts_with("tenure_job_") && line.contains(&format!("\"{job}\"")))
    };
    client.wait_for_status("/readyz", 200);
    poll_until("the job's metrics", || exports("job").then_some(()));
    site.write("crontab", "61 * * * * true");
    wait_for_log(&replica, "previous jobs");
    site.wait_for_next_tick();
    site.write("next", "# tenure: other\n@every 2s true");
    symlink("next", site.dir.path().join("link")).unwrap();
    fs::rename(site.dir.path().join("link"), site.dir.path().join("crontab")).unwrap();
    poll_until("the new job's metrics", || exports("other").then_some(()));
    assert!(!exports("job"));
    assert_eq!(replica.stderr().matches("previous jobs").count(), 1);
}
