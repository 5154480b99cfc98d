//! Operator actions in `tenure top`.

use tenure_core::{ElectionName, Token};

/// An action on an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// Applies only to the tenure with this token, which is the one shown at the prompt.
    HandOver(ElectionName, Token),
    Pause(ElectionName),
    Resume(ElectionName),
}

impl Action {
    /// The confirmation prompt.
    pub(super) fn prompt(&self) -> String {
        match self {
            Self::HandOver(election, _) => format!("Ask the leader of {election} to hand over?"),
            Self::Pause(election) => format!("Pause {election}?"),
            Self::Resume(election) => format!("Resume {election}?"),
        }
    }

    /// The equivalent command line.
    pub(super) fn command(&self) -> String {
        match self {
            Self::HandOver(election, token) => {
                format!("tenure resign {election} --if-token {token}")
            }
            Self::Pause(election) => format!("tenure pause {election}"),
            Self::Resume(election) => format!("tenure resume {election}"),
        }
    }
}
