//! The steps of a run. A job has two records in the store: the *slot record* names the newest slot that was
//! taken, and the *run record* lists the latest runs.
//!
//! Each tenure goes through these phases, with one request in each:
//!
//! 1. `ReadingRuns` and `ReadingSlot` read the records. `plan.rs` then decides whether a run is due.
//! 2. `TakingSlot` writes the slot record. After a conflict, the machine goes back to step 1.
//! 3. `RecordingGap` records the ticks that were missed, if there are any.
//! 4. `RecordingStart` adds the run to the run record.
//!
//! The caller then does the work, and calls `finish` to record the result. A job without slots needs only
//! step 4.

use alloc::{borrow::ToOwned, boxed::Box, string::String, vec::Vec};
use core::{mem, time::Duration};

use super::{
    Decision, JobSpec, LostRun, Mode, Recorder, RunEnd, RunOptions, Schedule, Skip, SkipReason,
    SlotHolder, Start, StartError, Wait,
    follow_up::{History, RetryPolicy},
    plan::{Memory, Plan, Planner},
    record::{EncodedRecords, MIN_SLOT, RunStatus, SlotRecord, last_taker},
    requests::{Machine, Now, Request, Requests, Response, Step},
    slot::Position,
};
use crate::{
    Moment, Token, Value, WallTime,
    backend::{Slot, StoreError},
    work::{Deadline, Gap, Job, JobUpdate, Run, RunReason, RunResult, WorkReport},
};

/// How often taking the slot may conflict. A former leader may still change the slot record, but not
/// indefinitely.
const MAX_CONFLICTS: u8 = 8;
/// How long a late result is retried while a caller waits for the job.
const MAX_RESULT_DELAY: Duration = Duration::from_secs(30);
/// The same if nobody waits. It outlasts the failover of a hosted database.
pub(super) const MAX_BACKGROUND_RESULT_DELAY: Duration = Duration::from_secs(300);

/// One start of a job, through all its tenures.
///
/// After [`JobMachine::on_elected`], poll it until it returns a [`Decision`].
#[derive(Debug, Clone)]
pub struct JobMachine {
    spec: JobSpec,
    memory: Memory,
    /// The latest wait, and its end.
    wait: Option<(WaitCause, Moment)>,
    /// The run that a person asked for, once it has ended. It is not repeated in a later tenure.
    manual_run: Option<Skip>,
    tenure: Tenure,
    options: RunOptions,
}

/// Why an instance waits, with the tenure that had taken the slot then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitCause {
    Backoff(Token),
    Yield(Token),
}

#[derive(Debug, Clone)]
struct Tenure {
    token: Token,
    ttl: Duration,
    phase: Phase,
    requests: Requests,
    conflicts: u8,
    /// Set once the slot may have been taken.
    records: Option<EncodedRecords>,
    /// Set once the start may have been recorded.
    run: Option<Run>,
    /// Missed slots that are still to be recorded.
    gap: Option<Gap>,
    /// The job has no runs yet.
    is_first_run: bool,
    /// The fingerprint to record with the run.
    schedule: Option<u32>,
    history: History,
    lost_run: Option<LostRun>,
    retry_policy: RetryPolicy,
}

impl Tenure {
    fn new(token: Token, ttl: Duration) -> Self {
        let requests = Requests::new([], ttl);
        Self {
            token,
            ttl,
            phase: Phase::Elected,
            requests,
            conflicts: 0,
            records: None,
            run: None,
            gap: None,
            is_first_run: false,
            schedule: None,
            history: History::default(),
            lost_run: None,
            retry_policy: RetryPolicy::default(),
        }
    }
}

#[derive(Debug, Clone)]
enum Phase {
    Elected,
    ReadingRuns,
    ReadingSlot(Result<Option<Job>, StoreError>),
    TakingSlot(Start),
    RecordingGap(Start),
    RecordingStart(Start),
    Decided(Decision),
}

impl JobMachine {
    /// `succeeded_in` is a tenure in which an earlier process of this instance finished the work.
    #[must_use]
    pub fn new(spec: JobSpec, succeeded_in: Option<Token>) -> Self {
        let memory = Memory { succeeded: succeeded_in, ..Memory::default() };
        let tenure = Tenure::new(Token::default(), Duration::ZERO);
        Self { spec, memory, wait: None, manual_run: None, tenure, options: RunOptions::default() }
    }

    /// Sets what only some callers need.
    #[must_use]
    pub fn with_options(self, options: RunOptions) -> Self {
        Self { options, ..self }
    }

    /// Whether [`JobMachine::settled`] can ever return a result.
    #[must_use]
    pub fn is_scheduled_slot(&self) -> bool {
        self.spec.slot.is_some() && self.spec.mode == Mode::Scheduled
    }

    /// Whether [`JobMachine::settled_by_runs`] can return a result.
    #[must_use]
    pub fn is_catch_up(&self) -> bool {
        self.settled_by_runs(None).is_some()
    }

    /// The final state of a tick that is older than its schedule, without leading.
    #[must_use]
    pub fn settled_by_runs(&self, job: Option<&Job>) -> Option<Skip> {
        let skip = Skip { reason: SkipReason::Done, holder: SlotHolder::default() };
        self.memory.is_before_schedule(self.spec.slot.as_ref()?, job).then_some(skip)
    }

    /// The slot's final state, from records that were read without leading. `job` is needed only if
    /// the slot [has failed](super::has_failed), or for a [catch-up](Self::is_catch_up).
    #[must_use]
    pub fn settled(&self, slot: &Slot, job: Option<&Job>, now: WallTime) -> Option<Skip> {
        let request = self.spec.slot.as_ref().filter(|_| self.is_scheduled_slot())?;
        let planner = Planner::new(&self.spec, request, &self.memory, (slot, job));
        // The records were read one after the other, and another attempt may have begun in between.
        let is_running =
            job.and_then(Job::last_run).is_some_and(|run| run.result == RunResult::Running);
        let has_ended =
            !is_running && matches!(planner.last?.status, RunStatus::Succeeded | RunStatus::Failed);
        let Plan::Skip(skip) = planner.plan(now) else { return None };
        (has_ended && matches!(skip.reason, SkipReason::Done | SkipReason::Unfinished))
            .then_some(skip)
    }

    /// Handles the slot record, as read while this instance waits. If the tick has only one attempt and
    /// another tenure has started it, remembers that as the [`RunOptions::final_attempt`]. The tick is then
    /// not repeated even if the store loses the record.
    pub fn on_slot_read(&mut self, slot: &Slot, now: WallTime) {
        let taker = last_taker(slot);
        if let Some(request) = self.spec.slot.as_ref().filter(|it| it.as_tick().is_some())
            && self.is_scheduled_slot()
            && self.spec.max_attempts == 1
            && self.options.final_attempt <= Some(taker)
        {
            let is_taken = request.position(SlotRecord::newest(slot), now) == Position::Same;
            let is_unused = self.memory.unused.iter().any(|(token, _)| *token == taker);
            self.options.final_attempt = (is_taken && !is_unused).then_some(taker);
        }
    }

    /// Begins a tenure.
    pub fn on_elected(&mut self, token: Token, ttl: Duration) {
        self.tenure = Tenure::new(token, ttl);
    }

    /// After [`Decision::Start`]: what [`JobMachine::finish`] records about a retry.
    #[must_use]
    pub fn retry_policy(&self) -> RetryPolicy {
        self.tenure.retry_policy
    }

    /// After [`Decision::Start`]: the last run of an earlier slot whose retry has not come. That
    /// slot has now failed for good, and only this tenure reports it.
    #[must_use]
    pub fn abandoned_run(&self) -> Option<&Run> {
        self.tenure.history.abandoned.as_ref()
    }

    /// After [`Decision::Start`] or [`Decision::Skip`]: an earlier run that this tenure must report,
    /// unless its result is only late. That may be the [abandoned](Self::abandoned_run) one.
    #[must_use]
    pub fn lost_run(&self) -> Option<LostRun> {
        let abandoned = self
            .abandoned_run()
            .filter(|run| run.result == RunResult::Lost && self.tenure.run.is_some());
        abandoned
            .map(|run| LostRun { run: run.clone(), had_attempts_left: true, is_inherited: false })
            .or_else(|| self.tenure.lost_run.clone())
    }

    /// All lost runs that this tenure must report, oldest first: those that an earlier host died before
    /// reporting, and then [`JobMachine::lost_run`].
    #[must_use]
    pub fn lost_runs(&self) -> Vec<LostRun> {
        let (history, last) = (&self.tenure.history, self.lost_run());
        let inherited = history.unreported.iter().filter(|_| last.is_some() || history.is_retry);
        inherited.cloned().chain(last.clone()).collect()
    }

    /// How long to stay out of the election after [`Decision::Wait`].
    #[must_use]
    pub fn wait_time(&self, now: Moment) -> Duration {
        self.wait.map_or(Duration::ZERO, |(_, until)| until.since(now))
    }

    /// Handles the slot record, as read during [`Wait::Yield`]. Each slot that another instance
    /// takes restarts or ends the wait.
    pub fn on_slot_observed(&mut self, slot: &Slot, now: Now) {
        if let (Some(request), Some(last)) = (&self.spec.slot, SlotRecord::newest(slot)) {
            let delay = request.yield_delay(Some(last), now.wall);
            self.wait_once(WaitCause::Yield(last.token.unwrap_or(slot.token)), delay, now.moment);
        }
    }

    /// Ends the tenure's run, in any phase. The work must have stopped.
    pub fn finish(&mut self, end: RunEnd, now: WallTime) -> Recorder {
        let has_started = end.reason != Some(RunReason::StartFailed);
        let has_succeeded = end.result == RunResult::Succeeded;
        let text = self.tenure.records.take().map(|records| match (has_started, has_succeeded) {
            (false, _) => records.rolled_back,
            (true, false) => records.failed,
            (true, true) => records.succeeded,
        });
        // With a very long slot name, the status does not fit into the record. Skip that write.
        let text = text.filter(|text| !has_started || text.len() <= Value::MAX_BYTES);
        let run = self.tenure.run.take();
        if let Some(run) = run.as_ref().filter(|_| has_started) {
            self.remember(run, has_succeeded);
        }
        // A lost run needs no result: the end of its tenure implies it, and the store may be unreachable
        // anyway.
        if end.result == RunResult::Lost && has_started {
            let is_reported = self.options.has_failure_hook
                && self.tenure.retry_policy.retry_at(end.result, now).is_none();
            let update = run.filter(|run| is_reported && run.took_slot()).map(|run| {
                Request::Report(WorkReport::Update(JobUpdate::Reported { token: run.token }))
            });
            return Recorder::new(update, self.tenure.ttl).with_max_delay(self.max_result_delay());
        }
        let result =
            self.spec.start_failure.map_or(end.result, |code| RunResult::Failed(Some(code)));
        let run = run.filter(|_| result != RunResult::Lost);
        let report =
            run.map(|run| self.report(Run { reason: end.reason, ..run.finish(result, now) }, now));
        // A result goes to the run record first, because the next leader copies it from there.
        let mut writes = [report, text.map(Request::TakeSlot)];
        if !has_started {
            writes.reverse();
        }
        let max_delay = if has_started { self.max_result_delay() } else { Duration::ZERO };
        Recorder::new(writes.into_iter().flatten(), self.tenure.ttl).with_max_delay(max_delay)
    }

    fn max_result_delay(&self) -> Duration {
        if self.options.is_background { MAX_BACKGROUND_RESULT_DELAY } else { MAX_RESULT_DELAY }
    }

    fn remember(&mut self, run: &Run, has_succeeded: bool) {
        let token = run.token;
        self.memory.attempted = Some(run.slot.as_str().to_owned());
        if has_succeeded {
            self.memory.succeeded = Some(token);
        }
        if self.spec.mode != Mode::Scheduled {
            let reason = if has_succeeded { SkipReason::Done } else { SkipReason::Unfinished };
            let slot = run.slot.as_str().to_owned();
            let holder = SlotHolder { slot, token, owner: self.spec.owner.clone() };
            self.manual_run = Some(Skip { reason, holder });
        }
    }

    fn report(&self, mut run: Run, now: WallTime) -> Request {
        let Tenure { history, retry_policy, .. } = &self.tenure;
        run.follow_up = history.follow_up(&self.spec, *retry_policy, &run, now).map(Box::new);
        let deadline = self.scheduled_deadline(&run).unwrap_or(self.spec.deadline);
        Request::Report(WorkReport::JobRun { run, deadline })
    }

    /// A deadline counts from the last success or the first start, so only those move it.
    fn scheduled_deadline(&self, run: &Run) -> Option<Deadline> {
        let tick = self.spec.slot.as_ref()?.as_tick()?;
        let is_moved = run.result == RunResult::Succeeded || self.tenure.is_first_run;
        let next = tick.schedule.next(run.started.max(tick.at));
        let duration = run.duration(run.started).unwrap_or_default();
        (is_moved && self.spec.deadline == Deadline::Unchanged).then(|| {
            if next == Schedule::NEVER {
                Deadline::Never
            } else {
                Deadline::for_next_tick(next.since(run.started), duration)
            }
        })
    }

    fn send(&mut self, request: Request, next: Phase) -> Phase {
        self.tenure.requests = Requests::new([request], self.tenure.ttl);
        next
    }

    /// The slot record is read last, because `forget` copies a success there before it removes the
    /// run record, and takes no lease.
    fn read_slot(&mut self, job: Result<Option<Job>, StoreError>) -> Phase {
        self.send(Request::TakeSlot(MIN_SLOT.into()), Phase::ReadingSlot(job))
    }

    /// Returns the next phase, after the request of this one has completed.
    fn advance(&mut self, phase: Phase, now: Now) -> Phase {
        let response = self.tenure.requests.pop().map(|(_, response)| response);
        match (phase, response) {
            (Phase::Elected, _) if self.spec.slot.is_none() => {
                self.tenure.schedule = self.options.schedule.as_ref().map(|it| it.fingerprint);
                self.start(Start { attempt: 1, ..Start::default() }, None, now)
            }
            (Phase::Elected, _) => match self.manual_run.clone() {
                Some(skip) => Phase::Decided(Decision::Skip(skip)),
                None => self.send(Request::ReadRuns, Phase::ReadingRuns),
            },
            (Phase::ReadingRuns, Some(Ok(Response::Runs(job)))) => self.read_slot(Ok(job)),
            // An unreadable record counts as none: it must not block the job.
            (Phase::ReadingRuns, Some(Err(StoreError::Refused { .. }))) => self.read_slot(Ok(None)),
            (Phase::ReadingRuns, Some(Err(error))) => self.read_slot(Err(error)),
            (Phase::ReadingSlot(job), Some(Ok(Response::Slot(slot)))) => {
                self.decide(&slot, job.as_ref().map(Option::as_ref).map_err(Clone::clone), now)
            }
            (Phase::TakingSlot(start), Some(Ok(Response::Slot(slot)))) => {
                self.on_taken(start, &slot, now)
            }
            // An older cluster refuses a gap, which must not block the job.
            (Phase::RecordingGap(start), Some(Ok(_) | Err(StoreError::Refused { .. }))) => {
                self.start(start, None, now)
            }
            (Phase::TakingSlot(_) | Phase::RecordingGap(_), Some(Err(error))) => {
                failed(StartError::Take(error))
            }
            (Phase::RecordingStart(start), Some(Err(error)))
                if start.attempt > 1 && self.spec.mode == Mode::Scheduled =>
            {
                failed(StartError::Attempt(start.attempt, error))
            }
            (Phase::RecordingStart(start), Some(response)) => {
                Phase::Decided(Decision::Start(Start { record_error: response.err(), ..start }))
            }
            (_, Some(Err(error))) => failed(StartError::Read(error)),
            _ => failed(StartError::Read(refused("the response does not match the request"))),
        }
    }

    /// Plans from both records, and then skips the slot, waits, or starts the run. `job` is the run record, or
    /// the error from reading it. Some plans can go ahead despite that error.
    fn decide(&mut self, slot: &Slot, job: Result<Option<&Job>, StoreError>, now: Now) -> Phase {
        let Some(request) = &self.spec.slot else { return Phase::Elected };
        // This instance saw the slot's last attempt start, but the slot record is older than that: the store
        // has lost writes. Do not run the slot again, and put the lost run back into the records.
        if let Some(token) = self.options.final_attempt.filter(|seen| last_taker(slot) < *seen) {
            let holder =
                SlotHolder { slot: request.name().to_owned(), token, owner: String::new() };
            let job = match job {
                Ok(job) => job,
                Err(error) => return failed(StartError::Read(error)),
            };
            let planner = Planner::new(&self.spec, request, &self.memory, (slot, job));
            let plan = planner.plan(now.wall);
            if let Plan::Skip(skip @ Skip { reason: SkipReason::Done, .. }) = plan {
                return Phase::Decided(Decision::Skip(skip));
            }
            if let Some((run, text)) = self.erased_run(&planner, &plan, (slot, job), now.wall) {
                let writes = [self.report(run.clone(), now.wall), Request::TakeSlot(text)];
                self.tenure.requests = Requests::new(writes, self.tenure.ttl);
                self.tenure.lost_run =
                    Some(LostRun { run, had_attempts_left: false, is_inherited: false });
            }
            return Phase::Decided(Decision::Skip(Skip { reason: SkipReason::Unfinished, holder }));
        }
        // Keep what this tenure will report or record, and then act on the plan.
        let records = (slot, job.as_ref().ok().copied().flatten());
        let planner = Planner::new(&self.spec, request, &self.memory, records);
        let holder = planner.holder.token;
        let is_scheduled = self.spec.mode == Mode::Scheduled;
        let plan = planner.plan(now.wall);
        self.tenure.lost_run = planner.lost_run(&plan);
        self.tenure.gap = planner.gap(&plan);
        self.tenure.schedule = planner.schedule(&plan);
        let job_before =
            records.1.filter(|_| !matches!(&plan, Plan::Extra(start) if start.is_backfill));
        self.tenure.history = job_before
            .map(|job| History::new(job, matches!(plan, Plan::Retry(..)), planner.has_attempts()))
            .unwrap_or_default();
        self.tenure.is_first_run =
            job.as_ref().is_ok_and(|job| job.is_none_or(|job| job.runs().is_empty()));
        let (start, names, delay, is_retry) = match (plan, job) {
            // The ticks that were missed before this one would go unreported.
            (_, Err(error)) if request.as_tick().is_some() => {
                return failed(StartError::Read(error));
            }
            // Without the run record, only a new slot is known to be due.
            (Plan::New(start, names), _) if is_scheduled => {
                (start, names, request.yield_delay(planner.last, now.wall), false)
            }
            (_, Err(error)) => return failed(StartError::Read(error)),
            (Plan::New(start, names), _) => (start, names, Duration::ZERO, false),
            (Plan::Retry(start, delay), _) => {
                (start, (String::new(), planner.holder.slot.clone()), delay, true)
            }
            (Plan::Extra(start), _) => return self.start(start, None, now),
            (Plan::Refuse(error), _) => return failed(error),
            (Plan::Skip(skip), _) => {
                // Complete an abandoned slot record, so that others learn the result without leading.
                let text = planner.completed_record();
                let writes = text.map(Request::TakeSlot).into_iter().chain(self.take_gap());
                self.tenure.requests = Requests::new(writes, self.tenure.ttl);
                return Phase::Decided(Decision::Skip(skip));
            }
        };
        let records = EncodedRecords::new(
            slot.name.as_str(),
            planner.has_failed(),
            self.tenure.token,
            (&names.0, &names.1),
            &request.owner_with_zone(&self.spec.owner),
        );
        // An unused attempt matters only while the slot record still names its tenure.
        self.memory.unused.retain(|(token, _)| *token == holder);
        if !delay.is_zero() && self.spec.start_failure.is_none() {
            let cause =
                if is_retry { WaitCause::Backoff(holder) } else { WaitCause::Yield(holder) };
            let remaining = self.wait_once(cause, delay, now.moment);
            if !remaining.is_zero() {
                let wait = if is_retry { Wait::Backoff(remaining) } else { Wait::Yield };
                return Phase::Decided(Decision::Wait(wait));
            }
        }
        self.start(start, Some(records), now)
    }

    /// The run and the slot record of a tick that has started, although the store no longer knows that. The
    /// same failover has probably stopped the run, so it counts as lost, unless its host has reported a result.
    fn erased_run(
        &self,
        planner: &Planner<'_>,
        plan: &Plan,
        (slot, job): (&Slot, Option<&Job>),
        now: WallTime,
    ) -> Option<(Run, String)> {
        let Plan::New(start, names) = plan else { return None };
        if job.is_some_and(|job| job.runs().iter().any(|run| run.is_for(&start.slot))) {
            return None;
        }
        let (token, host) = (self.tenure.token, "unknown");
        let run = Run::start(&start.slot, self.spec.max_attempts, host, token, now);
        let run = Run { schedule: planner.schedule(plan), ..run.finish(RunResult::Lost, now) };
        let records = EncodedRecords::new(
            slot.name.as_str(),
            planner.has_failed(),
            token,
            (&names.0, &names.1),
            host,
        );
        Some((run, records.failed))
    }

    /// Waits once for each cause, so that another host's wall clock cannot prolong the wait.
    /// Returns the remaining time.
    fn wait_once(&mut self, cause: WaitCause, delay: Duration, now: Moment) -> Duration {
        if self.wait.is_none_or(|(known, _)| known != cause) {
            self.wait = Some((cause, now + delay));
        }
        self.wait_time(now)
    }

    fn take_gap(&mut self) -> Option<Request> {
        self.tenure.gap.take().map(|gap| Request::Report(WorkReport::Gap(gap)))
    }

    /// Sends the next of the three writes that precede the work: the slot (if there are `records`), the gap,
    /// and the start. After the slot and after the gap it is called again, without `records`.
    fn start(&mut self, start: Start, records: Option<EncodedRecords>, now: Now) -> Phase {
        let can_start = self.spec.start_failure.is_none();
        if let Some(records) = records.filter(|_| can_start) {
            let request = Request::TakeSlot(records.started.clone());
            self.tenure.records = Some(records);
            return self.send(request, Phase::TakingSlot(start));
        }
        if let Some(report) = self.take_gap() {
            return self.send(report, Phase::RecordingGap(start));
        }
        let run =
            Run::start(&start.slot, start.attempt, &self.spec.host, self.tenure.token, now.wall);
        let run = Run { is_backfill: start.is_backfill, schedule: self.tenure.schedule, ..run };
        self.tenure.run = Some(run.clone());
        self.tenure.retry_policy = RetryPolicy::new(&self.spec, &start);
        if !can_start {
            return failed(StartError::CannotStart);
        }
        self.send(self.report(run, now.wall), Phase::RecordingStart(start))
    }

    /// Continues the start if the store kept this tenure's slot record. After a conflict, reads both records
    /// again.
    fn on_taken(&mut self, start: Start, slot: &Slot, now: Now) -> Phase {
        let tenure = &mut self.tenure;
        let expected = tenure.records.as_ref().map(|records| records.started.as_str());
        if slot.token == tenure.token && Some(slot.name.as_str()) == expected {
            return self.start(start, None, now);
        }
        tenure.records = None;
        tenure.conflicts += 1;
        if tenure.conflicts >= MAX_CONFLICTS {
            return failed(StartError::Read(refused("another process keeps changing the slot")));
        }
        self.send(Request::ReadRuns, Phase::ReadingRuns)
    }

    /// The lease was lost before the work started. The slot may already be recorded as taken, and only this
    /// instance knows that nothing ran. So it remembers the attempt, and makes it again in its next tenure.
    fn on_lost(&mut self) {
        if let Phase::TakingSlot(start) | Phase::RecordingGap(start) | Phase::RecordingStart(start) =
            &self.tenure.phase
            && self.tenure.records.is_some()
        {
            self.memory.unused.push((self.tenure.token, start.attempt));
        }
        self.tenure = Tenure::new(self.tenure.token, self.tenure.ttl);
        self.tenure.phase = Phase::Decided(Decision::Wait(Wait::LeaseLost));
    }
}

impl Machine for JobMachine {
    type Output = Decision;

    fn poll(&mut self, now: Now) -> Step<Decision> {
        if !now.is_leader && !matches!(self.tenure.phase, Phase::Decided(_)) {
            self.on_lost();
        }
        loop {
            if let Some(step) = self.tenure.requests.poll(now) {
                return step;
            }
            if let Phase::Decided(decision) = &self.tenure.phase {
                return Step::Done(decision.clone());
            }
            let phase = mem::replace(&mut self.tenure.phase, Phase::Elected);
            self.tenure.phase = self.advance(phase, now);
        }
    }

    fn on_response(&mut self, response: Result<Response, StoreError>) {
        self.tenure.requests.on_response(response);
    }
}

fn failed(error: StartError) -> Phase {
    Phase::Decided(Decision::Failed(error))
}

fn refused(why: &str) -> StoreError {
    StoreError::Refused { why: why.to_owned() }
}
