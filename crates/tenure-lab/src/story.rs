//! What happened in a run.

use serde::Serialize;

/// Messages that are kept at most: a browser must be able to draw them.
pub(crate) const MESSAGES: usize = 40_000;

/// One run, from its first moment to its last. Times are microseconds since the start, nodes are
/// counted from zero.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Story {
    /// What messages are called: [`Message`] has the index.
    pub words: Vec<&'static str>,
    /// The messages that were sent, in order.
    pub messages: Vec<Message>,
    /// When there were too many: only one of so many is there.
    pub one_of: u64,
    /// What nodes believed, and what was done to them.
    pub changes: Vec<Change>,
    /// What leaders wrote.
    pub writes: Vec<Write>,
    /// Deeds as they came to be, with the node that each was done to.
    pub deeds: Vec<(u64, String)>,
    /// Counts and times.
    pub tally: Tally,
}

/// A message: when it was sent, how long it was under way (none: lost), from whom, to whom, its
/// word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Message(pub u64, pub Option<u32>, pub u32, pub u32, pub u16);

/// A node stands otherwise than before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Change {
    /// When.
    pub at: u64,
    /// Which node.
    pub node: usize,
    /// Whether the node runs, stands still, or is down.
    pub life: &'static str,
    /// How the node stands in the election.
    pub stands: &'static str,
    /// The node that it takes for the leader.
    pub leader: Option<usize>,
    /// Whether the node leads by its own belief.
    pub leads: bool,
    /// Until when it may believe that, in true time.
    pub until: Option<u64>,
    /// The token under which the node leads.
    pub token: Option<u64>,
}

/// What became of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The write came from the newest leader that had written so far.
    Kept,
    /// The write came after one of a later leader, and went over it.
    Overwrote,
    /// The write came after one of a later leader, and the fence refused it.
    Refused,
}

/// A write of a leader to the resource.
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
    /// What became of it.
    pub verdict: Verdict,
}

/// Counts and times of a run; times in microseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// Messages between nodes.
    pub messages: u64,
    /// Until all running nodes took the same one for the leader, for the first time.
    pub agreed_at: Option<u64>,
    /// Messages until then.
    pub messages_to_agree: u64,
    /// Messages in the last second before anything was done to the nodes.
    pub at_rest: u64,
    /// Since when they agree now, if they do.
    pub agree_since: Option<u64>,
    /// Time in which nobody led, after the first agreement.
    pub leaderless: u64,
    /// Times at which a second node began to lead beside another one.
    pub doubles: u64,
    /// Time in which two nodes led.
    pub doubled: u64,
    /// Writes that went over those of a later leader.
    pub overwrote: u64,
    /// Writes that a fence refused.
    pub refused: u64,
    /// The nodes that lead at the end.
    pub leaders: Vec<usize>,
}
