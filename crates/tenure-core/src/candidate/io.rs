//! What a contender takes from the store, and the actions and notices that it returns.

use serde::{Deserialize, Serialize};

#[cfg(doc)]
use super::Contender;
use super::Loss;
use crate::{
    ElectionName, RequestId, Revision, SessionId, Token,
    ledger::{Command, Refusal},
};

/// The part of an election's state that a contender needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderStatus {
    /// The revision of the last change to the election.
    pub revision: Revision,
    /// The session that holds the election, and its token.
    pub holder: Option<(SessionId, Token)>,
    /// A handover was requested.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub handover: bool,
    /// The holder's tenure is revoked.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub revoked: bool,
}

impl HolderStatus {
    /// The token of this session's tenure, if it is the holder.
    pub(super) fn token_of(&self, session: SessionId) -> Option<Token> {
        self.holder.filter(|(holder, _)| *holder == session).map(|(_, token)| token)
    }
}

/// An action that the caller must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send a command, and retry it unchanged until there is a response.
    Ask {
        /// The id by which the store deduplicates retries.
        request: RequestId,
        /// The command.
        command: Command,
    },
    /// Send a renewal once.
    Renew {
        /// The session to renew.
        session: SessionId,
        /// Identifies this renewal in its acknowledgement.
        renewal: u64,
    },
    /// Notify the application.
    Tell(Notice),
}

/// A notification for the application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The candidate is queued.
    Waiting {
        /// The election.
        election: ElectionName,
        /// The position in the order of succession when it joined, from 1.
        position: u32,
    },
    /// The candidate leads now.
    Elected {
        /// The election.
        election: ElectionName,
        /// The tenure's fencing token.
        token: Token,
    },
    /// A handover was requested: stop the work, then call [`Contender::on_work_stopped`].
    HandoverAsked {
        /// The election.
        election: ElectionName,
        /// The tenure that is to end.
        token: Token,
    },
    /// The candidate no longer leads. Stop the work immediately, then call [`Contender::on_work_stopped`].
    Lost {
        /// The election.
        election: ElectionName,
        /// The tenure that ended.
        token: Token,
        /// The reason.
        loss: Loss,
    },
    /// The candidate has left the election, as requested.
    Left {
        /// The election.
        election: ElectionName,
    },
    /// The store refused the campaign. The caller may retry later.
    Refused {
        /// The election.
        election: ElectionName,
        /// The reason.
        refusal: Refusal,
    },
}
