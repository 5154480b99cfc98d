//! The simulation of one modelled store and the processes that contend on it.

use std::collections::{BTreeMap, VecDeque};

use tenure_core::{
    ElectionName, Incarnation, Moment, Revision, Token,
    backend::{
        Announcement, Change as Hint, HeldLease, LeaderRequest, MarkWrite, StoreError,
        StoreOperation, StoreResponse,
    },
    candidate::Phase,
    ledger::EndReason,
    timing::{Drift, Ttl},
};
use tenure_world::{Clock, Rng, Schedule};

use super::{
    Store, StoreMutant,
    cas::{CasMessage, CasRequest, CasStore},
    jobs::JobPort,
    model::{Change, LeaseStore},
    process::Process,
};
use crate::{
    event::Write,
    faults::{FaultCounts, Kind},
    invariants::{Invariants, Violation},
    jobs::{Operation, Reply},
    trace::Trace,
};

pub(super) const MS: u64 = 1_000_000;
/// A normal run has a few thousand events; one that exceeds this limit is livelocked.
const MAX_EVENTS: u64 = 500_000;
/// Number of past states kept for a failover to roll back to.
const MAX_ROLLBACK_STATES: usize = 64;

/// An input to a process. Inputs queue in arrival order while the process is paused.
#[derive(Debug)]
pub(super) enum ProcessInput {
    Response(u64, Result<StoreResponse, StoreError>, Vec<(HeldLease, LeaderRequest)>),
    Timeout(u64),
    /// The announcement for this election was answered, or has timed out.
    Announced(ElectionName),
    Hint(Hint),
    Cas(Box<CasMessage>),
    Job(u64, Reply),
    AppAction(AppAction),
}

/// An action of the simulated application.
#[derive(Debug)]
pub(super) enum AppAction {
    Campaign(ElectionName),
    Finish(ElectionName, Token),
    Write(ElectionName, Token),
}

/// A request to the store.
#[derive(Debug, Clone)]
pub(super) enum StoreRequest {
    /// With the process, if it waits for a lock.
    Operation(StoreOperation, Option<Incarnation>),
    Cas(CasRequest),
    Job(Box<Operation>),
}

#[derive(Debug)]
pub(super) enum Event {
    Request { from: usize, generation: u32, number: u64, request: StoreRequest },
    Deliver { to: usize, generation: u32, input: ProcessInput },
    Wake { process: usize, generation: u32 },
    Resume { process: usize, generation: u32 },
    Start(usize),
    Write(Write),
    Failover,
    StoreUp,
    InjectFault,
    Operate,
    Announce(usize, Announcement),
    WriteMark(ElectionName, MarkWrite),
}

/// Fault probabilities and delays for this run's store and network.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoreFaultConfig {
    pub(super) latency: u64,
    pub(super) late_rate: u32,
    pub(super) loss_rate: u32,
    pub(super) duplicate_rate: u32,
    pub(super) resign_rate: u32,
    pub(super) max_stop_delay: u64,
    pub(super) max_write_delay: u64,
    pub(super) fault_interval: u64,
}

pub(crate) struct World {
    pub(super) store: Store,
    pub(super) has_controls: bool,
    pub(super) mutant: Option<StoreMutant>,
    pub(super) rng: Rng,
    pub(super) now: u64,
    queue: Schedule<Event>,
    pub(super) elections: Vec<ElectionName>,
    pub(super) ttl: Ttl,
    pub(super) drift: Drift,
    pub(super) drift_ppm: i64,
    pub(super) faults: StoreFaultConfig,
    pub(super) faults_stopped: bool,
    pub(super) model: LeaseStore,
    pub(super) cas_store: CasStore,
    /// Set if the job simulation controls the candidates.
    pub(super) jobs: Option<JobPort>,
    /// Past states, each with its true time.
    history: VecDeque<(u64, LeaseStore)>,
    epoch: u64,
    pub(super) clock: Clock,
    pub(super) store_up: bool,
    /// When the store last rolled back to an older state.
    pub(super) rolled_back_at: Option<u64>,
    /// The store was restored from a backup, so tokens may fall and repeat.
    pub(super) is_restored: bool,
    /// The revisions from which elections were rolled back to lower ones.
    pub(super) lost_revisions: Vec<(ElectionName, Revision)>,
    /// Until when change notifications (hints) are lost.
    pub(super) hints_lost_until: u64,
    /// Set during the drill of locks: for how long a holder works at most.
    pub(super) max_lock_hold: Option<u64>,
    /// In that drill: how much later than any other request an announcement is answered.
    pub(super) announcement_delay: u64,
    /// In that drill: the waiters rely on notifications.
    pub(super) is_notified: bool,
    pub(super) processes: Vec<Process>,
    pub(super) resources: BTreeMap<ElectionName, Token>,
    pub(super) invariants: Invariants,
    pub(super) fault_counts: FaultCounts,
    pub(super) trace: Trace,
    pub(super) incarnations: u64,
    pub(super) vacated_at: BTreeMap<ElectionName, u64>,
    pub(super) longest_failover: u64,
}

impl World {
    pub(super) fn new(
        store: Store,
        seed: u64,
        mutant: Option<StoreMutant>,
        keep_trace: bool,
    ) -> Self {
        let mut rng = Rng::new(seed ^ 0x7374_6f72_6573);
        let (ttls_ms, process_counts) = match store {
            Store::Locks => ([300, 1000, 3000, 5000, 15_000], [3, 4, 6]),
            _ => ([100, 300, 1000, 1000, 3000], [2, 3, 3]),
        };
        let ttl_ms = rng.pick(&ttls_ms);
        let drift_ppm = rng.pick(&[1_000, 10_000, 10_000, 50_000]);
        let late_rate =
            if store.has_weakness(Store::LateResponses) { rng.pick(&[100, 300]) } else { 0 };
        let is_lossy = store.has_weakness(Store::LostResponses);
        let faults = StoreFaultConfig {
            latency: rng.pick(&[200_000, MS, 10 * MS]),
            late_rate,
            loss_rate: if is_lossy { rng.pick(&[50, 200]) } else { 2 },
            duplicate_rate: if is_lossy { rng.pick(&[50, 200]) } else { 0 },
            resign_rate: rng.pick(&[0, 300, 700]),
            max_stop_delay: rng.pick(&[1, 50, 500, 3000]) * MS,
            max_write_delay: rng.pick(&[1, 50, 500, 5000]) * MS,
            fault_interval: rng.pick(&[300, 1000, 2000]) * MS,
        };
        let names = ["x", "y"].into_iter().take(rng.pick(&[1, 2]));
        let elections: Vec<ElectionName> =
            names.map(|name| ElectionName::new(name).expect("a name of letters")).collect();
        let model = LeaseStore::new(store.has_weakness(Store::SharedLease), mutant);
        let mut world = Self {
            store,
            has_controls: store.has_controls(seed),
            mutant,
            now: 1000 * MS,
            queue: Schedule::default(),
            elections,
            ttl: Ttl::try_from(ttl_ms).expect("a ttl in range"),
            drift: Drift::from_ppm(drift_ppm),
            drift_ppm: i64::from(drift_ppm),
            faults,
            faults_stopped: false,
            model,
            cas_store: CasStore::default(),
            jobs: None,
            history: VecDeque::new(),
            epoch: 0,
            clock: Clock::new(0, 0, 0),
            store_up: true,
            rolled_back_at: None,
            is_restored: false,
            lost_revisions: Vec::new(),
            hints_lost_until: 0,
            max_lock_hold: None,
            announcement_delay: 0,
            is_notified: false,
            processes: Vec::new(),
            resources: BTreeMap::new(),
            invariants: Invariants::new(false),
            fault_counts: FaultCounts::default(),
            trace: Trace::new(keep_trace),
            incarnations: 0,
            vacated_at: BTreeMap::new(),
            longest_failover: 0,
            rng,
        };
        world.invariants.tokens.is_per_election = store == Store::CompareAndSwap;
        world.clock = world.random_clock();
        for index in 0..world.rng.pick(&process_counts) {
            let clock = world.random_clock();
            world.processes.push(Process::new(index, clock, world.ttl, world.drift));
            let delay = world.rng.below(200 * MS);
            world.schedule(delay, Event::Start(index));
        }
        let first_fault_delay = world.faults.fault_interval;
        world.schedule(first_fault_delay, Event::InjectFault);
        world
    }

    pub(super) fn random_clock(&mut self) -> Clock {
        let max_ppm = self.drift_ppm - 50;
        let is_at_drift_bound = self.store.has_weakness(Store::DriftingClock);
        let ppm = if is_at_drift_bound {
            self.rng.pick(&[-max_ppm, max_ppm])
        } else {
            self.rng.pick(&[-max_ppm, 0, max_ppm])
        };
        let mut clock = Clock::new(0, self.rng.below(1 << 40), 0);
        clock.set_rate(self.now, ppm);
        clock
    }

    pub(super) fn has_mutant(&self, mutant: StoreMutant) -> bool {
        self.mutant == Some(mutant)
    }

    pub(super) fn ttl_ns(&self) -> u64 {
        u64::try_from(self.ttl.get().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Deadline for every election to have a leader once faults stop. It allows for an unrenewed
    /// lease and its sessions to expire, the slowest stop of work, and a few request timeouts.
    pub(super) fn recovery_bound(&self) -> u64 {
        8 * self.ttl_ns() + 3000 * MS + 3000 * MS
    }

    pub(super) fn schedule(&mut self, delay: u64, event: Event) {
        self.queue.plan(self.now + delay, event);
    }

    /// Injects faults for a while, stops them, and finally restores a backup. Returns the time from
    /// the end of the faults until all clients were served.
    pub(super) fn run(&mut self) -> Result<u64, Violation> {
        let rounds = self.rng.between(10, 20);
        let mut backups = Vec::new();
        if self.has_controls {
            self.schedule(0, Event::Operate);
        }
        for _ in 0..rounds {
            backups.push(self.backup());
            self.run_until(self.now + self.ttl_ns().max(1000 * MS))?;
        }
        self.stop_faults();
        let elapsed = self.check_progress()?;
        self.check_transfers()?;
        if self.store == Store::Locks {
            self.drill_locks()?;
        }
        let backup = backups.swap_remove(self.rng.index(backups.len()));
        self.restore(backup);
        self.check_progress()?;
        Ok(elapsed)
    }

    /// Checks that all clients are served in time, and that leadership settles. Returns the time until
    /// they were served.
    fn check_progress(&mut self) -> Result<u64, Violation> {
        let start = self.now;
        while let Some(message) = self.unserved_reason() {
            if self.now > start + self.recovery_bound() {
                let message =
                    format!("not served within {} ms: {message}", self.recovery_bound() / MS);
                self.invariants.liveness.record(self.now, message);
            }
            self.run_until(self.now + 20 * MS)?;
        }
        let elapsed = self.now - start;
        self.run_until(self.now + 4 * self.ttl_ns() + 4000 * MS)?;
        let previous_leaders = self.leaders();
        if let Some(message) = self.unserved_reason() {
            self.invariants
                .liveness
                .record_unstable(self.now, format!("no longer served: {message}"));
        }
        self.run_until(self.now + 4 * self.ttl_ns())?;
        if previous_leaders != self.leaders() {
            let message =
                format!("{previous_leaders:?} led, then {:?}, without a fault", self.leaders());
            self.invariants.liveness.record_unstable(self.now, message);
        }
        self.invariants.first_violation().map_or(Ok(elapsed), Err)
    }

    pub(super) fn run_until(&mut self, end: u64) -> Result<(), Violation> {
        while self.step(end)? {}
        self.invariants.first_violation().map_or(Ok(()), Err)
    }

    /// Handles the next event. If none is due by `end`, moves true time there and returns false.
    pub(super) fn step(&mut self, end: u64) -> Result<bool, Violation> {
        let Some((time, event)) = self.queue.next(end) else {
            self.now = end;
            return Ok(false);
        };
        self.now = time;
        self.trace.count_event();
        self.dispatch(event);
        if self.trace.events() > MAX_EVENTS {
            self.invariants
                .machine_runs
                .record(time, format!("still running after {MAX_EVENTS} events"));
        }
        self.invariants.first_violation().map_or(Ok(true), Err)
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Request { from, generation, number, request } => {
                self.handle_request(from, generation, number, request);
            }
            Event::Deliver { to, generation, input } => self.deliver(to, generation, input),
            Event::Wake { process, generation } => self.wake(process, generation),
            Event::Resume { process, generation } => self.resume(process, generation),
            Event::Start(process) => self.start(process),
            Event::Write(write) => self.on_resource_write(&write),
            Event::Failover => self.failover(),
            Event::StoreUp => self.store_up = true,
            Event::InjectFault => self.inject_fault(),
            Event::Operate => self.operate(),
            Event::Announce(from, announcement) => self.receive_announcement(from, announcement),
            Event::WriteMark(election, write) => self.write_mark(&election, write),
        }
    }

    // The store

    pub(super) fn latency(&mut self) -> u64 {
        let latency = 50_000 + self.rng.below(self.faults.latency);
        if !self.faults_stopped && self.rng.permille(self.faults.late_rate) {
            self.fault_counts.add(Kind::ResponseLate);
            return latency + self.rng.below(self.ttl_ns() * 3 / 2);
        }
        latency
    }

    /// Sends a request from a process to the store.
    pub(super) fn send(&mut self, from: usize, number: u64, request: StoreRequest) {
        let generation = self.processes[from].generation;
        if !self.faults_stopped && self.rng.permille(self.faults.duplicate_rate) {
            self.fault_counts.add(Kind::RequestDuplicated);
            let delay = self.latency() + self.rng.below(2 * self.ttl_ns());
            self.schedule(
                delay,
                Event::Request { from, generation, number, request: request.clone() },
            );
        }
        if !self.faults_stopped && self.rng.permille(self.faults.loss_rate) {
            self.fault_counts.add(Kind::RequestLost);
            return;
        }
        // A request does not overtake the announcements before it, which share its connection.
        let delay = self.latency().max(self.processes[from].announced_at.saturating_sub(self.now));
        self.schedule(delay, Event::Request { from, generation, number, request });
    }

    fn handle_request(&mut self, from: usize, generation: u32, number: u64, request: StoreRequest) {
        if !self.store_up || self.processes[from].cut_until > self.now {
            return;
        }
        let moment = self.clock.at(self.now);
        self.trace.line(self.now, || format!("the store receives from p{from}: {request:?}"));
        let is_renewal =
            matches!(request, StoreRequest::Operation(StoreOperation::Renew { .. }, _));
        let input = match request {
            StoreRequest::Operation(request, waiter) => {
                let requests = self.model.requests_for(&request, moment);
                let response = self.model.execute(&request, waiter, moment);
                self.check_lock_order(from, &request, &response);
                ProcessInput::Response(number, response, requests)
            }
            StoreRequest::Job(operation) => {
                ProcessInput::Job(number, self.execute_job_operation(*operation))
            }
            StoreRequest::Cas(cas_request) => {
                ProcessInput::Cas(self.handle_cas_request(from, number, cas_request).into())
            }
        };
        if is_renewal {
            self.release_orphaned_holds(from, moment);
        }
        self.trace.mix(&[1, self.now, from as u64, number]);
        self.process_changes();
        if !self.faults_stopped && self.rng.permille(self.faults.loss_rate) {
            self.fault_counts.add(Kind::ResponseLost);
            return;
        }
        let delay = self.latency();
        self.schedule(delay, Event::Deliver { to: from, generation, input });
    }

    /// A process with a live session releases the tenures that it no longer wants.
    fn release_orphaned_holds(&mut self, from: usize, moment: Moment) {
        let process = &self.processes[from];
        let Some((session, _)) = process.contender.validity().filter(|_| process.is_up) else {
            return;
        };
        let contends =
            |election: &ElectionName| process.contender.phase(election) != Phase::Observing;
        self.model.release_orphans(session, moment, contends);
    }

    /// Checks the store's changes against the invariants, and sends hints.
    fn process_changes(&mut self) {
        for change in self.model.take_changes() {
            self.trace.line(self.now, || format!("the store: {change:?}"));
            let election = match change {
                Change::Granted { election, token, session, expired_token } => {
                    if !self.is_restored {
                        self.invariants.on_grant(self.now, &election, token, session);
                    }
                    if let Some(expired_token) = expired_token {
                        self.check_ended(&election, expired_token, false);
                    }
                    election
                }
                Change::Released { election, token } => {
                    self.check_ended(&election, token, true);
                    election
                }
            };
            self.send_hints(&election, || {
                ProcessInput::Hint(Hint::Elections(vec![election.clone()]))
            });
        }
        if self.history.len() >= MAX_ROLLBACK_STATES {
            self.history.pop_front();
        }
        if self.store == Store::RollsBack {
            self.history.push_back((self.now, self.model.clone()));
        }
    }

    /// Whether a rollback happened so recently that lost grants may still be valid locally.
    pub(super) fn in_rollback_grace(&self) -> bool {
        let grace = 2 * self.ttl_ns() + 100 * MS;
        self.rolled_back_at.is_some_and(|time| self.now < time + grace)
    }

    pub(super) fn check_ended(&mut self, election: &ElectionName, token: Token, voluntary: bool) {
        for index in 0..self.processes.len() {
            let process = &self.processes[index];
            let held = process.held_tenures.get(election).is_some_and(|(held, _)| *held == token);
            let reason = if voluntary { EndReason::Resigned } else { EndReason::Expired };
            if held && self.acts_as_leader(index, election) && !self.in_rollback_grace() {
                self.invariants.lease_respected.record(self.now, index, election, token, reason);
            }
            if voluntary && process.is_up && process.running_work.get(election) == Some(&token) {
                self.invariants.work_stopped.record(self.now, index, election, token, reason);
            }
        }
    }

    pub(super) fn send_hints(&mut self, election: &ElectionName, input: impl Fn() -> ProcessInput) {
        for to in 0..self.processes.len() {
            if !self.processes[to].subscriptions.contains(election) {
                continue;
            }
            if self.hints_lost_until > self.now {
                self.fault_counts.add(Kind::HintLost);
                continue;
            }
            let delay = self.latency();
            let generation = self.processes[to].generation;
            self.schedule(delay, Event::Deliver { to, generation, input: input() });
        }
    }

    /// Fails the store over to a host with its own clock and possibly an older state.
    fn failover(&mut self) {
        self.fault_counts.add(Kind::StoreFailedOver);
        let previous = self.model.clone();
        let rolls_back = self.store == Store::RollsBack;
        if rolls_back && let Some(max_steps_back) = self.history.len().checked_sub(1) {
            let steps_back = self.rng.index(max_steps_back.min(8) + 1);
            let restored_index = self.history.len() - 1 - steps_back;
            if steps_back > 0 {
                self.fault_counts.add(Kind::StoreRolledBack);
                self.rolled_back_at = Some(self.now);
                self.lose_job_writes(self.history[restored_index + 1].0);
            }
            self.model = self.history[restored_index].1.clone();
            self.history.truncate(restored_index + 1);
        }
        self.clock = self.random_clock();
        let moment = self.clock.at(self.now);
        self.epoch += 1;
        self.model.fail_over(moment, rolls_back.then_some(self.epoch));
        self.record_lost_revisions(&previous);
        self.model.take_changes();
        self.trace.line(self.now, || String::from("the store fails over"));
        self.store_up = false;
        let downtime = self.rng.below(500 * MS);
        self.schedule(downtime, Event::StoreUp);
    }

    pub(super) fn set_store_rate(&mut self) {
        let ppm = self.rng.pick(&[-1, 1]) * (self.drift_ppm - 50);
        self.clock.set_rate(self.now, ppm);
    }

    pub(super) fn held_token(&self, election: &ElectionName) -> Option<Token> {
        let holder = self.model.election_state(election, self.clock.at(self.now)).holder;
        holder.map(|(_, leader)| leader.token).or(self.cas_store.held_token(election))
    }

    // Liveness checks

    pub(super) fn leaders(&self) -> BTreeMap<ElectionName, (usize, Token)> {
        let active = self.active_leaders().into_iter();
        active.map(|(election, index, token)| (election, (index, token))).collect()
    }

    fn unserved_reason(&self) -> Option<String> {
        if !self.store_up {
            return Some(String::from("the store is down"));
        }
        let leaders = self.leaders();
        for election in &self.elections {
            let Some((leader, token)) = leaders.get(election) else {
                return Some(format!("nobody leads {election}"));
            };
            if let Some(mismatch) = self.standby_mismatch(election) {
                return Some(mismatch);
            }
            let held = self.held_token(election);
            if held != Some(*token) {
                return Some(format!("p{leader} leads {election} with {token}, not {held:?}"));
            }
            for (index, process) in self.processes.iter().enumerate() {
                let seen = process.views.get(election).copied().flatten();
                if seen != Some(*token) {
                    return Some(format!("p{index} sees {seen:?} for {election}, not {token}"));
                }
            }
        }
        None
    }

    pub(super) fn moment(&self, index: usize) -> Moment {
        self.processes[index].clock.at(self.now)
    }
}
