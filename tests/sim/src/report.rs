//! Aggregated results of many seeds, as text and as JSON.

use std::{fmt, time::Duration};

use crate::{
    RunOutcome,
    faults::{FaultCounts, Kind},
};

/// Aggregated results of many seeds.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Runs.
    pub seeds: u64,
    /// Events of all runs.
    pub events: u64,
    /// Simulated time of all runs, in nanoseconds.
    pub simulated_ns: u128,
    /// Faults by kind.
    pub faults: FaultCounts,
    /// Grants.
    pub grants: u64,
    /// Stale writes that resources rejected.
    pub fenced_writes: u64,
    /// Longest failover after the death of a leader, in nanoseconds, and its seed.
    pub worst_failover: (u64, u64),
    /// Longest recovery after the end of the faults, in nanoseconds, and its seed.
    pub worst_recovery: (u64, u64),
    /// Longest recovery as a share of its bound, per mille.
    pub max_share_of_bound: u64,
    /// The first few runs that violated an invariant.
    pub failed_runs: Vec<RunOutcome>,
    /// Total number of failed runs.
    pub failures: u64,
    /// Real time.
    pub elapsed: Duration,
    /// Whether the runs used modelled stores instead of the quorum.
    pub uses_stores: bool,
    /// Whether the runs belong to the job series.
    pub has_jobs: bool,
    /// Whether the runs belong to the partition series.
    pub has_partitions: bool,
}

/// Maximum number of failed runs to keep. Further ones are only counted.
const MAX_FAILED_RUNS: usize = 20;

impl Report {
    pub(crate) fn add(&mut self, outcome: RunOutcome) {
        self.seeds += 1;
        self.uses_stores |= outcome.store.is_some();
        self.has_jobs |= outcome.has_jobs;
        self.has_partitions |= outcome.has_partitions;
        self.events += outcome.events;
        self.simulated_ns += u128::from(outcome.simulated_ns);
        self.faults.merge(&outcome.faults);
        self.grants += outcome.grants;
        self.fenced_writes += outcome.fenced_writes;
        self.worst_failover = self.worst_failover.max((outcome.failover_ns, outcome.seed));
        self.worst_recovery = self.worst_recovery.max((outcome.recovery_ns, outcome.seed));
        if let Some(share) = (outcome.recovery_ns * 1000).checked_div(outcome.recovery_bound_ns) {
            self.max_share_of_bound = self.max_share_of_bound.max(share);
        }
        if outcome.violation.is_some() {
            self.failures += 1;
            if self.failed_runs.len() < MAX_FAILED_RUNS {
                self.failed_runs.push(outcome);
            }
        }
    }

    /// Ratio of simulated time to real time.
    #[must_use]
    pub fn speedup(&self) -> f64 {
        self.simulated_ns as f64 / 1e9 / self.elapsed.as_secs_f64().max(1e-9)
    }

    /// Kinds of faults that were never applied.
    #[must_use]
    pub fn never_applied(&self) -> Vec<Kind> {
        let kinds = Kind::ALL.iter().copied();
        kinds.filter(|kind| self.is_relevant(*kind) && self.faults.get(*kind) == 0).collect()
    }

    fn is_relevant(&self, kind: Kind) -> bool {
        (kind.is_of_stores(), kind.is_of_jobs()) == (self.uses_stores, self.has_jobs)
            && kind.is_of_partitions() == self.has_partitions
    }

    /// The report as JSON.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let ms = |nanos: u64| nanos as f64 / 1e6;
        let kinds = Kind::ALL.iter().filter(|kind| self.is_relevant(**kind));
        let faults: serde_json::Map<_, _> =
            kinds.map(|kind| (kind.as_str().to_owned(), self.faults.get(*kind).into())).collect();
        let failed = self.failed_runs.iter().filter_map(|outcome| {
            let violation = outcome.violation.as_ref()?;
            Some(serde_json::json!({
                "seed": outcome.seed,
                "invariant": violation.invariant,
                "at_ms": ms(violation.at_ns),
                "why": violation.message,
                "replay": outcome.replay_command(),
            }))
        });
        serde_json::json!({
            "seeds": self.seeds,
            "events": self.events,
            "simulated_hours": self.simulated_ns as f64 / 3.6e12,
            "took_seconds": self.elapsed.as_secs_f64(),
            "pace": self.speedup(),
            "elections_held": self.grants,
            "stale_writes_fenced": self.fenced_writes,
            "worst_failover": { "ms": ms(self.worst_failover.0), "seed": self.worst_failover.1 },
            "worst_recovery": {
                "ms": ms(self.worst_recovery.0),
                "seed": self.worst_recovery.1,
                "share_of_bound": self.max_share_of_bound as f64 / 1000.0,
            },
            "faults": faults,
            "never_applied": self.never_applied().iter().map(|kind| kind.as_str()).collect::<Vec<_>>(),
            "failures": self.failures,
            "failed": failed.collect::<Vec<_>>(),
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.simulated_ns as f64 / 3.6e12;
        let elapsed = self.elapsed.as_secs_f64().max(1e-9);
        writeln!(f, "seeds               {}", self.seeds)?;
        writeln!(f, "events              {}", self.events)?;
        writeln!(
            f,
            "simulated           {hours:.2} h of clusters, {:.0} times real time",
            self.speedup()
        )?;
        writeln!(
            f,
            "took                {elapsed:.1} s, {:.0} seeds a minute",
            self.seeds as f64 * 60.0 / elapsed
        )?;
        writeln!(f, "elections held      {}", self.grants)?;
        writeln!(f, "stale writes fenced {}", self.fenced_writes)?;
        let ms = |nanos: u64| nanos / 1_000_000;
        if !self.has_jobs {
            writeln!(
                f,
                "worst failover      {} ms (seed {})",
                ms(self.worst_failover.0),
                self.worst_failover.1
            )?;
        }
        writeln!(
            f,
            "worst recovery      {} ms (seed {}); at most {:.0} % of a run's bound",
            ms(self.worst_recovery.0),
            self.worst_recovery.1,
            self.max_share_of_bound as f64 / 10.0
        )?;
        writeln!(f, "faults              {}", self.faults.total())?;
        for kind in Kind::ALL.iter().filter(|kind| self.is_relevant(**kind)) {
            writeln!(f, "  {:<32} {}", kind.as_str(), self.faults.get(*kind))?;
        }
        writeln!(f, "runs that failed    {}", self.failures)?;
        for outcome in &self.failed_runs {
            if let Some(violation) = &outcome.violation {
                writeln!(f, "seed {}: {violation}", outcome.seed)?;
                writeln!(f, "  replay: {}", outcome.replay_command())?;
            }
        }
        Ok(())
    }
}
