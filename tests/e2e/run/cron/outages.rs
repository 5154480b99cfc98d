//! Jobs through an outage of the store, and the leases that carry them through it.

use tenure_testkit::servers::{Postgres, Redis};

use super::{failures::HOOK, *};

impl Site {
    /// Starts a replica, and waits until the job's only tick runs. It ends with `command` once there is a file `gate`.
    pub(super) fn with_running_job(url: String, flags: &str, command: &str) -> (Self, Process) {
        let tick =
            (jiff::Timestamp::now() + Duration::from_secs(5)).strftime("%-S %-M %-H * * * *");
        let site = Self {
            url,
            ..Self::with_hook(flags, &format!("{tick} {LOG_TICK}; {WAIT_FOR_GATE}; {command}"))
        };
        let replica = site.start_with("a", HOOK);
        site.wait_for_lines("ticks", 1);
        (site, replica)
    }
}

/// Regression: the result was dropped with the lease, so the work ran again.
#[test]
fn success_is_recorded_after_an_outage_that_outlasts_the_lease() {
    let mut server = Postgres::start(&[]).unwrap();
    let (site, replica) = Site::with_running_job(server.url(), "--ttl 8s --attempts 2", "true");
    server.crash();
    site.write("gate", "");
    // Longer than a job of `tenure run` would retry.
    sleep(Duration::from_secs(35));
    server.restart().unwrap();
    poll_until("the result", || (site.job()["state"] == "succeeded").then_some(()));
    stop(replica);
    assert_eq!((site.lines("ticks").len(), site.calls().len()), (1, 0));
}

#[test]
fn neither_the_hook_nor_a_shutdown_waits_for_a_delayed_result() {
    let mut server = Postgres::start(&[]).unwrap();
    let (site, mut replica) =
        Site::with_running_job(server.url(), "--ttl 10m --drain-timeout 1s", "exit 3");
    server.crash();
    site.write("gate", "");
    site.wait_for_lines("calls", 1);
    replica.signal(Signal::TERM);
    assert_eq!(replica.exit_code(), 0);
    assert_eq!(site.calls(), ["job crontab:3 failed 3"]);
    wait_for_log(&replica, "could not record this run");
}

#[test]
fn job_that_an_outage_stops_names_the_remedy() {
    let mut server = Postgres::start(&[]).unwrap();
    let (_site, replica) = Site::with_running_job(server.url(), "--ttl 6s", "true");
    server.crash();
    wait_for_log(&replica, "a longer --ttl");
}

/// Regression: the variable was ignored. Then a service's short value stopped the whole crontab.
#[test]
fn ttl_variable_only_lengthens_the_default() {
    for (variable, entry, flag, ttl, notice) in [
        ("60s", "", "", 60_000, "TENURE_TTL gives"),
        ("60s", "", "--ttl 40s", 40_000, ""),
        ("60s", "--ttl 20s", "--ttl 40s", 20_000, ""),
        ("60s", "", "--ttl 3s", 3_000, ""),
        ("60s", "--stop-timeout 40s", "", 60_000, ""),
        ("3s", "", "", 15_000, "below the default"),
        ("3s", "--stop-timeout 10s", "", 24_700, ""),
        ("16s", "--stop-timeout 10s", "", 24_700, ""),
        ("2s..30s", "", "", 15_000, ""),
        ("20s..30s", "", "", 20_000, ""),
        ("", "", "", 15_000, "ignoring TENURE_TTL"),
    ] {
        let site = Site::new(None, entry, "@daily echo $TENURE_TTL_MS");
        let run =
            site.tenure(&format!("cron crontab --run job {flag}")).env("TENURE_TTL", variable).ok();
        assert_eq!(run.out.trim(), ttl.to_string(), "{variable} {entry} {flag}");
        assert!(run.err.contains(notice), "{run:?}");
    }
    let mut site = Site::new(None, "", "@daily echo $TENURE_TTL_MS");
    let server = Redis::start(site.dir.path(), &[]).unwrap();
    site.url = server.url_for(Duration::from_secs(5));
    let run = site.tenure("cron crontab --run job").env("TENURE_TTL", "90s").ok();
    assert!(run.out == "5000\n" && run.err.contains("longest=90000ms"), "{run:?}");
}

#[test]
fn dry_run_points_out_a_ttl_that_tolerates_less_than_the_default() {
    let site = Site::new(None, "", "@daily true");
    for command in ["cron crontab", "run web", "run web --json"] {
        for (ttl, is_named) in [("5s", true), ("30s", false)] {
            let run = site.tenure(&format!("{command} --ttl {ttl} --dry-run")).ok();
            assert_eq!(
                (run.out + &run.err).contains("the default tolerates"),
                is_named,
                "{command}"
            );
        }
    }
}

/// Regression: the job never ran, and only the log said so.
#[test]
fn lease_that_redis_refuses_fails_only_its_own_entry() {
    let mut site = Site::with_hook(
        "--ttl 90s",
        &format!("@every 5s true\n# tenure: other\n@every 2s {LOG_TICK}"),
    );
    let server = Redis::start(site.dir.path(), &[]).unwrap();
    site.url = server.url_for(Duration::from_secs(5));
    for (args, code) in [
        ("cron crontab --dry-run", 2),
        ("cron crontab --ttl 90s", 2),
        ("run job --ttl 90s --dry-run", 125),
    ] {
        site.tenure(args).run().expect(code).assert_error(&["longest=90000ms"]);
    }
    site.tenure("run job --ttl 5s --dry-run").ok();
    let replica = site.start_with("a", HOOK);
    wait_for_log(&replica, "line 3: job cannot run");
    site.wait_for_next_tick();
    poll_until("an alarm", || {
        site.tenure("check --all").run().out.contains("job job: failed").then_some(())
    });
    site.wait_for_lines("calls", 1);
    assert_eq!(site.calls()[0], "job crontab:3 failed 125");
    stop(replica);
}

#[test]
fn refused_login_calls_the_hook() {
    let mut site = Site::with_hook("", "@daily true");
    let server = Redis::start(site.dir.path(), &[]).unwrap();
    server.cli(&["config", "set", "requirepass", "secret"]).unwrap();
    site.url = server.url();
    site.tenure(&format!("run job --once-per v1 {HOOK} -- true")).run().expect(125);
    assert_eq!(site.calls(), ["job failed 125"]);
}
