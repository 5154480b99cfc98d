//! A process without a log: a real contender with its driver, an observer, an operator or a relay.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, Revision, Token, View,
    candidate::{Action, Contender, Phase},
    ledger::{Command, Outcome},
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_protocol::{
    client_connection::{ClientConnection, ContenderUpdate},
    wire::{NodeFrame, Push},
};
use tenure_replica::WriteRequest;

use super::{
    MS, World, link::Link, net::CloseMode, relay::RelayNode, ttl_changes::EarlyTtlChanges,
};
use crate::{
    event::{Actor, ActorInput, AppAction, Event, Packet},
    faults::Kind,
    mutant::Mutant,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Candidate,
    Observer,
    Operator,
    Relay,
}

/// The application's state for one tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TenureState {
    Leading,
    /// A handover was requested or the tenure was lost, so the work must stop.
    Stopping,
}

pub(crate) struct Process {
    pub(crate) role: Role,
    pub(crate) candidate: CandidateId,
    pub(crate) host: usize,
    pub(crate) generation: u32,
    pub(crate) is_up: bool,
    pub(crate) incarnation: Incarnation,
    pub(crate) contender: Contender,
    pub(crate) client: ClientConnection,
    pub(crate) link: Link,
    /// Set while a relay is up.
    pub(crate) relay: Option<RelayNode>,
    /// Tenures granted to the application and not yet released.
    pub(crate) held_tenures: BTreeMap<ElectionName, (Token, TenureState)>,
    /// Elections whose work is running, with the token that it uses.
    pub(crate) running_work: BTreeMap<ElectionName, Token>,
    pub(crate) paused_until: u64,
    pub(crate) inbox: VecDeque<ActorInput>,
    pub(crate) wakes_at: u64,
    /// An observer's last view: revision, token, and whether it is still known.
    pub(crate) views: BTreeMap<ElectionName, (Revision, Option<Token>, bool)>,
    /// The deadline used by the mutant that counts the lease from the acknowledgement.
    pub(crate) mutant_deadline: Moment,
    /// The tenure that this process moved to another contender, and the deadline that the previous
    /// contender gave.
    pub(crate) moved_tenure: Option<(Token, Moment)>,
    /// Number of requests sent as an operator.
    pub(crate) requests: u64,
    pub(crate) is_closing: bool,
    /// Extra TTL changes that a mutant adds to those of the contender.
    pub(crate) early_ttl_changes: EarlyTtlChanges,
    last_session: Option<tenure_core::SessionId>,
    /// The host's total suspended time when this process started.
    suspended_before_start: u64,
}

impl Process {
    pub(crate) fn new(index: usize, role: Role, host: usize, ttl: Ttl, drift: Drift) -> Self {
        let incarnation = Incarnation::from_random(0);
        Self {
            role,
            candidate: candidate(index),
            host,
            generation: 0,
            is_up: false,
            incarnation,
            contender: Contender::new(incarnation, ttl, drift).keep_session_while_waiting(),
            client: ClientConnection::default(),
            link: Link::default(),
            relay: None,
            held_tenures: BTreeMap::new(),
            running_work: BTreeMap::new(),
            paused_until: 0,
            inbox: VecDeque::new(),
            wakes_at: u64::MAX,
            views: BTreeMap::new(),
            mutant_deadline: Moment::default(),
            moved_tenure: None,
            requests: 0,
            is_closing: false,
            early_ttl_changes: EarlyTtlChanges::default(),
            last_session: None,
            suspended_before_start: 0,
        }
    }
}

pub(crate) fn candidate(index: usize) -> CandidateId {
    CandidateId::new(format!("p{index}")).expect("a name of letters")
}

impl World {
    pub(crate) fn moment(&self, index: usize) -> Moment {
        let moment = self.net.hosts[self.processes[index].host].clock.at(self.now);
        moment - self.missed_during_suspend(index)
    }

    pub(crate) fn process_true_time(&self, index: usize, moment: Moment) -> u64 {
        self.net.hosts[self.processes[index].host]
            .clock
            .true_time_of(moment + self.missed_during_suspend(index))
    }

    /// The time missed by a clock that stops during suspend. Zero without that mutant.
    fn missed_during_suspend(&self, index: usize) -> Duration {
        let process = &self.processes[index];
        let host = &self.net.hosts[process.host];
        let remaining_suspend = host.suspended_until.saturating_sub(self.now);
        let suspended_time = host
            .total_suspended
            .saturating_sub(process.suspended_before_start)
            .saturating_sub(remaining_suspend);
        match self.mutant {
            Some(Mutant::ClockStandsStill) => Duration::from_nanos(suspended_time),
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn start_process(&mut self, index: usize) {
        let new_incarnation = self.new_incarnation();
        let reuses_incarnation =
            self.has_mutant(Mutant::SameIncarnation) && self.processes[index].generation > 0;
        let incarnation =
            if reuses_incarnation { self.processes[index].incarnation } else { new_incarnation };
        let drift = match self.mutant {
            Some(Mutant::NoDrift) => Drift::from_ppm(0),
            _ => self.setup.drift(),
        };
        let ttl = self.setup.ttl;
        let suspended_time = self.net.hosts[self.processes[index].host].total_suspended;
        let relay = (self.processes[index].role == Role::Relay).then(|| self.new_relay());
        let process = &mut self.processes[index];
        let role = process.role;
        let host = process.host;
        let generation = process.generation + 1;
        *process = Process {
            generation,
            is_up: true,
            incarnation,
            contender: Contender::new(incarnation, ttl, drift).keep_session_while_waiting(),
            relay,
            suspended_before_start: suspended_time,
            ..Process::new(index, role, host, ttl, drift)
        };
        self.trace.line(self.now, || format!("p{index} starts as {incarnation}"));
        self.start_link(index);
        self.start_application(index);
        self.drive_process(index);
    }

    /// Kills the process without a graceful shutdown.
    pub(crate) fn crash_process(&mut self, index: usize, power_loss: bool) {
        let mode = if power_loss { CloseMode::Silent } else { CloseMode::Graceful };
        let process = &mut self.processes[index];
        if !process.is_up {
            return;
        }
        let held: Vec<ElectionName> = self.processes[index].held_tenures.keys().cloned().collect();
        for election in held {
            if self.acts_as_leader(index, &election) {
                self.vacated_at.insert(election, self.now);
            }
        }
        let process = &mut self.processes[index];
        (process.is_up, process.relay) = (false, None);
        process.generation += 1;
        process.paused_until = 0;
        process.inbox.clear();
        process.held_tenures.clear();
        process.running_work.clear();
        let incarnation = process.incarnation;
        self.trace.line(self.now, || format!("p{index} dies (power lost: {power_loss})"));
        self.close_all_conns(Actor::Process(index), mode);
        if !power_loss {
            self.report_death(Actor::Process(index), incarnation, None);
        }
    }

    pub(crate) fn handle_process_input(&mut self, index: usize, input: ActorInput) {
        let Some(input) = self.handle_link_input(index, input) else { return };
        match input {
            _ if self.processes[index].role == Role::Relay => self.handle_relay_input(index, input),
            ActorInput::Received { packet: Packet::ToClient(frame), .. } => {
                self.on_node_frame(index, *frame);
            }
            ActorInput::AppAction(action) => self.act(index, action),
            _ => {}
        }
    }

    fn on_node_frame(&mut self, index: usize, frame: NodeFrame) {
        if self.on_job_frame(index, &frame) {
            return;
        }
        let now = self.moment(index);
        let is_ordered =
            matches!(frame, NodeFrame::Contests(_)) && !self.has_mutant(Mutant::RollbackIgnored);
        let contests = match frame {
            NodeFrame::Answer { number, reply } => {
                let process = &mut self.processes[index];
                let was_awaiting_quorum = process.client.awaits_quorum();
                let event = process.client.on_response(number, reply, now);
                if was_awaiting_quorum && !process.client.awaits_quorum() {
                    process.link.finder.on_quorum_response();
                }
                return event.into_iter().for_each(|event| self.on_client_event(index, event));
            }
            NodeFrame::Push(push) if self.processes[index].role == Role::Observer => {
                return self.on_observer_push(index, &push);
            }
            NodeFrame::Push(push) => Vec::from_iter(push.seen().map(|seen| (push.election, seen))),
            NodeFrame::Contests(contests) => contests,
        };
        for (election, mut seen) in contests {
            if let Some((session, token)) = &mut seen.holder {
                if self.invariants.lease_respected.has_ended(*token) {
                    self.fault_counts.add(Kind::OutdatedNotification);
                    let contender = &self.processes[index].contender;
                    if contender.phase(&election) == Phase::Waiting
                        && contender.validity().is_some_and(|(own, _)| own == *session)
                    {
                        self.fault_counts.add(Kind::EndedGrantNotified);
                    }
                }
                *token = self.mutate_token(index, *token);
            }
            let contender = &mut self.processes[index].contender;
            if is_ordered {
                contender.on_notification(&election, &seen, now);
            } else {
                contender.on_update(&election, &seen, now);
            }
        }
    }

    fn on_client_event(&mut self, index: usize, event: ContenderUpdate) {
        let now = self.moment(index);
        let process = &mut self.processes[index];
        match event {
            ContenderUpdate::Outcome(request, write, mut outcome) => {
                self.trace
                    .line(self.now, || format!("p{index} receives {outcome:?} for {request}"));
                self.invariants.acknowledged.check_outcome(self.now, request, &write, &outcome);
                if self.processes[index].role == Role::Operator {
                    return self.on_operator_outcome(index, &write, &outcome);
                }
                if let Outcome::Leading { token } = &mut outcome {
                    if self.invariants.lease_respected.has_ended(*token) {
                        self.fault_counts.add(Kind::EndedGrantInResponse);
                    }
                    *token = self.mutate_token(index, *token);
                }
                self.processes[index].contender.on_response(request, &outcome, now);
            }
            ContenderUpdate::Renewed(session, renewal) => {
                let had_session = process.contender.validity().is_some();
                let is_valid = |contender: &Contender| {
                    contender.validity().is_some_and(|(_, until)| now < until)
                };
                let was_valid = is_valid(&process.contender);
                process.contender.on_renewed(session, renewal, now);
                if !was_valid && is_valid(&process.contender) {
                    self.fault_counts.add(Kind::SessionRecovered);
                }
                let gave_up = had_session && process.contender.validity().is_none();
                if gave_up && self.mutant.is_none() && !self.invariants.expects_fork() {
                    let message = format!("p{index} mistakes a lagging node for a rollback");
                    self.invariants.machine_runs.record(self.now, message);
                }
                if self.mutant == Some(Mutant::CountsFromReceipt) {
                    let ttl = process.contender.ttl();
                    process.mutant_deadline = holder_deadline(now, ttl, self.setup.drift());
                }
            }
            ContenderUpdate::Gone(session) => process.contender.on_session_gone(session, now),
        }
    }

    fn on_observer_push(&mut self, index: usize, push: &Push) {
        let view = self.processes[index].views.entry(push.election.clone()).or_default();
        let (revision, token, is_known) = view;
        // From a node that lags behind the previous one, accept "unknown", but accept an older view
        // only if it matches the current one.
        if push.observation.view == View::Unknown {
            *is_known = false;
        } else if push.observation.revision >= *revision {
            *view = (push.observation.revision, push.token(), true);
        } else if push.token() == *token {
            *is_known = true;
        }
    }

    fn mutate_token(&mut self, index: usize, token: Token) -> Token {
        if self.has_mutant(Mutant::TokensCountFromStart) {
            self.invariants.tokens.renumber(index, self.processes[index].generation, token)
        } else {
            token
        }
    }

    /// Ticks the contender and handles its actions.
    pub(crate) fn drive_process(&mut self, index: usize) {
        if !self.processes[index].is_up {
            return;
        }
        if self.processes[index].role == Role::Relay {
            return self.drive_relay(index);
        }
        self.follow_embedded_node(index);
        let now = self.moment(index);
        let mutant_deadline = self.processes[index].mutant_deadline;
        let expired =
            self.processes[index].contender.validity().is_some_and(|(_, until)| until <= now);
        if !expired || now >= mutant_deadline {
            self.processes[index].contender.tick(now);
        }
        while let Some(action) = self.processes[index].contender.poll() {
            match action {
                Action::Ask { request, command } => {
                    let delay = self.lengthen_early(index, request, &command);
                    let command = self.mutate_command(index, command);
                    self.submit_write(index, request, WriteRequest::Command(command), delay);
                }
                Action::Renew { session, renewal } => {
                    self.processes[index].client.renew(session, renewal, now);
                }
                Action::Tell(notice) => self.on_notice(index, notice),
            }
        }
        self.send_due(index);
        self.advance_finder(index);
        self.check_one_holder();
        self.arm_process_timer(index);
        self.exit_if_closed(index);
    }

    fn mutate_command(&mut self, index: usize, command: Command) -> Command {
        let command = self.processes[index].early_ttl_changes.renumber(command);
        let Command::OpenSession { session, ttl, supersedes } = command else { return command };
        let previous_session = self.processes[index].last_session.replace(session);
        let always_supersedes = self.has_mutant(Mutant::SupersedesWhileWorking);
        Command::OpenSession {
            session,
            ttl,
            supersedes: if always_supersedes { previous_session } else { supersedes },
        }
    }

    fn arm_process_timer(&mut self, index: usize) {
        let process = &self.processes[index];
        let deadlines = process.contender.next_deadline().into_iter();
        let deadlines = deadlines.chain(process.client.next_deadline());
        let Some(next) = deadlines.min() else { return };
        let next = next.max(self.moment(index));
        let expired = process.contender.validity().is_some_and(|(_, until)| until <= next);
        let next = if expired { next.max(process.mutant_deadline) } else { next };
        let due = self.process_true_time(index, next);
        self.set_timer(Actor::Process(index), due);
    }

    /// Ends a process that has finished its graceful shutdown, and schedules its restart.
    fn exit_if_closed(&mut self, index: usize) {
        let process = &self.processes[index];
        if process.is_up && process.is_closing && process.client.open_requests() == 0 {
            self.crash_process(index, false);
            let delay = self.rng.below(3000 * MS);
            self.schedule(delay, Event::Start(Actor::Process(index)));
        }
    }

    pub(super) fn check_one_holder(&mut self) {
        let mut leaders = self.leaders();
        leaders.extend(self.etcd_leader().map(|(name, key)| (name, usize::MAX, key)));
        if leaders.len() > 1 {
            let leaders: Vec<_> =
                leaders.into_iter().map(|(e, index, token)| (e.clone(), index, token)).collect();
            self.invariants.one_holder.check(self.now, &leaders);
        }
    }

    /// The processes whose lease is valid locally at the current true time.
    pub(crate) fn leaders(&self) -> Vec<(&ElectionName, usize, Token)> {
        let mut leaders = Vec::new();
        for index in self.candidates() {
            for (election, (token, _)) in &self.processes[index].held_tenures {
                if self.acts_as_leader(index, election) {
                    leaders.push((election, index, *token));
                }
            }
        }
        leaders
    }

    pub(crate) fn acts_as_leader(&self, index: usize, election: &ElectionName) -> bool {
        let process = &self.processes[index];
        let validity = process.contender.validity();
        let until = validity.map_or(Moment::default(), |(_, until)| until);
        let leads = process.contender.phase(election) == Phase::Leading
            && self.moment(index) < until.max(process.mutant_deadline);
        let was_promised = process.moved_tenure.is_some_and(|(token, until)| {
            process.held_tenures.get(election) == Some(&(token, TenureState::Leading))
                && self.moment(index) < until
        });
        process.is_up && (leads || was_promised)
    }

    pub(crate) fn schedule_action(&mut self, index: usize, delay: u64, action: AppAction) {
        let actor = Actor::Process(index);
        let generation = self.processes[index].generation;
        self.schedule(delay, Event::deliver(actor, generation, ActorInput::AppAction(action)));
    }

    pub(crate) fn token_reported_by(&self, node: usize, election: &ElectionName) -> Option<Token> {
        let replica = self.nodes[node].replica.as_ref()?;
        match replica.ledger().view(election).0 {
            View::Led(leader) if self.has_quorum_contact(node) => Some(leader.token),
            _ => None,
        }
    }
}
