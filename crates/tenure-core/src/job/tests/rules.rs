//! Outages, attempts, and what people do.

use super::*;
use crate::work::ExitStatus;

fn rerun(line: JobSpec, slot: &str) -> JobSpec {
    JobSpec { slot: Some(line.slot.unwrap().select(slot).unwrap()), mode: Mode::Rerun, ..line }
}

fn rerun_failed(line: JobSpec) -> JobSpec {
    JobSpec { mode: Mode::RerunFailed, ..line }
}

fn three_attempts(line: JobSpec) -> JobSpec {
    JobSpec { max_attempts: 3, backoff: (Duration::ZERO, Duration::ZERO), ..line }
}

#[test]
fn result_is_retried_for_one_ttl() {
    for (outage, is_recorded) in [(TTL - SECOND, true), (TTL + SECOND, false)] {
        let mut store = Store::default();
        let (mut machine, _) = store.begin(&named("v1"), NOON);
        store.down_until = store.now + outage;
        let Recorded { run, slot } = store.finish(&mut machine, OK);
        assert_eq!([run, slot].map(|write| write.unwrap().is_ok()), [is_recorded; 2]);
    }
}

#[test]
fn late_result_is_retried_for_longer_if_nobody_waits() {
    for (is_background, outage, is_recorded) in
        [(false, 29, true), (false, 31, false), (true, 299, true), (true, 301, false)]
    {
        let mut store = Store::default();
        let mut machine = store
            .begin(&named("v1"), NOON)
            .0
            .with_options(RunOptions { is_background, ..RunOptions::default() });
        (store.down_until, store.lease_requests) = (store.now + outage * SECOND, Some(3));
        let slot = store.text();
        assert_eq!(store.finish(&mut machine, OK).run.unwrap().is_ok(), is_recorded);
        assert_eq!((store.job().last_success().is_some(), store.text()), (is_recorded, slot));
    }
}

#[test]
fn late_result_does_not_bring_back_a_forgotten_job() {
    let mut store = Store::default();
    let (mut machine, _) = store.begin(&named("v1"), NOON);
    (store.down_until, store.lease_requests, store.work.job) = (store.now + TTL, Some(0), None);
    assert!(store.finish(&mut machine, OK).run.unwrap().is_err());
    assert_eq!(store.work.job, None);
}

#[test]
fn late_success_outranks_its_failed_retry_but_not_a_rerun() {
    let line = JobSpec { max_attempts: 2, ..named("v1") };
    let mut store = Store::default();
    let (mut first, _) = store.begin(&line, NOON);
    store.run(&line, NOON, FAILED).unwrap();
    assert_eq!(store.job().health(store.wall()), JobHealth::Failed);
    store.finish(&mut first, OK);
    assert_eq!(store.job().health(store.wall()), JobHealth::Succeeded);
    store.run(&again(line), NOON, FAILED).unwrap();
    assert_eq!(store.job().health(store.wall()), JobHealth::Failed);
}

#[test]
fn success_that_only_the_run_record_has_is_final() {
    for line in [daily(NOON), three_attempts(daily(NOON))] {
        let mut store = Store::default();
        let (mut machine, _) = store.begin(&line, NOON);
        store.lease_requests = Some(0);
        assert!(store.finish(&mut machine, OK).slot.unwrap().is_err());
        store.lease_requests = None;
        let amended = unrecorded_success(store.slot.as_ref().unwrap(), store.job()).unwrap();
        assert_eq!(store.run(&line, NOON, OK), Err(SkipReason::Done));
        assert_eq!(store.text(), amended.name.as_str());
    }
}

#[test]
fn lease_lost_at_any_step_before_the_start_costs_no_attempt() {
    for requests in 0..=4 {
        let mut store = Store { lease_requests: Some(requests), ..Store::default() };
        let (mut machine, decision) = store.begin(&named("v1"), NOON);
        assert_eq!(decision, Decision::Wait(Wait::LeaseLost));
        store.lease_requests = None;
        assert!(matches!(store.elect(&mut machine), Decision::Start(Start { attempt: 1, .. })));
    }
}

#[test]
fn backoff_doubles_across_hosts_and_a_lost_run_has_none() {
    let line = JobSpec { max_attempts: 4, backoff: (HOUR, DAY), ..named("v1") };
    let mut store = Store::default();
    store.run(&line, NOON, FAILED).unwrap();
    let backoff = |delay| Decision::Wait(Wait::Backoff(delay));
    assert_eq!(store.begin(&line, "2026-12-17T12:30:00Z").1, backoff(HOUR / 2));
    store.run(&line, "2026-12-17T13:00:00Z", RunResult::TimedOut).unwrap();
    // This host's clock is a week behind.
    let (mut machine, decision) = store.begin(&line, &day(10));
    assert_eq!(decision, backoff(2 * HOUR));
    store.now = store.now + 2 * HOUR;
    assert!(matches!(store.elect(&mut machine), Decision::Start(Start { attempt: 3, .. })));
    assert!(!store.run(&line, &day(10), FAILED).unwrap().has_attempts_left);
    assert_eq!(store.run(&line, &day(20), OK), Err(SkipReason::Unfinished));
}

#[test]
fn instance_that_yielded_to_a_run_backs_off_after_its_failure() {
    let line = |started| JobSpec { max_attempts: 2, backoff: (HOUR, DAY), ..daily(started) };
    let mut store = Store::default();
    let (mut machine, decision) = store.begin(&line("2026-12-17T11:59:00Z"), NOON);
    assert_eq!(decision, Decision::Wait(Wait::Yield));
    store.run(&line(NOON), NOON, FAILED).unwrap();
    let now = Now { moment: store.now, wall: store.wall(), is_leader: false };
    machine.on_slot_observed(store.slot.as_ref().unwrap(), now);
    assert_eq!(store.elect(&mut machine), Decision::Wait(Wait::Backoff(HOUR)));
}

#[test]
fn unrecorded_start_failure_of_a_later_slot_does_not_end_the_backoff() {
    let line = JobSpec { max_attempts: 2, backoff: (HOUR, DAY), ..named("v1") };
    let mut store = Store::default();
    store.run(&line, NOON, FAILED).unwrap();
    let (mut machine, _) = store.begin(&named("v2"), NOON);
    let without_result = store.work.clone();
    store.finish(&mut machine, RunEnd::NOT_STARTED);
    store.work = without_result;
    assert_eq!(store.begin(&line, NOON).1, Decision::Wait(Wait::Backoff(HOUR)));
}

#[test]
fn forget_between_the_two_reads_does_not_hide_a_success() {
    let line = three_attempts(daily(NOON));
    let mut store = Store::default();
    let (mut machine, _) = store.begin(&line, NOON);
    store.lease_requests = Some(0);
    store.finish(&mut machine, OK);
    store.lease_requests = None;

    let mut machine = JobMachine::new(line, None);
    store.token += 1;
    machine.on_elected(Token::new(store.token), TTL);
    let now = Now { moment: store.now, wall: store.wall(), is_leader: true };
    let Step::Send(first_read, _) = machine.poll(now) else { panic!("nothing is read") };
    machine.on_response(store.execute(first_read));
    store.slot = unrecorded_success(store.slot.as_ref().unwrap(), store.job());
    store.work.job = None;
    let decision = store.drive(&mut machine);
    assert!(matches!(decision, Decision::Skip(Skip { reason: SkipReason::Done, .. })));
}

#[test]
fn attempts_are_counted_in_any_time_zone_and_for_long_names() {
    let long = |suffix| named(&format!("{}-{suffix}", "x".repeat(70)));
    let hourly = |zone: &Calendar| period(HOUR, zone, NOON);
    for (earlier, one, other) in
        [(named("1999"), hourly(&berlin()), hourly(&Calendar::UTC)), (long(1), long(2), long(2))]
    {
        let mut store = Store::default();
        store.run(&earlier, NOON, OK).unwrap();
        let attempts = [&one, &other, &one, &other].map(|line| {
            store.run(&three_attempts(line.clone()), NOON, FAILED).map(|start| start.attempt)
        });
        assert_eq!(attempts, [Ok(1), Ok(2), Ok(3), Err(SkipReason::Unfinished)]);
    }
}

#[test]
fn rerun_next_morning_repeats_the_failed_slot_and_leaves_the_next_one_due() {
    for end in [FAILED.into(), RunResult::Lost.into(), RunEnd::NOT_STARTED] {
        let mut store = Store::default();
        store.run(&daily(&day(16)), &day(16), OK).unwrap();
        let failed = store.run(&daily(&day(17)), &day(17), end).unwrap().slot;
        let line = rerun_failed(daily(&day(18)));
        assert_eq!(store.run(&line, &day(18), OK).unwrap().slot, failed);
        assert_eq!(store.job().health(store.wall()), JobHealth::Succeeded);
        let refusal = Decision::Failed(StartError::NothingFailed(Some(failed)));
        assert_eq!(store.begin(&line, &day(18)).1, refusal);
        assert!(store.run_period(DAY, &Calendar::UTC, &day(18)));
    }
}

#[test]
fn backfills_change_neither_the_newest_slot_nor_its_attempts() {
    let line = three_attempts(daily(&day(28)));
    let mut store = Store::default();
    store.run(&line, &day(28), FAILED).unwrap();
    store.run(&line, &day(28), FAILED).unwrap();
    let text = store.text();
    for past in 10..25 {
        let start = store.run(&rerun(line.clone(), &format!("2026-12-{past}")), &day(28), OK);
        assert_eq!(start.unwrap().slot, format!("2026-12-{past}T00:00:00.000Z"));
    }
    assert_eq!((store.text(), store.job().health(store.wall())), (text, JobHealth::Running));
    assert_eq!(store.run(&line, &day(28), OK).unwrap().attempt, 3);
}

#[test]
fn rerun_selects_a_slot_in_the_zone_of_the_job_and_no_future_one() {
    let request = SlotRequest::period(DAY, berlin(), at(NOON));
    for text in ["2026-12-16", "2026-12-16 23:30", "2026-12-16T00:00", "2026-12-15T23:00:00Z"] {
        let slot = request.select(text).unwrap();
        assert_eq!(request.short_name(slot.name()), "2026-12-16", "{text}");
    }
    assert_eq!(request.select("2026-12-17T23:00"), Ok(request.clone()));
    assert!(request.select("2026-12-18").unwrap_err().contains("future"));
    assert!(request.select("yesterday").unwrap_err().contains("not a date"));
    assert!(SlotRequest::named("v9").unwrap().select("v10").unwrap_err().contains("future"));
}

#[test]
fn rerun_is_not_repeated_in_a_later_tenure() {
    let mut store = Store::default();
    let (mut machine, _) = store.begin(&rerun(named("v2"), "v1"), NOON);
    store.finish(&mut machine, RunResult::Lost);
    assert!(matches!(store.elect(&mut machine), Decision::Skip(_)));
}

#[test]
fn known_start_failure_is_recorded_without_taking_the_slot() {
    let code = Some(ExitStatus::Code(127));
    let mut store = Store::default();
    let (mut machine, decision) =
        store.begin(&JobSpec { start_failure: code, ..named("v1") }, NOON);
    assert_eq!(decision, Decision::Failed(StartError::CannotStart));
    assert_eq!(store.finish(&mut machine, RunEnd::NOT_STARTED).slot, None);
    assert_eq!(store.run_named("v1").unwrap().attempt, 1);
    let results: Vec<_> = store.job().runs().iter().map(|run| run.result).collect();
    assert_eq!(results, [RunResult::Failed(code), OK]);
}

#[test]
fn start_warns_of_a_skipped_failure_and_of_another_time_zone() {
    let mut store = Store::default();
    let failed = store.run(&daily(&day(17)), &day(17), FAILED).unwrap().slot;
    let start = store.run(&again(daily(&day(18))), &day(18), OK).unwrap();
    assert_eq!(start.warning, Some(Warning::SkipsFailedSlot(failed)));
    let mut in_berlin =
        |now: &str| store.run(&period(DAY, &berlin(), now), now, OK).unwrap().warning;
    assert_eq!(in_berlin(&day(19)), Some(Warning::OtherCalendar(start.slot)));
    assert_eq!(in_berlin("2027-06-01T12:00:00Z"), None);
}

/// Regression: the rerun worked on another day or version, and marked the failed one as done.
#[test]
fn rerun_is_refused_from_another_zone_period_or_older_version() {
    let in_berlin = period(DAY, &berlin(), NOON);
    for (line, wrong_line) in [
        (daily(NOON), rerun_failed(in_berlin.clone())),
        (daily(NOON), rerun(in_berlin, "2026-12-17")),
        (daily(NOON), rerun_failed(period(HOUR, &Calendar::UTC, NOON))),
        (named("v10"), rerun_failed(named("v9"))),
    ] {
        let mut store = Store::default();
        let slot = store.run(&line, NOON, FAILED).unwrap().slot;
        assert_eq!(
            store.begin(&wrong_line, NOON).1,
            Decision::Failed(StartError::ForeignSlot(slot))
        );
    }
}

#[test]
fn repairing_an_older_slot_does_not_hide_a_failed_start() {
    for end in [FAILED.into(), RunEnd::NOT_STARTED] {
        let mut store = Store::default();
        store.run(&named("v1"), NOON, end).unwrap();
        store.run(&named("v2"), NOON, RunEnd::NOT_STARTED).unwrap();
        store.run(&rerun(named("v3"), "v1"), NOON, OK).unwrap();
        assert_eq!(store.job().health(store.wall()), JobHealth::Failed);
        assert_eq!(store.run_named("v1"), Err(SkipReason::Done));
        assert_eq!(store.run(&rerun_failed(named("v3")), NOON, OK).unwrap().slot, "v2");
    }
}

#[test]
fn overtaken_period_that_has_succeeded_is_done() {
    let mut store = Store::default();
    let first = store.run(&rerun(daily(NOON), "2026-12-17"), NOON, OK).unwrap();
    assert_eq!(first.warning, Some(Warning::UnknownJob));
    store.run(&daily(&day(18)), &day(18), OK).unwrap();
    assert_eq!(store.run(&daily(NOON), &day(18), OK), Err(SkipReason::Done));
}

#[test]
fn slot_is_not_settled_while_its_last_attempt_runs() {
    let line = three_attempts(named("v1"));
    let mut store = Store::default();
    store.run(&line, NOON, FAILED).unwrap();
    store.run(&line, NOON, FAILED).unwrap();
    let slot = store.slot.clone().unwrap();
    let (mut last, _) = store.begin(&line, NOON);
    let waiter = JobMachine::new(line, None);
    assert_eq!(waiter.settled(&slot, Some(store.job()), store.wall()), None);
    store.finish(&mut last, FAILED);
    assert!(waiter.settled(&slot, Some(store.job()), store.wall()).is_some());
}

#[test]
fn constant_name_is_refused_unless_the_job_has_run_under_it() {
    let constant = |name| spec(SlotRequest::named(name).unwrap().only_if_known(true));
    let refusal = |name: &str| Decision::Failed(StartError::ConstantName(name.into()));
    let mut store = Store::default();
    assert_eq!(store.begin(&constant("init"), NOON).1, refusal("init"));
    store.run_named("init").unwrap();
    assert_eq!(store.run(&constant("init"), NOON, OK), Err(SkipReason::Done));
    assert_eq!(store.begin(&constant("morning"), NOON).1, refusal("morning"));
}

/// Regression: the next start counted as done, and so exited with 0.
#[test]
fn min_interval_after_a_failure_is_unfinished() {
    let line = spec(SlotRequest::min_interval(HOUR, at(NOON)));
    for (result, reason) in [(OK, SkipReason::Done), (FAILED, SkipReason::Unfinished)] {
        let mut store = Store::default();
        store.run(&line, NOON, result).unwrap();
        assert_eq!(store.run(&line, NOON, OK), Err(reason));
    }
}
