//! An observer's view of an election.

use core::time::Duration;
use serde::{Deserialize, Serialize};

use crate::{CandidateId, Revision, Token, Value, WallTime, timing::Ttl};

/// The leader of an election, as published to observers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The leader's candidate id.
    pub id: CandidateId,
    /// The value that the leader publishes.
    pub value: Value,
    /// The tenure's fencing token.
    pub token: Token,
    /// The leader's ttl.
    pub ttl: Ttl,
    /// Wall time of the grant, for display.
    pub since: WallTime,
}

/// An observer's view of who leads. `Unknown` is not `Vacant`: it means that there is no recent
/// response from the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum View {
    /// This candidate holds the election.
    Led(Leader),
    /// The election has no leader.
    Vacant,
    /// There is no recent response from the store.
    Unknown,
}

impl View {
    /// The leader, when there is one.
    #[must_use]
    pub fn leader(&self) -> Option<&Leader> {
        match self {
            Self::Led(leader) => Some(leader),
            Self::Vacant | Self::Unknown => None,
        }
    }
}

/// A view with its revision, which never decreases while the store keeps its data, and its age.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The view.
    pub view: View,
    /// Revision of the last change to this election.
    pub revision: Revision,
    /// How long ago the view was last confirmed to be current.
    pub age: Duration,
    /// Why the view is `Unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<alloc::string::String>,
}
