//! What can go wrong, and what became of the lease.

use core::time::Duration;
use tenure_core::{
    NameError,
    backend::{ConnectError, StoreError},
    ledger::Refusal,
    timing::{TtlError, adaptive::TtlRangeError},
};
#[cfg(has = "client")]
use tenure_quorum::client::{ClientError, Fate};

use crate::Lost;

/// What can go wrong. Each variant says what became of the lease; [`Error::kind`] sorts them in the
/// same way for every store.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A name or value that cannot be used. Nothing was sent.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A lease length that cannot be used. Nothing was sent.
    #[error(transparent)]
    Ttl(#[from] TtlError),
    /// Bounds of a lease that are the wrong way round. Nothing was sent.
    #[error(transparent)]
    TtlRange(#[from] TtlRangeError),
    /// A lease that adapts, at a store that keeps leases of one length. Nothing was changed.
    #[error(
        "{store} keeps leases of one length: give one ttl; a lease that adapts takes a quorum of \
         Tenure nodes (tenure://...)"
    )]
    FixedTtl {
        /// The store.
        store: String,
    },
    /// The store refused. No lease is held.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// A lease that this store cannot keep. Nothing was sent.
    #[error("{store} cannot keep a lease of {given:?}: the shortest is {shortest:?}")]
    TtlTooShort {
        /// The store.
        store: String,
        /// What was asked for.
        given: Duration,
        /// What would work.
        shortest: Duration,
    },
    /// A number of partitions that cannot be shared. Nothing was sent.
    #[error("{given} partitions cannot be shared: 1 to {most} can")]
    Partitions {
        /// What was asked for.
        given: u32,
        /// The most.
        most: u32,
    },
    /// The store cannot be used or reached. No lease is held.
    #[error(transparent)]
    Store(#[from] ConnectError),
    /// The quorum could not be asked. Leases that were held last until their own deadline.
    #[cfg(has = "client")]
    #[error(transparent)]
    Client(ClientError),
    /// Another cluster answers where one was before, and has not taken its place by `tenure cluster recover` or
    /// `restore`. Both would elect leaders. No lease is held.
    #[error(
        "{at} was cluster {known} before and is cluster {found} now; if the first one goes on elsewhere, both \
         elect leaders. If the new one is meant, name it once in the URL: ?cluster={found}"
    )]
    OtherCluster {
        /// The addresses.
        at: String,
        /// The cluster that was there.
        known: tenure_core::ClusterId,
        /// The cluster that is there now.
        found: tenure_core::ClusterId,
    },
    /// Leadership was lost while its work ran.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// Whether the slot is recorded is not known. Leases last until their own deadline.
    #[error("the store did not confirm the slot's record: {0}")]
    Slot(StoreError),
    /// The store does not say which elections there are. Nothing was changed.
    #[error(transparent)]
    List(StoreError),
    /// A setting was not published, or it is not known whether it was. Leases last until their own
    /// deadline.
    #[error("the setting is not published: {0}")]
    Published(StoreError),
    /// A run record or work report could not be read or written. Leases are not affected.
    #[error(transparent)]
    Work(StoreError),
    /// A setting was asked for at a store that keeps none. Nothing was sent.
    #[error("{store} keeps no settings: a quorum of Tenure nodes does (tenure://...)")]
    NoSettings {
        /// The store.
        store: String,
    },
    /// The campaign is over: it was withdrawn or resigned, or the same elector has begun another one
    /// for that election. No lease is held.
    #[error(
        "the campaign is over: it was left, or this elector began another one; start a new one to \
         contend again"
    )]
    Left,
    /// The system gave no thread or no random number. Nothing was sent.
    #[error("the system refuses what the elector needs to keep leases: {0}")]
    Thread(std::io::Error),
    /// The elector was closed. No lease is held.
    #[error("the elector is closed: connect a new one")]
    Closed,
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

/// What kind of error it is, whichever store it comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A URL, name, value, lease or certificate file cannot be used. Nothing was sent.
    Input,
    /// The store gives no answer. What was sent may have been carried out.
    Unavailable,
    /// The store says no, or cannot do that at all. Nothing was changed.
    Refused,
    /// Leadership is lost.
    Lost,
    /// The campaign or the elector has ended.
    Over,
    /// The operating system refuses a thread or a random number.
    System,
}

impl Error {
    /// What kind of error it is, for code that does not know the store.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Name(_)
            | Self::Ttl(_)
            | Self::TtlRange(_)
            | Self::FixedTtl { .. }
            | Self::TtlTooShort { .. }
            | Self::Partitions { .. }
            | Self::Store(ConnectError::Url { .. }) => ErrorKind::Input,
            Self::Store(ConnectError::Unavailable { .. }) => ErrorKind::Unavailable,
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
            Self::Client(error) => error.fate() != Fate::Refused,
            Self::Refused(refusal) => matches!(
                refusal,
                Refusal::DuplicateCandidate { .. }
                    | Refusal::Banned { .. }
                    | Refusal::Limit { .. }
                    | Refusal::Later { .. }
            ),
            Self::Name(_)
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
