//! Retries, repairs and removals, judged by the job's state. 2026-12-17 is a Thursday.

use super::*;
use crate::{
    job::scheduler::{CronJob, JobView},
    work::{Deadline, JobState, JobUpdate, Run, WorkReport},
};

const WEEKDAYS: &str = "0 12 * * mon-fri";

fn entry(expression: &str) -> CronJob {
    CronJob {
        name: "job".parse().unwrap(),
        schedule: Schedule::cron(expression, Calendar::UTC).unwrap(),
        max_delay: HOUR,
        max_attempts: 1,
        backoff: (HOUR, HOUR),
        needs_candidate: false,
        is_unnamed: false,
    }
}

fn tick(date: u32) -> JobSpec {
    spec(
        SlotRequest::tick(entry(WEEKDAYS).schedule, at(&day(date)))
            .with_crontab("shop".parse().ok()),
    )
}

fn with_retry(date: u32, backoff: Duration) -> JobSpec {
    JobSpec { max_attempts: 2, backoff: (backoff, backoff), ..tick(date) }
}

/// A time in December, as in `18T14:00`.
fn time(text: &str) -> WallTime {
    at(&format!("2026-12-{text}:00Z"))
}

impl Store {
    fn after_thursday() -> Self {
        let mut store = Self::default();
        store.run(&tick(17), &day(17), OK).unwrap();
        store
    }

    fn state(&self, now: &str) -> JobState {
        let state = self.job().state(time(now));
        assert_eq!(self.work.summary().job.unwrap().state(time(now)), state);
        state
    }

    fn view(&self) -> JobView {
        JobView { job: self.work.job.clone(), ..JobView::default() }
    }

    fn update(&mut self, update: Option<JobUpdate>) {
        if let Some(update) = update {
            self.work.apply(WorkReport::Update(update), 8);
        }
    }

    fn replica_with_job(&mut self, schedule: &str, is_loading: bool, now: &str) {
        self.update(self.view().reconcile(
            &entry(schedule),
            self.job().crontab(),
            is_loading,
            time(now),
        ));
    }

    fn replica_without_job(&mut self, is_loading: bool, now: &str) {
        self.update(self.view().reconcile_missing(is_loading, time(now)).unwrap().0);
    }
}

#[test]
fn retry_raises_no_alarm_until_it_is_late_even_beyond_the_deadline() {
    for result in [FAILED, RunResult::TimedOut] {
        let mut store = Store::after_thursday();
        store.run(&with_retry(18, 5 * HOUR), &day(18), result).unwrap();
        assert_eq!(store.state("18T17:01"), JobState::Retrying);
        assert_eq!(store.state("18T17:02"), JobState::Failed);
        store.begin(&with_retry(18, 5 * HOUR), "2026-12-18T17:03:00Z");
        assert_eq!(store.state("18T17:04"), JobState::Running);
        assert_eq!(store.state("18T19:01"), JobState::Overdue, "the retry hangs");
    }
}

#[test]
fn failure_is_final_for_every_host_if_the_next_tick_comes_first() {
    let mut store = Store::default();
    store.run(&with_retry(17, DAY), &day(17), FAILED).unwrap();
    assert_eq!(store.state("17T12:00"), JobState::Failed);
    assert_eq!(
        store.run(&with_retry(17, Duration::ZERO), &day(17), OK),
        Err(SkipReason::Unfinished)
    );
    assert_eq!(store.begin(&tick(18), &day(18)).0.abandoned_run(), None);
}

#[test]
fn next_tick_reports_a_retry_that_never_came_and_its_own_retry_does_not_hide_that() {
    let mut store = Store::default();
    store.run(&with_retry(17, HOUR), &day(17), FAILED).unwrap();
    let (mut machine, _) = store.begin(&with_retry(18, HOUR), &day(18));
    assert_eq!(machine.abandoned_run().map(|run| run.started), Some(time("17T12:00")));
    store.finish(&mut machine, FAILED);
    assert_eq!(store.state("18T12:00"), JobState::Failed);
    let (mut machine, _) = store.begin(&with_retry(18, HOUR), "2026-12-18T13:00:00Z");
    assert_eq!((machine.abandoned_run(), store.state("18T13:00")), (None, JobState::Failed));
    store.finish(&mut machine, OK);
    assert_eq!(store.state("18T13:00"), JobState::Succeeded);
}

/// Regression: the second attempt at Friday's slot passed for the retry of Thursday's.
#[test]
fn slot_whose_first_attempt_left_no_record_reports_the_failure_before_it() {
    let mut store = Store::default();
    store.run(&with_retry(17, HOUR), &day(17), FAILED).unwrap();
    let thursday = store.work.clone();
    store.begin(&with_retry(18, HOUR), &day(18));
    store.work = thursday;
    let (machine, _) = store.begin(&with_retry(18, HOUR), &day(18));
    assert_eq!(machine.abandoned_run().map(|run| run.started), Some(time("17T12:00")));
    assert_eq!(store.state("18T12:00"), JobState::Failed);
}

/// Regression: the last interval counted again from the extra run.
#[test]
fn extra_runs_leave_the_deadline_at_the_next_tick() {
    for friday in [OK, FAILED] {
        let mut store = Store::after_thursday();
        store.run(&tick(18), &day(18), friday).unwrap();
        for date in [19, 20, 22] {
            store.run(&JobSpec::default(), &day(date), OK).unwrap();
            assert_eq!(store.job().overdue_at(), Some(time("21T14:00")));
        }
    }
}

#[test]
fn acknowledgement_lasts_until_the_next_failure_or_missed_tick() {
    let mut store = Store::after_thursday();
    store.run(&tick(18), &day(18), FAILED).unwrap();
    let acknowledgement = store.job().acknowledgement(time("19T09:00"));
    store.update(Some(acknowledgement.clone()));
    assert_eq!(store.state("21T14:00"), JobState::Acknowledged);
    assert_eq!(store.state("21T14:01"), JobState::Overdue);
    store.update(Some(store.job().acknowledgement(time("22T09:00"))));
    assert_eq!(store.state("22T14:00"), JobState::Acknowledged);
    assert_eq!(store.state("22T16:01"), JobState::Overdue);
    store.run(&tick(22), &day(22), FAILED).unwrap();
    store.update(Some(acknowledgement));
    assert_eq!((store.state("22T12:00"), store.job().runs().len()), (JobState::Failed, 3));
}

#[test]
fn job_is_removed_only_while_no_replica_runs_it() {
    let mut store = Store::after_thursday();
    store.replica_without_job(true, "18T11:55");
    store.replica_with_job(WEEKDAYS, false, "18T11:56");
    assert_eq!(store.state("31T00:00"), JobState::Removed);
    store.run(&tick(18), &day(18), FAILED).unwrap();
    store.replica_without_job(false, "21T12:00");
    assert_eq!(store.state("21T12:00"), JobState::Failed);
    store.replica_without_job(false, "21T12:01");
    assert_eq!(store.state("31T00:00"), JobState::Removed);
}

#[test]
fn restored_job_is_due_at_its_next_tick_and_restarts_do_not_postpone_that() {
    let mut store = Store::after_thursday();
    store.replica_without_job(true, "17T15:00");
    store.replica_with_job(WEEKDAYS, false, "22T14:00");
    assert_eq!(store.state("22T14:00"), JobState::Removed);
    store.replica_with_job(WEEKDAYS, true, "22T15:00");
    store.replica_with_job(WEEKDAYS, true, "23T13:00");
    assert_eq!(store.job().overdue_at(), Some(time("23T14:00")));
}

#[test]
fn rarer_schedule_and_pause_postpone_the_deadline() {
    let mut store = Store::after_thursday();
    let paused = JobView { is_paused: true, ..store.view() };
    store.update(paused.reconcile(&entry(WEEKDAYS), None, false, time("18T12:00")));
    assert_eq!(store.job().overdue_at(), Some(time("21T14:00")));
    for now in ["19T00:00", "24T13:00"] {
        store.replica_with_job("0 12 * * thu", true, now);
        assert_eq!(store.job().overdue_at(), Some(time("24T14:00")));
    }
}

#[test]
fn expectations_that_an_older_version_has_kept_do_not_hide_its_failure() {
    let mut store = Store::after_thursday();
    store.run(&with_retry(18, HOUR), &day(18), FAILED).unwrap();
    store.replica_without_job(true, "18T12:00");
    let kept = serde_json::json!(store.job())["expectations"].take();
    let now = time("18T13:00");
    let run = Run::start(&day(18), 2, "old", Token::new(9), now).finish(FAILED, now);
    store.work.apply(WorkReport::JobRun { run, deadline: Deadline::Unchanged }, 8);
    let mut job = serde_json::json!(store.job());
    job["expectations"] = kept;
    store.work.job = serde_json::from_value(job).unwrap();
    assert_eq!(store.state("18T13:00"), JobState::Failed);
}

/// Regression: the scheduler's next try at the same tick raised the alarm again.
#[test]
fn acknowledged_failure_to_start_lasts_for_its_tick() {
    let mut store = Store::default();
    store.run(&tick(17), &day(17), RunEnd::NOT_STARTED).unwrap();
    store.update(Some(store.job().acknowledgement(time("17T12:00"))));
    for (date, state) in [(17, JobState::Acknowledged), (18, JobState::Failed)] {
        store.run(&tick(date), &day(date), RunEnd::NOT_STARTED).unwrap();
        assert_eq!(store.state("18T12:00"), state);
    }
}

#[test]
fn declared_job_is_due_at_its_first_tick_whatever_happens_before() {
    let declaration = |deadline, now| entry(WEEKDAYS).declaration(None, deadline, time(now));
    let mut store = Store::default();
    store.update(declaration(Deadline::Unchanged, "18T15:00"));
    store.update(declaration(Deadline::Unchanged, "21T13:00"));
    assert_eq!(store.state("21T14:00"), JobState::Scheduled);
    assert_eq!(store.state("21T14:01"), JobState::Overdue);
    store.run(&JobSpec::default(), &day(20), OK).unwrap();
    assert_eq!(store.job().overdue_at(), Some(time("21T14:00")));

    let mut store = Store::default();
    store.update(declaration(Deadline::Never, "18T15:00"));
    assert_eq!(store.state("31T00:00"), JobState::Scheduled);
}

#[test]
fn job_belongs_to_the_name_that_has_scheduled_it() {
    for (id, belongs) in [
        ("shop", true),
        ("shop/cron-0a1b2c3d", true),
        ("shopping", false),
        ("shop/eu", false),
        ("shop/cron-eu/cron-0a1b2c3d", false),
        ("", false),
    ] {
        let request = tick(17).slot.unwrap().with_crontab(id.parse().ok());
        let mut store = Store::default();
        store.run(&spec(request), &day(17), FAILED).unwrap();
        assert_eq!(store.job().belongs_to(&"shop".parse().unwrap()), belongs, "{id}");
    }
}

/// Regression: after the store had lost its data, a late tick put the job of a replaced version back in force.
#[test]
fn only_a_declaration_puts_an_unnamed_job_in_force() {
    let (mut store, app) = (Store::default(), "shop".parse().unwrap());
    let run = |store: &mut Store, date| {
        store.run(&spec(tick(date).slot.unwrap().unless_removed(true)), &day(date), OK).unwrap();
    };
    for date in [16, 17] {
        run(&mut store, date);
        assert!(store.job().belongs_to(&app) && !store.job().is_in_force(&app));
    }
    let view = JobView { job: Some(store.job().clone()), ..JobView::default() };
    let update = view.reconcile(&entry(WEEKDAYS), Some(&app), false, store.wall());
    store.update(update);
    run(&mut store, 18);
    assert!(store.job().is_in_force(&app));
}

/// Regression: a replica that had missed a deploy and its rollback repeated the tick between them.
#[test]
fn restored_job_takes_no_tick_that_another_version_has_taken() {
    let unnamed = |date| spec(tick(date).slot.unwrap().unless_removed(true));
    let (mut store, app) = (Store::after_thursday(), "shop".parse().unwrap());
    store.replica_without_job(true, "17T15:00");
    let crontab = Some(crontab_id::restored(&app, at(&day(18))));
    let schedule = entry(WEEKDAYS).schedule.fingerprint;
    store.update(Some(JobUpdate::Schedule { crontab, schedule, deadline: None }));
    // Loading the file again must keep that.
    let view = JobView { job: Some(store.job().clone()), ..JobView::default() };
    assert_eq!(view.reconcile(&entry(WEEKDAYS), Some(&app), true, store.wall()), None);
    assert!(store.job().is_in_force(&app) && store.job().belongs_to(&app));
    assert_eq!(store.run(&unnamed(18), &day(18), OK), Err(SkipReason::Superseded));
    assert!(store.run(&unnamed(21), &day(21), OK).is_ok());
    assert_eq!(store.job().crontab(), Some(&app));
}

#[test]
fn unnamed_entry_takes_no_tick_while_it_is_removed() {
    let unnamed = |date| spec(tick(date).slot.unwrap().unless_removed(true));
    let mut store = Store::after_thursday();
    store.replica_without_job(true, "17T15:00");
    assert_eq!(store.run(&unnamed(18), &day(18), OK), Err(SkipReason::Superseded));
    store.replica_with_job(WEEKDAYS, true, "18T12:00");
    assert!(store.run(&unnamed(18), &day(18), OK).is_ok());
}

#[test]
fn declared_job_catches_up_on_its_first_tick_but_on_none_before() {
    let catch_up = |date| spec(tick(date).slot.unwrap().with_max_delay(HOUR, true));
    let mut store = Store::default();
    store.update(entry(WEEKDAYS).declaration(None, Deadline::Unchanged, time("17T12:10")));
    assert_eq!(store.run(&catch_up(17), "2026-12-17T12:20:00Z", OK), Err(SkipReason::Done));
    assert!(store.run(&catch_up(18), "2026-12-18T12:20:00Z", OK).is_ok());
}

/// Regression: the interval counted again from the first of the two runs.
#[test]
fn late_success_of_an_extra_run_leaves_the_deadline_at_the_next_tick() {
    let mut store = Store::after_thursday();
    let (mut first, _) = store.begin(&JobSpec::default(), "2026-12-18T10:00:00Z");
    store.begin(&JobSpec::default(), "2026-12-18T10:01:00Z");
    store.finish(&mut first, OK);
    assert_eq!(store.job().overdue_at(), Some(time("18T14:00")));
}

#[test]
fn report_of_a_lost_run_passes_to_the_next_host_until_it_is_made() {
    let mut store = Store::default();
    let lose_run = |store: &mut Store, spec: &JobSpec, date| {
        let (machine, _) = store.begin(spec, &day(date));
        store.work.job.as_mut().unwrap().end_tenure(Token::new(store.token), None);
        Vec::from_iter(machine.lost_runs().iter().map(|lost| lost.run.token.get()))
    };
    assert_eq!(lose_run(&mut store, &tick(14), 14), [0; 0]);
    assert_eq!(lose_run(&mut store, &tick(15), 15), [1]);
    assert_eq!(lose_run(&mut store, &tick(16), 16), [1, 2]);
    store.update(Some(JobUpdate::Reported { token: Token::new(2) }));
    assert_eq!(lose_run(&mut store, &with_retry(17, HOUR), 17), [3]);
    assert_eq!(lose_run(&mut store, &with_retry(17, HOUR), 17), [3], "run 4 is retried");
    assert_eq!(lose_run(&mut store, &tick(18), 18), [3, 5]);
    store.run(&tick(21), &day(21), OK).unwrap();
    assert_eq!(lose_run(&mut store, &tick(22), 22), [0; 0]);
}
