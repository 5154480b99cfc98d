//! Slot decisions across days, versions and misconfiguration.

use super::*;

#[test]
fn names_use_natural_order() {
    for names in [
        ["v1.9.0", "v1.10.0", "v1.11.0", "v2.0.0"],
        ["31.12.2026", "101.1", "102.1", "1000"],
        ["2026-12-17", "2026-12-18", "2027-01-01", "10000-01-01"],
        ["v2.0.0-beta", "v2.0.0-rc1", "v2.0.0", "v2.0.1-rc1"],
        ["a", "a9", "a10", "b1"],
        ["v1", "v1 \"b\"", "v1 c", "v1.2"],
    ] {
        let mut store = Store::default();
        for name in names {
            assert!(store.run_named(name).is_ok(), "{name} after {:?}", store.text());
            assert_eq!(store.run_named(name), Err(SkipReason::Done));
        }
        assert_eq!(store.run_named(names[1]), Err(SkipReason::Done));
        // Without its record, this slot may never have run.
        store.work = Work::default();
        assert_eq!(store.run_named(names[1]), Err(SkipReason::Superseded));
    }
    let long = "x".repeat(Value::MAX_BYTES);
    let mut store = Store::default();
    assert!(store.run_named(&long).is_ok() && store.text() == long);
}

/// Regression: one of 500 instances was killed mid-run, and all others reported nothing to do.
#[test]
fn only_a_successful_run_counts_as_done() {
    for end in [RunResult::Lost, FAILED] {
        let mut store = Store::default();
        for line in [named("2026"), named("2026-12"), daily(NOON)] {
            store.run(&line, NOON, end).unwrap();
            assert_eq!(store.run(&line, NOON, OK), Err(SkipReason::Unfinished));
        }
        store.run(&again(daily(NOON)), NOON, OK).unwrap();
        assert_eq!(store.run(&daily(NOON), NOON, OK), Err(SkipReason::Done));
        // Rolling back a later slot does not mark the earlier slot as done either.
        store.run(&daily(&day(18)), &day(18), end).unwrap();
        store.run(&daily(&day(19)), &day(19), RunEnd::NOT_STARTED).unwrap();
        assert_eq!(store.run(&daily(&day(18)), &day(19), OK), Err(SkipReason::Unfinished));
    }
}

#[test]
fn rollback_frees_only_the_unused_slot() {
    let mut store = Store::default();
    for name in ["2026-12-16", "2026-12-17"] {
        for _ in 0..3 {
            store.run(&named(name), NOON, RunEnd::NOT_STARTED).unwrap();
        }
        assert!(store.run_named(name).is_ok(), "{name} after {:?}", store.text());
        assert_eq!(store.run_named(name), Err(SkipReason::Done));
    }
    assert_eq!(store.run_named("2026-12-16"), Err(SkipReason::Done));
}

#[test]
fn dst_change_skips_no_night() {
    let mut store = Store::default();
    let berlin = berlin();
    // 01:30 local time; a second host starts a little later.
    for night in [
        "2027-03-26T00:30",
        "2027-03-27T00:30",
        "2027-03-28T00:30",
        "2027-03-28T23:30",
        "2027-03-29T23:30",
        "2027-10-29T23:30",
        "2027-10-30T23:30",
        "2027-11-01T00:30",
        "2027-11-02T00:30",
    ] {
        assert!(store.run_period(DAY, &berlin, &format!("{night}:00Z")), "{night}");
        assert!(!store.run_period(DAY, &berlin, &format!("{night}:02Z")), "{night}");
    }
}

#[test]
fn hosts_in_two_time_zones_run_once() {
    for (first, second) in [(&Calendar::UTC, &berlin()), (&berlin(), &Calendar::UTC)] {
        let mut store = Store::default();
        for day in 1..=28 {
            for time in ["00:30", "23:30"] {
                let now = |second| format!("2027-03-{day:02}T{time}:{second}Z");
                let ran = store.run_period(DAY, first, &now("00"));
                assert!(!(store.run_period(DAY, second, &now("01")) && ran), "{}", now("00"));
            }
        }
    }
}

#[test]
fn records_are_compatible_with_utc_only_versions() {
    let berlin = berlin();
    // The old version ran half an hour after midnight in Berlin: the day before in UTC.
    let legacy_store = || Store::with_text("2026-12-16T00:00:00.000Z");
    assert!(!legacy_store().run_period(DAY, &berlin, "2026-12-16T23:30:05Z"), "in the same minute");
    assert!(!legacy_store().run_period(DAY, &berlin, "2026-12-16T12:00:00Z"));
    assert!(legacy_store().run_period(DAY, &berlin, "2026-12-17T23:30:00Z"));
    // The old version honours this version's records, too.
    let mut store = Store::default();
    assert!(store.run_period(DAY, &berlin, "2026-12-17T08:00:00Z"));
    assert!(!store.write_if_greater("2026-12-17T00:00:00.000Z"));
    assert!(store.write_if_greater("2026-12-18T00:00:00.000Z"));
    let mut store = Store::default();
    assert!(store.run_named("v1.9.0").is_ok());
    assert!(!store.write_if_greater("v1.9.0"));
    let (mut machine, _) = store.begin(&named("v1.10.0"), NOON);
    assert!(!store.write_if_greater("v1.9.0") && !store.write_if_greater("v1.10.0"));
    store.finish(&mut machine, RunEnd::NOT_STARTED);
    assert!(!store.write_if_greater("v1.9.0"));
}

/// Older versions know the `!` marker but not the status. A status that they preserve does not
/// describe their own run.
#[test]
fn record_without_status_counts_as_done() {
    const OLD: &str = "v1.9.0 !00000000000000000007=v1.10.0";
    let mut store = Store::with_text(OLD);
    assert_eq!(store.run_named("v1.10.0"), Err(SkipReason::Done));
    store.run(&named("v1.11.0"), NOON, FAILED).unwrap();
    assert_eq!(store.run_named("v1.11.0"), Err(SkipReason::Unfinished));
    // The old version reads the name after the marker, and preserves the prefix.
    let text = store.text();
    let (prefix, rest) = text.split_once(" !").unwrap();
    assert_eq!(&rest[20..], ">v1.11.0");
    store.token += 1;
    let next = format!("{prefix} !{:020}=v1.12.0", store.token);
    assert!(store.write_if_greater(&next));
    assert_eq!(store.run_named("v1.12.0"), Err(SkipReason::Done));
    assert!(store.run_named("v1.13.0").is_ok());
    assert!(store.text().starts_with("v1.9.0 #") && store.text().len() < 100, "{}", store.text());
}

#[test]
fn min_interval_counts_from_the_last_start() {
    let mut store = Store::default();
    let mut runs =
        |now: &str| store.run(&spec(SlotRequest::min_interval(HOUR, at(now))), now, OK).is_ok();
    assert!(runs("2026-12-17T10:59:00Z"));
    assert!(!runs("2026-12-17T11:01:00Z") && !runs("2026-12-17T11:58:59Z"));
    assert!(runs("2026-12-17T11:59:00Z") && !runs("2026-12-17T12:30:00Z"));
    assert!(runs("2026-12-18T00:00:00Z"));
}

/// Regression: when the job took longer than the minimum interval, every host ran it in turn, once
/// for each start by cron.
#[test]
fn waiting_for_a_long_run_does_not_repeat_it() {
    let mut store = Store::default();
    let mut runs = |started: &str, now: &str| {
        store.run(&spec(SlotRequest::min_interval(HOUR, at(started))), now, OK).is_ok()
    };
    assert!(runs("2026-12-17T10:00:00Z", "2026-12-17T10:00:00Z"));
    let end = "2026-12-17T11:15:00Z";
    assert!(!runs("2026-12-17T10:00:00Z", end) && !runs("2026-12-17T10:30:00Z", end));
    assert!(runs("2026-12-17T11:00:00Z", end) && !runs("2026-12-17T11:00:01Z", end));
    // The election took a moment, so the interval has passed by then.
    assert!(runs("2026-12-17T12:14:59.900Z", "2026-12-17T12:15:00Z"));
}

/// Regression: a clock that was years ahead for a minute blocked the job forever, and the suggested
/// fix worked for only one night.
#[test]
fn future_record_is_reported_and_fixed_by_again() {
    let lines: [fn(&str) -> JobSpec; 2] =
        [daily, |now| spec(SlotRequest::min_interval(DAY, at(now)))];
    for line in lines {
        let mut store = Store::default();
        assert!(store.run_period(DAY, &Calendar::UTC, "2036-01-01T00:00:00Z"));
        assert_eq!(store.run(&line(NOON), NOON, OK), Err(SkipReason::Blocked));
        store.run(&again(line(NOON)), NOON, OK).unwrap();
        assert_eq!(store.run(&line(NOON), NOON, OK), Err(SkipReason::Done));
        store.run(&line(&day(18)), &day(18), OK).unwrap();
    }
}

/// Regression: a date given as a name replaced today's slot, which then ran twice.
#[test]
fn again_replaces_a_success_of_another_kind_only_after_forget() {
    for (old, new) in [(named("v1.9.0"), daily(NOON)), (daily(NOON), named("2026-12-14"))] {
        let mut store = Store::default();
        store.run(&old, NOON, OK).unwrap();
        assert_eq!(store.run(&again(new.clone()), NOON, OK), Err(SkipReason::OtherKind));
        assert_eq!(store.run(&old, NOON, OK), Err(SkipReason::Done));
        store.work = Work::default();
        assert_eq!(store.run(&new, NOON, OK), Err(SkipReason::Blocked));
        store.run(&again(new.clone()), NOON, OK).unwrap();
        assert_eq!(store.run(&new, NOON, OK), Err(SkipReason::Done));
    }
}

/// Regression: after a night-long store outage, hours that never ran were reported as done.
#[test]
fn earlier_slots_go_first_and_overtaken_slots_are_superseded() {
    let started = |hour: u32| format!("2026-12-17T{hour:02}:00:00Z");
    let hourly = |started: &str| period(HOUR, &Calendar::UTC, started);
    let yields = |store: &mut Store, hour| {
        let (machine, decision) = store.begin(&hourly(&started(hour)), "2026-12-17T12:30:00Z");
        assert_eq!(decision, Decision::Wait(Wait::Yield));
        machine.wait_time(store.now).as_secs()
    };
    let mut store = Store::default();
    assert_eq!([6, 7, 12].map(|hour| yields(&mut store, hour)), [1, 2, 7]);
    assert!(store.run_period(HOUR, &Calendar::UTC, &started(4)));
    assert_eq!([6, 7, 8].map(|hour| yields(&mut store, hour)), [11, 12, 13]);
    store.run(&hourly(&started(5)), NOON, OK).unwrap();
    // An instance that is elected immediately does not yield.
    assert!(store.run_period(HOUR, &Calendar::UTC, &started(7)));
    assert_eq!(store.run(&hourly(&started(6)), NOON, OK), Err(SkipReason::Superseded));
    // A slightly slow clock is tolerated.
    assert_eq!(store.run(&hourly("2026-12-17T06:59:59.500Z"), NOON, OK), Err(SkipReason::Done));
}

#[test]
fn stale_leader_cannot_overwrite_the_record() {
    for end in [OK.into(), FAILED.into(), RunEnd::NOT_STARTED] {
        let mut store = Store::default();
        let (mut stale, _) = store.begin(&daily("2026-12-17T12:00:09Z"), NOON);
        store.run(&again(daily(NOON)), NOON, OK).unwrap();
        let text = store.text();
        assert!(store.finish(&mut stale, end).slot.unwrap().is_err());
        assert_eq!(store.text(), text);
    }
}

#[test]
fn description_names_owner_time_and_slot() {
    let describe = |line: &JobSpec, name: &str| {
        let owner = String::from("web-1, user app, ./job");
        line.slot.as_ref().unwrap().describe(&SlotHolder {
            slot: name.into(),
            token: Token::new(7),
            owner,
        })
    };
    let owner = "(web-1, user app, ./job, token 7)";
    let ran = "2026-12-17T08:44:30.137Z";
    for (length, expected) in [
        (HOUR, "ran at 09:44 for the hour of 09:00"),
        (DAY, "ran at 09:44 for the day of 2026-12-17"),
        (10 * HOUR / 60, "ran at 09:44:30 for the 10m from 09:40:00"),
        (7 * DAY, "ran at 2026-12-17 09:44 for the 168h from 2026-12-17 00:00"),
    ] {
        let request = period(length, &berlin(), "2026-12-17T08:47:00Z");
        assert_eq!(describe(&request, ran), format!("already {expected} {owner}"));
    }
    assert_eq!(describe(&named("v1"), "v1"), format!("slot v1 was already claimed {owner}"));
}

/// Regression: every later status was lost, so a failed run counted as done.
#[test]
fn released_name_that_looks_like_a_status_does_not_hide_the_real_one() {
    let mut store = Store::with_text("v9 #000000000000000000074");
    store.run(&named("v10"), NOON, FAILED).unwrap();
    assert_eq!(store.run_named("v10"), Err(SkipReason::Unfinished));
}
