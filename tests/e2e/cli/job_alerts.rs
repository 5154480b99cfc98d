//! A failed or overdue job stays visible whatever else happens to its name, short of a pause.

use std::time::Duration;

use tenure::{
    Elector, Error,
    work::{Deadline, Run, RunReason, RunResult, WorkReport},
};
use tenure_quorum::clock;
use tokio::{runtime::Builder, task::JoinSet};

use super::work_views::one_node;
use crate::support::{
    Cluster, DEMO,
    browser::Browser,
    prometheus::poll_until,
    web::HttpClient,
    wrapper::{SLEEPER, Wrapper},
};

const FAILED: RunResult = RunResult::Failed(None);
const AT_ONCE: Deadline = Deadline::Every(Duration::ZERO);

/// Records one run of each job through the library. The run is a success unless `edit` changes it.
pub(crate) fn record_runs(
    url: &str,
    jobs: &[&str],
    deadline: Deadline,
    edit: fn(&mut Run),
) -> Result<(), Error> {
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let elector = Elector::connect(url).await?;
        for batch in jobs.chunks(100) {
            let runs = batch.iter().map(|job| {
                let (elector, job) = (elector.clone(), (*job).to_owned());
                async move {
                    let work = |lead: tenure::Lead| async move {
                        let now = clock::wall_time();
                        let run = Run::start("v\u{202e}1", 1, "db\u{202e}1", lead.token(), now);
                        let mut run = run.finish(RunResult::Succeeded, now);
                        edit(&mut run);
                        Ok::<_, Error>(lead.report(WorkReport::JobRun { run, deadline }).await)
                    };
                    elector.candidate(&job, "a").run(work).await?
                }
            });
            runs.collect::<JoinSet<_>>().join_all().await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    })
}

#[test]
fn failed_job_outlasts_a_backfill_a_service_and_a_lock() {
    let cluster = one_node();
    let (url, web) = (cluster.url(), HttpClient::of(&cluster, "n1"));
    let assert_failed = || {
        for (command, code) in [("jobs", 0), ("jobs nightly", 0), ("check nightly", 2)] {
            let text = cluster.tenure(command).run().expect(code).out;
            assert!(text.contains("(interrupted)") && !text.contains('\u{202e}'), "{text}");
        }
        assert_eq!(web.get("/v1/jobs/nightly").ok()["last_run"]["reason"], "interrupted");
        assert!(web.get("/metrics").text.contains(r#"{election="nightly",result="failed"} 1"#));
    };
    let is_leaderless = || web.get("/metrics").text.contains(r#"has_leader{election="nightly"} 0"#);
    let interrupt =
        |run: &mut Run| (run.result, run.reason) = (FAILED, Some(RunReason::Interrupted));
    record_runs(&url, &["nightly"], Deadline::Unchanged, interrupt).unwrap();
    let mut browser = Browser::open(&web.url("/#/election/nightly"));
    browser.wait_for_text("Longest run");
    record_runs(&url, &["nightly"], Deadline::Unchanged, |run| run.is_backfill = true).unwrap();
    browser.wait_for_text("succeeded (backfill)");
    browser.wait_for_text("✕ failed (interrupted)");
    browser.wait_until("document.querySelectorAll('#main h2').length === 1");
    assert!(cluster.tenure("jobs nightly").ok().out.contains("succeeded (backfill)"));
    assert_failed();

    let args = format!("--url {url} --forever --ttl 15s");
    let mut service =
        Wrapper::spawn(cluster.path(), &cluster.journal, "w", "nightly", &args, SLEEPER);
    poll_until("the service reports", || {
        web.get("/v1/services").text.contains("running").then_some(())
    });
    assert_failed();
    let metrics = web.get("/metrics").text;
    for series in [r#"election_leader{election="nightly",candidate="w"} 1"#, "remaining_ratio{"] {
        assert!(metrics.contains(series), "{metrics}");
    }
    service.process.kill();
    poll_until("the vacancy is reported", || is_leaderless().then_some(()));
    assert_failed();

    cluster.tenure("lock nightly -- true").ok();
    poll_until("the vacancy is normal", || (!is_leaderless()).then_some(()));
    assert_failed();
}

/// Asserts that every view of a node shows a problem with the job `poll`, in these words.
fn assert_views_report(cluster: &Cluster, words: &str) {
    cluster.tenure("check poll").run().expect(2);
    for command in ["check poll", "jobs", "jobs poll", "ls", "status poll"] {
        let text = cluster.tenure(command).run().out;
        assert!(text.contains(words), "{command}: {text}");
    }
    let web = HttpClient::of(cluster, "n1");
    assert_eq!(web.get("/v1/jobs/poll").ok()["problem"], true);
    Browser::open(&web.url("/#/jobs")).wait_for_text(words);
}

/// Regression: the job had "succeeded 0 s ago" until that date.
#[test]
fn every_view_reports_a_run_in_the_future() {
    let cluster = one_node();
    let postdate = |run: &mut Run| {
        run.started = run.started.after(Duration::from_secs(86_400));
        run.ended = Some(run.started);
    };
    record_runs(&cluster.url(), &["poll"], Deadline::Never, postdate).unwrap();
    assert_views_report(&cluster, "in the future");
    let metrics = HttpClient::of(&cluster, "n1").get("/metrics").text;
    let series = r#"tenure_job_overdue_timestamp_seconds{election="poll"} "#;
    let overdue_at = metrics.lines().find_map(|line| line.strip_prefix(series)?.parse().ok());
    let now = Duration::from_micros(clock::wall_time().as_micros());
    assert!(Duration::from_secs_f64(overdue_at.unwrap()) < now, "{metrics}");
}

/// Regression: a job whose runs timed out back to back was "running", and so healthy.
#[test]
fn every_view_reports_a_timeout_during_the_next_run() {
    let cluster = one_node();
    cluster.tenure("run poll --once-per v1 --time-limit 1s -- sleep 600").run().expect(118);
    let args = format!("--url {} --once-per v2", cluster.url());
    let next = Wrapper::spawn(cluster.path(), &cluster.journal, "w", "poll", &args, SLEEPER);
    next.wait_for_output("runs");
    assert_views_report(&cluster, "running again");
}

#[test]
fn pause_excuses_a_vacancy_and_an_overdue_job_but_no_failure() {
    let cluster = one_node();
    record_runs(&cluster.url(), &["late"], AT_ONCE, |_| ()).unwrap();
    record_runs(&cluster.url(), &["failed"], AT_ONCE, |run| run.result = FAILED).unwrap();
    cluster.tenure("run service -- true").ok();
    let web = HttpClient::of(&cluster, "n1");
    for (name, code) in [("late", 0), ("service", 0), ("failed", 2)] {
        let tenure = |command: &str| cluster.tenure(&format!("{command} {name}"));
        tenure("pause").ok();
        assert!(tenure("check").run().expect(code).out.contains("paused"));
        assert!(web.get("/metrics").text.contains(&format!("paused{{election=\"{name}\"}} 1")));
        tenure("resume").ok();
        tenure("check").run().expect(2);
    }
}

/// Regression: `jobs` said "succeeded", `check` said OK for a service that was down, and a lock
/// with `-n` waited for seconds and then blamed the store.
#[test]
fn every_view_names_a_pause() {
    let cluster = one_node();
    cluster.tenure("run report --once-per v1 -- true").ok();
    cluster.tenure("lock import -- true").ok();
    let service = Wrapper::with_args(&cluster, "w", "--forever", SLEEPER);
    service.wait_for_output("runs");
    for name in ["report", "import", DEMO] {
        cluster.tenure(&format!("pause {name}")).ok();
    }

    for args in ["jobs", "jobs report"] {
        let text = cluster.tenure(args).ok().out;
        assert!(text.contains(", paused"), "{text}");
    }
    let web = HttpClient::of(&cluster, "n1");
    assert_eq!(cluster.tenure("jobs --json").ok().json()[0]["paused"], true);
    assert_eq!(web.get("/v1/jobs").ok()["jobs"][0]["paused"], true);
    assert_eq!(web.get("/v1/jobs/report").ok()["paused"], true);

    let refused = cluster.tenure("lock import -n -- true").run().expect(123);
    refused.assert_error(&["import is paused", "tenure resume import"]);

    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    service.wait_for("refused");
    let check = cluster.tenure(&format!("check {DEMO}")).run().expect(1).out;
    assert!(check.contains("is paused and has lost its leader"), "{check}");
}

#[test]
fn truncated_lists_keep_the_failures() {
    let cluster = one_node();
    let (url, web) = (cluster.url(), HttpClient::of(&cluster, "n1"));
    // More than fit in one response of a node.
    let orders: Vec<_> = (0..1400).map(|number| format!("order-{number}")).collect();
    let orders: Vec<_> = orders.iter().map(String::as_str).collect();
    let fail =
        |jobs| record_runs(&url, jobs, Deadline::Unchanged, |run| run.result = FAILED).unwrap();
    record_runs(&url, &orders, Deadline::Unchanged, |_| ()).unwrap();
    fail(&["payroll"]);
    let list = web.get("/v1/jobs?limit=1500").ok();
    assert_eq!(list["jobs"][0]["election"], "payroll");
    assert_eq!(list["more"], true);

    fail(&orders[..1000]);
    poll_until("a scrape has every failure", || {
        let metrics = web.get("/metrics").text;
        assert!(metrics.contains("tenure_jobs_left_out 1"));
        (metrics.matches(r#"result="failed"} 1"#).count() == 1001).then_some(())
    });
    Browser::open(&web.url("/#/jobs")).wait_for_text("at least 500");
}
