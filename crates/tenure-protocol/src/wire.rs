//! The messages between a client and its node: [`ClientFrame`]s one way, [`NodeFrame`]s the other.

mod health;
mod histogram;
mod jobs;
mod records;
mod trace;
mod views;

use serde::{Deserialize, Serialize};
use tenure_core::{
    ClusterId, ElectionName, Incarnation, NodeName, Observation, RequestId, SessionId, Token, View,
    WallTime,
    candidate::HolderStatus,
    ledger::{Event, Outcome, Role, Versions},
};
use tenure_replica::WriteRequest;

pub use health::QuorumHealth;
pub use histogram::LatencyHistogram;
pub use jobs::JobQuery;
pub use records::{MAX_RESPONSE_BYTES, RecordsReply, RecordsRequest, RecordsResult};
pub use trace::{FailoverTiming, FailoverTrace};
pub use views::{
    CertificateView, ClusterView, ElectionDetail, ElectionSummary, MemberView, WaitingCandidate,
};

/// A frame from a client to its node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClientFrame {
    /// The client's request number, which the response echoes.
    pub number: u64,
    /// The request.
    #[serde(rename = "question")]
    pub request: ClientRequest,
}

/// Why a client subscribes to elections. Each level receives everything the previous one does, and
/// more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Interest {
    /// The client contends. It receives the leader and any handover or revocation, once the node's
    /// view is current. The subscription ends when the last candidate leaves; the next campaign
    /// restarts it.
    Contends,
    /// The client receives the leader, and is also notified when the node's view is stale.
    Observes,
    /// The client receives every individual event, including candidates joining and leaving.
    Records,
}

/// A request from a client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientRequest {
    /// A write request. Resend it unchanged if the response was lost. A campaign also subscribes
    /// the connection to its election.
    #[serde(rename = "wish")]
    Write {
        /// The idempotency key.
        request: RequestId,
        /// The write to apply.
        #[serde(rename = "wish")]
        write: WriteRequest,
    },
    /// Renew a session. Answered with [`Reply::Renewed`] once a quorum has confirmed.
    Renew {
        /// The session.
        session: SessionId,
    },
    /// From a relay: renew all these sessions, and confirm that this node's pushes are current.
    /// Answered with [`Reply::Alive`] once a quorum has confirmed.
    KeepAlive {
        /// Sessions of the processes behind the relay.
        sessions: Vec<SessionId>,
    },
    /// A relay reports a confirmed process exit. Answered with [`Reply::Accepted`].
    Died {
        /// The process.
        process: Incarnation,
        /// When the death was observed.
        observed: WallTime,
    },
    /// Answered with [`Reply::Confirmed`] once a quorum has confirmed that this node's view is
    /// current.
    Confirm,
    /// A liveness check. Answered immediately with [`Reply::Pong`].
    Ping,
    /// Push every change of these elections, starting with their current state.
    Subscribe {
        /// Elections by name.
        elections: Vec<ElectionName>,
        /// All current and future elections with this prefix.
        prefix: Option<String>,
        /// The level of detail.
        interest: Interest,
    },
    /// Cancels the subscriptions to these elections, except those of a contender. Only for
    /// a node whose welcome message advertises support. Answered with [`Reply::Accepted`].
    Unsubscribe {
        /// Elections by name.
        elections: Vec<ElectionName>,
        /// All elections with this prefix.
        prefix: Option<String>,
    },
    /// The current leader, according to this node.
    View {
        /// The election.
        election: ElectionName,
    },
    /// Elections with this prefix, sorted by name: as many as fit in one response.
    List {
        /// The name prefix.
        prefix: String,
        /// Pagination cursor: only names after this one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        after: Option<ElectionName>,
        /// If set, return only this number of elections, without pagination: the most
        /// important ones ([`tenure_core::ledger::Election::importance`]). An older node returns the
        /// first by name.
        #[serde(rename = "most", default, skip_serializing_if = "Option::is_none")]
        limit: Option<u32>,
    },
    /// The details of one election, as far as they fit in one response.
    Detail {
        /// The election.
        election: ElectionName,
        /// Skip this many candidates, which earlier pages returned.
        #[serde(default, skip_serializing_if = "is_zero")]
        after: u32,
    },
    /// The cluster's nodes, according to this node.
    Cluster,
    /// The addresses of the nodes that keep the log. Answered with [`Reply::Voters`].
    Voters,
    /// Transfer quorum leadership to the given node, or to the best one.
    TransferQuorum {
        /// The next quorum leader.
        to: Option<NodeName>,
    },
    /// A request about records. Answered with [`Reply::Records`].
    Records(RecordsRequest),
    /// Jobs with their run records. Answered with [`Reply::List`]. Only for a cluster of version
    /// [`Versions::WORK_REPORTS`] or later.
    Jobs(JobQuery),
}

/// A frame from a node to a client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeFrame {
    /// The response to a request.
    Answer {
        /// The client's request number.
        number: u64,
        /// The response.
        reply: Reply,
    },
    /// A subscribed election changed, or its subscription began.
    Push(Box<Push>),
    /// A compact, batched form of [`NodeFrame::Push`] for a client that only contends: each
    /// election with its state ([`HolderStatus`]). A client may inherit a hundred thousand
    /// elections when another process dies.
    Contests(Vec<(ElectionName, HolderStatus)>),
}

/// A response from a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The outcome of a write request.
    Outcome(Outcome),
    /// The session is renewed, and this node's earlier pushes are still current.
    Renewed,
    /// The session is not open.
    Gone,
    /// All sessions except these are renewed, and this node's earlier pushes are still current.
    Alive {
        /// Sessions that are not open.
        gone: Vec<SessionId>,
        /// The current role of the requesting relay; `None` if it was removed.
        role: Option<Role>,
        /// The cluster version. Older nodes omit it.
        #[serde(default = "first_version")]
        version: u16,
        /// The node's number of clients: those that its welcome message counts, plus in-process
        /// ones. Older nodes omit it.
        #[serde(default)]
        clients: u32,
    },
    /// This node's view is current as of the request.
    Confirmed,
    /// The response to a ping.
    Pong,
    /// The subscription began; its first pushes were sent before this.
    Subscribed,
    /// The current leader.
    View(Observation),
    /// Elections.
    List {
        /// The elections, sorted by name.
        lines: Vec<ElectionSummary>,
        /// Whether more elections follow.
        more: bool,
    },
    /// One election; `None` if it does not exist.
    Detail(Option<Box<ElectionDetail>>),
    /// The nodes.
    Cluster(Box<ClusterView>),
    /// Addresses of nodes that keep the log.
    Voters(Vec<String>),
    /// The founding id (a random ID chosen at bootstrap) of the node's cluster, if the node did not
    /// know it yet when it accepted the connection. Sent once, unsolicited.
    Founding(ClusterId),
    /// The request was accepted or forwarded.
    Accepted,
    /// The response to a request about records.
    Records(Box<RecordsReply>),
    /// Like [`Reply::Records`], with one chunk of a revision that is too large for one response.
    /// Poll again for the next chunk. Only sent to a program whose hello
    /// message advertises support.
    Part(Box<RecordsReply>),
    /// No quorum responded in time. A write may still be applied: its outcome is unknown.
    Unavailable {
        /// A human-readable reason.
        why: String,
    },
    /// This node does not support the request, or this client is not allowed to make it.
    Denied {
        /// A human-readable reason.
        why: String,
    },
}

/// The state of one election after a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Push {
    /// The election.
    pub election: ElectionName,
    /// The current leader according to this node, with the revision and age of that view.
    #[serde(rename = "sighting")]
    pub observation: Observation,
    /// The leader's session.
    pub holder: Option<SessionId>,
    /// The session that was next in line at the time of the push. Older nodes omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<SessionId>,
    /// The holder is asked to hand over.
    pub handover: bool,
    /// The holder's tenure is revoked.
    pub revoked: bool,
    /// Number of candidates.
    pub candidates: u32,
    /// The events, for [`Interest::Records`]. Empty for the initial push, and when only the view's
    /// freshness changed.
    pub events: Vec<Event>,
    /// The node's monotonic clock when it learned of the change, in nanoseconds. Comparable only on
    /// one host: it lets a benchmark measure with one clock.
    pub mono_ns: u64,
}

impl Push {
    /// A push with only a view of the leader; all other fields are empty.
    #[must_use]
    pub fn of(election: ElectionName, observation: Observation) -> Self {
        Self {
            election,
            observation,
            holder: None,
            next: None,
            handover: false,
            revoked: false,
            candidates: 0,
            events: Vec::new(),
            mono_ns: 0,
        }
    }

    /// The state that contenders need. `None` if the node does not know the leader.
    #[must_use]
    pub fn seen(&self) -> Option<HolderStatus> {
        (self.observation.view != View::Unknown).then(|| HolderStatus {
            revision: self.observation.revision,
            holder: self.holder.zip(self.token()),
            handover: self.handover,
            revoked: self.revoked,
        })
    }

    /// The token of the leader, when there is one.
    #[must_use]
    pub fn token(&self) -> Option<Token> {
        self.observation.view.leader().map(|leader| leader.token)
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn first_version() -> u16 {
    Versions::FIRST.min
}
