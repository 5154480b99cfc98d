//! Sweeps over many seeds, with progress output.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use tenure_sim::{
    FamilyMutant, JobMutant, Mutant, Report, RunOutcome, Store, StoreMutant, run, run_family,
    run_jobs, run_seeds, run_store,
};

use crate::args::Args;

/// With at least this many seeds, a fault kind that was never applied fails the sweep. Shorter
/// sweeps may miss rare kinds, and no single store has them all.
const MIN_SEEDS_FOR_COVERAGE: u64 = 500;
/// How often a long sweep prints its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Runs seeds on the quorum and on every modelled store, and then the partition and job series.
/// The arguments may select one store, or one of those series.
pub(crate) fn run_sweep(args: &Args) -> bool {
    let started_at = Instant::now();
    let minutes = args.minutes.map(|minutes| Duration::from_secs(minutes * 60));
    let stores: Vec<Store> = args.store.map_or(Store::ALL.to_vec(), |store| vec![store]);
    let mut reports = Vec::new();
    let includes_jobs = args.store.is_none() && args.mutant.is_none() && !args.partitions;
    if args.store.is_none() && !args.jobs && !args.partitions {
        // The stores and the partitions each get a tenth of the time, and the jobs two.
        let share = minutes.map(|total| total * 6 / 10);
        let mutant = args.mutant;
        reports
            .push(run_series(args, "quorum", started_at, share, &|seed| run(seed, mutant, false)));
    }
    if args.mutant.is_none() && !args.jobs && !args.partitions {
        let share = minutes.map(|total| if includes_jobs { total * 7 / 10 } else { total });
        let mutant = args.store_mutant;
        let run_on_store = |seed: u64| {
            let index = usize::try_from(seed % stores.len() as u64).unwrap_or(0);
            run_store(stores[index], seed / stores.len() as u64, mutant, false)
        };
        reports.push(run_series(args, "stores", started_at, share, &run_on_store));
    }
    if args.partitions || (includes_jobs && !args.jobs) {
        let share = minutes.map(|total| if includes_jobs { total * 8 / 10 } else { total });
        let run_one = |seed| run_family(seed, args.family_mutant, false);
        reports.push(run_series(args, "partitions", started_at, share, &run_one));
    }
    if includes_jobs {
        let run_job = |seed| run_jobs(seed, args.job_mutant, false);
        reports.push(run_series(args, "jobs", started_at, minutes, &run_job));
    }
    let json = reports.iter().map(|(name, report)| ((*name).to_owned(), report.to_json()));
    if args.json {
        println!("{}", serde_json::Value::Object(json.collect()));
    }
    let mut passed = true;
    for (name, report) in &reports {
        passed &= report.failures == 0;
        if !args.json {
            println!("== {name}\n{report}");
        }
        for kind in report.never_applied() {
            eprintln!("{name}: never applied: {}", kind.as_str());
            passed &= report.seeds < MIN_SEEDS_FOR_COVERAGE || args.store.is_some();
        }
    }
    passed
}

fn run_series(
    args: &Args,
    name: &'static str,
    started_at: Instant,
    time_limit: Option<Duration>,
    run: &(dyn Fn(u64) -> RunOutcome + Sync),
) -> (&'static str, Report) {
    let end_seed = args.seeds.map(|seeds| args.first_seed + seeds);
    let last_progress = Mutex::new(Instant::now());
    let stop = |seed: u64, report: &Report| {
        let mut last_progress = last_progress.lock().unwrap_or_else(PoisonError::into_inner);
        if last_progress.elapsed() >= PROGRESS_INTERVAL {
            *last_progress = Instant::now();
            let failures = report.failures;
            let elapsed = started_at.elapsed().as_secs();
            eprintln!("{elapsed:>6} s  {name}: {} runs, {failures} failed", report.seeds);
        }
        end_seed.is_some_and(|end_seed| seed >= end_seed)
            || time_limit.is_some_and(|time_limit| started_at.elapsed() >= time_limit)
    };
    (name, run_seeds(args.first_seed, args.threads, run, &stop))
}

/// Checks that every mutant is caught by one of its expected invariants.
pub(crate) fn check_mutants(args: &Args) -> bool {
    // Mutants may cause panics; do not print them.
    std::panic::set_hook(Box::new(|_| {}));
    let mut passed = true;
    for mutant in FamilyMutant::ALL.iter().filter(|_| !args.jobs) {
        let name = format!("partitions {}", mutant.as_str());
        let run_mutant = |seed| run_family(seed, Some(*mutant), false);
        passed &= catch_mutant(args, &name, mutant.caught_by(), &run_mutant);
    }
    if args.partitions {
        return passed;
    }
    for mutant in JobMutant::ALL {
        let name = format!("jobs {}", mutant.as_str());
        let run_mutant = |seed| run_jobs(seed, Some(*mutant), false);
        passed &= catch_mutant(args, &name, mutant.caught_by(), &run_mutant);
    }
    if args.jobs {
        return passed;
    }
    for mutant in Mutant::ALL {
        let expected = mutant.caught_by();
        passed &=
            catch_mutant(args, mutant.as_str(), expected, &|seed| run(seed, Some(*mutant), false));
    }
    for mutant in StoreMutant::ALL {
        let store = mutant.store();
        let expected = mutant.caught_by();
        let run_mutant = |seed: u64| run_store(store, seed, Some(*mutant), false);
        passed &= catch_mutant(
            args,
            &format!("{} {}", store.as_str(), mutant.as_str()),
            expected,
            &run_mutant,
        );
    }
    passed
}

fn catch_mutant(
    args: &Args,
    name: &str,
    expected: &[&str],
    run: &(dyn Fn(u64) -> RunOutcome + Sync),
) -> bool {
    let end_seed = args.first_seed + args.seeds.unwrap_or(1600);
    let stop = |seed: u64, report: &Report| seed >= end_seed || report.failures > 0;
    let report = run_seeds(
        args.first_seed,
        args.threads,
        &|seed| run(seed).filter_violation(expected),
        &stop,
    );
    let caught = report.failed_runs.first();
    let found = caught.and_then(|outcome| Some((outcome.violation.as_ref()?, outcome)));
    let Some((violation, outcome)) = found else {
        println!("{name:<36} NOT CAUGHT by {} in {} seeds", expected.join(", "), report.seeds);
        return false;
    };
    println!("{name:<36} caught by {}: {}", violation.invariant, outcome.replay_command());
    true
}
