//! Runs the job machine against two records in memory.

#[cfg(feature = "cron")]
mod alarms;
mod rules;
mod slots;
#[cfg(feature = "cron")]
mod ticks;
#[cfg(feature = "cron")]
mod zones;

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use super::{
    calendar::tests::{at, berlin},
    *,
};
use crate::{
    Moment, Token, Value, WallTime,
    backend::{Slot, StoreError},
    work::{Job, JobHealth, RunResult, Work},
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
const TTL: Duration = Duration::from_secs(15);
const NOON: &str = "2026-12-17T12:00:00Z";
const OK: RunResult = RunResult::Succeeded;
const FAILED: RunResult = RunResult::Failed(None);

#[derive(Default)]
struct Store {
    slot: Option<Slot>,
    work: Work,
    token: u64,
    now: Moment,
    down_until: Moment,
    /// The lease lasts for this many more requests.
    lease_requests: Option<u32>,
}

impl Store {
    fn with_text(text: &str) -> Self {
        let mut store = Self { token: 7, ..Self::default() };
        store.write_if_greater(text);
        store
    }

    fn text(&self) -> String {
        self.slot.as_ref().unwrap().name.to_string()
    }

    fn job(&self) -> &Job {
        self.work.job.as_ref().unwrap()
    }

    fn wall(&self) -> WallTime {
        WallTime::from_micros(self.now.as_nanos() / 1000)
    }

    fn write_if_greater(&mut self, text: &str) -> bool {
        let name = Value::new(text).unwrap();
        let slot = Slot { election: "job".parse().unwrap(), name, token: Token::new(self.token) };
        let before = self.slot.clone();
        self.slot = Some(slot.after(before.clone()));
        self.slot != before
    }

    fn execute(&mut self, request: Request) -> Result<Response, StoreError> {
        self.lease_requests = self.lease_requests.map(|count| count.saturating_sub(1));
        match request {
            _ if self.now < self.down_until => Err(StoreError::Unavailable { why: "down".into() }),
            Request::TakeSlot(text) => {
                self.write_if_greater(&text);
                Ok(Response::Slot(self.slot.clone().unwrap()))
            }
            Request::ReadRuns => Ok(Response::Runs(self.work.job.clone())),
            Request::Report(report) => {
                self.work.apply(report, 8);
                Ok(Response::Reported)
            }
        }
    }

    fn drive<M: Machine>(&mut self, machine: &mut M) -> M::Output {
        loop {
            let is_leader = self.lease_requests != Some(0);
            match machine.poll(Now { moment: self.now, wall: self.wall(), is_leader }) {
                Step::Send(request, _) => machine.on_response(self.execute(request)),
                Step::Sleep(delay) => self.now = self.now + delay,
                Step::Done(output) => return output,
            }
        }
    }

    fn elect(&mut self, machine: &mut JobMachine) -> Decision {
        self.token += 1;
        machine.on_elected(Token::new(self.token), TTL);
        self.drive(machine)
    }

    /// Elects a new instance at this time.
    fn begin(&mut self, spec: &JobSpec, now: &str) -> (JobMachine, Decision) {
        self.now = Moment::from_nanos(at(now).as_micros() * 1000);
        let mut machine = JobMachine::new(spec.clone(), None);
        let decision = self.elect(&mut machine);
        (machine, decision)
    }

    fn finish(&mut self, machine: &mut JobMachine, end: impl Into<RunEnd>) -> Recorded {
        self.drive(&mut machine.finish(end.into(), self.wall()))
    }

    /// Starts an instance whose work, if it is due, ends in this way.
    fn run(
        &mut self,
        spec: &JobSpec,
        now: &str,
        end: impl Into<RunEnd>,
    ) -> Result<Start, SkipReason> {
        match self.begin(spec, now) {
            (mut machine, Decision::Start(start)) => {
                self.finish(&mut machine, end);
                Ok(start)
            }
            (_, Decision::Skip(skip)) => Err(skip.reason),
            (_, decision) => panic!("{decision:?}"),
        }
    }

    fn run_named(&mut self, name: &str) -> Result<Start, SkipReason> {
        self.run(&named(name), NOON, OK)
    }

    fn run_period(&mut self, length: Duration, zone: &Calendar, now: &str) -> bool {
        self.run(&period(length, zone, now), now, OK).is_ok()
    }
}

fn spec(request: SlotRequest) -> JobSpec {
    JobSpec { slot: Some(request), owner: "me".into(), ..JobSpec::default() }
}

fn named(name: &str) -> JobSpec {
    spec(SlotRequest::named(name).unwrap())
}

fn period(length: Duration, zone: &Calendar, started: &str) -> JobSpec {
    spec(SlotRequest::period(length, zone.clone(), at(started)))
}

fn daily(started: &str) -> JobSpec {
    period(DAY, &Calendar::UTC, started)
}

fn again(spec: JobSpec) -> JobSpec {
    JobSpec { mode: Mode::Again, ..spec }
}

fn day(day: u32) -> String {
    format!("2026-12-{day}T12:00:00Z")
}
