//! What another terminal asks of the supervisor, and what it is answered.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenure_command::error::Outcome;
use tenure_core::{CandidateId, NodeName, Token};

use crate::events::LeaderTag;

/// Which node is meant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    /// The node that leads the election.
    Leader,
    /// The node that leads the quorum.
    QuorumLeader,
    /// The node of this name.
    Node(NodeName),
}

/// `leader`, `quorum-leader`, `n3` or just `3`.
pub(crate) fn target(text: &str) -> Result<Target, String> {
    match text {
        "leader" => Ok(Target::Leader),
        "quorum-leader" => Ok(Target::QuorumLeader),
        other => node(other).map(Target::Node),
    }
}

/// `n3` or just `3`.
pub(crate) fn node(text: &str) -> Result<NodeName, String> {
    let number = text.chars().all(|c| c.is_ascii_digit()) && !text.is_empty();
    let name = if number { format!("n{text}") } else { text.to_owned() };
    NodeName::new(name).map_err(|error| error.to_string())
}

/// What is asked of the supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub(crate) enum Request {
    /// How things stand.
    Status,
    /// One more node.
    Add,
    /// A node leaves for good.
    Remove {
        /// The node.
        node: NodeName,
    },
    /// SIGKILL.
    Kill {
        /// The node.
        target: Target,
    },
    /// SIGSTOP.
    Pause {
        /// The node.
        target: Target,
    },
    /// SIGCONT.
    Resume {
        /// The node.
        node: NodeName,
    },
    /// Start a node that is down; one that runs is killed first.
    Restart {
        /// The node; without a name, all that are down.
        node: Option<NodeName>,
    },
    /// The leader steps down.
    Resign,
    /// The leader hands over.
    Transfer {
        /// The successor; without a name, the next node that runs.
        to: Option<CandidateId>,
    },
    /// All nodes end, and the supervisor, too.
    Down,
}

/// What a request did.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Change {
    /// What was done, in one word.
    pub(crate) did: String,
    /// To which node.
    pub(crate) node: Option<NodeName>,
    /// To which process.
    pub(crate) pid: Option<u32>,
    /// Who leads the election now.
    pub(crate) leader: Option<LeaderTag>,
    /// Who leads the quorum now.
    pub(crate) quorum_leader: Option<NodeName>,
    /// Milliseconds until the first node showed the new leader; none when it did not change.
    pub(crate) took_ms: Option<f64>,
    /// Milliseconds until the last live node showed it.
    pub(crate) all_ms: Option<f64>,
    /// Milliseconds until the quorum had a new leader; none when it did not change.
    pub(crate) quorum_ms: Option<f64>,
    /// Why something did not happen that might be expected.
    pub(crate) note: Option<String>,
}

/// One node in a status.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    /// The node's name.
    pub(crate) node: NodeName,
    /// The node's process.
    pub(crate) pid: Option<u32>,
    /// `starting`, `running`, `paused` or `down`.
    pub(crate) state: String,
    /// Why the node is down.
    pub(crate) status: Option<String>,
    /// The node's address.
    pub(crate) addr: String,
    /// The node's unix socket.
    pub(crate) socket: Option<String>,
    /// The node's part in the Raft group.
    pub(crate) role: Option<String>,
    /// The node's view of the election.
    pub(crate) view: Option<String>,
    /// The leader that the node shows.
    pub(crate) leader: Option<LeaderTag>,
}

/// One past hand-over in a status.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HandoverReport {
    /// Who led before.
    pub(crate) from: Option<CandidateId>,
    /// Who led after.
    pub(crate) to: CandidateId,
    /// With which token.
    pub(crate) token: Token,
    /// Why.
    pub(crate) cause: String,
    /// Milliseconds until the first node showed it.
    pub(crate) took_ms: Option<f64>,
    /// Milliseconds until the last live node showed it.
    pub(crate) all_ms: Option<f64>,
}

/// How things stand.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The supervisor.
    pub(crate) pid: u32,
    /// The directory.
    pub(crate) dir: String,
    /// The election.
    pub(crate) election: String,
    /// Length of leases.
    pub(crate) ttl_ms: u64,
    /// Who leads the election.
    pub(crate) leader: Option<LeaderTag>,
    /// Who leads the quorum.
    pub(crate) quorum_leader: Option<NodeName>,
    /// The nodes.
    pub(crate) nodes: Vec<NodeReport>,
    /// Past hand-overs, the latest last.
    pub(crate) handovers: Vec<HandoverReport>,
}

/// What the supervisor answers.
pub(crate) type Answer = Outcome<Value>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_names_numbers_or_parts() {
        assert_eq!(target("leader"), Ok(Target::Leader));
        assert_eq!(target("quorum-leader"), Ok(Target::QuorumLeader));
        let n3 = NodeName::new("n3").unwrap();
        assert_eq!(target("n3"), Ok(Target::Node(n3.clone())));
        assert_eq!(target("3"), Ok(Target::Node(n3)));
        assert!(target("").is_err());
        assert!(target("n 3").is_err());
    }

    #[test]
    fn requests_are_one_line() {
        let request = Request::Kill { target: Target::Leader };
        let line = serde_json::to_string(&request).unwrap();
        assert_eq!(line, r#"{"do":"kill","target":"leader"}"#);
        assert_eq!(serde_json::from_str::<Request>(&line).unwrap(), request);
    }
}
