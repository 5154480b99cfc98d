//! Makes certificates. Time is an argument, texts are the result; no file is known here.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use tenure_core::WallTime;
use tenure_quorum::tls::{Bearer, Certificate};

/// Clocks of other machines may be behind by this much.
const BEHIND: Duration = Duration::from_secs(3600);

/// A certificate and its private key, in PEM format.
pub(super) struct Pair {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// A new CA.
pub(super) fn found(name: &str, now: WallTime, valid: Duration) -> Result<Pair, Error> {
    let mut params = params(name, now, valid);
    // The CA issues certificates of nodes and clients, and no further CAs.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.self_signed(&key)?;
    Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// A certificate for a node or a client. It does not outlive its CA.
pub(super) fn issue(
    ca: &Certificate,
    ca_key: &str,
    bearer: &Bearer,
    now: WallTime,
    valid: Duration,
) -> Result<Pair, Error> {
    let ca_key = KeyPair::from_pem(ca_key)?;
    // The issuer is only its name and its key.
    let name = ca.subject.strip_prefix("CN=").unwrap_or(&ca.subject);
    let issuer = Issuer::new(params(name, now, valid), ca_key);
    let name = match bearer {
        Bearer::Node(name) => name.as_str(),
        Bearer::Client(name) => name,
    };
    let mut params = params(name, now, valid.min(ca.until.since(now)));
    params.subject_alt_names = vec![SanType::URI(bearer.uri().try_into()?)];
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // A node dials others, too.
    params.extended_key_usages = match bearer {
        Bearer::Node(_) => {
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
        }
        Bearer::Client(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.signed_by(&key, &issuer)?;
    Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
}

fn params(name: &str, now: WallTime, valid: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let since_1970 = Duration::from_micros(now.as_micros());
    let start = date_time_ymd(1970, 1, 1);
    params.not_before = start + since_1970.saturating_sub(BEHIND.min(valid));
    params.not_after = start + since_1970 + valid;
    params
}
