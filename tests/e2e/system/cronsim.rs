//! Compares schedules with `cronsim`, an independent implementation of Debian's cron.

use std::{process::Command, time::Duration};

use jiff::tz::TimeZone;
use tenure_core::{WallTime, job::Schedule};

use crate::support::skip_test;

const PACKAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/recipes");

#[test]
fn ticks_agree_with_cronsim_across_clock_changes() {
    if !std::path::Path::new(PACKAGES).join("cronsim").is_dir() {
        return skip_test("cronsim is not installed");
    }
    let mut python = Command::new("/usr/bin/python3");
    python.args(["-c", include_str!("cronsim_ticks.py")]).env("PYTHONPATH", PACKAGES);
    let output = python.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let cases: Vec<(String, String, Vec<u64>)> = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(cases.len(), 6000);
    let mut differences = Vec::new();
    for (expression, zone, seconds) in cases {
        let schedule = Schedule::cron(&expression, TimeZone::get(&zone).unwrap().into()).unwrap();
        let ticks =
            Vec::from_iter(seconds.iter().map(|second| WallTime::from_micros(second * 1_000_000)));
        for pair in ticks.windows(2) {
            let found =
                [schedule.latest(pair[1].before(Duration::from_secs(1))), schedule.next(pair[0])];
            if found != pair || schedule.latest(pair[1]) != pair[1] {
                let [found, expected] =
                    [&found, pair].map(|ticks| [0, 1].map(|n| schedule.format(ticks[n])));
                differences.push(format!("{expression} in {zone}: {found:?}, not {expected:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
