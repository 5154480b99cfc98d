//! Tests of merging work reports, and of the health derived from them.

use alloc::vec::Vec;
use core::time::Duration;

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const FAILED: RunResult = RunResult::Failed(Some(ExitStatus::Code(3)));

fn hours(count: u64) -> WallTime {
    WallTime::from_micros(count * 3_600_000_000)
}

/// A report of the run with this token, which starts at that hour and takes no time.
fn report(token: u64, result: RunResult) -> WorkReport {
    let run = Run::start("slot", 1, "host", Token::new(token), hours(token));
    let run = if result == RunResult::Running { run } else { run.finish(result, hours(token)) };
    WorkReport::Run { run, expect_every: Some(2 * HOUR) }
}

fn merged(reports: impl IntoIterator<Item = WorkReport>) -> Work {
    let mut work = Work::default();
    reports.into_iter().for_each(|report| work.apply(report, Job::MAX_RUNS));
    work
}

fn job(reports: impl IntoIterator<Item = WorkReport>) -> Job {
    merged(reports).job.expect("a run was reported")
}

fn status(token: u64, sequence: u32, state: ServiceState, failures: u32) -> ServiceStatus {
    let token = Token::new(token);
    ServiceStatus {
        token,
        sequence,
        state,
        since: hours(1),
        restarts: 0,
        failures,
        last_exit: None,
    }
}

#[test]
fn last_success_outlives_the_runs_that_are_kept() {
    let failures = (2..50).map(|token| report(token, FAILED));
    let job = job([report(1, RunResult::Succeeded)].into_iter().chain(failures));
    assert_eq!(job.runs().len(), Job::MAX_RUNS);
    assert_eq!(job.runs()[0].token, Token::new(18));
    assert_eq!(job.last_success().map(|run| run.token), Some(Token::new(1)));
}

#[test]
fn failed_runs_are_counted_once_after_they_are_dropped() {
    let result = |token| if token % 10 == 0 && token < 50 { FAILED } else { RunResult::Succeeded };
    let reports = (1..100).chain([10, 40]).map(|token| report(token, result(token)));
    let work = merged(reports);
    let expected = FailedRuns { count: 4, last: Some((Token::new(40), hours(40))) };
    assert_eq!(work.job.expect("a job").failed_runs(), expected);
    let summary = merged((1..50).map(|token| report(token, result(token)))).summary();
    assert_eq!(summary.job.expect("a job").failed_runs(), expected);
    assert_eq!(job([report(1, RunResult::Succeeded)]).failed_runs(), FailedRuns::default());
}

#[test]
fn run_without_a_result_is_lost_until_its_own_report_arrives() {
    let mut work = merged([report(1, RunResult::Running), report(2, RunResult::Running)]);
    let first = |work: &Work| work.job.as_ref().map(|job| job.runs()[0].result);
    assert_eq!(first(&work), Some(RunResult::Lost));
    work.apply(report(1, RunResult::Succeeded), Job::MAX_RUNS);
    assert_eq!(first(&work), Some(RunResult::Succeeded));
}

#[test]
fn health_follows_the_last_run_and_the_time_since_the_last_success() {
    let succeeded = job([report(1, RunResult::Succeeded)]);
    assert_eq!(succeeded.health(hours(3)), JobHealth::Succeeded);
    assert_eq!(succeeded.health(hours(4)), JobHealth::Overdue);
    let hanging = job([report(1, RunResult::Succeeded), report(2, RunResult::Running)]);
    assert_eq!(hanging.health(hours(3)), JobHealth::Running);
    assert_eq!(hanging.health(hours(4)), JobHealth::Overdue);
    for result in [FAILED, RunResult::TimedOut, RunResult::Lost] {
        let failed = job([report(1, RunResult::Succeeded), report(2, result)]);
        assert_eq!(failed.health(hours(2)), JobHealth::Failed);
    }
}

fn run(token: u64, result: RunResult) -> Run {
    report(token, result).run().cloned().expect("a run was reported")
}

#[test]
fn failure_lasts_through_the_next_run_unless_that_is_a_retry() {
    for (result, attempt, expected) in [
        (FAILED, 1, JobHealth::Failed),
        (FAILED, 2, JobHealth::Running),
        (RunResult::Lost, 1, JobHealth::Failed),
        (RunResult::Lost, 2, JobHealth::Running),
        (RunResult::TimedOut, 1, JobHealth::Failed),
        (RunResult::TimedOut, 2, JobHealth::Failed),
    ] {
        let run = Run { attempt, ..run(2, RunResult::Running) };
        let job = job([report(1, result), WorkReport::Run { run, expect_every: None }]);
        assert_eq!(job.summary().health(hours(2)), expected, "{result}, attempt {attempt}");
    }
}

#[test]
fn run_in_the_future_is_overdue_even_without_a_deadline() {
    for result in [RunResult::Running, RunResult::Succeeded] {
        let ahead = WorkReport::Run { run: run(9, result), expect_every: None };
        let blocked = job([ahead.clone()]);
        assert_eq!(blocked.health(hours(1)), JobHealth::Overdue);
        assert!(blocked.may_alert(hours(1)));
        assert!(!blocked.is_overdue(hours(9).before(Duration::from_secs(60))), "ordinary skew");

        let run = Run { token: Token::new(10), ..run(1, RunResult::Succeeded) };
        let repaired = job([ahead, WorkReport::Run { run, expect_every: None }]);
        assert_eq!(repaired.health(hours(1)), JobHealth::Succeeded);
    }
}

#[test]
fn deadline_stays_until_a_later_run_changes_it() {
    let mut work = merged([report(1, FAILED)]);
    for (token, deadline, expected) in [
        (2, Deadline::Unchanged, Some(2 * HOUR)),
        (3, Deadline::Every(HOUR), Some(HOUR)),
        (4, Deadline::Never, None),
        (3, Deadline::Every(HOUR), None),
    ] {
        work.apply(WorkReport::JobRun { run: run(token, FAILED), deadline }, Job::MAX_RUNS);
        assert_eq!(work.job.as_ref().and_then(Job::expect_every), expected);
    }
}

#[test]
fn backfills_change_nothing_but_the_list_of_runs() {
    let state = |work: &Work| {
        let job = work.job.as_ref().expect("a run was reported");
        let runs = [job.last_success(), job.last_finished(), job.last_regular_run()];
        (job.health(hours(3)), job.overdue_at(), runs.map(Option::<&Run>::cloned))
    };
    for (regular, backfill) in [(FAILED, RunResult::Succeeded), (RunResult::Succeeded, FAILED)] {
        let backfill = |token| WorkReport::JobRun {
            run: Run { is_backfill: true, ..run(token, backfill) },
            deadline: Deadline::Never,
        };
        let expected = state(&merged([report(2, regular)]));
        let work =
            merged([backfill(1), report(2, regular)].into_iter().chain((3..50).map(backfill)));
        assert_eq!(state(&work), expected);
        assert_eq!(state(&work.summary()), expected);
    }
}

#[test]
fn pause_excuses_only_a_missing_run() {
    let overdue = job([report(1, RunResult::Succeeded)]);
    assert!(overdue.needs_attention(false, hours(9)) && !overdue.needs_attention(true, hours(9)));
    assert!(job([report(1, FAILED)]).needs_attention(true, hours(9)));
}

#[test]
fn reason_from_a_later_version_is_skipped() {
    let mut json = serde_json::to_value(run(1, FAILED)).expect("serializes");
    assert!(json.get("reason").or(json.get("is_backfill")).is_none(), "{json}");
    for (reason, expected) in [
        (serde_json::json!("start_failed"), Some(RunReason::StartFailed)),
        (serde_json::json!("out_of_memory"), None),
        (serde_json::json!({ "evicted": { "by": "a" } }), None),
    ] {
        json["reason"] = reason;
        assert_eq!(Run::deserialize(&json).expect("is readable").reason, expected);
    }
}

#[test]
fn long_texts_are_cut_at_a_character_boundary() {
    let long = "€".repeat(100);
    let run = Run::start(&long, 1, "a\nb", Token::new(1), hours(0));
    assert_eq!((run.slot.as_str().len(), run.host.as_str()), (63, "ab"));
    assert!(run.is_for(&long));
}

#[test]
fn service_report_describes_only_its_own_tenure() {
    let running = merged([WorkReport::Service(status(5, 1, ServiceState::Running, 0))]);
    assert!(running.current_service(Some(Token::new(5)), hours(1)).is_some());
    assert!(running.current_service(Some(Token::new(6)), hours(1)).is_none());
    assert!(running.current_service(None, hours(1)).is_none());

    let backing_off = merged([WorkReport::Service(status(5, 2, ServiceState::Restarting, 3))]);
    assert!(backing_off.current_service(None, hours(1)).is_some());
    assert!(backing_off.current_service(None, hours(2)).is_none());
}

#[test]
fn service_is_restarting_until_it_has_run_stably() {
    let restarted = status(5, 1, ServiceState::Running, 2);
    assert!(restarted.is_restarting(hours(1)));
    assert!(!restarted.is_restarting(hours(2)));
    assert!(!status(5, 1, ServiceState::Running, 0).is_restarting(hours(1)));
}

fn reports_of_three_tenures() -> Vec<WorkReport> {
    let runs = [(1, RunResult::Succeeded), (2, FAILED), (3, RunResult::Succeeded)];
    let runs = runs.into_iter().flat_map(|(token, result)| {
        [report(token, RunResult::Running), report(token, result), report(token, result)]
    });
    let states = [(1, 1), (1, 2), (2, 1)]
        .map(|(token, sequence)| status(token, sequence, ServiceState::Running, sequence));
    runs.chain(states.map(WorkReport::Service)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(51), ..ProptestConfig::default() })]

    #[test]
    fn order_and_repetition_of_reports_do_not_matter(
        shuffled in Just(reports_of_three_tenures()).prop_shuffle()
    ) {
        let expected = merged(reports_of_three_tenures());
        let actual = merged(shuffled);
        prop_assert_eq!(&actual.service, &expected.service);
        prop_assert_eq!(actual.job.as_ref().map(Job::runs), expected.job.as_ref().map(Job::runs));
        prop_assert_eq!(
            actual.job.as_ref().map(Job::overdue_at),
            expected.job.as_ref().map(Job::overdue_at)
        );
    }
}

/// A failure of the tenure with this token, at that minute.
fn failure_report(token: u64) -> WorkReport {
    let at = WallTime::from_micros(token * 60_000_000);
    WorkReport::ServiceFailure(ServiceFailure::new(
        Token::new(token),
        1,
        "a",
        at,
        FailureReason::Crashed,
    ))
}

#[test]
fn service_is_failing_after_three_failures_without_a_recovery() {
    let is_failing =
        |minutes: [u64; 3]| merged(minutes.map(failure_report)).failures.is_failing(hours(1));
    assert!(is_failing([40, 49, 58]));
    assert!(!is_failing([58, 58, 58]), "one failure, reported three times");
    assert!(!is_failing([40, 50, 58]), "it recovered in between");
    assert!(!is_failing([48, 49, 50]), "it has recovered since");
    assert_eq!(merged([4, 2, 3, 1].map(failure_report)), merged([2, 3, 4].map(failure_report)));
}
