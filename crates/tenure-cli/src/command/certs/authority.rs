//! Generates certificates. Takes the time as an argument, returns PEM text and does no file I/O.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use tenure_core::WallTime;
use tenure_quorum::tls::{CertIdentity, Certificate};

/// Certificates are backdated by this much, because other hosts' clocks may be behind.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3600);

/// A certificate and its private key, in PEM format.
pub(super) struct CertifiedKey {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// Generates a self-signed CA.
pub(super) fn create_ca(
    name: &str,
    now: WallTime,
    validity: Duration,
) -> Result<CertifiedKey, Error> {
    let mut params = params(name, now, validity);
    // The CA issues certificates of nodes and clients, and no further CAs.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.self_signed(&key)?;
    Ok(CertifiedKey { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// Issues a certificate for `identity`, which is a node or a client. The certificate does not outlive
/// its CA.
pub(super) fn issue(
    ca: &Certificate,
    ca_key: &str,
    identity: &CertIdentity,
    now: WallTime,
    validity: Duration,
) -> Result<CertifiedKey, Error> {
    let ca_key = KeyPair::from_pem(ca_key)?;
    // An issuer needs only a name and a key.
    let name = ca.subject.strip_prefix("CN=").unwrap_or(&ca.subject);
    let issuer = Issuer::new(params(name, now, validity), ca_key);
    let name = match identity {
        CertIdentity::Node(name) => name.as_str(),
        CertIdentity::Client(name) => name,
    };
    let mut params = params(name, now, validity.min(ca.until.since(now)));
    params.subject_alt_names = vec![SanType::URI(identity.uri().try_into()?)];
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // A node is also a TLS client of other nodes.
    params.extended_key_usages = match identity {
        CertIdentity::Node(_) => {
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
        }
        CertIdentity::Client(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.signed_by(&key, &issuer)?;
    Ok(CertifiedKey { certificate: certificate.pem(), key: key.serialize_pem() })
}

fn params(name: &str, now: WallTime, validity: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let since_epoch = Duration::from_micros(now.as_micros());
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + since_epoch.saturating_sub(MAX_CLOCK_SKEW.min(validity));
    params.not_after = epoch + since_epoch + validity;
    params
}
