//! Hosts whose time zones or tzdata differ.

use jiff::tz::{TimeZone, offset};

use super::*;

fn zone(hours: i8) -> TimeZone {
    TimeZone::fixed(offset(hours))
}

/// The start of a host at this local time. `schedule` is a cron expression, or a number of hours.
fn start(store: &mut Store, schedule: &str, zone: &Calendar, local: &str) -> Decision {
    let now = zone.parse(local).unwrap();
    let request = match schedule.parse::<u32>() {
        Ok(hours) => SlotRequest::period(hours * HOUR, zone.clone(), now),
        Err(_) => SlotRequest::tick(Schedule::cron(schedule, zone.clone()).unwrap(), now),
    };
    let (mut machine, decision) = store.begin(&spec(request), &zone.to_rfc3339(now));
    store.finish(&mut machine, OK);
    decision
}

/// Regression: each host ran the job, an hour apart.
#[test]
fn fixed_time_of_day_runs_once_for_each_local_date() {
    for (schedule, time) in [("39 17 * * *", "17:39"), ("24", "00:10"), ("6", "18:10")] {
        let mut store = Store::default();
        for date in [17, 18] {
            let local = format!("2026-12-{date}T{time}");
            let [first, second] =
                [-7, -8].map(|hours| start(&mut store, schedule, &zone(hours).into(), &local));
            assert!(matches!(first, Decision::Start(_)), "{schedule}: {first:?}");
            assert!(
                matches!(second, Decision::Skip(Skip { reason: SkipReason::Done, .. })),
                "{schedule}: {second:?}"
            );
        }
    }
}

#[test]
fn start_is_refused_only_if_the_zone_of_its_machine_gives_other_slots() {
    let (machine, summer) = (Calendar::of_machine, Calendar::of_machine(berlin().tz));
    for (situation, schedule, earlier, later, is_refused) in [
        ("another zone", "24", machine(zone(0)), machine(zone(-5)), true),
        ("the same with a schedule", "0 3 * * *", machine(zone(0)), machine(zone(9)), true),
        ("the earlier zone was named", "24", zone(0).into(), machine(zone(-5)), true),
        ("the new zone is named", "24", machine(zone(0)), zone(-5).into(), false),
        ("daylight saving time", "0 3 * * *", summer.clone(), summer, false),
        ("the hours coincide", "1", machine(zone(0)), machine(zone(-5)), false),
        ("the ticks coincide", "0 * * * *", machine(zone(0)), machine(zone(-5)), false),
    ] {
        let mut store = Store::default();
        start(&mut store, schedule, &earlier, "2027-03-26T03:00");
        match start(&mut store, schedule, &later, "2027-03-29T03:00") {
            Decision::Failed(StartError::OtherZone(_)) => assert!(is_refused, "{situation}"),
            Decision::Start(_) => assert!(!is_refused, "{situation}"),
            other => panic!("{situation}: {other:?}"),
        }
    }
}

/// Regression: the laptop's zone became the job's, so the servers were refused from then on.
#[test]
fn manual_run_does_not_change_the_zone() {
    let [server, laptop] = [0, -5].map(|hours| Calendar::of_machine(zone(hours)));
    let mut store = Store::default();
    start(&mut store, "24", &server, "2027-03-26T03:00");
    let now = "2027-03-26T15:00:00Z";
    let again = JobSpec { mode: Mode::Again, ..period(24 * HOUR, &laptop, now) };
    assert!(matches!(store.begin(&again, now).1, Decision::Failed(StartError::OtherZone(_))));
    assert!(matches!(start(&mut store, "24", &server, "2027-03-27T03:00"), Decision::Start(_)));
}
