//! The discrete-event simulation engine.
//!
//! `World::run` takes events from a schedule in time order, and passes each to a node's `Machine`. `step` then
//! sends that machine's messages, records whether it leads, and sets its timer. Every leader writes to a shared
//! resource, which shows the damage that a second leader does.
//!
//! Times are in nanoseconds here, in milliseconds in `RunConfig`, and in microseconds in the `Trace`.

mod actions;
mod monitor;
mod network;
mod resource;

use std::{collections::VecDeque, ops::Range};

use tenure_world::{Clock, Rng, Schedule};

use monitor::Monitor;
use network::Network;
use resource::{PendingWrite, Resource};

use crate::{
    Action, MS, NodeSelector, TimedAction,
    port::{Context, Machine, NodeView},
    trace::{MAX_MESSAGES, Message, StateChange, Trace, Write},
};

/// How often a leader writes to the resource.
const WRITE_INTERVAL: u64 = 100 * MS;
/// Latency from a leader to the resource.
const WRITE_LATENCY: u64 = 3 * MS;

/// The parameters of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunConfig {
    /// Number of nodes.
    pub nodes: usize,
    /// The seed for all random choices.
    pub seed: u64,
    /// Length of the run, in milliseconds.
    pub length: u64,
    /// The actions to apply. Every node starts within the first 100 ms, unless its first action is
    /// a start.
    pub actions: Vec<TimedAction>,
    /// If set, records a full trace, with messages from this millisecond on. Otherwise only
    /// statistics are kept.
    pub recorded: Option<u64>,
}

impl RunConfig {
    /// A run without faults.
    #[must_use]
    pub const fn new(nodes: usize, seed: u64, length: u64) -> Self {
        Self { nodes, seed, length, actions: Vec::new(), recorded: None }
    }
}

/// A scheduled event.
enum Event<M> {
    Deliver { from: usize, to: usize, message: M },
    Timer { index: usize, incarnation: u32 },
    Start(usize),
    Work { index: usize, tenure: u64 },
    WriteArrived(PendingWrite),
    Stop { index: usize, incarnation: u32 },
    Action(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeStatus {
    Down,
    Running,
    Paused,
}

impl NodeStatus {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Running => "runs",
            Self::Paused => "paused",
        }
    }
}

struct Node<M: Machine> {
    machine: M,
    status: NodeStatus,
    /// Incremented on each start and stop, so that events for an earlier process are ignored.
    incarnation: u32,
    clock: Clock,
    /// When its timer fires; `u64::MAX` if none is set. A timer event for any other time is stale.
    timer_at: u64,
    /// Messages that arrived while the node was paused.
    inbox: VecDeque<(usize, M::Message)>,
    /// What the node was about to write when it was paused.
    pending_write: Option<PendingWrite>,
    view: NodeView,
    /// The value of `World::tenure_count` when this node last became the leader.
    tenure: u64,
}

pub(crate) struct World<M: Machine> {
    config: RunConfig,
    now: u64,
    schedule: Schedule<Event<M::Message>>,
    nodes: Vec<Node<M>>,
    network: Network,
    rng: Rng,
    resource: Resource,
    monitor: Monitor,
    tenure_count: u64,
    /// The last second before the first action.
    idle_window: Range<u64>,
    last_leader: Option<usize>,
    /// The target of the last action.
    last_target: usize,
    message_count: u64,
    trace: Trace,
}

impl<M: Machine> World<M> {
    /// The first `config.nodes` machines are the candidates. Any further ones are shared services,
    /// which never fail.
    pub(crate) fn new(config: RunConfig, fenced: bool, machines: Vec<M>) -> Self {
        let mut rng = Rng::new(config.seed);
        let node = |machine| Node {
            machine,
            status: NodeStatus::Down,
            incarnation: 0,
            clock: Clock::new(0, 0, 0),
            timer_at: u64::MAX,
            inbox: VecDeque::new(),
            pending_write: None,
            view: NodeView::default(),
            tenure: 0,
        };
        let mut nodes: Vec<_> = machines.into_iter().map(node).collect();
        for node in &mut nodes {
            // Give each clock a different offset.
            node.clock = Clock::new(0, 1_000_000 * MS + rng.below(1_000_000 * MS), 0);
        }
        let first_action_at = config.actions.first().map_or(config.length * MS, TimedAction::nanos);
        let mut world = Self {
            now: 0,
            schedule: Schedule::default(),
            network: Network::new(config.seed, nodes.len()),
            rng,
            resource: Resource::new(fenced),
            monitor: Monitor::new(nodes.len()),
            tenure_count: 0,
            idle_window: first_action_at.saturating_sub(1000 * MS)..first_action_at,
            last_leader: None,
            last_target: 0,
            message_count: 0,
            trace: Trace { one_of: 1, ..Trace::default() },
            nodes,
            config,
        };
        for index in 0..world.nodes.len() {
            // Draw for every node, so that a late start does not change the others' start times.
            let delay = if index < world.config.nodes { world.rng.below(100 * MS) } else { 0 };
            if !world.joins_later(index) {
                world.schedule_after(delay, Event::Start(index));
            }
        }
        for index in 0..world.config.actions.len() {
            let time = world.config.actions[index].nanos();
            world.schedule_after(time, Event::Action(index));
        }
        world
    }

    fn joins_later(&self, index: usize) -> bool {
        let targets_node =
            |action: &&TimedAction| action.action.target() == Some(NodeSelector::Node(index));
        let first = self.config.actions.iter().find(targets_node);
        first.is_some_and(|action| matches!(action.action, Action::Start(_)))
    }

    fn schedule_after(&mut self, delay: u64, event: Event<M::Message>) {
        self.schedule.plan(self.now.saturating_add(delay), event);
    }

    /// Runs to the end.
    pub(crate) fn run(mut self) -> Trace {
        let end_ns = self.config.length.saturating_mul(MS);
        while let Some((time, event)) = self.schedule.next(end_ns) {
            self.now = time;
            self.dispatch(event);
        }
        self.monitor.advance(end_ns);
        self.monitor.stats.leaders = self.monitor.leaders();
        self.trace.tally = self.monitor.stats;
        self.trace
    }

    fn dispatch(&mut self, event: Event<M::Message>) {
        match event {
            Event::Deliver { from, to, message } => match self.nodes[to].status {
                NodeStatus::Running => {
                    self.step(to, |machine, ctx| machine.receive(from, message, ctx));
                }
                NodeStatus::Paused => self.nodes[to].inbox.push_back((from, message)),
                NodeStatus::Down => {}
            },
            Event::Timer { index, incarnation } => {
                let node = &self.nodes[index];
                if node.incarnation == incarnation
                    && node.status == NodeStatus::Running
                    && node.timer_at == self.now
                {
                    self.step(index, M::wake);
                }
            }
            Event::Start(index) => self.start(index),
            Event::Work { index, tenure } => self.work(index, tenure),
            Event::WriteArrived(write) => self.on_write(write),
            Event::Stop { index, incarnation } if self.nodes[index].incarnation == incarnation => {
                self.stop(index);
            }
            Event::Stop { .. } => {}
            Event::Action(index) => self.apply_action(index),
        }
    }

    fn start(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.status != NodeStatus::Down {
            return;
        }
        node.incarnation += 1;
        node.status = NodeStatus::Running;
        node.timer_at = u64::MAX;
        self.step(index, M::start);
    }

    fn stop(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.status = NodeStatus::Down;
        node.incarnation += 1;
        node.inbox.clear();
        node.pending_write = None;
        node.view = NodeView::default();
        self.record_state(index);
    }

    /// Calls into a node's state machine, and applies its outputs.
    fn step(&mut self, index: usize, callback: impl FnOnce(&mut M, &mut Context<M::Message>)) {
        let node = &mut self.nodes[index];
        let mut ctx = Context::new(node.clock.at(self.now));
        callback(&mut node.machine, &mut ctx);
        for (to, message) in ctx.outbox {
            self.send(index, to, message);
        }
        self.update_view(index);
        self.arm_timer(index);
    }

    fn send(&mut self, from: usize, to: usize, message: M::Message) {
        let link = (from, to);
        let arrival = self.network.arrival(link, self.now, M::CONNECTED, &mut self.rng);
        if from != to {
            self.monitor.stats.messages += 1;
            if self.idle_window.contains(&self.now) {
                self.monitor.stats.at_rest += 1;
            }
            self.record(link, arrival, &message);
        }
        if let Some(arrival) = arrival {
            self.schedule_after(arrival - self.now, Event::Deliver { from, to, message });
        }
    }

    fn record(&mut self, (from, to): (usize, usize), arrival: Option<u64>, message: &M::Message) {
        if self.config.recorded.is_none_or(|start_ms| self.now < start_ms * MS) {
            return;
        }
        // When there are too many messages, sample every second one, then every fourth and so on,
        // so that the trace covers the whole run.
        self.message_count += 1;
        if !self.message_count.is_multiple_of(self.trace.one_of) {
            return;
        }
        if self.trace.messages.len() >= MAX_MESSAGES {
            self.trace.one_of *= 2;
            let mut index = 0;
            self.trace.messages.retain(|_| {
                index += 1;
                index % 2 == 0
            });
        }
        let name = M::name(message);
        let known_index = self.trace.words.iter().position(|other| *other == name);
        let name_index = known_index.unwrap_or_else(|| {
            self.trace.words.push(name);
            self.trace.words.len() - 1
        });
        let to_u32 = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let latency_us =
            arrival.map(|time| u32::try_from((time - self.now) / 1000).unwrap_or(u32::MAX));
        let name_index = u16::try_from(name_index).unwrap_or(u16::MAX);
        let message = Message(self.now / 1000, latency_us, to_u32(from), to_u32(to), name_index);
        self.trace.messages.push(message);
    }

    /// Updates the node's view from its state machine.
    fn update_view(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let view = node.machine.belief(node.clock.at(self.now));
        if view == node.view {
            return;
        }
        let became_leader = view.leads && !(node.view.leads && node.view.token == view.token);
        node.view = view;
        if became_leader {
            self.tenure_count += 1;
            node.tenure = self.tenure_count;
            self.last_leader = Some(index);
            let tenure = self.tenure_count;
            self.schedule_after(0, Event::Work { index, tenure });
        }
        self.record_state(index);
    }

    fn record_state(&mut self, index: usize) {
        if index >= self.config.nodes {
            return;
        }
        let node = &self.nodes[index];
        let state =
            (node.status == NodeStatus::Running).then_some((node.view.leader, node.view.leads));
        self.monitor.update(index, state, self.now);
        if self.config.recorded.is_some() {
            let NodeView { leader, leads, until, token, stands } = node.view;
            let until = until.map(|until| node.clock.true_time_of(until) / 1000);
            let status = node.status.as_str();
            let change = StateChange {
                at: self.now / 1000,
                node: index,
                life: status,
                stands,
                leader,
                leads,
                until,
                token,
            };
            self.trace.changes.push(change);
        }
    }

    fn arm_timer(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(wake_at) = node.machine.next_deadline() else { return };
        // At least 1 µs ahead, so that time advances even if the deadline has passed.
        let wake_at = node.clock.true_time_of(wake_at).max(self.now + 1000);
        // An early wakeup is harmless: it finds nothing to do and arms the timer again.
        if wake_at < node.timer_at || node.timer_at <= self.now {
            node.timer_at = wake_at;
            let incarnation = node.incarnation;
            self.schedule_after(wake_at - self.now, Event::Timer { index, incarnation });
        }
    }

    /// Sends a write if the node still leads by its own clock.
    fn work(&mut self, index: usize, tenure: u64) {
        let node = &self.nodes[index];
        if node.tenure != tenure || node.status == NodeStatus::Down || !node.view.leads {
            return;
        }
        if node.status == NodeStatus::Running
            && let Some(write) = self.next_write(index)
        {
            self.schedule_after(WRITE_LATENCY, Event::WriteArrived(write));
        }
        self.schedule_after(WRITE_INTERVAL, Event::Work { index, tenure });
    }

    /// The write that the node would send now, if it leads.
    fn next_write(&self, index: usize) -> Option<PendingWrite> {
        let node = &self.nodes[index];
        let view = node.machine.belief(node.clock.at(self.now));
        let tenure = node.tenure;
        let sent_at = self.now;
        view.leads.then_some(PendingWrite { node: index, tenure, token: view.token, sent_at })
    }

    fn on_write(&mut self, write: PendingWrite) {
        let outcome = self.resource.apply(write);
        match outcome {
            crate::WriteOutcome::Kept => {}
            crate::WriteOutcome::Overwrote => self.monitor.stats.overwrote += 1,
            crate::WriteOutcome::Refused => self.monitor.stats.refused += 1,
        }
        if self.config.recorded.is_some() {
            let PendingWrite { node, token, sent_at, .. } = write;
            let sent_us = sent_at / 1000;
            let arrived_us = self.now / 1000;
            self.trace.writes.push(Write {
                at: sent_us,
                arrived: arrived_us,
                node,
                token,
                verdict: outcome,
            });
        }
    }
}
