//! Replaces `tls_config.rs` in a build without the `tls` feature. Certificates cannot be loaded, so a
//! process that is given any fails instead of connecting without them.

use std::path::Path;

use tenure_core::WallTime;
use tenure_tls::Snapshot;

use super::{Certificate, Files, TlsError};

/// Never constructed.
#[derive(Debug)]
pub(crate) struct TlsConfig {
    pub(crate) own: Certificate,
}

impl TlsConfig {
    pub(super) fn parse(_: &Snapshot, files: &Files, _now: WallTime) -> Result<Self, TlsError> {
        Err(unsupported(&files.cert))
    }

    pub(super) fn check_own(&self, files: &Files, _now: WallTime) -> Result<(), TlsError> {
        Err(unsupported(&files.cert))
    }
}

/// Always fails: this build cannot read certificates.
///
/// # Errors
/// Always [`TlsError::File`].
pub fn read(path: &Path) -> Result<Vec<Certificate>, TlsError> {
    Err(unsupported(path))
}

pub(crate) fn format_time(time: WallTime) -> String {
    format!("{} s after 1970", time.as_micros() / 1_000_000)
}

fn unsupported(path: &Path) -> TlsError {
    let why =
        "this build does not support certificates: build the crate tenure with its feature tls";
    TlsError::File { path: path.to_owned(), why: why.into() }
}
