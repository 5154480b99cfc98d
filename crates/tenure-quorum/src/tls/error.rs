//! Why the two ends of a connection do not trust each other.

use std::{io, path::PathBuf};

/// Why certificates cannot be used, or why one end of a connection does not trust the other.
/// "It" is the other end.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file of one's own cannot be used.
    #[error("{}: {why}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why not.
        why: String,
    },
    /// What should be a certificate cannot be read.
    #[error("{0}")]
    Unreadable(String),
    /// No certificate was shown.
    #[error("it shows no certificate")]
    NoCertificate,
    /// The certificate comes from a CA that is not trusted here.
    #[error("its certificate was issued by a CA that is not trusted here")]
    OtherCa,
    /// The certificate is too old.
    #[error("its certificate expired at {until}")]
    Expired {
        /// When.
        until: String,
    },
    /// The certificate is too new, or a clock is wrong.
    #[error("its certificate is valid from {from} on, which is later than now by this clock")]
    NotYetValid {
        /// From when on.
        from: String,
    },
    /// A client's certificate where a node's is needed.
    #[error("its certificate is not for a node")]
    NotForNodes,
    /// The certificate names neither a node nor a client.
    #[error(
        "its certificate does not say who it is: it needs the alternative name \
         URI:tenure:node:NAME or URI:tenure:client:NAME"
    )]
    Nameless,
    /// The other end does not trust this one.
    #[error("{0}")]
    Distrusted(String),
    /// The other end does not speak TLS.
    #[error(
        "it answers without encryption: if it is a Tenure node, start it with --certs, too, or give \
         none here"
    )]
    Plain,
    /// TLS, but not as it should be.
    #[error("the encryption failed: {0}")]
    Broken(String),
}

impl TlsError {
    /// The cause of an error of a connection, when it is one of these.
    #[must_use]
    pub fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref().and_then(|inner| inner.downcast_ref())
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}
