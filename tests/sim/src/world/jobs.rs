//! The quorum as a world for jobs. Their requests use the candidates' connections and the log.

use std::collections::{BTreeMap, VecDeque};

use tenure_core::{
    ElectionName, RequestId, Token, Value,
    backend::Slot,
    candidate::{Notice, Phase},
    ledger::{Command, Election, Outcome, Refusal},
    timing::Ttl,
};
use tenure_protocol::wire::{self, ClientFrame, ClientRequest, NodeFrame};
use tenure_replica::WriteRequest;
use tenure_world::Rng;

use super::{MS, Setup, World, shape};
use crate::{
    event::{Actor, AppAction, Event},
    faults::{FaultConfig, FaultCounts, Kind},
    invariants::{Invariants, Violation},
    jobs::{HostFault, HostState, JobEvent, JobWorld, Operation, Records, Reply},
    trace::Trace,
};

/// The contender numbers its own requests from 1.
const FIRST_REQUEST_NUMBER: u64 = 1 << 63;

#[derive(Debug, Default)]
pub(super) struct JobPort {
    events: VecDeque<JobEvent>,
    /// The generation of each process that awaits a reply, and the number of its request.
    pending: BTreeMap<usize, (u32, u64)>,
    /// The highest log index that any node has applied.
    applied: u64,
}

impl World {
    pub(crate) fn for_jobs(seed: u64, ttl: Ttl, keep_trace: bool) -> Self {
        let mut rng = Rng::new(seed);
        let mut setup = Setup::random(&mut rng);
        setup.elections.truncate(1);
        (setup.voters, setup.relays) = (setup.voters.min(3), setup.relays / 2);
        (setup.ttl, setup.observers) = (ttl, 0);
        // Heartbeats are most of the events, so a long ttl gets slow ones.
        setup.heartbeat += ttl.get() / 15;
        setup.election_timeout = setup.heartbeat * 5;
        let mut faults = FaultConfig::random(&mut rng);
        let excluded = [Kind::ClockRateOutOfBounds, Kind::ElectionPaused];
        faults.weights.retain(|(kind, _)| !excluded.contains(kind));
        (faults.bad_clocks, faults.resign_rate) = (false, 0);
        faults.fault_interval_ms = rng.pick(&[1, 2, 8]) * setup.ttl_ns() / MS;
        let mut world = Self::build(rng, setup, faults, None, keep_trace);
        world.jobs = Some(JobPort::default());
        world.schedule_first_fault();
        world
    }

    fn job_port(&mut self) -> &mut JobPort {
        self.jobs.as_mut().expect("the world was built for jobs")
    }

    fn job_name(&self) -> ElectionName {
        self.setup.elections[0].clone()
    }

    fn job_slot(&self, name: &Value, token: Token) -> Slot {
        Slot { election: self.job_name(), name: name.clone(), token }
    }

    pub(super) fn on_job_notice(&mut self, index: usize, notice: Notice) {
        match &notice {
            Notice::Elected { election, token } => self.on_elected(index, election.clone(), *token),
            Notice::Left { election } | Notice::Refused { election, .. } => {
                self.processes[index].client.unfollow(election);
            }
            _ => {}
        }
        self.job_port().events.push_back(JobEvent::Notice(index, notice));
    }

    /// Returns whether the frame responds to a job's request.
    pub(super) fn on_job_frame(&mut self, index: usize, frame: &NodeFrame) -> bool {
        let (Some(port), &NodeFrame::Answer { number, ref reply }) = (&self.jobs, frame) else {
            return false;
        };
        if port.pending.get(&index) != Some(&(self.processes[index].generation, number)) {
            return false;
        }
        let reply = match reply {
            wire::Reply::Confirmed => {
                let request = ClientRequest::Detail { election: self.job_name(), after: 0 };
                self.send_frame(index, ClientFrame { number, request });
                return true;
            }
            wire::Reply::Detail(None) => Reply::Records(Box::default()),
            wire::Reply::Detail(Some(detail)) => Reply::Records(Box::new(Records {
                slot: detail.slot.as_ref().map(|(name, token)| self.job_slot(name, *token)),
                job: detail.line.work.as_ref().and_then(|work| work.job.clone()),
                ..Records::default()
            })),
            wire::Reply::Outcome(outcome) => match outcome {
                Outcome::Taken { slot, token } => Reply::Slot(self.job_slot(slot, *token)),
                Outcome::Refused(Refusal::Later { why }) => Reply::unavailable(why),
                Outcome::Refused(refusal) => Reply::refused(&refusal.to_string()),
                _ => Reply::Done,
            },
            other => Reply::unavailable(&format!("{other:?}")),
        };
        self.job_port().events.push_back(JobEvent::Reply(index, number, reply));
        true
    }

    /// Shows the node's ledger to the invariants, if no node has applied as much before.
    pub(super) fn observe_job(&mut self, node: usize) {
        let (Some(port), Some(replica)) = (&self.jobs, &self.nodes[node].replica) else { return };
        let applied = replica.position().applied;
        if applied > port.applied {
            let election = replica.ledger().election(&self.setup.elections[0]);
            let records = election.map(|election| self.job_records(election)).unwrap_or_default();
            self.job_port().applied = applied;
            self.job_port().events.push_back(JobEvent::Stored(records.into()));
        }
    }

    fn job_records(&self, election: &Election) -> Records {
        let is_held = election.tenure().is_some();
        let last = election.history().next_back().filter(|_| !is_held);
        Records {
            slot: election.slot().map(|(name, token)| self.job_slot(name, token)),
            job: election.work().and_then(|work| work.job.clone()),
            is_held,
            is_paused: election.is_paused(),
            vacancy: last.map(|last| (last.token, election.expects_leader())),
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
        self.setup.candidates
    }

    fn host_state(&self, host: usize) -> HostState {
        let process = &self.processes[host];
        HostState {
            generation: process.generation,
            is_up: process.is_up && !process.is_closing,
            is_paused: self.is_paused(Actor::Process(host)),
            is_leader: self.acts_as_leader(host, &self.setup.elections[0]),
            clock: self.net.hosts[process.host].clock,
        }
    }

    fn campaign(&mut self, host: usize) {
        if self.processes[host].contender.phase(&self.setup.elections[0]) == Phase::Observing {
            self.act(host, AppAction::Campaign(self.job_name()));
            self.drive_process(host);
        }
    }

    fn resign(&mut self, host: usize) {
        let process = &mut self.processes[host];
        process.held_tenures.clear();
        process.running_work.clear();
        process.contender.resign(&self.setup.elections[0], None);
        self.drive_process(host);
    }

    fn request(&mut self, host: usize, operation: Operation) -> u64 {
        let election = self.job_name();
        let process = &mut self.processes[host];
        let (generation, number) = (process.generation, process.client.number());
        let id = RequestId { process: process.incarnation, number: FIRST_REQUEST_NUMBER + number };
        let write =
            |command| ClientRequest::Write { request: id, write: WriteRequest::Command(command) };
        let request = match operation {
            Operation::Read => ClientRequest::Detail { election, after: 0 },
            Operation::ReadLatest => ClientRequest::Confirm,
            Operation::Take(token, text) => {
                write(Command::Take { election, token, slot: Value::new(text).expect("a value") })
            }
            Operation::Report(token, report) => write(Command::Report { election, token, report }),
            Operation::Forget(_) => write(Command::Forget { election }),
            Operation::SetPaused(true) => write(Command::Pause { election }),
            Operation::SetPaused(false) => write(Command::Resume { election }),
        };
        if process.link.conn.is_none() {
            let reply = Reply::unavailable("there is no connection");
            self.job_port().events.push_back(JobEvent::Reply(host, number, reply));
        }
        self.job_port().pending.insert(host, (generation, number));
        self.send_frame(host, ClientFrame { number, request });
        number
    }

    fn inject(&mut self, host: usize, fault: HostFault) {
        let actor = Actor::Process(host);
        match fault {
            HostFault::Outage(duration) => {
                let mut hosts = Vec::from_iter(0..self.net.hosts.len());
                hosts.swap(0, self.host(actor));
                let cut = self.cut(shape::isolated(&hosts));
                self.schedule(duration, Event::HealCut(cut));
            }
            HostFault::Pause(duration) => {
                self.processes[host].paused_until = self.now + duration;
                self.schedule(
                    duration,
                    Event::Resume { actor, generation: self.generation(actor) },
                );
            }
            HostFault::Kill(duration) => {
                self.crash_process(host, false);
                self.schedule(duration, Event::Start(actor));
            }
        }
    }

    fn end_faults(&mut self) {
        self.stop_faults();
    }

    fn repair(&mut self) {
        self.run_operator_cleanup();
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
