//! The messages between a client and its node: [`ClientFrame`]s one way, [`NodeFrame`]s the other.

mod jobs;
mod records;
mod times;
mod trace;
mod views;

use serde::{Deserialize, Serialize};
use tenure_core::{
    ClusterId, ElectionName, Incarnation, NodeName, RequestId, SessionId, Sighting, Token, View,
    WallTime,
    candidate::Seen,
    ledger::{Event, Outcome, Role, Versions},
};
use tenure_replica::Wish;

pub use jobs::JobQuery;
pub use records::{AboutRecords, MAX_ANSWER, RecordsAnswer, RecordsReply};
pub use times::Times;
pub use trace::{Timing, Trace};
pub use views::{
    CertificateView, ClusterView, ElectionDetail, ElectionLine, MemberView, WaitingCandidate,
};

/// From a client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClientFrame {
    /// The client's number for the question; the answer repeats it.
    pub number: u64,
    /// The question.
    pub question: Question,
}

/// Why a client follows elections. Each of these hears what the one before it hears, and more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Interest {
    /// The client contends, and hears who leads and what is asked of the leader, once that can be
    /// believed. Ends with the contest, when the last candidate has left; the next campaign begins
    /// it anew.
    Contends,
    /// The client wants to see who leads, and also that this node does not know.
    Observes,
    /// The client wants every change by itself, also candidates that come and go.
    Records,
}

/// What a client may ask.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Carry this out; repeat it unchanged when the answer was lost. A campaign also
    /// subscribes the connection to its election.
    Wish {
        /// Names the wish.
        request: RequestId,
        /// The wish.
        wish: Wish,
    },
    /// Renew a session. Answered with [`Reply::Renewed`] once a quorum has confirmed.
    Renew {
        /// The session.
        session: SessionId,
    },
    /// From a relay: renew all of these, and tell whether what this node pushed is current.
    /// Answered with [`Reply::Alive`] once a quorum has confirmed.
    KeepAlive {
        /// Sessions of the processes behind it.
        sessions: Vec<SessionId>,
    },
    /// From a relay: it holds proof that a process is dead. Answered with [`Reply::Accepted`].
    Died {
        /// The process.
        process: Incarnation,
        /// When that was seen.
        observed: WallTime,
    },
    /// Answered with [`Reply::Confirmed`] once a quorum has confirmed that what this node shows
    /// is current.
    Confirm,
    /// Are you there? Answered at once with [`Reply::Pong`].
    Ping,
    /// Push every change of these elections, beginning with how they stand now.
    Subscribe {
        /// Elections by name.
        elections: Vec<ElectionName>,
        /// All elections whose name begins with this, present and future.
        prefix: Option<String>,
        /// Why.
        interest: Interest,
    },
    /// The client observes and records these elections no more; it goes on hearing of those that it
    /// contends for. Only for a node that says in its welcome that it forgets. Answered with
    /// [`Reply::Accepted`].
    Unsubscribe {
        /// Elections by name.
        elections: Vec<ElectionName>,
        /// All elections whose name begins with this.
        prefix: Option<String>,
    },
    /// Who leads, as this node knows it.
    View {
        /// The election.
        election: ElectionName,
    },
    /// Elections whose name begins with this, in the order of their names: as many as fit into one
    /// answer.
    List {
        /// Beginning of the names.
        prefix: String,
        /// Only those behind this one, which the last answer ended with.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        after: Option<ElectionName>,
        /// Instead of that, only so many: those for which it matters most that somebody leads
        /// ([`tenure_core::ledger::Election::matters`]). An older node gives the first by name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        most: Option<u32>,
    },
    /// One election in full, as far as it fits into one answer.
    Detail {
        /// The election.
        election: ElectionName,
        /// Only the candidates behind this many others, which an earlier answer named.
        #[serde(default, skip_serializing_if = "is_none_yet")]
        after: u32,
    },
    /// The nodes, as this node knows them.
    Cluster,
    /// The addresses of the nodes that keep the log. Answered with [`Reply::Voters`].
    Voters,
    /// Make this node the quorum leader, or the best one.
    TransferQuorum {
        /// The next quorum leader.
        to: Option<NodeName>,
    },
    /// Something about records. Answered with [`Reply::Records`].
    Records(AboutRecords),
    /// Jobs with their run records. Answered with [`Reply::List`]. Only for a cluster of version
    /// [`Versions::WORK_REPORTS`] or later.
    Jobs(JobQuery),
}

/// To a client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeFrame {
    /// Answer to a question.
    Answer {
        /// The client's number for the question.
        number: u64,
        /// The answer.
        reply: Reply,
    },
    /// A subscribed election changed, or its subscription began.
    Push(Box<Push>),
    /// Like [`NodeFrame::Push`], for a client that only contends: as short as can be, and many at
    /// once. A process that dies may leave a hundred thousand elections to that client.
    Contests(Vec<(ElectionName, Seen)>),
    /// No node sends this any more, and no client asks an older one for it.
    Board {
        /// The election.
        election: ElectionName,
        /// The number of a notice.
        seen: u64,
    },
}

/// Answers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The wish has this outcome.
    Outcome(Outcome),
    /// The session is alive; nothing that this node pushed before is outdated by it.
    Renewed,
    /// The session is not open.
    Gone,
    /// All sessions are alive but these; nothing that this node pushed before is outdated by it.
    Alive {
        /// Sessions that are not open.
        gone: Vec<SessionId>,
        /// What the relay that asked is now; none when it was removed.
        role: Option<Role>,
        /// The version of the cluster; an older node does not say.
        #[serde(default = "first_version")]
        version: u16,
        /// Clients that this node serves by now, as in its welcome, and those in its own process; an
        /// older node does not say.
        #[serde(default)]
        clients: u32,
    },
    /// What this node shows is current as of the question.
    Confirmed,
    /// The node is there.
    Pong,
    /// The subscription began; its first pushes were sent before this.
    Subscribed,
    /// Who leads.
    View(Sighting),
    /// Elections.
    List {
        /// In the order of their names.
        lines: Vec<ElectionLine>,
        /// Whether there are others behind them.
        more: bool,
    },
    /// One election; none when it was never heard of.
    Detail(Option<Box<ElectionDetail>>),
    /// The nodes.
    Cluster(Box<ClusterView>),
    /// Addresses of nodes that keep the log.
    Voters(Vec<String>),
    /// The founding id of the node's cluster, if the node did not know it yet when it accepted the
    /// connection. Sent once, unasked, and only to programs that speak cluster version 4.
    Founding(ClusterId),
    /// Sent on.
    Accepted,
    /// What was asked about records.
    Records(Box<RecordsReply>),
    /// Like [`Reply::Records`], to a program that says in its hello that it reads parts: changes of
    /// one revision that is too long for one answer. Whoever asks from there on is told the next
    /// part.
    Part(Box<RecordsReply>),
    /// No quorum answered in time. A wish may still be carried out: its outcome is unknown.
    Unavailable {
        /// Why, in words.
        why: String,
    },
    /// The question makes no sense to this node or is not this client's to ask.
    Denied {
        /// Why, in words.
        why: String,
    },
}

/// One election as it stands after a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Push {
    /// The election.
    pub election: ElectionName,
    /// Who leads, as this node knows it.
    pub sighting: Sighting,
    /// The session that holds it.
    pub holder: Option<SessionId>,
    /// The session that holds it next if this one is gone, as things stood when this was said; an older
    /// node does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<SessionId>,
    /// The holder is asked to hand over.
    pub handover: bool,
    /// The holder's tenure is revoked.
    pub revoked: bool,
    /// How many contend.
    pub candidates: u32,
    /// What changed, for [`Interest::Records`]; empty when the subscription began or when only the
    /// knowledge changed (known, unknown).
    pub events: Vec<Event>,
    /// The node's monotonic clock when it learned of the change, in nanoseconds. Comparable
    /// only on one machine: it lets a bench measure with one clock.
    pub mono_ns: u64,
}

impl Push {
    /// An election of which no more is known than this.
    #[must_use]
    pub fn of(election: ElectionName, sighting: Sighting) -> Self {
        Self {
            election,
            sighting,
            holder: None,
            next: None,
            handover: false,
            revoked: false,
            candidates: 0,
            events: Vec::new(),
            mono_ns: 0,
        }
    }

    /// What this push means to those that contend. A node that does not know who leads has nothing
    /// to say to them.
    #[must_use]
    pub fn seen(&self) -> Option<Seen> {
        (self.sighting.view != View::Unknown).then(|| Seen {
            revision: self.sighting.revision,
            holder: self.holder.zip(self.token()),
            handover: self.handover,
            revoked: self.revoked,
        })
    }

    /// The token of the leader, when there is one.
    #[must_use]
    pub fn token(&self) -> Option<Token> {
        self.sighting.view.leader().map(|leader| leader.token)
    }
}

fn is_none_yet(number: &u32) -> bool {
    *number == 0
}

fn first_version() -> u16 {
    Versions::FIRST.least
}
