//! The two explorations, and the planted bugs that each must catch.

use tenure_explore::{explore, max_faults};

use crate::{
    cluster::Cluster,
    scenario::{Bug, Fault, Scenario, Stall, TTL_TICKS},
};

/// Each further fault multiplies the states by 20 to 50, so deeper searches cover fewer ticks.
const GATE_FAULTS: u8 = 2;

const ACTS_TOO_LONG: &str = "acts after its tenure ended";
const TOKEN_FALLS: &str = "token did not rise";
const NO_WORK: &str = "no process works";
const STALE_OBSERVER: &str = "the observer is out of date";

/// Everything that can shorten, extend or end a lease.
fn leases(max_faults: u8) -> Scenario {
    let of_process = |index| {
        [
            Fault::Stall(Stall::Requests(index)),
            Fault::Stall(Stall::Responses(index)),
            Fault::Stall(Stall::Work(index)),
            Fault::Stall(Stall::Process(index)),
            Fault::Reconnect(index),
            Fault::Restart(index),
            Fault::Resign(index),
            Fault::SetTtl(index, 2),
            Fault::SetTtl(index, 6),
        ]
    };
    let mut faults = [0, 1].map(of_process).concat();
    faults.extend([Fault::Evict, Fault::Handover, Fault::NewQuorumLeader]);
    let fault_ticks = if max_faults > GATE_FAULTS { 2 } else { 5 };
    Scenario {
        nodes: 1,
        starts_with_leader: true,
        has_observer: false,
        extra_fault: None,
        faults,
        max_faults,
        fault_ticks,
        ticks: fault_ticks + TTL_TICKS,
        recovery_ticks: 3 * TTL_TICKS,
        bug: None,
    }
}

/// An eviction, and everything that can keep its notification from a client.
fn notifications(max_faults: u8) -> Scenario {
    let of_process_and_node = |index| {
        [
            Fault::Stall(Stall::Responses(index)),
            Fault::Reconnect(index),
            Fault::Stall(Stall::Log(index)),
            Fault::Stall(Stall::Contact(index)),
        ]
    };
    let (fault_ticks, ticks) = if max_faults > GATE_FAULTS { (1, 5) } else { (3, 6) };
    Scenario {
        nodes: 2,
        starts_with_leader: true,
        has_observer: true,
        extra_fault: Some(Fault::Evict),
        faults: [0, 1].map(of_process_and_node).concat(),
        max_faults,
        fault_ticks,
        ticks,
        recovery_ticks: 3 * TTL_TICKS,
        bug: None,
    }
}

fn check(name: &str, scenario: &Scenario) {
    let Scenario { max_faults, fault_ticks, ticks, .. } = scenario;
    let bounds = format!("{max_faults} faults in the first {fault_ticks} of {ticks} ticks");
    match explore(Cluster::new(scenario).expect("a safe start")) {
        Ok(statistics) => println!("{name}: {bounds}: {statistics}"),
        Err(counterexample) => panic!("{name}: {bounds}: {counterexample}"),
    }
}

/// Explores only the part of `scenario` with these faults, which is faster than the whole.
fn assert_caught(scenario: &Scenario, bug: Bug, faults: &[Fault], violation: &str) {
    assert!(faults.iter().all(|fault| scenario.faults.contains(fault)), "{bug:?}");
    let scenario = Scenario { faults: faults.to_vec(), bug: Some(bug), ..scenario.clone() };
    match explore(Cluster::new(&scenario).expect("a safe start")) {
        Ok(statistics) => panic!("{bug:?} was not caught in {statistics}"),
        Err(found) => assert!(found.violation.starts_with(violation), "{bug:?}: {found}"),
    }
}

#[test]
fn leases_are_safe_and_work_resumes() {
    check("leases", &leases(max_faults(GATE_FAULTS)));
}

/// The start has many more orders of delivery, so it gets one fault less.
#[test]
fn first_election_is_safe_and_work_begins() {
    let scenario = leases(max_faults(GATE_FAULTS).saturating_sub(1));
    let scenario = Scenario { starts_with_leader: false, fault_ticks: 1, ticks: 5, ..scenario };
    check("first election", &scenario);
}

#[test]
fn clients_learn_of_an_eviction_in_time() {
    check("notifications", &notifications(max_faults(GATE_FAULTS)));
}

#[test]
fn planted_lease_bugs_are_caught() {
    let requests = Fault::Stall(Stall::Requests(0));
    let responses = Fault::Stall(Stall::Responses(0));
    let pause = Fault::Stall(Stall::Process(0));
    let cases: [(Bug, &[Fault], &str); 11] = [
        (Bug::CountsFromReceipt, &[responses, requests], ACTS_TOO_LONG),
        (Bug::HolderIgnoresDrift, &[requests], ACTS_TOO_LONG),
        (Bug::QuorumIgnoresDrift, &[requests], ACTS_TOO_LONG),
        (Bug::RenewalNotRecorded, &[], ACTS_TOO_LONG),
        (Bug::ForgetsLeaderContact, &[Fault::NewQuorumLeader], ACTS_TOO_LONG),
        (Bug::EvictsAtOnce, &[Fault::Evict], ACTS_TOO_LONG),
        (Bug::ShortenedAtQuorumOnly, &[Fault::SetTtl(0, 2)], ACTS_TOO_LONG),
        (Bug::LengthenedAtHolderOnly, &[Fault::SetTtl(0, 6), pause], ACTS_TOO_LONG),
        (Bug::ReleaseIgnoresToken, &[Fault::Resign(0), Fault::Reconnect(0)], ACTS_TOO_LONG),
        (Bug::ForgetsLedger, &[Fault::Restart(0), Fault::NewQuorumLeader], TOKEN_FALLS),
        (Bug::StopNotReported, &[Fault::Handover], NO_WORK),
    ];
    for (bug, faults, violation) in cases {
        assert_caught(&leases(GATE_FAULTS), bug, faults, violation);
    }
}

#[test]
fn planted_notification_bugs_are_caught() {
    // Both processes start on node 1.
    let cases = [
        (Bug::StaleNodeWithholds, Fault::Stall(Stall::Contact(1)), ACTS_TOO_LONG),
        (Bug::RespondsBeforeApplying, Fault::Stall(Stall::Log(1)), ACTS_TOO_LONG),
        (Bug::SnapshotNotPublished, Fault::Stall(Stall::Log(1)), ACTS_TOO_LONG),
        (Bug::NoResubscription, Fault::Reconnect(1), STALE_OBSERVER),
    ];
    for (bug, fault, violation) in cases {
        assert_caught(&notifications(GATE_FAULTS), bug, &[fault], violation);
    }
}
