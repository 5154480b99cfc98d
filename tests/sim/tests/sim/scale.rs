//! Healthy clusters with many sessions.

use std::time::Duration;

use tenure_sim::{ResourceMeter, ScaleConfig, run_scale};

/// Reads nothing from the host, so that two runs give identical results.
const NULL_METER: ResourceMeter = ResourceMeter { cpu: || Duration::ZERO, resident_bytes: || 0 };

fn size(sessions: u32) -> ScaleConfig {
    let ttl = Duration::from_secs(2);
    let idle = Duration::from_secs(4);
    ScaleConfig { sessions, elections: 0, members: 20, ttl, idle_duration: idle }
}

#[test]
fn all_elections_are_granted_renewed_and_failed_over() {
    let result = run_scale(size(200), NULL_METER).unwrap();
    let [grants, idle, proven_deaths, unproven_deaths] = result.parts.as_slice() else {
        panic!("{:?}", result.parts);
    };
    assert_eq!((result.elections, grants.operations), (100, 400));
    // Two hundred sessions, each renewed four times in a lease of two seconds.
    assert_eq!(idle.operations, 200 * 8);
    // A failed renewal or an ended tenure would append an entry.
    assert_eq!(idle.entries, 0);
    assert!(proven_deaths.operations > 0 && unproven_deaths.operations > 0);
    assert!(
        proven_deaths.virtual_ms < 1000.0,
        "a proven death must not wait for expiry: {proven_deaths:?}"
    );
    assert!(
        unproven_deaths.virtual_ms > 1500.0,
        "an unproven death must wait for expiry: {unproven_deaths:?}"
    );
    assert!(unproven_deaths.virtual_ms < 2500.0, "{unproven_deaths:?}");
}

#[test]
fn a_session_may_hold_many_elections() {
    let size = ScaleConfig { elections: 1005, ..size(20) };
    let result = run_scale(size, NULL_METER).unwrap();
    let [grants, idle, proven_deaths, unproven_deaths] = result.parts.as_slice() else {
        panic!("{:?}", result.parts);
    };
    // Each election has two candidates.
    assert_eq!((result.elections, grants.operations), (1005, 20 + 2 * 1005));
    assert_eq!((idle.operations, idle.entries), (20 * 8, 0));
    // Ten pairs of sessions share the elections, and one session of each pair leads.
    assert!(
        proven_deaths.operations + unproven_deaths.operations >= 100,
        "{proven_deaths:?} {unproven_deaths:?}"
    );
}

#[test]
fn scale_run_is_deterministic() {
    assert_eq!(run_scale(size(60), NULL_METER).unwrap(), run_scale(size(60), NULL_METER).unwrap());
}

#[test]
fn idle_replica_traffic_does_not_grow_with_sessions() {
    let frames = |sessions| run_scale(size(sessions), NULL_METER).unwrap().parts[1].frames;
    let frames_with_40 = frames(40);
    let frames_with_400 = frames(400);
    assert!(
        frames_with_400 <= frames_with_40 + frames_with_40 / 10,
        "{frames_with_40} frames with 40 sessions, {frames_with_400} with 400"
    );
}
