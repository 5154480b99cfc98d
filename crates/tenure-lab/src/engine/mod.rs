//! One run: events in the order of their time, and nothing else that moves.

mod deeds;
mod network;
mod resource;
mod watch;

use std::{collections::VecDeque, ops::Range};

use tenure_world::{Chance, Clock, Schedule};

use network::Network;
use resource::{Effect, Resource};
use watch::Watch;

use crate::{
    Deed, MS, Timed, Whom,
    port::{Belief, Hands, Machine},
    story::{Change, MESSAGES, Message, Story, Write},
};

/// A leader writes this often.
const WORK: u64 = 100 * MS;
/// From a leader to what it writes to.
const TO_RESOURCE: u64 = 3 * MS;

/// What a run is made of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setup {
    /// Nodes in the election.
    pub nodes: usize,
    /// Everything that is left to chance follows from it.
    pub seed: u64,
    /// How long the run takes, in milliseconds.
    pub length: u64,
    /// What is done to the nodes. All of them start within the first 100 ms, unless their first
    /// deed is that they start.
    pub deeds: Vec<Timed>,
    /// Whether what happens is kept, and not only counted: messages from this millisecond on.
    pub recorded: Option<u64>,
}

impl Setup {
    /// Nothing happens but the election.
    #[must_use]
    pub const fn new(nodes: usize, seed: u64, length: u64) -> Self {
        Self { nodes, seed, length, deeds: Vec::new(), recorded: None }
    }
}

/// What happens later.
enum Event<M> {
    Arrives { from: usize, to: usize, message: M },
    Wakes { at: usize, life: u32 },
    Starts(usize),
    Works { at: usize, tenure: u64 },
    Written(Effect),
    Ends { at: usize, life: u32 },
    Deed(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    Down,
    Runs,
    Paused,
}

impl Life {
    const fn word(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Runs => "runs",
            Self::Paused => "paused",
        }
    }
}

struct Node<M: Machine> {
    machine: M,
    life: Life,
    /// Counts its lives, so that nothing of an older one reaches it.
    lives: u32,
    clock: Clock,
    wakes_at: u64,
    /// What arrived while it stood still.
    inbox: VecDeque<(usize, M::Message)>,
    /// What the node was about to write when it was paused.
    in_hand: Option<Effect>,
    belief: Belief,
    tenure: u64,
}

pub(crate) struct World<M: Machine> {
    setup: Setup,
    now: u64,
    later: Schedule<Event<M::Message>>,
    nodes: Vec<Node<M>>,
    network: Network,
    chance: Chance,
    resource: Resource,
    watch: Watch,
    tenures: u64,
    /// The last second before anything is done.
    at_rest: Range<u64>,
    last_leader: Option<usize>,
    /// The node that the last deed was done to.
    same: usize,
    recorded: u64,
    story: Story,
}

impl<M: Machine> World<M> {
    /// The first machines are the nodes; those after them are there for all, and nothing happens to
    /// them.
    pub(crate) fn new(setup: Setup, fenced: bool, machines: Vec<M>) -> Self {
        let mut chance = Chance::new(setup.seed);
        let node = |machine| Node {
            machine,
            life: Life::Down,
            lives: 0,
            clock: Clock::new(0, 0, 0),
            wakes_at: u64::MAX,
            inbox: VecDeque::new(),
            in_hand: None,
            belief: Belief::default(),
            tenure: 0,
        };
        let mut nodes: Vec<_> = machines.into_iter().map(node).collect();
        for node in &mut nodes {
            // No two clocks show the same.
            node.clock = Clock::new(0, 1_000_000 * MS + chance.below(1_000_000 * MS), 0);
        }
        let calm = setup.deeds.first().map_or(setup.length * MS, Timed::nanos);
        let mut world = Self {
            now: 0,
            later: Schedule::default(),
            network: Network::new(setup.seed, nodes.len()),
            chance,
            resource: Resource::new(fenced),
            watch: Watch::new(nodes.len()),
            tenures: 0,
            at_rest: calm.saturating_sub(1000 * MS)..calm,
            last_leader: None,
            same: 0,
            recorded: 0,
            story: Story { one_of: 1, ..Story::default() },
            nodes,
            setup,
        };
        for at in 0..world.nodes.len() {
            // Drawn for all, so that a deed changes nothing for the others.
            let wait = if at < world.setup.nodes { world.chance.below(100 * MS) } else { 0 };
            if !world.joins_later(at) {
                world.after(wait, Event::Starts(at));
            }
        }
        for index in 0..world.setup.deeds.len() {
            let time = world.setup.deeds[index].nanos();
            world.after(time, Event::Deed(index));
        }
        world
    }

    fn joins_later(&self, at: usize) -> bool {
        let about = |timed: &&Timed| timed.deed.whom() == Some(Whom::Node(at));
        let first = self.setup.deeds.iter().find(about);
        first.is_some_and(|timed| matches!(timed.deed, Deed::Start(_)))
    }

    fn after(&mut self, wait: u64, what: Event<M::Message>) {
        self.later.plan(self.now.saturating_add(wait), what);
    }

    /// Runs to the end.
    pub(crate) fn run(mut self) -> Story {
        let end = self.setup.length.saturating_mul(MS);
        while let Some((at, what)) = self.later.next(end) {
            self.now = at;
            self.happen(what);
        }
        self.watch.pass(end);
        self.watch.tally.leaders = self.watch.leaders();
        self.story.tally = self.watch.tally;
        self.story
    }

    fn happen(&mut self, what: Event<M::Message>) {
        match what {
            Event::Arrives { from, to, message } => match self.nodes[to].life {
                Life::Runs => self.with(to, |machine, hands| machine.receive(from, message, hands)),
                Life::Paused => self.nodes[to].inbox.push_back((from, message)),
                Life::Down => {}
            },
            Event::Wakes { at, life } => {
                let node = &self.nodes[at];
                if node.lives == life && node.life == Life::Runs && node.wakes_at == self.now {
                    self.with(at, M::wake);
                }
            }
            Event::Starts(at) => self.start(at),
            Event::Works { at, tenure } => self.work(at, tenure),
            Event::Written(written) => self.written(written),
            Event::Ends { at, life } if self.nodes[at].lives == life => self.end(at),
            Event::Ends { .. } => {}
            Event::Deed(index) => self.carry_out(index),
        }
    }

    fn start(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.life != Life::Down {
            return;
        }
        node.lives += 1;
        node.life = Life::Runs;
        node.wakes_at = u64::MAX;
        self.with(at, M::start);
    }

    fn end(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.life = Life::Down;
        node.lives += 1;
        node.inbox.clear();
        node.in_hand = None;
        node.belief = Belief::default();
        self.show(at);
    }

    /// Lets a machine do something, and does what it wants.
    fn with(&mut self, at: usize, act: impl FnOnce(&mut M, &mut Hands<M::Message>)) {
        let node = &mut self.nodes[at];
        let mut hands = Hands::new(node.clock.at(self.now));
        act(&mut node.machine, &mut hands);
        for (to, message) in hands.sent {
            self.send(at, to, message);
        }
        self.believe(at);
        self.arm(at);
    }

    fn send(&mut self, from: usize, to: usize, message: M::Message) {
        let link = (from, to);
        let arrives = self.network.arrival(link, self.now, M::CONNECTED, &mut self.chance);
        if from != to {
            self.watch.tally.messages += 1;
            if self.at_rest.contains(&self.now) {
                self.watch.tally.at_rest += 1;
            }
            self.record(link, arrives, &message);
        }
        if let Some(arrives) = arrives {
            self.after(arrives - self.now, Event::Arrives { from, to, message });
        }
    }

    fn record(&mut self, (from, to): (usize, usize), arrives: Option<u64>, message: &M::Message) {
        if self.setup.recorded.is_none_or(|from| self.now < from * MS) {
            return;
        }
        // Of too many, every second one is kept, then every fourth: a picture of all of the run.
        self.recorded += 1;
        if !self.recorded.is_multiple_of(self.story.one_of) {
            return;
        }
        if self.story.messages.len() >= MESSAGES {
            self.story.one_of *= 2;
            let mut index = 0;
            self.story.messages.retain(|_| {
                index += 1;
                index % 2 == 0
            });
        }
        let name = M::name(message);
        let known = self.story.words.iter().position(|word| *word == name);
        let word = known.unwrap_or_else(|| {
            self.story.words.push(name);
            self.story.words.len() - 1
        });
        let narrow = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let flight = arrives.map(|at| u32::try_from((at - self.now) / 1000).unwrap_or(u32::MAX));
        let word = u16::try_from(word).unwrap_or(u16::MAX);
        let message = Message(self.now / 1000, flight, narrow(from), narrow(to), word);
        self.story.messages.push(message);
    }

    /// Looks at what a node believes now.
    fn believe(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let belief = node.machine.belief(node.clock.at(self.now));
        if belief == node.belief {
            return;
        }
        let begins = belief.leads && !(node.belief.leads && node.belief.token == belief.token);
        node.belief = belief;
        if begins {
            self.tenures += 1;
            node.tenure = self.tenures;
            self.last_leader = Some(at);
            let tenure = self.tenures;
            self.after(0, Event::Works { at, tenure });
        }
        self.show(at);
    }

    fn show(&mut self, at: usize) {
        if at >= self.setup.nodes {
            return;
        }
        let node = &self.nodes[at];
        let shown = (node.life == Life::Runs).then_some((node.belief.leader, node.belief.leads));
        self.watch.shows(at, shown, self.now);
        if self.setup.recorded.is_some() {
            let Belief { leader, leads, until, token, stands } = node.belief;
            let until = until.map(|until| node.clock.when(until) / 1000);
            let life = node.life.word();
            let change =
                Change { at: self.now / 1000, node: at, life, stands, leader, leads, until, token };
            self.story.changes.push(change);
        }
    }

    fn arm(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Some(next) = node.machine.next_deadline() else { return };
        let next = node.clock.when(next).max(self.now + 1000);
        // A call that is too early finds nothing to do and leads to the next one.
        if next < node.wakes_at || node.wakes_at <= self.now {
            node.wakes_at = next;
            let life = node.lives;
            self.after(next - self.now, Event::Wakes { at, life });
        }
    }

    /// A leader looks at its clock, and writes.
    fn work(&mut self, at: usize, tenure: u64) {
        let node = &self.nodes[at];
        if node.tenure != tenure || node.life == Life::Down || !node.belief.leads {
            return;
        }
        if node.life == Life::Runs
            && let Some(written) = self.next_write(at)
        {
            self.after(TO_RESOURCE, Event::Written(written));
        }
        self.after(WORK, Event::Works { at, tenure });
    }

    /// What a node would write now.
    fn next_write(&self, at: usize) -> Option<Effect> {
        let node = &self.nodes[at];
        let belief = node.machine.belief(node.clock.at(self.now));
        let (tenure, left) = (node.tenure, self.now);
        belief.leads.then_some(Effect { node: at, tenure, token: belief.token, left })
    }

    fn written(&mut self, written: Effect) {
        let verdict = self.resource.take(written);
        match verdict {
            crate::Verdict::Kept => {}
            crate::Verdict::Overwrote => self.watch.tally.overwrote += 1,
            crate::Verdict::Refused => self.watch.tally.refused += 1,
        }
        if self.setup.recorded.is_some() {
            let Effect { node, token, left, .. } = written;
            let (at, arrived) = (left / 1000, self.now / 1000);
            self.story.writes.push(Write { at, arrived, node, token, verdict });
        }
    }
}
