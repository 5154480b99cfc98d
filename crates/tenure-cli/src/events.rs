//! The events that a node prints with `--json`, one per line. `tenure dev` parses them.

use serde::{Deserialize, Serialize};
use tenure_command::{
    cluster_client::RaftRole,
    log::{EVENTS_TARGET as TARGET, VERSION},
    output::{json, time},
};
use tenure_core::{CandidateId, ElectionName, NodeName, Observation, Token, View};
use tenure_quorum::clock;
use tracing::{info, warn};

/// An event in a node process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum NodeEvent {
    /// The node is listening.
    NodeStarted {
        /// The node's id in the cluster.
        id: u64,
        addr: String,
        #[serde(default)]
        socket: Option<String>,
        cluster: String,
        /// The URL of the node's HTTP server.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        http: Option<String>,
        /// The node founded the cluster on its own.
        #[serde(default, skip_serializing_if = "core::ops::Not::not")]
        alone: bool,
    },
    /// The node's etcd listener has started.
    EtcdStarted {
        /// The URL for etcd clients.
        url: String,
    },
    /// The node has no quorum, and cannot reach these nodes.
    NodesAwaited {
        /// The unreachable nodes.
        nodes: Vec<NodeName>,
    },
    /// The node has a quorum, and can now reach the nodes that it waited for.
    NodesHeard {
        /// The nodes that became reachable.
        nodes: Vec<NodeName>,
    },
    /// The node's Raft role changed.
    Role {
        role: RaftRole,
        term: u64,
        /// The id of the quorum leader.
        leader: Option<u64>,
    },
    /// The node is the quorum leader, and a quorum has confirmed that.
    QuorumLeader {
        /// The Raft term.
        term: u64,
    },
    /// The node's own view of an election changed.
    View {
        election: ElectionName,
        #[serde(flatten)]
        belief: ElectionView,
    },
    /// The node's own candidate was elected.
    Elected {
        election: ElectionName,
        /// The token of the new tenure.
        token: Token,
    },
    /// The node's own candidate lost leadership.
    Lost {
        election: ElectionName,
        /// The token of the tenure that ended.
        token: Token,
        /// Why it ended.
        reason: String,
    },
    /// The node's own candidate is handing over on request.
    HandOver {
        election: ElectionName,
        /// The token of the tenure that is being handed over.
        token: Token,
    },
    /// The remaining lease of the node's own candidate. Only with `--lease-events`.
    Lease {
        election: ElectionName,
        token: Token,
        /// Time from `mono_ns` until the lease expires, unless it is renewed.
        remaining_ms: u64,
    },
    /// The node is stopping.
    Stopping {
        /// The signal or error that stops it.
        reason: String,
    },
    /// An event from a newer version.
    #[serde(other)]
    Other,
}

impl NodeEvent {
    pub(crate) fn log(&self, node: &NodeName) {
        let _span = tracing::error_span!(target: TARGET, "event", %node).entered();
        match self {
            Self::NodeStarted { addr, cluster, http, alone, .. } => {
                info!(target: TARGET, address = addr, http, cluster, version = VERSION, "listening");
                if *alone {
                    info!(target: TARGET, "started without peers (add nodes with --join {addr})");
                }
            }
            Self::EtcdStarted { url } => info!(target: TARGET, url, "serving the etcd API"),
            Self::NodesAwaited { nodes } => {
                info!(target: TARGET, peers = join_names(nodes), "waiting for peers");
            }
            Self::NodesHeard { nodes } => {
                info!(target: TARGET, peers = join_names(nodes), "connected to peers");
            }
            Self::Role { role: RaftRole::Relay, .. } => info!(target: TARGET, "became relay"),
            // Another event follows when it knows the leader.
            Self::Role { role: RaftRole::Follower, leader: None, term } => {
                tracing::debug!(target: TARGET, term, "no Raft leader");
            }
            Self::Role { role, term, .. } => {
                info!(target: TARGET, term, "became Raft {}", role_name(*role));
            }
            Self::QuorumLeader { term } => info!(target: TARGET, term, "quorum established"),
            Self::View { election, belief: ElectionView { view, leader, reason, .. } } => {
                let (leader, token) =
                    leader.as_ref().map(|leader| (leader.id.as_str(), leader.token.get())).unzip();
                let message = match view {
                    ViewKind::Led => "leader changed",
                    ViewKind::Vacant => "election has no leader",
                    ViewKind::Unknown => "leader is unknown",
                };
                info!(target: TARGET, %election, leader, token, reason, "{message}");
            }
            Self::Elected { election, token } => {
                info!(target: TARGET, %election, token = token.get(), "acquired leadership");
            }
            Self::Lost { election, token, reason } if reason == tenure::Loss::Resigned.as_str() => {
                info!(target: TARGET, %election, token = token.get(), "resigned leadership");
            }
            Self::Lost { election, token, reason } => {
                warn!(target: TARGET, %election, token = token.get(), reason, "lost leadership");
            }
            Self::HandOver { election, token } => {
                info!(target: TARGET, %election, token = token.get(), "handing over leadership");
            }
            Self::Stopping { reason } => info!(target: TARGET, reason, "shutting down"),
            Self::Lease { .. } | Self::Other => {}
        }
    }
}

/// The state of an election, as a node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ViewKind {
    /// The election has a leader.
    Led,
    /// The election has no leader.
    Vacant,
    /// The node does not know.
    Unknown,
}

impl ViewKind {
    /// The name used in output.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Led => "led",
            Self::Vacant => "vacant",
            Self::Unknown => "unknown",
        }
    }
}

/// A leader's id and token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderIdentity {
    /// The candidate that leads.
    pub(crate) id: CandidateId,
    pub(crate) token: Token,
}

/// A node's view of an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ElectionView {
    /// Whether there is a leader.
    pub(crate) view: ViewKind,
    /// The leader, when there is one.
    pub(crate) leader: Option<LeaderIdentity>,
    /// Revision of the last change to the election.
    pub(crate) revision: u64,
    /// Why the node does not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
}

impl From<&Observation> for ElectionView {
    fn from(observation: &Observation) -> Self {
        let view = match observation.view {
            View::Led(_) => ViewKind::Led,
            View::Vacant => ViewKind::Vacant,
            View::Unknown => ViewKind::Unknown,
        };
        let leader = observation.view.leader();
        let leader =
            leader.map(|leader| LeaderIdentity { id: leader.id.clone(), token: leader.token });
        let reason = observation.reason.clone();
        Self { view, leader, revision: observation.revision.get(), reason }
    }
}

/// The name of a Raft role, as used in output.
pub(crate) fn role_name(role: RaftRole) -> &'static str {
    match role {
        RaftRole::Leader => "leader",
        RaftRole::Follower => "follower",
        RaftRole::Candidate => "candidate",
        RaftRole::PreCandidate => "pre-candidate",
        RaftRole::Learner => "learner",
        RaftRole::Relay => "member",
    }
}

fn join_names(nodes: &[NodeName]) -> String {
    nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(",")
}

/// The fields that every node event has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventHeader {
    pub(crate) node: NodeName,
    pub(crate) pid: u32,
    /// Wall-clock time, for humans.
    pub(crate) at: String,
    /// CLOCK_MONOTONIC in nanoseconds. Comparable between processes on one host.
    pub(crate) mono_ns: u64,
}

impl EventHeader {
    /// Creates a header for an event of this process at `mono_ns`.
    pub(crate) fn at(node: &NodeName, mono_ns: u64) -> Self {
        let at = time::rfc3339(clock::wall_time());
        Self { node: node.clone(), pid: std::process::id(), at, mono_ns }
    }
}

/// A parsed line of node output.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct NodeRecord {
    #[serde(flatten)]
    pub(crate) stamp: EventHeader,
    #[serde(flatten)]
    pub(crate) event: NodeEvent,
}

impl NodeRecord {
    /// Formats an event as one line of JSON.
    pub(crate) fn format_json(header: &EventHeader, event: &NodeEvent) -> String {
        json::line(event, header)
    }

    /// Parses one line of JSON. Returns `None` if it is not an event.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        serde_json::from_str(line).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> EventHeader {
        EventHeader { node: NodeName::new("n1").unwrap(), pid: 7, at: "now".into(), mono_ns: 5 }
    }

    fn round_trip(event: &NodeEvent) -> String {
        let line = NodeRecord::format_json(&header(), event);
        let read = NodeRecord::parse(&line).unwrap_or_else(|| panic!("cannot read {line}"));
        assert_eq!((&read.stamp, &read.event), (&header(), event));
        line
    }

    #[test]
    fn events_round_trip() {
        let election = ElectionName::new("demo").unwrap();
        let leader = LeaderIdentity { id: CandidateId::new("n2").unwrap(), token: Token::new(42) };
        let view =
            ElectionView { view: ViewKind::Led, leader: Some(leader), revision: 7, reason: None };
        assert_eq!(
            round_trip(&NodeEvent::View { election: election.clone(), belief: view }),
            concat!(
                r#"{"v":1,"event":"view","node":"n1","pid":7,"at":"now","mono_ns":5,"#,
                r#""election":"demo","view":"led","leader":{"id":"n2","token":42},"revision":7}"#
            )
        );
        round_trip(&NodeEvent::Elected { election, token: Token::new(1) });
        round_trip(&NodeEvent::Role { role: RaftRole::PreCandidate, term: 1, leader: None });
        round_trip(&NodeEvent::Stopping { reason: "SIGTERM".into() });
        let nodes = ["n2", "n3"].map(|name| NodeName::new(name).unwrap()).to_vec();
        let awaited = NodeEvent::NodesAwaited { nodes };
        assert!(round_trip(&awaited).ends_with(r#""nodes":["n2","n3"]}"#));

        for alone in [false, true] {
            let addr = "a:1".into();
            let cluster = "00".into();
            let http = Some("http://a:2/".into());
            let started =
                NodeEvent::NodeStarted { id: 1, addr, socket: None, cluster, http, alone };
            assert_eq!(round_trip(&started).contains("alone"), alone);
        }
    }

    #[test]
    fn unknown_events_parse_as_other_and_garbage_is_rejected() {
        let line = r#"{"v":2,"event":"sneezed","node":"n1","pid":7,"at":"now","mono_ns":5,"x":1}"#;
        assert_eq!(NodeRecord::parse(line).unwrap().event, NodeEvent::Other);
        assert_eq!(NodeRecord::parse("thread panicked"), None);
    }
}
