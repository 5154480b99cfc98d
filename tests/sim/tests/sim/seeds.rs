//! Runs a few hundred seeds on every change. `cargo xtask sim` runs more.
#![allow(clippy::print_stdout)] // the report is read when a seed fails

use tenure_sim::{Report, Scenario, Store, run, run_family, run_jobs, run_seeds, run_store};

const SEEDS: u64 = 150;
const PARTITION_SEEDS: u64 = 80;
const JOB_SEEDS: u64 = 400;

/// Seeds that exposed bugs which have since been fixed.
#[rustfmt::skip]
const REGRESSION_SEEDS: &[u64] = &[
    // A node could not respond to a member that was added while it was down.
    100_357, 100_371, 100_550, 100_832, 100_856, 101_098, 101_357,
    // A learner could not respond to a leader whose promotion it had missed.
    975, 1453,
    // A node responded via each neighbour in turn, never via the only open path.
    3657,
    // Behind broken links, the quorum leader needed a follower's slow disk, and did not hand over.
    771_232_533, 882_340_461,
    // It handed over although the fast voter that it lacked was just reconnecting.
    913_000_170,
    // A lone voter mistook its wait for the timeout for an absence.
    3483,
    // Leases of two heartbeats whose renewals waited for a heartbeat each.
    4, 6, 26, 73,
    // Simulator bug: reported as served while the only node was down.
    102_544,
    // Simulator bug: it isolated a voter that the quorum needed because another was permanently
    // lost.
    702_007,
    // Simulator bug: unlike real nodes, peers never told a node that it was removed, so its clients
    // stayed with it.
    1_100_123,
    // The contact that gave a joining node its peers left before the log arrived.
    4_073_925,
    // All voters known to a learner had left, and it still saw the current voters as learners.
    4_267_153,
    // Simulator bug: it mistook a node applying a long log in small chunks for a busy loop.
    1_111_649,
    // Simulator bug: a node that exited while draining its queue after a pause kept reading.
    4_230_501,
    // An observer that moved to a node lagging behind its previous one never got a known view
    // again.
    3_006_863,
    // Simulator bug: an election paused by a dead operator's late command was never resumed.
    2_110_192,
    // Simulator bug: its final check did not wait for a slow snapshot to reach a follower.
    20_014_960,
    // A lagging node reported a grant whose eviction the candidate had missed: two leaders.
    7_310_287,
    // A candidate that had missed its eviction took an outdated notification for a rollback.
    91_208_011,
    // A candidate with slow responses held an election forever without accepting the grant.
    5_550_246,
    // Every write through a slow node timed out, while its renewals kept the grant.
    7_100_626,
    7_101_985,
    7_102_388,
    // The quorum leader had no route to an embedded node, whose candidate stayed with it.
    7_100_724,
    // A quorum leader with a slow disk stayed, because it reached only a bare majority.
    7_207_139,
];

/// Regression seeds for the modelled stores, each with its store.
const STORE_REGRESSION_SEEDS: &[(Store, u64)] = &[
    // The store rolled back to before a resignation: no candidate led, but the lease kept being
    // renewed.
    (Store::RollsBack, 2736),
    // A waiter that spared its other tenures never saw the leader of a restored store.
    (Store::Controls, 92_000_443),
    // Simulator bug: a late acquisition kept holding an election that the process had left, for as
    // long as the process lived. Real adapters of session-based stores release such holds.
    (Store::Combined, 159_668),
    // Simulator bug: it let no view go back, although the store had lost the whole election.
    (Store::RollsBack, 11_403_645),
    (Store::RollsBack, 11_405_212),
    (Store::RollsBack, 11_406_034),
    (Store::RollsBack, 11_406_114),
    // A tenure is granted while a renewal is in flight, which must not extend it.
    (Store::LateResponses, 764),
    // Simulator bug: it overlooked a waiter that was listed before its first acquisition.
    (Store::Locks, 142_000_168),
    // Simulator bug: it expected a waiter to keep its place, although an earlier freeze ended its session.
    (Store::Locks, 142_002_310),
    // Simulator bug: a standby's withdrawal was lost before the drill, so its later place counted as older.
    (Store::Locks, 1_500_005_475),
];

/// Regression seeds of the job series.
#[rustfmt::skip]
const JOB_REGRESSION_SEEDS: &[u64] = &[
    // A known limit: a replica whose clock was behind hid a lost tick from another scheduler.
    71_001_036,
    // A replica that had missed a deploy and its rollback repeated the tick between them.
    2_701_202_481,
    // After the store had lost its data, a tick put the job of a replaced version back in force.
    2_701_100_793, 2_730_020_145,
    // A scheduler forgot its tick when its clock was set back.
    1_590_005_880,
    // An extra run moved the schedule's deadline, because its success was recorded late.
    1_510_000_249,
    // A scheduler gave a tick up on a view from before its deadline, and another replica ran it.
    688_000_437,
    // Simulator bug: it expected a hook for a failed retry of a success whose result was late.
    9_100_178, 9_100_419,
    // A slot that started without the run record hid the failure before it behind its own retry.
    90,
    // An instance that had yielded to a run skipped the backoff after that run failed.
    1309, 1697,
    // A later slot was given back, and its run passed for a lost attempt at the earlier one.
    5337,
    // Simulator bug: it expected a failed start to cost no attempt, although its lease was lost
    // before the failure was recorded.
    1_001_284,
    // An instance that did not lead took a running last attempt for a failed one.
    2_000_527,
    // Simulator bug: it assumed that two reports which a node applied together were in token order.
    91_206_068,
    // A host with the previous schedule marked a failed tick of the new one as succeeded.
    7_100_248,
    // A slot whose first attempt left no record passed for the retry of an earlier slot's failure.
    61_000_880,
    // Simulator bug: it expected a rerun of a slot whose success was late.
    61_005_861,
];

/// Regression seeds of the partition series.
#[rustfmt::skip]
const PARTITION_REGRESSION_SEEDS: &[u64] = &[
    // Simulator bug: it allowed a full instance with the only copy one move for each quarantine.
    71_002_105,
    // An instance at its maximum gave up healthy work for a partition that still failed everywhere.
    182, 689, 884, 1034, 1487,
    // An instance stayed above its maximum, because nobody else could take a partition.
    4770,
    // An instance was handed healthy work, but used all its capacity for retries.
    5576,
    // A quarantine stopped doubling, because its instance had long had no chance to fail.
    211_870,
    // Six full instances each made room for a failing partition, one quarantine after the other.
    61_012_488,
];

#[test]
fn all_invariants_hold_on_the_first_seeds() {
    let stop = |seed: u64, _: &Report| seed >= SEEDS;
    let report = run_seeds(0, 2, &|seed| run(seed, None, false), &stop);
    println!("{report}");
    assert_eq!(report.failures, 0, "{report}");
    assert_eq!(report.seeds, SEEDS);
    assert!(report.grants > 0 && report.fenced_writes > 0, "{report}");
}

#[test]
fn invariants_hold_in_every_scripted_scenario() {
    for scenario in Scenario::ALL {
        let stop = |nth: u64, _: &Report| nth >= 30;
        let report = run_seeds(0, 2, &|nth| run(scenario.seed(nth), None, false), &stop);
        assert_eq!(report.failures, 0, "{scenario:?}:\n{report}");
    }
}

#[test]
fn regression_seeds_pass() {
    let stop = |index: u64, _: &Report| index >= REGRESSION_SEEDS.len() as u64;
    let seed_at = |index: u64| REGRESSION_SEEDS[usize::try_from(index).expect("a small number")];
    let report = run_seeds(0, 2, &|index| run(seed_at(index), None, false), &stop);
    assert_eq!(report.failures, 0, "{report}");
    assert_eq!(report.seeds, REGRESSION_SEEDS.len() as u64);
    for (store, seed) in STORE_REGRESSION_SEEDS {
        let outcome = run_store(*store, *seed, None, false);
        assert_eq!(outcome.violation, None, "{}", outcome.replay_command());
    }
}

#[test]
fn all_invariants_hold_over_every_modelled_store() {
    for store in Store::ALL {
        let stop = |seed: u64, _: &Report| seed >= SEEDS;
        let report = run_seeds(0, 2, &|seed| run_store(*store, seed, None, false), &stop);
        assert_eq!(report.failures, 0, "{}:\n{report}", store.as_str());
        assert!(report.grants > SEEDS && report.fenced_writes > 0, "{}:\n{report}", store.as_str());
    }
}

#[test]
fn job_rules_hold_under_every_kind_of_fault() {
    let stop = |seed: u64, _: &Report| seed >= JOB_SEEDS;
    let report = run_seeds(0, 2, &|seed| run_jobs(seed, None, false), &stop);
    assert_eq!(report.failures, 0, "{report}");
    assert_eq!(report.never_applied(), [], "{report}");
    for seed in JOB_REGRESSION_SEEDS {
        let outcome = run_jobs(*seed, None, false);
        assert_eq!(outcome.violation, None, "{}", outcome.replay_command());
    }
}

#[test]
fn partition_rules_hold_under_every_kind_of_fault() {
    let stop = |seed: u64, _: &Report| seed >= PARTITION_SEEDS;
    let report = run_seeds(0, 2, &|seed| run_family(seed, None, false), &stop);
    assert_eq!(report.failures, 0, "{report}");
    assert_eq!(report.never_applied(), [], "{report}");
    for seed in PARTITION_REGRESSION_SEEDS {
        let outcome = run_family(*seed, None, false);
        assert_eq!(outcome.violation, None, "{}", outcome.replay_command());
    }
    assert_eq!(run_family(1, None, true).hash, run_family(1, None, false).hash);
}

#[test]
fn job_seed_replays_exactly() {
    for seed in [2, 3] {
        let outcome = run_jobs(seed, None, true);
        assert_eq!(outcome.trace, run_jobs(seed, None, true).trace);
        assert_eq!(outcome.hash, run_jobs(seed, None, false).hash);
        assert_eq!(outcome.replay_command(), format!("cargo xtask sim --jobs --seed {seed}"));
    }
}

#[test]
fn same_seed_gives_identical_trace() {
    for seed in [3, 17, 61] {
        let first = run(seed, None, true);
        let second = run(seed, None, true);
        assert_eq!(first.trace, second.trace, "seed {seed}");
        assert_eq!((first.hash, first.events), (second.hash, second.events), "seed {seed}");
        let store = Store::Combined;
        let first = run_store(store, seed, None, true);
        let second = run_store(store, seed, None, true);
        assert_eq!(first.trace, second.trace, "seed {seed} over a store");
        assert_eq!((first.hash, first.events), (second.hash, second.events), "seed {seed}");
    }
    assert_ne!(run(3, None, false).hash, run(4, None, false).hash);
    // Keeping the trace does not affect the run.
    assert_eq!(run(5, None, true).hash, run(5, None, false).hash);
}

#[test]
fn report_includes_failed_invariant_and_replay_command() {
    let mutant = tenure_sim::Mutant::FenceDisabled;
    let stop = |seed: u64, report: &Report| seed >= 40 || report.failures > 0;
    let report = run_seeds(0, 1, &|seed| run(seed, Some(mutant), false), &stop);
    let failed = report.failed_runs.first().expect("the bug shows within forty seeds");
    let line = format!("cargo xtask sim --seed {} --mutant gate-open", failed.seed);
    assert_eq!(failed.replay_command(), line);
    assert!(report.to_string().contains(&line), "{report}");
    let json = report.to_json();
    assert_eq!(json["failed"][0]["replay"], line.as_str());
    assert_eq!(json["failed"][0]["invariant"], "fence");
    assert_eq!(
        json["faults"].as_object().map(|faults| faults.contains_key("node killed")),
        Some(true)
    );
}
