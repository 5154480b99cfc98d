//! The model: processes and nodes, connected by ordered queues, and the invariants.
//!
//! Deliveries take no time and happen in every order. Time advances when none is possible, so only
//! a [`Stall`] delays a frame.

use std::collections::{BTreeSet, VecDeque};

use tenure_core::{
    Incarnation, Moment, RequestId, Token, WallTime,
    ledger::{Command, Election, Ledger, Outcome, Tenure},
};
use tenure_explore::{Model, Shared, fingerprint_hash};
use tenure_protocol::wire::{ClientFrame, ClientRequest, Interest, NodeFrame};
use tenure_replica::{Now, ReplicaRequest, ReplicaResponse, WriteRequest};

use crate::{
    process::Process,
    quorum::{Node, Output, Quorum},
    scenario::{
        Bug, Fault, QUORUM_NANOS_PER_MS, Scenario, Stall, TICK_MS, election, process_clock,
        quorum_clock, ttl,
    },
};

const PROCESSES: usize = 2;
/// The true time of the initial state.
const START_MS: u64 = 20 * TICK_MS;

/// The number is the index of a process, unless stated otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    DeliverRequest(usize),
    DeliverFrame(usize),
    StopWork(usize),
    Tick,
    Inject(Fault),
    End(Stall),
    /// Ends this node's [`Stall::Log`] with a snapshot.
    InstallSnapshot(usize),
    /// This lagging node processes one log entry or response. Only the walks take this step.
    ApplyEntry(usize),
    /// Commits the late write with this index.
    CommitLateWrite(usize),
}

/// One connection of a process to a node.
#[derive(Debug, Clone, Default)]
struct Link {
    node: usize,
    client: u64,
    requests: VecDeque<ClientFrame>,
    frames: VecDeque<NodeFrame>,
}

#[derive(Clone)]
pub(crate) struct Cluster<'a> {
    scenario: &'a Scenario,
    processes: [Shared<Process>; PROCESSES],
    links: [Shared<Link>; PROCESSES],
    nodes: Vec<Shared<Node>>,
    quorum: Shared<Quorum>,
    /// Writes that were in flight when their connection closed.
    late_writes: Shared<Vec<(RequestId, Command)>>,
    stalls: BTreeSet<Stall>,
    true_ms: u64,
    faults_left: u8,
    has_extra_fault: bool,
    highest_token: Token,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Result<Self, String> {
        let warm_up_ticks = if scenario.starts_with_leader { 2 } else { 0 };
        let true_ms = START_MS - warm_up_ticks * TICK_MS;
        let now = quorum_clock(true_ms);
        let ledger = Shared::new(Ledger::default());
        let mut cluster = Self {
            scenario,
            processes: [0, 1].map(|index| new_process(scenario, index, index as u64 + 1)),
            links: [0, 1].map(|client| Shared::new(Link { client, ..Link::default() })),
            nodes: vec![Shared::new(Node::new(ledger.clone())); scenario.nodes],
            quorum: Shared::new(Quorum::elect(ledger, now, now, scenario.bug)),
            late_writes: Shared::new(Vec::new()),
            stalls: BTreeSet::new(),
            true_ms,
            faults_left: scenario.max_faults,
            has_extra_fault: scenario.extra_fault.is_some(),
            highest_token: Token::default(),
        };
        for index in 0..PROCESSES {
            cluster.connect(index);
            cluster.update_process(index, Process::campaign)?;
        }
        // After the warm-up, process 0 leads and both have a renewal in flight.
        for _ in 0..warm_up_ticks {
            cluster.deliver_all()?;
            cluster.apply(Step::Tick)?;
        }
        Ok(cluster)
    }

    fn has_bug(&self, bug: Bug) -> bool {
        self.scenario.bug == Some(bug)
    }

    fn node_now(&self) -> Now {
        Now { moment: quorum_clock(self.true_ms), wall: WallTime::default() }
    }

    fn elapsed_ticks(&self) -> u64 {
        (self.true_ms - START_MS) / TICK_MS
    }

    fn tenure(&self) -> Option<&Tenure> {
        self.quorum.ledger.election(&election()).and_then(Election::tenure)
    }

    fn acting_tokens(&self) -> impl Iterator<Item = (Incarnation, Token)> {
        let now = process_clock(self.true_ms);
        self.processes
            .iter()
            .filter_map(move |process| Some((process.id, process.acting_token(now)?)))
    }

    /// A process acts only under the ledger's current tenure, so at most one acts.
    fn check_safety(&self) -> Result<(), String> {
        let holder = self.tenure().map(|tenure| (tenure.session.process, tenure.token));
        match self.acting_tokens().find(|actor| Some(*actor) != holder) {
            Some((_, token)) => Err(format!("acts after its tenure ended: token {token}")),
            None => Ok(()),
        }
    }

    /// The steps that happen before time advances.
    pub(crate) fn deliveries(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        for (index, link) in self.links.iter().enumerate() {
            let is_running = !self.stalls.contains(&Stall::Process(index));
            let must_stop = self.processes[index].work.is_some_and(|work| work.must_stop);
            let candidates = [
                (!link.requests.is_empty(), Stall::Requests(index), Step::DeliverRequest(index)),
                (
                    is_running && !link.frames.is_empty(),
                    Stall::Responses(index),
                    Step::DeliverFrame(index),
                ),
                (is_running && must_stop, Stall::Work(index), Step::StopWork(index)),
            ];
            for (is_ready, stall, step) in candidates {
                if is_ready && !self.stalls.contains(&stall) {
                    steps.push(step);
                }
            }
        }
        steps
    }

    /// The steps by which lagging nodes catch up while a client is connected.
    pub(crate) fn catch_up_steps(&self) -> impl Iterator<Item = Step> {
        let nodes = self.links.iter().map(|link| link.node);
        nodes.filter(|node| !self.nodes[*node].outputs.is_empty()).map(Step::ApplyEntry)
    }

    /// Whether the process's next request is a write.
    pub(crate) fn is_writing(&self, index: usize) -> bool {
        let next = self.links[index].requests.front();
        next.is_some_and(|frame| matches!(frame.request, ClientRequest::Write { .. }))
    }

    /// Whether the election has a holder that is not being evicted, and does not know that it leads.
    pub(crate) fn has_unannounced_tenure(&self) -> bool {
        self.tenure()
            .is_some_and(|tenure| tenure.token > self.highest_token && tenure.revoked.is_none())
    }

    /// Whether the process's session is open, but not in the election.
    pub(crate) fn is_outside_election(&self, index: usize) -> bool {
        let session = self.processes[index].contender.validity();
        let session = session.and_then(|(session, _)| self.quorum.ledger.session(session));
        session.is_some_and(|session| session.elections().next().is_none())
    }

    fn deliver_all(&mut self) -> Result<(), String> {
        while let Some(&step) = self.deliveries().first() {
            self.apply(step)?;
        }
        Ok(())
    }

    /// A delivery can stall when it is next, and a connection can close at any time. Other faults
    /// begin when no delivery is possible.
    fn can_inject(&self, fault: Fault, deliveries: &[Step]) -> bool {
        let is_running = |index| !self.stalls.contains(&Stall::Process(index));
        match fault {
            Fault::Stall(Stall::Requests(index)) => {
                deliveries.contains(&Step::DeliverRequest(index))
            }
            Fault::Stall(Stall::Responses(index)) => {
                deliveries.contains(&Step::DeliverFrame(index))
            }
            Fault::Stall(Stall::Work(index)) => deliveries.contains(&Step::StopWork(index)),
            Fault::Reconnect(index) | Fault::ReconnectBusy(index) => is_running(index),
            Fault::Resume(index) => is_running(index) && self.processes[index].ticket().is_some(),
            _ if !deliveries.is_empty() => false,
            Fault::Stall(stall) => !self.stalls.contains(&stall),
            Fault::Restart(index) | Fault::Resign(index) | Fault::SetTtl(index, _) => {
                is_running(index)
            }
            Fault::Evict | Fault::Handover | Fault::NewQuorumLeader => true,
        }
    }

    fn inject(&mut self, fault: Fault) -> Result<(), String> {
        match fault {
            Fault::Stall(stall) => {
                self.stalls.insert(stall);
                self.on_stall_changed(stall);
            }
            Fault::Resume(index) => {
                self.connect(index);
                let random = self.links[index].client << 40;
                self.update_process(index, |process, now| process.resume(index, random, now))?;
            }
            Fault::Reconnect(index) | Fault::ReconnectBusy(index) => {
                self.connect(index);
                let resubscribes = !self.has_bug(Bug::NoResubscription);
                self.update_process(index, |process, now| {
                    process.is_busy = fault == Fault::ReconnectBusy(index);
                    process.connection.disconnected();
                    if resubscribes {
                        process.connection.connected(now);
                    }
                })?;
            }
            Fault::Restart(index) => {
                let id = self.processes[index].id.get() + PROCESSES as u64;
                self.processes[index] = new_process(self.scenario, index, id);
                self.connect(index);
                self.update_process(index, Process::campaign)?;
            }
            Fault::Resign(index) => self.update_process(index, |process, _| {
                process.work = None;
                process.contender.resign(&election(), None);
            })?,
            Fault::SetTtl(index, ticks) if self.has_bug(Bug::ShortenedAtQuorumOnly) => {
                if let Some((session, _)) = self.processes[index].contender.validity() {
                    self.commit(None, Command::Retime { session, ttl: ttl(ticks), number: 1 });
                }
            }
            Fault::SetTtl(index, ticks) => {
                self.update_process(index, |process, _| process.contender.set_ttl(ttl(ticks)))?;
            }
            Fault::Evict => {
                let evict = Command::Evict { election: election(), if_token: None, ban: None };
                if let Outcome::Asked { token } = self.commit(None, evict)
                    && self.has_bug(Bug::EvictsAtOnce)
                {
                    self.commit(None, Command::FinishEviction { election: election(), token });
                }
            }
            Fault::Handover => {
                self.commit(
                    None,
                    Command::Reserve { election: election(), to: None, if_token: None },
                );
            }
            Fault::NewQuorumLeader => {
                let Quorum { mut ledger, mut last_contact, .. } = Quorum::clone(&self.quorum);
                if self.has_bug(Bug::ForgetsLeaderContact) {
                    last_contact = Moment::default();
                }
                if self.has_bug(Bug::ForgetsLedger) && self.acting_tokens().next().is_none() {
                    ledger = Shared::new(Ledger::default());
                }
                let now = self.node_now().moment;
                self.quorum =
                    Shared::new(Quorum::elect(ledger, last_contact, now, self.scenario.bug));
            }
        }
        Ok(())
    }

    fn on_stall_changed(&mut self, stall: Stall) {
        if let Stall::Log(node) | Stall::Contact(node) = stall {
            self.nodes[node].make_mut().replica.is_stale =
                self.stalls.contains(&Stall::Contact(node));
            self.run_node(node);
        }
    }

    /// Closes the process's connection, and opens one to the next node.
    fn connect(&mut self, index: usize) {
        let old_link = self.links[index].clone();
        for frame in &old_link.requests {
            if let ClientRequest::Write { request, write: WriteRequest::Command(command) } =
                &frame.request
            {
                self.late_writes.make_mut().push((*request, command.clone()));
            }
        }
        self.nodes[old_link.node].make_mut().voter.client_down(old_link.client);
        let node = (old_link.node + 1) % self.nodes.len();
        let client = old_link.client + PROCESSES as u64;
        self.nodes[node].make_mut().voter.client_up(client, self.processes[index].id, None);
        self.links[index] = Shared::new(Link { node, client, ..Link::default() });
        self.stalls.remove(&Stall::Requests(index));
        self.stalls.remove(&Stall::Responses(index));
    }

    /// Gives the process one input, and sends the resulting requests.
    fn update_process(
        &mut self,
        index: usize,
        input: impl FnOnce(&mut Process, Moment),
    ) -> Result<(), String> {
        let now = process_clock(self.true_ms);
        let process = self.processes[index].make_mut();
        input(process, now);
        let is_buffer_full = self.stalls.contains(&Stall::SendBuffer(index));
        let requests = process.poll(&mut self.highest_token, is_buffer_full, now)?;
        if !requests.is_empty() {
            self.links[index].make_mut().requests.extend(requests);
        }
        Ok(())
    }

    fn deliver_request(&mut self, index: usize) {
        let now = self.node_now();
        let link = self.links[index].make_mut();
        let frame = link.requests.pop_front().expect("a request in flight");
        let node = link.node;
        let Node { voter, replica, .. } = self.nodes[node].make_mut();
        voter.on_request(replica, link.client, frame, now);
        if let Some((key, request)) = replica.request.take() {
            let response = match request {
                ReplicaRequest::Write(id, WriteRequest::Command(command)) => {
                    ReplicaResponse::Outcome(self.commit(Some(id), command))
                }
                ReplicaRequest::Confirm(_) if self.has_bug(Bug::RenewalNotRecorded) => {
                    ReplicaResponse::Confirmed { gone: Vec::new() }
                }
                ReplicaRequest::Confirm(sessions) => {
                    self.quorum.make_mut().renew(sessions, now.moment)
                }
                other => unreachable!("a contender does not request {other:?}"),
            };
            self.nodes[node].make_mut().outputs.push_back(Output::Response(key, response));
        }
        self.run_node(node);
    }

    /// Commits a command. The nodes apply it at the end of the step.
    fn commit(&mut self, request: Option<RequestId>, command: Command) -> Outcome {
        let now = self.node_now().moment;
        let (outcome, events) = self.quorum.make_mut().commit(request, command, now);
        if !events.is_empty() {
            let output = Output::Applied(self.quorum.ledger.clone(), events);
            for node in &mut self.nodes {
                node.make_mut().outputs.push_back(output.clone());
            }
        }
        outcome
    }

    fn commit_late_write(&mut self, index: usize) {
        let (id, command) = self.late_writes.make_mut().remove(index);
        if let (Command::Resign { .. }, Some(&Tenure { session, token, .. })) =
            (&command, self.tenure())
            && self.has_bug(Bug::ReleaseIgnoresToken)
        {
            self.commit(None, Command::Resign { session, election: election(), token });
        }
        self.commit(Some(id), command);
    }

    fn run_node(&mut self, node: usize) {
        let is_lagging = self.stalls.contains(&Stall::Log(node));
        let busy = (0..PROCESSES).filter(|index| self.stalls.contains(&Stall::Responses(*index)));
        let busy_clients = busy.map(|index| self.links[index].client).collect();
        let now = self.node_now();
        let frames =
            self.nodes[node].make_mut().run(is_lagging, busy_clients, now, self.scenario.bug);
        for (client, frame) in frames {
            let link = self.links.iter_mut().find(|link| link.client == client);
            link.expect("a connected client").make_mut().frames.push_back(frame);
        }
    }

    fn tick(&mut self) -> Result<(), String> {
        let end_ms = self.true_ms + TICK_MS;
        // The quorum's timers fire at their exact time, even between two ticks.
        while let Some(deadline) = self.quorum.timers.next_deadline()
            && deadline <= quorum_clock(end_ms)
        {
            self.true_ms = self.true_ms.max(deadline.as_nanos().div_ceil(QUORUM_NANOS_PER_MS));
            let now = self.node_now().moment;
            for command in self.quorum.make_mut().timers.poll_expired(now) {
                self.commit(None, command);
            }
            self.check_safety()?;
        }
        self.true_ms = end_ms;
        let now = self.node_now().moment;
        for node in 0..self.nodes.len() {
            let Node { voter, replica, .. } = &*self.nodes[node];
            if voter.next_deadline(replica, now).is_some_and(|deadline| deadline <= now) {
                self.run_node(node);
            }
        }
        for index in 0..PROCESSES {
            let is_running = !self.stalls.contains(&Stall::Process(index));
            if is_running && self.processes[index].is_due(process_clock(end_ms)) {
                self.update_process(index, Process::campaign)?;
            }
        }
        Ok(())
    }
}

fn new_process(scenario: &Scenario, index: usize, id: u64) -> Shared<Process> {
    let is_observer = scenario.has_observer && index == 1;
    let interest = if is_observer { Interest::Observes } else { Interest::Contends };
    Shared::new(Process::new(index, Incarnation::from_random(id), interest, scenario.bug))
}

impl Model for Cluster<'_> {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let deliveries = self.deliveries();
        let mut steps = deliveries.clone();
        if deliveries.is_empty() && self.elapsed_ticks() < self.scenario.ticks {
            steps.push(Step::Tick);
            steps.extend((0..self.late_writes.len()).map(Step::CommitLateWrite));
            for &stall in &self.stalls {
                steps.push(Step::End(stall));
                if let Stall::Log(node) = stall {
                    steps.push(Step::InstallSnapshot(node));
                }
            }
        }
        if self.elapsed_ticks() < self.scenario.fault_ticks {
            let extra_fault = self.scenario.extra_fault.filter(|_| self.has_extra_fault);
            let faults = self.scenario.faults.iter().copied().filter(|_| self.faults_left > 0);
            let faults = faults.chain(extra_fault);
            steps.extend(
                faults.filter(|fault| self.can_inject(*fault, &deliveries)).map(Step::Inject),
            );
        }
        steps
    }

    fn apply(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::DeliverRequest(index) => self.deliver_request(index),
            Step::DeliverFrame(index) => {
                let frame =
                    self.links[index].make_mut().frames.pop_front().expect("a frame in flight");
                self.update_process(index, |process, now| process.receive(frame, now))?;
            }
            Step::StopWork(index) => self.update_process(index, Process::stop_work)?,
            Step::Tick => self.tick()?,
            Step::Inject(fault) => {
                if self.has_extra_fault && self.scenario.extra_fault == Some(fault) {
                    self.has_extra_fault = false;
                } else {
                    self.faults_left -= 1;
                }
                self.inject(fault)?;
            }
            Step::End(stall) => {
                self.stalls.remove(&stall);
                self.on_stall_changed(stall);
            }
            Step::InstallSnapshot(node) => {
                self.nodes[node].make_mut().install_snapshot(self.quorum.ledger.clone());
                self.stalls.remove(&Stall::Log(node));
            }
            Step::ApplyEntry(node) => {
                let later = self.nodes[node].make_mut().outputs.split_off(1);
                self.stalls.remove(&Stall::Log(node));
                self.run_node(node);
                self.stalls.insert(Stall::Log(node));
                self.nodes[node].make_mut().outputs = later;
            }
            Step::CommitLateWrite(index) => self.commit_late_write(index),
        }
        for node in 0..self.nodes.len() {
            if !self.nodes[node].outputs.is_empty() && !self.stalls.contains(&Stall::Log(node)) {
                self.run_node(node);
            }
        }
        self.check_safety()
    }

    fn fingerprint(&self) -> u64 {
        // A new field does not compile until it is listed here.
        let Self {
            scenario,
            processes,
            links,
            nodes,
            quorum,
            late_writes,
            stalls,
            true_ms,
            faults_left,
            has_extra_fault,
            highest_token,
        } = self;
        let budget =
            (self.elapsed_ticks() < scenario.fault_ticks).then_some((faults_left, has_extra_fault));
        let parts = (processes, links, nodes, quorum, late_writes);
        fingerprint_hash(&(parts, stalls, true_ms, budget, highest_token))
    }

    fn check_recovery(&self) -> Result<(), String> {
        if self.elapsed_ticks() < self.scenario.ticks || !self.deliveries().is_empty() {
            return Ok(());
        }
        let mut cluster = self.clone();
        for &stall in &self.stalls {
            cluster.apply(Step::End(stall))?;
        }
        for _ in 0..self.scenario.recovery_ticks {
            cluster.deliver_all()?;
            cluster.apply(Step::Tick)?;
        }
        cluster.deliver_all()?;
        let Some((_, token)) = cluster.acting_tokens().next() else {
            return Err("no process works after the faults".into());
        };
        if cluster.quorum.ledger.election(&election()).map(Election::candidates) != Some(PROCESSES)
        {
            return Err("a process is not a candidate after the faults".into());
        }
        if self.scenario.has_observer && cluster.processes[1].observed_token != Some(token) {
            return Err("the observer is out of date after the faults".into());
        }
        Ok(())
    }
}
