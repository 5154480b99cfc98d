//! Deploys edits and rollbacks of a crontab, with the shipped rollout, scheduler and job machine.
//!
//! The file has two lines. Every version has the first, and each has its own name for the second. Replicas
//! restart, reload, die, are cut off and have their clocks set back. The store loses its data, and is paused.
//! Some replicas are of 0.1.11, which holds no lease and ignores a removal.

use core::time::Duration;
use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, Leader, Moment, Token, Value, View, WallTime,
    backend::StoreError,
    job::{
        Decision, JobMachine, JobSpec, Now,
        scheduler::{
            Action, Cause, CronJob, Effect, JobView, Progress, Scheduler,
            rollout::{Request, Response, Rollout, Step},
        },
    },
    timing::Ttl,
    work::{Deadline, JobUpdate, RunResult, Work, WorkReport},
};
use tenure_world::Rng;

use super::{
    SECOND, every,
    process::{self, drive},
};
use crate::{JobMutant, Violation, jobs::wall_time, trace::Trace, world::MS};

const STEP: u64 = 100 * MS;
const TTL: u64 = 4 * SECOND;
const PERIOD: u64 = 20 * SECOND;
const RECONCILE_INTERVAL: u64 = 5 * SECOND;
const MAX_SKEW: u64 = 3 * SECOND;
const FAULTS_END: u64 = 200 * SECOND;
const END: u64 = FAULTS_END + 3 * PERIOD;
const VERSIONS: u64 = 3;

/// A line of the file, and one of its ticks.
type Tick = (usize, WallTime);

/// What goes wrong in one seed, beside deploys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Faults {
    /// Nothing, so every tick must run.
    None,
    Hosts,
    LostData,
    OldRelease,
}

struct Replica {
    version: u64,
    /// `None` on a replica of 0.1.11.
    rollout: Option<Rollout>,
    scheduler: Scheduler,
    skew: u64,
    cut_until: u64,
    /// The responses that are on their way, each with its arrival.
    reads: Vec<(u64, u64, Result<JobView, StoreError>)>,
    request: Option<(u64, u64, Request)>,
    processes: Vec<Process>,
}

struct Process {
    id: u64,
    job: CronJob,
    tick: WallTime,
    is_catch_up: bool,
    /// The end of its current phase.
    busy_until: u64,
    /// Set once it is elected: its token, and the records as it has read them.
    tenure: Option<(Token, JobView)>,
}

/// The lease of the version in force.
struct Lease {
    replica: usize,
    value: Value,
    expires_at: u64,
}

struct Simulation<'a> {
    rng: Rng,
    trace: &'a mut Trace,
    mutant: Option<JobMutant>,
    faults: Faults,
    now: u64,
    jobs: BTreeMap<ElectionName, JobView>,
    lease: Option<Lease>,
    last_token: u64,
    /// The jobs that have run each tick.
    runs: BTreeMap<Tick, Vec<ElectionName>>,
    /// Until when the edited line may run twice. The store has lost its records, or a replica of 0.1.11 is up.
    excused_until: WallTime,
    /// While the prefix is paused: the jobs that a crontab had when the pause began.
    paused: Option<Vec<ElectionName>>,
}

fn app() -> ElectionName {
    "shop".parse().expect("a name")
}

fn entries(version: u64) -> [CronJob; 2] {
    ["shop/shared".to_owned(), format!("shop/edited-{version}")].map(|name| CronJob {
        name: name.parse().expect("a name"),
        schedule: every(PERIOD / SECOND),
        max_delay: CronJob::DEFAULT_MAX_DELAY,
        max_attempts: 1,
        backoff: (Duration::ZERO, Duration::ZERO),
        needs_candidate: false,
        is_unnamed: true,
    })
}

/// Runs one seed.
pub(in crate::jobs) fn run(
    seed: u64,
    mutant: Option<JobMutant>,
    trace: &mut Trace,
) -> Result<(), Violation> {
    let mut rng = Rng::new(seed);
    let faults = rng.pick(&[Faults::None, Faults::Hosts, Faults::LostData, Faults::OldRelease]);
    let mut world = Simulation {
        rng,
        trace,
        mutant,
        faults,
        now: 0,
        jobs: BTreeMap::new(),
        lease: None,
        last_token: 0,
        runs: BTreeMap::new(),
        excused_until: WallTime::default(),
        paused: None,
    };
    let count = world.rng.between(1, 4);
    let mut replicas: Vec<_> =
        (0..count).map(|_| world.start(0, faults == Faults::OldRelease)).collect();
    while world.now < END {
        world.now += STEP;
        world.lease.take_if(|lease| lease.expires_at <= world.now);
        world.inject_store_fault();
        for (index, replica) in replicas.iter_mut().enumerate() {
            world.inject_fault(index, replica);
            world.step(index, replica)?;
        }
    }
    world.check_ticks()
}

impl Simulation<'_> {
    fn clocks(&self, replica: &Replica) -> (Moment, WallTime) {
        (Moment::from_nanos(self.now), wall_time(self.now + replica.skew))
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        self.trace.line(self.now, || format!("versions: {}", line()));
    }

    fn violation(&self, invariant: &'static str, message: String) -> Result<(), Violation> {
        Err(Violation { invariant, at_ns: self.now, message })
    }

    fn start(&mut self, version: u64, is_old_release: bool) -> Replica {
        let mut replica = Replica {
            version,
            rollout: (!is_old_release).then(|| Rollout::new(app(), true)),
            scheduler: Scheduler::new(self.rng.draw()),
            skew: if self.faults == Faults::None { 0 } else { self.rng.below(MAX_SKEW) },
            cut_until: 0,
            reads: Vec::new(),
            request: None,
            processes: Vec::new(),
        };
        self.load(&mut replica, version);
        replica
    }

    fn load(&self, replica: &mut Replica, version: u64) {
        let (moment, wall) = self.clocks(replica);
        if version != replica.version {
            replica.scheduler.remove(&entries(replica.version)[1].name);
        }
        replica.version = version;
        let entries = entries(version).map(|job| (job, Deadline::Unchanged));
        match &mut replica.rollout {
            Some(rollout) => rollout.load(&entries, moment, wall),
            None => entries.into_iter().for_each(|(job, _)| replica.scheduler.insert(job, wall)),
        }
    }

    fn inject_store_fault(&mut self) {
        if self.now == FAULTS_END {
            self.paused = None;
        } else if self.now < FAULTS_END && self.rng.permille(2) {
            match self.faults {
                Faults::LostData => {
                    self.log(|| "the store loses its data".into());
                    (self.jobs, self.lease) = (BTreeMap::new(), None);
                    self.excused_until = wall_time(self.now + PERIOD + MAX_SKEW);
                }
                // Only a pause that begins while no version leads is certain to come before a takeover.
                Faults::Hosts if self.paused.take().is_none() && self.lease.is_none() => {
                    self.log(|| "the prefix is paused".into());
                    self.paused = Some(self.jobs.keys().cloned().collect());
                }
                _ => {}
            }
        }
    }

    fn inject_fault(&mut self, index: usize, replica: &mut Replica) {
        let faults: &[&str] = match self.now {
            FAULTS_END => &["restart"],
            // The first tick gives the first version a past.
            now if !(PERIOD + SECOND..FAULTS_END).contains(&now) || !self.rng.permille(3) => return,
            _ if self.faults == Faults::None => &["restart", "reload"],
            _ => &["restart", "reload", "crash", "outage", "clock jump"],
        };
        let fault = self.rng.pick(faults);
        let version = if self.now == FAULTS_END { 0 } else { self.rng.below(VERSIONS) };
        self.log(|| format!("r{index}: {fault}, version {version}"));
        match fault {
            "reload" => self.load(replica, version),
            "outage" => replica.cut_until = self.now + self.rng.below(PERIOD),
            "clock jump" => replica.skew = self.rng.below(MAX_SKEW),
            _ => {
                self.lease.take_if(|lease| lease.replica == index && fault == "restart");
                self.lease
                    .iter_mut()
                    .filter(|it| it.replica == index)
                    .for_each(|it| it.replica = usize::MAX);
                for process in replica.processes.iter().filter(|it| it.tenure.is_some()) {
                    self.jobs.entry(process.job.name.clone()).or_default().holder = None;
                }
                *replica = self.start(version, false);
            }
        }
    }

    fn step(&mut self, index: usize, replica: &mut Replica) -> Result<(), Violation> {
        let (moment, wall) = self.clocks(replica);
        if replica.rollout.is_none() {
            self.excused_until = self.excused_until.max(wall_time(self.now + MAX_SKEW));
        }
        self.step_rollout(index, replica);
        for (_, id, view) in replica.reads.extract_if(.., |(at, ..)| *at <= self.now) {
            replica.scheduler.on_read(id, view, moment, wall);
        }
        for mut process in core::mem::take(&mut replica.processes) {
            if self.step_process(&mut process, replica)? {
                replica.scheduler.on_exit(process.id, false, moment);
            } else {
                replica.processes.push(process);
            }
        }
        while let Some(Effect { name, tick, action }) = replica.scheduler.poll(moment, wall) {
            let delay = self.now + self.rng.below(4 * STEP);
            match action {
                Action::Read(id) if self.now < replica.cut_until => {
                    replica.reads.push((delay, id, Err(outage())));
                }
                Action::Read(id) => {
                    let view = self.jobs.get(&name).cloned().unwrap_or_default();
                    let ignores_removal = self.ignores_removal(replica);
                    let job = view.job.filter(|job| !ignores_removal || job.removed_at().is_none());
                    replica.reads.push((delay, id, Ok(JobView { job, ..view })));
                }
                Action::Start { id, is_catch_up, .. } => {
                    let job = entries(replica.version).into_iter().find(|job| job.name == name);
                    replica.processes.extend(job.map(|job| Process {
                        id,
                        job,
                        tick,
                        is_catch_up,
                        busy_until: delay,
                        tenure: None,
                    }));
                }
                Action::Cancel(id) => {
                    let is_cancelled = |it: &mut Process| it.id == id && it.tenure.is_none();
                    if replica.processes.extract_if(.., is_cancelled).count() > 0 {
                        replica.scheduler.on_exit(id, false, moment);
                    }
                }
                Action::GiveUp(Cause::OtherVersion) => {
                    replica.rollout.iter_mut().for_each(|rollout| rollout.on_removed(moment));
                }
                Action::Watch(_) | Action::Delay(_) | Action::GiveUp(_) => {}
            }
        }
        // Stands in for the watches.
        entries(replica.version).iter().for_each(|job| replica.scheduler.on_change(&job.name));
        Ok(())
    }

    fn ignores_removal(&self, replica: &Replica) -> bool {
        replica.rollout.is_none() || self.mutant == Some(JobMutant::RemovedEntryRuns)
    }

    fn step_rollout(&mut self, index: usize, replica: &mut Replica) {
        let (moment, wall) = self.clocks(replica);
        let is_cut = self.now < replica.cut_until;
        let Some(rollout) = &mut replica.rollout else { return };
        if !is_cut {
            self.contend(index, rollout.claim(moment));
        }
        // An observer behind a pooler is late.
        if is_cut || self.rng.percent(30) {
            rollout.observe(if is_cut { View::Unknown } else { self.view() }, moment);
        }
        if let Some((_, id, request)) = replica.request.take_if(|(at, ..)| *at <= self.now) {
            let response = if is_cut { Err(outage()) } else { Ok(self.execute(request)) };
            rollout.on_response(id, response, moment, wall);
        }
        while let Some(step) = rollout.poll(moment) {
            self.log(|| format!("r{index}: {step:?}"));
            match step {
                Step::Send(id, request) => {
                    replica.request = Some((self.now + self.rng.below(2 * STEP), id, request));
                }
                Step::Open(job, past) => replica.scheduler.insert_after(job, past, wall),
                Step::Close(name) => replica.scheduler.remove(&name),
                Step::TookOver => self.retire_others(replica.version, wall),
                Step::Retired(_) | Step::Waiting(_) => {}
            }
        }
        if !is_cut && rollout.may_declare() && self.now.is_multiple_of(RECONCILE_INTERVAL) {
            self.declare_again(replica.version, wall);
        }
    }

    /// This and [`Self::declare_again`] stand in for the reconciler.
    fn retire_others(&mut self, version: u64, wall: WallTime) {
        let own = entries(version).map(|entry| entry.name);
        for (name, view) in self.jobs.clone() {
            let is_missing =
                !own.contains(&name) && view.job.as_ref().is_some_and(|job| job.belongs_to(&app()));
            if is_missing && let Some((Some(update), _)) = view.reconcile_missing(true, wall) {
                self.update(name, update);
            }
        }
    }

    fn declare_again(&mut self, version: u64, wall: WallTime) {
        for entry in entries(version) {
            let update = match self.jobs.get(&entry.name).filter(|view| view.job.is_some()) {
                Some(view) => view.reconcile(&entry, Some(&app()), false, wall),
                None => entry.declaration(Some(&app()), Deadline::Unchanged, wall),
            };
            if let Some(update) = update {
                self.update(entry.name, update);
            }
        }
    }

    fn contend(&mut self, replica: usize, claim: Option<&Value>) {
        let is_own = |lease: &Lease| lease.replica == replica;
        self.lease.take_if(|lease| is_own(lease) && Some(&lease.value) != claim);
        let may_lead = self.lease.as_ref().map_or(self.paused.is_none(), is_own);
        if let Some(value) = claim.filter(|_| may_lead) {
            self.lease = Some(Lease { replica, value: value.clone(), expires_at: self.now + TTL });
        }
    }

    fn view(&self) -> View {
        self.lease.as_ref().map_or(View::Vacant, |lease| {
            View::Led(Leader {
                id: "scheduler".parse().expect("an id"),
                value: lease.value.clone(),
                token: Token::default(),
                since: WallTime::default(),
                ttl: Ttl::DEFAULT,
            })
        })
    }

    fn execute(&mut self, request: Request) -> Response {
        match request {
            Request::List => {
                let jobs = self.jobs.iter();
                let jobs = jobs.filter_map(|(name, view)| Some((name.clone(), view.job.clone()?)));
                Response::Jobs(jobs.collect())
            }
            Request::Read(_) if self.mutant == Some(JobMutant::TakeoverRetiresNothing) => {
                Response::View(Box::default())
            }
            Request::Read(name) => {
                Response::View(self.jobs.get(&name).cloned().unwrap_or_default().into())
            }
            Request::Update(name, update) => {
                self.update(name, update);
                Response::Updated
            }
        }
    }

    fn update(&mut self, name: ElectionName, update: JobUpdate) {
        let view = self.jobs.entry(name).or_default();
        let mut work = Work::default();
        work.job = view.job.take();
        work.apply(WorkReport::Update(update), 8);
        view.job = work.job;
    }

    /// Returns whether the process has exited. It decides from the records as they were at its election, and
    /// writes some steps later.
    fn step_process(
        &mut self,
        process: &mut Process,
        replica: &mut Replica,
    ) -> Result<bool, Violation> {
        let (moment, wall) = self.clocks(replica);
        let (name, now) = (&process.job.name, Now { moment, wall, is_leader: true });
        if self.now < process.busy_until
            || (self.now < replica.cut_until && process.tenure.is_none())
        {
            return Ok(false);
        }
        let ignores_removal = self.ignores_removal(replica);
        let view = self.jobs.entry(name.clone()).or_default();
        let Some((token, mut as_read)) = process.tenure.take() else {
            let is_paused = self.paused.as_ref().is_some_and(|paused| paused.contains(name));
            if view.holder.is_some() || is_paused {
                return Ok(true);
            }
            self.last_token += 1;
            process.tenure = Some((*view.holder.insert(Token::new(self.last_token)), view.clone()));
            process.busy_until = self.now + self.rng.below(15 * STEP);
            return Ok(false);
        };
        if view.holder != Some(token) {
            return Ok(true);
        }
        let crontab = if replica.rollout.is_some() { "shop" } else { "shop/cron-1" }.parse().ok();
        let decide = |view: &mut JobView, obeys_removal| {
            let spec = process::spec(&process.job, process.tick, process.is_catch_up, false);
            let slot =
                spec.slot.map(|it| it.with_crontab(crontab.clone()).unless_removed(obeys_removal));
            let mut machine = JobMachine::new(JobSpec { slot, ..spec }, None);
            machine.on_elected(token, Duration::from_nanos(TTL));
            matches!(drive(&mut machine, name, view, now), Decision::Start(_)).then_some(machine)
        };
        // A removal after the read comes too late to stop it.
        let is_removed = view.job.as_ref().is_some_and(|job| job.removed_at().is_some());
        let machine = decide(&mut as_read, !ignores_removal)
            .and_then(|_| decide(view, !ignores_removal && !is_removed));
        let has_run = machine.is_some();
        if let Some(mut machine) = machine {
            drive(&mut machine.finish(RunResult::Succeeded.into(), wall), name, view, now);
        }
        view.holder = None;
        replica.scheduler.on_progress(process.id, Progress::Settled);
        if has_run {
            self.on_run(name, process.tick)?;
        }
        Ok(true)
    }

    fn on_run(&mut self, name: &ElectionName, tick: WallTime) -> Result<(), Violation> {
        self.log(|| format!("{name} runs {tick:?}"));
        let is_edited = name.as_str() != "shop/shared";
        let is_excused =
            tick <= self.excused_until && (is_edited || self.faults == Faults::LostData);
        let runs = self.runs.entry((is_edited.into(), tick)).or_default();
        runs.push(name.clone());
        if runs.len() > 1 && !is_excused {
            let message = format!("{runs:?} have run {tick:?}");
            return self.violation("tick_runs_once", message);
        }
        Ok(())
    }

    /// Without faults every tick runs, whatever is deployed. Otherwise those after the last deploy do, and only
    /// the last version has them.
    fn check_ticks(&self) -> Result<(), Violation> {
        let first = if self.faults == Faults::None { 0 } else { FAULTS_END + PERIOD / 2 };
        let schedule = every(PERIOD / SECOND);
        let ticks = core::iter::successors(Some(schedule.next(wall_time(first))), |at| {
            Some(schedule.next(*at))
        });
        for at in ticks.take_while(|at| *at < wall_time(END - PERIOD / 2)) {
            for (line, job) in entries(0).iter().enumerate() {
                let runs = self.runs.get(&(line, at)).map_or(&[][..], Vec::as_slice);
                let is_last_version = at > wall_time(FAULTS_END + PERIOD / 2);
                if runs.is_empty() || (is_last_version && runs != [job.name.clone()]) {
                    return self
                        .violation("due_slot_runs", format!("line {line} at {at:?}: {runs:?}"));
                }
            }
        }
        Ok(())
    }
}

fn outage() -> StoreError {
    StoreError::Unavailable { why: "outage".into() }
}
