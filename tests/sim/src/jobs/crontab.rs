//! Runs the shipped scheduler and job machine for a whole crontab, on up to three replicas.
//!
//! The rest of the job series covers one job on the real lease protocol. Here the store is a plain
//! table of leases and records, and the faults are those of a deployment: deploys, crashes, edits,
//! outages, missing scripts, slow processors, a slow store, lost writes and clock jumps.

mod lost_writes;
pub(super) mod monitoring;
mod process;
mod rules;
pub(super) mod versions;

use core::time::Duration;
use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, Moment, Token, WallTime,
    backend::StoreError,
    job::{
        Calendar, JobMachine, RunOptions, Schedule,
        scheduler::{Action, CronJob, Effect, JobView, Scheduler},
    },
};
use tenure_world::Rng;

use super::wall_time;
use crate::{JobMutant, Violation, trace::Trace, world::MS};
use lost_writes::Knowledge;
use process::Process;
use rules::Rules;

const SECOND: u64 = 1000 * MS;
const STEP: u64 = 50 * MS;
const TTL: u64 = 2 * SECOND;
const FAULTS_END: u64 = 60 * SECOND;
const MAX_SKEW: u64 = 15 * SECOND;
/// From here on, no earlier fault excuses a missed tick.
const CALM_FROM: u64 = FAULTS_END + MAX_SKEW + 5 * SECOND;
const END: u64 = 200 * SECOND;

#[derive(Default)]
struct Election {
    view: JobView,
    expires_at: u64,
}

#[derive(Default)]
struct Replica {
    /// `None` while the replica is down.
    scheduler: Option<Scheduler>,
    down_until: u64,
    cut_until: u64,
    /// How far its wall clock is ahead.
    skew: u64,
    lacks_scripts: bool,
    /// The responses to reads, each with its arrival.
    responses: Vec<(u64, u64, Result<JobView, StoreError>)>,
    watches: BTreeMap<ElectionName, Token>,
    processes: Vec<Process>,
    knowledge: Knowledge,
}

struct Simulation<'a> {
    rng: Rng,
    trace: &'a mut Trace,
    now: u64,
    jobs: BTreeMap<ElectionName, CronJob>,
    store: BTreeMap<ElectionName, Election>,
    last_token: u64,
    /// More ticks are due than the processors can start, until the end.
    is_overloaded: bool,
    /// The time of a round trip to the store, if it is slow. A read takes 6, and a start 25.
    latency: u64,
    loses_writes: bool,
    /// The state of each election when the replication stopped.
    standby: Option<Vec<JobView>>,
    mutant: Option<JobMutant>,
    rules: Rules,
}

/// Runs one seed.
pub(super) fn run(
    seed: u64,
    mutant: Option<JobMutant>,
    trace: &mut Trace,
) -> Result<(), Violation> {
    let mut rng = Rng::new(seed);
    let is_overloaded = rng.percent(25);
    let latency = if !is_overloaded && rng.percent(25) { 300 * MS } else { 0 };
    let count = if is_overloaded || latency > 0 { 40 } else { rng.pick(&[1, 4, 12]) };
    let jobs = (0..count).map(|index| match random_job(&mut rng, index, is_overloaded) {
        job if latency == 0 => job,
        job => CronJob {
            schedule: every(60),
            max_delay: Duration::from_secs(3600),
            max_attempts: 1,
            needs_candidate: false,
            ..job
        },
    });
    let jobs: BTreeMap<_, _> = jobs.map(|job| (job.name.clone(), job)).collect();
    let mut replicas: Vec<_> = (0..=rng.below(3)).map(|_| Replica::default()).collect();
    let store = jobs.keys().map(|name| (name.clone(), Election::default())).collect();
    let rules = Rules::default();
    let mut world = Simulation {
        rng,
        trace,
        now: 0,
        jobs,
        store,
        last_token: 0,
        is_overloaded,
        latency,
        loses_writes: seed.is_multiple_of(2),
        standby: None,
        mutant,
        rules,
    };
    while world.now < END {
        world.now += STEP;
        world.lose_writes();
        world.expire_leases();
        for (index, replica) in replicas.iter_mut().enumerate() {
            world.inject_fault(index, replica);
            world.step(index, replica)?;
        }
    }
    world.check_ticks()
}

fn every(seconds: u64) -> Schedule {
    Schedule::every(Duration::from_secs(seconds), Calendar::UTC).expect("whole seconds")
}

fn random_job(rng: &mut Rng, index: u32, is_overloaded: bool) -> CronJob {
    let period = match index {
        0 => 60,
        _ if is_overloaded => 2,
        _ => rng.pick(&[20, 30, 60]),
    };
    CronJob {
        name: format!("job{index}").parse().expect("a name"),
        schedule: every(period),
        max_delay: Duration::from_secs(if is_overloaded { 3600 } else { rng.pick(&[5, 3600]) }),
        max_attempts: rng.pick(&[1, 1, 3]),
        backoff: (Duration::from_secs(1), Duration::from_secs(2)),
        needs_candidate: !is_overloaded && rng.percent(15),
        is_unnamed: false,
    }
}

impl Simulation<'_> {
    fn clocks(&self, replica: &Replica) -> (Moment, WallTime) {
        (Moment::from_nanos(self.now), wall_time(self.now + replica.skew))
    }

    fn expire_leases(&mut self) {
        for Election { view, expires_at } in self.store.values_mut() {
            if let Some(token) = view.holder.take_if(|_| *expires_at <= self.now)
                && let Some(job) = &mut view.job
            {
                job.end_tenure(token, None);
            }
        }
    }

    fn inject_fault(&mut self, index: usize, replica: &mut Replica) {
        let faults: &[&str] = match self.now {
            FAULTS_END => &["repair"],
            ..FAULTS_END if self.rng.permille(5) => &["deploy", "outage", "clock jump", "edit"],
            // A tick's attempts must outlast a deploy of all replicas, also after its `--wait`.
            now if now == 130 * SECOND && !self.is_overloaded && self.latency == 0 => &["restart"],
            _ => return,
        };
        let fault = self.rng.pick(faults);
        self.trace.line(self.now, || format!("crontab on r{index}: {fault}"));
        let until = FAULTS_END.min(self.now + self.rng.below(25 * SECOND));
        match fault {
            "outage" => replica.cut_until = until,
            "clock jump" => replica.skew = self.rng.below(MAX_SKEW),
            "repair" => (replica.skew, replica.lacks_scripts) = (0, false),
            "edit" => {
                let wall = self.clocks(replica).1;
                if let Some(scheduler) = &mut replica.scheduler {
                    self.jobs.values().for_each(|job| scheduler.insert(job.clone(), wall));
                }
            }
            _ => {
                let lacks_scripts = fault == "deploy" && self.rng.percent(30);
                *replica = Replica { down_until: until, lacks_scripts, ..Replica::default() };
            }
        }
        if fault != "outage" {
            // An edit discards the pending reads.
            replica.knowledge.in_flight.clear();
            self.rules.on_interruption(index, wall_time(self.now));
        }
    }

    fn step(&mut self, index: usize, replica: &mut Replica) -> Result<(), Violation> {
        let (moment, wall) = self.clocks(replica);
        if self.now < replica.down_until {
            self.rules.on_interruption(index, wall);
            return Ok(());
        }
        let mut scheduler = replica.scheduler.take().unwrap_or_else(|| {
            let mut scheduler = Scheduler::new(self.rng.draw());
            self.jobs.values().for_each(|job| scheduler.insert(job.clone(), wall));
            self.rules.on_interruption(index, wall);
            scheduler
        });
        for (_, id, view) in replica.responses.extract_if(.., |(at, ..)| *at <= self.now) {
            scheduler.on_read(id, view, moment, wall);
            replica.knowledge.exhausted.extend(replica.knowledge.in_flight.remove(&id));
        }
        let is_cut = self.now < replica.cut_until;
        let has_ended = |name: &ElectionName, token: &mut Token| {
            is_cut || self.store[name].view.holder != Some(*token)
        };
        for (name, _) in replica.watches.extract_if(.., has_ended) {
            scheduler.on_change(&name);
        }
        for mut process in core::mem::take(&mut replica.processes) {
            match self.step_process(&mut process, replica, &mut scheduler) {
                Some(has_failed) => scheduler.on_exit(process.id, has_failed, moment),
                None => replica.processes.push(process),
            }
        }
        while let Some(effect) = scheduler.poll(moment, wall) {
            self.trace.line(self.now, || format!("crontab on r{index}: {effect:?}"));
            self.execute(index, replica, &scheduler, effect);
        }
        self.check_cost(replica, scheduler.timeout(moment, wall))?;
        replica.scheduler = Some(scheduler);
        Ok(())
    }

    fn execute(
        &mut self,
        index: usize,
        replica: &mut Replica,
        scheduler: &Scheduler,
        Effect { name, tick, action }: Effect,
    ) {
        match action {
            Action::Read(id) if self.now < replica.cut_until => {
                let error = StoreError::Unavailable { why: "outage".into() };
                replica.responses.push((self.now + self.rng.pick(&[0, TTL]), id, Err(error)));
            }
            Action::Read(id) => {
                let view = self.store[&name].view.clone();
                let tick = (name, tick);
                if self.shows_final_attempt(&view, &tick) {
                    replica.knowledge.in_flight.insert(id, tick);
                }
                replica.responses.push((
                    self.now + 6 * self.latency + self.rng.below(2 * STEP),
                    id,
                    Ok(view),
                ));
            }
            Action::Watch(token) => _ = replica.watches.insert(name, token),
            Action::Start { id, is_catch_up, stays_queued } => {
                let startup =
                    if self.is_overloaded { 600 * MS } else { 50 * MS + 25 * self.latency };
                let ready_at = self.now + self.rng.between(startup, startup + 2 * STEP);
                let spec =
                    process::spec(&self.jobs[&name], tick, is_catch_up, replica.lacks_scripts);
                self.rules.tick(&name, tick).processes += 1;
                let mut options = RunOptions::default();
                if self.mutant != Some(JobMutant::SchedulerForgetsRuns) {
                    options.final_attempt = scheduler.final_attempt(&name);
                }
                let machine = JobMachine::new(spec, None).with_options(options);
                let tick = (name, tick);
                let must_skip = replica.knowledge.exhausted.contains(&tick);
                let mut process = Process::new(id, tick, machine, stays_queued, ready_at);
                process.must_skip = must_skip;
                replica.processes.push(process);
            }
            Action::Cancel(id) => {
                replica.processes.iter_mut().for_each(|it| it.is_cancelled |= it.id == id);
            }
            Action::GiveUp(_) => self.rules.tick(&name, tick).given_up_by.push(index),
            Action::Delay(_) => {}
        }
    }
}
