//! Tracks this process's candidacies.

use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, SessionId,
    backend::{AcquireRequest, Record},
};

/// The node of a candidacy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CandidateNode {
    /// Last part of its path.
    pub(crate) name: String,
    /// The zxid that created the node.
    pub(crate) czxid: i64,
    /// Creation time in milliseconds since the Unix epoch, by the clock of ZooKeeper's leader.
    pub(crate) ctime: i64,
}

/// What is known of a candidacy's node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NodeState {
    /// No create request has been sent.
    None,
    /// A create request was sent, but no response has arrived.
    Unknown,
    /// The node exists.
    Created(CandidateNode),
}

/// One candidacy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) record: Record,
    pub(crate) node: NodeState,
}

/// All candidacies of this process.
#[derive(Debug, Default)]
pub(crate) struct Claims(BTreeMap<(ElectionName, SessionId), Claim>);

impl Claims {
    pub(crate) fn remove_session(&mut self, session: SessionId) {
        self.0.retain(|(_, claimant), _| *claimant != session);
    }

    /// Drops the candidacies of ended sessions. Not every session is closed explicitly: while the
    /// work of a lost tenure is still running, its session simply expires.
    pub(crate) fn retain_sessions(&mut self, is_open: impl Fn(SessionId) -> bool) {
        self.0.retain(|(_, claimant), _| is_open(*claimant));
    }

    /// Returns the candidacy for this request, creating it if needed. Its record may still be that of an
    /// earlier request.
    pub(crate) fn get_or_create(&mut self, request: &AcquireRequest) -> Claim {
        let new_claim = || Claim { record: Record::of(request, None), node: NodeState::None };
        self.0.entry((request.election.clone(), request.session)).or_insert_with(new_claim).clone()
    }

    pub(crate) fn get(&self, session: SessionId, election: &ElectionName) -> Option<&Claim> {
        self.0.get(&(election.clone(), session))
    }

    pub(crate) fn set_node(
        &mut self,
        session: SessionId,
        election: &ElectionName,
        node: NodeState,
    ) {
        if let Some(claim) = self.0.get_mut(&(election.clone(), session)) {
            claim.node = node;
        }
    }

    /// Records that the node's data now matches the request.
    pub(crate) fn update_record(&mut self, request: &AcquireRequest) {
        if let Some(claim) = self.0.get_mut(&(request.election.clone(), request.session)) {
            claim.record = Record::of(request, None);
        }
    }

    pub(crate) fn remove(&mut self, session: SessionId, election: &ElectionName) {
        self.0.remove(&(election.clone(), session));
    }

    /// Whether this process contends for an election.
    pub(crate) fn contains(&self, election: &ElectionName) -> bool {
        self.0.keys().any(|(name, _)| name == election)
    }
}
