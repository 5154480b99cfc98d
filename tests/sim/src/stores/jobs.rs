//! A modelled store as a world for jobs. It accepts their writes from any tenure, however late.

use std::collections::VecDeque;

use tenure_core::{
    Value,
    backend::Slot,
    candidate::{Notice, Phase},
    timing::Ttl,
    work::Work,
};

use super::{
    Store,
    world::{AppAction, Event, StoreRequest, World},
};
use crate::{
    faults::FaultCounts,
    invariants::{Invariants, Violation},
    jobs::{HostFault, HostState, JobEvent, JobWorld, Operation, Records, Reply},
    trace::Trace,
};

/// Number of runs that the library keeps in an external store.
const MAX_RUNS: usize = 8;

#[derive(Debug, Default)]
pub(super) struct JobPort {
    pub(super) events: VecDeque<JobEvent>,
    last_number: u64,
    /// Every state of the records, with the true time of its write.
    versions: Vec<(u64, Records)>,
}

impl JobPort {
    fn records(&self) -> Records {
        self.versions.last().map(|(_, records)| records.clone()).unwrap_or_default()
    }
}

impl World {
    pub(crate) fn for_jobs(store: Store, seed: u64, ttl: Ttl, keep_trace: bool) -> Self {
        let mut world = Self::new(store, seed, None, keep_trace);
        world.elections.truncate(1);
        world.ttl = ttl;
        world.faults.resign_rate = 0;
        world.faults.fault_interval = world.rng.pick(&[1, 2, 8]) * world.ttl_ns();
        // A run takes a dozen messages, so few would finish at the full rates.
        let divisor = world.rng.pick(&[1, 4, 4]);
        world.faults.late_rate /= divisor;
        world.faults.loss_rate /= divisor;
        world.jobs = Some(JobPort::default());
        world
    }

    pub(super) fn job_port(&mut self) -> &mut JobPort {
        self.jobs.as_mut().expect("the world was built for jobs")
    }

    pub(super) fn on_job_notice(&mut self, index: usize, notice: Notice) {
        if let Notice::Elected { election, token } = &notice {
            self.on_elected(index, election.clone(), *token);
        }
        self.job_port().events.push_back(JobEvent::Notice(index, notice));
    }

    pub(super) fn execute_job_operation(&mut self, operation: Operation) -> Reply {
        let (now, election) = (self.now, self.elections[0].clone());
        let is_held = self.held_token(&election).is_some();
        let port = self.job_port();
        let mut records = Records { is_held, ..port.records() };
        let reply = match operation {
            Operation::Read | Operation::ReadLatest => return Reply::Records(records.into()),
            Operation::Take(token, text) => {
                let name = Value::new(text).expect("a value");
                let slot = Slot { election, name, token }.after(records.slot.take());
                Reply::Slot(records.slot.insert(slot).clone())
            }
            Operation::Report(_, report) => {
                let mut work = Work::default();
                work.job = records.job;
                work.apply(report, MAX_RUNS);
                records.job = work.job;
                Reply::Done
            }
            Operation::Forget(expected) => match records.job.take_if(|job| *job == expected) {
                Some(_) => Reply::Done,
                None => return Reply::refused("the run record has changed"),
            },
            Operation::SetPaused(_) => {
                return Reply::refused("the modelled stores do not pause jobs");
            }
        };
        port.versions.push((now, records.clone()));
        port.events.push_back(JobEvent::Stored(records.into()));
        reply
    }

    /// Undoes the job's writes from this true time on.
    pub(super) fn lose_job_writes(&mut self, since: u64) {
        if let Some(port) = &mut self.jobs {
            port.versions.retain(|(written_at, _)| *written_at < since);
            let stored = JobEvent::Stored(port.records().into());
            port.events.extend([JobEvent::DataLost { since }, stored]);
        }
    }
}

impl JobWorld for World {
    fn now(&self) -> u64 {
        self.now
    }

    fn advance(&mut self, until: u64) -> Result<(), Violation> {
        if self.job_port().events.is_empty() { self.step(until).map(drop) } else { Ok(()) }
    }

    fn next_event(&mut self) -> Option<JobEvent> {
        self.job_port().events.pop_front()
    }

    fn host_count(&self) -> usize {
        self.processes.len()
    }

    fn host_state(&self, host: usize) -> HostState {
        let process = &self.processes[host];
        HostState {
            generation: process.generation,
            is_up: process.is_up,
            is_paused: process.paused_until > self.now,
            is_leader: self.acts_as_leader(host, &self.elections[0]),
            clock: process.clock,
        }
    }

    fn campaign(&mut self, host: usize) {
        if self.processes[host].contender.phase(&self.elections[0]) == Phase::Observing {
            self.act(host, AppAction::Campaign(self.elections[0].clone()));
            self.drive(host);
        }
    }

    fn resign(&mut self, host: usize) {
        let process = &mut self.processes[host];
        process.held_tenures.clear();
        process.running_work.clear();
        process.contender.resign(&self.elections[0], None);
        self.drive(host);
    }

    fn request(&mut self, host: usize, operation: Operation) -> u64 {
        self.job_port().last_number += 1;
        let number = self.job_port().last_number;
        self.send(host, number, StoreRequest::Job(operation.into()));
        number
    }

    fn inject(&mut self, host: usize, fault: HostFault) {
        let process = &mut self.processes[host];
        match fault {
            HostFault::Outage(duration) => process.cut_until = self.now + duration,
            HostFault::Pause(duration) => {
                process.paused_until = self.now + duration;
                let generation = process.generation;
                self.schedule(duration, Event::Resume { process: host, generation });
            }
            HostFault::Kill(duration) => {
                self.kill(host);
                self.schedule(duration, Event::Start(host));
            }
        }
    }

    fn end_faults(&mut self) {
        self.stop_faults();
    }

    fn trace(&mut self) -> &mut Trace {
        &mut self.trace
    }

    fn fault_counts(&mut self) -> &mut FaultCounts {
        &mut self.fault_counts
    }

    fn invariants(&self) -> &Invariants {
        &self.invariants
    }
}
