//! Edits of unnamed entries, while replicas have different versions of the file.

use tenure_testkit::servers::{Postgres, Redis};

use super::*;

const NAME: &str = "--name shop";

impl Site {
    /// The first line is in every version.
    fn write_version(&self, version: &str) {
        let edited = format!("@every 2s {LOG_TICK}; echo {version} >>versions");
        self.write("crontab", &format!("@every 2s true\n{edited}\n"));
    }

    fn wait_for_version(&self, version: &str) {
        poll_until(version, || (self.lines("versions").last()? == version).then_some(()));
    }

    fn has_run(&self, version: &str) -> bool {
        self.lines("versions").iter().any(|line| line == version)
    }
}

/// Regression: both versions ran each tick.
#[test]
fn edited_entry_waits_for_the_previous_version_in_a_deploy_and_a_rollback() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let (postgres, redis) =
        (Postgres::start(&[]).unwrap(), Redis::start(cluster.path(), &[]).unwrap());
    for url in [cluster.url(), postgres.url(), redis.url()] {
        let site = Site::new(Some(url), "", "");
        let _check = finally(|| _ = site.checked_ticks());
        site.write_version("old");
        let mut previous = site.start_with("a", NAME);
        site.wait_for_version("old");
        for (name, version, other) in [("b", "new", "old"), ("c", "old", "new")] {
            site.write_version(version);
            let next = site.start_with(name, NAME);
            wait_for_log(&next, "with 1 new job;");
            site.wait_for_next_tick();
            assert_eq!(site.lines("versions").last().unwrap(), other);
            stop(std::mem::replace(&mut previous, next));
            site.wait_for_version(version);
        }
        stop(previous);
        let line = site.tenure("check --all").ok().out;
        assert!(line.contains("2 of 2"), "{line}");
    }
}

/// Regression: the edited entry ran during the pause.
#[test]
fn paused_prefix_keeps_a_reloaded_version_from_taking_over() {
    let server = Postgres::start(&[]).unwrap();
    let site = Site::new(Some(server.url()), "", "");
    site.write_version("old");
    let replica = site.start_with("a", NAME);
    site.wait_for_version("old");
    site.tenure("pause --prefix shop/").ok();
    site.write_version("new");
    replica.signal(Signal::HUP);
    wait_for_log(&replica, "waiting to take over");
    assert!(!site.has_run("new"));
    site.tenure("resume --prefix shop/").ok();
    site.wait_for_version("new");
    site.checked_ticks();
}

/// Regression: nobody ran the tick, because the edited entry was new.
#[test]
fn edited_entry_runs_the_tick_that_the_previous_version_has_left() {
    let site = Site::new(None, "", "");
    let time = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(15);
    let write = |version| {
        let schedule = time.strftime("%-S %-M %-H * * * *");
        site.write("crontab", &format!("CRON_TZ=UTC\n{schedule} echo {version} >>versions\n"));
    };
    write("old");
    let replica = site.start_with("a", NAME);
    poll_until("the declaration", || site.tenure("jobs").run().out.contains("shop/").then_some(()));
    stop(replica);
    poll_until("the tick", || (jiff::Timestamp::now() > time).then_some(()));
    write("new");
    let _replica = site.start_with("b", NAME);
    site.wait_for_lines("versions", 1);
    assert_eq!(site.lines("versions").len(), 1);
}

/// Regression: the frequent entry's ticks counted as those of the entry that was moved.
#[test]
fn rescheduled_entry_inherits_nothing_from_another_edited_entry() {
    let site = Site::new(None, "", "");
    let time = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(15);
    let write = |version, time: jiff::Timestamp| {
        let daily = time.strftime("%-S %-M %-H * * * * date >>daily");
        site.write("crontab", &format!("CRON_TZ=UTC\n{daily}\n@every 2s {LOG_TICK} # {version}\n"));
    };
    write("old", time + jiff::SignedDuration::from_hours(1));
    let previous = site.start_with("a", NAME);
    site.wait_for_next_tick();
    write("new", time);
    let _next = site.start_with("b", NAME);
    poll_until("a later tick", || (*site.checked_ticks().last()? > time.as_second()).then_some(()));
    stop(previous);
    site.wait_for_lines("daily", 1);
}

/// The entry changes both its program and its schedule, and another new entry has its old schedule.
#[test]
fn rescheduled_entry_repeats_no_tick() {
    let site = Site::new(None, "", "");
    let _check = finally(|| _ = site.checked_ticks());
    let time = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(15);
    let (daily, monthly) =
        (time.strftime("%-S %-M %-H * * * *"), time.strftime("%-S %-M %-H %-d * * *"));
    site.write("crontab", &format!("CRON_TZ=UTC\n{daily} {LOG_TICK}\n"));
    let previous = site.start_with("a", NAME);
    poll_until("the declaration", || site.tenure("jobs").run().out.contains("shop/").then_some(()));
    let entries =
        format!("{monthly} printenv TENURE_SLOT >>ticks\n{daily} true\n@every 2s echo >>later");
    site.write("crontab", &format!("CRON_TZ=UTC\n{entries}\n"));
    let _next = site.start_with("b", NAME);
    site.wait_for_lines("ticks", 1);
    stop(previous);
    site.wait_for_lines("later", 3);
}

/// Regression: on files, the new entries waited for the end of that run.
#[test]
fn running_job_of_the_previous_version_holds_up_no_other_entry() {
    let site = Site::new(None, "", "");
    site.write("crontab", &format!("@every 2s echo >>started; {WAIT_FOR_GATE}\n"));
    let replica = site.start_with("a", NAME);
    site.wait_for_lines("started", 1);
    site.write_version("new");
    replica.signal(Signal::HUP);
    site.wait_for_version("new");
    site.write("gate", "");
    wait_for_log(&replica, "removed job");
}

#[test]
fn version_that_has_waited_too_long_is_a_warning() {
    let server = Postgres::start(&[]).unwrap();
    let site = Site::new(Some(server.url()), "", "");
    site.tenure("run job --expect-every 1h -- true").ok();
    // A scheduler leads this election after ten minutes.
    let mut check = program();
    check.args(["lock", "shop/crontab/waiting", "--url", &site.url, "--"]);
    let output = check.args([env!("CARGO_BIN_EXE_tenure"), "check", "--all"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("has waited for over ten minutes"),
        "{output:?}"
    );
    site.tenure("check --all").ok();
}
