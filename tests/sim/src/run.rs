//! Runs a single seed.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
};

use crate::{
    faults::FaultCounts,
    invariants::Violation,
    mutant::Mutant,
    world::{Scenario, World},
};

/// The result of one seed.
#[derive(Debug, Clone)]
pub struct RunOutcome {
    /// The seed.
    pub seed: u64,
    /// The violated invariant, if any.
    pub violation: Option<Violation>,
    /// Hash of every event and of the final state.
    pub hash: u64,
    /// Number of events.
    pub events: u64,
    /// Simulated time in nanoseconds.
    pub simulated_ns: u64,
    /// Faults by kind.
    pub faults: FaultCounts,
    /// Grants.
    pub grants: u64,
    /// Stale writes that resources rejected.
    pub fenced_writes: u64,
    /// Longest time from a leader's death until its successor acts as leader, in nanoseconds.
    pub failover_ns: u64,
    /// Time from the end of the faults until all clients were served, in nanoseconds.
    pub recovery_ns: u64,
    /// The limit for the recovery time, in nanoseconds.
    pub recovery_bound_ns: u64,
    /// One line per event, if requested.
    pub trace: String,
    /// Name of the injected mutant.
    pub mutant: Option<&'static str>,
    /// Name of the modelled store, or `None` for the quorum.
    pub store: Option<&'static str>,
    /// Whether the run belongs to the job series, whose seeds choose their own store.
    pub has_jobs: bool,
    /// Whether the run belongs to the partition series.
    pub has_partitions: bool,
}

impl RunOutcome {
    /// Discards the violation unless it is of an expected invariant. A mutant can violate others as
    /// a side effect.
    #[must_use]
    pub fn filter_violation(mut self, expected: &[&str]) -> Self {
        self.violation.take_if(|violation| !expected.contains(&violation.invariant));
        self
    }

    /// The outcome as JSON.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let violation = self.violation.as_ref();
        serde_json::json!({
            "seed": self.seed,
            "hash": format!("{:016x}", self.hash),
            "events": self.events,
            "elections_held": self.grants,
            "invariant": violation.map(|violation| violation.invariant),
            "why": violation.map(|violation| violation.message.as_str()),
            "replay": self.replay_command(),
        })
    }

    /// The command that replays this run event for event and prints its trace.
    #[must_use]
    pub fn replay_command(&self) -> String {
        let series = if self.has_jobs {
            " --jobs"
        } else if self.has_partitions {
            " --partitions"
        } else {
            ""
        };
        let mut line = format!("cargo xtask sim{series} --seed {}", self.seed);
        for (option, value) in [("--store", self.store), ("--mutant", self.mutant)] {
            if let Some(value) = value {
                line = format!("{line} {option} {value}");
            }
        }
        line
    }
}

/// Splits a run's result into a violation and a success value. A panic in the code under test
/// counts as a violation.
pub(crate) fn split_result<T>(
    result: thread::Result<Result<T, Violation>>,
    at_ns: u64,
) -> (Option<Violation>, Option<T>) {
    match result {
        Ok(Ok(stats)) => (None, Some(stats)),
        Ok(Err(violation)) => (Some(violation), None),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            let message = format!("panic: {}", text.unwrap_or("no message"));
            (Some(Violation { invariant: "machine_runs", at_ns, message }), None)
        }
    }
}

/// Runs one seed; with `keep_trace`, the trace is kept.
#[must_use]
pub fn run(seed: u64, mutant: Option<Mutant>, keep_trace: bool) -> RunOutcome {
    let scenario = Scenario::for_run(seed, mutant);
    let mut world = match scenario {
        Some(scenario) => scenario.world(seed, mutant, keep_trace),
        None => World::new(seed, mutant, keep_trace),
    };
    let start = world.now;
    let result = catch_unwind(AssertUnwindSafe(|| match scenario {
        Some(scenario) => world.run_scenario(scenario),
        None => world.run(),
    }));
    let (violation, stats) = split_result(result, world.now);
    if violation.is_some() {
        world.trace_final_state();
    }
    RunOutcome {
        seed,
        violation,
        hash: world.trace.hash(),
        events: world.trace.events(),
        simulated_ns: world.now - start,
        faults: world.fault_counts.clone(),
        grants: world.invariants.tokens.grants(),
        fenced_writes: world.invariants.fence.rejected_writes,
        failover_ns: world.longest_failover,
        recovery_ns: stats.map_or(0, |stats| stats.recovery_ns),
        recovery_bound_ns: stats.map_or(0, |stats| stats.bound),
        trace: world.trace.take_lines(),
        mutant: mutant.map(Mutant::as_str),
        store: None,
        has_jobs: false,
        has_partitions: false,
    }
}
