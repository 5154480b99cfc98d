//! Explores two candidates that share a Kubernetes Lease, each with the shipped `ExpiryTracker` and
//! `CasOperation`.

mod model;
mod server;

use tenure_explore::{Counterexample, explore, max_faults};

use crate::model::{Bounds, Bug, Gap, Step, System};

/// Leases of different lengths, and one fault of any kind.
const BOUNDS: Bounds =
    Bounds { ttls: [3, 2], operations: [2, 2], ticks: 2, faults: 1, allowed_gap: None, bug: None };

fn check(bounds: Bounds) {
    let statistics =
        explore(System::new(bounds)).unwrap_or_else(|counterexample| panic!("{counterexample}"));
    eprintln!("Kubernetes, {bounds:?}: {statistics}");
}

fn expect_violation(bounds: Bounds, violation: &str) -> Counterexample<Step> {
    let Err(counterexample) = explore(System::new(bounds)) else {
        panic!("no violation with {bounds:?}");
    };
    assert_eq!(counterexample.violation, violation, "{bounds:?}: {counterexample}");
    counterexample
}

#[test]
fn exhaustive_leases_of_different_lengths() {
    // The deep search adds no fault here: a second one needs more than 4 GB.
    check(BOUNDS);
}

/// Three operations let a candidate acquire the Lease again while its release is still in flight.
/// In the gate, the other candidate only watches until the recovery check makes it contend.
#[test]
fn exhaustive_release_and_second_tenure() {
    let is_deep = max_faults(BOUNDS.faults) > BOUNDS.faults;
    check(Bounds { ttls: [2, 3], operations: [3, u8::from(is_deep)], ..BOUNDS });
}

/// `docs/stores/kubernetes.md` lists these exceptions. No code can close them: a candidate cannot
/// know of a lease that it never saw.
#[test]
fn exhaustive_documented_gaps_allow_two_leaders() {
    for gap in [Gap::Newcomer, Gap::MissedLongerLease, Gap::MissedFirstGrant] {
        let bounds = Bounds { allowed_gap: Some(gap), ..BOUNDS };
        let counterexample = expect_violation(bounds, model::TWO_LEADERS);
        let is_erasure = |step: &Step| matches!(step, Step::Delete | Step::Replace);
        assert!(counterexample.steps.iter().any(is_erasure), "{gap:?}: {counterexample}");
    }
}

#[test]
fn exhaustive_planted_bugs_are_caught() {
    let cases = [
        (Bug::UnconditionalWrite, model::TWO_LEADERS),
        (Bug::RenewalKeepsStamp, model::TWO_LEADERS),
        (Bug::ShorterTtlStored, model::TWO_LEADERS),
        (Bug::HolderCountsFromResponse, model::TWO_LEADERS),
        (Bug::VersionsRestart, model::TOKEN_FALLS),
        (Bug::ReadChangesStamp, model::NO_RECOVERY),
    ];
    for (bug, violation) in cases {
        expect_violation(Bounds { bug: Some(bug), ..BOUNDS }, violation);
    }
}
