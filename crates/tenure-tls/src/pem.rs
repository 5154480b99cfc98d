//! Parses certificates and keys. A parser's error is worded to follow the name of the file.

use std::{fs, path::Path, sync::Arc};

use rustls::{
    crypto::ring::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SigningKey},
};
use tenure_core::backend::{PemKind, normalize_pem};

use crate::p521;

/// Reads and parses a file. An error begins with its path.
pub fn read_file<T>(path: &Path, parse: impl Fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let bytes = fs::read(path).map_err(|error| format!("cannot be read: {error}"));
    bytes.and_then(|bytes| parse(&bytes)).map_err(|reason| format!("{} {reason}", path.display()))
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

/// The CAs that the operating system trusts.
pub fn system_roots() -> Result<Vec<CertificateDer<'static>>, String> {
    let roots =
        Some(rustls_native_certs::load_native_certs().certs).filter(|roots| !roots.is_empty());
    Ok(roots.ok_or("this system has no CA certificates: install them, or name the server's CA")?)
}
