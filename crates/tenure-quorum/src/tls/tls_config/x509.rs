//! X.509 certificate parsing.

use core::time::Duration;
use std::path::Path;

use rustls::pki_types::CertificateDer;
use tenure_core::WallTime;
use tenure_tls::{parse_certificates, read_file};
use x509_cert::{
    der::{DateTime, Decode},
    ext::pkix::{SubjectAltName, name::GeneralName},
    time::Time,
};

use crate::tls::{CertIdentity, Certificate, TlsError};

/// Parses all certificates in a file.
///
/// # Errors
/// [`TlsError::File`].
pub fn read(path: &Path) -> Result<Vec<Certificate>, TlsError> {
    let file_error =
        |error: TlsError| TlsError::File { path: path.to_owned(), why: error.to_string() };
    let certificates = read_file(path, parse_certificates)?;
    certificates.iter().map(|der| Certificate::read(der).map_err(file_error)).collect()
}

impl Certificate {
    /// Parses a DER certificate.
    ///
    /// # Errors
    /// [`TlsError::Unreadable`] if it is not a valid certificate.
    pub fn read(der: &CertificateDer<'_>) -> Result<Self, TlsError> {
        let unreadable = |error| TlsError::Unreadable(format!("it is not a certificate ({error})"));
        let certificate = x509_cert::Certificate::from_der(der).map_err(unreadable)?;
        let tbs = certificate.tbs_certificate();
        let names = tbs.get_extension::<SubjectAltName>().map_err(unreadable)?;
        let names = names.map(|(_, names)| names.0).unwrap_or_default();
        let mut identities = names.iter().filter_map(|name| match name {
            GeneralName::UniformResourceIdentifier(uri) => CertIdentity::from_uri(uri.as_str()),
            _ => None,
        });
        // A certificate with two identities is ambiguous, so it counts as having none.
        let identity = identities.next().filter(|_| identities.next().is_none());
        Ok(Self {
            identity,
            subject: tbs.subject().to_string(),
            issuer: tbs.issuer().to_string(),
            from: to_wall_time(tbs.validity().not_before),
            until: to_wall_time(tbs.validity().not_after),
        })
    }
}

fn to_wall_time(time: Time) -> WallTime {
    let micros = time.to_unix_duration().as_micros();
    WallTime::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
}

/// Formats a time for display, to the second.
pub(crate) fn format_time(time: WallTime) -> String {
    let time = Duration::from_secs(time.as_micros() / 1_000_000);
    DateTime::from_unix_duration(time)
        .map_or_else(|_| format!("{time:?}"), |date_time| date_time.to_string())
}
