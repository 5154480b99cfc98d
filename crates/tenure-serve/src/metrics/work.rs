//! Metrics of jobs and services.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use tenure_core::{
    ElectionName, View, WallTime,
    work::{EndCause, Job, RunResult, ServiceStatus, Work},
};
use tenure_quorum::wire::ElectionSummary;

use super::{FloatGauge, Labels, MetricGroup, ScrapeSnapshot, label};
use crate::{http::UNKNOWN_CANDIDATES, work::WorkView};

/// The gauges, which are set anew for each scrape.
#[derive(Debug, Default)]
pub(super) struct WorkMetrics {
    last_result: Family<Labels, Gauge>,
    last_success: Family<Labels, FloatGauge>,
    last_duration: Family<Labels, FloatGauge>,
    running_seconds: Family<Labels, FloatGauge>,
    attempt: Family<Labels, Gauge>,
    overdue_at: Family<Labels, FloatGauge>,
    missed_ticks: Family<Labels, Counter>,
    jobs_left_out: Gauge,
    state: Family<Labels, Gauge>,
    restarting: Family<Labels, Gauge>,
    failing: Family<Labels, Gauge>,
    restarts: Family<Labels, Gauge>,
    last_exit_code: Family<Labels, Gauge>,
    intermittent: Family<Labels, Gauge>,
    downtime: Family<Labels, Counter<f64, AtomicU64>>,
}

impl WorkMetrics {
    pub(super) fn register(&self, group: &mut MetricGroup) {
        let help = "1 for the result of a job's last finished run: succeeded, failed, timed_out or \
             lost; or unreadable, if its record cannot be read";
        group.add("tenure_job_last_result", help, self.last_result.clone());
        let help = "When the last successful run of a job ended";
        group.add("tenure_job_last_success_timestamp_seconds", help, self.last_success.clone());
        let help = "How long the last finished run of a job took";
        group.add("tenure_job_last_duration_seconds", help, self.last_duration.clone());
        let help = "How long the current run of a job has taken; absent between runs";
        group.add("tenure_job_running_seconds", help, self.running_seconds.clone());
        let help = "Attempt number of a job's latest run within its slot, starting at 1";
        group.add("tenure_job_attempt", help, self.attempt.clone());
        let help = "When a job with --expect-every or a schedule becomes overdue";
        group.add("tenure_job_overdue_timestamp_seconds", help, self.overdue_at.clone());
        let help = "Ticks of a job that never ran, counted when a later one starts";
        group.add("tenure_job_missed_ticks", help, self.missed_ticks.clone());
        let help = "Whether some jobs have no metrics here; failed and overdue ones are kept first";
        group.add("tenure_jobs_left_out", help, self.jobs_left_out.clone());
        let help = "1 for what the command of a service is doing: starting, running, restarting, \
                    stopping or exited";
        group.add("tenure_service_state", help, self.state.clone());
        let help = "Whether a service waits for a restart, or has run less than a minute after one";
        group.add("tenure_service_restarting", help, self.restarting.clone());
        let help =
            "Whether a service has failed three times, with no ten healthy minutes since the first";
        group.add("tenure_service_failing", help, self.failing.clone());
        let help = "How often the leading instance of a service has restarted its command";
        group.add("tenure_service_restarts", help, self.restarts.clone());
        let help = "Last exit code of the command of a service, or 128 plus the signal";
        group.add("tenure_service_last_exit_code", help, self.last_exit_code.clone());
        let help = "1 for a job or lock that is in use; these change their leader often";
        group.add("tenure_election_intermittent", help, self.intermittent.clone());
        let help = "Time without a leader by cause, counted when the next one is elected: \
                    quorum_outage, crash_loop, crashed, check_failed, promote_failed or no_standby";
        group.add("tenure_downtime_seconds", help, self.downtime.clone());
    }

    pub(super) fn set(&self, snapshot: &ScrapeSnapshot) {
        for family in
            [&self.last_success, &self.last_duration, &self.running_seconds, &self.overdue_at]
        {
            family.clear();
        }
        for family in [&self.last_result, &self.attempt, &self.intermittent, &self.failing] {
            family.clear();
        }
        for family in [&self.state, &self.restarting, &self.restarts, &self.last_exit_code] {
            family.clear();
        }
        self.missed_ticks.clear();
        self.downtime.clear();
        self.jobs_left_out.set(i64::from(snapshot.omits_jobs));
        for (name, job) in &snapshot.jobs {
            match job {
                Ok(job) => self.set_job(name, job, snapshot.now),
                Err(_) => set_one(&self.last_result, name, "result", "unreadable"),
            }
        }
        // This process knows its own service best.
        if let Some((name, status)) = &snapshot.own_service {
            self.set_service(name, status, snapshot.now);
        }
        for summary in &snapshot.elections {
            self.set_downtime(summary);
            let name = &summary.election;
            let is_own = snapshot.own_service.as_ref().is_some_and(|(own, _)| own == name);
            match WorkView::of(summary, snapshot.now) {
                Some(WorkView::Service(status, failures)) => {
                    let is_failing = failures.is_failing(snapshot.now);
                    self.failing.get_or_create(&labels(name)).set(i64::from(is_failing));
                    if !is_own {
                        self.set_service(name, status, snapshot.now);
                    }
                }
                Some(WorkView::Job(_) | WorkView::Lock) => {
                    self.intermittent.get_or_create(&labels(name)).set(1);
                }
                _ => {}
            }
        }
        if let Some((name, _)) = snapshot.own_candidates.first()
            && snapshot.own_failures.is_failing(snapshot.now)
        {
            self.failing.get_or_create(&labels(name)).set(1);
        }
    }

    /// The totals are in the ledger, so they are the same on every node and survive its restart.
    fn set_downtime(&self, summary: &ElectionSummary) {
        let work = summary.work.as_deref();
        let is_recorded =
            summary.candidates != UNKNOWN_CANDIDATES && !work.is_some_and(Work::is_intermittent);
        // A node that has just started is still replaying its log.
        if !is_recorded || summary.sighting.view == View::Unknown {
            return;
        }
        for cause in EndCause::ALL {
            let total = work.map(|work| work.downtime.total(cause)).unwrap_or_default();
            let labels = [labels(&summary.election), vec![label("cause", cause.as_str())]].concat();
            self.downtime.get_or_create(&labels).inc_by(total.as_secs_f64());
        }
    }

    fn set_job(&self, name: &ElectionName, job: &Job, now: WallTime) {
        let set = |family: &Family<Labels, FloatGauge>, value: Option<std::time::Duration>| {
            if let Some(value) = value {
                family.get_or_create(&labels(name)).set(value.as_secs_f64());
            }
        };
        self.missed_ticks.get_or_create(&labels(name)).inc_by(job.missed_ticks());
        let since_epoch = |at: WallTime| at.since(WallTime::default());
        set(&self.last_success, job.last_success().and_then(|run| run.ended).map(since_epoch));
        set(&self.overdue_at, job.effective_overdue_at(now).map(since_epoch));
        if let Some(run) = job.last_finished() {
            set_one(&self.last_result, name, "result", run.result.as_str());
            set(&self.last_duration, run.duration(now));
        }
        if let Some(run) = job.last_regular_run() {
            self.attempt.get_or_create(&labels(name)).set(i64::from(run.attempt));
            set(
                &self.running_seconds,
                run.duration(now).filter(|_| run.result == RunResult::Running),
            );
        }
    }

    fn set_service(&self, name: &ElectionName, status: &ServiceStatus, now: WallTime) {
        let labels = labels(name);
        set_one(&self.state, name, "state", status.state.as_str());
        self.restarting.get_or_create(&labels).set(i64::from(status.is_restarting(now)));
        self.restarts.get_or_create(&labels).set(i64::from(status.restarts));
        if let Some(exit) = status.last_exit {
            self.last_exit_code.get_or_create(&labels).set(i64::from(exit.code()));
        }
    }
}

fn labels(name: &ElectionName) -> Labels {
    vec![label("election", name.as_str())]
}

fn set_one(family: &Family<Labels, Gauge>, name: &ElectionName, key: &'static str, value: &str) {
    family.get_or_create(&vec![label("election", name.as_str()), label(key, value)]).set(1);
}

#[cfg(test)]
mod tests {
    use super::{super::Metrics, *};
    use crate::work::tests::{NOW, add_run};

    #[test]
    fn running_job_keeps_its_last_result_and_last_success() {
        let mut work = Work::default();
        add_run(&mut work, 10, RunResult::Succeeded);
        add_run(&mut work, 20, RunResult::TimedOut);
        add_run(&mut work, 30, RunResult::Running);
        let jobs = vec![
            ("backup".parse().unwrap(), Ok(work.job.unwrap())),
            ("foreign".parse().unwrap(), Err(String::from("not JSON"))),
        ];
        let metrics = Metrics::new();
        let text = metrics.render(&ScrapeSnapshot { jobs, now: NOW, ..ScrapeSnapshot::default() });
        for expected in [
            r#"tenure_job_last_result{election="backup",result="timed_out"} 1"#,
            r#"tenure_job_last_result{election="foreign",result="unreadable"} 1"#,
            r#"tenure_job_last_success_timestamp_seconds{election="backup"} 12.0"#,
            r#"tenure_job_last_duration_seconds{election="backup"} 2.0"#,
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
