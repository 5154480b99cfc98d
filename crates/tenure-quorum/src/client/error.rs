//! Client errors, and what they imply about the request.

use std::time::Duration;

use crate::{
    tls::TlsError,
    wire::{Rejected, Reply},
};

/// Whether a failed request may have taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryStatus {
    /// The request never left this process; nothing was changed.
    NotSent,
    /// The request was sent and may have been applied, or may still be.
    Unknown,
    /// The request was refused; nothing was changed.
    Refused,
}

/// Why a request failed. [`ClientError::delivery_status`] tells whether the request may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The URL cannot be used. Nothing was sent.
    #[error("cannot use {url:?}: {why}")]
    Url {
        /// The URL.
        url: String,
        /// What is wrong, with an example.
        why: String,
    },
    /// There is no endpoint to connect to. Nothing was sent.
    #[error("the list of endpoints is empty: name at least one node of the quorum")]
    NoEndpoint,
    /// No node could be reached in time. Nothing was sent.
    #[error("no node of the quorum could be reached within {within:?} ({why})")]
    Unreachable {
        /// How long the client tried.
        within: Duration,
        /// The last error at each endpoint.
        why: String,
    },
    /// The node at this endpoint rejected the handshake. Nothing was sent.
    #[error("{endpoint} rejected this client: {why}")]
    Rejected {
        /// The endpoint.
        endpoint: String,
        /// The reason.
        why: Rejected,
    },
    /// The client's certificates cannot be used. Nothing was sent.
    #[error("the certificates cannot be used: {0}")]
    Certificates(#[from] TlsError),
    /// The node at this endpoint and this client do not trust each other. Nothing was sent.
    #[error("TLS verification with {endpoint} failed: {why}")]
    Untrusted {
        /// The endpoint.
        endpoint: String,
        /// The reason.
        why: String,
    },
    /// The node denied the request. Nothing was changed.
    #[error("refused: {why}")]
    Refused {
        /// The reason.
        why: String,
    },
    /// No quorum responded in time to a request that changes nothing.
    #[error("no quorum is available: {why}")]
    Unavailable {
        /// The reason.
        why: String,
    },
    /// The request was sent but timed out. It may have been applied, or may still be. Check the
    /// state, or retry with the same request id.
    #[error("the outcome is unknown: no response within {within:?} ({why})")]
    Unknown {
        /// The timeout.
        within: Duration,
        /// The last error.
        why: String,
    },
    /// The send queue is full. The request was not sent.
    #[error("not sent: the send queue is full")]
    Busy,
    /// The response does not match the request, which indicates a protocol mismatch.
    #[error("unexpected response: {reply}")]
    Unexpected {
        /// The response.
        reply: String,
    },
    /// The client's runtime has shut down. The outcome of pending requests is unknown.
    #[error("the client has stopped")]
    Stopped,
}

impl ClientError {
    /// Whether the request may have taken effect.
    #[must_use]
    pub fn delivery_status(&self) -> DeliveryStatus {
        match self {
            Self::Url { .. }
            | Self::NoEndpoint
            | Self::Unreachable { .. }
            | Self::Rejected { .. }
            | Self::Certificates(_)
            | Self::Untrusted { .. }
            | Self::Busy => DeliveryStatus::NotSent,
            Self::Refused { .. } => DeliveryStatus::Refused,
            Self::Unavailable { .. }
            | Self::Unknown { .. }
            | Self::Unexpected { .. }
            | Self::Stopped => DeliveryStatus::Unknown,
        }
    }

    /// The error for a response that does not match its request.
    #[must_use]
    pub fn unexpected(reply: &Reply) -> Self {
        Self::Unexpected { reply: format!("{reply:?}") }
    }
}
