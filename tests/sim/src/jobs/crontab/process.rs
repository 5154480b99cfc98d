//! The process of one start, around the real [`JobMachine`]. It leaves every retry to the scheduler.

use core::time::Duration;

use tenure_core::{
    ElectionName, Token, Value, WallTime,
    backend::Slot,
    job::{
        Decision, JobMachine, JobSpec, Machine, Now, Request, Response, RunEnd, SlotRequest, Step,
        scheduler::{CronJob, JobView, Progress, Scheduler},
    },
    work::{ExitStatus, RunResult, Work},
};

use super::{Replica, SECOND, Simulation, TTL};

pub(super) struct Process {
    pub(super) id: u64,
    name: ElectionName,
    tick: WallTime,
    machine: JobMachine,
    stays_queued: bool,
    pub(super) is_cancelled: bool,
    pub(super) is_decided: bool,
    /// Its scheduler had seen the tick's last attempt.
    pub(super) must_skip: bool,
    /// The end of its startup, and then of its work.
    pub(super) busy_until: u64,
    token: Option<Token>,
}

pub(super) fn spec(
    job: &CronJob,
    tick: WallTime,
    is_catch_up: bool,
    lacks_script: bool,
) -> JobSpec {
    JobSpec {
        slot: Some(
            SlotRequest::tick(job.schedule.clone(), tick)
                .with_max_delay(job.max_delay, is_catch_up),
        ),
        max_attempts: job.max_attempts,
        backoff: job.backoff,
        start_failure: lacks_script.then_some(ExitStatus::Code(127)),
        ..JobSpec::default()
    }
}

impl Process {
    pub(super) fn new(
        id: u64,
        (name, tick): (ElectionName, WallTime),
        machine: JobMachine,
        stays_queued: bool,
        busy_until: u64,
    ) -> Self {
        Self {
            id,
            name,
            tick,
            machine,
            stays_queued,
            is_cancelled: false,
            is_decided: false,
            must_skip: false,
            busy_until,
            token: None,
        }
    }

    fn report(&mut self, scheduler: &mut Scheduler, progress: Progress) {
        self.is_decided = true;
        scheduler.on_progress(self.id, progress);
    }
}

impl Simulation<'_> {
    /// Once the process exits, returns whether its start has failed.
    pub(super) fn step_process(
        &mut self,
        process: &mut Process,
        replica: &mut Replica,
        scheduler: &mut Scheduler,
    ) -> Option<bool> {
        let (moment, wall) = self.clocks(replica);
        let now = Now { moment, wall, is_leader: true };
        let is_cut = self.now < replica.cut_until;
        let election = self.store.get_mut(&process.name).expect("a job of the crontab");
        let (view, name) = (&mut election.view, process.name.clone());
        if process.token.map_or(process.is_cancelled, |token| view.holder != Some(token)) {
            return Some(false);
        }
        if process.token.is_some() && !is_cut {
            election.expires_at = self.now + TTL;
        }
        if is_cut || self.now < process.busy_until {
            return None;
        }
        let history = self.rules.tick(&name, process.tick);
        if process.token.is_some() {
            history.has_succeeded = self.rng.percent(70);
            history.unreplicated.has_success |= history.has_succeeded;
            let result =
                if history.has_succeeded { RunResult::Succeeded } else { RunResult::Failed(None) };
            drive(&mut process.machine.finish(result.into(), wall), &name, view, now);
            view.holder = None;
            return Some(false);
        }
        if view.holder.is_some() {
            process.stays_queued.then(|| process.report(scheduler, Progress::Waiting));
            return (!process.stays_queued).then_some(false);
        }
        self.last_token += 1;
        let token = *view.holder.insert(Token::new(self.last_token));
        election.expires_at = self.now + TTL;
        process.machine.on_elected(token, Duration::from_nanos(TTL));
        // The exception that `core/job/scheduler.rs` states: a replica whose clock is behind has run an
        // earlier tick, and so raised the token by which a scheduler recognises a loss.
        let is_loss_hidden = view.job.as_ref().and_then(|job| job.last_run()).is_some_and(|run| {
            run.took_slot()
                && run.started < process.tick
                && history.final_attempt.is_some_and(|token| run.token > token)
        });
        let exit = match drive(&mut process.machine, &name, view, now) {
            Decision::Start(start) => {
                history.is_knowingly_repeated |= process.must_skip && !is_loss_hidden;
                history.final_attempt = (!start.has_attempts_left).then_some(token);
                // The scheduler of a queued process has read no record to compare with.
                if self.jobs[&name].max_attempts == 1 && !process.stays_queued {
                    replica.knowledge.exhausted.insert((name.clone(), process.tick));
                }
                history.attempts += 1;
                history.unreplicated.has_attempt = true;
                history.is_repeated |= history.has_succeeded;
                let is_long = name.as_str() == "job0" && history.attempts == 1;
                process.busy_until =
                    self.now + self.rng.below(if is_long { 20 * SECOND } else { SECOND });
                process.token = Some(token);
                process.report(scheduler, Progress::Running);
                return None;
            }
            Decision::Skip(_) => {
                history.is_skipped = true;
                process.report(scheduler, Progress::Settled);
                Some(false)
            }
            Decision::Wait(_) => {
                process.busy_until =
                    self.now + crate::jobs::nanos(process.machine.wait_time(moment));
                process.report(scheduler, Progress::Waiting);
                None
            }
            Decision::Failed(_) => {
                drive(&mut process.machine.finish(RunEnd::NOT_STARTED, wall), &name, view, now);
                Some(true)
            }
        };
        view.holder = None;
        exit
    }
}

/// Executes the requests of the election's holder.
pub(super) fn drive<M: Machine>(
    machine: &mut M,
    name: &ElectionName,
    view: &mut JobView,
    now: Now,
) -> M::Output {
    loop {
        let response = match machine.poll(now) {
            Step::Send(Request::TakeSlot(text), _) => {
                let (token, text) =
                    (view.holder.expect("a holder"), Value::new(text).expect("a value"));
                let slot =
                    Slot { election: name.clone(), name: text, token }.after(view.slot.take());
                Response::Slot(view.slot.insert(slot).clone())
            }
            Step::Send(Request::ReadRuns, _) => Response::Runs(view.job.clone()),
            Step::Send(Request::Report(report), _) => {
                let mut work = Work::default();
                work.job = view.job.take();
                work.apply(report, 8);
                view.job = work.job;
                Response::Reported
            }
            Step::Sleep(_) => unreachable!("no request fails"),
            Step::Done(output) => return output,
        };
        machine.on_response(Ok(response));
    }
}
