//! Parses certificates and keys. A parser's error is worded to follow the name of the file.

use std::{path::Path, sync::Arc};

use rustls::{
    crypto::ring::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SigningKey},
};
use tenure_core::backend::{PemKind, normalize_pem};

use crate::{FileError, Snapshot, p521};

impl Snapshot {
    /// Parses a certificate chain and its key.
    pub fn identity(&self, certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, FileError> {
        let chain = self.parse(certificate, parse_certificates)?;
        certified_key(chain, self.parse(key, parse_key)?)
            .map_err(|why| FileError::new(certificate, format!("{why} {}", key.display())))
    }
}

/// Parses one or more certificates.
pub fn parse_certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = normalize_pem(bytes, PemKind::Certificates)?;
    let parsed = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
    let parsed = parsed.ok().filter(|certificates| !certificates.is_empty());
    parsed.ok_or_else(|| String::from("holds a damaged certificate"))
}

/// Parses a private key.
pub fn parse_key(bytes: &[u8]) -> Result<Arc<dyn SigningKey>, String> {
    // The parser's message could quote the key.
    let key = PrivateKeyDer::from_pem_slice(&normalize_pem(bytes, PemKind::Key)?)
        .map_err(|_| "is damaged")?;
    let key = any_supported_type(&key).ok().or_else(|| p521::load_key(&key));
    Ok(key.ok_or(
        "cannot be used: it must be RSA of 2048 to 4096 bits, P-256, P-384, P-521 or Ed25519",
    )?)
}

/// Pairs a certificate chain with its key. Fails if they do not match, as in the middle of a renewal.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: Arc<dyn SigningKey>,
) -> Result<Arc<CertifiedKey>, String> {
    // `CertifiedKey::keys_match` cannot parse version 1 certificates, which `openssl x509 -req`
    // creates and servers accept.
    let has_key = chain.first().zip(key.public_key()).is_some_and(|(certificate, public_key)| {
        certificate.windows(public_key.len()).any(|bytes| bytes == public_key.as_ref())
    });
    if !has_key {
        return Err(String::from("does not match the private key"));
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}
