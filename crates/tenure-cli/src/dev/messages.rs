//! Requests and responses of the supervisor's control socket.

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenure_command::{
    error::{CliResult, Exit},
    help::{client_exits, epilogue},
};
use tenure_core::{CandidateId, NodeName, Token};

use crate::events::LeaderIdentity;

/// The node that a request applies to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    /// The node that leads the election.
    Leader,
    /// The node that leads the quorum.
    QuorumLeader,
    Node(NodeName),
}

/// Parses `leader`, `quorum-leader`, `n3` or just `3`.
fn parse_target(text: &str) -> Result<Target, String> {
    match text {
        "leader" => Ok(Target::Leader),
        "quorum-leader" => Ok(Target::QuorumLeader),
        other => parse_node(other).map(Target::Node),
    }
}

/// Parses `n3` or just `3`.
fn parse_node(text: &str) -> Result<NodeName, String> {
    let is_number = text.chars().all(|c| c.is_ascii_digit()) && !text.is_empty();
    let name = if is_number { format!("n{text}") } else { text.to_owned() };
    NodeName::new(name).map_err(|error| error.to_string())
}

/// A node's candidate has the node's name.
fn parse_candidate(text: &str) -> Result<CandidateId, String> {
    CandidateId::new(parse_node(text)?.as_str()).map_err(|error| error.to_string())
}

/// A subcommand of `tenure dev`, which is sent to the supervisor as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Subcommand)]
#[serde(tag = "do", rename_all = "snake_case")]
pub(crate) enum ControlRequest {
    /// Show the nodes, the leader and recent handovers
    #[command(after_help = example("status", ""))]
    Status,
    /// Start one more node; it joins without a vote first
    #[command(after_help = example("add", ""))]
    Add,
    /// Remove a node from the cluster permanently
    #[command(after_help = example("remove", " n3"))]
    Remove {
        /// The node, like n3 or 3
        #[arg(value_parser = parse_node)]
        node: NodeName,
    },
    /// Kill a node with SIGKILL, and print who takes over and how fast
    #[command(after_help = example("kill", " leader"))]
    Kill {
        /// leader, quorum-leader, or a node like n3
        #[arg(value_parser = parse_target)]
        target: Target,
    },
    /// Stop a node with SIGSTOP, as if its machine hung
    #[command(after_help = example("pause", " leader"))]
    Pause {
        /// leader, quorum-leader, or a node like n3
        #[arg(value_parser = parse_target)]
        target: Target,
    },
    /// Resume a paused node with SIGCONT
    #[command(after_help = example("resume", " n3"))]
    Resume {
        /// The node, like n3 or 3
        #[arg(value_parser = parse_node)]
        node: NodeName,
    },
    /// Start a node that is down, or kill and restart one that runs
    #[command(after_help = example("restart", " n3"))]
    Restart {
        /// The node, like n3 or 3 [default: all that are down]
        #[arg(value_parser = parse_node)]
        node: Option<NodeName>,
    },
    /// Ask the leader to step down
    #[command(after_help = example("resign", ""))]
    Resign,
    /// Ask the leader to hand over
    #[command(after_help = example("transfer", " --to n3"))]
    Transfer {
        /// The next leader [default: the next running node]
        #[arg(long, value_name = "NODE", value_parser = parse_candidate)]
        to: Option<CandidateId>,
    },
    /// Stop all nodes and `tenure dev` itself; the data stays
    #[command(after_help = example("down", ""))]
    Down,
}

fn example(command: &str, rest: &str) -> String {
    epilogue(
        &[(&format!("tenure dev {command}{rest}"), "")],
        &client_exits(&[
            (Exit::Success, "done"),
            (Exit::Negative, "there is no leader to act on"),
            (Exit::Conflict, "the node's state does not allow that now"),
            (Exit::NotFound, "no local cluster runs, or it has no such node"),
        ]),
    )
}

/// The result of a request that changes the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ActionReport {
    /// The action, as a past participle such as `killed`.
    pub(crate) did: String,
    /// The affected node.
    pub(crate) node: Option<NodeName>,
    /// The affected process.
    pub(crate) pid: Option<u32>,
    /// The current leader of the election.
    pub(crate) leader: Option<LeaderIdentity>,
    /// The current quorum leader.
    pub(crate) quorum_leader: Option<NodeName>,
    /// Milliseconds until the first node reported the new leader. `None` if the leader did not
    /// change.
    pub(crate) took_ms: Option<f64>,
    /// Milliseconds until the last live node reported it.
    pub(crate) all_ms: Option<f64>,
    /// Milliseconds until the quorum had a new leader. `None` if it did not change.
    pub(crate) quorum_ms: Option<f64>,
    /// Explains why an expected effect did not happen.
    pub(crate) note: Option<String>,
}

/// The status of one node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    pub(crate) node: NodeName,
    pub(crate) pid: Option<u32>,
    /// `starting`, `running`, `paused` or `down`.
    pub(crate) state: String,
    /// Why the node is down.
    pub(crate) status: Option<String>,
    pub(crate) addr: String,
    pub(crate) socket: Option<String>,
    pub(crate) role: Option<String>,
    /// The node's view of the election.
    pub(crate) view: Option<String>,
    /// The leader that the node reports.
    pub(crate) leader: Option<LeaderIdentity>,
}

/// A past leader change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HandoverReport {
    /// The previous leader.
    pub(crate) from: Option<CandidateId>,
    /// The new leader.
    pub(crate) to: CandidateId,
    pub(crate) token: Token,
    pub(crate) cause: String,
    /// Milliseconds until the first node reported it.
    pub(crate) took_ms: Option<f64>,
    /// Milliseconds until the last live node reported it.
    pub(crate) all_ms: Option<f64>,
}

/// The status of the local cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct DevStatus {
    /// The supervisor's process id.
    pub(crate) pid: u32,
    pub(crate) dir: String,
    pub(crate) election: String,
    /// Lease TTL of the nodes that lead first, in milliseconds.
    pub(crate) ttl_ms: u64,
    /// The leader of the election.
    pub(crate) leader: Option<LeaderIdentity>,
    pub(crate) quorum_leader: Option<NodeName>,
    pub(crate) nodes: Vec<NodeReport>,
    /// Past leader changes, oldest first.
    pub(crate) handovers: Vec<HandoverReport>,
}

/// The supervisor's response.
pub(crate) type ControlResponse = CliResult<Value>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_parses_names_numbers_and_roles() {
        assert_eq!(parse_target("leader"), Ok(Target::Leader));
        assert_eq!(parse_target("quorum-leader"), Ok(Target::QuorumLeader));
        let n3 = NodeName::new("n3").unwrap();
        assert_eq!(parse_target("n3"), Ok(Target::Node(n3.clone())));
        assert_eq!(parse_target("3"), Ok(Target::Node(n3)));
        assert!(parse_target("").is_err());
        assert!(parse_target("n 3").is_err());
    }

    #[test]
    fn request_round_trips_as_one_line_of_json() {
        let request = ControlRequest::Kill { target: Target::Leader };
        let line = serde_json::to_string(&request).unwrap();
        assert_eq!(line, r#"{"do":"kill","target":"leader"}"#);
        assert_eq!(serde_json::from_str::<ControlRequest>(&line).unwrap(), request);
    }
}
