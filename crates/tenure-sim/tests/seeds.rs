//! A few hundred seeds with every change; `cargo xtask sim` runs more of them.
#![allow(clippy::print_stdout)] // the report is read when a seed fails

use tenure_sim::{Report, Scenario, Store, hunt, run, run_store};

const SEEDS: u64 = 150;

/// Seeds that failed once, before what they found was mended.
const FOUND: &[u64] = &[
    // A member that was added while a node was away could not be answered by it.
    100_357, 100_371, 100_550, 100_832, 100_856, 101_098, 101_357,
    // A learner could not answer a leader whose promotion it had missed.
    975, 1453, // One answered by its neighbours in turn, and never by the one open way.
    3657, // A lone voter took its wait for the time-out for an absence.
    3483, // Leases of two heartbeats whose renewals waited for a heartbeat each.
    4, 6, 26, 73, // The simulator's own: called served while the only node was down.
    102_544,
    // The simulator cut off a voter that the others needed, because another one was gone for good.
    702_007,
    // The simulator let nobody tell a node that it was removed, as real nodes do: the node's
    // clients stayed with it.
    1_100_123,
    // Whoever named the others to a node that joined had left before the log came.
    4_073_925,
    // All voters that a learner knew had left, and those with a vote by now were learners to it.
    4_267_153,
    // The simulator took a node that applied a long log in small pieces for one that only spins.
    1_111_649,
    // The simulator let a node read on that had ended amid what a pause had kept from it.
    4_230_501,
    // An observer that came to a node which lagged behind its last one never knew again.
    3_006_863,
    // The simulator's own: nobody resumed an election that a dead operator's order paused late.
    2_110_192,
];

/// Seeds that failed once over modelled stores, each with its store.
const FOUND_OVER_STORES: &[(Store, u64)] = &[
    // A store that went back to before a resignation: nobody led, and its lease was renewed.
    (Store::Forgets, 2736),
    // The simulator's own: an election that was left was held for as long as the process lived, by
    // an acquisition that took effect late. Adapters of stores with sessions end such a hold.
    (Store::Everything, 159_668),
];

#[test]
fn all_invariants_hold_on_the_first_seeds() {
    let stop = |seed: u64, _: &Report| seed >= SEEDS;
    let report = hunt(0, 2, &|seed| run(seed, None, false), &stop);
    println!("{report}");
    assert_eq!(report.failures, 0, "{report}");
    assert_eq!(report.seeds, SEEDS);
    assert!(report.grants > 0 && report.fenced_off > 0, "{report}");
}

#[test]
fn outages_reverted_disks_and_new_foundings_end_as_promised() {
    for scenario in Scenario::ALL {
        let stop = |nth: u64, _: &Report| nth >= 30;
        let report = hunt(0, 2, &|nth| run(scenario.seed(nth), None, false), &stop);
        assert_eq!(report.failures, 0, "{scenario:?}:\n{report}");
    }
}

#[test]
fn seeds_that_failed_once_do_not_fail_again() {
    let stop = |at: u64, _: &Report| at >= FOUND.len() as u64;
    let of = |at: u64| FOUND[usize::try_from(at).expect("a small number")];
    let report = hunt(0, 2, &|at| run(of(at), None, false), &stop);
    assert_eq!(report.failures, 0, "{report}");
    assert_eq!(report.seeds, FOUND.len() as u64);
    for (store, seed) in FOUND_OVER_STORES {
        let outcome = run_store(*store, *seed, None, false);
        assert_eq!(outcome.violation, None, "{}", outcome.replay());
    }
}

#[test]
fn all_invariants_hold_over_every_modelled_store() {
    for store in Store::ALL {
        let stop = |seed: u64, _: &Report| seed >= SEEDS;
        let report = hunt(0, 2, &|seed| run_store(*store, seed, None, false), &stop);
        assert_eq!(report.failures, 0, "{}:\n{report}", store.as_str());
        assert!(report.grants > SEEDS && report.fenced_off > 0, "{}:\n{report}", store.as_str());
    }
}

#[test]
fn two_runs_of_one_seed_are_the_same_to_the_byte() {
    for seed in [3, 17, 61] {
        let (one, other) = (run(seed, None, true), run(seed, None, true));
        assert_eq!(one.trace, other.trace, "seed {seed}");
        assert_eq!((one.hash, one.events), (other.hash, other.events), "seed {seed}");
        let store = Store::Everything;
        let (one, other) = (run_store(store, seed, None, true), run_store(store, seed, None, true));
        assert_eq!(one.trace, other.trace, "seed {seed} over a store");
        assert_eq!((one.hash, one.events), (other.hash, other.events), "seed {seed}");
    }
    assert_ne!(run(3, None, false).hash, run(4, None, false).hash);
    // Whether anybody reads the trace changes nothing.
    assert_eq!(run(5, None, true).hash, run(5, None, false).hash);
}

#[test]
fn a_report_names_what_failed_and_how_to_see_it_again() {
    let planted = tenure_sim::Mutant::GateOpen;
    let stop = |seed: u64, report: &Report| seed >= 40 || report.failures > 0;
    let report = hunt(0, 1, &|seed| run(seed, Some(planted), false), &stop);
    let failed = report.failed.first().expect("the bug shows within forty seeds");
    let line = format!("cargo xtask sim --seed {} --mutant gate-open", failed.seed);
    assert_eq!(failed.replay(), line);
    assert!(report.to_string().contains(&line), "{report}");
    let json = report.to_json();
    assert_eq!(json["failed"][0]["replay"], line.as_str());
    assert_eq!(json["failed"][0]["invariant"], "fence");
    assert_eq!(json["faults"].as_object().map(|it| it.contains_key("node killed")), Some(true));
}
