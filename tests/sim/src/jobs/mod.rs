//! Runs the shipped job machine under the real contender, on the quorum and on the modelled stores.
//!
//! Both worlds implement [`JobWorld`], and keep their own faults and invariants. `workload` starts
//! commands on their hosts, `driver` executes them, and [`JobRules`] judges what happened.

mod crontab;
mod driver;
mod mutant;
mod people;
mod port;
mod workload;

use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tenure_core::timing::Ttl;
use tenure_world::Rng;

use crate::{
    RunOutcome, Store, Violation,
    invariants::JobRules,
    run::split_result,
    stores,
    world::{self, MS},
};
use driver::Instance;
pub use mutant::JobMutant;
pub(crate) use port::{HostFault, HostState, JobEvent, JobWorld, Operation, Records, Reply};
pub(crate) use workload::{Cadence, JobConfig, Purpose, wall_time};

/// Separates this RNG stream from the others of the same seed.
const RNG_STREAM: u64 = 0x6a6f_6273_0000_0000;
/// Number of slots during which faults occur.
const FAULTY_SLOTS: u64 = 5;

/// A host, which runs one command at a time.
struct Host {
    generation: u32,
    /// How far its wall clock is ahead, in nanoseconds.
    skew: u64,
    wakes_at: u64,
    /// A fault that is due at this true time.
    aimed_fault: Option<(u64, HostFault)>,
    instance: Option<Instance>,
}

/// One job, with its hosts and the people who operate it.
struct Simulation {
    world: Box<dyn JobWorld>,
    rng: Rng,
    config: JobConfig,
    mutant: Option<JobMutant>,
    hosts: Vec<Host>,
    rules: JobRules,
    faults_stopped: bool,
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Runs one seed of the job series: an even one on the quorum, an odd one on a modelled store.
/// Each then checks the verdicts on two crontabs, every third one deploys versions of a crontab, and every
/// ninth one runs a whole scheduler.
#[must_use]
pub fn run_jobs(seed: u64, mutant: Option<JobMutant>, keep_trace: bool) -> RunOutcome {
    let mut simulation = Simulation::new(seed, mutant, keep_trace);
    let start = simulation.world.now();
    let result = catch_unwind(AssertUnwindSafe(|| {
        let recovery = simulation.run()?;
        crontab::monitoring::run(seed, mutant, simulation.world.trace())?;
        if mutant.map_or(seed.is_multiple_of(9), |it| it == JobMutant::SchedulerForgetsRuns) {
            crontab::run(seed, mutant, simulation.world.trace())?;
        }
        let is_about_versions =
            |it| [JobMutant::TakeoverRetiresNothing, JobMutant::RemovedEntryRuns].contains(&it);
        if mutant.map_or(seed.is_multiple_of(3), is_about_versions) {
            crontab::versions::run(seed, mutant, simulation.world.trace())?;
        }
        Ok(recovery)
    }));
    let Simulation { mut world, config, .. } = simulation;
    let (violation, recovery) = split_result(result, world.now());
    RunOutcome {
        seed,
        violation,
        hash: world.trace().hash(),
        events: world.trace().events(),
        simulated_ns: world.now() - start,
        faults: world.fault_counts().clone(),
        grants: world.invariants().tokens.grants(),
        fenced_writes: world.invariants().fence.rejected_writes,
        // A job's election is normally vacant.
        failover_ns: 0,
        recovery_ns: recovery.unwrap_or(0),
        recovery_bound_ns: config.recovery_bound(),
        trace: world.trace().take_lines(),
        mutant: mutant.map(JobMutant::as_str),
        store: None,
        has_jobs: true,
        has_partitions: false,
    }
}

impl Simulation {
    fn new(seed: u64, mutant: Option<JobMutant>, keep_trace: bool) -> Self {
        let mut rng = Rng::new(seed ^ RNG_STREAM);
        let ttl = Ttl::try_from(rng.pick(&[1000, 3000, 15_000])).expect("a ttl in range");
        // The last store has no weakness of its own, and only adds an operator.
        let store = (seed % 2 == 1).then(|| rng.pick(&Store::ALL[..Store::ALL.len() - 2]));
        let mut world: Box<dyn JobWorld> = match store {
            Some(store) => Box::new(stores::World::for_jobs(store, rng.draw(), ttl, keep_trace)),
            None => Box::new(world::World::for_jobs(rng.draw(), ttl, keep_trace)),
        };
        let config = JobConfig::random(&mut rng, seed, store, nanos(ttl.get()));
        let now = world.now();
        world.trace().line(now, || format!("{config:?}"));
        let new_host = |_| Host {
            generation: 0,
            skew: rng.below(workload::MAX_SKEW),
            wakes_at: now,
            aimed_fault: None,
            instance: None,
        };
        let hosts = (0..world.host_count()).map(new_host).collect();
        let rules = JobRules::new(config.clone());
        Self { world, rng, config, mutant, hosts, rules, faults_stopped: false }
    }

    /// Injects faults for a while. Every command must then end, and a new slot must succeed.
    /// Returns how long that took.
    fn run(&mut self) -> Result<u64, Violation> {
        self.run_until(FAULTY_SLOTS * self.config.period)?;
        self.faults_stopped = true;
        self.world.end_faults();
        let start = self.world.now();
        while !self.is_finished() || self.hosts.iter().any(|host| host.instance.is_some()) {
            let now = self.world.now();
            if now > start + self.config.recovery_bound() {
                let states = self.hosts.iter().map(|host| Some(&host.instance.as_ref()?.state));
                let message = format!("the job has not recovered: {:?}", Vec::from_iter(states));
                return Err(Violation { invariant: "liveness", at_ns: now, message });
            }
            self.world.repair();
            self.run_until(now + 500 * MS)?;
        }
        Ok(self.world.now() - start)
    }

    fn is_finished(&self) -> bool {
        self.rules.has_success_after(FAULTY_SLOTS)
    }

    fn run_until(&mut self, end: u64) -> Result<(), Violation> {
        while self.world.now() < end {
            let faults = self.hosts.iter().filter_map(|host| Some(host.aimed_fault?.0));
            let next =
                self.hosts.iter().map(|host| host.wakes_at).chain(faults).fold(end, u64::min);
            self.world.advance(next)?;
            self.rules.set_time(self.world.now());
            while let Some(event) = self.world.next_event() {
                match event {
                    JobEvent::Stored(records) => self.rules.on_stored(*records),
                    JobEvent::DataLost { since } => self.rules.on_data_lost(since),
                    JobEvent::Notice(host, notice) => {
                        self.with_instance(host, |this, instance| {
                            this.on_notice(instance, &notice);
                        });
                    }
                    JobEvent::Reply(host, number, reply) => {
                        self.with_instance(host, |this, instance| {
                            if instance.awaits(number) {
                                this.on_reply(instance, reply);
                            }
                        });
                    }
                }
            }
            (0..self.hosts.len()).for_each(|host| self.fire_timers(host));
            self.rules.first_violation().map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    fn fire_timers(&mut self, host: usize) {
        let now = self.world.now();
        if let Some((_, fault)) = self.hosts[host].aimed_fault.take_if(|(at, _)| *at <= now) {
            self.world.inject(host, fault);
        }
        if self.hosts[host].wakes_at > now {
            return;
        }
        self.hosts[host].wakes_at = now + self.config.ttl / 10;
        let state = self.reap(host);
        if state.is_up && !state.is_paused {
            if self.hosts[host].instance.is_none() {
                self.hosts[host].instance = self.launch(host);
            }
            self.with_instance(host, Self::on_timer);
        }
    }

    /// Drops the command of a process that has died.
    fn reap(&mut self, index: usize) -> HostState {
        let state = self.world.host_state(index);
        let host = &mut self.hosts[index];
        if !state.is_up || host.generation != state.generation {
            host.generation = state.generation;
            if let Some(instance) = host.instance.take() {
                self.rules.on_released(instance.token);
            }
        }
        state
    }

    fn with_instance(&mut self, host: usize, action: impl FnOnce(&mut Self, &mut Instance)) {
        self.reap(host);
        let Some(mut instance) = self.hosts[host].instance.take() else { return };
        action(self, &mut instance);
        if instance.has_exited() {
            self.hosts[host].wakes_at = self.world.now() + self.rng.below(self.config.max_idle);
        } else {
            self.hosts[host].instance = Some(instance);
        }
    }

    fn log(&mut self, host: usize, line: impl FnOnce() -> String) {
        let now = self.world.now();
        self.world.trace().mix(&[7, now, host as u64]);
        self.world.trace().line(now, || format!("job on p{host}: {}", line()));
    }
}
