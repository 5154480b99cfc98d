//! What every election looks like from outside: a node is a pure machine.

use tenure_core::Moment;

/// One node of an election.
///
/// It is told what happens, with the time by its own clock, and says through [`Hands`] what to
/// send. After each call the engine asks for its next deadline and for what it believes.
pub trait Machine {
    /// What nodes say to each other.
    type Message: Clone;

    /// Messages go over connections: what the network loses comes late and in order, as with TCP.
    /// Otherwise it is lost.
    const CONNECTED: bool;

    /// A life begins. Nothing is left of the one before but what was on disk.
    fn start(&mut self, hands: &mut Hands<Self::Message>);

    /// A message arrived.
    fn receive(&mut self, from: usize, message: Self::Message, hands: &mut Hands<Self::Message>);

    /// Time has passed.
    fn wake(&mut self, hands: &mut Hands<Self::Message>);

    /// The node is about to end, in order. Ways that know no farewell do nothing.
    fn leave(&mut self, _hands: &mut Hands<Self::Message>) {}

    /// When [`Machine::wake`] must be called at the latest.
    fn next_deadline(&self) -> Option<Moment>;

    /// What the node believes now.
    fn belief(&self, now: Moment) -> Belief;

    /// What a message is called.
    fn name(message: &Self::Message) -> &'static str;
}

/// What a node believes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Belief {
    /// The leader, if the node knows one.
    pub leader: Option<usize>,
    /// The node itself leads, and may act.
    pub leads: bool,
    /// Until when it may believe that it leads, by its own clock. None: until it hears otherwise.
    pub until: Option<Moment>,
    /// The number under which it leads, higher than that of every leader before.
    pub token: Option<u64>,
    /// How the node stands, in a word or two.
    pub stands: &'static str,
}

/// What a machine is given with every call.
#[derive(Debug)]
pub struct Hands<M> {
    /// The time by the node's own clock.
    pub now: Moment,
    pub(crate) sent: Vec<(usize, M)>,
}

impl<M> Hands<M> {
    pub(crate) fn new(now: Moment) -> Self {
        Self { now, sent: Vec::new() }
    }

    /// Sends a message. One to the node itself does not go over the network.
    pub fn send(&mut self, to: usize, message: M) {
        self.sent.push((to, message));
    }
}
