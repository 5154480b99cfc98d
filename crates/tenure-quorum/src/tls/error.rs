//! TLS and certificate errors.

use std::{io, path::PathBuf};

/// Why certificates cannot be used, or why one end of a connection does not trust the other. In the
/// messages, "it" is the peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A local certificate, key or CA file cannot be used.
    #[error("{}: {why}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// A certificate cannot be parsed.
    #[error("{0}")]
    Unreadable(String),
    /// The peer presented no certificate.
    #[error("it presented no certificate")]
    NoCertificate,
    /// The certificate comes from a CA that is not trusted here.
    #[error("its certificate was issued by a CA that is not trusted here")]
    OtherCa,
    /// The certificate has expired.
    #[error("its certificate expired at {until}")]
    Expired {
        /// The expiry time.
        until: String,
    },
    /// The certificate is not valid yet, or a clock is wrong.
    #[error(
        "its certificate is not valid until {from}, which is in the future by this machine's clock"
    )]
    NotYetValid {
        /// The start of the validity period.
        from: String,
    },
    /// A client certificate was presented where a node certificate is required.
    #[error("its certificate is not for a node")]
    NotForNodes,
    /// The certificate names neither a node nor a client.
    #[error(
        "its certificate contains no identity: it needs the alternative name URI:tenure:node:NAME \
         or URI:tenure:client:NAME"
    )]
    Nameless,
    /// The peer rejected this end's certificate.
    #[error("{0}")]
    Distrusted(String),
    /// The peer does not speak TLS.
    #[error(
        "it responds without encryption: if it is a Tenure node, start it with --certs, too, or \
         give none here"
    )]
    Plain,
    /// Any other TLS failure.
    #[error("TLS error: {0}")]
    Broken(String),
}

impl TlsError {
    /// Extracts the `TlsError` that caused an I/O error, if any.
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
