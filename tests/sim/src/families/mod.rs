//! The series `--partitions`: instances of `tenure run --partitions` share one family.
//!
//! The shipped [`Membership`](tenure_core::partitions::Membership) makes every decision. The store,
//! and the processes that hold the partitions, are models: the other series test elections.

mod holder;
mod inject;
mod instance;
mod mutant;
mod rules;
mod store;

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use tenure_world::{Rng, Schedule};

use crate::{FaultCounts, RunOutcome, Violation, run::split_result, trace::Trace};
use inject::Config;
use instance::Instance;
pub use mutant::FamilyMutant;
use rules::Rules;
use store::{Election, Key};

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1000 * MILLISECOND;
const MINUTE: u64 = 60 * SECOND;
const LEASE: u64 = 5 * SECOND;
/// Long enough for a quarantine to double five times.
const RUN_TIME: u64 = 8 * 60 * MINUTE;
/// Work that fails everywhere is retried forever, so such a run ends early.
const MAX_EVENTS: u64 = 60_000;

/// Something that happens to one instance.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// The store receives the instance's campaign or withdrawal.
    Request(Key),
    /// The instance learns whether its campaign has won.
    Response(Key),
    /// The instance's subscription reports the leader.
    Observe(Key),
    /// The holder with this partition and campaign number starts to campaign.
    Campaign(u32, u64),
    /// That holder exits, if it is stopping or its work still fails.
    Exit(u32, u64),
    Timer,
    Check,
    LeaseExpired,
    Reconnect,
    Restart,
}

struct World {
    now: u64,
    rng: Rng,
    config: Config,
    mutant: Option<FamilyMutant>,
    schedule: Schedule<(usize, Event)>,
    elections: BTreeMap<Key, Election>,
    /// Every instance that was ever started.
    instances: Vec<Instance>,
    campaigns: u64,
    grants: u64,
    rules: Rules,
    faults: FaultCounts,
    trace: Trace,
}

impl World {
    fn run(&mut self) -> Result<(), Violation> {
        for _ in 0..self.rng.between(1, 5) {
            self.join();
        }
        for _ in 0..self.rng.between(1, 14) {
            let longest = self.rng.pick(&[SECOND, 10 * SECOND, 90 * SECOND]);
            let pause = self.rng.below(longest);
            self.run_until(self.now + pause)?;
            self.inject();
        }
        self.run_until(self.now + MINUTE)?;
        self.heal();
        while self.now < RUN_TIME {
            self.run_until(self.now + 10 * MINUTE)?;
            if self.trace.events() > MAX_EVENTS {
                return Ok(());
            }
        }
        self.check_balance();
        self.rules.result()
    }

    fn run_until(&mut self, end: u64) -> Result<(), Violation> {
        while let Some((at, (index, event))) = self.schedule.next(end) {
            self.now = at;
            self.check_progress();
            self.rules.result()?;
            self.trace.count_event();
            self.trace.mix(&[at, index as u64]);
            self.handle(index, event);
        }
        self.now = end;
        self.check_progress();
        self.rules.result()
    }

    fn handle(&mut self, index: usize, event: Event) {
        let instance = &self.instances[index];
        match event {
            Event::Request(_) | Event::Response(_) | Event::Observe(_) if instance.is_cut_off => {
                return;
            }
            Event::Timer if instance.wake_at != Some(self.now) => return,
            Event::Timer => {}
            Event::Request(key) => return self.on_request(index, key),
            Event::Response(Key::Partition(number)) => self.on_partition_response(index, number),
            Event::Response(key) => self.on_claim_response(index, key),
            Event::Observe(key) => self.observe(index, key),
            Event::Campaign(number, campaign) => return self.campaign(index, number, campaign),
            Event::Exit(number, campaign) => self.on_exit(index, number, campaign),
            Event::Check => return self.run_checks(index),
            Event::LeaseExpired => self.expire(index),
            Event::Reconnect => self.reconnect(index),
            Event::Restart => self.restart(index),
        }
        self.decide(index);
    }

    fn after(&mut self, delay: u64, index: usize, event: Event) {
        self.schedule.plan(self.now + delay, (index, event));
    }

    /// Schedules an event after a network delay. Messages overtake each other.
    fn send(&mut self, index: usize, event: Event) {
        let delay = self.rng.between(MILLISECOND, self.config.latency);
        self.after(delay, index, event);
    }

    fn log(&mut self, index: usize, line: impl FnOnce() -> String) {
        self.trace.line(self.now, || format!("{} {}", self.instances[index].id, line()));
    }

    fn has(&self, mutant: FamilyMutant) -> bool {
        self.mutant == Some(mutant)
    }
}

/// Runs one seed of the partition series; with `keep_trace`, the trace is kept.
#[must_use]
pub fn run_family(seed: u64, mutant: Option<FamilyMutant>, keep_trace: bool) -> RunOutcome {
    let mut rng = Rng::new(seed);
    let mut world = World {
        now: 0,
        config: Config::draw(&mut rng),
        rng,
        mutant,
        schedule: Schedule::default(),
        elections: BTreeMap::new(),
        instances: Vec::new(),
        campaigns: 0,
        grants: 0,
        rules: Rules::default(),
        faults: FaultCounts::default(),
        trace: Trace::new(keep_trace),
    };
    world.trace.line(0, || format!("{:?}", world.config));
    let result = catch_unwind(AssertUnwindSafe(|| world.run()));
    RunOutcome {
        seed,
        violation: split_result(result, world.now).0,
        hash: world.trace.hash(),
        events: world.trace.events(),
        simulated_ns: world.now,
        grants: world.grants,
        fenced_writes: 0,
        failover_ns: world.rules.longest_vacancy,
        recovery_ns: world.rules.longest_downtime,
        recovery_bound_ns: world.rules.downtime_bound,
        faults: world.faults,
        trace: world.trace.take_lines(),
        mutant: mutant.map(FamilyMutant::as_str),
        store: None,
        has_jobs: false,
        has_partitions: true,
    }
}
