//! Loading, validating and reloading certificate files.

use std::{fs, path::PathBuf, sync::Arc};

use core::time::Duration;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use rustls::{SignatureScheme, client::ResolvesClientCert, sign::CertifiedKey};
use tempfile::TempDir;
use tenure_core::{NodeName, WallTime};

use super::{
    CertIdentity, Credentials, EXPIRY_WARNING_INTERVAL, Files, Instant, TlsConfig, TlsError, check,
};
use crate::{clock, transport::tests::eventually};

pub(crate) const DAY: i64 = 24 * 3600;

/// A CA, and a directory for what it issues.
pub(crate) struct Ca {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: TempDir,
}

/// A certificate to issue: its identity, and its validity period in seconds from now.
#[derive(Debug, Clone)]
pub(crate) struct CertSpec {
    pub(crate) uri: String,
    pub(crate) from: i64,
    pub(crate) until: i64,
}

pub(crate) fn node(name: &str) -> CertSpec {
    let uri = CertIdentity::Node(NodeName::new(name).unwrap()).uri();
    CertSpec { uri, from: -DAY, until: DAY }
}

pub(crate) fn client(name: &str) -> CertSpec {
    CertSpec { uri: CertIdentity::Client(name.to_owned()).uri(), ..node("x") }
}

/// The wall clock time `seconds` from now.
pub(crate) fn from_now(seconds: i64) -> WallTime {
    let micros = clock::wall_time().as_micros();
    WallTime::from_micros(micros.saturating_add_signed(seconds * 1_000_000))
}

fn key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap()
}

fn params(name: &str, from: i64, until: i64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    let time =
        |seconds| date_time_ymd(1970, 1, 1) + Duration::from_micros(from_now(seconds).as_micros());
    (params.not_before, params.not_after) = (time(from), time(until));
    params
}

impl Ca {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = params(name, -400 * DAY, 400 * DAY);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let issuer = CertifiedIssuer::self_signed(params, key()).unwrap();
        let ca = Self { issuer, dir: tempfile::tempdir().unwrap() };
        fs::write(ca.file(), ca.pem()).unwrap();
        ca
    }

    pub(crate) fn pem(&self) -> String {
        self.issuer.pem()
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.dir.path().join("ca.crt")
    }

    /// Issues a certificate into a subdirectory, replacing existing files.
    pub(crate) fn issue(&self, dir_name: &str, spec: &CertSpec) -> Files {
        let mut params = params(dir_name, spec.from, spec.until);
        params.subject_alt_names = vec![SanType::URI(spec.uri.clone().try_into().unwrap())];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !spec.uri.starts_with("tenure:client:") {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = key();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let dir = self.dir.path().join(dir_name);
        fs::create_dir_all(&dir).unwrap();
        let files = Files::within(&dir);
        fs::write(&files.ca, self.pem()).unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
        fs::write(&files.cert, certificate.pem()).unwrap();
        files
    }

    pub(crate) fn credentials(&self, spec: &CertSpec) -> Credentials {
        // Load at a time when the certificate is valid, so that tests can present an invalid one.
        let valid_at = from_now((spec.from + spec.until) / 2);
        Credentials::load_at(self.issue(&spec.uri.replace(':', "-"), spec), valid_at).unwrap()
    }
}

/// Presents no certificate.
#[derive(Debug)]
struct NoClientCert;

impl ResolvesClientCert for NoClientCert {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

impl Credentials {
    /// Changes these credentials to present no certificate when dialling.
    pub(crate) fn anonymous(self) -> Self {
        let files = self.0.files.clone();
        let snapshot = tenure_tls::Snapshot::read(files.paths());
        let mut config = TlsConfig::parse(&snapshot, &files, clock::wall_time()).unwrap();
        Arc::make_mut(&mut config.client_config).client_auth_cert_resolver = Arc::new(NoClientCert);
        let config = Arc::new(config);
        let tls_config = tenure_tls::Reloading::new(move || Ok(config.clone())).unwrap();
        Self(Arc::new(super::CredentialState { files, tls_config }))
    }
}

fn load_error(files: Files) -> String {
    Credentials::load(files).unwrap_err().to_string()
}

#[test]
fn invalid_files_are_rejected_without_leaking_their_contents() {
    let ca = Ca::new("one");
    let valid_files = ca.issue("n1", &node("n1"));
    assert!(check(&valid_files).is_ok());
    let missing = PathBuf::from("/nonexistent/tls.key");
    assert!(
        load_error(Files { key: missing, ..valid_files.clone() })
            .contains("tls.key: cannot be read")
    );
    let other = ca.issue("n2", &node("n2"));
    assert!(
        load_error(Files { key: other.key, ..valid_files.clone() })
            .contains("does not match the private key")
    );
    // Mixed up: a key where a certificate should be.
    let swapped_error = load_error(Files { cert: valid_files.key.clone(), ..valid_files.clone() });
    assert!(
        swapped_error.contains("contains no certificate") && !swapped_error.contains("PRIVATE"),
        "{swapped_error}"
    );
    let nameless = CertSpec { uri: String::from("https://n1"), ..node("n1") };
    assert!(load_error(ca.issue("x", &nameless)).contains("contains no identity"));
    let expired = CertSpec { from: -2 * DAY, until: -DAY, ..node("n1") };
    assert!(load_error(ca.issue("x", &expired)).contains("expired at"));
    let not_yet_valid = CertSpec { from: DAY, until: 2 * DAY, ..node("n1") };
    assert!(load_error(ca.issue("x", &not_yet_valid)).contains("not valid until"));
    let missing_ca = Files { ca: Ca::new("two").file(), ..valid_files };
    // That CA's directory was removed when it was dropped.
    assert!(load_error(missing_ca).contains("ca.crt: cannot be read"));

    let two = Ca::new("two");
    let foreign = Files { ca: two.file(), ..ca.issue("n1", &node("n1")) };
    assert!(
        matches!(check(&foreign), Err(TlsError::File { why, .. }) if why.contains("by a CA in"))
    );
}

/// Regression: an oversized CA list was loaded, and no new client could connect.
#[test]
fn ca_list_too_large_for_a_handshake_is_rejected() {
    let ca = Ca::new(&"long".repeat(15));
    let files = ca.issue("n1", &node("n1"));
    fs::write(&files.ca, ca.pem().repeat(500)).unwrap();
    assert!(check(&files).is_ok());
    fs::write(&files.ca, ca.pem().repeat(1000)).unwrap();
    let error = load_error(files);
    assert!(error.contains("1000 CAs") && error.contains("handshake"), "{error}");
}

/// Regression: the first certificate after a byte order mark was silently skipped.
#[test]
fn certificates_are_read_with_bom_crlf_or_as_der() {
    let ca = Ca::new("one");
    let files = ca.issue("n1", &node("n1"));
    for path in [&files.ca, &files.cert, &files.key] {
        let text = fs::read_to_string(path).unwrap().replace('\n', "\r\n");
        fs::write(path, format!("\u{feff}{text}")).unwrap();
    }
    let result = check(&files);
    assert!(result.is_ok(), "{result:?}");
    let der = tenure_tls::read_file(&files.ca, tenure_tls::parse_certificates).unwrap().remove(0);
    fs::write(&files.ca, der).unwrap();
    let result = check(&files);
    assert!(result.is_ok(), "{result:?}");
    fs::write(&files.ca, "\n").unwrap();
    assert!(load_error(files).contains("ca.crt: is empty"));
}

#[tokio::test]
async fn files_are_reloaded_without_new_connections() {
    let ca = Ca::new("one");
    let credentials = Credentials::load(ca.issue("n1", &node("n1"))).unwrap();
    ca.issue("n1", &node("n1"));
    let renewed = eventually("a reload", || credentials.generation() == 1);
    tokio::select! {
        () = credentials.watch(Duration::from_millis(1)) => {}
        () = renewed => {}
    }
}

/// Regression: the issuer's clock was ahead, the new certificate was never retried, and the old one
/// expired.
#[tokio::test]
async fn certificate_is_loaded_once_it_becomes_valid() {
    let ca = Ca::new("one");
    let credentials = Credentials::load(ca.issue("n1", &node("n1"))).unwrap();
    ca.issue("n1", &CertSpec { from: 1, ..node("n1") });
    credentials.refresh().await;
    let valid = eventually("a reload", || credentials.generation() == 1);
    tokio::select! {
        () = credentials.watch(Duration::from_millis(1)) => {}
        () = valid => {}
    }
}

/// Paused time stands still during a blocking task, so no reload times out.
#[tokio::test(start_paused = true)]
async fn reload_applies_valid_files_and_ignores_invalid_ones() {
    let ca = Ca::new("one");
    let files = ca.issue("n1", &node("n1"));
    let credentials = Credentials::load(files.clone()).unwrap();
    let first = credentials.own();
    assert_eq!(credentials.refresh().await.own, first);
    assert_eq!(credentials.generation(), 0);

    let longer = CertSpec { until: 9 * DAY, ..node("n1") };
    ca.issue("n1", &longer);
    let second = credentials.refresh().await.own.clone();
    assert!(second.until > first.until);
    assert_eq!(credentials.generation(), 1);

    // A CA file that would disconnect this node from all others, installed too early or by mistake.
    fs::write(&files.ca, Ca::new("two").pem()).unwrap();
    assert_eq!(credentials.refresh().await.own, second);
    assert_eq!(credentials.generation(), 1);
    fs::write(&files.ca, ca.pem()).unwrap();
    fs::write(&files.cert, "-----BEGIN CERTIFICATE-----\nAAAA").unwrap();
    assert_eq!(credentials.refresh().await.own, second);
    // Another node's certificate is not a renewal.
    ca.issue("n1", &node("n2"));
    assert_eq!(credentials.refresh().await.own, second);
    assert_eq!(credentials.generation(), 1);
    ca.issue("n1", &node("n1"));
    assert_ne!(credentials.refresh().await.own, second);
    assert!(!format!("{credentials:?}").contains("PRIVATE"));
}

#[test]
fn expiry_warning_is_logged_immediately_and_then_daily() {
    let ca = Ca::new("one");
    let now = Instant::now();
    assert_eq!(ca.credentials(&client("young")).expiry_warning(now), None);
    let old = ca.credentials(&CertSpec { from: -300 * DAY, ..client("old") });
    let warning = old.expiry_warning(now).unwrap();
    assert!(warning.contains("tenure certs issue --renew --client old"), "{warning}");
    // A second client in this process does not repeat the warning.
    let second_client = Credentials::load(old.0.files.clone()).unwrap();
    assert_eq!(second_client.expiry_warning(now + EXPIRY_WARNING_INTERVAL / 2), None);
    assert_eq!(old.expiry_warning(now + EXPIRY_WARNING_INTERVAL), Some(warning));
}
