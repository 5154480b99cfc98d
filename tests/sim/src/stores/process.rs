//! A simulated process: a real contender and store adapter, run by a driver that mirrors the
//! library's lease worker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, SessionId, Token, View,
    backend::{AdapterEffect, StoreAdapter, StoreError, StoreEvent, StoreOperation, StoreResponse},
    candidate::{Action, Contender, Phase},
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_world::Clock;

use super::{
    Store, StoreMutant,
    cas::CasClient,
    world::{Event, MS, ProcessInput, StoreRequest, World},
};
use crate::{faults::Kind, jobs::JobEvent, trace::hash_bytes};

pub(super) struct Process {
    pub(super) candidate: CandidateId,
    pub(super) clock: Clock,
    pub(super) generation: u32,
    pub(super) is_up: bool,
    pub(super) incarnation: Incarnation,
    pub(super) contender: Contender,
    pub(super) adapter: StoreAdapter,
    pub(super) cas: CasClient,
    /// Tenures granted to the application and not yet released. The flag is true while it leads.
    pub(super) held_tenures: BTreeMap<ElectionName, (Token, bool)>,
    pub(super) running_work: BTreeMap<ElectionName, Token>,
    pub(super) subscriptions: BTreeSet<ElectionName>,
    /// What an observer of this process sees.
    pub(super) views: BTreeMap<ElectionName, Option<Token>>,
    pub(super) paused_until: u64,
    pub(super) cut_until: u64,
    /// When its last announcement reaches the store.
    pub(super) announced_at: u64,
    /// For [`StoreMutant::AnnouncementsPileUp`]: when the last of them will have been answered.
    pub(super) piled_up_until: u64,
    inbox: VecDeque<ProcessInput>,
    wakes_at: u64,
    /// Operations awaiting a response. A renewal has its session and number.
    in_flight: BTreeMap<u64, Option<(SessionId, u64)>>,
    last_renewal: Option<(SessionId, u64)>,
    /// The deadline used by the mutant that counts the lease from the acknowledgement.
    mutant_deadline: Moment,
}

impl Process {
    pub(super) fn new(index: usize, clock: Clock, ttl: Ttl, drift: Drift) -> Self {
        let incarnation = Incarnation::from_random(0);
        Self {
            candidate: CandidateId::new(format!("p{index}")).expect("a name of letters"),
            clock,
            generation: 0,
            is_up: false,
            incarnation,
            contender: Contender::new(incarnation, ttl, drift),
            adapter: StoreAdapter::new(ttl),
            cas: CasClient::default(),
            held_tenures: BTreeMap::new(),
            running_work: BTreeMap::new(),
            subscriptions: BTreeSet::new(),
            views: BTreeMap::new(),
            paused_until: 0,
            cut_until: 0,
            announced_at: 0,
            piled_up_until: 0,
            inbox: VecDeque::new(),
            wakes_at: u64::MAX,
            in_flight: BTreeMap::new(),
            last_renewal: None,
            mutant_deadline: Moment::default(),
        }
    }
}

impl World {
    pub(super) fn start(&mut self, index: usize) {
        if self.processes[index].is_up {
            return;
        }
        self.incarnations += 1;
        let drift = match self.mutant {
            Some(StoreMutant::NoDrift) => Drift::from_ppm(0),
            Some(StoreMutant::DriftOfOneSide) => self.drift,
            _ => self.drift.of_both_sides(),
        };
        let incarnation = Incarnation::from_random(self.incarnations << 32);
        let old = &self.processes[index];
        let clock = old.clock;
        let generation = old.generation + 1;
        self.processes[index] = Process {
            generation,
            is_up: true,
            incarnation,
            contender: Contender::new(incarnation, self.ttl, drift)
                .with_controls(self.has_controls),
            ..Process::new(index, clock, self.ttl, drift)
        };
        if self.has_controls {
            self.processes[index].adapter = StoreAdapter::new(self.ttl).with_controls();
        }
        self.trace.line(self.now, || format!("p{index} starts as {incarnation}"));
        self.start_application(index);
        self.drive(index);
    }

    /// Kills the process without a graceful shutdown.
    pub(super) fn kill(&mut self, index: usize) {
        let held: Vec<ElectionName> = self.processes[index].held_tenures.keys().cloned().collect();
        for election in held {
            if self.acts_as_leader(index, &election) {
                self.vacated_at.insert(election, self.now);
            }
        }
        let process = &mut self.processes[index];
        process.is_up = false;
        process.generation += 1;
        process.paused_until = 0;
        process.held_tenures.clear();
        process.running_work.clear();
        process.subscriptions.clear();
        self.trace.line(self.now, || format!("p{index} dies"));
    }

    pub(super) fn deliver(&mut self, index: usize, generation: u32, input: ProcessInput) {
        let process = &mut self.processes[index];
        if process.generation != generation || !process.is_up {
            return;
        }
        if process.paused_until > self.now {
            process.inbox.push_back(input);
            return;
        }
        self.handle_input(index, input);
        self.drive(index);
    }

    fn handle_input(&mut self, index: usize, input: ProcessInput) {
        let now = self.moment(index);
        match input {
            ProcessInput::Response(number, result, requests) => {
                // Ignore responses to requests that have timed out.
                let Some(renewal) = self.processes[index].in_flight.remove(&number) else {
                    return self.fault_counts.add(Kind::ResponseAfterTimeout);
                };
                if let Some((session, renewal)) = renewal
                    && matches!(&result, Ok(StoreResponse::Lapsed(lapsed)) if lapsed.is_empty())
                    && self.has_mutant(StoreMutant::RenewsOmittedTenures)
                {
                    self.processes[index].contender.on_renewed(session, renewal, now);
                }
                if let Some((session, renewal)) = self.processes[index].last_renewal
                    && matches!(&result, Ok(StoreResponse::States(_) | StoreResponse::Blocked(..)))
                    && self.processes[index].held_tenures.is_empty()
                    && self.has_mutant(StoreMutant::GrantCountsFromResponse)
                {
                    self.processes[index].contender.on_renewed(session, renewal, now);
                }
                for (lease, request) in requests {
                    self.processes[index].adapter.on_request(
                        &lease.election,
                        lease.token,
                        request,
                        now,
                    );
                }
                self.processes[index].adapter.on_result(number, result, now);
            }
            ProcessInput::Timeout(number) => {
                self.processes[index].cas.cancel(number);
                let Some(renewal) = self.processes[index].in_flight.remove(&number) else {
                    return;
                };
                let error = StoreError::Unavailable { why: String::from("the request timed out") };
                let result =
                    if renewal.is_some() && self.has_mutant(StoreMutant::TimeoutCountsAsRenewal) {
                        Ok(StoreResponse::Lapsed(Vec::new()))
                    } else {
                        Err(error)
                    };
                self.processes[index].adapter.on_result(number, result, now);
            }
            ProcessInput::Announced(election) => {
                self.processes[index].adapter.on_announced(&election, now);
            }
            ProcessInput::Hint(_) if self.has_mutant(StoreMutant::WaiterIgnoresHints) => {}
            ProcessInput::Hint(change) => self.processes[index].adapter.changed(change, now),
            ProcessInput::Cas(message) => self.on_cas_message(index, *message),
            ProcessInput::Job(number, reply) => {
                self.job_port().events.push_back(JobEvent::Reply(index, number, reply));
            }
            ProcessInput::AppAction(act) => self.act(index, act),
        }
    }

    pub(super) fn resume(&mut self, index: usize, generation: u32) {
        let process = &self.processes[index];
        if process.generation != generation || !process.is_up || process.paused_until > self.now {
            return;
        }
        self.trace.line(self.now, || format!("p{index} resumes"));
        let inbox = std::mem::take(&mut self.processes[index].inbox);
        // Randomise whether timers or queued inputs are handled first.
        if self.rng.percent(50) {
            self.drive(index);
        }
        for input in inbox {
            if self.processes[index].generation == generation && self.processes[index].is_up {
                self.handle_input(index, input);
                self.drive(index);
            }
        }
        self.drive(index);
    }

    pub(super) fn wake(&mut self, index: usize, generation: u32) {
        let process = &mut self.processes[index];
        if process.generation != generation || !process.is_up || process.wakes_at != self.now {
            return;
        }
        process.wakes_at = u64::MAX;
        if process.paused_until <= self.now {
            self.drive(index);
        }
    }

    /// Ticks both state machines and handles their outputs until none are left.
    pub(super) fn drive(&mut self, index: usize) {
        let now = self.moment(index);
        let mutant_deadline = self.processes[index].mutant_deadline;
        let process = &mut self.processes[index];
        if !process.is_up {
            return;
        }
        process.adapter.tick(now);
        let is_expired =
            process.contender.validity().is_some_and(|(_, valid_until)| valid_until <= now);
        if !is_expired || now >= mutant_deadline {
            process.contender.tick(now);
        }
        loop {
            let process = &mut self.processes[index];
            if let Some(action) = process.contender.poll() {
                match action {
                    Action::Ask { request, command } => {
                        process.adapter.submit(request, command, now);
                    }
                    Action::Renew { session, renewal } => {
                        process.last_renewal = Some((session, renewal));
                        process.adapter.renew(session, renewal);
                    }
                    Action::Tell(notice) => self.on_notice(index, notice),
                }
                continue;
            }
            if let Some(announcement) = process.adapter.poll_announcement() {
                self.send_announcement(index, announcement);
                continue;
            }
            let Some(effect) = process.adapter.poll() else { break };
            self.handle_effect(index, effect, now);
        }
        self.check_one_holder();
        self.arm_timer(index);
    }

    fn handle_effect(&mut self, index: usize, effect: AdapterEffect, now: Moment) {
        let process = &mut self.processes[index];
        match effect {
            AdapterEffect::Run { number, step } => {
                let skips_polls = self.mutant == Some(StoreMutant::WaitsForHints);
                if skips_polls && matches!(step, StoreOperation::Look(_)) {
                    return;
                }
                let is_renewal = matches!(step, StoreOperation::Renew { .. });
                process.in_flight.insert(number, process.last_renewal.filter(|_| is_renewal));
                let (generation, waiter) = (process.generation, process.adapter.waiter_of(&step));
                let short_timeout = self.mutant == Some(StoreMutant::TimeoutCountsAsRenewal);
                let request_timeout =
                    if short_timeout { self.ttl.get() / 8 } else { self.ttl.get() };
                let timeout = process.clock.true_time_of(now + request_timeout) - self.now;
                let input = ProcessInput::Timeout(number);
                self.schedule(timeout, Event::Deliver { to: index, generation, input });
                match self.store {
                    Store::CompareAndSwap => self.start_cas_operation(index, number, step),
                    _ => self.send(index, number, StoreRequest::Operation(step, waiter)),
                }
            }
            AdapterEffect::Follow(election) => _ = process.subscriptions.insert(election),
            AdapterEffect::Unfollow(election) => _ = process.subscriptions.remove(&election),
            AdapterEffect::Say(event) => self.on_adapter_event(index, event, now),
        }
    }

    fn on_adapter_event(&mut self, index: usize, event: StoreEvent, now: Moment) {
        let latest_renewal = self.processes[index].last_renewal.map_or(0, |(_, number)| number);
        let process = &mut self.processes[index];
        match event {
            StoreEvent::Outcome(request, outcome) => {
                self.trace
                    .line(self.now, || format!("p{index} receives {outcome:?} for {request}"));
                process.contender.on_response(request, &outcome, now);
            }
            StoreEvent::Renewed(session, renewal) => {
                let uses_latest = self.mutant == Some(StoreMutant::AckAttributedToLatest);
                let renewal = if uses_latest { latest_renewal } else { renewal };
                process.contender.on_renewed(session, renewal, now);
                if self.mutant == Some(StoreMutant::CountsFromReceipt) {
                    let drift = self.drift.of_both_sides();
                    process.mutant_deadline = holder_deadline(now, self.ttl, drift);
                }
            }
            StoreEvent::Obstructed(..) => {}
            StoreEvent::Gone(session) => process.contender.on_session_gone(session, now),
            StoreEvent::Seen(update) => {
                let leader_token = match &update.observation.view {
                    View::Led(leader) => Some(leader.token),
                    View::Vacant | View::Unknown => None,
                };
                process.views.insert(update.election.clone(), leader_token);
                let withholds = self.mutant == Some(StoreMutant::EvictionWithheld);
                if let Some(seen) = update.seen.as_ref().filter(|seen| !(seen.revoked && withholds))
                {
                    process.contender.on_update(&update.election, seen, now);
                }
                self.check_view(index, &update.election, update.observation.revision);
                let name = hash_bytes(update.election.as_str().as_bytes());
                let revision = update.observation.revision.get();
                self.trace.mix(&[2, self.now, index as u64, name, revision]);
            }
        }
    }

    fn arm_timer(&mut self, index: usize) {
        let now = self.moment(index);
        let process = &self.processes[index];
        let deadlines = process.contender.next_deadline().into_iter();
        let deadlines = deadlines.chain(process.adapter.next_deadline());
        let Some(next) = deadlines.min() else { return };
        let next = next.max(now);
        let is_expired =
            process.contender.validity().is_some_and(|(_, valid_until)| valid_until <= next);
        let next = if is_expired { next.max(process.mutant_deadline) } else { next };
        let due_at = process.clock.true_time_of(next).max(self.now + 1);
        if due_at < process.wakes_at {
            self.processes[index].wakes_at = due_at;
            let generation = self.processes[index].generation;
            self.schedule(due_at - self.now, Event::Wake { process: index, generation });
        }
    }

    /// Resets the timer after the process's clock changed its rate.
    pub(super) fn rearm_timer(&mut self, index: usize) {
        self.processes[index].wakes_at = self.now + MS;
        let generation = self.processes[index].generation;
        self.schedule(MS, Event::Wake { process: index, generation });
    }

    pub(super) fn acts_as_leader(&self, index: usize, election: &ElectionName) -> bool {
        let process = &self.processes[index];
        let valid_until =
            process.contender.validity().map_or(Moment::default(), |(_, valid_until)| valid_until);
        process.is_up
            && process.contender.phase(election) == Phase::Leading
            && self.moment(index) < valid_until.max(process.mutant_deadline)
    }

    /// The processes whose lease is valid locally at the current true time.
    pub(super) fn active_leaders(&self) -> Vec<(ElectionName, usize, Token)> {
        let mut active_leaders = Vec::new();
        for (index, process) in self.processes.iter().enumerate() {
            for (election, (token, _)) in &process.held_tenures {
                if self.acts_as_leader(index, election) {
                    active_leaders.push((election.clone(), index, *token));
                }
            }
        }
        active_leaders
    }

    fn check_one_holder(&mut self) {
        let active_leaders = self.active_leaders();
        if !self.in_rollback_grace() {
            self.invariants.one_holder.check(self.now, &active_leaders);
        }
    }
}
