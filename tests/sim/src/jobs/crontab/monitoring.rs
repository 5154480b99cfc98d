//! Compares the verdict on each job with the truth, while entries are removed and restored, timers
//! take jobs over, people acknowledge failures, and hosts are killed or cut off.
//!
//! There are two files, whose names begin alike. Each step is a minute, in which every job has one tick.

use core::time::Duration;

use tenure_core::{
    ElectionName, Moment, Token, WallTime,
    job::{
        Decision, JobMachine, JobSpec, LostRun, Now, RunOptions, SlotRequest,
        scheduler::{CronJob, JobView},
    },
    work::{Deadline, JobState, JobUpdate, RunResult, Work, WorkReport},
};
use tenure_world::Rng;

use super::{SECOND, every, process::drive, random_job};
use crate::{JobMutant, Violation, jobs::wall_time, trace::Trace};

const MINUTE: Duration = Duration::from_secs(60);
const STEPS: u64 = 20;
/// The longest deadline here, in steps: a tick, and then a minute.
const MAX_SILENCE: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Starter {
    Tick,
    /// `tenure cron --run`.
    Person,
    /// `tenure run`, with `--once-per`.
    SlotTimer,
    /// `tenure run`, without a slot.
    Timer(Deadline),
}

/// What has really happened to a job.
#[derive(Debug, Default)]
struct Truth {
    is_in_file: bool,
    was_run_elsewhere: bool,
    /// A timer has run it since its last tick, so its alarm may stay even after `--run`.
    is_in_doubt: bool,
    /// Its last run has failed, and nobody has acknowledged that.
    has_failed: bool,
    /// The last step that may have moved its deadline.
    active_at: Option<u64>,
    /// A run whose host was killed, until a survivor reports it.
    unreported: Option<Token>,
}

struct Entry {
    job: CronJob,
    file: usize,
    view: JobView,
    truth: Truth,
}

struct File {
    id: ElectionName,
    has_scheduler: bool,
}

struct Simulation<'a> {
    rng: Rng,
    trace: &'a mut Trace,
    mutant: Option<JobMutant>,
    step: u64,
    last_token: u64,
}

/// Runs one seed.
pub(in crate::jobs) fn run(
    seed: u64,
    mutant: Option<JobMutant>,
    trace: &mut Trace,
) -> Result<(), Violation> {
    let mut world = Simulation { rng: Rng::new(seed), trace, mutant, step: 0, last_token: 0 };
    let other = if mutant == Some(JobMutant::FilesShareJobs) { "shop" } else { "shop/mail" };
    let mut files =
        ["shop", other].map(|id| File { id: id.parse().expect("a name"), has_scheduler: false });
    let mut entries = [0, 1, 2].map(|index| Entry {
        job: CronJob { schedule: every(60), ..random_job(&mut world.rng, index, false) },
        file: usize::from(index == 0),
        view: JobView::default(),
        truth: Truth::default(),
    });
    for step in 0..STEPS {
        world.step = step;
        for entry in &mut entries {
            world.use_job(entry, &files[entry.file])?;
        }
        for (index, file) in files.iter_mut().enumerate() {
            world.operate(index, file, &mut entries);
        }
        for entry in &entries {
            world.check(entry, &files[entry.file])?;
        }
    }
    Ok(())
}

impl Entry {
    fn update(&mut self, update: Option<JobUpdate>) {
        let Some(update) = update else { return };
        let mut work = Work::default();
        work.job = self.view.job.take();
        work.apply(WorkReport::Update(update), 8);
        self.view.job = work.job;
    }
}

impl Simulation<'_> {
    fn wall(&self, second: u64) -> WallTime {
        wall_time((60 * self.step + second) * SECOND)
    }

    fn now(&self) -> Now {
        Now { moment: Moment::default(), wall: self.wall(10), is_leader: true }
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        self.trace.line(60 * self.step * SECOND, || format!("monitoring: {}", line()));
    }

    fn require(
        &self,
        holds: bool,
        invariant: &'static str,
        entry: &Entry,
    ) -> Result<(), Violation> {
        if holds {
            return Ok(());
        }
        let message =
            format!("{} is {:?}, but has {:?}", entry.job.name, entry.truth, entry.view.job);
        Err(Violation { invariant, at_ns: 60 * self.step * SECOND, message })
    }

    /// Deploys or stops a crontab, and does what its reconciler does.
    fn operate(&mut self, index: usize, file: &mut File, entries: &mut [Entry]) {
        let (now, is_loading) = (self.wall(30), self.rng.percent(25));
        if is_loading {
            for entry in entries.iter_mut().filter(|it| it.file == index) {
                entry.truth.is_in_file = self.rng.percent(65);
                entry.truth.active_at =
                    entry.truth.active_at.max(entry.truth.is_in_file.then_some(self.step));
                self.log(|| {
                    format!("{} is in its file: {}", entry.job.name, entry.truth.is_in_file)
                });
            }
            file.has_scheduler = true;
        }
        if !file.has_scheduler {
            return;
        }
        for entry in entries {
            let is_present = entry.file == index && entry.truth.is_in_file;
            let update = match &entry.view.job {
                None if !is_present || self.mutant == Some(JobMutant::NewJobUndeclared) => None,
                None => entry.job.declaration(Some(&file.id), Deadline::Unchanged, now),
                Some(_) if is_present => {
                    entry.view.reconcile(&entry.job, Some(&file.id), is_loading, now)
                }
                Some(job) => {
                    let may_retire = match self.mutant {
                        Some(JobMutant::MovedJobRetired) => job.crontab() == Some(&file.id),
                        _ => job.belongs_to(&file.id),
                    };
                    entry
                        .view
                        .reconcile_missing(is_loading, now)
                        .filter(|_| may_retire)
                        .and_then(|(update, _)| update)
                }
            };
            entry.update(update);
        }
        if self.rng.percent(15) {
            self.log(|| format!("{} stops", file.id));
            file.has_scheduler = false;
        }
    }

    fn use_job(&mut self, entry: &mut Entry, file: &File) -> Result<(), Violation> {
        let is_scheduled = entry.truth.is_in_file && file.has_scheduler;
        if self.rng.percent(8) {
            self.run_job(entry, file, Starter::SlotTimer)?;
        } else if is_scheduled {
            self.run_job(entry, file, Starter::Tick)?;
        }
        match (self.rng.below(15), &entry.view.job) {
            (0, _) if is_scheduled => self.run_job(entry, file, Starter::Person)?,
            (1, _) => self.run_job(entry, file, Starter::Timer(Deadline::Every(MINUTE)))?,
            (2, Some(_)) => self.run_job(entry, file, Starter::Timer(Deadline::Unchanged))?,
            (3 | 4, Some(job)) => {
                self.log(|| format!("{} is acknowledged", entry.job.name));
                let mut update = job.acknowledgement(self.wall(20));
                if let (
                    Some(JobMutant::AcknowledgementLasts),
                    JobUpdate::Acknowledge { token, .. },
                ) = (self.mutant, &mut update)
                {
                    *token = Token::new(u64::MAX);
                }
                entry.update(Some(update));
                (entry.truth.has_failed, entry.truth.unreported, entry.truth.active_at) =
                    (false, None, Some(self.step));
            }
            _ => {}
        }
        Ok(())
    }

    fn elect(
        &mut self,
        entry: &mut Entry,
        file: &File,
        starter: Starter,
    ) -> (JobMachine, Decision) {
        let (mut spec, mut options) = (JobSpec::default(), RunOptions::default());
        let tick = SlotRequest::tick(entry.job.schedule.clone(), self.wall(0));
        options.has_failure_hook = true;
        match starter {
            Starter::Tick => spec.slot = Some(tick.with_crontab(Some(file.id.clone()))),
            Starter::SlotTimer => spec.slot = Some(tick),
            Starter::Person => options.schedule = Some(entry.job.schedule.clone()),
            Starter::Timer(deadline) => spec.deadline = deadline,
        }
        let (mut machine, mut now) =
            (JobMachine::new(spec, None).with_options(options), self.now());
        loop {
            self.last_token += 1;
            machine.on_elected(*entry.view.holder.insert(Token::new(self.last_token)), MINUTE);
            match drive(&mut machine, &entry.job.name, &mut entry.view, now) {
                Decision::Wait(_) => now.moment = now.moment + machine.wait_time(now.moment),
                decision => return (machine, decision),
            }
        }
    }

    fn run_job(
        &mut self,
        entry: &mut Entry,
        file: &File,
        starter: Starter,
    ) -> Result<(), Violation> {
        let (mut machine, decision) = self.elect(entry, file, starter);
        self.require(matches!(decision, Decision::Start(_)), "due_slot_runs", entry)?;
        let token = Token::new(self.last_token);
        let has_slot = matches!(starter, Starter::Tick | Starter::SlotTimer);
        if has_slot {
            self.check_hook(entry, machine.lost_run())?;
        } else if starter == Starter::Timer(Deadline::Every(MINUTE)) {
            // The record no longer says whether that run was to be retried.
            entry.truth.unreported = None;
        }
        // A killed host has no result.
        let result = self.rng.pick(&[
            RunResult::Succeeded,
            RunResult::Succeeded,
            RunResult::Failed(None),
            RunResult::Lost,
        ]);
        let result = self.rng.percent(85).then_some(result);
        let is_leader = result.is_some_and(|it| it != RunResult::Lost) && self.rng.percent(80);
        self.log(|| {
            format!(
                "{starter:?} runs {} with token {token}: {result:?}, keeps its lease: {is_leader}",
                entry.job.name
            )
        });
        if !is_leader && (result.is_some() || self.mutant != Some(JobMutant::KilledRunContinues)) {
            entry.view.job.as_mut().expect("the start is recorded").end_tenure(token, None);
        }
        let survivors = if has_slot && !is_leader { self.rng.below(3) } else { 0 };
        let found: Vec<_> =
            (0..survivors).map(|_| self.elect(entry, file, starter).0.lost_run()).collect();
        if let Some(result) = result {
            let now = Now { is_leader, ..self.now() };
            drive(
                &mut machine.finish(result.into(), now.wall),
                &entry.job.name,
                &mut entry.view,
                now,
            );
        } else if has_slot {
            entry.truth.unreported = Some(token);
        }
        entry.view.holder = None;
        entry.truth.has_failed = result != Some(RunResult::Succeeded);
        entry.truth.active_at = Some(self.step);
        entry.truth.was_run_elsewhere = !matches!(starter, Starter::Tick | Starter::Person);
        entry.truth.is_in_doubt = entry.truth.was_run_elsewhere
            || (entry.truth.is_in_doubt && starter == Starter::Person);
        found.into_iter().try_for_each(|lost| self.check_hook(entry, lost))
    }

    /// The first survivor reports a killed host's run. Every other host reports for itself.
    fn check_hook(&self, entry: &mut Entry, lost: Option<LostRun>) -> Result<(), Violation> {
        let reported = lost.filter(|lost| match self.mutant {
            Some(JobMutant::KilledRunUnreported) => false,
            Some(JobMutant::HookBeforeLateResult) => true,
            _ => !entry.view.job.as_ref().is_some_and(|job| lost.is_settled_by(job)),
        });
        self.require(
            reported.map(|lost| lost.run.token) == entry.truth.unreported,
            "hook_once",
            entry,
        )?;
        entry.truth.unreported = None;
        Ok(())
    }

    fn check(&self, entry: &Entry, file: &File) -> Result<(), Violation> {
        let Entry { truth, view, .. } = entry;
        let Some(active_at) = truth.active_at else { return Ok(()) };
        let state = view.job.as_ref().map(|job| job.state(self.wall(40)));
        let is_retired = !truth.is_in_file && !truth.was_run_elsewhere;
        match state {
            Some(JobState::Removed) => self.require(is_retired, "removal_hides_nothing", entry),
            _ if is_retired && !truth.is_in_doubt && file.has_scheduler && state.is_some() => {
                self.require(false, "no_false_alarm", entry)
            }
            Some(JobState::Failed) => self.require(truth.has_failed, "no_false_alarm", entry),
            _ if truth.has_failed => self.require(false, "failure_reported", entry),
            _ => self.require(
                state == Some(JobState::Overdue) || self.step < active_at + MAX_SILENCE,
                "overdue_reported",
                entry,
            ),
        }
    }
}
