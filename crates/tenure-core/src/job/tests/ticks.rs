//! Schedules, missed slots, and retries within a minimum interval.

use alloc::format;
use core::time::Duration;

use super::{DAY, FAILED, HOUR, NOON, OK, SECOND, Store, daily, day, period, spec};
use crate::{
    Token,
    job::{
        Calendar, Decision, JobMachine, JobSpec, Mode, RunEnd, RunOptions, Schedule, Skip,
        SkipReason, SlotRequest, Start, Wait,
        calendar::tests::{at, berlin},
    },
    work::{JobHealth, RunReason, RunResult},
};

fn tick(expression: &str, started: &str) -> SlotRequest {
    SlotRequest::tick(Schedule::cron(expression, berlin()).unwrap(), at(started))
}

/// 12:00 UTC in winter.
fn noon(started: &str) -> JobSpec {
    spec(tick("0 13 * * *", started))
}

/// A tick from before the scheduler started. It is due only if the job has run on this schedule.
fn catch_up(expression: &str, started: &str) -> JobSpec {
    let is_catch_up = true;
    spec(tick(expression, started).with_max_delay(HOUR, is_catch_up))
}

#[test]
fn start_belongs_to_the_latest_tick_or_one_that_is_imminent() {
    let mut store = Store::default();
    let mut run = |started| store.run(&noon(started), started, OK).map(|start| at(&start.slot));
    assert_eq!(run("2026-12-17T11:59:57Z"), Ok(at(&day(16))));
    assert_eq!(run("2026-12-17T11:59:59Z"), Ok(at(NOON)));
    assert_eq!(run("2026-12-18T11:00:00Z"), Err(SkipReason::Done));
    // The clock was set back.
    assert_eq!(run("2026-12-16T12:00:00Z"), Err(SkipReason::Done));
}

#[test]
fn tick_starts_late_only_within_its_window() {
    let is_catch_up = false;
    let limited = spec(tick("0 13 * * *", NOON).with_max_delay(HOUR, is_catch_up));
    let runs = |line: &JobSpec, now: &str| Store::default().run(line, now, OK).is_ok();
    assert!(runs(&limited, "2026-12-17T12:59:59Z") && !runs(&limited, "2026-12-17T13:00:00Z"));
    assert!(runs(&noon(NOON), "2026-12-18T11:59:59Z") && !runs(&noon(NOON), &day(18)));
}

#[test]
fn next_run_reports_the_missed_ticks_once() {
    let mut store = Store::default();
    store.run(&noon(&day(10)), &day(10), OK).unwrap();
    store.run(&noon(&day(14)), &day(14), RunEnd::NOT_STARTED).unwrap();
    store.run(&noon(&day(14)), &day(14), OK).unwrap();
    let [gap] = store.job().gaps() else { panic!("{:?}", store.job()) };
    assert_eq!((gap.first, gap.last, store.job().missed_ticks()), (at(&day(11)), at(&day(13)), 3));
    assert!(!store.job().needs_attention(false, store.wall()));
}

#[test]
fn new_or_edited_schedule_has_no_past() {
    let mut store = Store::default();
    assert_eq!(store.run(&catch_up("0 13 * * *", &day(10)), &day(10), OK), Err(SkipReason::Done));
    store.run(&noon(&day(11)), &day(11), OK).unwrap();
    store.run(&catch_up("0 13 * * *", &day(12)), &day(12), FAILED).unwrap();
    let hourly = |started: &str| spec(tick("@hourly", started));
    store.run(&JobSpec { mode: Mode::RerunFailed, ..hourly(&day(13)) }, &day(13), OK).unwrap();
    assert_eq!(store.run(&catch_up("@hourly", &day(13)), &day(13), OK), Err(SkipReason::Done));
    store.run(&hourly(&day(14)), &day(14), OK).unwrap();
    assert_eq!(store.job().missed_ticks(), 0);
}

/// Regression: the rerun counted as a run on the new schedule, which then had missed ticks.
#[test]
fn rerun_of_a_tick_from_before_an_edit_invents_no_past() {
    let mut store = Store::default();
    let hourly = |started: &str| spec(tick("@hourly", started));
    store.run(&noon(&day(11)), &day(11), FAILED).unwrap();
    let unstarted = RunEnd { result: FAILED, reason: Some(RunReason::StartFailed) };
    store.run(&hourly(&day(13)), &day(13), unstarted).unwrap();
    // This host's clock is behind.
    store.run(&JobSpec { mode: Mode::RerunFailed, ..hourly(&day(12)) }, &day(12), OK).unwrap();
    store.run(&hourly(&day(14)), &day(14), OK).unwrap();
    let gaps = store.job().gaps().to_vec();
    assert!(gaps.iter().all(|gap| gap.first >= at(&day(13))), "{gaps:?}");
}

#[test]
fn weekday_job_is_quiet_on_sunday_and_overdue_on_monday() {
    let (mut store, friday) = (Store::default(), day(18));
    store.run(&spec(tick("0 13 * * mon-fri", &friday)), &friday, OK).unwrap();
    assert_eq!(store.job().overdue_at(), Some(at("2026-12-21T14:00:00Z")));
}

#[test]
fn fixed_time_fires_once_when_the_clocks_change() {
    let schedule = Schedule::cron("30 2 * * *", berlin()).unwrap();
    let next = |time| schedule.format(schedule.next(at(time)));
    assert_eq!(next("2026-03-28T12:00:00Z"), "2026-03-29T03:00:00+02:00");
    assert_eq!(next("2026-10-24T12:00:00Z"), "2026-10-25T02:30:00+02:00");
    assert_eq!(next("2026-10-25T00:30:00Z"), "2026-10-26T02:30:00+01:00");
    assert_eq!(schedule.latest(at("2026-10-25T01:45:00Z")), at("2026-10-25T00:30:00Z"));
}

#[test]
fn hosts_move_from_a_period_to_a_schedule_without_a_double_run() {
    let mut store = Store::default();
    for (number, first) in [(10, 0), (11, 1), (12, 1), (13, 0)] {
        let late = format!("2026-12-{number}T12:00:01Z");
        let lines = [period(DAY, &berlin(), &late), noon(&late)];
        store.run(&lines[first], &late, OK).unwrap();
        assert_eq!(store.run(&lines[1 - first], &late, OK), Err(SkipReason::Done));
    }
}

#[test]
fn period_is_missed_only_if_its_start_was_overtaken() {
    let mut store = Store::default();
    store.run(&daily(&day(10)), &day(10), FAILED).unwrap();
    store.run(&daily(NOON), NOON, OK).unwrap();
    for number in [10, 12, 12] {
        assert_eq!(store.run(&daily(&day(number)), NOON, OK), Err(SkipReason::Superseded));
    }
    assert_eq!(store.job().missed_ticks(), 1);
}

/// Regression: after a slow election, a start with `--no-wait` yielded until it gave up.
#[test]
fn start_yields_no_longer_than_it_waits() {
    let request = SlotRequest::period(DAY, Calendar::UTC, at("2026-12-17T11:59:50Z"));
    let begin = |wait| Store::default().begin(&spec(request.clone().with_max_wait(wait)), NOON).1;
    assert_eq!(begin(HOUR), Decision::Wait(Wait::Yield));
    assert!(matches!(begin(Duration::ZERO), Decision::Start(_)));
}

/// Regression: a run that outlasted the interval began a new slot, with new attempts.
#[test]
fn attempts_end_although_the_minimum_interval_has_passed() {
    let request = SlotRequest::min_interval(SECOND, at(NOON));
    let mut store = Store::default();
    let (mut machine, _) = store.begin(&JobSpec { max_attempts: 2, ..spec(request) }, NOON);
    let mut fail = || {
        store.finish(&mut machine, FAILED);
        store.now = store.now + HOUR;
        store.elect(&mut machine)
    };
    assert!(matches!(fail(), Decision::Start(Start { attempt: 2, .. })));
    assert!(matches!(fail(), Decision::Skip(Skip { reason: SkipReason::Unfinished, .. })));
}

#[test]
fn run_that_the_store_has_forgotten_is_lost_unless_its_result_has_arrived() {
    for late_result in [None, Some(OK), Some(FAILED)] {
        let mut former = Store::default();
        let (mut runner, _) = former.begin(&noon(NOON), NOON);
        let mut store = Store { now: former.now, token: former.token, ..Store::default() };
        if let Some(result) = late_result {
            store.lease_requests = Some(0);
            store.finish(&mut runner, result);
            store.lease_requests = None;
        }
        let final_attempt = Some(Token::new(former.token));
        for replica in 0..2 {
            let options = RunOptions { final_attempt, ..RunOptions::default() };
            let mut witness = JobMachine::new(noon(NOON), None).with_options(options);
            let Decision::Skip(skip) = store.elect(&mut witness) else { panic!("no skip") };
            assert_eq!(skip.reason == SkipReason::Done, late_result == Some(OK));
            let [run] = store.job().runs() else { panic!("{:?}", store.job()) };
            assert_eq!(run.result, late_result.unwrap_or(RunResult::Lost));
            // Regression: the replica that recorded the run as lost called no failure hook.
            let reported = witness.lost_runs();
            assert_eq!(reported.len(), usize::from(replica == 0 && late_result.is_none()));
            assert!(reported.iter().all(|it| it.run.token == run.token));
            assert!(reported.iter().all(|it| !it.is_settled_by(store.job())));
        }
        if late_result.is_none() {
            assert_eq!(store.run(&noon(NOON), NOON, OK).err(), Some(SkipReason::Unfinished));
            store.run(&JobSpec { mode: Mode::RerunFailed, ..noon(NOON) }, NOON, OK).unwrap();
            assert_eq!(store.job().health(store.wall()), JobHealth::Succeeded);
        }
    }
}
