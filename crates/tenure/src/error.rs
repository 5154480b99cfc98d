//! The error type of this crate.

use core::time::Duration;
use tenure_core::{
    ElectionName, NameError, Token,
    backend::{ConnectError, Obstacle, StoreError},
    candidate::Loss,
    ledger::Refusal,
    timing::{TtlError, adaptive::TtlRangeError},
};
#[cfg(has = "client")]
use tenure_quorum::client::{ClientError, DeliveryStatus};

/// Leadership is lost. The work must stop if it has not already.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("lost leadership of {election} with token {token}: {}", .loss.as_str())]
pub struct Lost {
    /// The election.
    pub election: ElectionName,
    /// The tenure that ended.
    pub token: Token,
    /// How it was lost.
    pub loss: Loss,
}

/// An error of this crate. Each variant documents its effect on the lease; [`Error::kind`]
/// classifies errors independently of the store.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An invalid name or value. Nothing was sent.
    #[error(transparent)]
    Name(#[from] NameError),
    /// An invalid lease TTL. Nothing was sent.
    #[error(transparent)]
    Ttl(#[from] TtlError),
    /// The minimum TTL exceeds the maximum. Nothing was sent.
    #[error(transparent)]
    TtlRange(#[from] TtlRangeError),
    /// The store does not support adaptive TTLs. Nothing was changed.
    #[error(
        "{store} supports only a fixed ttl: give a single value; an adaptive ttl needs a quorum of \
         Tenure nodes (tenure://...)"
    )]
    FixedTtl {
        /// The store.
        store: String,
    },
    /// The store refused. No lease is held.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// The TTL is below the store's minimum. Nothing was sent.
    #[error("{store} does not support a lease of {given:?}: the minimum is {shortest:?}")]
    TtlTooShort {
        /// The store.
        store: String,
        /// The requested TTL.
        given: Duration,
        /// The store's minimum TTL.
        shortest: Duration,
    },
    /// The partition count is out of range. Nothing was sent.
    #[error("invalid partition count {given}: expected 1 to {most}")]
    Partitions {
        /// The requested count.
        given: u32,
        /// The maximum count.
        most: u32,
    },
    /// The store cannot be used or reached. No lease is held.
    #[error(transparent)]
    Store(#[from] ConnectError),
    /// A request to the quorum failed. Held leases last until their deadline.
    #[cfg(has = "client")]
    #[error(transparent)]
    Client(ClientError),
    /// A different cluster responds at these addresses, and it did not replace the known one
    /// through `tenure cluster recover` or `restore`. Both would elect leaders. No lease is held.
    #[error(
        "{at} was cluster {known} before and is cluster {found} now; if the old cluster is still \
         running elsewhere, both elect leaders. To use the new one, name it once in the URL: \
         ?cluster={found}"
    )]
    OtherCluster {
        /// The addresses.
        at: String,
        /// The id of the cluster that was previously at these addresses.
        known: tenure_core::ClusterId,
        /// The id of the cluster that responds now.
        found: tenure_core::ClusterId,
    },
    /// Leadership was lost while its work ran.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// Taking a job's slot failed, and the slot may or may not have been recorded. Held leases last
    /// until their deadline.
    #[error("the store did not confirm the slot's record: {0}")]
    Slot(StoreError),
    /// The store could not list its elections. Nothing was changed.
    #[error(transparent)]
    List(StoreError),
    /// Publishing a setting failed, or its outcome is unknown. Held leases last until their
    /// deadline.
    #[error("the setting is not published: {0}")]
    Published(StoreError),
    /// A run record or work report could not be read or written. Leases are not affected.
    #[error(transparent)]
    Work(StoreError),
    /// A job's settings are invalid, or there is nothing to rerun. The work did not start.
    #[error("cannot run the job: {0}")]
    Job(String),
    /// The store does not support settings. Nothing was sent.
    #[error("{store} does not support settings: use a quorum of Tenure nodes (tenure://...)")]
    NoSettings {
        /// The store.
        store: String,
    },
    /// The campaign has ended: it was withdrawn or resigned, or the same elector started another
    /// one for that election. No lease is held.
    #[error(
        "the campaign is over: it was withdrawn, or this elector started another one; start a new one to \
         contend again"
    )]
    Left,
    /// The operating system could not provide a thread or a random number. Nothing was sent.
    #[error("cannot start the elector's lease renewal: {0}")]
    Thread(std::io::Error),
    /// The elector was closed. No lease is held.
    #[error("the elector is closed: connect a new one")]
    Closed,
    /// A [lock](crate::Candidate::lock) was still busy after this time. The work did not start.
    #[error("could not acquire the lock within {0:?}: it is busy")]
    LockTimeout(Duration),
    /// A [lock](crate::Candidate::lock) was not acquired in time, and is not known to be busy. The work did
    /// not start, and may not be running anywhere.
    #[error("could not acquire the lock within {max_wait:?}: {obstacle}")]
    LockUnavailable {
        /// The limit on the wait.
        max_wait: Duration,
        /// The reason, such as an outage or a pause.
        obstacle: Obstacle,
    },
}

#[cfg(has = "client")]
impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error {
            // The connection ends with the elector.
            ClientError::Stopped => Self::Closed,
            error => Self::Client(error),
        }
    }
}

/// The category of an error, independent of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A URL, name, value, lease or certificate file cannot be used. Nothing was sent.
    Input,
    /// The store did not respond, or did not grant a lock in time. The request may have taken effect.
    Unavailable,
    /// The store rejected the request, or does not support it. Nothing was changed.
    Refused,
    /// Leadership is lost.
    Lost,
    /// The campaign or the elector has ended.
    Over,
    /// The operating system could not provide a thread or a random number.
    System,
}

impl Error {
    /// Returns the error's category, for store-independent handling.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Name(_)
            | Self::Job(_)
            | Self::Ttl(_)
            | Self::TtlRange(_)
            | Self::FixedTtl { .. }
            | Self::TtlTooShort { .. }
            | Self::Partitions { .. }
            | Self::Store(ConnectError::Url { .. }) => ErrorKind::Input,
            Self::Store(ConnectError::Unavailable { .. })
            | Self::LockTimeout(_)
            | Self::LockUnavailable { .. } => ErrorKind::Unavailable,
            Self::Store(ConnectError::Unusable { .. })
            | Self::Refused(_)
            | Self::OtherCluster { .. }
            | Self::NoSettings { .. } => ErrorKind::Refused,
            Self::Slot(error) | Self::List(error) | Self::Published(error) | Self::Work(error) => {
                match error {
                    StoreError::Unavailable { .. } => ErrorKind::Unavailable,
                    StoreError::Refused { .. } => ErrorKind::Refused,
                    StoreError::NoSession { .. } => ErrorKind::Lost,
                }
            }
            #[cfg(has = "client")]
            Self::Client(error) => match error {
                ClientError::Url { .. }
                | ClientError::NoEndpoint
                | ClientError::Certificates(_) => ErrorKind::Input,
                ClientError::Rejected { .. }
                | ClientError::Untrusted { .. }
                | ClientError::Refused { .. } => ErrorKind::Refused,
                ClientError::Stopped => ErrorKind::Over,
                _ => ErrorKind::Unavailable,
            },
            Self::Lost(_) => ErrorKind::Lost,
            Self::Left | Self::Closed => ErrorKind::Over,
            Self::Thread(_) => ErrorKind::System,
        }
    }

    /// Whether the same call may succeed later without any change.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            #[cfg(has = "client")]
            Self::Client(
                ClientError::Url { .. } | ClientError::NoEndpoint | ClientError::Certificates(_),
            ) => false,
            Self::Slot(error) | Self::List(error) | Self::Published(error) | Self::Work(error) => {
                matches!(error, StoreError::Unavailable { .. })
            }
            Self::Store(error) => matches!(error, ConnectError::Unavailable { .. }),
            #[cfg(has = "client")]
            Self::Client(error) => error.delivery_status() != DeliveryStatus::Refused,
            Self::Refused(refusal) => matches!(
                refusal,
                Refusal::DuplicateCandidate { .. }
                    | Refusal::Banned { .. }
                    | Refusal::Limit { .. }
                    | Refusal::Later { .. }
            ),
            Self::LockTimeout(_) | Self::LockUnavailable { .. } => true,
            Self::Name(_)
            | Self::Job(_)
            | Self::OtherCluster { .. }
            | Self::Partitions { .. }
            | Self::Ttl(_)
            | Self::TtlRange(_)
            | Self::FixedTtl { .. }
            | Self::NoSettings { .. }
            | Self::TtlTooShort { .. }
            | Self::Lost(_)
            | Self::Left
            | Self::Thread(_)
            | Self::Closed => false,
        }
    }
}
