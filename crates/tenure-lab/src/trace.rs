//! The trace of a run.

use serde::Serialize;

/// Maximum number of recorded messages, so that a browser can draw them.
pub(crate) const MAX_MESSAGES: usize = 40_000;

/// The trace of one run. Times are in microseconds since the start, and node indexes are
/// zero-based.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Trace {
    /// Message names, indexed by [`Message`].
    pub words: Vec<&'static str>,
    /// The messages that were sent, in order.
    pub messages: Vec<Message>,
    /// The sampling rate: one in this many messages is recorded.
    pub one_of: u64,
    /// Changes to the nodes' state.
    pub changes: Vec<StateChange>,
    /// The leaders' writes.
    pub writes: Vec<Write>,
    /// The applied actions, each with its time and resolved target.
    #[serde(rename = "deeds")]
    pub actions: Vec<(u64, String)>,
    /// Summary statistics.
    pub tally: RunStats,
}

/// A message: send time, latency (`None` if lost), sender, receiver, and the index of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Message(pub u64, pub Option<u32>, pub u32, pub u32, pub u16);

/// A change in a node's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct StateChange {
    /// The time of the change.
    pub at: u64,
    /// The node's index.
    pub node: usize,
    /// The process status: "runs", "paused" or "down".
    pub life: &'static str,
    /// A short label for the node's state in the election.
    pub stands: &'static str,
    /// The leader that the node reports.
    pub leader: Option<usize>,
    /// Whether the node considers itself the leader.
    pub leads: bool,
    /// The deadline of the node's leadership, in true time.
    pub until: Option<u64>,
    /// The token under which the node leads.
    pub token: Option<u64>,
}

/// The outcome of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WriteOutcome {
    /// The write came from the newest leader that had written so far.
    Kept,
    /// The write was stale, and overwrote one of a later leader.
    Overwrote,
    /// The write was stale, and the fence rejected it.
    Refused,
}

/// A leader's write to the resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Write {
    /// When the write left the node.
    pub at: u64,
    /// When the write arrived at the resource.
    pub arrived: u64,
    /// The node that wrote.
    pub node: usize,
    /// The token that the write carried.
    pub token: Option<u64>,
    /// The outcome.
    pub verdict: WriteOutcome,
}

/// The statistics of a run. Times are in microseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RunStats {
    /// Messages between nodes.
    pub messages: u64,
    /// When all running nodes first agreed on the leader.
    pub agreed_at: Option<u64>,
    /// Messages sent until that agreement.
    pub messages_to_agree: u64,
    /// The idle message rate: messages in the last second before the first action.
    pub at_rest: u64,
    /// When the current agreement began, if the nodes agree.
    pub agree_since: Option<u64>,
    /// Time without a leader, after the first agreement.
    pub leaderless: u64,
    /// Number of times that a second leader started while another was leading.
    pub doubles: u64,
    /// Time with more than one leader.
    pub doubled: u64,
    /// Stale writes that overwrote those of a later leader.
    pub overwrote: u64,
    /// Stale writes that a fence rejected.
    pub refused: u64,
    /// The nodes that lead at the end.
    pub leaders: Vec<usize>,
}
