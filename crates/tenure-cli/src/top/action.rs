//! What an operator does from the table.

use tenure_core::{ElectionName, Token};

/// Something that an operator can do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// Only the tenure with this token: its leader was shown when it was asked about.
    HandOver(ElectionName, Token),
    Pause(ElectionName),
    Resume(ElectionName),
}

impl Action {
    /// As a question.
    pub(super) fn question(&self) -> String {
        match self {
            Self::HandOver(election, _) => format!("Ask the leader of {election} to hand over?"),
            Self::Pause(election) => format!("Stop electing new leaders of {election}?"),
            Self::Resume(election) => format!("Elect new leaders of {election} again?"),
        }
    }

    /// The action as a command line, to copy.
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
