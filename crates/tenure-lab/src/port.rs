//! The interface that every election algorithm implements.

use tenure_core::Moment;

/// One node of an election, as a pure state machine.
///
/// Each call passes the node's local time and collects outgoing messages through [`Context`]. After
/// each call, the engine reads the node's next deadline and its view.
pub trait Machine {
    /// The messages that nodes exchange.
    type Message: Clone;

    /// Whether messages use reliable connections. If so, a lost message arrives late and in order,
    /// as with TCP. Otherwise it is dropped.
    const CONNECTED: bool;

    /// Starts or restarts the node. Only state on disk survives a restart.
    fn start(&mut self, ctx: &mut Context<Self::Message>);

    /// Handles a message.
    fn receive(&mut self, from: usize, message: Self::Message, ctx: &mut Context<Self::Message>);

    /// Handles a timer.
    fn wake(&mut self, ctx: &mut Context<Self::Message>);

    /// Begins a graceful shutdown. The default does nothing.
    fn leave(&mut self, _ctx: &mut Context<Self::Message>) {}

    /// When [`Machine::wake`] must be called at the latest.
    fn next_deadline(&self) -> Option<Moment>;

    /// The node's current view of the election.
    fn belief(&self, now: Moment) -> NodeView;

    /// The display name of a message.
    fn name(message: &Self::Message) -> &'static str;
}

/// A node's view of the election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeView {
    /// The leader, if the node knows one.
    pub leader: Option<usize>,
    /// The node itself leads, and may act.
    pub leads: bool,
    /// The local deadline of the node's leadership. `None` if it leads until it learns of a new
    /// leader.
    pub until: Option<Moment>,
    /// The fencing token, which is higher than that of every earlier leader.
    pub token: Option<u64>,
    /// A short label for the node's state.
    pub stands: &'static str,
}

/// The context passed to each call of a state machine.
#[derive(Debug)]
pub struct Context<M> {
    /// The node's local time.
    pub now: Moment,
    pub(crate) outbox: Vec<(usize, M)>,
}

impl<M> Context<M> {
    pub(crate) fn new(now: Moment) -> Self {
        Self { now, outbox: Vec::new() }
    }

    /// Sends a message. A message to the node itself bypasses the network.
    pub fn send(&mut self, to: usize, message: M) {
        self.outbox.push((to, message));
    }
}
