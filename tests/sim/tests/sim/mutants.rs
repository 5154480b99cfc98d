//! Mutation tests for the simulator: each mutant must be caught by one of its expected invariants.
//! (The practice of D. Ongaro and openraft: a check that has never failed proves nothing.)
#![allow(clippy::print_stdout)] // the tests report which invariant catches each mutant

use tenure_sim::{
    FamilyMutant, JobMutant, Mutant, Report, RunOutcome, StoreMutant, run, run_family, run_jobs,
    run_seeds, run_store,
};

/// The first seed known to catch each mutant. If a simulator change invalidates one, or a mutant is
/// not listed, the test searches for a seed, which only takes longer.
const KNOWN_SEEDS: &[(Mutant, u64)] = &[
    (Mutant::RenewedWithoutRound, 73),
    (Mutant::AcceptsStaleResponse, 2),
    (Mutant::CountsFromReceipt, 2),
    (Mutant::NoDrift, 46),
    (Mutant::ClockStandsStill, 94),
    (Mutant::FastExpiry, 9),
    (Mutant::WallClockDeadlines, 48),
    (Mutant::DeposedExpires, 1),
    (Mutant::EvictionAtOnce, 3),
    (Mutant::RevocationWithheld, 3),
    (Mutant::RenewsWithoutNotifying, 97),
    (Mutant::DropsPendingNotifications, 56),
    (Mutant::CampaignClearsNotification, 45),
    (Mutant::RelayRenewsAlone, 0),
    (Mutant::RelayWithholds, 31),
    (Mutant::SnapshotNotNotified, 117),
    (Mutant::EndOfFileIsDeath, 2),
    (Mutant::SameIncarnation, 1),
    (Mutant::SupersedesWhileWorking, 0),
    (Mutant::ResignsWhileWorking, 2),
    (Mutant::PersistedEarly, 58),
    (Mutant::VotesCountedEarly, 5),
    (Mutant::SnapshotForgetsSessions, 9),
    (Mutant::LostDiskOldId, 10),
    (Mutant::UnknownReportedAsRefused, 17),
    (Mutant::WatchGoesBack, 2),
    (Mutant::IgnoresUnknownPeers, 10),
    (Mutant::DeathNamesCandidate, 77),
    (Mutant::TwoChangesAtOnce, 4),
    (Mutant::ShortenedAtQuorumFirst, 17),
    (Mutant::LengthenedAtHolderFirst, 5),
    (Mutant::ResumesWithoutRenewal, 102),
    (Mutant::FormerPortResigns, 3),
    (Mutant::ForgetsLeaderContact, 8),
    (Mutant::NeverRetries, 4),
    (Mutant::RecordOutlivesSession, 2),
    (Mutant::WatchSkipsChange, 2),
    (Mutant::RecordsNotReplicated, 2),
    (Mutant::JoinsFirstPeer, 0),
    (Mutant::SlowLeaderStays, 1),
    (Mutant::StaleNodeRenews, 145),
    (Mutant::StaysAtEmbeddedNode, 38),
    (Mutant::RollbackIgnored, 5),
];

/// The same for the job series.
const KNOWN_JOB_SEEDS: &[(JobMutant, u64)] = &[
    (JobMutant::ResultGivenUp, 9),
    (JobMutant::LateResultDropped, 12),
    (JobMutant::InterruptionSucceeds, 10),
    (JobMutant::RunRecordIgnored, 45),
    (JobMutant::ForgetDropsSuccess, 495),
    (JobMutant::BackfillTakesSlot, 5),
    (JobMutant::RerunTakesNextSlot, 38),
    (JobMutant::AttemptsNotCounted, 6),
    (JobMutant::BackoffPerHost, 16),
    (JobMutant::FailedStartKeepsSlot, 4),
    (JobMutant::ServiceUnreported, 6),
    (JobMutant::BackfillResetsDeadline, 11),
    (JobMutant::ExtraRunMovesDeadline, 201),
    (JobMutant::FinalFailureRetrying, 6),
    (JobMutant::GapUnrecorded, 209),
    (JobMutant::AlwaysCatchesUp, 206),
    (JobMutant::TickNeverExpires, 200),
];

/// Number of seeds to try if the recorded one does not catch the mutant.
const MAX_SEEDS: u64 = 1600;

type Run<'a> = &'a (dyn Fn(u64) -> RunOutcome + Sync);

fn find_catching_seed(
    known_seed: u64,
    expected: &[&str],
    run: Run<'_>,
) -> Option<(u64, &'static str)> {
    let filtered = |seed: u64| run(seed).filter_violation(expected);
    if let Some(violation) = filtered(known_seed).violation {
        return Some((known_seed, violation.invariant));
    }
    let stop = |seed: u64, report: &Report| seed >= MAX_SEEDS || report.failures > 0;
    let report = run_seeds(0, 2, &filtered, &stop);
    let outcome = report.failed_runs.into_iter().next()?;
    outcome.violation.map(|violation| (outcome.seed, violation.invariant))
}

/// Returns an error message if the mutant is not caught.
fn check_mutant(name: &str, known_seed: u64, expected: &[&str], run: Run<'_>) -> Option<String> {
    let Some((seed, invariant)) = find_catching_seed(known_seed, expected, run) else {
        return Some(format!("{name}: not caught by any of {expected:?}"));
    };
    println!("{name}: caught by {invariant} with seed {seed}");
    None
}

#[test]
fn every_quorum_mutant_is_caught() {
    let survivors = Mutant::ALL.iter().filter_map(|mutant| {
        let known_seed =
            KNOWN_SEEDS.iter().find(|(known, _)| known == mutant).map_or(0, |entry| entry.1);
        let run_mutant = |seed: u64| run(seed, Some(*mutant), false);
        check_mutant(mutant.as_str(), known_seed, mutant.caught_by(), &run_mutant)
    });
    let survivors: Vec<String> = survivors.collect();
    assert!(survivors.is_empty(), "surviving mutants:\n{}", survivors.join("\n"));
}

#[test]
fn every_job_mutant_is_caught() {
    let survivors = JobMutant::ALL.iter().filter_map(|mutant| {
        let known_seed =
            KNOWN_JOB_SEEDS.iter().find(|(known, _)| known == mutant).map_or(0, |entry| entry.1);
        let run_mutant = |seed: u64| run_jobs(seed, Some(*mutant), false);
        check_mutant(mutant.as_str(), known_seed, mutant.caught_by(), &run_mutant)
    });
    let survivors: Vec<String> = survivors.collect();
    assert!(survivors.is_empty(), "surviving mutants:\n{}", survivors.join("\n"));
}

#[test]
fn every_store_mutant_is_caught() {
    let survivors = StoreMutant::ALL.iter().filter_map(|mutant| {
        let run_mutant = |seed: u64| run_store(mutant.store(), seed, Some(*mutant), false);
        // The others are caught within a few seeds.
        let known_seed = match mutant {
            StoreMutant::RenewsOmittedTenures => 764,
            StoreMutant::GrantCountsFromResponse => 82,
            _ => 0,
        };
        check_mutant(mutant.as_str(), known_seed, mutant.caught_by(), &run_mutant)
    });
    let survivors: Vec<String> = survivors.collect();
    assert!(survivors.is_empty(), "surviving mutants:\n{}", survivors.join("\n"));
}

#[test]
fn every_partition_mutant_is_caught() {
    let survivors = FamilyMutant::ALL.iter().filter_map(|mutant| {
        let run_mutant = |seed: u64| run_family(seed, Some(*mutant), false);
        check_mutant(mutant.as_str(), 0, mutant.caught_by(), &run_mutant)
    });
    let survivors: Vec<String> = survivors.collect();
    assert!(survivors.is_empty(), "surviving mutants:\n{}", survivors.join("\n"));
}
