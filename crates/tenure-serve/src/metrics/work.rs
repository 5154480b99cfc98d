//! Metrics of jobs and services.

use std::{collections::BTreeMap, sync::atomic::AtomicU64, time::Duration};

use prometheus_client::metrics::{counter::Counter, family::Family};
use tenure_core::{
    View, WallTime,
    work::{EndCause, RunResult, Work},
};

use super::{
    ScrapeSnapshot,
    registry::{FloatGauges, Gauges, Labels, Scrape, labels},
};
use crate::{health::Kind, work::WorkView};

pub(super) fn add_conditions(scrape: &mut Scrape, snapshot: &ScrapeSnapshot) {
    let help = "1 for the kind, condition and severity that tenure check reports";
    let conditions: Gauges = scrape.family("tenure_election_condition", help);
    // A job can be in both lists. Its entry in `elections` also knows the candidates, so it comes second and
    // replaces the other in the map.
    let all = snapshot.jobs.iter().chain(&snapshot.elections).map(|entry| (entry.name(), entry));
    for (name, entry) in all.collect::<BTreeMap<_, _>>() {
        let (kind, condition) = (entry.kind.as_str(), entry.condition.as_str());
        let severity = entry.condition.severity().as_str();
        let others = [("kind", kind), ("condition", condition), ("severity", severity)];
        if entry.kind != Kind::Internal {
            conditions.get_or_create(&labels(name, &others)).set(1);
        }
    }
}

pub(super) fn add_jobs(scrape: &mut Scrape, snapshot: &ScrapeSnapshot) {
    let help = "1 for the result of a job's last finished run: succeeded, failed, timed_out or \
                lost; or unreadable, if its record cannot be read";
    let last_result: Gauges = scrape.family("tenure_job_last_result", help);
    let help = "When the last successful run of a job ended";
    let last_success = scrape.family("tenure_job_last_success_timestamp_seconds", help);
    let help = "When the last run of a job that failed, timed out or was lost ended";
    let last_failure = scrape.family("tenure_job_last_failure_timestamp_seconds", help);
    let help = "Runs of a job that failed, timed out or were lost";
    let failed_runs: Family<Labels, Counter> = scrape.family("tenure_job_failed_runs", help);
    let help = "How long the last finished run of a job took";
    let last_duration = scrape.family("tenure_job_last_duration_seconds", help);
    let help = "How long the current run of a job has taken; absent between runs";
    let running = scrape.family("tenure_job_running_seconds", help);
    let help = "Attempt number of a job's latest run within its slot, starting at 1";
    let attempt: Gauges = scrape.family("tenure_job_attempt", help);
    let help = "When a job with --expect-every or a schedule becomes overdue";
    let overdue_at = scrape.family("tenure_job_overdue_timestamp_seconds", help);
    let help = "Ticks of a job that never ran, counted when a later one starts";
    let missed_ticks: Family<Labels, Counter> = scrape.family("tenure_job_missed_ticks", help);
    let help = "Whether some jobs have no metrics here; failed and overdue ones are kept first";
    scrape.gauge("tenure_jobs_left_out", help, Some(i64::from(snapshot.omits_jobs)));
    let now = snapshot.now;
    let since_epoch = |at: WallTime| at.since(WallTime::default());
    for entry in &snapshot.jobs {
        let own = labels(entry.name(), &[]);
        let set_result = |result| {
            last_result.get_or_create(&labels(entry.name(), &[("result", result)])).set(1);
        };
        let set = |family: &FloatGauges, value: Option<Duration>| {
            if let Some(value) = value {
                family.get_or_create(&own).set(value.as_secs_f64());
            }
        };
        let Some(Ok(job)) = entry.job() else {
            set_result("unreadable");
            continue;
        };
        missed_ticks.get_or_create(&own).inc_by(job.missed_ticks());
        failed_runs.get_or_create(&own).inc_by(job.failed_runs().count);
        set(&last_failure, job.failed_runs().last.map(|(_, at)| since_epoch(at)));
        set(&last_success, job.last_success().and_then(|run| run.ended).map(since_epoch));
        set(&overdue_at, job.effective_overdue_at(now).map(since_epoch));
        if let Some(run) = job.last_finished() {
            set_result(run.result.as_str());
            set(&last_duration, run.duration(now));
        }
        if let Some(run) = job.last_regular_run() {
            attempt.get_or_create(&own).set(run.attempt.into());
            set(&running, run.duration(now).filter(|_| run.result == RunResult::Running));
        }
    }
}

pub(super) fn add_services(scrape: &mut Scrape, snapshot: &ScrapeSnapshot) {
    let help = "1 for what the command of a service is doing: starting, running, restarting, \
                stopping or exited";
    let state: Gauges = scrape.family("tenure_service_state", help);
    let help = "Whether a service waits for a restart, or has run less than a minute after one";
    let restarting: Gauges = scrape.family("tenure_service_restarting", help);
    let help =
        "Whether a service has failed three times, with no ten healthy minutes since the first";
    let failing: Gauges = scrape.family("tenure_service_failing", help);
    let help = "How often the leading instance of a service has restarted its command";
    let restarts: Gauges = scrape.family("tenure_service_restarts", help);
    let help = "Last exit code of the command of a service, or 128 plus the signal";
    let last_exit_code: Gauges = scrape.family("tenure_service_last_exit_code", help);
    let help = "1 for a job or lock that is in use; these change their leader often";
    let intermittent: Gauges = scrape.family("tenure_election_intermittent", help);
    let now = snapshot.now;
    let mut statuses = BTreeMap::new();
    for entry in &snapshot.elections {
        let own = labels(entry.name(), &[]);
        match entry.work(now) {
            Some(WorkView::Service(status, failures)) => {
                failing.get_or_create(&own).set(failures.is_failing(now).into());
                statuses.insert(entry.name(), status);
            }
            Some(WorkView::Job(_) | WorkView::Lock) => _ = intermittent.get_or_create(&own).set(1),
            Some(WorkView::Stopped) | None => {}
        }
    }
    // This process knows its own service best.
    statuses.extend(snapshot.own_service.as_ref().map(|(name, status)| (name, status)));
    for (name, status) in statuses {
        let own = labels(name, &[]);
        state.get_or_create(&labels(name, &[("state", status.state.as_str())])).set(1);
        restarting.get_or_create(&own).set(status.is_restarting(now).into());
        restarts.get_or_create(&own).set(status.restarts.into());
        if let Some(exit) = status.last_exit {
            last_exit_code.get_or_create(&own).set(exit.code().into());
        }
    }
    if let Some((name, _)) = snapshot.own_candidates.first()
        && snapshot.own_failures.is_failing(now)
    {
        failing.get_or_create(&labels(name, &[])).set(1);
    }
}

/// The totals are in the ledger, so they are the same on every node and survive its restart.
pub(super) fn add_downtime(scrape: &mut Scrape, snapshot: &ScrapeSnapshot) {
    let help = "Time without a leader by cause, counted when the next one is elected: \
                quorum_outage, crash_loop, crashed, check_failed, promote_failed or no_standby";
    let downtime: Family<Labels, Counter<f64, AtomicU64>> =
        scrape.family("tenure_downtime_seconds", help);
    for entry in &snapshot.elections {
        let work = entry.summary.work.as_deref();
        let is_recorded = snapshot.has_events(entry) && !work.is_some_and(Work::is_intermittent);
        // A node that has just started is still replaying its log.
        if !is_recorded || *entry.view() == View::Unknown {
            continue;
        }
        for cause in EndCause::ALL {
            let total = work.map(|work| work.downtime.total(cause)).unwrap_or_default();
            let labels = labels(entry.name(), &[("cause", cause.as_str())]);
            downtime.get_or_create(&labels).inc_by(total.as_secs_f64());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Metrics, *};
    use crate::{
        health::Assessment,
        work::tests::{NOW, add_run},
    };

    #[test]
    fn running_job_keeps_its_last_result_and_last_success() {
        let mut work = Work::default();
        add_run(&mut work, 10, RunResult::Succeeded);
        add_run(&mut work, 20, RunResult::TimedOut);
        add_run(&mut work, 30, RunResult::Running);
        let jobs = [
            ("backup".parse().unwrap(), Ok(work.job.unwrap())),
            ("foreign".parse().unwrap(), Err(String::from("not JSON"))),
        ];
        let jobs = jobs.map(|(name, job)| Assessment::of_job(name, job, None, NOW)).into();
        let metrics = Metrics::default();
        let text = metrics.render(&ScrapeSnapshot { jobs, now: NOW, ..ScrapeSnapshot::default() });
        for expected in [
            r#"tenure_job_last_result{election="backup",result="timed_out"} 1"#,
            r#"tenure_job_last_result{election="foreign",result="unreadable"} 1"#,
            r#"tenure_job_last_success_timestamp_seconds{election="backup"} 12.0"#,
            r#"tenure_job_last_duration_seconds{election="backup"} 2.0"#,
            r#"tenure_job_failed_runs_total{election="backup"} 1"#,
            r#"tenure_job_last_failure_timestamp_seconds{election="backup"} 22.0"#,
            r#"tenure_job_running_seconds{election="backup"} 70.0"#,
        ] {
            assert!(text.contains(expected), "{expected} is not in\n{text}");
        }
        assert!(
            !metrics.render(&ScrapeSnapshot::default()).contains("backup"),
            "stale series are dropped"
        );
    }
}
