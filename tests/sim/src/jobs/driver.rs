//! Executes one command around the real [`JobMachine`]. It mirrors the library's job driver.

use core::{mem, time::Duration};

use tenure_core::{
    Token,
    backend::Slot,
    candidate::Notice,
    job::{
        self, Decision, JobMachine, JobSpec, Machine, Now, Recorder, Request, Response, RunEnd,
        Skip, SkipReason, StartError, Step, Wait,
    },
    work::{Job, RunReason, RunResult},
};

use super::{
    JobMutant, Operation, Purpose, Reply, Simulation, people::AdminStep, wall_time,
    workload::INTERRUPTED,
};
use crate::Kind;

/// How often a yielding instance reads the slot record.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Taking this slot only reads the record.
const MIN_SLOT: &str = "!";

#[derive(Debug)]
pub(super) enum State {
    Starting,
    /// Reads the slot record without leading and then, if it has failed, the run record.
    Checking(Option<Slot>),
    Contending,
    Deciding,
    Working(RunEnd),
    Recording(Box<Recorder>),
    Waiting(Wait),
    Admin(Box<AdminStep>),
    Exited,
}

/// One command, through all its tenures.
pub(super) struct Instance {
    pub(super) host: usize,
    pub(super) purpose: Purpose,
    /// What the user asked for. A mutant may give the machine something else.
    spec: JobSpec,
    machine: JobMachine,
    pub(super) state: State,
    /// The request in flight.
    pending: Option<u64>,
    /// The latest tenure.
    pub(super) token: Token,
    /// The tenure of its first run.
    first_run: Option<Token>,
    is_lost: bool,
    is_asked_to_stop: bool,
    /// Whether to contend again after this tenure.
    retries: bool,
    /// When the work of this tenure ended, and how.
    pub(super) end: Option<(u64, RunEnd)>,
}

impl Instance {
    pub(super) fn new(host: usize, purpose: Purpose, machine_spec: JobSpec, spec: JobSpec) -> Self {
        Self {
            host,
            purpose,
            spec,
            machine: JobMachine::new(machine_spec, None),
            state: State::Starting,
            pending: None,
            token: Token::default(),
            first_run: None,
            is_lost: false,
            is_asked_to_stop: false,
            retries: false,
            end: None,
        }
    }

    pub(super) fn awaits(&self, number: u64) -> bool {
        self.pending == Some(number)
    }

    fn is_catch_up(&self) -> bool {
        JobMachine::new(self.spec.clone(), None).is_catch_up()
    }

    pub(super) fn has_exited(&self) -> bool {
        matches!(self.state, State::Exited)
    }
}

impl Simulation {
    pub(super) fn ttl(&self) -> Duration {
        Duration::from_nanos(self.config.ttl)
    }

    pub(super) fn local_now(&self, instance: &Instance) -> Now {
        let state = self.world.host_state(instance.host);
        Now {
            moment: state.clock.at(self.world.now()),
            wall: wall_time(self.world.now() + self.hosts[instance.host].skew),
            is_leader: state.is_leader && !instance.is_lost,
        }
    }

    pub(super) fn sleep(&mut self, instance: &Instance, delay: Duration) {
        let (clock, now) = (self.world.host_state(instance.host).clock, self.world.now());
        self.hosts[instance.host].wakes_at = clock.true_time_of(clock.at(now) + delay).max(now + 1);
    }

    pub(super) fn send(
        &mut self,
        instance: &mut Instance,
        operation: Operation,
        timeout: Duration,
    ) {
        self.log(instance.host, || format!("sends {operation:?}"));
        instance.pending = Some(self.world.request(instance.host, operation));
        self.sleep(instance, timeout);
    }

    pub(super) fn on_timer(&mut self, instance: &mut Instance) {
        if instance.pending.is_some() {
            return self.on_reply(instance, Reply::unavailable("the request timed out"));
        }
        let now = self.local_now(instance);
        match instance.state {
            State::Starting if matches!(instance.purpose, Purpose::Pause | Purpose::Forget) => {
                self.start_admin(instance);
            }
            State::Starting if instance.machine.is_scheduled_slot() => {
                instance.state = State::Checking(None);
                self.send(instance, Operation::Read, self.ttl());
            }
            State::Starting | State::Contending => self.contend(instance),
            State::Deciding | State::Recording(_) => self.poll(instance),
            // Work that ended in time may be noticed only after the lease has expired.
            State::Working(end) => self.finish(instance, end),
            State::Waiting(Wait::Yield) if !instance.machine.wait_time(now.moment).is_zero() => {
                self.send(instance, Operation::Read, POLL_INTERVAL);
            }
            State::Waiting(wait) => self.wait(instance, wait),
            State::Admin(_) => self.on_reply(instance, Reply::Done),
            State::Checking(_) | State::Exited => {}
        }
    }

    pub(super) fn on_reply(&mut self, instance: &mut Instance, reply: Reply) {
        self.log(instance.host, || format!("receives {reply:?}"));
        instance.pending = None;
        let reply = self.mutate_reply(instance, reply);
        match (mem::replace(&mut instance.state, State::Exited), reply) {
            (State::Checking(None), Reply::Records(records)) => match records.slot {
                Some(slot) if job::has_failed(&slot) => {
                    instance.state = State::Checking(Some(slot));
                    self.send(instance, Operation::Read, self.ttl());
                }
                Some(slot) => self.contend_unless_settled(instance, &slot, None),
                None => self.contend(instance),
            },
            (State::Checking(Some(slot)), Reply::Records(records)) => {
                self.contend_unless_settled(instance, &slot, records.job.as_ref());
            }
            (State::Checking(_), _) => self.contend(instance),
            (State::Waiting(wait), reply) => {
                if let Reply::Records(records) = reply
                    && let Some(slot) = &records.slot
                {
                    let now = self.local_now(instance);
                    instance.machine.on_slot_observed(slot, now);
                }
                self.wait(instance, wait);
            }
            (State::Admin(step), reply) => self.continue_admin(instance, *step, reply),
            (state, reply) => {
                instance.state = state;
                let response = match reply {
                    Reply::Records(records) => {
                        if instance.end.is_none() {
                            self.rules.on_runs_read(instance.token);
                        }
                        Ok(Response::Runs(records.job))
                    }
                    Reply::Slot(slot) => Ok(Response::Slot(slot)),
                    Reply::Done => Ok(Response::Reported),
                    Reply::Failed(error) => Err(error),
                };
                match &mut instance.state {
                    State::Recording(recorder) => recorder.on_response(response),
                    _ => instance.machine.on_response(response),
                }
                self.poll(instance);
            }
        }
    }

    pub(super) fn on_notice(&mut self, instance: &mut Instance, notice: &Notice) {
        match notice {
            Notice::Elected { token, .. } => return self.on_elected(instance, *token),
            Notice::Lost { token, .. } if *token == instance.token => instance.is_lost = true,
            Notice::HandoverAsked { .. } => instance.is_asked_to_stop = true,
            _ => return,
        }
        self.stop_work_if_asked(instance);
    }

    fn stop_work_if_asked(&mut self, instance: &mut Instance) {
        match instance.state {
            State::Working(RunEnd::NOT_STARTED) => {}
            State::Working(_) if instance.is_lost => self.finish(instance, RunResult::Lost.into()),
            State::Working(_) if instance.is_asked_to_stop => self.finish(instance, INTERRUPTED),
            _ => {}
        }
    }

    fn contend_unless_settled(&mut self, instance: &mut Instance, slot: &Slot, job: Option<&Job>) {
        match instance.machine.settled(slot, job, self.local_now(instance).wall) {
            Some(skip) => self.check_skip(instance, &skip),
            None => self.contend(instance),
        }
    }

    fn check_skip(&mut self, instance: &Instance, skip: &Skip) {
        if let Some(first) = instance.first_run {
            self.rules.check_after_failure(first, Err(skip.reason));
        }
        let has_no_past = skip.reason == SkipReason::Done && skip.holder.slot.is_empty();
        if !(has_no_past && instance.is_catch_up()) {
            self.rules.check_skip(instance.purpose, skip.reason);
        }
    }

    fn contend(&mut self, instance: &mut Instance) {
        instance.state = State::Contending;
        self.world.campaign(instance.host);
        self.sleep(instance, self.ttl() / 10);
    }

    fn on_elected(&mut self, instance: &mut Instance, token: Token) {
        assert!(matches!(instance.state, State::Contending), "elected in {:?}", instance.state);
        (instance.token, instance.end) = (token, None);
        (instance.is_lost, instance.is_asked_to_stop, instance.retries) = (false, false, false);
        self.rules.on_elected(token, instance.purpose, instance.spec.deadline);
        instance.machine.on_elected(token, self.ttl());
        instance.state = match self.other_use(instance) {
            Some(report) => {
                State::Recording(Recorder::new([Request::Report(report)], self.ttl()).into())
            }
            None => State::Deciding,
        };
        self.poll(instance);
    }

    fn poll(&mut self, instance: &mut Instance) {
        let now = self.local_now(instance);
        let seen = self.mutate_now(instance, now);
        if let State::Recording(recorder) = &mut instance.state {
            let step = recorder.poll(seen);
            if let Some(recorded) = self.execute(instance, step) {
                self.log(instance.host, || format!("{recorded:?}"));
                self.rules.on_recorded(instance.token, &recorded, now);
                self.release(instance);
                instance.state = if instance.retries { State::Starting } else { State::Exited };
            }
        } else {
            let step = instance.machine.poll(seen);
            if let Some(decision) = self.execute(instance, step) {
                self.on_decision(instance, &decision);
            }
        }
    }

    fn execute<T>(&mut self, instance: &mut Instance, step: Step<T>) -> Option<T> {
        match step {
            Step::Done(output) => return Some(output),
            Step::Sleep(delay) => self.sleep(instance, delay),
            Step::Send(request, timeout) => self.send_request(instance, request, timeout),
        }
        None
    }

    fn send_request(&mut self, instance: &mut Instance, request: Request, timeout: Duration) {
        let token = instance.token;
        let step = match (&request, &instance.state) {
            (Request::ReadRuns, _) => Kind::AtReadingRuns,
            (Request::TakeSlot(text), _) if text == MIN_SLOT => Kind::AtReadingSlot,
            (Request::TakeSlot(_), State::Deciding) => Kind::AtTakingSlot,
            (Request::TakeSlot(_), _) => Kind::AtFinishingSlot,
            (Request::Report(_), State::Deciding) => Kind::AtRecordingStart,
            (Request::Report(_), _) => Kind::AtRecordingResult,
        };
        if step != Kind::AtReadingSlot {
            self.rules.on_request(token, &request, self.local_now(instance));
        }
        self.aim_fault(instance.host, step);
        let mut operation = match request {
            Request::ReadRuns => Operation::ReadLatest,
            Request::TakeSlot(text) => Operation::Take(token, text),
            Request::Report(report) => Operation::Report(token, report),
        };
        match self.mutate_operation(instance, &mut operation) {
            Some(reply) => self.on_reply(instance, reply),
            None => self.send(instance, operation, timeout),
        }
    }

    fn on_decision(&mut self, instance: &mut Instance, decision: &Decision) {
        let token = instance.token;
        self.log(instance.host, || format!("token {token} decides {decision:?}"));
        self.rules.on_decision(token, decision);
        match decision {
            Decision::Start(start) => {
                self.rules.check_after_failure(*instance.first_run.get_or_insert(token), Ok(start));
                if instance.is_catch_up() {
                    self.rules.check_catch_up(token);
                }
                if let Some(run) = instance.machine.abandoned_run()
                    && self.mutant != Some(JobMutant::AbandonedUnreported)
                {
                    self.rules.on_hook(token, run.token);
                }
                self.rules.check_hook(token);
                let (end, duration) = self.pick_work();
                instance.state = State::Working(end);
                self.aim_fault(instance.host, Kind::AtWork);
                self.sleep(instance, Duration::from_nanos(duration));
                self.stop_work_if_asked(instance);
            }
            Decision::Skip(skip) => {
                self.check_skip(instance, skip);
                self.release(instance);
                instance.state = State::Exited;
            }
            Decision::Wait(wait) => {
                self.release(instance);
                self.wait(instance, *wait);
            }
            Decision::Failed(StartError::CannotStart) => {
                self.world.fault_counts().add(Kind::JobCommandMissing);
                let result = RunResult::Failed(instance.spec.start_failure);
                self.finish(instance, RunEnd { result, ..RunEnd::NOT_STARTED });
            }
            Decision::Failed(_) => self.finish(instance, RunEnd::NOT_STARTED),
        }
    }

    fn finish(&mut self, instance: &mut Instance, end: RunEnd) {
        let now = self.local_now(instance);
        self.log(instance.host, || format!("ends with {end:?}"));
        self.rules.on_ended(instance.token, end, now);
        instance.end = Some((self.world.now(), end));
        if end.result != RunResult::Succeeded && end.reason != Some(RunReason::StartFailed) {
            instance.retries =
                instance.machine.retry_policy().retry_at(end.result, now.wall).is_some();
            if !instance.retries || self.mutant == Some(JobMutant::HookBeforeRetry) {
                self.rules.on_hook(instance.token, instance.token);
            }
        }
        let recorder = instance.machine.finish(self.mutate_end(end), now.wall);
        instance.state = State::Recording(recorder.into());
        self.poll(instance);
    }

    fn release(&mut self, instance: &Instance) {
        self.aim_fault(instance.host, Kind::AtRelease);
        self.rules.on_released(instance.token);
        self.world.resign(instance.host);
        self.sleep(instance, Duration::ZERO);
    }

    fn wait(&mut self, instance: &mut Instance, wait: Wait) {
        let remaining = instance.machine.wait_time(self.local_now(instance).moment);
        instance.state = if remaining.is_zero() { State::Starting } else { State::Waiting(wait) };
        let limit = if wait == Wait::Yield { POLL_INTERVAL } else { remaining };
        self.sleep(instance, remaining.min(limit));
    }
}
